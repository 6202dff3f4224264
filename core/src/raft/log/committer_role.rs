//! The role of the committer, which writes and syncs the log. A thread that finds the role free takes it and commits
//! all frames in the buffer, including those of other threads. Threads that arrive meanwhile wait. When the role is
//! free again, either their frames are committed, or one of them takes the role.

use crate::host::sync::{Condvar, Mutex};

/// The role of the committer.
#[derive(Debug, Default)]
pub(in crate::raft) struct CommitterRole {
    /// Locked only to take or release the role, and not during the commit.
    state: Mutex<RoleState>,
    /// Wakes all waiting threads when the role is released.
    released: Condvar,
}

/// The holder and the progress of the role, guarded by `CommitterRole::state`.
#[derive(Debug, Default)]
struct RoleState {
    /// Whether a thread holds a `RoleGuard`.
    is_taken: bool,
    /// The last completed batch, whether or not it succeeded.
    done_batch: u64,
}

/// The role while a thread holds it. Dropping this value releases the role.
pub(in crate::raft) struct RoleGuard<'a> {
    role: &'a CommitterRole,
    /// The last completed batch. The holder updates it.
    pub done_batch: u64,
}

impl CommitterRole {
    /// Waits until the role is free and takes it.
    pub fn take(&self) -> RoleGuard<'_> {
        self.take_unless_done(u64::MAX).expect("no batch has that number")
    }

    /// Waits until the role is free and takes it. Returns `None` if another thread has completed `batch` meanwhile.
    pub fn take_unless_done(&self, batch: u64) -> Option<RoleGuard<'_>> {
        let mut state = self.state.lock();
        while state.is_taken && state.done_batch < batch {
            self.released.wait(&mut state);
        }
        if state.done_batch >= batch {
            return None;
        }
        state.is_taken = true;
        Some(RoleGuard { role: self, done_batch: state.done_batch })
    }
}

impl Drop for RoleGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.role.state.lock();
        state.is_taken = false;
        state.done_batch = state.done_batch.max(self.done_batch);
        drop(state);
        self.role.released.notify_all();
    }
}
