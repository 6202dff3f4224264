//! Virtual time: instants, sleeps and timeouts.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::scheduler::{Scheduler, TimerId};

/// A moment of virtual time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SimInstant(Duration);

impl SimInstant {
    /// The time of a new runtime. It is not zero, because Raft computes earlier moments.
    pub(super) const START: Self = SimInstant(Duration::from_secs(1_000_000));

    /// Returns the time from the creation of the runtime to this moment.
    pub fn elapsed_since_start(self) -> Duration {
        self - Self::START
    }

    pub(super) fn saturating_add(self, duration: Duration) -> Self {
        SimInstant(self.0.saturating_add(duration))
    }
}

impl openraft::Instant for SimInstant {
    fn now() -> Self {
        Scheduler::current().now()
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(SimInstant)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(SimInstant)
    }
}

impl Add<Duration> for SimInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        SimInstant(self.0 + duration)
    }
}

impl AddAssign<Duration> for SimInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for SimInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        SimInstant(self.0 - duration)
    }
}

impl SubAssign<Duration> for SimInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for SimInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A future that is ready at a deadline.
pub struct SimSleep {
    scheduler: Arc<Scheduler>,
    timer: TimerId,
}

impl SimSleep {
    pub(super) fn until(deadline: SimInstant) -> Self {
        let scheduler = Scheduler::current();
        let timer = scheduler.new_timer(deadline);
        SimSleep { scheduler, timer }
    }
}

impl Future for SimSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.scheduler.poll_timer(self.timer, context.waker())
    }
}

impl Drop for SimSleep {
    fn drop(&mut self) {
        self.scheduler.cancel_timer(self.timer);
    }
}

/// A future with a time limit. If the future is ready at the deadline, its output counts.
pub struct SimTimeout<F> {
    future: Pin<Box<F>>,
    timer: SimSleep,
}

impl<F> SimTimeout<F> {
    pub(super) fn new(deadline_sleep: SimSleep, future: F) -> Self {
        SimTimeout { future: Box::pin(future), timer: deadline_sleep }
    }
}

impl<F: Future> Future for SimTimeout<F> {
    type Output = Result<F::Output, TimedOut>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => Pin::new(&mut self.timer).poll(context).map(|()| Err(TimedOut)),
        }
    }
}

/// The error of a future that has exceeded its time limit.
#[derive(Debug)]
pub struct TimedOut;

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("timed out")
    }
}
