//! Back-pressure. A writer waits, before it takes locks, while too much background work is pending. This limits
//! memory, log size and number of tables, however fast records arrive.
//!
//! Tables that are not merged yet slow writers down gradually. Up to `level0_slow_tables` of them there is no delay.
//! With each further table, writers pause longer per byte written. At `level0_stop_tables` they wait until there are
//! fewer tables. Readers are never delayed.

use std::time::Duration;

use crate::collection::index::IndexState;
use crate::collection::name::is_reserved_name;
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::host::{BackgroundMode, supervision};
use crate::lsm::WriteStall;
use crate::shard::Shard;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;

/// Delays a write of `write_bytes` to `collections` until background work has caught up enough. Fails if one of them has a
/// damaged ledger to which nothing can be added, or if the disk is nearly full.
pub fn throttle<'c>(
    shard: &Shard,
    collections: impl Iterator<Item = &'c OpenCollection> + Clone,
    write_bytes: impl Fn() -> u64,
) -> Result<()> {
    collections.clone().try_for_each(OpenCollection::check_appendable)?;
    if shard.is_replica() {
        wait_for_unique_indexes(shard, collections.clone())?;
    }
    let free_space = &shard.env.free_space;
    if !free_space.take_credit(&shard.env, &write_bytes)
        && collections.clone().any(|collection| is_user_collection(shard, collection))
    {
        // The disk of a follower says nothing about that of its leader.
        let space_result = free_space.wait_for_space(&shard.env, write_bytes());
        space_result.or_else(|error| shard.write_permit().and(Err(error)))?;
    }
    let pressure = shard.env.compaction_pressure(collections.clone());
    if pressure == WriteStall::Stop || is_over_budget(shard) {
        let started_us = shard.env.host.clock.monotonic_us();
        let wait_result = wait_for_background(shard, collections);
        shard.env.metrics.stalls.record_since(started_us, &*shard.env.host.clock);
        return wait_result;
    }
    if pressure == WriteStall::Slow && shard.env.host.background_mode == BackgroundMode::Threads {
        let unmerged_table_count = max_unmerged_tables(collections.clone());
        shard.env.slow_down(
            collections,
            shard.env.tuning.compaction.write_delay(unmerged_table_count, write_bytes()),
        );
    }
    shard.env.check_healthy()
}

/// Like [`throttle`] for a collection of users, but fails instead of waiting.
pub fn throttle_non_blocking(
    shard: &Shard,
    collection: &OpenCollection,
    write_bytes: impl Fn() -> u64,
) -> Result<()> {
    collection.check_appendable()?;
    let is_delayed = shard.env.compaction_pressure(std::iter::once(collection)) != WriteStall::None
        || is_over_budget(shard)
        || shard.is_replica() && lacks_unique_index(shard, collection);
    if is_delayed {
        return Err(Error::new(Code::Unavailable, "the write has to wait for background work"));
    }
    if !shard.env.free_space.take_credit(&shard.env, &write_bytes) {
        shard.env.free_space.check_majority()?;
        shard.env.free_space.check(&shard.env, write_bytes())?;
    }
    shard.env.check_healthy()
}

/// The other collections have the tokens and the audit log, without which no operator could free space.
fn is_user_collection(shard: &Shard, collection: &OpenCollection) -> bool {
    let state = shard.current_state();
    state.collections.get(&collection.id).is_none_or(|it| !is_reserved_name(&it.descriptor.name))
}

/// Waits while a unique index is incomplete on this replica although it is marked as ready. This happens if another
/// replica completed it as leader. Without the wait, duplicates of missing records would be accepted.
fn wait_for_unique_indexes<'c>(
    shard: &Shard,
    collections: impl Iterator<Item = &'c OpenCollection> + Clone,
) -> Result<()> {
    let lacks_index = |collection: &OpenCollection| lacks_unique_index(shard, collection);
    if !collections.clone().any(lacks_index) {
        return Ok(());
    }
    let poll = || Ok((!collections.clone().any(lacks_index)).then_some(()));
    shard.env.wait_for_workers("a unique index", poll, || shard.run_background())
}

