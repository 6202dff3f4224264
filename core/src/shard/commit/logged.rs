//! Reports whether a call has written something. In a cluster this proves that the node was the leader during the
//! call, because the other nodes have agreed. So everything that the call has read was up to date at some moment of
//! the call.

use std::cell::Cell;

use crate::shard::epoch::Permit;

thread_local! {
    /// The permit of the last write that the current thread has committed.
    static LAST: Cell<Option<Permit>> = const { Cell::new(None) };
}

/// Runs `call`. Also returns the permit of the last write that this thread has committed meanwhile, for itself or
/// others.
pub fn during<T>(act: impl FnOnce() -> T) -> (T, Option<Permit>) {
    let before = LAST.take();
    let done = act();
    let last = LAST.take();
    LAST.set(last.or(before));
    (done, last)
}

/// Records a write that was committed with `permit`.
pub(in crate::shard) fn note(permit: Permit) {
    LAST.set(Some(permit));
}
