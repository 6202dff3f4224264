//! The state of the log in memory, shared by all threads that use the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio::sync::Notify;

use super::state::RaftLogState;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;

/// The Raft group whose entries the log contains.
#[derive(Debug)]
pub(in crate::raft) struct RaftLogGroup {
    /// The field `shard` of each frame.
    pub group_number: u32,
    /// Changed only by the thread that holds the writer, except for its field `scheduled_purge_index`.
    pub state: Mutex<RaftLogState>,
    /// Code and text of the first failure.
    failure: Mutex<Option<(Code, String)>>,
    /// Whether a [`LogStore`](crate::raft::LogStore) exists.
    pub has_log_store: AtomicBool,
    /// The last entry that the state machine has applied.
    pub applied_index: AtomicU64,
    /// Wakes the requests that wait for a smaller backlog.
    pub applied_or_failed: Notify,
}

impl RaftLogGroup {
    pub fn new(number: u32, state: RaftLogState) -> Arc<Self> {
        let state = Mutex::new(state);
        let failure = Mutex::new(None);
        let has_store = AtomicBool::new(false);
        Arc::new(RaftLogGroup {
            group_number: number,
            state,
            failure,
            has_log_store: has_store,
            applied_index: AtomicU64::new(0),
            applied_or_failed: Notify::new(),
        })
    }

    /// Makes all later calls fail. Keeps the first cause.
    pub fn poison(&self, cause: &Error) {
        self.failure.lock().get_or_insert_with(|| (cause.code(), cause.to_string()));
        self.applied_or_failed.notify_waiters();
    }

    /// Fails if the group has failed before.
    pub fn check_not_poisoned(&self) -> Result<()> {
        match &*self.failure.lock() {
            None => Ok(()),
            Some((code, cause)) => {
                let number = self.group_number;
                let detail = format!("the log of group {number} failed; open it again: {cause}");
                Err(Error::new(*code, detail))
            }
        }
    }

    /// Runs `work`. If it fails, the state on disk is unknown, so all later calls fail too.
    pub fn poison_on_error<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.check_not_poisoned()?;
        work().inspect_err(|cause| self.poison(cause))
    }
}
