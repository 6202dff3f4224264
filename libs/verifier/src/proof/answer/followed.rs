//! All that the verifier knows about collections that follow a table of PostgreSQL, their *source*.
//!
//! Each revision has the time of its commit there, and one
//! soft-deleted record lists the periods whose changes can be missing. It is an ordinary record, so every
//! verifier accepts its leaf. The *journal* is the collection in which the follower stores its own state.

mod columns;
mod coverage;
pub mod messages;

pub use self::columns::{
    ColumnAuthor, ColumnChange, ColumnComparison, changed_columns, column_author, column_hash,
    compare_column, is_migrated, revision_author, unknown_columns, with_all_columns,
};
pub use self::coverage::{Coverage, CoverageWarning, LAG_US_MAX};
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::Result;
use crate::proof::{Assessment, CheckStatus};

/// The field that describes the change which a revision records.
pub const CHANGE_METADATA_FIELD: &str = "_change";
/// The field of [`CHANGE_METADATA_FIELD`] that lists the columns to which a migration can have given other values since the
/// previous revision.
pub const MIGRATED_COLUMNS_FIELD: &str = "migrated";
/// The field of [`CHANGE_METADATA_FIELD`] that lists the columns whose values are not known.
pub const MISSING_COLUMNS_FIELD: &str = "missing";
/// The field of [`CHANGE_METADATA_FIELD`] with the hashes of the values that are not in their usual fields.
pub const HASHED_COLUMNS_FIELD: &str = "hashed";
/// The field of [`CHANGE_METADATA_FIELD`] with the values that a provable index cannot hold, by column. Fields of the
/// application's message are in an object with the name [`CHANGE_METADATA_FIELD`].
pub const UNINDEXED_VALUES_FIELD: &str = "unindexed";
/// The field of [`CHANGE_METADATA_FIELD`] that is set if the row can have had other changes since the previous revision.
pub const AFTER_GAP_FIELD: &str = "after_gap";
/// The key of the journal's record that each commit of a follower revises.
pub const JOURNAL_POSITION_KEY: &str = "position";
/// The key of the journal's record that describes the followed tables.
pub const JOURNAL_SOURCE_KEY: &str = "source";
/// The `ended_field` by which such a collection is known.
pub const SOFT_DELETE_FIELD: &str = "_change.ended";
/// The field with the time of PostgreSQL's commit.
pub const COMMIT_TIME_FIELD: &str = "_change.time";
/// The field with all gaps so far.
pub const GAPS_FIELD: &str = "_change.gaps";
/// The key of the record with this field. A row has this prefix only before a hash.
pub const GAPS_KEY: &str = "sha256:gaps";

/// Whether the journal of a follower can have this name.
pub fn is_journal_name(name: &str) -> bool {
    name.contains("postgres.")
}

/// The key of the journal's record with the [`Coverage`] of a collection.
pub fn coverage_key(collection_id: &str) -> String {
    format!("coverage.{collection_id}")
}

/// When PostgreSQL committed a revision. `None` if no follower has written it.
pub fn source_commit_time(revision: &Document) -> Result<Option<Timestamp>> {
    Ok(revision.get(COMMIT_TIME_FIELD)?.and_then(|time| time.as_timestamp()))
}

/// A period whose changes can be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The history is complete up to this time. `None` if its beginning is unknown.
    pub since: Option<Timestamp>,
    /// The end of the copy after it. `None` while this copy runs.
    pub until: Option<Timestamp>,
}

impl Gap {
    /// Reads the form of [`Gap::to_list`]. Any other value has no gaps.
    pub fn list_from_value(list: Option<&Value>) -> Vec<Gap> {
        let gaps = list.and_then(Value::as_array).unwrap_or_default().iter();
        let time = |gap: &Object, name: &str| gap.get(name).and_then(Value::as_timestamp);
        gaps.filter_map(Value::as_object)
            .map(|gap| Gap { since: time(gap, "since"), until: time(gap, "until") })
            .collect()
    }

    /// The gaps in the record with [`GAPS_KEY`].
    pub fn list_from_record(record: &Document) -> Result<Vec<Gap>> {
        Ok(Gap::list_from_value(record.get(GAPS_FIELD)?.as_ref()))
    }

    /// The gaps as the value of a field.
    pub fn to_list(gaps: &[Gap]) -> Value {
        let object = |gap: &Gap| Object::from_iter([("since", gap.since), ("until", gap.until)]);
        Value::Array(gaps.iter().map(|gap| object(gap).into()).collect())
    }

    /// Whether it overlaps the period from `first` to `last`.
    pub fn overlaps(&self, first: Timestamp, last: Timestamp) -> bool {
        self.since.is_none_or(|since| since < last) && self.until.is_none_or(|until| first < until)
    }

    /// Whether a `later` list still has this period. An open one may have got its end.
    pub fn is_preserved_in(&self, later: &[Gap]) -> bool {
        later
            .iter()
            .any(|it| it.since <= self.since && (it.until.is_none() || it.until >= self.until))
    }

    /// Adds the gap to a verdict. It is a warning if it is relevant to the result.
    pub fn assess(&self, assessment: &mut Assessment, is_relevant: bool) {
        let text = format!("the collection has {self}");
        match is_relevant {
            true => assessment.add_warning("completeness", CheckStatus::Open, text),
            false => assessment.add_note("coverage", CheckStatus::Open, text),
        }
    }
}

impl std::fmt::Display for Gap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a gap: changes that PostgreSQL committed")?;
        self.since.iter().try_for_each(|since| write!(f, " after {since}"))?;
        self.until.iter().try_for_each(|until| write!(f, " up to {until}"))?;
        f.write_str(" can be missing")
    }
}
