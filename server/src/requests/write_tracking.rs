//! Records whether the call of the current task has written something. If so, the other nodes have confirmed during
//! the call that this node leads.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::unstable::node::raft::{self, EpochWritePermit};

tokio::task_local! {
    /// The permit of the last write of the call.
    static WRITTEN: LastWrite;
}

/// The permit of the last write of a call, which names the leader's write epoch. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LastWrite(Arc<Mutex<Option<EpochWritePermit>>>);

impl LastWrite {
    /// Returns the slot of the current task's call, or `None` if the server is not a node of a cluster.
    pub fn current() -> Option<LastWrite> {
        WRITTEN.try_with(LastWrite::clone).ok()
    }

    /// Records a write.
    pub fn record(&self, permit: Option<EpochWritePermit>) {
        if permit.is_some() {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = permit;
        }
    }
}

/// Runs the handler of a call. Also returns the permit of its last write, if it has written something.
pub async fn track_writes<F: Future>(handler: F) -> (F::Output, Option<EpochWritePermit>) {
    let last_write = LastWrite::default();
    let response = WRITTEN.scope(last_write.clone(), handler).await;
    let permit = last_write.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    (response, permit)
}

/// Runs a part of a call on the current thread, and records its last write in the slot of its task.
pub fn track_blocking_writes<T>(last_write: Option<&LastWrite>, work: impl FnOnce() -> T) -> T {
    let Some(last_write) = last_write else { return work() };
    let (result, permit) = raft::track_commits(work);
    last_write.record(permit);
    result
}
