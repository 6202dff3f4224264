//! Records whether the call of the current task has written something. If so, the other nodes have confirmed during
//! the call that this node leads.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::hosting::node::raft::{self, Permit};

tokio::task_local! {
    /// The permit of the last write of the call.
    static WRITTEN: Written;
}

/// The permit of the last write of a call. Clones share it under a mutex.
#[derive(Clone, Debug, Default)]
pub struct Written(Arc<Mutex<Option<Permit>>>);

impl Written {
    /// Returns the slot of the current task's call, or `None` if the server is not a node of a cluster.
    pub fn of_task() -> Option<Written> {
        WRITTEN.try_with(Written::clone).ok()
    }

    /// Records a write.
    pub fn note(&self, permit: Option<Permit>) {
        if permit.is_some() {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = permit;
        }
    }
}

/// Runs the handler of a call. Also returns the permit of its last write, if it has written something.
pub async fn during<F: Future>(answering: F) -> (F::Output, Option<Permit>) {
    let written = Written::default();
    let answer = WRITTEN.scope(written.clone(), answering).await;
    let last = written.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    (answer, last)
}

/// Runs a part of a call on the current thread, and records its last write in the slot of its task.
pub fn noted<T>(written: Option<&Written>, act: impl FnOnce() -> T) -> T {
    let Some(written) = written else { return act() };
    let (done, last) = raft::during(act);
    written.note(last);
    done
}
