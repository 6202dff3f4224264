//! Reading the log of a group, for openraft. The newest entries come from memory, older ones from disk. The size of a
//! read is limited: a limited read returns the first part of the requested entries, and a stream holds one such part
//! at a time. Only `try_get_log_entries` returns all entries at once, as its contract requires. openraft requests at
//! most 64 entries from it.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures_util::stream::{self, Stream};
use openraft::errors::LeaderChanged;
use openraft::storage::{LeaderBoundedStreamError, LeaderBoundedStreamResult, RaftLogReader};
use openraft::{OptionalSend, RaftTypeConfig};

use super::inner::RaftLogInner;
use super::store::to_io_error;
use crate::error::{Code, Error, Result};
use crate::limits::RAFT_READ_BYTES_MAX;
use crate::raft::types::{GroupTypeConfig, LeaderId, LogId, RaftLogEntry, Vote};

/// Reads the log of one group. Several readers may read while the log is written.
#[derive(Clone, Debug)]
pub struct RaftLogReadHandle {
    inner: Arc<RaftLogInner>,
}

impl RaftLogReadHandle {
    pub(in crate::raft) fn new(inner: Arc<RaftLogInner>) -> Self {
        RaftLogReadHandle { inner }
    }

    /// Returns the newest vote.
    fn vote(&self) -> Option<Vote> {
        self.inner.group.state.lock().hard_state.vote
    }

    /// Returns the last entry that was deleted from the beginning of the log, or is to be deleted.
    pub(in crate::raft) fn last_purged_or_scheduled(&self) -> Option<LogId> {
        self.inner.group.state.lock().last_purged_or_scheduled()
    }

    /// Calls `visit` for all existing entries from `first_index` on.
    pub(in crate::raft) fn for_each_from(
        &self,
        first_index: u64,
        mut visit: impl FnMut(RaftLogEntry) -> Result<()>,
    ) -> Result<()> {
        let mut cursor = EntryCursor::new(self, first_index..);
        while let Some(entry) = cursor.next()? {
            visit(entry)?;
        }
        Ok(())
    }

    /// Returns all existing entries in a range.
    fn read_all(&self, range: impl RangeBounds<u64>) -> Result<Vec<RaftLogEntry>> {
        self.inner.read(bounds(range), usize::MAX, |_| Ok(()))
    }

    /// Returns the first part of the entries from `start` on. Fails if `start` was purged, because the caller assumes
    /// that the first returned entry is the requested one.
    fn read_limited(&self, start: u64, end: u64) -> Result<Vec<RaftLogEntry>> {
        self.inner.read((start, end), RAFT_READ_BYTES_MAX, |state| match state.hard_state.purged {
            Some(purged) if start < end && start <= purged.index => {
                let detail = format!("entry {start} was purged (last purged: {purged})");
                Err(Error::new(Code::NotFound, detail))
            }
            _ => Ok(()),
        })
    }

    /// Limits a range to the existing entries.
    fn clamp(&self, range: impl RangeBounds<u64>) -> (u64, u64) {
        let (start, end) = bounds(range);
        let state = self.inner.group.state.lock();
        match state.entry_index.is_empty() {
            true => (0, 0),
            false => {
                (start.max(state.entry_index.first_index()), end.min(state.entry_index.end_index()))
            }
        }
    }
}

/// Returns the first index of a range, and the index after its last.
fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// Iterates over entries. Reads the next part when the previous one is used up.
struct EntryCursor {
    reader: RaftLogReadHandle,
    buffer: VecDeque<RaftLogEntry>,
    next_index: u64,
    end_index: u64,
}

impl EntryCursor {
    fn new(reader: &RaftLogReadHandle, range: impl RangeBounds<u64>) -> Self {
        let (next_index, end) = reader.clamp(range);
        EntryCursor { reader: reader.clone(), buffer: VecDeque::new(), next_index, end_index: end }
    }

    /// Returns the next entry, or `None` at the end. Fails if the entry was removed meanwhile, and never skips one.
    fn next(&mut self) -> Result<Option<RaftLogEntry>> {
        if self.buffer.is_empty() && self.next_index < self.end_index {
            self.buffer = self.reader.read_limited(self.next_index, self.end_index)?.into();
        }
        match self.buffer.pop_front() {
            Some(entry) if entry.log_id.index == self.next_index => {
                self.next_index += 1;
                Ok(Some(entry))
            }
            None if self.next_index >= self.end_index => Ok(None),
            _ => {
                let detail =
                    format!("entry {} was removed while the log was read", self.next_index);
                Err(Error::new(Code::NotFound, detail))
            }
        }
    }

    /// Ends the iteration.
    fn stop(&mut self) {
        self.buffer.clear();
        self.next_index = self.end_index;
    }
}

/// Creates the error of a stream whose leader has changed.
fn leader_changed_error<C>(leader: LeaderId, vote: Option<Vote>) -> LeaderBoundedStreamError<C>
where
    C: RaftTypeConfig<LeaderId = LeaderId, Vote = Vote>,
{
    LeaderBoundedStreamError::LeaderChanged(LeaderChanged::new(leader, vote))
}

impl<C: GroupTypeConfig> RaftLogReader<C> for RaftLogReadHandle {
    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<C>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let cursor = EntryCursor::new(self, range);
        stream::unfold((cursor, false), move |(mut cursor, is_done)| async move {
            if is_done {
                return None;
            }
            // Check the vote before and after reading. If it has not changed, the entries belong to this leader.
            let vote_before = cursor.reader.vote();
            let item = cursor.next();
            let vote = cursor.reader.vote();
            let is_same_leader = |vote: Option<Vote>| {
                vote.is_some_and(|vote| vote.committed && vote.leader_id == leader)
            };
            if !is_same_leader(vote_before) || !is_same_leader(vote) {
                return Some((Err(leader_changed_error(leader, vote)), (cursor, true)));
            }
            match item {
                Ok(entry) => entry.map(|entry| (Ok(entry), (cursor, false))),
                Err(error) => {
                    cursor.stop();
                    Some((
                        Err(LeaderBoundedStreamError::IoError(to_io_error(error))),
                        (cursor, true),
                    ))
                }
            }
        })
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftLogEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        stream::unfold(EntryCursor::new(self, range), |mut cursor| async move {
            match cursor.next() {
                Ok(entry) => entry.map(|entry| (Ok(entry), cursor)),
                Err(error) => {
                    cursor.stop();
                    Some((Err(to_io_error(error)), cursor))
                }
            }
        })
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftLogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read_all(range).map_err(to_io_error)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.inner.group.check_not_poisoned().map_err(to_io_error)?;
        Ok(self.vote())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftLogEntry>> {
        self.read_limited(start, end).map_err(to_io_error)
    }
}
