//! The verdict that commands, packages and pages show. A check adds one [`Requirement`] for each thing that it has looked at, and only
//! [`Assessment`] decides what they add up to.

pub mod removals;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What is known about a requirement. A later value is worse.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Standing {
    /// This process has checked it.
    Proven,
    /// The server says so, and this process has not checked it.
    Claimed,
    /// Nothing proves or contradicts it.
    Open,
    /// The data contradicts it.
    Failed,
}

/// One thing that a check has looked at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Requirement {
    /// What it is about: `signature`, `records`, `files`, `history`, `receipt`, `witnesses`, `completeness`, `time` or `erasures`.
    /// Later versions can add more.
    pub topic: String,
    /// What is known about it.
    pub standing: Standing,
    /// Whether the reader has asked for it. Then success needs its proof.
    pub is_required: bool,
    /// A readable sentence.
    pub text: String,
}

/// The verdict of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Assessment {
    /// What the check has looked at.
    pub requirements: Vec<Requirement>,
}

impl Assessment {
    /// Adds something that the reader has asked for.
    pub fn require(&mut self, topic: &str, standing: Standing, text: impl Into<String>) {
        let (topic, text) = (topic.to_owned(), text.into());
        self.requirements.push(Requirement { topic, standing, is_required: true, text });
    }

    /// Adds something that the reader has not asked for, but must know.
    pub fn mention(&mut self, topic: &str, standing: Standing, text: impl Into<String>) {
        let (topic, text) = (topic.to_owned(), text.into());
        self.requirements.push(Requirement { topic, standing, is_required: false, text });
    }

    /// The worst standing of what the reader has asked for. A failure counts in any case, and a check of nothing is open.
    pub fn standing(&self) -> Standing {
        let counts = |it: &&Requirement| it.is_required || it.standing == Standing::Failed;
        let worst = self.requirements.iter().filter(counts).map(|it| it.standing).max();
        worst.unwrap_or(Standing::Open)
    }

    /// Whether everything that the reader has asked for is proven. A command then ends with 0.
    pub fn is_proven(&self) -> bool {
        self.standing() == Standing::Proven
    }

    /// What is not proven, although the reader has not asked for it. Commands and packages warn of each.
    pub fn warnings(&self) -> impl Iterator<Item = &Requirement> {
        self.requirements.iter().filter(|it| !it.is_required && it.standing != Standing::Proven)
    }

    /// Whether a page may show green.
    pub fn is_green(&self) -> bool {
        self.is_proven() && self.warnings().next().is_none()
    }

    /// The requirements in the order in which they are shown: the worst first.
    pub fn worst_first(&self) -> impl Iterator<Item = &Requirement> {
        let order = [Standing::Failed, Standing::Open, Standing::Claimed, Standing::Proven];
        let with = |standing| self.requirements.iter().filter(move |it| it.standing == standing);
        order.into_iter().flat_map(with)
    }
}

impl Standing {
    /// The words that commands and pages show.
    pub fn label(self) -> &'static str {
        match self {
            Standing::Proven => "proven here",
            Standing::Claimed => "claimed by the server",
            Standing::Open => "open",
            Standing::Failed => "failed",
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::Standing::{Claimed, Failed, Open, Proven};
    use super::*;

    #[test]
    fn success_needs_a_proof_of_each_requirement() {
        assert_eq!(Assessment::default().standing(), Open);
        for standing in [Proven, Claimed, Open, Failed] {
            let mut asked = Assessment::default();
            asked.require("signature", Proven, "signed");
            let mut told = asked.clone();
            asked.require("witnesses", standing, "asked for");
            told.mention("witnesses", standing, "not asked for");

            assert_eq!(asked.standing(), standing);
            assert_eq!(told.is_proven(), standing != Failed);
            assert_eq!([asked.is_green(), told.is_green()], [standing == Proven; 2]);
            assert_eq!(told.worst_first().next().map(|it| it.standing), Some(standing));
        }
    }
}
