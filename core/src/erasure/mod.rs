//! The calls that erase records or protect them: by key, by person and by age, legal holds, and the file that repeats
//! erasures after a restore. `shard/erasure/` removes the documents from the files.

pub mod erasure_file;
pub mod expire;
pub(crate) mod holds;
pub mod records;
pub(crate) mod removal_summary;
pub mod subjects;

use std::sync::Arc;

use crate::database::Database;
use crate::database::handle::GroupHandle;
use crate::shard::Shard;
use crate::transaction::LockManager;

/// Erases and protects the records of a database.
#[derive(Debug)]
pub struct Eraser<'a> {
    group_handle: GroupHandle<'a>,
    shard: &'a Arc<Shard>,
    locks: &'a LockManager,
}

impl Database {
    /// Erasures, expiry and legal holds.
    pub fn eraser(&self) -> Eraser<'_> {
        Eraser { group_handle: self.group_handle(), shard: &self.shard, locks: &self.locks }
    }
}
