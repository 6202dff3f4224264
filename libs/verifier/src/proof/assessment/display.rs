//! The one rule by which commands and pages arrange a verdict. What the reader has asked for and did not get comes
//! first, then the facts about this file, and then what is proven. Each topic has one line. What holds for every file
//! is one footnote.

use serde::Serialize;

use super::{Assessment, CheckStatus, Requirement};

/// The topics whose sentences are facts about one file or database, also if they are not warnings.
const FACT_TOPICS: [&str; 6] =
    ["erasures", "history", "retention", "restores", "coverage", "next step"];
/// The sentences of a line. The others are counted.
const SENTENCES_MAX: usize = 8;

/// The weight of a line. An earlier value is shown first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Rank {
    /// The data contradicts it.
    Failed,
    /// The reader has asked for it, and it is not proven.
    Missing,
    /// A fact that limits what the reader can conclude.
    Warning,
    /// Another fact about this file.
    Note,
    /// It is proven.
    Proven,
}

impl Rank {
    /// The words that commands and pages show.
    pub fn label(self) -> &'static str {
        match self {
            Rank::Failed => "failed",
            Rank::Missing => "not proven",
            Rank::Warning => "warning",
            Rank::Note => "note",
            Rank::Proven => "proven",
        }
    }

    /// `None` for a part of the footnote.
    fn from_requirement(requirement: &Requirement) -> Option<Rank> {
        match requirement.standing {
            CheckStatus::Failed => Some(Rank::Failed),
            CheckStatus::Open | CheckStatus::Claimed if requirement.is_required => {
                Some(Rank::Missing)
            }
            _ if requirement.is_warning => Some(Rank::Warning),
            _ if !requirement.is_required && FACT_TOPICS.contains(&&*requirement.topic) => {
                Some(Rank::Note)
            }
            CheckStatus::Proven => Some(Rank::Proven),
            CheckStatus::Open | CheckStatus::Claimed => None,
        }
    }
}

/// All that a verdict says about one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Line {
    /// The topic.
    pub topic: String,
    /// The weight of its worst sentence.
    pub rank: Rank,
    /// The sentences, the worst first.
    pub text: String,
}

impl Assessment {
    /// The verdict in a few words. The first of the [`Assessment::lines`] has the reason.
    pub fn headline(&self) -> String {
        match self.standing() {
            // A verdict is green if it is proven and has no warning.
            CheckStatus::Proven if !self.is_green() => {
                "proven only with the warning below".to_owned()
            }
            _ => self.summary(),
        }
    }

    /// One line for each topic, in the order of display.
    pub fn lines(&self) -> Vec<Line> {
        let ranked =
            self.requirements.iter().filter_map(|it| Some((Rank::from_requirement(it)?, it)));
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut lines: Vec<Line> = Vec::new();
        for &(rank, Requirement { topic, .. }) in &ranked {
            if lines.iter().any(|line| line.topic == *topic) {
                continue;
            }
            let mut sentences = Vec::new();
            for (sentence_rank, it) in ranked.iter().filter(|(_, it)| it.topic == *topic) {
                match (rank, sentence_rank) {
                    // A topic that decides against the file is not also called proven.
                    (Rank::Failed | Rank::Missing, Rank::Proven) => {}
                    (Rank::Warning, Rank::Proven) => {
                        sentences.push(format!("apart from this, {}", it.text))
                    }
                    _ => sentences.push(it.text.clone()),
                }
            }
            sentences.dedup();
            if sentences.len() > SENTENCES_MAX {
                let omitted_count = sentences.split_off(SENTENCES_MAX).len();
                sentences.push(format!(
                    "and {omitted_count} more, which the command lists with `--output json`"
                ));
            }
            lines.push(Line { topic: topic.clone(), rank, text: sentences.join("; ") });
        }
        lines
    }

    /// The limits that every check of this kind has. Empty if there are none.
    pub fn footnote(&self) -> String {
        let limits = self.requirements.iter().filter(|it| Rank::from_requirement(it).is_none());
        limits.map(|it| &it.text[..]).collect::<Vec<_>>().join("; ")
    }
}

/// A count with its noun, such as `1 record` or `2 records`.
pub fn count_with_noun(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
