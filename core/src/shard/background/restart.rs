//! Restart points. A restart point is a small file per shard that tells recovery where to start. It names the
//! durable end of each ledger. All entries up to `applied_index` are in the ledgers, so older log segments
//! can be recycled.
//!
//! Making a restart point takes these steps:
//! 1. Sync the log.
//! 2. Sync the ledgers and signed notes that were written since the last restart point, and the folder of all
//!    collections if it has new ones.
//! 3. Replace the file: write and sync a temporary file, rename it, sync the folder.
//! 4. Recycle log segments.
//!
//! Closing a database makes a last restart point, so that the next opening has nothing to replay. But if syncing all
//! changed ledgers takes too long, the log is kept. The next opening finds the other blocks in the ledgers, or replays
//! the log if a power loss has destroyed them.

use std::collections::BTreeSet;

use crate::collection::CollectionId;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::atomic::Ordering;
use crate::shard::Shard;
use crate::shard::background::sealer::Sealer;
use crate::shard::commit::state::LogBackend;
use crate::shard::context::ShardContext;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_collection::checkpoint_file::sync_checkpoint_files;
use crate::shard::prepared::TwoPhaseState;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::ShardState;

impl Sealer {
    /// Adds a group to the stored list of the database's groups.
    pub(crate) fn add_group(&self, env: &ShardEnv, group: u32) -> Result<()> {
        let mut restart_point = self.lock();
        if let Err(index) = restart_point.other_groups.binary_search(&group) {
            restart_point.update(env, |new_restart_point| {
                new_restart_point.other_groups.insert(index, group)
            })?;
        }
        Ok(())
    }

    /// Stores that the folder can have files of the maps from which completeness proofs are made. An earlier
    /// engine then refuses the folder, because its erasures would not reach these files.
    pub(in crate::shard) fn enable_maps_feature(&self, env: &ShardEnv) -> Result<()> {
        let mut restart_point = self.lock();
        if !restart_point.has_proof_maps {
            let new_restart_point = RestartPoint {
                has_proof_maps: true,
                clean_shutdown: false,
                ..restart_point.clone()
            };
            self.store_restart_point(env, &new_restart_point)?;
            *restart_point = new_restart_point;
        }
        Ok(())
    }

    /// Makes a restart point and recycles log segments that are no longer needed.
    pub fn make_restart_point(&self, cx: ShardContext<'_>) -> Result<()> {
        let mut restart_point = self.lock();
        self.write_blocks_locked(cx, &mut restart_point)?;
        self.make_restart_point_locked(cx, &mut restart_point)
    }

    pub(in crate::shard) fn make_restart_point_locked(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
    ) -> Result<()> {
        self.make_restart_point_until(cx, restart_point, u64::MAX)
    }

    /// Makes a restart point, unless syncing the ledgers takes longer than until `deadline_us`. Then the last one
    /// remains.
    fn make_restart_point_until(
        &self,
        cx: ShardContext<'_>,
        restart_point: &mut RestartPoint,
        deadline_us: u64,
    ) -> Result<()> {
        cx.env.check_healthy()?;
        let state = cx.snapshot();
        if seeded_bug!("recycle_log_early") {
            self.release_applied_log(cx, state.applied_index)?;
        }
        let dirty = self.take_dirty_ledgers();
        let new_restart_point =
            self.write_restart_point(cx, restart_point, &state, &dirty, deadline_us);
        let new_restart_point = new_restart_point.inspect_err(|error| {
            // Put the ledgers back, because the next restart point has to sync them.
            self.mark_ledgers_dirty(dirty.iter().copied());
            if !matches!(error.code(), Code::StorageFull | Code::Closed) {
                cx.env.poison(error);
            }
        })?;
        let Some(new_restart_point) = new_restart_point else {
            self.mark_ledgers_dirty(dirty);
            return Ok(());
        };
        *restart_point = new_restart_point;
        self.on_restart_point(restart_point);
        self.release_applied_log(cx, restart_point.applied_index)?;
        self.statistics.store(cx)?;
        cx.env.worker_health.record_progress();
        cx.env.progress_signal.notify();
        Ok(())
    }

