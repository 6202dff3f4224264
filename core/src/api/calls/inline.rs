//! Calls to a server that need no thread of their own. The caller's thread sends the request, and the thread that receives the
//! response ends the call. A thread of the pool would only pass both on, and waking it takes longer than a near server.
//!
//! ```text
//!   caller: first run ──► request ──► server ──► response ──► the client's thread: second run ──► done
//! ```

use std::sync::Arc;

use super::{Call, CallStep, make_step};
use crate::error::Result;
use crate::host::suspension::{BlockingLimit, ResumableCall};
use crate::host::sync::Mutex;

#[derive(Default)]
struct InlineState {
    /// `None` during a run, and after the end.
    suspended: Option<SuspendedCall>,
    /// Whether the call has to run again when the current run has ended.
    is_woken: bool,
}

/// A call between two runs. It owns itself through the function that wakes it, so it continues without its [`Call`].
struct SuspendedCall {
    call: Arc<ResumableCall>,
    /// Runs the call up to its end or its next wait. Returns whether it has ended.
    step: CallStep,
}

/// Like [`CallExecutor::start`](super::CallExecutor::start), but `body` runs on this thread, and again on the
/// thread that wakes or cancels the call. So `on_done` can run before this returns.
///
/// Neither function may block or work for long. So `body` must be one request of a client, outside of
/// transactions. An embedded database does not qualify, because it wakes calls while it holds its mutexes.
pub fn start_inline<T: 'static>(
    body: impl FnMut() -> Result<T> + Send + 'static,
    on_done: impl FnOnce(Result<T>) + Send + 'static,
) -> Call {
    start_inline_within(BlockingLimit::NeverBlock, body, on_done)
}

/// Like [`start_inline`], but this thread first waits for the response itself, as long as `limit` allows.
pub fn start_inline_within<T: 'static>(
    limit: BlockingLimit,
    body: impl FnMut() -> Result<T> + Send + 'static,
    on_done: impl FnOnce(Result<T>) + Send + 'static,
) -> Call {
    let state = Arc::<Mutex<InlineState>>::default();
    let waker_state = state.clone();
    let call = ResumableCall::with_blocking_limit(limit, move || wake(&waker_state));
    run(&state, SuspendedCall { call: call.clone(), step: make_step(body, on_done) });
    Call(call)
}

fn wake(state: &Mutex<InlineState>) {
    let mut locked = state.lock();
    let Some(suspended) = locked.suspended.take() else {
        locked.is_woken = true;
        return;
    };
    drop(locked);
    run(state, suspended);
}

/// Runs the call up to its end or its next wait.
fn run(state: &Mutex<InlineState>, mut suspended: SuspendedCall) {
    // A step that is given an error instead of the call would end the call with that error.
    while !(suspended.step)(Ok(&suspended.call)) {
        let mut locked = state.lock();
        if !std::mem::take(&mut locked.is_woken) {
            locked.suspended = Some(suspended);
            return;
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::sync::mpsc::{Receiver, TryRecvError, channel};
    use std::thread::{ThreadId, current, scope};

    use super::*;
    use crate::host::suspension;

    /// Starts a call whose first run does `before_suspend` and waits. Its result is the thread of its second run.
    fn start(before_suspend: fn(&ResumableCall)) -> (Call, Receiver<ThreadId>) {
        let (sender, receiver) = channel();
        let body = move || {
            let call = suspension::run_suspendable(suspension::current_call).unwrap();
            if call.is_resumed() {
                return Ok(current().id());
            }
            before_suspend(&call);
            Err(call.suspend(None))
        };
        (start_inline(body, move |thread| sender.send(thread.unwrap()).unwrap()), receiver)
    }

    #[test]
    fn a_call_ends_on_the_thread_that_wakes_it_also_without_its_handle() {
        let (call, result_receiver) = start(|_| {});
        assert_eq!(result_receiver.try_recv(), Err(TryRecvError::Empty));
        let weak = Arc::downgrade(&call.0);
        drop(call);
        let wake = || {
            weak.upgrade().unwrap().wake();
            current().id()
        };
        let waking_thread_id = scope(|scope| scope.spawn(wake).join().unwrap());
        assert_eq!(result_receiver.try_recv(), Ok(waking_thread_id));
        assert!(weak.upgrade().is_none(), "a call that has ended is freed");
    }

    #[test]
    fn a_wake_during_a_run_is_not_lost_and_one_after_the_end_has_no_effect() {
        let (call, result_receiver) = start(ResumableCall::wake);
        assert_eq!(result_receiver.try_recv(), Ok(current().id()));
        call.cancel();
        assert_eq!(result_receiver.try_recv(), Err(TryRecvError::Disconnected));
    }
}
