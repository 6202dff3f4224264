//! The job that moves segments to the archive: when its rounds are due. `shard/archive` does the work.

use super::jobs::Next;
use crate::host::cancel::Cancel;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::archive::Round;

/// Interval at which due segments are looked for. A command ends before the first look.
const LOOK_US: u64 = 1_000_000;
/// Delay before the next look while a segment waits for a flush or for another replica.
const WAIT_US: u64 = 250_000;
/// Delay after a failure.
const RETRY_US: u64 = 3_000_000;

/// The time of the next round, in monotonic microseconds, and the notifications that the last one has seen.
#[derive(Debug, Default)]
pub(super) struct Timer(Mutex<(u64, u64)>);

impl Timer {
    pub fn start(&self, shard: &Shard) {
        let first_us = shard.env.host.clock.monotonic_us() + LOOK_US;
        *self.0.lock() = (first_us, shard.archiving.wake.seen());
    }

    /// Runs a round if one is due. A failure changes no file, so it does not disable writes. The shard keeps it for health checks.
    pub fn archive_due(&self, shard: &Shard, cancel: &Cancel) -> Next {
        let (clock, seen) = (&shard.env.host.clock, shard.archiving.wake.seen());
        let (due_us, seen_before) = *self.0.lock();
        if seen == seen_before && clock.monotonic_us() < due_us {
            return Next::At(due_us);
        }
        let pause_us = match shard.archive_round(&|| cancel.check()) {
            Ok(Round::Moved) => {
                // The waiting work on a collection may now be that of another thread (`scope.rs`).
                shard.env.work.notify();
                return Next::Again;
            }
            Ok(Round::Waiting) => WAIT_US,
            Ok(Round::Idle) => LOOK_US,
            Err(_) => RETRY_US,
        };
        let due_us = clock.monotonic_us() + pause_us;
        *self.0.lock() = (due_us, seen);
        Next::At(due_us)
    }
}
