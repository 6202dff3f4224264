//! The sealer turns sealed records into blocks. It takes the sealed ranges in order, hashes and encodes them, and
//! appends the blocks to their ledgers without fsync. It also seals records that have been pending for too long, and
//! makes restart points. Only one thread at a time does this work, so a restart point never meets a block that is only
//! partly written. If several large blocks wait, helpers hash and encode the next ones meanwhile (`pipeline.rs`).

mod pipeline;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::pipeline::BlockPipeline;
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::host::sync::{Mutex, MutexGuard};
use crate::shard::Shard;
use crate::shard::background::statistics::StatisticsFile;
use crate::shard::context::ShardContext;
use crate::shard::derived_files::DERIVED_KINDS;
use crate::shard::environment::{Durability, ShardEnv};
use crate::shard::member::MemberState;
use crate::shard::open_collection::{OpenCollection, SealJob};
use crate::shard::prepared::TwoPhaseHistory;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::{CollectionView, ShardState};

/// How often a follower checks for records that have been pending for too long.
const FOLLOWER_POLL_US: u64 = 1_000_000;
/// Unsynced data after which a ledger is synced before the next restart point. A commit that comes at the same time
/// waits until the disk has written this much.
const EARLY_SYNC_BYTES: u64 = 4 << 20;

/// State of the sealer, and its queue.
pub(crate) struct Sealer {
    /// The last restart point. The lock is held by the thread that writes blocks or makes a restart point.
    restart_point: Mutex<RestartPoint>,
    /// Collections with a sealed block that is not in the ledger yet. Contains one element per block.
    block_queue: Mutex<VecDeque<CollectionId>>,
    /// Deadlines for sealing the pending records of a collection, in monotonic microseconds.
    deadlines: Mutex<BTreeSet<(u64, CollectionId)>>,
    /// Collections whose ledgers were written to since the last restart point.
    dirty_ledgers: Mutex<BTreeSet<CollectionId>>,
    /// Collections whose ledgers contain much unsynced data.
    early_sync_queue: Mutex<BTreeSet<CollectionId>>,
    /// Held by the worker that syncs such a ledger.
    early_sync_lock: Mutex<()>,
    /// Collections with blocks that no signed checkpoint contains, and since when, in monotonic microseconds.
    pub(in crate::shard) unsigned_since_us: Mutex<BTreeMap<CollectionId, u64>>,
    /// Two-phase commit as of the last entry whose records are in the ledgers, and the later steps.
    pub(in crate::shard) two_phase_history: Mutex<TwoPhaseHistory>,
    /// Stored with each restart point.
    pub statistics: StatisticsFile,
    /// Size of the log after the last restart point, in bytes.
    pub log_bytes_after_restart_point: AtomicU64,
    /// State of the replica in the last restart point, and the index of its entry.
    restart_point_member_state: Mutex<Option<(u64, MemberState)>>,
    /// Whether the last restart point is known to be durable. The process that stored it may have been killed before
    /// it synced the folder.
    pub is_restart_point_durable: AtomicBool,
}

impl Sealer {
    /// Creates the sealer of a shard as of a restart point.
    pub fn new(restart_point: RestartPoint) -> Self {
        let two_phase = TwoPhaseHistory::new(restart_point.two_phase.clone());
        let member =
            restart_point.member_state.clone().map(|member| (restart_point.applied_index, member));
        Sealer {
            restart_point: Mutex::new(restart_point),
            block_queue: Mutex::default(),
            deadlines: Mutex::default(),
            dirty_ledgers: Mutex::default(),
            early_sync_queue: Mutex::default(),
            early_sync_lock: Mutex::new(()),
            unsigned_since_us: Mutex::default(),
            two_phase_history: Mutex::new(two_phase),
            statistics: StatisticsFile::default(),
            log_bytes_after_restart_point: AtomicU64::new(0),
            restart_point_member_state: Mutex::new(member),
            is_restart_point_durable: AtomicBool::new(false),
        }
    }

    /// Returns the state of the replica in the last restart point, and the index of its entry.
    pub fn restart_point_member_state(&self) -> Option<(u64, MemberState)> {
        self.restart_point_member_state.lock().clone()
    }

    /// Caches the replica state of a new restart point.
    pub fn on_restart_point(&self, restart_point: &RestartPoint) {
        *self.restart_point_member_state.lock() =
            restart_point.member_state.clone().map(|member| (restart_point.applied_index, member));
    }

