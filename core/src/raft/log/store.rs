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

use super::flushes::{Flushes, Syncing};
use super::reader::LogReader;
use super::shared::Shared;
use super::tail::bytes_of;
use crate::error::{Code, Error, Result};
use crate::raft::types::{Entry, GroupTypes, LogId, Vote};

/// Writes the log of one group. There is only one writer at a time.
#[derive(Debug)]
pub struct LogStore {
    shared: Arc<Shared>,
    /// Entries that are synced in the background. `None` if every append waits for its sync.
    flushes: Option<Arc<Flushes>>,
}

impl LogStore {
    pub(in crate::raft) fn new(shared: Arc<Shared>) -> Self {
        LogStore { shared, flushes: None }
    }

    /// Lets `scheduler` sync all entries that are appended from now on. They can be read before they are durable.
    pub fn sync_on(mut self, syncing: Syncing) -> Self {
        self.flushes = Some(Flushes::new(syncing));
        self
    }

    /// Waits until all appended entries are durable and reported, so that later calls cannot overtake them.
    fn catch_up(&self) {
        if let Some(flushes) = &self.flushes {
            flushes.run(&self.shared);
        }
    }

    /// Removes all entries, and makes the log start after `last`. The ledgers of the node must contain the effects of
    /// all entries up to `last`.
    pub fn begin_behind(&self, last: LogId) -> Result<()> {
        self.shared.truncate(Some(last))?;
        self.shared.purge(last)
    }

    /// Returns term and index of the last entry.
    pub fn last(&self) -> Option<LogId> {
        self.shared.group.state.lock().last()
    }

    /// Appends entries to the log of a stopped node. Returns when they are durable.
    pub(in crate::raft) fn add(&self, entries: Vec<Entry>) -> Result<()> {
        self.shared.append(entries)
    }

    /// Creates a reader of the group's log.
    pub fn reader(&self) -> LogReader {
        LogReader::new(self.shared.clone())
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.shared.group.taken.store(false, Ordering::Release);
    }
}

/// Converts an error for openraft. Its text contains code, file and position.
pub(in crate::raft) fn io_error(error: Error) -> io::Error {
    let kind = match error.code() {
        Code::StorageFull => io::ErrorKind::StorageFull,
        Code::Corrupt | Code::Unsupported => io::ErrorKind::InvalidData,
        Code::NotFound => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

impl<C: GroupTypes> RaftLogStorage<C> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        self.shared.group.check().map_err(io_error)?;
        let state = self.shared.group.state.lock();
        Ok(LogState { last_purged_log_id: state.hard.purged, last_log_id: state.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.catch_up();
        self.shared.save_vote(*vote).map_err(io_error)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.shared.save_committed(committed).map_err(io_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.shared.group.check().map_err(io_error)?;
        Ok(self.shared.group.state.lock().hard.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let bytes: usize = entries.iter().map(bytes_of).sum();
        let outcome = match &self.flushes {
            None => self.shared.append(entries),
            Some(flushes) => match self.shared.append_unsynced(entries) {
                Ok(batch) => {
                    let report = Box::new(move |synced| callback.io_completed(synced));
                    flushes.add(&self.shared, (batch, bytes), report);
                    return Ok(());
                }
                Err(error) => Err(error),
            },
        };
        callback.io_completed(match &outcome {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::other(error.to_string())),
        });
        outcome.map_err(io_error)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.catch_up();
        self.shared.truncate(last_log_id).map_err(io_error)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.shared.purge(log_id).map_err(io_error)
    }
}
