//! Connects the lock manager to two-phase commit. The shard cannot depend on the lock manager, so
//! it keeps the locks of prepared transactions through the traits implemented here.

use super::locks::{LockManager, LockMode, LockOwner, OwnerId};
use crate::error::Result;
use crate::shard::two_phase::{PreparedLockManager, TxnLockHolder};

impl TxnLockHolder for LockOwner {
    fn exclusive_locks(&self) -> Vec<u64> {
        let exclusive = self.locks().into_iter().filter(|(_, mode)| *mode == LockMode::Exclusive);
        exclusive.map(|(lock, _)| lock).collect()
    }

    fn detach_exclusive_locks(self: Box<Self>) -> u64 {
        self.detach_exclusive().0
    }
}

impl PreparedLockManager for LockManager {
    fn adopt_locks(&self, locks: &[u64]) -> Result<u64> {
        let id = self.new_owner().id();
        let locks: Vec<(u64, LockMode)> =
            locks.iter().map(|lock| (*lock, LockMode::Exclusive)).collect();
        LockManager::adopt_prepared(self, id, &locks)?;
        Ok(id.0)
    }

    fn release(&self, owner: u64) {
        self.release_detached(OwnerId(owner));
    }
}
