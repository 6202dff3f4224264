//! What the history of a followed table covers. Reads and proofs derive their warnings from this one value.

use super::Gap;
use crate::document::{Object, Timestamp, Value};
use crate::proof::{Assessment, CheckStatus};

/// A follower that runs stores its position each minute. After this time, it counts as stopped or behind.
pub const LAG_US_MAX: i64 = 120_000_000;

/// The times for which a collection equals its table. They are those of PostgreSQL's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The end of the first copy. `None` while this copy runs.
    pub since: Option<Timestamp>,
    /// The time that the follower has reached. `None` if it is unknown.
    pub until: Option<Timestamp>,
    /// The periods whose changes can be missing.
    pub gaps: Vec<Gap>,
    /// The periods from a migration to the end of the copy that stores its values.
    pub migrations: Vec<Gap>,
}

/// A reason why a history can differ from its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CoverageWarning {
    /// The time is before [`Coverage::since`].
    Early(Option<Timestamp>),
    /// One of [`Coverage::gaps`].
    Gap(Gap),
    /// One of [`Coverage::migrations`].
    Migration(Gap),
    /// The revision with this sequence number is erased, and so is the time of its commit.
    Erased(u64),
    /// The time is after [`Coverage::until`].
    Behind(Option<Timestamp>),
}

impl Coverage {
    /// Its fields in a leaf with facts about the log, and in the collection with the follower's state.
    pub fn to_object(&self) -> Object {
        Object::from_iter([
            ("followed_since", Value::from(self.since)),
            ("followed_until", Value::from(self.until)),
            ("gaps", Gap::to_list(&self.gaps)),
            ("migrations", Gap::to_list(&self.migrations)),
        ])
    }

    /// Reads the form of [`Coverage::to_object`]. `None` if `object` has another one.
    pub fn from_object(object: &Object) -> Option<Coverage> {
        Some(Coverage {
            since: object.get("followed_since")?.as_timestamp(),
            until: object.get("followed_until").and_then(Value::as_timestamp),
            gaps: Gap::list_from_value(object.get("gaps")),
            migrations: Gap::list_from_value(object.get("migrations")),
        })
    }

    /// The warnings about the states from `first` to `last`. `None` stands for the beginning and the end of the
    /// history.
    pub fn warnings_between(
        &self,
        first: Option<Timestamp>,
        last: Option<Timestamp>,
    ) -> Vec<CoverageWarning> {
        let mut warnings = Vec::new();
        if self.since.is_none_or(|since| first.or(last).is_some_and(|time| time < since)) {
            warnings.push(CoverageWarning::Early(self.since));
        }
        let overlaps =
            |it: &Gap| it.overlaps(first.unwrap_or(Timestamp::MIN), last.unwrap_or(Timestamp::MAX));
        warnings.extend(self.gaps.iter().copied().filter(overlaps).map(CoverageWarning::Gap));
        warnings.extend(
            self.migrations.iter().copied().filter(overlaps).map(CoverageWarning::Migration),
        );
        if self.since.is_some() && last.or(first) > self.until {
            warnings.push(CoverageWarning::Behind(self.until));
        }
        warnings
    }

    /// Whether the follower was stopped or behind at `now`.
    pub fn is_lagging_at(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now.micros().saturating_sub(until.micros()) > LAG_US_MAX)
    }

    /// Adds to a verdict what a proof of the changes from `first` to `last` lacks. The caller states where the proof
    /// ends.
    pub fn assess(&self, assessment: &mut Assessment, first: Option<Timestamp>, last: Timestamp) {
        for warning in self.warnings_between(first, Some(last)) {
            let text = warning.message_for("the collection");
            match warning {
                CoverageWarning::Behind(_) => {}
                // The proof has all revisions of its copy.
                CoverageWarning::Migration(period)
                    if first <= period.since && !period.overlaps(last, last) =>
                {
                    assessment.add_note("coverage", CheckStatus::Open, text);
                }
                _ => assessment.add_warning("completeness", CheckStatus::Open, text),
            }
        }
        if let Some(since) = self.since.filter(|since| first.is_none() && *since <= last) {
            assessment.add_note(
                "coverage",
                CheckStatus::Open,
                format!("the history of the table begins at {since}"),
            );
        }
    }
}

impl CoverageWarning {
    /// The code of its warning.
    pub fn code(&self) -> &'static str {
        match self {
            CoverageWarning::Early(_) => "before_history",
            CoverageWarning::Gap(_) => "gap",
            CoverageWarning::Migration(_) => "migration",
            CoverageWarning::Erased(_) => "erased_revision",
            CoverageWarning::Behind(_) => "follower_behind",
        }
    }

    /// The period that it concerns, as far as it is known.
    pub fn period(&self) -> Gap {
        match *self {
            CoverageWarning::Early(until) => Gap { since: None, until },
            CoverageWarning::Gap(period) | CoverageWarning::Migration(period) => period,
            CoverageWarning::Erased(_) => Gap { since: None, until: None },
            CoverageWarning::Behind(since) => Gap { since, until: None },
        }
    }

    /// The sentence about the collection `name`.
    pub fn message_for(&self, name: &str) -> String {
        match self {
            CoverageWarning::Early(Some(since)) => {
                format!("the history of {name} only begins at {since}")
            }
            CoverageWarning::Early(None) => {
                format!("the first copy of {name} has not ended, so rows can be missing")
            }
            CoverageWarning::Gap(gap) => format!("{name} has {gap}"),
            CoverageWarning::Migration(Gap { since, until }) => {
                let since = since.map(|it| format!(" after {it}")).unwrap_or_default();
                let until = until.map_or("the end of its copy".to_owned(), |it| it.to_string());
                format!(
                    "a migration may have changed rows of {name}{since}; they can have their earlier values until {until}"
                )
            }
            CoverageWarning::Erased(seq) => format!(
                "the revision at seq {seq} of {name} is erased, so it is unknown whether PostgreSQL had already committed it then"
            ),
            CoverageWarning::Behind(Some(until)) => format!(
                "the follower of {name} has the commits up to {until}; if it is stopped or behind, later changes are missing"
            ),
            CoverageWarning::Behind(None) => format!(
                "it is unknown which commits the follower of {name} has; if it is stopped or behind, changes are missing"
            ),
        }
    }
}
