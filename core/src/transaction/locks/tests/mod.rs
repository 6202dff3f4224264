//! Tests of the lock manager with real threads. `model` compares it step by step with a simple
//! model, `schedules` runs it in thousands of thread schedules, and `speed` measures it.

#![allow(clippy::disallowed_methods)] // How long real threads take is asked of the real clock.

#[cfg(not(schedule_exploration))]
mod cleanup;
#[cfg(not(schedule_exploration))]
mod contention;
#[cfg(not(schedule_exploration))]
mod deadlock;
#[cfg(not(schedule_exploration))]
mod exclusion;
#[cfg(not(schedule_exploration))]
mod model;
#[cfg(not(schedule_exploration))]
mod predicate;
#[cfg(not(schedule_exploration))]
mod prepared;
#[cfg(not(schedule_exploration))]
mod scan_predicate;
#[cfg(schedule_exploration)]
mod schedules;
#[cfg(not(schedule_exploration))]
mod speed;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::Scope;
use std::time::{Duration, Instant};

// The build of thread schedules does not have this crate.
#[cfg(not(schedule_exploration))]
use blockdb_test_support::wait;

use super::*;
use crate::error::{Code, Result};
use crate::host::BackgroundMode;
use crate::host::real::RealClock;
use crate::host::simulated::SimClock;

/// Deadline of waits that should end much earlier. When a test fails, its other threads may wait
/// for each other, and this deadline ends them. The clock starts with the manager.
const FAR_DEADLINE: Deadline = Deadline::at_us(300_000_000);

fn new_manager() -> LockManager {
    LockManager::new(Arc::new(RealClock::new()), BackgroundMode::Threads)
}

/// A manager whose deadlines pass only when the test advances the clock.
fn manager_with_stopped_clock() -> (LockManager, SimClock) {
    let clock = SimClock::new(0);
    (LockManager::new(Arc::new(clock.clone()), BackgroundMode::Threads), clock)
}

/// Fails if a wait may have lasted until [`FAR_DEADLINE`]. That would hide a lost wakeup.
fn assert_before_far_deadline(manager: &LockManager) {
    assert!(manager.deadline_in_ms(0) < FAR_DEADLINE, "a wait lasted until `FAR_DEADLINE`");
}

/// Waits until `count` owners wait.
#[cfg(not(schedule_exploration))]
fn wait_for_waiter_count(manager: &LockManager, count: usize) {
    wait::until_ok(&format!("{count} owners wait"), || {
        let stats = manager.stats();
        if stats.waiting_owner_count == count { Ok(()) } else { Err(stats) }
    });
}

/// A lock request on its own thread, which returns the owner afterwards.
struct PendingRequest(Receiver<(LockOwner, Result<()>)>);

#[cfg(not(schedule_exploration))]
impl PendingRequest {
    /// Starts the request, and returns when `expected_waiters` owners wait, including this one.
    fn start<'scope>(
        scope: &'scope Scope<'scope, '_>,
        manager: &LockManager,
        mut owner: LockOwner,
        acquire: impl FnOnce(&mut LockOwner) -> Result<()> + Send + 'scope,
        expected_waiters: usize,
    ) -> PendingRequest {
        let (sender, receiver) = channel();
        scope.spawn(move || {
            let result = acquire(&mut owner);
            // The receiver is gone if the test has failed.
            let _ = sender.send((owner, result));
        });
        wait_for_waiter_count(manager, expected_waiters);
        PendingRequest(receiver)
    }

    fn try_join(&self) -> Option<(LockOwner, Result<()>)> {
        self.0.try_recv().ok()
    }

    fn join(self) -> (LockOwner, Result<()>) {
        self.0.recv_timeout(wait::TIMEOUT).expect("the wait ends")
    }

    fn expect_granted(self) -> LockOwner {
        let (owner, result) = self.join();
        result.expect("granted");
        owner
    }

    fn expect_error(self) -> (LockOwner, crate::error::Error) {
        let (owner, result) = self.join();
        (owner, result.expect_err("refused"))
    }
}

/// Requests one lock and waits for it.
fn lock_request(lock: u64, mode: LockMode) -> impl FnOnce(&mut LockOwner) -> Result<()> + Send {
    move |owner| owner.lock(lock, mode, FAR_DEADLINE)
}

/// An owner that holds `lock`.
fn owner_with_lock(manager: &LockManager, lock: u64, mode: LockMode) -> LockOwner {
    let mut owner = manager.new_owner();
    owner.lock(lock, mode, FAR_DEADLINE).expect("free");
    owner
}
