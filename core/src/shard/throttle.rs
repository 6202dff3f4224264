//! Back-pressure. A writer waits, before it takes locks, while too much background work is pending. This limits memory,
//! log size and number of tables, however fast records arrive.
//!
//! Tables that are not merged yet slow writers down gradually. Up to `level0_slow_tables` of them there is no delay.
//! With each further table, writers pause longer per byte written. At `level0_stop_tables` they wait until there are
//! fewer tables. Readers are never delayed.

use std::time::Duration;

use crate::collection::index::IndexState;
use crate::error::Result;
use crate::host::Background;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::environment::Environment;
use crate::table::Pressure;

impl Shard {
    /// Delays a write of `bytes` to `cores` until background work has caught up enough. Fails if one of them has a damaged
    /// ledger to which nothing can be added.
    pub fn throttle<'c>(
        &self,
        cores: impl Iterator<Item = &'c Core> + Clone,
        bytes: impl FnOnce() -> u64,
    ) -> Result<()> {
        cores.clone().try_for_each(Core::check_end)?;
        if self.is_replica() {
            self.wait_for_unique_indexes(cores.clone())?;
        }
        let pressure = self.compaction_pressure(cores.clone());
        if pressure == Pressure::Stop || self.over_budget() {
            let begun_us = self.env.host.clock.monotonic_us();
            let caught_up = self.wait_for_background(cores);
            self.env.efforts.stalls.end(begun_us, &*self.env.host.clock);
            return caught_up;
        }
        if pressure == Pressure::Slow && self.env.host.background == Background::Threads {
            let tables = most_unmerged_tables(cores.clone());
            self.slow_down(cores, self.env.tuning.compaction.pause(tables, bytes()));
        }
        self.env.check_healthy()
    }

    /// Waits while a unique index is incomplete on this replica although it is marked as ready. This happens if another
    /// replica completed it as leader. Without the wait, duplicates of missing records would be accepted.
    fn wait_for_unique_indexes<'c>(
        &self,
        cores: impl Iterator<Item = &'c Core> + Clone,
    ) -> Result<()> {
        let lacks = |core: &Core| {
            let indexes = core.indexes.load();
            let mut missing =
                indexes.iter().filter(|index| index.unique && !index.is_complete()).peekable();
            if missing.peek().is_none() {
                return false;
            }
            let state = self.current();
            let Some(view) = state.live(core.id) else { return false };
            missing.any(|index| {
                let known = view.descriptor.indexes.iter().find(|known| known.id == index.id);
                known.is_some_and(|known| known.state == IndexState::Ready)
            })
        };
        if !cores.clone().any(lacks) {
            return Ok(());
        }
        let look = || Ok((!cores.clone().any(lacks)).then_some(()));
        self.env.wait_for_workers("a unique index", look, || self.run_background())
    }

    /// Pauses a writer. Returns earlier if compaction catches up.
    fn slow_down<'c>(&self, cores: impl Iterator<Item = &'c Core> + Clone, pause: Duration) {
        let clock = &*self.env.host.clock;
        let begun_us = clock.monotonic_us();
        let end_us = begun_us + pause.as_micros() as u64;
        loop {
            let seen = self.env.progress.seen();
            let left_us = end_us.saturating_sub(clock.monotonic_us());
            if left_us == 0 || self.compaction_pressure(cores.clone()) == Pressure::None {
                break;
            }
            self.env.progress.wait(seen, Some(Duration::from_micros(left_us)));
        }
        self.env.efforts.slowdowns.end(begun_us, clock);
    }

    fn wait_for_background<'c>(&self, cores: impl Iterator<Item = &'c Core> + Clone) -> Result<()> {
        let is_late = || self.compaction_pressure(cores.clone()) == Pressure::Stop;
        if is_late() {
            cores.clone().for_each(|core| self.tables.queue_compaction(core.id));
        }
        if let Some(resources) = &self.env.resources
            && self.memory_is_full()
        {
            resources.note_shortage();
        }
        let look = || {
            // Only records in blocks leave memory. Writes that had passed the throttle may have added others since the
            // last look.
            if self.over_budget() && self.sealer.is_idle() {
                self.seal_all()?;
            }
            Ok((!self.over_budget() && !is_late()).then_some(()))
        };
        self.env.wait_for_workers("room for another write", look, || self.run_background())
    }

    fn compaction_pressure<'c>(&self, cores: impl Iterator<Item = &'c Core>) -> Pressure {
        self.env.tuning.compaction.pressure(most_unmerged_tables(cores))
    }

    /// Whether building an index has to wait until the tables of the collection are merged.
    pub(super) fn building_is_ahead(&self, core: &Core) -> bool {
        self.compaction_pressure(std::iter::once(core)) > Pressure::None
    }

    fn over_budget(&self) -> bool {
        self.sealer.log_is_full(self.context()) || self.memory_is_full()
    }

    fn memory_is_full(&self) -> bool {
        let env = &self.env;
        env.pending.is_over(env.tuning.pending_bytes_max()) || env.memtables_are_over()
    }

    /// Does all background work that is due, on the caller's thread.
    pub fn run_background(&self) -> Result<()> {
        let cancel = AtomicBool::new(false);
        self.sessions.expire_due(&self.env);
        self.sealer.seal_due(self)?;
        self.tables.rotate_due(self)?;
        self.write_blocks()?;
        self.signing.sign_due(self)?;
        self.removals.queue_due(&self.env);
        while self.work_on_tables(&cancel)? {}
        self.purges.purge_agreed(self)?;
        self.erasure.continue_erasure(self)?;
        self.sealer.make_due_restart_point(self)
    }

    /// Does the most urgent piece of work on tables. Returns false if there is none.
    pub fn work_on_tables(&self, cancel: &AtomicBool) -> Result<bool> {
        Ok(self.heals.heal_one(self, cancel)?
            || self.sealer.sync_ledger_early(self.context())?
            || self.tables.flush_one(self)?
            || self.tables.build_one(self, cancel)?
            || self.removals.remove_one(self, cancel)?
            || self.tables.compact_one(self, cancel)?)
    }

    /// Waits until all records are in the ledger, all frozen memtables are flushed and no compaction is needed. Then
    /// makes a restart point that covers everything.
    pub fn settle(&self) -> Result<()> {
        self.seal_all()?;
        self.removals.hurry();
        let look = || Ok((self.sealer.is_idle() && self.tables_idle()).then_some(()));
        self.env.wait_for_workers("all background work", look, || self.run_background())?;
        self.make_restart_point()
    }

    fn tables_idle(&self) -> bool {
        self.tables.is_idle()
            && self.heals.is_idle()
            && self.removals.is_idle()
            && !self.env.pool.damages().has_new()
            && self.snapshot().collections.values().all(|view| {
                view.core.flushing.lock().units.is_empty()
                    && view.core.table_work.lock().busy.is_empty()
            })
    }
}

impl Environment {
    /// Whether writers have to wait until memtables are flushed.
    fn memtables_are_over(&self) -> bool {
        let bytes_max = self.tuning.memtable_bytes_max();
        self.memtables.is_over(bytes_max + bytes_max / 4)
    }

    /// Whether the largest memtable has to be flushed although it is not full.
    pub(super) fn has_large_memtables(&self) -> bool {
        if let Some(resources) = &self.resources {
            let used_bytes = self.memtables.total_bytes();
            resources.note_level(used_bytes > self.tuning.memtable_bytes_max());
        }
        self.memtables.is_large(self.tuning.memtable_bytes_max()) || self.memtables_are_over()
    }
}

fn most_unmerged_tables<'c>(cores: impl Iterator<Item = &'c Core>) -> usize {
    cores.map(|core| core.unmerged_tables.load(Ordering::Relaxed)).max().unwrap_or(0)
}

#[cfg(all(test, not(explored)))]
mod tests;