fn lacks_unique_index(shard: &Shard, collection: &OpenCollection) -> bool {
    let indexes = collection.indexes.load();
    let mut missing =
        indexes.iter().filter(|index| index.is_unique && !index.is_complete()).peekable();
    if missing.peek().is_none() {
        return false;
    }
    let state = shard.current_state();
    let Some(view) = state.live_view(collection.id) else { return false };
    missing.any(|index| {
        let index_descriptor =
            view.descriptor.indexes.iter().find(|index_descriptor| index_descriptor.id == index.id);
        index_descriptor.is_some_and(|index_descriptor| index_descriptor.state == IndexState::Ready)
    })
}

fn wait_for_background<'c>(
    shard: &Shard,
    collections: impl Iterator<Item = &'c OpenCollection> + Clone,
) -> Result<()> {
    let is_stalled = || shard.env.compaction_pressure(collections.clone()) == WriteStall::Stop;
    if is_stalled() {
        collections
            .clone()
            .for_each(|collection| shard.table_workers.queue_compaction(collection.id));
    }
    if let Some(resources) = &shard.env.shared_resources
        && shard.env.is_memory_full()
    {
        resources.report_memory_shortage();
    }
    let poll = || {
        // Only records in blocks leave memory. Writes that had passed the throttle may have added others since the
        // last check.
        if is_over_budget(shard) && shard.sealer.is_idle() {
            shard.seal_all()?;
        }
        Ok((!is_over_budget(shard) && !is_stalled()).then_some(()))
    };
    shard.env.wait_for_workers("room for another write", poll, || shard.run_background())
}

fn is_over_budget(shard: &Shard) -> bool {
    shard.sealer.is_log_full(shard.context()) || shard.env.is_memory_full()
}

impl ShardEnv {
    /// Pauses a writer. Returns earlier if compaction catches up.
    fn slow_down<'c>(
        &self,
        collections: impl Iterator<Item = &'c OpenCollection> + Clone,
        pause: Duration,
    ) {
        let clock = &*self.host.clock;
        let started_us = clock.monotonic_us();
        let end_us = started_us + pause.as_micros() as u64;
        supervision::release_cpu_permit();
        loop {
            let signal_count = self.progress_signal.count();
            let remaining_us = end_us.saturating_sub(clock.monotonic_us());
            if remaining_us == 0
                || self.compaction_pressure(collections.clone()) == WriteStall::None
            {
                break;
            }
            self.progress_signal.wait(signal_count, Some(Duration::from_micros(remaining_us)));
        }
        self.metrics.slowdowns.record_since(started_us, clock);
    }

    fn compaction_pressure<'c>(
        &self,
        collections: impl Iterator<Item = &'c OpenCollection>,
    ) -> WriteStall {
        self.tuning.compaction.write_stall(max_unmerged_tables(collections))
    }

    /// Whether building an index has to wait until the tables of the collection are merged.
    pub(in crate::shard) fn should_pause_index_build(&self, collection: &OpenCollection) -> bool {
        self.compaction_pressure(std::iter::once(collection)) > WriteStall::None
    }

    fn is_memory_full(&self) -> bool {
        self.pending_record_memory.must_stall(self.tuning.pending_bytes_max())
            || self.is_memtable_limit_exceeded()
    }

    /// Whether writers have to wait until memtables are flushed.
    fn is_memtable_limit_exceeded(&self) -> bool {
        let bytes_max = self.tuning.memtable_bytes_max();
        self.memtable_memory.must_stall(bytes_max + bytes_max / 4)
    }

    /// Whether the largest memtable has to be flushed although it is not full.
    pub(in crate::shard) fn needs_memtable_flush(&self) -> bool {
        if let Some(resources) = &self.shared_resources {
            let used_bytes = self.memtable_memory.total_bytes();
            resources.set_over_budget(used_bytes > self.tuning.memtable_bytes_max());
        }
        self.memtable_memory.must_flush(self.tuning.memtable_bytes_max())
            || self.is_memtable_limit_exceeded()
    }
}

fn max_unmerged_tables<'c>(collections: impl Iterator<Item = &'c OpenCollection>) -> usize {
    collections
        .map(|collection| collection.unmerged_table_count.load(Ordering::Relaxed))
        .max()
        .unwrap_or(0)
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests;
