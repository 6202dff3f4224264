//! Decides whether and when a function runs again after its transaction was aborted.
//!
//! A new attempt keeps the age of the transaction (`transaction/locks`). So with each attempt it wins against
//! more of the other transactions. A short random pause before each attempt lets the transaction that won
//! finish first.

use std::sync::Arc;
use std::time::Duration;

use crate::error::Code;
use crate::host::backoff::Backoff;
use crate::host::real::{RealClock, RealRandom};
use crate::host::{BackgroundMode, Clock, Host, Random};

/// The upper limits of the random pauses. Many commits to disk take longer than the last one.
const RETRY_BACKOFF: Backoff =
    Backoff::new(Duration::from_micros(100), Duration::from_micros(12_800));

/// Minimum number of attempts, including the first, before a function is given up.
pub(crate) const ATTEMPTS_MIN: u32 = 6;

/// Whether the engine aborts transactions with this code, so that another attempt can succeed.
pub(crate) fn is_retryable_abort(code: Code) -> bool {
    matches!(code, Code::Conflict | Code::Deadlock)
}

/// The clock and the random source for pauses between attempts.
#[derive(Clone, Debug)]
pub struct RetryTimer {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    background_mode: BackgroundMode,
}

impl RetryTimer {
    /// The clock and random source of an embedded database.
    pub fn from_host(host: &Host) -> Self {
        let clock = host.clock.clone();
        let random = host.random.clone();
        RetryTimer { clock, random, background_mode: host.background_mode }
    }

    /// The clock and random source of the operating system, for clients of a server.
    pub fn real() -> Self {
        let clock = Arc::new(RealClock::new());
        let random = Arc::new(RealRandom::new());
        RetryTimer { clock, random, background_mode: BackgroundMode::Threads }
    }

    /// Pauses for a random time below `max_pause`.
    fn pause(&self, max_pause: Duration) {
        let random_bytes: [u8; 8] = self.random.random_bytes();
        let pause_us = u64::from_le_bytes(random_bytes) % max_pause.as_micros() as u64;
        // With manual background work, no other thread makes progress during a pause.
        if self.background_mode == BackgroundMode::Threads {
            std::thread::park_timeout(Duration::from_micros(pause_us));
        }
    }
}

/// Counts the attempts of one function.
#[derive(Clone, Debug)]
pub struct RetryState {
    timer: RetryTimer,
    /// Number of attempts so far, including the current one.
    attempt_count: u32,
    /// The upper limit of the pause before the current attempt.
    max_pause: Option<Duration>,
    /// Until this time another attempt may begin, in monotonic microseconds.
    deadline_us: u64,
}

impl RetryState {
    /// Begins with the first attempt, of a transaction with the timeout `timeout_ms`.
    pub fn begin(timer: RetryTimer, timeout_ms: u64) -> Self {
        let deadline_us =
            timer.clock.monotonic_us().saturating_add(timeout_ms.saturating_mul(1000));
        RetryState { timer, attempt_count: 1, max_pause: None, deadline_us }
    }

    /// Pauses and returns the state of the next attempt. Returns `None` if the failure with `code` is final.
    pub fn after_failure(&self, code: Code) -> Option<RetryState> {
        is_retryable_abort(code).then(|| self.pause_after_abort())?
    }

    /// Pauses and returns the state of the next attempt. Returns `None` if the time is over and there were enough attempts.
    pub(crate) fn pause_after_abort(&self) -> Option<RetryState> {
        let is_in_time = self.timer.clock.monotonic_us() < self.deadline_us;
        if !is_in_time && self.attempt_count >= ATTEMPTS_MIN {
            return None;
        }
        let max_pause = RETRY_BACKOFF.next_delay(self.max_pause);
        self.timer.pause(max_pause);
        Some(RetryState {
            attempt_count: self.attempt_count.saturating_add(1),
            max_pause: Some(max_pause),
            ..self.clone()
        })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::simulated::{SimClock, SimRandom};

    #[test]
    fn retries_continue_until_the_timeout_and_there_are_at_least_six_attempts() {
        let clock = SimClock::new(0);
        let timer = RetryTimer {
            clock: Arc::new(clock.clone()),
            random: Arc::new(SimRandom::new(1)),
            background_mode: BackgroundMode::Manual,
        };
        let mut retries = RetryState::begin(timer.clone(), 1_000);
        for _ in 0..100 {
            retries = retries.after_failure(Code::Deadlock).expect("in time");
        }
        assert!(retries.after_failure(Code::LockTimeout).is_none(), "a lock timeout is final");
        clock.advance_us(1_000_000);
        assert!(retries.after_failure(Code::Conflict).is_none(), "the time is over");
        let mut slow_retries = RetryState::begin(timer, 1);
        for _ in 1..6 {
            clock.advance_us(1_000_000);
            slow_retries = slow_retries.after_failure(Code::Conflict).expect("few attempts so far");
        }
        assert!(slow_retries.after_failure(Code::Conflict).is_none());
    }
}
