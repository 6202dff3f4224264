//! Queues of the table workers: memtables to flush, tables to compact and indexes to build. The work itself is in
//! `flusher.rs` and `builder.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::host::sync::Mutex;
use crate::shard::background::builder::Builds;
use crate::shard::index::Index;

/// The queues of the table workers.
#[derive(Default)]
pub(crate) struct TableWorkers {
    /// Collections with memtables to flush.
    flushes: Mutex<VecDeque<CollectionId>>,
    /// Collections whose tables have changed and may need a compaction.
    compactions: Mutex<BTreeSet<CollectionId>>,
    /// Indexes that need another build step.
    pub(in crate::shard) builds: Mutex<Builds>,
    /// Indexes that are no longer maintained but still have tables.
    forgotten: Mutex<BTreeMap<(CollectionId, u32), Arc<Index>>>,
}

impl TableWorkers {
    /// Queues a collection whose memtables are to be flushed.
    pub fn queue_flush(&self, id: CollectionId) {
        self.flushes.lock().push_back(id);
    }

    /// Takes the collection that has waited longest for a flush.
    pub fn next_flush(&self) -> Option<CollectionId> {
        self.flushes.lock().pop_front()
    }

    /// Records that a collection may need a compaction.
    pub fn queue_compaction(&self, id: CollectionId) {
        self.compactions.lock().insert(id);
    }

    /// Returns the collections that may need a compaction.
    pub fn to_compact(&self) -> BTreeSet<CollectionId> {
        self.compactions.lock().clone()
    }

    /// Records that a collection needs no compaction.
    pub fn is_compact(&self, id: CollectionId) {
        self.compactions.lock().remove(&id);
    }

    /// Keeps an index that is no longer maintained until its tables can be deleted.
    pub fn forget(&self, id: CollectionId, index: Arc<Index>) {
        self.forgotten.lock().insert((id, index.id), index);
    }

    /// Returns the collection and the id of each dropped index that still has tables.
    pub fn forgotten_indexes(&self) -> Vec<(CollectionId, u32)> {
        self.forgotten.lock().keys().copied().collect()
    }

    /// Takes a dropped index, so that its tables can be deleted.
    pub fn take_forgotten(&self, id: CollectionId, number: u32) -> Option<Arc<Index>> {
        self.forgotten.lock().remove(&(id, number))
    }

    /// Whether there are no memtables, tables and indexes to work on.
    pub fn is_idle(&self) -> bool {
        self.flushes.lock().is_empty()
            && self.builds.lock().is_idle()
            && self.compactions.lock().is_empty()
    }
}
