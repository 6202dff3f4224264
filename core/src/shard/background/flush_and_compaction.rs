//! Flushing memtables to tables, and compacting tables.
//!
//! A flush writes and syncs the table files, then makes sure that a restart point covers the records they refer to,
//! and only then adds them to the manifest. The module `lsm` chooses compactions with a pure function; this module
//! executes them. The memtables of a collection and of its indexes are frozen together and added to the same manifest,
//! so a single watermark tells which records are in tables.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::disk::reserve::ReserveUse;
use crate::error::{Code, Result};
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::host::sync::atomic::Ordering;
use crate::lsm::{
    self, CompactionJob, ErasureFilter, MemTable, Table, TableFiles, TableManifest, TableMeta,
    TableOptions, TableSet,
};
use crate::shard::Shard;
use crate::shard::background::table_workers::TableWorkers;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::{FrozenMemtables, LsmState, OpenCollection};
use crate::shard::secondary_index::{ARRAY_MARKER_KEY, SecondaryIndex};
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

impl LsmState {
    /// Returns the next free table number. Gaps in the numbering are allowed; a crash or failure may leave some.
    fn take_table_number(&mut self) -> u32 {
        let number = self.manifest.next_file_number.max(1);
        self.manifest.next_file_number = number + 1;
        number
    }
}

/// An index, its memtable, and the tables to which the memtable was written.
struct FlushedIndex<'u> {
    index: &'u Arc<SecondaryIndex>,
    memtable: &'u Arc<MemTable>,
    table_metas: Vec<TableMeta>,
}

