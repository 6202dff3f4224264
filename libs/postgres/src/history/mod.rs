//! The side of BlockDB: how rows become records, and the journal, the collection in which a follower keeps
//! its position, its tables and events such as gaps.

mod coverage;
pub(crate) mod followed_table;
pub(crate) mod gap_periods;
pub(crate) mod gaps;
pub(crate) mod journal;
pub(crate) mod key;
pub(crate) mod merge;
pub(crate) mod personal_data_marks;
pub(crate) mod revision;
pub(crate) mod row_layout;
pub(crate) mod target_collection;

pub(crate) use blockdb::proof::answer::followed::{
    CHANGE_METADATA_FIELD, ENDED, MIGRATED_COLUMNS_FIELD, TIME,
};

/// The field of [`CHANGE_METADATA_FIELD`] that lists columns whose values are not known.
pub(crate) const MISSING_COLUMNS_FIELD: &str = "missing";
/// The field of [`CHANGE_METADATA_FIELD`] with the hashes of values that the collection cannot hold.
pub(crate) const HASHED_COLUMNS_FIELD: &str = "hashed";
