//! Limits the memory of the large entries that the followers of all groups of a node apply at the same time.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::RAFT_APPLY_BYTES_MAX;

/// The budget of one node, in bytes. Clones share it.
#[derive(Clone, Debug)]
pub struct ApplyBudget(Arc<Semaphore>);

impl Default for ApplyBudget {
    fn default() -> Self {
        ApplyBudget(Arc::new(Semaphore::new(RAFT_APPLY_BYTES_MAX)))
    }
}

impl ApplyBudget {
    /// Waits until `bytes` are free, and reserves them until the result is dropped. A size above the budget reserves
    /// all of it. Callers are served in the order of their calls.
    pub async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = bytes.min(RAFT_APPLY_BYTES_MAX) as u32;
        self.0.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }
}