    /// Syncs the log and the `dirty` ledgers, then stores a new restart point. Returns `None` after `deadline_us`.
    fn write_restart_point(
        &self,
        cx: ShardContext<'_>,
        restart_point: &RestartPoint,
        state: &ShardState,
        dirty: &BTreeSet<CollectionId>,
        deadline_us: u64,
    ) -> Result<Option<RestartPoint>> {
        let mut new_restart_point = restart_point.clone();
        self.sync_log(cx, &mut new_restart_point)?;
        if !self.sync_ledgers(cx.env, &mut new_restart_point, state, dirty, deadline_us)? {
            return Ok(None);
        }
        self.advance_restart_point(cx, &mut new_restart_point, state)?;
        debug_assert!(
            new_restart_point.applied_index >= restart_point.applied_index,
            "a restart point never moves back"
        );
        new_restart_point.clean_shutdown = false;
        if new_restart_point != *restart_point
            || !self.is_restart_point_durable.load(Ordering::Acquire)
        {
            self.store_restart_point(cx.env, &new_restart_point)?;
        }
        Ok(Some(new_restart_point))
    }

    /// Replaces the file of the restart point.
    fn store_restart_point(&self, env: &ShardEnv, new_restart_point: &RestartPoint) -> Result<()> {
        let vfs = &*env.host.vfs;
        if env.has_unsynced_collection_folders.swap(false, Ordering::AcqRel) {
            let folder = env.dir.join("collections");
            vfs.sync_dir(&folder).during("sync folder", &folder)?;
        }
        new_restart_point.store(vfs, &env.dir, env.system_collection_id, env.shard_number)?;
        self.is_restart_point_durable.store(true, Ordering::Release);
        Ok(())
    }

    /// Sets the state in `new_restart_point` to that after the last entry whose records are all in the ledgers.
    fn advance_restart_point(
        &self,
        cx: ShardContext<'_>,
        new_restart_point: &mut RestartPoint,
        state: &ShardState,
    ) -> Result<()> {
        new_restart_point.applied_index = state.last_index_in_ledgers();
        new_restart_point.two_phase = if seeded_bug!("restart_point_ahead") {
            TwoPhaseState::clone(&state.two_phase)
        } else {
            self.two_phase_history.lock().advance_to(new_restart_point.applied_index)?.clone()
        };
        let views = state.collections.iter();
        new_restart_point.signed_tree_heads =
            views.filter_map(|(id, view)| Some((*id, view.last_signed_checkpoint?))).collect();
        new_restart_point.member_state = cx
            .committer
            .lock_state()
            .member_state_at(new_restart_point.applied_index, state.applied_index);
        new_restart_point.request_results = state.request_results.clone();
        let collection_views = state.collections.iter();
        new_restart_point.first_unremoved_erasure_seqs = collection_views
            .filter_map(|(id, view)| Some((*id, view.collection.first_unremoved_erasure_seq()?)))
            .collect();
        // Lost erasures are stored together with these numbers.
        for id in new_restart_point.erasures_to_reapply.keys() {
            new_restart_point.first_unremoved_erasure_seqs.entry(*id).or_insert(0);
        }
        new_restart_point.last_time_us = state.last_time_us;
        new_restart_point.clock_record = cx.env.clock_record(state.last_time_us);
        Ok(())
    }

    /// Syncs the `dirty` ledgers and their signed notes until `deadline_us`, and enters them in `new_restart_point`. Returns false
    /// if some are left.
    fn sync_ledgers(
        &self,
        env: &ShardEnv,
        new_restart_point: &mut RestartPoint,
        state: &ShardState,
        dirty: &BTreeSet<CollectionId>,
        deadline_us: u64,
    ) -> Result<bool> {
        for id in dirty {
            env.check_not_stopping()?;
            if env.host.clock.monotonic_us() >= deadline_us {
                return Ok(false);
            }
            let Some(view) = state.collections.get(id) else { continue };
            // After a failed fsync the state of the pages is unknown, so do not retry.
            let position = view.collection.ledger.sync().inspect_err(|error| env.poison(error))?;
            debug_assert!(
                !view.collection.pending.is_in_ledger(position.end_seq)
                    || view.collection.is_dropped.load(Ordering::Acquire),
                "invariant 10: each record that a replay would skip is synced"
            );
            sync_checkpoint_files(env, &view.collection).inspect_err(|error| env.poison(error))?;
            new_restart_point.ledger_positions.insert(*id, position);
            new_restart_point
                .signed_tree_heads
                .extend(view.last_signed_checkpoint.map(|signed| (*id, signed)));
            env.worker_health.record_progress();
        }
        Ok(true)
    }

