//! The job for the durability mode `interval`. It syncs the log at most one interval after a write, and is idle
//! without writes.

use super::jobs::NextRun;
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::Ordering;
use crate::shard::Shard;
use crate::shard::environment::Durability;

/// The time of the next sync, in monotonic microseconds. `None` while no write waits for one.
#[derive(Debug, Default)]
pub(super) struct WalSyncTimer(Mutex<Option<u64>>);

impl WalSyncTimer {
    pub fn sync_if_due(&self, shard: &Shard) -> Result<NextRun> {
        let env = &shard.env;
        let Durability::Interval(interval_ms) = env.durability else { return Ok(NextRun::Idle) };
        if !env.has_unsynced_wal.load(Ordering::Acquire) {
            return Ok(NextRun::Idle);
        }
        let now_us = env.host.clock.monotonic_us();
        let new_due_us = now_us.saturating_add(interval_ms.saturating_mul(1000));
        let due_us = *self.0.lock().get_or_insert(new_due_us);
        if now_us < due_us {
            return Ok(NextRun::At(due_us));
        }
        *self.0.lock() = None;
        env.has_unsynced_wal.store(false, Ordering::Release);
        // The next write notifies the thread again.
        shard.sealer.sync_wal_now(shard.context()).map(|()| NextRun::Idle)
    }
}
