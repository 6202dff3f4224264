//! The side of BlockDB: how rows become records, and the journal, the collection in which a follower keeps
//! its position, its tables and events such as gaps.

mod coverage;
pub(crate) mod followed_table;
pub(crate) mod former_keys;
pub(crate) mod gap_periods;
pub(crate) mod gaps;
pub(crate) mod journal;
pub(crate) mod key;
pub(crate) mod merge;
pub(crate) mod personal_data_marks;
pub(crate) mod related_collections;
pub(crate) mod revision;
pub(crate) mod row_layout;
pub(crate) mod target_collection;
mod unindexed_values;

pub(crate) use blockdb::proof::answer::followed::{
    AFTER_GAP_FIELD, CHANGE_METADATA_FIELD, COMMIT_TIME_FIELD, HASHED_COLUMNS_FIELD,
    MIGRATED_COLUMNS_FIELD, MISSING_COLUMNS_FIELD, SOFT_DELETE_FIELD, UNINDEXED_VALUES_FIELD,
};
