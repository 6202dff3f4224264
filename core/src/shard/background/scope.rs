//! Divides the steps of a job between its usual thread and the archive worker. So a bucket that hangs delays only the
//! background work on collections with archived segments.

use crate::collection::CollectionId;
use crate::host::sync::{Mutex, MutexGuard};
use crate::shard::Shard;
use crate::shard::environment::Environment;
use crate::shard::open_collection::OpenCollection;

/// The steps of a job that the current thread does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All of them. The database has no archive worker, or a caller does the work itself.
    All,
    /// Those that do not need the archive.
    Local,
    /// Those that can wait for the archive.
    Archived,
}

impl Scope {
    /// Whether the thread does a step that reads the ledger of this collection.
    pub fn takes(self, collection: &OpenCollection) -> bool {
        self.takes_if(|| collection.has_archived())
    }

    /// [`Scope::takes`] for a collection that may not exist any more.
    pub fn takes_id(self, shard: &Shard, id: CollectionId) -> bool {
        self.takes_if(|| {
            shard.snapshot().collections.get(&id).is_some_and(|view| view.collection.has_archived())
        })
    }

    /// Whether long reads have to wait, because a recent request to the archive got no response.
    pub fn rests(self, env: &Environment) -> bool {
        self != Scope::Local && env.archive.rests_until_us().is_some()
    }

    /// Whether the thread does a step. `needs_archive` returns whether the step can wait for the archive.
    pub fn takes_if(self, needs_archive: impl FnOnce() -> bool) -> bool {
        self == Scope::All || needs_archive() == (self == Scope::Archived)
    }
}

/// Lets one table worker at a time do a kind of work. The archive worker has its own permit, because it can hold it
/// for long.
#[derive(Debug, Default)]
pub(in crate::shard) struct Turns([Mutex<()>; 2]);

impl Turns {
    /// Returns `None` if another thread holds the permit.
    pub fn try_take(&self, scope: Scope) -> Option<MutexGuard<'_, ()>> {
        self.0[usize::from(scope == Scope::Archived)].try_lock()
    }
}

impl OpenCollection {
    /// Whether a read of the ledger can wait for the archive. If the segments cannot be read, that read reports the
    /// error.
    pub fn has_archived(&self) -> bool {
        self.ledger.archived_end().is_ok_and(|end_seq| end_seq > 0)
    }
}
