//! Writing the log of a group, for openraft. The effect of a call is durable when the call returns, with two
//! exceptions: `save_committed`, whose frame is written with the next one, and `append` after
//! [`LogStore::with_sync_scheduler`]. Completions are reported in order. After an error every call fails, and the node
//! must stop.
//!
//! All calls do their I/O on the caller's thread, except for syncs after [`LogStore::with_sync_scheduler`]. So Raft
//! must run on threads that may block.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};

use super::entry_cache::entry_memory_bytes;
use super::inner::RaftLogInner;
use super::reader::RaftLogReadHandle;
use super::sync_queue::{RaftSyncQueue, SyncScheduler};
use crate::error::{Code, Error, Result};
use crate::raft::types::{GroupTypeConfig, LogId, RaftLogEntry, Vote};

/// Writes the log of one group. There is only one writer at a time.
#[derive(Debug)]
pub struct LogStore {
    inner: Arc<RaftLogInner>,
    /// Entries that are synced in the background. `None` if every append waits for its sync.
    sync_queue: Option<Arc<RaftSyncQueue>>,
    /// Whether openraft gets placeholders for the entries that it passes to the state machine.
    uses_placeholders: bool,
}

impl LogStore {
    pub(in crate::raft) fn new(inner: Arc<RaftLogInner>) -> Self {
        LogStore { inner, sync_queue: None, uses_placeholders: false }
    }

    /// Lets `scheduler` sync all entries that are appended from now on. They can be read before they are durable.
    pub fn with_sync_scheduler(mut self, scheduler: SyncScheduler) -> Self {
        self.sync_queue = Some(RaftSyncQueue::new(scheduler));
        self
    }

    /// Gives openraft placeholders for the entries that it passes to the state machine, which then has to read them
    /// from the log. `reader.rs` gives the reason.
    pub(in crate::raft) fn with_placeholders(mut self) -> Self {
        self.uses_placeholders = true;
        self
    }

    /// Waits until all appended entries are durable and reported, so that later calls cannot overtake them.
    fn wait_for_syncs(&self) {
        if let Some(sync_queue) = &self.sync_queue {
            sync_queue.sync_pending(&self.inner);
        }
    }

    /// Removes all entries, and makes the log start after `last`. The ledgers of the node must contain the effects of
    /// all entries up to `last`.
    pub fn reset_after(&self, last: LogId) -> Result<()> {
        self.inner.truncate(Some(last))?;
        self.inner.purge(last)
    }

    /// Returns term and index of the last entry.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.inner.group.state.lock().last_log_id()
    }

    /// Appends entries to the log of a stopped node. Returns when they are durable.
    pub(in crate::raft) fn append_offline(&self, entries: Vec<RaftLogEntry>) -> Result<()> {
        self.inner.append(entries)
    }

    /// Creates a reader of the group's log.
    pub fn reader(&self) -> RaftLogReadHandle {
        RaftLogReadHandle::new(self.inner.clone(), self.uses_placeholders)
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.inner.group.has_log_store.store(false, Ordering::Release);
    }
}

/// Converts an error for openraft. Its text contains code, file and position.
pub(in crate::raft) fn to_io_error(error: Error) -> io::Error {
    let kind = match error.code() {
        Code::StorageFull => io::ErrorKind::StorageFull,
        Code::Corrupt | Code::Unsupported => io::ErrorKind::InvalidData,
        Code::NotFound => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

impl<C: GroupTypeConfig> RaftLogStorage<C> for LogStore {
    type LogReader = RaftLogReadHandle;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        self.inner.group.check_not_poisoned().map_err(to_io_error)?;
        let state = self.inner.group.state.lock();
        Ok(LogState {
            last_purged_log_id: state.hard_state.purged,
            last_log_id: state.last_log_id(),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLogReadHandle {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.wait_for_syncs();
        self.inner.save_vote(*vote).map_err(to_io_error)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.inner.save_committed(committed).map_err(to_io_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.inner.group.check_not_poisoned().map_err(to_io_error)?;
        Ok(self.inner.group.state.lock().hard_state.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftLogEntry> = entries.into_iter().collect();
        let bytes: usize = entries.iter().map(entry_memory_bytes).sum();
        let outcome = match &self.sync_queue {
            None => self.inner.append(entries),
            Some(sync_queue) => match self.inner.append_unsynced(entries) {
                Ok(batch_number) => {
                    let on_synced = Box::new(move |synced| callback.io_completed(synced));
                    sync_queue.add(&self.inner, (batch_number, bytes), on_synced);
                    return Ok(());
                }
                Err(error) => Err(error),
            },
        };
        callback.io_completed(match &outcome {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::other(error.to_string())),
        });
        outcome.map_err(to_io_error)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.wait_for_syncs();
        self.inner.truncate(last_log_id).map_err(to_io_error)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.inner.purge(log_id).map_err(to_io_error)
    }
}
