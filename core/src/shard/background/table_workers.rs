//! Queues of the table workers: memtables to flush, tables to compact and indexes to build. The work itself is in
//! `flush_and_compaction.rs` and `index_builder.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::host::sync::Mutex;
use crate::shard::background::index_builder::IndexBuildQueue;
use crate::shard::secondary_index::SecondaryIndex;

/// The queues of the table workers.
#[derive(Default)]
pub(crate) struct TableWorkers {
    /// Collections with memtables to flush.
    flush_queue: Mutex<VecDeque<CollectionId>>,
    /// Collections whose tables have changed and may need a compaction.
    compaction_candidates: Mutex<BTreeSet<CollectionId>>,
    /// Indexes that need another build step.
    pub(in crate::shard) index_builds: Mutex<IndexBuildQueue>,
    /// Indexes that are no longer maintained but still have tables.
    dropped_indexes: Mutex<BTreeMap<(CollectionId, u32), Arc<SecondaryIndex>>>,
}

impl TableWorkers {
    /// Queues a collection whose memtables are to be flushed.
    pub fn queue_flush(&self, id: CollectionId) {
        self.flush_queue.lock().push_back(id);
    }

    /// Takes the collection that has waited longest for a flush.
    pub fn next_flush(&self) -> Option<CollectionId> {
        self.flush_queue.lock().pop_front()
    }

    /// Records that a collection may need a compaction.
    pub fn queue_compaction(&self, id: CollectionId) {
        self.compaction_candidates.lock().insert(id);
    }

    /// Returns the collections that may need a compaction.
    pub fn compaction_candidates(&self) -> BTreeSet<CollectionId> {
        self.compaction_candidates.lock().clone()
    }

    /// Records that a collection needs no compaction.
    pub fn dequeue_compaction(&self, id: CollectionId) {
        self.compaction_candidates.lock().remove(&id);
    }

    /// Keeps an index that is no longer maintained until its tables can be deleted.
    pub fn add_dropped_index(&self, id: CollectionId, index: Arc<SecondaryIndex>) {
        self.dropped_indexes.lock().insert((id, index.id), index);
    }

    /// Returns the collection and the id of each dropped index that still has tables.
    pub fn dropped_index_ids(&self) -> Vec<(CollectionId, u32)> {
        self.dropped_indexes.lock().keys().copied().collect()
    }

    /// Takes a dropped index, so that its tables can be deleted.
    pub fn take_dropped_index(
        &self,
        id: CollectionId,
        index_id: u32,
    ) -> Option<Arc<SecondaryIndex>> {
        self.dropped_indexes.lock().remove(&(id, index_id))
    }

    /// Whether there are no memtables, tables and indexes to work on.
    pub fn is_idle(&self) -> bool {
        self.flush_queue.lock().is_empty()
            && self.index_builds.lock().is_idle()
            && self.compaction_candidates.lock().is_empty()
    }
}
