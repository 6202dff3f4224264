//! Interface to the lock manager, which is in the module `transaction`. That module uses this one, so it cannot be
//! called directly.

use std::fmt::Debug;

use crate::error::Result;

/// The owner of a transaction's locks until it is prepared. Dropping it releases them.
pub trait TxnLockHolder: Debug + Send {
    /// Returns its exclusive locks, in ascending order.
    fn exclusive_locks(&self) -> Vec<u64>;

    /// Keeps the exclusive locks without an owner and releases everything else. Returns the number that
    /// [`PreparedLockManager::release`] needs to release them.
    fn detach_exclusive_locks(self: Box<Self>) -> u64;
}

/// Manages the locks of prepared transactions.
pub trait PreparedLockManager: Debug + Send + Sync {
    /// Acquires `locks` exclusively for a prepared transaction that was not evaluated on this node. Never waits: calls
    /// that hold one of them lose it, because a new leader does not know them. Returns the number needed to release
    /// the locks. An error indicates a bug, because two prepared transactions never hold the same lock.
    fn adopt_locks(&self, locks: &[u64]) -> Result<u64>;

    /// Releases the locks with this number.
    fn release(&self, owner_id: u64);
}
