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
pub(crate) fn is_abort(code: Code) -> bool {
    matches!(code, Code::Conflict | Code::Deadlock)
}

/// The clock and the random source for pauses between attempts.
#[derive(Clone, Debug)]
pub struct RetryTimer {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    background: BackgroundMode,
}

impl RetryTimer {
    /// The clock and random source of an embedded database.
    pub fn of(host: &Host) -> Self {
        let clock = host.clock.clone();
        let random = host.random.clone();
        RetryTimer { clock, random, background: host.background }
    }

    /// The clock and random source of the operating system, for clients of a server.
    pub fn real() -> Self {
        let clock = Arc::new(RealClock::new());
        let random = Arc::new(RealRandom::new());
        RetryTimer { clock, random, background: BackgroundMode::Threads }
    }

    /// Pauses for a random time below `longest`.
    fn pause(&self, longest: Duration) {
        let random: [u8; 8] = self.random.array();
        let us = u64::from_le_bytes(random) % longest.as_micros() as u64;
        // With manual background work, no other thread makes progress during a pause.
        if self.background == BackgroundMode::Threads {
            std::thread::park_timeout(Duration::from_micros(us));
        }
    }
}

/// Counts the attempts of one function.
#[derive(Clone, Debug)]
pub struct Retries {
    timer: RetryTimer,
    /// Number of attempts so far, including the current one.
    attempts: u32,
    /// The upper limit of the pause before the current attempt.
    pause: Option<Duration>,
    /// Until this time another attempt may begin, in monotonic microseconds.
    deadline_us: u64,
}

impl Retries {
    /// Begins with the first attempt, of a transaction with the timeout `timeout_ms`.
    pub fn begin(timer: RetryTimer, timeout_ms: u64) -> Self {
        let deadline_us =
            timer.clock.monotonic_us().saturating_add(timeout_ms.saturating_mul(1000));
        Retries { timer, attempts: 1, pause: None, deadline_us }
    }

    /// Pauses and returns the state of the next attempt. Returns `None` if the failure with `code` is final.
    pub fn next(&self, code: Code) -> Option<Retries> {
        is_abort(code).then(|| self.after_abort())?
    }

    /// Pauses and returns the state of the next attempt. Returns `None` if the time is over and there were enough attempts.
    pub(crate) fn after_abort(&self) -> Option<Retries> {
        let is_in_time = self.timer.clock.monotonic_us() < self.deadline_us;
        if !is_in_time && self.attempts >= ATTEMPTS_MIN {
            return None;
        }
        let pause = RETRY_BACKOFF.next_delay(self.pause);
        self.timer.pause(pause);
        Some(Retries {
            attempts: self.attempts.saturating_add(1),
            pause: Some(pause),
            ..self.clone()
        })
    }
}

// Programs for version 0.1 use this name.
#[doc(hidden)]
pub use self::RetryTimer as Pace;

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::host::simulated::{SimClock, SimRandom};

    #[test]
    fn retries_continue_until_the_timeout_and_there_are_at_least_six_attempts() {
        let clock = SimClock::new(0);
        let timer = RetryTimer {
            clock: Arc::new(clock.clone()),
            random: Arc::new(SimRandom::new(1)),
            background: BackgroundMode::Manual,
        };
        let mut last = Retries::begin(timer.clone(), 1_000);
        for _ in 0..100 {
            last = last.next(Code::Deadlock).expect("in time");
        }
        assert!(last.next(Code::LockTimeout).is_none(), "a lock timeout is final");
        clock.advance_us(1_000_000);
        assert!(last.next(Code::Conflict).is_none(), "the time is over");
        let mut slow = Retries::begin(timer, 1);
        for _ in 1..6 {
            clock.advance_us(1_000_000);
            slow = slow.next(Code::Conflict).expect("few attempts so far");
        }
        assert!(slow.next(Code::Conflict).is_none());
    }
}
