//! The status of one external attester: counts for the metrics, the backoff after failures, and the progress for the
//! alert.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::unstable::system::Backoff;
use tokio::time::Instant;

/// The status of a witness, a store for copies, or a time-stamping authority. Each job has its own type `F` for its
/// progress, and adds the methods that record and report it.
#[derive(Debug, Default)]
pub struct ExternalServiceStatus<F> {
    /// The checkpoints that were attested since the start. `reset` keeps this count.
    successes: AtomicU64,
    /// The requests that were refused or got no response. `reset` keeps this count too.
    failures: AtomicU64,
    /// The last backoff. It stays after it has expired, because the next one is computed from it.
    last_backoff: Mutex<Option<BackoffPeriod>>,
    /// The tasks of the job write it, and the alert reads it.
    progress: Mutex<F>,
}

/// An attester that has failed gets no requests before `until`.
#[derive(Clone, Copy, Debug)]
struct BackoffPeriod {
    /// The earliest time of the next request.
    until: Instant,
    /// The whole length of this pause, from which the next one is computed.
    length: Duration,
}

impl<F> ExternalServiceStatus<F> {
    /// Checkpoints that were attested since the start.
    pub fn success_count(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    /// Refusals and missing responses since the start.
    pub fn failure_count(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Whether the attester has failed, and gets no requests yet.
    pub fn is_backing_off(&self, now: Instant) -> bool {
        lock(&self.last_backoff).is_some_and(|pause| now < pause.until)
    }

    pub(super) fn lock_progress(&self) -> MutexGuard<'_, F> {
        lock(&self.progress)
    }

    pub(super) fn count_success(&self) {
        self.successes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// Begins the next pause of `backoff_policy`. A failure during a pause does not extend it, because that request began
    /// earlier.
    pub(super) fn start_backoff(&self, backoff_policy: Backoff, now: Instant) {
        let mut pause = lock(&self.last_backoff);
        if pause.is_none_or(|pause| pause.until <= now) {
            let length = backoff_policy.next_delay(pause.map(|pause| pause.length));
            *pause = Some(BackoffPeriod { until: now + length, length });
        }
    }

    /// Ends the pause. The next one is the shortest again.
    pub(super) fn clear_backoff(&self) {
        *lock(&self.last_backoff) = None;
    }

    /// Replaces the progress and ends the pause. The counts remain, because metrics must not decrease.
    pub(super) fn reset(&self, progress: F) {
        *self.lock_progress() = progress;
        self.clear_backoff();
    }
}

/// The seconds from `since` to `now`, if they are more than `tolerance`. Shorter troubles raise no alert.
pub(super) fn seconds_if_overdue(since: Instant, now: Instant, tolerance: Duration) -> Option<u64> {
    let elapsed = now.duration_since(since);
    (elapsed > tolerance).then_some(elapsed.as_secs())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each change is complete, so a panic elsewhere leaves a valid state.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
