//! A call that runs on threads of its caller, for languages that have threads for blocking calls.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use super::Calls;
use crate::host::suspension::{Entered, Resumable};

thread_local! {
    /// The calls that this thread runs, the innermost last.
    static ENTERED: RefCell<Vec<Entered>> = const { RefCell::new(Vec::new()) };
}

/// A call that needs no thread while it waits for a lock or for new records. The caller runs it between
/// [`Self::enter`] and [`Self::leave`]. If it has to wait, the caller awaits [`Self::ready`], and runs it again from
/// its beginning. Dropping this value ends the wait, and the call has no effect.
#[derive(Debug)]
pub struct Turn {
    /// The state that the call keeps between its runs.
    call: Arc<Resumable>,
    /// Shared with the thread that ends the wait.
    woken: Arc<Mutex<Woken>>,
}

/// The handover of a wakeup to the waiting task, guarded by `CallerDrivenCall::wake_state`.
#[derive(Debug, Default)]
struct Woken {
    /// Whether the call was woken since the last `CallerDrivenCall::enter`.
    is_woken: bool,
    /// The task that awaits `CallerDrivenCall::ready`. It is woken after the lock is released.
    waker: Option<Waker>,
}

impl Default for Turn {
    fn default() -> Self {
        let woken = Arc::<Mutex<Woken>>::default();
        let given = woken.clone();
        let wake = move || {
            let waker = {
                let mut woken = given.lock();
                woken.is_woken = true;
                woken.waker.take()
            };
            if let Some(waker) = waker {
                waker.wake();
            }
        };
        Turn { call: Resumable::new(wake), woken }
    }
}

impl Turn {
    /// Records that this thread runs the call.
    pub fn enter(&self) {
        self.woken.lock().is_woken = false;
        ENTERED.with(|entered| entered.borrow_mut().push(self.call.enter()));
    }

    /// Ends the last [`CallerDrivenCall::enter`] of this thread. Returns false if the call has to wait. Its result is
    /// invalid then.
    pub fn leave() -> bool {
        let entered = ENTERED.with(|entered| entered.borrow_mut().pop());
        entered.is_none_or(Entered::leave)
    }

    /// Cancels the call, as [`Call::cancel`](super::Call::cancel) does. [`CallerDrivenCall::ready`] then returns, and
    /// the next run fails.
    pub fn cancel(&self) {
        self.call.cancel();
    }

    /// Returns when the call has to run again.
    pub async fn ready(&self) {
        let limit = self.call.limit().unwrap_or(Duration::MAX);
        let mut limit = pin!(Calls::shared().sleep(limit));
        poll_fn(|context| {
            let mut woken = self.woken.lock();
            if woken.is_woken {
                return Poll::Ready(());
            }
            woken.waker = Some(context.waker().clone());
            drop(woken);
            limit.as_mut().poll(context).map(drop)
        })
        .await;
    }
}
