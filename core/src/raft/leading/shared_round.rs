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
const PAUSES_MAX: usize = 4;

/// The rounds of a request whose response has the type `T`.
pub struct SharedRound<T> {
    /// Whether a caller runs a round. It is set by compare-and-swap, and cleared when the
    /// `RoundGuard` is dropped.
    is_running: AtomicBool,
    /// Number of rounds that have begun.
    begun: AtomicU64,
    /// Number of calls so far.
    calls: AtomicU64,
    /// The result of the newest completed round. A cancelled round also notifies the receivers, so
    /// that one of them takes over.
    last: watch::Sender<RoundResult<T>>,
}

/// A round that has ended.
struct RoundResult<T> {
    number: u64,
    /// `None` before the first round.
    result: Option<Result<T>>,
}

impl<T> Default for SharedRound<T> {
    fn default() -> Self {
        SharedRound {
            is_running: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            last: watch::Sender::new(RoundResult { number: 0, result: None }),
        }
    }
}

fn copied<T: Clone>(result: &Result<T>) -> Result<T> {
    match result {
        Ok(answer) => Ok(answer.clone()),
        Err(error) => Err(error.again()),
    }
}

impl<T: Clone> SharedRound<T> {
    /// Returns the result of a round that begins after this call. Runs `send_request` if no other caller runs a round.
    pub async fn result<F: Future<Output = Result<T>>>(
        &self,
        ask: impl FnOnce() -> F,
    ) -> Result<T> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let before = self.begun.load(Ordering::Acquire);
        // Subscribe before trying to become the runner. Otherwise, the end of the other round could be missed.
        let mut last = self.last.subscribe();
        loop {
            if let Some(mut turn) = self.take_turn() {
                self.gather().await;
                let number = self.begun.fetch_add(1, Ordering::AcqRel) + 1;
                let result = ask().await;
                turn.ended = Some(RoundResult { number, result: Some(copied(&result)) });
                return result;
            }
            // This never fails, because the sender belongs to `self`.
            let _ = last.changed().await;
            let ended = last.borrow_and_update();
            if let Some(result) = ended.result.as_ref().filter(|_| ended.number > before) {
                return copied(result);
            }
        }
    }

    /// Lets the tasks run that are ready, because their calls can share the next round.
    async fn gather(&self) {
        let mut calls = self.calls.load(Ordering::Relaxed);
        for _ in 0..PAUSES_MAX {
            yield_now().await;
            let now = self.calls.load(Ordering::Relaxed);
            if now == calls {
                return;
            }
            calls = now;
        }
    }

    fn take_turn(&self) -> Option<RoundGuard<'_, T>> {
        let taken =
            self.is_running.compare_exchange(false, true, Ordering::AcqRel, Ordering::Acquire);
        taken.is_ok().then(|| RoundGuard { round: self, ended: None })
    }
}

/// Held by the caller that runs a round. If this caller is cancelled, another one runs a new round.
struct RoundGuard<'a, T> {
    round: &'a SharedRound<T>,
    ended: Option<RoundResult<T>>,
}

impl<T> Drop for RoundGuard<'_, T> {
    fn drop(&mut self) {
        // Clear the flag first, so that one of the callers that wake up now can run the next round.
        self.round.is_running.store(false, Ordering::Release);
        let ended = self.ended.take();
        self.round.last.send_modify(|last| {
            // A later round may have ended since the flag was cleared.
            if let Some(ended) = ended.filter(|ended| ended.number > last.number) {
                *last = ended;
            }
        });
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;
    use crate::error::{Code, Error};

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(test)
    }

    #[test]
    fn callers_share_a_round_that_begins_after_their_call() {
        run(async {
            let round = SharedRound::default();
            let asked = Cell::new(0);
            let ask = || async {
                asked.set(asked.get() + 1);
                let number = asked.get();
                // The others call meanwhile.
                for _ in 0..10 {
                    yield_now().await;
                }
                Ok(number)
            };
            let early = join_all((0..20).map(|_| round.result(ask)));
            let late = async {
                while asked.get() == 0 {
                    yield_now().await;
                }
                join_all((0..20).map(|_| round.result(ask))).await
            };
            let (early, late) = tokio::join!(early, late);
            assert!(early.into_iter().all(|number| number.unwrap() == 1));
            assert!(late.into_iter().all(|number| number.unwrap() == 2));
        });
    }

    #[test]
    fn an_error_reaches_all_callers_and_does_not_end_later_rounds() {
        run(async {
            let round = SharedRound::default();
            let fail = || ready(Err::<u64, _>(Error::new(Code::NotLeader, "another node leads")));
            for failed in join_all((0..3).map(|_| round.result(fail))).await {
                assert_eq!(failed.unwrap_err().code(), Code::NotLeader);
            }
            assert_eq!(round.result(|| ready(Ok(5))).await.unwrap(), 5);
        });
    }

    #[test]
    fn another_caller_takes_over_if_the_one_that_asks_is_cancelled() {
        run(async {
            let round = SharedRound::default();
            let cancelled = timeout(Duration::from_millis(5), round.result(pending::<Result<u64>>));
            let waiting = round.result(|| ready(Ok(7)));
            let (cancelled, waiting) = tokio::join!(cancelled, waiting);
            assert!(cancelled.is_err());
            assert_eq!(waiting.unwrap(), 7);
        });
    }
}
