//! Schedules the rounds of the archiver.

use super::{ArchiveProgress, Archiver};
use crate::host::cancel::Cancellation;
use crate::shard::Shard;
use crate::shard::background::jobs::NextRun;

/// Interval between checks for due segments. A short-lived command ends before the first check.
const POLL_INTERVAL_US: u64 = 1_000_000;
/// Delay before the next check while a segment waits for a flush or for another replica.
const WAITING_RECHECK_US: u64 = 250_000;
/// Delay after a failure.
const RETRY_DELAY_US: u64 = 3_000_000;

/// When the next round is due. The mutex `Archiver::timer` guards it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTimer {
    /// The time of the round, in monotonic microseconds.
    due_us: u64,
    /// The count of `Archiver::wake_signal` before the last round. A later notification starts a round at once.
    wake_count: u64,
}

impl Archiver {
    /// Sets the time of the first round.
    pub(in crate::shard) fn start(&self, shard: &Shard) {
        let first_us = shard.env.host.clock.monotonic_us() + POLL_INTERVAL_US;
        *self.timer.lock() = RoundTimer { due_us: first_us, wake_count: self.wake_signal.count() };
    }

    /// Runs a round if one is due. A failure changes no file, so it does not disable writes. It is kept for health
    /// checks.
    pub(in crate::shard) fn run_round_if_due(
        &self,
        shard: &Shard,
        cancel: &dyn Cancellation,
    ) -> NextRun {
        let clock = &shard.env.host.clock;
        let signal_count = self.wake_signal.count();
        let RoundTimer { due_us, wake_count } = *self.timer.lock();
        if signal_count == wake_count && clock.monotonic_us() < due_us {
            return NextRun::At(due_us);
        }
        let pause_us = match self.run_round(shard, cancel) {
            Ok(ArchiveProgress::SegmentMoved) => {
                // The waiting work on a collection may now be that of another thread (`job_scope.rs`).
                shard.env.work_signal.notify();
                return NextRun::Immediately;
            }
            Ok(ArchiveProgress::Waiting) => WAITING_RECHECK_US,
            Ok(ArchiveProgress::Idle) => POLL_INTERVAL_US,
            Err(_) => RETRY_DELAY_US,
        };
        let due_us = clock.monotonic_us() + pause_us;
        *self.timer.lock() = RoundTimer { due_us, wake_count: signal_count };
        NextRun::At(due_us)
    }
}