/// Deletes the tables of a flush that no manifest names. A retry uses new table numbers, so it would not replace them
/// but fill a full disk.
fn discard_flushed_tables(
    collection: &OpenCollection,
    primary: &[TableMeta],
    indexes: &[FlushedIndex<'_>],
) {
    primary.iter().for_each(|meta| collection.table_files.delete_best_effort(meta.number));
    for FlushedIndex { index, table_metas: metas, .. } in indexes {
        metas.iter().for_each(|meta| index.files.delete_best_effort(meta.number));
    }
}

impl OpenCollection {
    /// Returns the number for the next table of a job, and reports progress to waiting callers.
    pub(in crate::shard) fn next_table_number(&self, env: &ShardEnv) -> u32 {
        env.worker_health.record_progress();
        self.lsm_state.lock().take_table_number()
    }

    pub(in crate::shard) fn store_manifest(
        &self,
        env: &ShardEnv,
        manifest: &TableManifest,
    ) -> Result<()> {
        manifest.store(&env.host.vfs, &self.dir, self.id.0)
    }

    /// Stores a manifest that names new tables, and calls `discard` if they are not needed after a failure. The
    /// manifest may be on disk although storing it failed, because the file is renamed before its folder is synced.
    /// The tables it names must then be kept.
    pub(in crate::shard) fn store_manifest_or_discard(
        &self,
        env: &ShardEnv,
        manifest: &TableManifest,
        discard: impl FnOnce(),
    ) -> Result<()> {
        self.store_manifest(env, manifest).inspect_err(|_| {
            let stored = TableManifest::load(&env.file_pool, &self.dir, self.id.0);
            if stored.is_ok_and(|stored| stored.as_ref() != Some(manifest)) {
                discard();
            }
        })
    }

    pub(in crate::shard) fn make_index_folder(
        &self,
        env: &ShardEnv,
        index: &SecondaryIndex,
    ) -> Result<()> {
        if !self.has_index_folder.load(Ordering::Relaxed) {
            self.ensure_folder(env)?;
            env.make_dir(index.files.dir())?;
            self.has_index_folder.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Closing flushes no memtables if more ledgers than this have changed, because a flush syncs all of them.
const CLOSE_FLUSH_DIRTY_LEDGERS_MAX: usize = 64;

impl TableWorkers {
    /// Flushes the memtables that have waited longest. Returns false if there are none.
    pub fn flush_oldest_memtables(&self, shard: &Shard) -> Result<bool> {
        let Some(id) = self.next_flush() else { return Ok(false) };
        let state = shard.snapshot();
        let Some(view) = state.collections.get(&id) else { return Ok(true) };
        let frozen = {
            let mut flush_queue = view.collection.flush_queue.lock();
            if flush_queue.is_running {
                // The worker that flushes this collection queues it again if more memtables wait.
                return Ok(true);
            }
            let Some(front) = flush_queue.frozen_memtables.front().cloned() else {
                return Ok(true);
            };
            flush_queue.is_running = true;
            front
        };
        let started_us = shard.env.host.clock.monotonic_us();
        let result = self.flush(shard, view, &frozen);
        shard.env.metrics.flushes.record_since(started_us, &*shard.env.host.clock);
        let has_more = {
            let mut flush_queue = view.collection.flush_queue.lock();
            flush_queue.is_running = false;
            if result.is_ok() {
                flush_queue.frozen_memtables.pop_front();
                view.collection.update_level0_backlog(&flush_queue);
            }
            !flush_queue.frozen_memtables.is_empty()
        };
        if has_more {
            self.queue_flush(id);
        }
        result?;
        self.queue_compaction(id);
        shard.env.work_signal.notify();
        shard.env.progress_signal.notify();
        Ok(true)
    }

    fn flush(&self, shard: &Shard, view: &CollectionView, frozen: &FrozenMemtables) -> Result<()> {
        let collection = &view.collection;
        self.mark_damaged_indexes_failed(shard, collection)?;
        shard.sealer.ensure_durable(shard.context(), collection.id, frozen.end_seq)?;
        // Write the tables without holding a lock.
        debug_assert!(
            frozen.end_seq <= collection.ledger.position().end_seq,
            "invariant 12: tables refer only to leaves that are in the ledger"
        );
        let options = table_options(&shard.env, view, false);
        let primary =
            write_memtable(&shard.env, view, &collection.table_files, &frozen.primary, &options)?;
        let mut indexes: Vec<FlushedIndex<'_>> = Vec::with_capacity(frozen.indexes.len());
        for (index, memtable) in &frozen.indexes {
            let metas = write_index_memtable(&shard.env, view, index, memtable);
            let metas =
                metas.inspect_err(|_| discard_flushed_tables(collection, &primary, &indexes))?;
            indexes.push(FlushedIndex { index, memtable, table_metas: metas });
        }
        // Add them to the manifest, and advance the watermark.
        let mut lsm_state = collection.lsm_state.lock();
        if collection.is_purged.load(Ordering::Acquire) {
            discard_flushed_tables(collection, &primary, &indexes);
            return Ok(());
        }
        let mut manifest = lsm_state.manifest.clone();
        debug_assert!(manifest.watermark_seq <= frozen.end_seq, "memtables are flushed in order");
        manifest.watermark_seq = frozen.end_seq;
        manifest.erasures = frozen.erasures.clone();
        manifest.tables.extend_from_slice(&primary);
        // If an index was dropped during the flush, remove the files just written for it.
        indexes.retain(|FlushedIndex { index, table_metas: metas, .. }| {
            let is_live = collection.index(index.id).is_some();
            metas
                .iter()
                .filter(|_| !is_live)
                .for_each(|meta| index.files.delete_best_effort(meta.number));
            is_live
        });
        for FlushedIndex { index, table_metas: metas, .. } in &indexes {
            index.manifest_entry(&mut manifest).tables.extend(metas.iter().cloned());
        }
        collection.store_manifest_or_discard(&shard.env, &manifest, || {
            discard_flushed_tables(collection, &primary, &indexes)
        })?;
        lsm_state.manifest = manifest;
        // Replace the memtables by the tables for readers.
        let tables = open_tables(&shard.env, &collection.table_files, &primary);
        collection.replace_tables(&collection.tables, |set| {
            Ok(set.with_flushed(&frozen.primary, tables))
        })?;
        for FlushedIndex { index, memtable, table_metas: metas } in &indexes {
            let tables = open_tables(&shard.env, &index.files, metas);
            collection
                .replace_tables(&index.tables, |set| Ok(set.with_flushed(memtable, tables)))?;
        }
        drop(lsm_state);
        shard.env.memtable_memory.remove(frozen.charged_bytes.swap(0, Ordering::Relaxed));
        shard.env.lend_unused_memtable_memory_to_cache();
        Ok(())
    }

    /// Runs one compaction if one is worthwhile. Returns false if there was none.
    pub fn run_one_compaction(&self, shard: &Shard, cancel: &dyn Cancellation) -> Result<bool> {
        let queued = self.compaction_candidates();
        let state = shard.snapshot();
        let mut candidates: Vec<&CollectionView> =
            queued.iter().filter_map(|id| state.collections.get(id)).collect();
        // Most tables first, because writers of that collection wait for a compaction. In another order, the load of
        // one collection could stop the writers of all others.
        candidates.sort_by_cached_key(|view| {
            Reverse(view.collection.unmerged_table_count.load(Ordering::Relaxed))
        });
        let mut failure = None;
        for view in candidates {
            let Some((index, job)) = self.pick_compaction(&shard.env, &view.collection) else {
                continue;
            };
            let started_us = shard.env.host.clock.monotonic_us();
            let result = run_compaction_job(&shard.env, view, index.as_deref(), &job, cancel);
            if !job.is_trivial_move {
                shard.env.metrics.compactions.record_since(started_us, &*shard.env.host.clock);
            }
            let mut lsm_state = view.collection.lsm_state.lock();
            for number in &job.inputs {
                lsm_state.compacting_tables.remove(number);
            }
            drop(lsm_state);
            self.queue_compaction(view.collection.id);
            shard.env.progress_signal.notify();
            match result {
                // The collection was purged meanwhile, so its tables may be missing.
                Err(_) if view.collection.is_purged.load(Ordering::Acquire) => return Ok(true),
                Err(error) if matches!(error.code(), Code::Closed | Code::Unavailable) => {
                    return Ok(false);
                }
                // The tables are rebuilt before the next compaction of this collection.
                Err(error) if error.code() == Code::Corrupt => {
                    shard.repair_queue.queue_table_rebuild(&shard.env, &view.collection);
                    return Ok(true);
                }
                // The disk may have enough space for the tables of another collection.
                Err(error) if error.code() == Code::StorageFull => failure = Some(error),
                result => return result.map(|()| true),
            }
        }
        failure.map_or(Ok(false), Err)
    }

    /// Chooses the next compaction of a collection, among its own tables (no index) and those of its indexes. If none
    /// is due, the collection leaves the queue.
    fn pick_compaction(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
    ) -> Option<(Option<Arc<SecondaryIndex>>, CompactionJob)> {
        let mut lsm_state = collection.lsm_state.lock();
        if lsm_state.has_damaged_tables {
            self.dequeue_compaction(collection.id);
            return None;
        }
        let mut sets: Vec<(Option<Arc<SecondaryIndex>>, Arc<TableSet>)> =
            vec![(None, collection.tables.load_full())];
        for index in collection.indexes.load().iter() {
            sets.push((Some(index.clone()), index.tables.load_full()));
        }
        // The set with the most tables on level 0 delays writers.
        sets.size_optimized_sort_by_key(|(_, set)| Reverse(set.level(0).len()));
        let options = &env.tuning.compaction;
        let picked = sets.into_iter().find_map(|(index, set)| {
            Some((
                index,
                lsm::pick_compaction(
                    &set.borrowed_metas_by_level(),
                    &lsm_state.compacting_tables,
                    options,
                )?,
            ))
        });
        match &picked {
            Some((_, job)) => lsm_state.compacting_tables.extend(job.inputs.iter().copied()),
            // This must happen under the lock. A flush or compaction that ends later queues the collection again.
            None => self.dequeue_compaction(collection.id),
        }
        picked
    }

    /// Flushes memtables that would take long to rebuild, until `deadline_us`. The next opening rebuilds the others.
    pub fn flush_at_close(&self, shard: &Shard, deadline_us: u64) -> Result<()> {
        if shard.sealer.dirty_ledger_count() > CLOSE_FLUSH_DIRTY_LEDGERS_MAX {
            return Ok(());
        }
        let state = shard.snapshot();
        for (id, view) in state.collections.iter() {
            let entries =
                view.collection.tables.load().memtables().first().map_or(0, |table| table.len());
            if entries >= shard.env.tuning.close_flush_entries_min {
                shard.rotate_memtable(*id)?;
            }
        }
        while shard.env.host.clock.monotonic_us() < deadline_us
            && self.flush_oldest_memtables(shard)?
        {}
        Ok(())
    }

    /// Replaces memtables whose flush interval is over. If all memtables together use too much memory, also replaces
    /// the largest one. Returns when to call this again, in monotonic microseconds.
    pub fn rotate_due_memtables(&self, shard: &Shard) -> Result<Option<u64>> {
        let now_us = shard.env.host.clock.monotonic_us();
        let state = shard.snapshot();
        let mut next_us: Option<u64> = None;
        let mut due = Vec::new();
        for (id, view) in state.collections.iter() {
            let since_us = view.collection.memtable_first_write_us.load(Ordering::Relaxed);
            let interval_us = view.descriptor.settings.flush_interval_ms.saturating_mul(1000);
            if since_us == 0 || interval_us == 0 {
                continue;
            }
            match since_us.saturating_add(interval_us) {
                deadline_us if deadline_us <= now_us => due.push(*id),
                deadline_us => next_us = Some(next_us.map_or(deadline_us, |n| n.min(deadline_us))),
            }
        }
        due.size_optimized_sort();
        for id in due {
            shard.rotate_memtable(id)?;
        }
        if shard.env.needs_memtable_flush() {
            let largest = state.collections.iter().max_by_key(|(id, view)| {
                (view.collection.memtable_charged_bytes.load(Ordering::Relaxed), **id)
            });
            if let Some((id, _)) = largest {
                shard.rotate_memtable(*id)?;
            }
        }
        Ok(next_us)
    }
}

/// Returns the options for tables of the collection, or of one of its indexes. Tables of indexes, and those with
/// personal keys, get no entries of records that are erased by now.
fn table_options(env: &ShardEnv, view: &CollectionView, is_index: bool) -> TableOptions {
    let options = TableOptions {
        compression: view.descriptor.settings.compression,
        table_bytes_max: env.tuning.table_bytes_max,
        ..TableOptions::default()
    };
    if !is_index && !view.collection.has_personal_keys {
        return options;
    }
    let erasures = view.collection.erasures_including_pending();
    let erasure_filter = (!erasures.leaves.is_empty())
        .then_some(ErasureFilter { erasures, marker_key: ARRAY_MARKER_KEY });
    TableOptions { erasure_filter, ..options }
}

/// Returns the size of tables that an erasure rewrites. They are a sixteenth of the usual size, unless `set` would
/// have more than about 32 of them.
fn erasable_table_bytes_max(usual_bytes: u64, set: &TableSet) -> u64 {
    let all_bytes: u64 = set.tables().map(|table| table.meta().file_bytes).sum();
    (all_bytes / 32).clamp(usual_bytes / 16, usual_bytes)
}

fn write_memtable(
    env: &ShardEnv,
    view: &CollectionView,
    files: &TableFiles,
    memtable: &Arc<MemTable>,
    options: &TableOptions,
) -> Result<Vec<TableMeta>> {
    let metas = lsm::write_tables(
        files,
        &mut || view.collection.next_table_number(env),
        0,
        memtable.entries(),
        options,
        &CancelFlag::default(),
    )?;
    env.metrics.flushes.add_bytes(metas.iter().map(|meta| meta.file_bytes).sum());
    Ok(metas)
}

/// Writes entries of an index as level-0 tables. They are not in a manifest yet.
pub(in crate::shard) fn write_index_memtable(
    env: &ShardEnv,
    view: &CollectionView,
    index: &SecondaryIndex,
    memtable: &Arc<MemTable>,
) -> Result<Vec<TableMeta>> {
    view.collection.make_index_folder(env, index)?;
    write_memtable(env, view, &index.files, memtable, &table_options(env, view, true))
}

pub(in crate::shard) fn open_tables(
    env: &ShardEnv,
    files: &Arc<TableFiles>,
    metas: &[TableMeta],
) -> Vec<Arc<Table>> {
    metas.iter().map(|meta| Table::new(files, &env.cache, meta.clone())).collect()
}

pub(in crate::shard) fn run_compaction_job(
    env: &ShardEnv,
    view: &CollectionView,
    index: Option<&SecondaryIndex>,
    job: &CompactionJob,
    cancel: &dyn Cancellation,
) -> Result<()> {
    let collection = &view.collection;
    let (files, tables) = match index {
        None => (&collection.table_files, &collection.tables),
        Some(index) => (&index.files, &index.tables),
    };
    // Merge the input tables without holding a lock.
    let set = tables.load_full();
    let inputs: Vec<Arc<Table>> =
        set.tables().filter(|table| job.has_input(table.meta().number)).cloned().collect();
    let output_metas = match job.is_trivial_move {
        true => Vec::new(),
        false => {
            // Otherwise each attempt would fill the disk for a while, and writers could not use the last free space
            // for the log.
            let input_bytes: u64 = inputs.iter().map(|table| table.meta().file_bytes).sum();
            // A merge frees its inputs, so it may use the disk reserve.
            let reserve = env.disk_reserve.as_ref();
            let reserve_bytes = reserve.map_or(0, |it| it.usable_bytes(ReserveUse::LargeFile));
            collection.check_space(
                env,
                "merging tables",
                input_bytes.saturating_sub(reserve_bytes),
            )?;
            let mut options = table_options(env, view, index.is_some());
            // More tables on level 0 would slow reads and writes.
            if job.output_level > 0 && (index.is_some() || collection.has_personal_keys) {
                options.table_bytes_max = erasable_table_bytes_max(options.table_bytes_max, &set);
            }
            let mut take_number = || collection.next_table_number(env);
            lsm::compaction::run_compaction(
                job,
                &inputs,
                files,
                &mut take_number,
                &options,
                cancel,
            )?
        }
    };
    env.metrics.compactions.add_bytes(output_metas.iter().map(|meta| meta.file_bytes).sum());
    let output_tables = open_tables(env, files, &output_metas);
    // Replace the inputs by the outputs, first in the manifest and then for readers.
    let mut lsm_state = collection.lsm_state.lock();
    let is_index_dropped = index.is_some_and(|index| collection.index(index.id).is_none());
    if is_index_dropped || collection.is_purged.load(Ordering::Acquire) {
        output_tables.iter().for_each(|table| table.mark_obsolete());
        return Ok(());
    }
    let mut manifest = lsm_state.manifest.clone();
    let metas = match index {
        None => &mut manifest.tables,
        Some(index) => &mut index.manifest_entry(&mut manifest).tables,
    };
    match job.is_trivial_move {
        true => {
            let is_input = |meta: &&mut TableMeta| job.has_input(meta.number);
            metas.iter_mut().filter(is_input).for_each(|meta| meta.level = job.output_level);
        }
        false => metas.retain(|meta| !job.has_input(meta.number)),
    }
    metas.extend(output_metas);
    collection.store_manifest_or_discard(env, &manifest, || {
        // The retry writes these tables again.
        output_tables.iter().for_each(|table| table.mark_obsolete());
    })?;
    lsm_state.manifest = manifest;
    collection.replace_tables(tables, |set| set.with_compacted(job, output_tables))?;
    if !job.is_trivial_move {
        inputs.iter().for_each(|table| table.mark_obsolete());
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
