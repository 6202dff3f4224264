//! A call that runs on threads of its caller, for languages that have threads for blocking calls.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::CallExecutor;
use crate::host::locks::Mutex;
use crate::host::suspension::{CallGuard, ResumableCall};

thread_local! {
    /// The calls that this thread runs, the innermost last.
    static ENTERED_CALLS: RefCell<Vec<CallGuard>> = const { RefCell::new(Vec::new()) };
}

/// A call that needs no thread while it waits for a lock or for new records. The caller runs it between
/// [`Self::enter`] and [`Self::leave`]. If it has to wait, the caller awaits [`Self::ready`], and runs it again from
/// its beginning. Dropping this value ends the wait, and the call has no effect.
#[derive(Debug)]
pub struct CallerDrivenCall {
    /// The state that the call keeps between its runs.
    call: Arc<ResumableCall>,
    /// Shared with the thread that ends the wait.
    wake_state: Arc<Mutex<WakeState>>,
}

/// The handover of a wakeup to the waiting task, guarded by `CallerDrivenCall::wake_state`.
#[derive(Debug, Default)]
struct WakeState {
    /// Whether the call was woken since the last `CallerDrivenCall::enter`.
    is_woken: bool,
    /// The task that awaits `CallerDrivenCall::ready`. It is woken after the lock is released.
    waker: Option<Waker>,
}

impl Default for CallerDrivenCall {
    fn default() -> Self {
        let wake_state = Arc::<Mutex<WakeState>>::default();
        let shared_wake_state = wake_state.clone();
        let wake = move || {
            let waker = {
                let mut wake_state = shared_wake_state.lock();
                wake_state.is_woken = true;
                wake_state.waker.take()
            };
            if let Some(waker) = waker {
                waker.wake();
            }
        };
        CallerDrivenCall { call: ResumableCall::new(wake), wake_state }
    }
}

impl CallerDrivenCall {
    /// Records that this thread runs the call.
    pub fn enter(&self) {
        self.wake_state.lock().is_woken = false;
        ENTERED_CALLS.with(|entered| entered.borrow_mut().push(self.call.enter()));
    }

    /// Ends the last [`CallerDrivenCall::enter`] of this thread. Returns false if the call has to wait. Its result is
    /// invalid then.
    pub fn leave() -> bool {
        let entered = ENTERED_CALLS.with(|entered| entered.borrow_mut().pop());
        entered.is_none_or(CallGuard::finish_run)
    }

    /// Cancels the call, as [`Call::cancel`](super::Call::cancel) does. [`CallerDrivenCall::ready`] then returns, and
    /// the next run fails.
    pub fn cancel(&self) {
        self.call.cancel();
    }

    /// Returns when the call has to run again.
    pub async fn ready(&self) {
        let timeout = self.call.wait_timeout().unwrap_or(Duration::MAX);
        let mut timeout = pin!(CallExecutor::shared().sleep(timeout));
        poll_fn(|context| {
            let mut wake_state = self.wake_state.lock();
            if wake_state.is_woken {
                return Poll::Ready(());
            }
            wake_state.waker = Some(context.waker().clone());
            drop(wake_state);
            timeout.as_mut().poll(context).map(drop)
        })
        .await;
    }
}
