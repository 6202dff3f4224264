//! The side of BlockDB: how rows become records, and the journal of a follower.

mod coverage;
pub(crate) mod followed;
pub(crate) mod gaps;
pub(crate) mod journal;
pub(crate) mod key;
pub(crate) mod layout;
pub(crate) mod marks;
pub(crate) mod merge;
pub(crate) mod periods;
pub(crate) mod revision;
pub(crate) mod target;

pub(crate) use blockdb::proof::answer::followed::{CHANGE, ENDED, MIGRATED, TIME};

/// The field of [`CHANGE`] that lists columns whose values are not known.
pub(crate) const MISSING: &str = "missing";
/// The field of [`CHANGE`] with the hashes of values that the collection cannot hold.
pub(crate) const HASHED: &str = "hashed";
