//! Runs the task of each HTTP/2 stream. The HTTP/2 library lets such a task wake itself whenever it sends data. Tokio
//! takes this as a request to yield, and wakes another thread, which costs more than a short call. Here the task is
//! polled again at once instead.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;
use hyper::rt::Executor;
use hyper_util::rt::TokioExecutor;

/// A task that still wakes itself after this many polls in a row really yields.
const CONSECUTIVE_POLLS_MAX: usize = 2;

/// The bits of [`InnerWaker::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// The executor for hyper.
#[derive(Clone, Copy, Debug)]
pub struct StreamExecutor;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, future: F) {
        TokioExecutor::new().execute(RepollingFuture::new(future));
    }
}

/// A future that is polled again if it is woken during a poll.
struct RepollingFuture<F> {
    future: Pin<Box<F>>,
    waker: Arc<InnerWaker>,
}

/// The waker of the inner future.
#[derive(Default)]
struct InnerWaker {
    /// The polling task sets `POLLING`, and any waker sets `WOKEN`. A wake-up during a poll is not
    /// passed to `task_waker`.
    state: AtomicU8,
    /// Gets the wake-ups between two polls.
    task_waker: AtomicWaker,
}

impl Wake for InnerWaker {
    fn wake(self: Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task_waker.wake();
        }
    }
}

impl<F> RepollingFuture<F> {
    fn new(future: F) -> Self {
        RepollingFuture { future: Box::pin(future), waker: Arc::default() }
    }
}

impl<F: Future> Future for RepollingFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.waker.task_waker.register(cx.waker());
        let waker = Waker::from(self.waker.clone());
        for _ in 0..CONSECUTIVE_POLLS_MAX {
            self.waker.state.swap(POLLING, Ordering::AcqRel);
            let poll_result = self.future.as_mut().poll(&mut Context::from_waker(&waker));
            let was_woken = self.waker.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
            if poll_result.is_ready() || !was_woken {
                return poll_result;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[derive(Default)]
    struct CountedWakeups(AtomicU8);

    impl Wake for CountedWakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_the_first_wake_up_during_a_poll_is_kept_from_the_task() {
        for (self_wakeups, expected_polls, forwarded_wakeups) in [(0, 1, 0), (1, 2, 0), (9, 2, 1)] {
            let task_wakeups = Arc::new(CountedWakeups::default());
            let mut wakers = Vec::new();
            let mut future = RepollingFuture::new(poll_fn(|cx| {
                if wakers.len() < self_wakeups {
                    cx.waker().wake_by_ref();
                }
                wakers.push(cx.waker().clone());
                Poll::<()>::Pending
            }));
            let waker = Waker::from(task_wakeups.clone());
            assert!(Pin::new(&mut future).poll(&mut Context::from_waker(&waker)).is_pending());
            drop(future);
            assert_eq!(wakers.len(), expected_polls);
            assert_eq!(task_wakeups.0.load(Ordering::Relaxed), forwarded_wakeups);

            wakers[0].wake_by_ref();
            assert_eq!(task_wakeups.0.load(Ordering::Relaxed), forwarded_wakeups + 1);
        }
    }
}
