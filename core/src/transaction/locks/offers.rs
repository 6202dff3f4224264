//! An owner that waits for a lock can *offer* its work to the holder. The holder finds the offers in the queue of the lock, and
//! ends the waits of those that it has executed. The lock manager does not know what the work is.

use std::any::Any;
use std::sync::Arc;

use super::manager::LockManager;
use super::table::LockHolders;
use super::types::OwnerId;
use super::waiter::WaitOutcome;

/// The work of a waiting owner.
pub type Offer = Arc<dyn Any + Send + Sync>;

impl LockManager {
    /// Whether an owner holds `lock` at this moment.
    pub fn is_held(&self, lock: u64) -> bool {
        self.0.table.with_holders(lock, |holders| !matches!(holders, LockHolders::Free))
    }

    /// Takes the first `count_max` offers in the queue of `lock`. Their owners continue to wait.
    pub fn take_offers(&self, lock: u64, count_max: usize) -> Vec<Offer> {
        if !self.0.table.has_waiters(lock) {
            return Vec::new();
        }
        let waits = self.0.wait_queues.lock();
        waits.waiters_for(lock).filter_map(|waiter| waiter.take_offer()).take(count_max).collect()
    }

    /// Ends the waits of `owners` without a grant, because their offers are executed. The caller holds the locks that they wait for.
    pub fn skip_waits(&self, owners: &[OwnerId]) {
        let mut waits = self.0.wait_queues.lock();
        for owner in owners {
            if let Some(blocked_on) = waits.end_wait(*owner, WaitOutcome::Skipped) {
                self.0.grant_next(&mut waits, &blocked_on);
            }
        }
    }
}
