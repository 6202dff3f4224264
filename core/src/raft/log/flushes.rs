//! Background syncs of appended entries. The leader sends new entries to the other nodes while it syncs its own log.
//! Raft counts a node as having an entry only after the node has reported that the entry is durable.

use std::sync::Arc;
use std::{fmt, io};

use super::shared::Shared;
use crate::host::bugs::bug;
use crate::host::sync::Mutex;

/// Work that may block its thread.
pub type Act = Box<dyn FnOnce() + Send>;
/// Runs work in the background.
pub type Background = Arc<dyn Fn(Act) + Send + Sync>;
/// Chooses a thread for the sync of new entries, which have this size in bytes.
pub type Syncing = Arc<dyn Fn(usize, Act) + Send + Sync>;
/// Reports whether entries are durable.
type Report = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The entries that wait for a sync.
pub(in crate::raft) struct Flushes {
    /// Decides on which thread a sync runs.
    syncing: Syncing,
    /// The batches that contain these entries, oldest first, each with its callback.
    waiting: Mutex<Vec<(u64, Report)>>,
    /// Held during a sync, so that reports keep their order.
    turn: Mutex<()>,
}

impl fmt::Debug for Flushes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Flushes({})", self.waiting.lock().len())
    }
}

impl Flushes {
    pub fn new(syncing: Syncing) -> Arc<Self> {
        Arc::new(Flushes { syncing, waiting: Mutex::default(), turn: Mutex::default() })
    }

    /// Lets another thread or this one sync `batch`, to which `bytes` were added, and then call `callback`.
    pub fn add(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        (batch, bytes): (u64, usize),
        report: Report,
    ) {
        self.waiting.lock().push((batch, report));
        let flushes = self.clone();
        let shared = shared.clone();
        (self.syncing)(bytes, Box::new(move || flushes.run(&shared)));
    }

    /// Syncs all waiting entries and reports them. Returns when no entries are waiting.
    pub fn run(&self, shared: &Shared) {
        let _turn = self.turn.lock();
        loop {
            let due = std::mem::take(&mut *self.waiting.lock());
            let Some((newest, _)) = due.last() else { return };
            debug_assert!(
                due.iter().all(|(batch, _)| batch <= newest),
                "a sync covers all entries that it reports as durable"
            );
            let synced = match bug!("report_without_sync") {
                true => Ok(()),
                false => shared.commit(*newest).map_err(|error| error.to_string()),
            };
            for (_, report) in due {
                report(synced.clone().map_err(io::Error::other));
            }
        }
    }
}
