//! A waiting thread. It sleeps until its outcome is delivered or its deadline has passed. An
//! outcome that is delivered before the thread sleeps is not lost, and each delivery wakes exactly
//! one thread. A call that can wait without a thread (`host/suspension.rs`) takes its place.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::offers::Offer;
use super::types::{Deadline, OwnerId};
use crate::host::Clock;
use crate::host::bugs::seeded_bug;
use crate::host::suspension::ResumableCall;
use crate::host::sync::{Condvar, Mutex};

/// The result of a wait that ended before its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WaitOutcome {
    /// The owner got what it waited for.
    Granted,
    /// The owner continues without what it waited for. Either the wait was optional and was cancelled to break a
    /// deadlock, or another owner has executed its offer.
    Skipped,
    /// The owner was chosen to break a deadlock. The text describes the cycle.
    DeadlockVictim(String),
    /// The call waits for a transaction whose function made this call. That function cannot end
    /// before the call returns.
    SelfDeadlock(OwnerId),
    /// The database is about to close.
    Closing,
}

/// Delivers an outcome to one waiting thread, or to one suspended call.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    /// Set at most once, by a thread that holds the `waits` mutex.
    outcome: Mutex<Option<WaitOutcome>>,
    /// Wakes the sleeping thread after `outcome` was set.
    signal: Condvar,
    /// The suspended call to wake. `register_suspended_call` sets it before it reads `outcome`, and `deliver` takes
    /// it after it has set `outcome`. So no wakeup is lost.
    call: Mutex<Option<Weak<ResumableCall>>>,
    /// The work that the holder of the lock can take over.
    offer: Mutex<Option<Offer>>,
}

impl Waiter {
    pub fn set_offer(&self, offer: Option<Offer>) {
        *self.offer.lock() = offer;
    }

    pub fn take_offer(&self) -> Option<Offer> {
        self.offer.lock().take()
    }

    /// Ends the wait. Called at most once, under the `waits` mutex. Returns the suspended call, which
    /// the caller wakes after it has released this mutex.
    #[must_use]
    pub fn deliver(&self, outcome: WaitOutcome) -> Option<Weak<ResumableCall>> {
        *self.outcome.lock() = Some(outcome);
        self.signal.notify_one();
        let call = self.call.lock().take();
        if seeded_bug!("wake_under_waits") {
            call.iter().filter_map(Weak::upgrade).for_each(|call| call.wake());
        }
        call
    }

    /// The outcome, if one was delivered.
    pub fn outcome(&self) -> Option<WaitOutcome> {
        self.outcome.lock().clone()
    }

    /// Wakes `call` instead of a thread. Returns the outcome if it was already delivered.
    pub fn register_suspended_call(&self, call: &Arc<ResumableCall>) -> Option<WaitOutcome> {
        *self.call.lock() = Some(Arc::downgrade(call));
        // An outcome that is delivered from here on also wakes the call.
        self.outcome()
    }

    /// Sleeps until the outcome is delivered. Returns `None` if the deadline passes first.
    pub fn wait(&self, clock: &dyn Clock, deadline: Deadline) -> Option<WaitOutcome> {
        let mut outcome = self.outcome.lock();
        loop {
            if outcome.is_some() {
                return outcome.clone();
            }
            match deadline.remaining_us(clock.monotonic_us()) {
                Some(0) => return None,
                Some(remaining_us) => {
                    self.signal.wait_for(&mut outcome, Duration::from_micros(remaining_us));
                }
                None => self.signal.wait(&mut outcome),
            }
        }
    }
}
