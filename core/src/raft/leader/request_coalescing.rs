//! Shares one request to other nodes among all callers that wait for its response.
//!
//! A read may only use the response to a request that was sent after the read began. So callers that arrive while a
//! request is in flight wait for its end. Then one of them sends the next request for all that wait.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;
use tokio::task::yield_now;

use crate::error::Result;

/// How often a round lets other tasks run before it begins, as long as this brings more callers. On a busy processor,
/// each pause brings the requests that have arrived meanwhile. On an idle one, no callers come, and the round begins
/// at once.
const YIELDS_MAX: usize = 4;

/// The rounds of a request whose response has the type `T`.
pub struct RequestCoalescer<T> {
    /// Whether a caller runs a round. It is set by compare-and-swap, and cleared when the
    /// `RoundGuard` is dropped.
    is_running: AtomicBool,
    /// Number of rounds that have begun.
    rounds_started: AtomicU64,
    /// Number of calls so far.
    call_count: AtomicU64,
    /// The result of the newest completed round. A cancelled round also notifies the receivers, so
    /// that one of them takes over.
    last_result: watch::Sender<RoundResult<T>>,
}

/// A round that has ended.
struct RoundResult<T> {
    number: u64,
    /// `None` before the first round.
    result: Option<Result<T>>,
}

impl<T> Default for RequestCoalescer<T> {
    fn default() -> Self {
        RequestCoalescer {
            is_running: AtomicBool::new(false),
            rounds_started: AtomicU64::new(0),
            call_count: AtomicU64::new(0),
            last_result: watch::Sender::new(RoundResult { number: 0, result: None }),
        }
    }
}

fn clone_result<T: Clone>(result: &Result<T>) -> Result<T> {
    match result {
        Ok(response) => Ok(response.clone()),
        Err(error) => Err(error.duplicate()),
    }
}

impl<T: Clone> RequestCoalescer<T> {
    /// Returns the result of a round that begins after this call. Runs `send_request` if no other caller runs a round.
    pub async fn join_next_round<F: Future<Output = Result<T>>>(
        &self,
        send_request: impl FnOnce() -> F,
    ) -> Result<T> {
        self.call_count.fetch_add(1, Ordering::Relaxed);
        let rounds_before = self.rounds_started.load(Ordering::Acquire);
        // Subscribe before trying to become the runner. Otherwise, the end of the other round could be missed.
        let mut result_receiver = self.last_result.subscribe();
        loop {
            if let Some(mut guard) = self.try_become_runner() {
                self.wait_for_more_callers().await;
                let number = self.rounds_started.fetch_add(1, Ordering::AcqRel) + 1;
                let result = send_request().await;
                guard.outcome = Some(RoundResult { number, result: Some(clone_result(&result)) });
                return result;
            }
            // This never fails, because the sender belongs to `self`.
            let _ = result_receiver.changed().await;
            let outcome = result_receiver.borrow_and_update();
            if let Some(result) = outcome.result.as_ref().filter(|_| outcome.number > rounds_before)
            {
                return clone_result(result);
            }
        }
    }

    /// Lets the tasks run that are ready, because their calls can share the next round.
    async fn wait_for_more_callers(&self) {
        let mut calls = self.call_count.load(Ordering::Relaxed);
        for _ in 0..YIELDS_MAX {
            yield_now().await;
            let calls_now = self.call_count.load(Ordering::Relaxed);
            if calls_now == calls {
                return;
            }
            calls = calls_now;
        }
    }

    fn try_become_runner(&self) -> Option<RoundGuard<'_, T>> {
        let swap_result =
            self.is_running.compare_exchange(false, true, Ordering::AcqRel, Ordering::Acquire);
        swap_result.is_ok().then(|| RoundGuard { round: self, outcome: None })
    }
}

/// Held by the caller that runs a round. If this caller is cancelled, another one runs a new round.
struct RoundGuard<'a, T> {
    round: &'a RequestCoalescer<T>,
    outcome: Option<RoundResult<T>>,
}

impl<T> Drop for RoundGuard<'_, T> {
    fn drop(&mut self) {
        // Clear the flag first, so that one of the callers that wake up now can run the next round.
        self.round.is_running.store(false, Ordering::Release);
        let outcome = self.outcome.take();
        self.round.last_result.send_modify(|last| {
            // A later round may have ended since the flag was cleared.
            if let Some(outcome) = outcome.filter(|outcome| outcome.number > last.number) {
                *last = outcome;
            }
        });
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;
    use crate::error::{Code, Error};

    fn block_on<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(test)
    }

    #[test]
    fn callers_share_a_round_that_begins_after_their_call() {
        block_on(async {
            let round = RequestCoalescer::default();
            let request_count = Cell::new(0);
            let send_request = || async {
                request_count.set(request_count.get() + 1);
                let number = request_count.get();
                // The others call meanwhile.
                for _ in 0..10 {
                    yield_now().await;
                }
                Ok(number)
            };
            let early = join_all((0..20).map(|_| round.join_next_round(send_request)));
            let late = async {
                while request_count.get() == 0 {
                    yield_now().await;
                }
                join_all((0..20).map(|_| round.join_next_round(send_request))).await
            };
            let (early, late) = tokio::join!(early, late);
            assert!(early.into_iter().all(|number| number.unwrap() == 1));
            assert!(late.into_iter().all(|number| number.unwrap() == 2));
        });
    }

    #[test]
    fn an_error_reaches_all_callers_and_does_not_end_later_rounds() {
        block_on(async {
            let round = RequestCoalescer::default();
            let fail = || ready(Err::<u64, _>(Error::new(Code::NotLeader, "another node leads")));
            for result in join_all((0..3).map(|_| round.join_next_round(fail))).await {
                assert_eq!(result.unwrap_err().code(), Code::NotLeader);
            }
            assert_eq!(round.join_next_round(|| ready(Ok(5))).await.unwrap(), 5);
        });
    }

    #[test]
    fn another_caller_takes_over_if_the_one_that_asks_is_cancelled() {
        block_on(async {
            let round = RequestCoalescer::default();
            let cancelled =
                timeout(Duration::from_millis(5), round.join_next_round(pending::<Result<u64>>));
            let waiting = round.join_next_round(|| ready(Ok(7)));
            let (cancelled, waiting) = tokio::join!(cancelled, waiting);
            assert!(cancelled.is_err());
            assert_eq!(waiting.unwrap(), 7);
        });
    }
}
