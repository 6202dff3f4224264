//! The timeouts that a program passes to calls. `wait.rs` and `event_loop.rs` enforce them.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use blockdb::api::calls::current_cancellation_flag;
use blockdb::{Code, Error, Result};

/// How long a client waits for a server beyond the timeout of a transaction. The server ends the transaction at this
/// timeout, and its error is more exact than the client's.
const RESPONSE_GRACE_MS: u64 = 250;
/// How long a cancelled write of an embedded database may take to report its outcome.
const OUTCOME_WAIT_MS: u64 = 1_000;

/// What a call may have done if it does not end in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It stores nothing.
    Nothing,
    /// It may store something. It is repeatable if it has a request id, or if it does no harm twice.
    Write { is_repeatable: bool, is_embedded: bool },
    /// It rolls a transaction back. Its timeout is not an error, because the server does the same when the lease ends.
    Rollback,
}

/// The timeout of one call.
#[derive(Clone, Copy, Debug)]
pub struct CallTimeout {
    pub after_ms: u64,
    pub effect: Effect,
}

impl CallTimeout {
    /// Returns `None` if the program has passed no timeout.
    pub fn new(timeout_ms: Option<u64>, effect: Effect) -> Option<Self> {
        timeout_ms.map(|after_ms| CallTimeout { after_ms, effect })
    }

    /// The timeout of a call that a server ends by itself after `timeout_ms`.
    pub fn after_server(timeout_ms: u64, effect: Effect) -> Self {
        CallTimeout { after_ms: timeout_ms.saturating_add(RESPONSE_GRACE_MS), effect }
    }

    /// How long the caller waits for the call's own result after it has cancelled the call.
    pub fn outcome_wait_ms(self) -> Option<u64> {
        matches!(self.effect, Effect::Write { is_embedded: true, .. }).then_some(OUTCOME_WAIT_MS)
    }

    /// The error of a call that has no result in time. Without an error, the call returns `None`.
    pub fn error(self) -> Option<Error> {
        match self.effect {
            Effect::Nothing => Some(Error::new(Code::Timeout, "no response in time")),
            Effect::Write { is_repeatable, .. } => {
                let error = Error::new(Code::Timeout, "no response in time").with_unknown_outcome();
                Some(if is_repeatable { error.of_named_write() } else { error })
            }
            Effect::Rollback => None,
        }
    }
}

/// Runs the operation of a call with a timeout. A lock wait that the timeout has cancelled ends with `timeout`.
pub fn run_with_timeout<T>(operation: impl FnOnce() -> Result<T>) -> Result<T> {
    operation().map_err(|error| {
        let is_cancelled = current_cancellation_flag().load(Ordering::Acquire);
        match is_cancelled && error.code() == Code::LockTimeout && !error.outcome_unknown() {
            true => {
                Error::new(Code::Timeout, "a lock was not released in time; nothing was written")
            }
            false => error,
        }
    })
}

/// Limits the calls of a transaction.
#[derive(Clone, Copy, Debug)]
pub enum TransactionTimeout {
    /// Only the engine and the connection limit them.
    Unset,
    /// Each attempt on a server has `timeout_ms`. `started` is the beginning of the current one.
    PerAttempt { timeout_ms: u64, started: Instant },
    /// All attempts together have `timeout_ms`, as in `update`.
    Total { timeout_ms: u64, started: Instant },
}

impl TransactionTimeout {
    /// The timeout of an attempt that has just begun.
    pub fn for_new_attempt(self) -> Self {
        match self {
            Self::PerAttempt { timeout_ms, .. } => {
                Self::PerAttempt { timeout_ms, started: Instant::now() }
            }
            other => other,
        }
    }

    /// The timeout of a call within an attempt. Fails if all time is used, so that nothing more is sent.
    pub fn for_call(self, effect: Effect) -> Result<Option<CallTimeout>> {
        match self {
            Self::Unset => Ok(None),
            Self::PerAttempt { timeout_ms, started } => {
                Ok(Some(CallTimeout::after_server(remaining_ms(timeout_ms, started), effect)))
            }
            Self::Total { timeout_ms, started } => match remaining_ms(timeout_ms, started) {
                0 if effect != Effect::Rollback => {
                    let detail =
                        format!("the call took more than {timeout_ms} ms; nothing was written");
                    Err(Error::new(Code::Timeout, detail))
                }
                after_ms => Ok(Some(CallTimeout { after_ms, effect })),
            },
        }
    }

    /// The timeout of a begin or a commit. A commit that has begun in time can end after its attempt's timeout.
    pub fn for_begin_or_commit(self, effect: Effect) -> Result<Option<CallTimeout>> {
        self.for_new_attempt().for_call(effect)
    }
}

fn remaining_ms(timeout_ms: u64, started: Instant) -> u64 {
    let remaining = Duration::from_millis(timeout_ms).saturating_sub(started.elapsed());
    remaining.as_micros().div_ceil(1000).try_into().unwrap_or(u64::MAX)
}
