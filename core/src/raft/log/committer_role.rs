//! The role of the committer, which writes and syncs the log. A thread that finds the role free takes it and commits
//! all frames in the buffer, including those of other threads. Threads that arrive meanwhile wait. When the role is
//! free again, either their frames are committed, or one of them takes the role.

use crate::host::sync::{Condvar, Mutex};

/// The role of the committer.
#[derive(Debug, Default)]
pub(in crate::raft) struct CommitterRole {
    /// Locked only to take or release the role, and not during the commit.
    state: Mutex<CommitterRoleState>,
    /// Wakes all waiting threads when the role is released.
    released: Condvar,
}

/// The holder and the progress of the role, guarded by `CommitterRole::state`.
#[derive(Debug, Default)]
struct CommitterRoleState {
    /// Whether a thread holds a `CommitterRoleGuard`.
    is_taken: bool,
    /// The last completed batch, whether or not it succeeded.
    last_completed_batch: u64,
}

/// The role while a thread holds it. Dropping this value releases the role.
pub(in crate::raft) struct CommitterRoleGuard<'a> {
    role: &'a CommitterRole,
    /// The last completed batch. The holder updates it.
    pub last_completed_batch: u64,
}

impl CommitterRole {
    /// Waits until the role is free and takes it.
    pub fn acquire(&self) -> CommitterRoleGuard<'_> {
        self.acquire_unless_completed(u64::MAX).expect("no batch has that number")
    }

    /// Waits until the role is free and takes it. Returns `None` if another thread has completed `batch` meanwhile.
    pub fn acquire_unless_completed(&self, batch: u64) -> Option<CommitterRoleGuard<'_>> {
        let mut state = self.state.lock();
        while state.is_taken && state.last_completed_batch < batch {
            self.released.wait(&mut state);
        }
        if state.last_completed_batch >= batch {
            return None;
        }
        state.is_taken = true;
        Some(CommitterRoleGuard { role: self, last_completed_batch: state.last_completed_batch })
    }
}

impl Drop for CommitterRoleGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.role.state.lock();
        state.is_taken = false;
        state.last_completed_batch = state.last_completed_batch.max(self.last_completed_batch);
        drop(state);
        self.role.released.notify_all();
    }
}