    /// Whether a restart point would free a part of the log now. It frees only entries that are older than all records
    /// outside the ledgers.
    pub(in crate::shard) fn restart_point_frees_log(
        &self,
        cx: ShardContext<'_>,
        restart_point: &RestartPoint,
    ) -> bool {
        let applied_index = cx.snapshot().last_index_in_ledgers();
        let commit_state = cx.committer.lock_state();
        match commit_state.backend {
            LogBackend::Replicated(_) => applied_index > restart_point.applied_index,
            LogBackend::Wal(_) | LogBackend::Closed => {
                commit_state.can_recycle_log_segment(applied_index + 1)
            }
        }
    }

    fn release_applied_log(&self, cx: ShardContext<'_>, applied_index: u64) -> Result<()> {
        debug_assert!(
            self.is_restart_point_durable.load(Ordering::Acquire)
                || seeded_bug!("recycle_log_early"),
            "invariant 11: the log is released only after a durable restart point"
        );
        let mut commit_state = cx.committer.lock_state();
        if let Some(consensus) = commit_state.consensus() {
            drop(commit_state);
            cx.committer.set_log_bytes(0);
            consensus.release_log_up_to(applied_index);
            return Ok(());
        }
        commit_state.recycle_log_segments(applied_index + 1)?;
        if let Some(wal) = commit_state.wal() {
            self.log_bytes_after_restart_point.store(wal.total_bytes(), Ordering::Relaxed);
            cx.committer.set_log_bytes(wal.total_bytes());
        }
        Ok(())
    }

    /// Makes a new restart point if the last one does not cover the ledger of `id` up to `end_seq`.
    pub(in crate::shard) fn ensure_durable(
        &self,
        cx: ShardContext<'_>,
        id: CollectionId,
        end_seq: u64,
    ) -> Result<()> {
        let mut restart_point = self.lock();
        self.write_blocks_locked(cx, &mut restart_point)?;
        let durable_end_seq =
            restart_point.ledger_positions.get(&id).map_or(0, |position| position.end_seq);
        if durable_end_seq < end_seq || !self.is_restart_point_durable.load(Ordering::Acquire) {
            self.make_restart_point_locked(cx, &mut restart_point)?;
        }
        let durable_end_seq =
            restart_point.ledger_positions.get(&id).map_or(0, |position| position.end_seq);
        if durable_end_seq >= end_seq {
            Ok(())
        } else {
            Err(Error::new(
                Code::Internal,
                format!(
                    "collection {id}: sealed to {durable_end_seq}, but a memtable ends at {end_seq}"
                ),
            ))
        }
    }

    /// Makes the ledger of a collection durable while the database is opened, and enters its end in the restart point.
    /// The last close may not have synced it, and no manifest may cover blocks that a power loss can remove.
    pub(in crate::shard) fn ensure_durable_at_open(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
    ) -> Result<()> {
        if !env.has_unsynced_ledgers {
            return Ok(());
        }
        // The caller may hold the commit state. No other thread uses the shard yet.
        let mut restart_point = self.lock();
        let durable =
            restart_point.ledger_positions.get(&collection.id).copied().unwrap_or_default();
        if collection.ledger.position().end_seq <= durable.end_seq {
            return Ok(());
        }
        collection.ledger.mark_unsynced(&durable)?;
        let mut new_restart_point = restart_point.clone();
        new_restart_point.ledger_positions.insert(collection.id, collection.ledger.sync()?);
        self.store_restart_point(env, &new_restart_point)?;
        *restart_point = new_restart_point;
        Ok(())
    }

