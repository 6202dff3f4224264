//! The verdict that commands, packages and pages show. A check adds one [`Requirement`] for each thing that it has looked at, and only
//! [`Assessment`] decides what they add up to.

mod checkpoint_warnings;
mod display;
mod offline;
mod reader;
pub mod removals;
mod verified_history;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Error, Reason, Result};

pub use display::{Line, Rank, count_with_noun};
pub use reader::{PresentedCheckpoint, Reader, describe_relation, require_collection};
pub use verified_history::{HistoryMatch, VerifiedHistory};

/// How far a signed time may be ahead of the reader's clock.
pub const FUTURE_US_MAX: i64 = 5 * 60_000_000;

/// What is known about a requirement. A later value is worse.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum CheckStatus {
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
    pub standing: CheckStatus,
    /// Whether the reader has asked for it. Then success needs its proof.
    pub is_required: bool,
    /// Whether the reader is warned of it. Then no page shows green.
    pub is_warning: bool,
    /// A readable sentence.
    pub text: String,
}

/// The verdict of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "Written", into = "Written")]
#[schemars(inline)]
pub struct Assessment {
    /// What the check has looked at.
    pub requirements: Vec<Requirement>,
}

/// The verdict of a check.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
struct Written {
    /// The worst standing of what the reader has asked for.
    standing: CheckStatus,
    /// The verdict in one sentence.
    summary: String,
    /// What the check has looked at.
    requirements: Vec<Requirement>,
}

impl From<Assessment> for Written {
    fn from(assessment: Assessment) -> Self {
        Written {
            standing: assessment.standing(),
            summary: assessment.summary(),
            requirements: assessment.requirements,
        }
    }
}

impl From<Written> for Assessment {
    fn from(serialized: Written) -> Self {
        Assessment { requirements: serialized.requirements }
    }
}

impl Assessment {
    /// Adds something that the reader has asked for.
    pub fn add_requirement(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add(topic, standing, text.into()).is_required = true;
    }

    /// Adds something that the reader has not asked for, but must know. Unless it is proven, it is a warning.
    pub fn add_warning(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add(topic, standing, text.into()).is_warning = standing != CheckStatus::Proven;
    }

    /// Adds a limit that every check of this kind has, such as that no receipt shows a later revision. It is not a warning.
    pub fn add_note(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add(topic, standing, text.into());
    }

    /// Adds something that the reader has asked for and that is not proven. It replaces a warning with the same text.
    // The requirement is added with the status `Open`, so the verdict cannot be a success.
    pub fn add_unmet_requirement(&mut self, topic: &str, text: String) {
        self.requirements.retain(|it| it.text != text);
        self.add_requirement(topic, CheckStatus::Open, text);
    }

    /// The verdict about a file for another query, collection or key than the reader's. `None` for all other errors.
    pub fn from_other_query_error(error: &Error) -> Option<Assessment> {
        (error.reason() == Some(Reason::OtherQuestion)).then(|| {
            let mut assessment = Assessment::default();
            let text = format!(
                "{}; this is not a sign of forgery, so ask for the right file",
                error.detail().trim_start_matches("leaf: ")
            );
            assessment.add_requirement("query", CheckStatus::Open, text);
            assessment
        })
    }

    fn add(&mut self, topic: &str, standing: CheckStatus, text: String) -> &mut Requirement {
        let topic = topic.to_owned();
        let index = self.requirements.len();
        let is_required = false;
        let is_warning = false;
        self.requirements.push(Requirement { topic, standing, is_required, is_warning, text });
        &mut self.requirements[index]
    }

    /// The worst standing of what the reader has asked for. A failure counts in any case, and a check of nothing is open.
    pub fn standing(&self) -> CheckStatus {
        self.deciding().map_or(CheckStatus::Open, |it| it.standing)
    }

    /// The first requirement that has the standing of the whole.
    pub fn deciding(&self) -> Option<&Requirement> {
        self.worst_first().find(|it| it.is_required || it.standing == CheckStatus::Failed)
    }

    /// The verdict in one sentence. A success has its first warning.
    pub fn summary(&self) -> String {
        match (self.standing(), self.warnings().next()) {
            (CheckStatus::Proven, None) => "proven".to_owned(),
            (CheckStatus::Proven, Some(it)) => {
                format!("proven only with this warning: {}", it.text)
            }
            (CheckStatus::Claimed, _) => "not proven here, only claimed by the server".to_owned(),
            (CheckStatus::Open, _) => "not proven".to_owned(),
            (CheckStatus::Failed, _) => "failed".to_owned(),
        }
    }

    /// Fails with `integrity_violation` if something has failed, and with `unverified` if a required proof is missing.
    pub fn to_result(&self) -> Result<()> {
        let text = self.deciding().map_or("nothing was checked", |it| &it.text);
        match self.standing() {
            CheckStatus::Proven => Ok(()),
            CheckStatus::Claimed | CheckStatus::Open => Err(Error::new(Code::Unverified, text)),
            CheckStatus::Failed => Err(Error::new(Code::IntegrityViolation, text)),
        }
    }

    /// Whether everything that the reader has asked for is proven. A command then ends with 0.
    pub fn is_proven(&self) -> bool {
        self.standing() == CheckStatus::Proven
    }

    /// What is not proven, although the reader has not asked for it. Commands and packages warn of each.
    pub fn warnings(&self) -> impl Iterator<Item = &Requirement> {
        self.requirements.iter().filter(|it| it.is_warning)
    }

    /// Whether a page may show green.
    pub fn is_green(&self) -> bool {
        self.is_proven() && self.warnings().next().is_none()
    }

    /// The requirements, the worst first.
    pub fn worst_first(&self) -> impl Iterator<Item = &Requirement> {
        let order =
            [CheckStatus::Failed, CheckStatus::Open, CheckStatus::Claimed, CheckStatus::Proven];
        let with_standing =
            |standing| self.requirements.iter().filter(move |it| it.standing == standing);
        order.into_iter().flat_map(with_standing)
    }

    /// The requirements in the order in which they are shown: the worst first, but the caveats last.
    pub fn in_order(&self) -> impl Iterator<Item = &Requirement> {
        let is_caveat = |it: &&Requirement| {
            !it.is_required
                && !it.is_warning
                && matches!(it.standing, CheckStatus::Claimed | CheckStatus::Open)
        };
        self.worst_first()
            .filter(move |it| !is_caveat(it))
            .chain(self.worst_first().filter(is_caveat))
    }
}

impl CheckStatus {
    /// The words that commands and pages show.
    pub fn label(self) -> &'static str {
        match self {
            CheckStatus::Proven => "proven here",
            CheckStatus::Claimed => "claimed by the server",
            CheckStatus::Open => "open",
            CheckStatus::Failed => "failed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CheckStatus::{Claimed, Failed, Open, Proven};
    use super::*;

    #[test]
    fn success_needs_a_proof_of_each_requirement() {
        assert_eq!(Assessment::default().standing(), Open);
        for standing in [Proven, Claimed, Open, Failed] {
            let mut required = Assessment::default();
            required.add_requirement("signature", Proven, "signed");
            let mut optional = required.clone();
            required.add_requirement("witnesses", standing, "asked for");
            optional.add_warning("witnesses", standing, "not asked for");

            assert_eq!(required.standing(), standing);
            assert_eq!(optional.is_proven(), standing != Failed);
            assert_eq!([required.is_green(), optional.is_green()], [standing == Proven; 2]);
            assert_eq!(optional.worst_first().next().map(|it| it.standing), Some(standing));
        }
    }
}
