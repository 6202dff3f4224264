//! Background syncs of appended entries. The leader sends new entries to the other nodes while it syncs its own log.
//! Raft counts a node as having an entry only after the node has reported that the entry is durable.

use std::sync::Arc;
use std::{fmt, io};

use super::inner::RaftLogInner;
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;

/// Work that may block its thread.
pub type BlockingTask = Box<dyn FnOnce() + Send>;
/// Runs work in the background.
pub type BlockingSpawner = Arc<dyn Fn(BlockingTask) + Send + Sync>;
/// Chooses a thread for the sync of new entries, which have this size in bytes.
pub type SyncScheduler = Arc<dyn Fn(usize, BlockingTask) + Send + Sync>;
/// Reports whether entries are durable.
type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The entries that wait for a sync.
pub(in crate::raft) struct RaftSyncQueue {
    /// Decides on which thread a sync runs.
    scheduler: SyncScheduler,
    /// The batches that contain these entries, oldest first, each with its callback.
    pending: Mutex<Vec<(u64, SyncCallback)>>,
    /// Held during a sync, so that reports keep their order.
    sync_lock: Mutex<()>,
}

impl fmt::Debug for RaftSyncQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RaftSyncQueue({})", self.pending.lock().len())
    }
}

impl RaftSyncQueue {
    pub fn new(scheduler: SyncScheduler) -> Arc<Self> {
        Arc::new(RaftSyncQueue {
            scheduler,
            pending: Mutex::default(),
            sync_lock: Mutex::default(),
        })
    }

    /// Lets another thread or this one sync `batch`, to which `bytes` were added, and then call `callback`.
    pub fn add(
        self: &Arc<Self>,
        inner: &Arc<RaftLogInner>,
        (batch, bytes): (u64, usize),
        callback: SyncCallback,
    ) {
        self.pending.lock().push((batch, callback));
        let queue = self.clone();
        let inner = inner.clone();
        (self.scheduler)(bytes, Box::new(move || queue.sync_pending(&inner)));
    }

    /// Syncs all waiting entries and reports them. Returns when no entries are waiting.
    pub fn sync_pending(&self, inner: &RaftLogInner) {
        let _sync_guard = self.sync_lock.lock();
        loop {
            let pending = std::mem::take(&mut *self.pending.lock());
            let Some((newest_batch, _)) = pending.last() else { return };
            debug_assert!(
                pending.iter().all(|(batch, _)| batch <= newest_batch),
                "a sync covers all entries that it reports as durable"
            );
            let sync_result = if seeded_bug!("report_without_sync") {
                Ok(())
            } else {
                // `commit` returns when the batch is written and synced.
                inner.commit(*newest_batch).map_err(|error| error.to_string())
            };
            for (_, callback) in pending {
                callback(sync_result.clone().map_err(io::Error::other));
            }
        }
    }
}