    /// Whether the log has grown enough for the next restart point.
    pub fn restart_point_is_due(&self, cx: ShardContext<'_>) -> bool {
        // The last commit has cached the size. Reading it from the log would wait for the next commit, which locks the
        // commit state while it syncs.
        let cached_bytes = cx.committer.log_bytes();
        if cached_bytes > 0 && !cx.is_replica() {
            return self.log_has_grown(cx.env, cached_bytes);
        }
        let commit_state = cx.committer.lock_state();
        if matches!(commit_state.backend, LogBackend::Replicated(_)) {
            // Count only what was applied since the last restart point. The replicated log may be longer, because
            // other nodes may still need its entries.
            return cx.committer.log_bytes() > cx.env.tuning.log_bytes_max / 8;
        }
        commit_state.wal().is_some_and(|log| self.log_has_grown(cx.env, log.total_bytes()))
    }

    /// Whether the log is almost at its limit and a restart point would free some of it. Writers then wait for the
    /// restart point.
    pub(in crate::shard) fn is_log_full(&self, cx: ShardContext<'_>) -> bool {
        let bytes_max = cx.env.tuning.log_bytes_max;
        cx.committer.log_bytes() > bytes_max / 4 * 3 && self.restart_point_is_due(cx)
    }

    fn log_has_grown(&self, env: &ShardEnv, bytes: u64) -> bool {
        let bytes_max = env.tuning.log_bytes_max;
        let bytes_at_last_restart_point =
            self.log_bytes_after_restart_point.load(Ordering::Relaxed);
        bytes > bytes_max / 2 && bytes > bytes_at_last_restart_point + bytes_max / 8
    }

    /// Makes a restart point if one is due. The leader first ends all blocks, so that the restart point covers all
    /// entries.
    pub fn make_due_restart_point(&self, shard: &Shard) -> Result<()> {
        if !self.restart_point_is_due(shard.context()) {
            return Ok(());
        }
        if shard.is_leader() {
            shard.seal_all()?;
        }
        self.make_restart_point(shard.context())
    }

    /// Closes a replica and writes its last restart point. The node must have left its group before; the other
    /// replicas continue without it. If the ledgers cannot be synced before `deadline_us`, the earlier restart point
    /// remains, and the next start applies the group's log from there.
    pub fn close_replica(&self, shard: &Shard, deadline_us: u64) -> Result<()> {
        shard.end_leader_epoch();
        shard.committer.lock_state().backend = LogBackend::Closed;
        let cx = shard.context();
        let mut restart_point = self.lock();
        self.write_blocks_locked(cx, &mut restart_point)?;
        self.make_restart_point_until(cx, &mut restart_point, deadline_us)
    }

    /// Closes the log and writes the last restart point. If all ledgers can be synced before `deadline_us`, the next
    /// opening has nothing to replay, and a closed database keeps only a short log.
    pub fn close_log(&self, shard: &Shard, deadline_us: u64) -> Result<()> {
        let mut restart_point = self.lock();
        self.write_blocks_locked(shard.context(), &mut restart_point)?;
        shard.env.check_healthy()?;
        let state = shard.snapshot();
        let dirty = self.take_dirty_ledgers();
        let mut new_restart_point = restart_point.clone();
        let is_complete =
            self.sync_ledgers(&shard.env, &mut new_restart_point, &state, &dirty, deadline_us)?;
        if is_complete {
            shard.committer.lock_state().begin_log_segment()?;
            self.advance_restart_point(shard.context(), &mut new_restart_point, &state)?;
        }
        let (log, needed_generation) = {
            let mut commit_state = shard.committer.lock_state();
            let needed_generation =
                commit_state.oldest_needed_wal_generation(new_restart_point.applied_index + 1);
            (commit_state.take_log(), needed_generation)
        };
        let Some(mut log) = log else { return Ok(()) };
        new_restart_point.log_synced_position = log.write_close_frame()?;
        // The next opening relies on all files after a complete close.
        new_restart_point.clean_shutdown = is_complete && shard.toml_renderer.stale_count() == 0;
        // Storing the restart point syncs the folder that contains both files.
        self.statistics.store(shard.context())?;
        self.store_restart_point(&shard.env, &new_restart_point)?;
        *restart_point = new_restart_point;
        log.delete_obsolete(needed_generation)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