    /// Locks the sealer. Returns the last restart point.
    pub fn lock(&self) -> MutexGuard<'_, RestartPoint> {
        self.restart_point.lock()
    }

    /// Queues a sealed block of a collection.
    pub fn queue_block(&self, id: CollectionId) {
        self.block_queue.lock().push_back(id);
    }

    /// Whether no sealed block waits. The last one may still be written.
    pub fn is_idle(&self) -> bool {
        self.block_queue.lock().is_empty()
    }

    /// Waits until the block that is being written, if any, is in its ledger.
    pub fn wait_for_block_write(&self) {
        drop(self.lock());
    }

    /// Records that a collection has pending records since `now_us`, so that they are sealed in time.
    pub fn schedule_seal(&self, env: &ShardEnv, state: &ShardState, id: CollectionId, now_us: u64) {
        let Some(view) = state.collections.get(&id) else { return };
        let deadline_us = view.descriptor.settings.seal_deadline_us(now_us);
        if deadline_us.is_some_and(|deadline_us| self.deadlines.lock().insert((deadline_us, id))) {
            env.work_signal.notify();
        }
    }

    /// Blocks until every sealed block of a collection is in the ledger.
    pub fn wait_for_ledger(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        let collection = shard.collection(id)?;
        let poll = || Ok(collection.seal_queue.lock().is_empty().then_some(()));
        let write = || self.write_blocks(shard.context()).map(drop);
        shard.env.wait_for_workers("a block to be written", poll, write)
    }

    /// Records ledgers that the next restart point has to sync.
    pub fn mark_ledgers_dirty(&self, ids: impl IntoIterator<Item = CollectionId>) {
        self.dirty_ledgers.lock().extend(ids);
    }

    /// Records that a power loss can remove or damage the file of the last signed checkpoint.
    pub fn mark_checkpoint_unsynced(&self, collection: &OpenCollection) {
        collection.has_unsynced_checkpoint_file.store(true, Ordering::Release);
        self.mark_ledgers_dirty([collection.id]);
    }

    /// Records that `id` has blocks without a signed checkpoint.
    pub fn mark_unsigned(&self, env: &ShardEnv, id: CollectionId) {
        if env.durability != Durability::None {
            self.unsigned_since_us.lock().entry(id).or_insert(env.host.clock.monotonic_us());
        }
    }

    /// Returns the number of ledgers that the next restart point has to sync.
    pub fn dirty_ledger_count(&self) -> usize {
        self.dirty_ledgers.lock().len()
    }

    /// Takes the ledgers that the next restart point has to sync.
    pub fn take_dirty_ledgers(&self) -> BTreeSet<CollectionId> {
        std::mem::take(&mut *self.dirty_ledgers.lock())
    }

    /// Writes all blocks that are sealed at the time of the call to their ledgers. Returns their number.
    pub fn write_blocks(&self, cx: ShardContext<'_>) -> Result<usize> {
        self.write_blocks_locked(cx, &mut self.lock())
    }

    pub(in crate::shard) fn write_blocks_locked(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
    ) -> Result<usize> {
        // Blocks that are sealed from now on wait for the next call. During a load, the loop would not end otherwise,
        // and flushes and timers would wait for it.
        let queued: Vec<CollectionId> = self.block_queue.lock().iter().copied().collect();
        if queued.is_empty() {
            return Ok(0);
        }
        BlockPipeline::run(cx, &queued, |pipeline| {
            self.write_queued(cx, restart_point, queued.len(), pipeline)
        })
    }

    fn write_queued(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
        queued_count: usize,
        pipeline: &mut BlockPipeline<'_>,
    ) -> Result<usize> {
        let mut count = 0;
        while count < queued_count
            && let Some(id) = self.pop_sealed_block()
        {
            let write_result =
                self.write_block(cx, restart_point, id, pipeline).inspect_err(|error| {
                    // The ledger does not show any part of the block, so writing it can be retried, in the same order.
                    self.block_queue.lock().push_front(id);
                    if error.code() != Code::StorageFull {
                        // Poisoning disables all writes, because the state on disk is unknown.
                        cx.env.poison(error);
                    }
                });
            write_result?;
            count += 1;
            cx.env.worker_health.record_progress();
            cx.env.progress_signal.notify();
            if self.is_log_full(cx) && self.restart_point_frees_log(cx, restart_point) {
                // Writers wait for a restart point. Make it for the blocks written so far. If an old record is in no
                // block yet, the writers wait until `make_due_restart_point` has ended all blocks.
                self.make_restart_point_locked(cx, restart_point)?;
            }
        }
        if count > 0 {
            self.advance_two_phase(cx)?;
        }
        Ok(count)
    }

    /// Applies the steps of two-phase commit up to the last entry whose records are in the ledgers.
    fn advance_two_phase(&self, cx: ShardContext<'_>) -> Result<()> {
        if self.two_phase_history.lock().is_empty() {
            return Ok(());
        }
        let last_index_in_ledgers = cx.snapshot().last_index_in_ledgers();
        self.two_phase_history.lock().advance_to(last_index_in_ledgers).map(drop)
    }

    fn pop_sealed_block(&self) -> Option<CollectionId> {
        self.block_queue.lock().pop_front()
    }

    fn write_block(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
        id: CollectionId,
        pipeline: &mut BlockPipeline<'_>,
    ) -> Result<()> {
        let state = cx.current_state();
        let Some(view) = state.collections.get(&id) else { return Ok(()) };
        let collection = view.collection.clone();
        drop(state);
        let Some(job) = collection.seal_queue.lock().front().cloned() else { return Ok(()) };
        // Hash and encode the block, and append it once its seal is durable.
        collection.check_and_repair_ledger_end()?;
        let prepared_block = pipeline.take_prepared(&collection, &job)?;
        let block = collection.ledger.seal_prepared(job.timestamp_us, prepared_block)?;
        let header_id_and_hash = (block.header.id, block.hash);
        let append = || {
            check_recent_header(&collection, &job)?;
            self.sync_log_to(cx, restart_point, job.log_end)?;
            collection.ensure_folder(cx.env)?;
            collection.ledger.append(block)
        };
        if seeded_bug!("free_before_ledger") {
            collection.pending.remove_below(job.first_seq + job.leaf_count);
        }
        // A failed append has no visible effect. The block is sealed again when it is retried.
        append().inspect_err(|_| collection.ledger.discard_unappended_blocks())?;
        *collection.last_header_id_and_hash.lock() = Some(header_id_and_hash);
        // A setting may have named columns while the block was written.
        if let Some(view) = cx.current_state().collections.get(&id) {
            let seqs = job.first_seq..job.first_seq + job.leaf_count + 1;
            DERIVED_KINDS.iter().for_each(|kind| kind.on_block_written(cx.env, view, seqs.clone()));
        }
        // Schedule the sync and the signature of the block.
        collection.seal_queue.lock().pop_front();
        self.mark_ledgers_dirty([id]);
        self.mark_unsigned(cx.env, id);
        debug_assert!(
            collection.ledger.position().end_seq > job.first_seq + job.leaf_count,
            "invariant 9: a record leaves the memory only after readers can find it in the ledger"
        );
        let freed_bytes = collection.pending.remove_below(job.first_seq + job.leaf_count);
        cx.env.pending_record_memory.remove(freed_bytes);
        if collection.ledger.unsynced_bytes() >= EARLY_SYNC_BYTES {
            self.early_sync_queue.lock().insert(id);
            cx.env.work_signal.notify();
        }
        Ok(())
    }

    /// Syncs a ledger that contains much unsynced data. Returns false if there is none, or if another worker does
    /// this. Without early syncs, a restart point would have to write up to 20 MiB at once, and all commits and the
    /// sealer would wait meanwhile.
    pub(in crate::shard) fn sync_ledger_early(&self, cx: ShardContext<'_>) -> Result<bool> {
        // If a disk needs longer for a sync than the next 4 MiB need to arrive, all workers would only sync. So one
        // worker does this, and another one flushes and compacts.
        let Some(_guard) = self.early_sync_lock.try_lock() else { return Ok(false) };
        let Some(id) = self.early_sync_queue.lock().pop_first() else { return Ok(false) };
        let collection =
            cx.current_state().collections.get(&id).map(|view| view.collection.clone());
        if let Some(collection) = collection {
            // After a failed fsync the state of the pages is unknown, so no restart point may follow.
            collection.ledger.sync_early().inspect_err(|error| cx.env.poison(error))?;
        }
        Ok(true)
    }

    /// Syncs the log up to the frame of a seal. This must happen in every mode before the block is written to the
    /// ledger.
    fn sync_log_to(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
        end: crate::wal::WalPosition,
    ) -> Result<()> {
        if cx.env.durability == Durability::Sync || end <= restart_point.log_synced_position {
            return Ok(());
        }
        self.sync_log(cx, restart_point)?;
        debug_assert!(
            end <= restart_point.log_synced_position || cx.committer.lock_state().wal().is_none(),
            "invariant 8: a seal is durable before its block is written"
        );
        Ok(())
    }

    /// Syncs everything written to the log. The commit state is not locked during the sync, so that writers can
    /// continue.
    pub(in crate::shard) fn sync_log(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
    ) -> Result<()> {
        let handle = match cx.committer.lock_state().wal() {
            Some(log) if log.synced_end() == log.written_end() => {
                restart_point.log_synced_position =
                    restart_point.log_synced_position.max(log.synced_end());
                return Ok(());
            }
            Some(log) => log.sync_handle(),
            None => return Ok(()),
        };
        let started_us = cx.env.host.clock.monotonic_us();
        let synced_end = handle.sync().inspect_err(|error| cx.env.poison(error))?;
        cx.env.metrics.log_syncs.record_since(started_us, &*cx.env.host.clock);
        if let Some(log) = cx.committer.lock_state().log_mut() {
            log.mark_synced(synced_end);
        }
        restart_point.log_synced_position = restart_point.log_synced_position.max(synced_end);
        Ok(())
    }

    /// Syncs everything written to the log. Used in mode `interval` and before closing.
    pub fn sync_wal_now(&self, cx: ShardContext<'_>) -> Result<()> {
        self.sync_log(cx, &mut self.lock())
    }

    /// Seals records that have been pending for their collection's interval. Returns when to call this again, in
    /// monotonic microseconds.
    pub fn seal_due_records(&self, shard: &Shard) -> Result<Option<u64>> {
        let now_us = shard.env.host.clock.monotonic_us();
        let state = shard.snapshot();
        let mut due = Vec::new();
        // `seal_deadline_of` locks `progress`. Do not hold the lock of the deadlines meanwhile, because the thread that
        // applies entries takes the two locks in the opposite order.
        for id in self.take_passed_deadlines(now_us) {
            match state.collections.get(&id).and_then(seal_deadline_of) {
                Some(deadline_us) if deadline_us <= now_us => due.push(id),
                // A block was sealed since, so the pending records are younger than the deadline assumed.
                Some(deadline_us) => drop(self.deadlines.lock().insert((deadline_us, id))),
                None => {}
            }
        }
        if shard.is_leader() {
            shard.seal_collections(due)?;
        } else {
            // The leader seals these records. Check again soon, because this node may become the leader.
            let retry_deadlines = due.into_iter().map(|id| (now_us + FOLLOWER_POLL_US, id));
            self.deadlines.lock().extend(retry_deadlines);
        }
        Ok(self.deadlines.lock().first().map(|(deadline_us, _)| *deadline_us))
    }

    fn take_passed_deadlines(&self, now_us: u64) -> Vec<CollectionId> {
        let mut deadlines = self.deadlines.lock();
        let mut passed = Vec::new();
        while let Some((deadline_us, id)) = deadlines.first().copied()
            && deadline_us <= now_us
        {
            deadlines.pop_first();
            passed.push(id);
        }
        passed
    }
}

/// Compares the block header in the seal with this node's own one. If they differ, this replica has diverged.
fn check_recent_header(collection: &OpenCollection, job: &SealJob) -> Result<()> {
    let Some((block_id, expected)) = job.expected_earlier_header else { return Ok(()) };
    let last_header = *collection.last_header_id_and_hash.lock();
    let local_hash = match last_header {
        Some((newest_id, hash)) if newest_id == block_id => Some(hash),
        _ => collection.ledger.header(block_id)?.map(|(_, hash)| hash),
    };
    if local_hash == Some(expected) {
        Ok(())
    } else {
        Err(Error::new(
            Code::Corrupt,
            format!(
                "collection {}: block {block_id} differs from the header in its log",
                collection.id
            ),
        ))
    }
}

/// Returns when the pending records of a collection must be sealed. `None` if there are none, or if no interval is
/// set.
fn seal_deadline_of(view: &CollectionView) -> Option<u64> {
    let apply_progress = *view.collection.progress.lock();
    let is_pending = apply_progress.next_seq > apply_progress.first_unsealed_seq;
    let deadline_us = view.descriptor.settings.seal_deadline_us(apply_progress.unsealed_since_us);
    deadline_us.filter(|_| is_pending)
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests;
