//! The backlog of a replica: the entries that are committed and stored, but not yet applied. A follower limits it by
//! delaying its responses to requests with entries, because the leader sends the next request only after the response.
//!
//! Requests without entries are answered at once, so heartbeats never wait. Entries that are not committed do not count,
//! because the follower cannot apply them before the leader has its response.

use std::sync::atomic::Ordering;

use super::raft_log::RaftLog;
use super::shared_state::RaftLogGroup;
use crate::error::Result;
use crate::limits::{RAFT_BACKLOG_BYTES_MAX, RAFT_BACKLOG_ENTRIES_MAX};

impl RaftLogGroup {
    /// Records that the state machine has applied the entries up to `index`.
    pub fn mark_applied(&self, index: u64) {
        self.applied_index.store(index, Ordering::Release);
        self.applied_or_failed.notify_waiters();
    }

    /// Whether the backlog exceeds a limit. The entry that is being applied does not count, so that a follower can
    /// receive the next entries while it applies a large one.
    fn is_backlog_full(&self) -> bool {
        let applied_index = self.applied_index.load(Ordering::Acquire);
        let state = self.state.lock();
        let Some(committed) = state.hard_state.committed else { return false };
        let entries = &state.entry_index;
        let start = (applied_index + 2).max(entries.first_index());
        let end = (committed.index + 1).min(entries.end_index());
        let entry_bytes = |index| entries.frame_handle_at(index).size_bytes as usize;
        end.saturating_sub(start) > RAFT_BACKLOG_ENTRIES_MAX
            || (start..end).map(entry_bytes).sum::<usize>() > RAFT_BACKLOG_BYTES_MAX
    }
}

impl RaftLog {
    /// Returns the last entry that this replica has applied.
    pub fn applied_index(&self) -> u64 {
        self.group().applied_index.load(Ordering::Acquire)
    }

    /// Waits until the backlog is within its limits. A follower calls this after it has stored entries, and before it
    /// responds. Fails if the log has failed or was closed.
    pub async fn wait_for_backlog(&self) -> Result<()> {
        let group = self.group();
        loop {
            // The future is created first, so that it gets a notification that is sent during the checks.
            let changed = group.applied_or_failed.notified();
            group.check_not_poisoned()?;
            if !group.is_backlog_full() {
                return Ok(());
            }
            changed.await;
        }
    }
}
