//! Divides the steps of a job between its usual thread and the archive worker. So a bucket that hangs delays only the
//! background work on collections with archived segments.

use crate::collection::CollectionId;
use crate::host::sync::{Mutex, MutexGuard};
use crate::shard::Shard;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;

/// The steps of a job that the current thread does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobScope {
    /// All of them. The database has no archive worker, or a caller does the work itself.
    All,
    /// Those that do not need the archive.
    WithoutArchive,
    /// Those that may block on the archive.
    NeedsArchive,
}

impl JobScope {
    /// Whether the thread does a step that reads the ledger of this collection.
    pub fn includes(self, collection: &OpenCollection) -> bool {
        self.should_run_step(|| collection.has_archived_segments())
    }

    /// [`JobScope::includes`] for a collection that may not exist any more.
    pub fn includes_collection_id(self, shard: &Shard, id: CollectionId) -> bool {
        self.should_run_step(|| {
            shard
                .snapshot()
                .collections
                .get(&id)
                .is_some_and(|view| view.collection.has_archived_segments())
        })
    }

    /// Whether long reads have to wait, because a recent request to the archive got no response.
    pub fn is_archive_backing_off(self, env: &ShardEnv) -> bool {
        self != JobScope::WithoutArchive && env.archive.backoff_deadline_us().is_some()
    }

    /// Whether the thread does a step. `needs_archive` returns whether the step may block on the archive.
    pub fn should_run_step(self, needs_archive: impl FnOnce() -> bool) -> bool {
        self == JobScope::All || needs_archive() == (self == JobScope::NeedsArchive)
    }
}

/// Lets one table worker at a time do a kind of work. The archive worker has its own permit, because it can hold it
/// for long.
#[derive(Debug, Default)]
pub(in crate::shard) struct JobPermits([Mutex<()>; 2]);

impl JobPermits {
    /// Returns `None` if another thread holds the permit.
    pub fn try_acquire(&self, scope: JobScope) -> Option<MutexGuard<'_, ()>> {
        self.0[usize::from(scope == JobScope::NeedsArchive)].try_lock()
    }
}

impl OpenCollection {
    /// Whether a read of the ledger may block on the archive. If the segments cannot be read, that read reports the
    /// error.
    pub fn has_archived_segments(&self) -> bool {
        self.ledger.archived_end_seq().is_ok_and(|end_seq| end_seq > 0)
    }
}
