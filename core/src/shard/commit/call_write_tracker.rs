//! Reports whether a call has written something. In a cluster this proves that the node was the leader during the
//! call, because the other nodes have agreed. So everything that the call has read was up to date at some moment of
//! the call.

use std::cell::Cell;

use crate::shard::epoch::EpochWritePermit;

thread_local! {
    /// The permit of the last write that the current thread has committed.
    static LAST_COMMIT_PERMIT: Cell<Option<EpochWritePermit>> = const { Cell::new(None) };
}

/// Runs `call`. Also returns the permit of the last write that this thread has committed meanwhile, for itself or
/// others.
pub fn track_commits<T>(call: impl FnOnce() -> T) -> (T, Option<EpochWritePermit>) {
    let outer_permit = LAST_COMMIT_PERMIT.take();
    let result = call();
    let last = LAST_COMMIT_PERMIT.take();
    LAST_COMMIT_PERMIT.set(last.or(outer_permit));
    (result, last)
}

/// Records a write that was committed with `permit`.
pub(crate) fn record_commit(permit: EpochWritePermit) {
    LAST_COMMIT_PERMIT.set(Some(permit));
}
