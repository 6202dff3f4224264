//! Reading the log of a group, for openraft. The newest entries come from memory, older ones from disk. The size of a
//! read is limited: a limited read returns the first part of the requested entries, and a stream holds one such part
//! at a time.
//!
//! **Placeholders.** openraft limits the entries that it holds for the state machine by their number, and not by their
//! size. It collects `entries_stream` into memory, 1,024 entries or more ahead of the state machine. At a start, it
//! reads 64 entries at a time with `try_get_log_entries`. So on a node, these two methods return placeholders instead of
//! commands, and the state machine reads each entry when it applies it. Replication uses only `limited_get_log_entries`,
//! which always returns the stored entries.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures_util::stream::{self, Stream, StreamExt};
use openraft::errors::LeaderChanged;
use openraft::storage::{LeaderBoundedStreamError, LeaderBoundedStreamResult, RaftLogReader};
use openraft::{OptionalSend, RaftTypeConfig};

use super::inner::RaftLogInner;
use super::store::to_io_error;
use crate::error::{Code, Error, Result};
use crate::limits::RAFT_READ_BYTES_MAX;
use crate::raft::types::{
    GroupTypeConfig, LeaderId, LogId, RaftCommand, RaftLogEntry, RaftPayload, Vote,
};

/// Reads the log of one group. Several readers may read while the log is written.
#[derive(Clone, Debug)]
pub struct RaftLogReadHandle {
    inner: Arc<RaftLogInner>,
    /// Whether `entries_stream` and `try_get_log_entries` return placeholders.
    uses_placeholders: bool,
}

impl RaftLogReadHandle {
    pub(in crate::raft) fn new(inner: Arc<RaftLogInner>, uses_placeholders: bool) -> Self {
        RaftLogReadHandle { inner, uses_placeholders }
    }

    /// Records that the state machine has applied the entries up to `index`.
    pub(in crate::raft) fn mark_applied(&self, index: u64) {
        self.inner.group.mark_applied(index);
    }

    /// Returns the size of the entry `id` in the log. Fails if the log does not contain it.
    pub(in crate::raft) fn entry_size_bytes(&self, id: LogId) -> Result<usize> {
        let state = self.inner.group.state.lock();
        match state.entry_index.contains(id) {
            true => Ok(state.entry_index.frame_handle_at(id.index).size_bytes as usize),
            false => Err(missing_entry_error(id)),
        }
    }

    /// Returns the entry `id`. Fails if the log does not contain it.
    pub(in crate::raft) fn read_entry(&self, id: LogId) -> Result<RaftLogEntry> {
        let entry = self.read_limited(id.index, id.index + 1)?.pop();
        entry.filter(|entry| entry.log_id == id).ok_or_else(|| missing_entry_error(id))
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

    /// Returns all existing entries in a range, with placeholders instead of commands. The other entries stay, because
    /// openraft searches them for the members.
    fn read_without_commands(&self, range: impl RangeBounds<u64>) -> Result<Vec<RaftLogEntry>> {
        let mut cursor = EntryCursor::new(self, range);
        let mut entries = Vec::new();
        while let Some(entry) = cursor.next()? {
            entries.push(match entry.payload {
                RaftPayload::Normal(_) => placeholder_entry(entry.log_id),
                RaftPayload::Blank | RaftPayload::Membership(_) => entry,
            });
        }
        Ok(entries)
    }

    /// Returns placeholders for all existing entries in a range. Only new changes of the members are read, because
    /// openraft returns their content to the caller that has proposed them.
    fn placeholders(&self, range: impl RangeBounds<u64>) -> Vec<io::Result<RaftLogEntry>> {
        let (start, end) = bounds(range);
        let state = self.inner.group.state.lock();
        let entries = &state.entry_index;
        let ids: Vec<_> = (start.max(entries.first_index())..end.min(entries.end_index()))
            .map(|index| (entries.log_id_at(index), state.membership_indexes.contains(&index)))
            .collect();
        drop(state);
        let to_entry = |(id, is_membership)| match is_membership {
            true => self.read_entry(id).map_err(to_io_error),
            false => Ok(placeholder_entry(id)),
        };
        ids.into_iter().map(to_entry).collect()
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

fn placeholder_entry(log_id: LogId) -> RaftLogEntry {
    RaftLogEntry { log_id, payload: RaftPayload::Normal(RaftCommand::placeholder()) }
}

fn missing_entry_error(id: LogId) -> Error {
    Error::new(Code::NotFound, format!("the Raft log does not contain entry {id}"))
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
        if self.uses_placeholders {
            return stream::iter(self.placeholders(range)).left_stream();
        }
        stream::unfold(EntryCursor::new(self, range), |mut cursor| async move {
            match cursor.next() {
                Ok(entry) => entry.map(|entry| (Ok(entry), cursor)),
                Err(error) => {
                    cursor.stop();
                    Some((Err(to_io_error(error)), cursor))
                }
            }
        })
        .right_stream()
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftLogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        match self.uses_placeholders {
            true => self.read_without_commands(range).map_err(to_io_error),
            false => self.read_all(range).map_err(to_io_error),
        }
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
