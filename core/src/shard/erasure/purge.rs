//! Purging a dropped collection. Record bodies and tables are deleted. Leaves and tiles stay, so that all proofs can
//! still be verified. The purge is logged before anything is deleted. If a crash interrupts it, the next opening
//! completes it. The caller then removes the documents from the log too (`LogCleaner::remove_logged_entries_from_wal`).
//!
//! Some damage prevents the deletion of the bodies in a file (`ledger/erasure/segment_rewrite.rs`). Only the call
//! that drops the collection returns this as an error. Later purges accept it, and `verify` reports these files.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::BackgroundMode;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::LedgerBodySlot;
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::lsm::{MemTable, Table, TableFiles, TableManifest, TableSet};
use crate::proof::LeafKind;
use crate::shard::background::job_scope::JobScope;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::retention_stats::DeletionCounts;
use crate::shard::{Shard, derived_files};

/// How long the record bodies of a dropped collection are kept.
pub const DROPPED_COLLECTION_RETENTION: Duration = Duration::from_secs(16 * 24 * 3600);
/// Interval between two checks for collections to purge.
const ROUND_INTERVAL_US: u64 = 3_600_000_000;
/// Delay before the next check if an administrative operation was in progress, or the disk was full.
const RETRY_DELAY_US: u64 = 1_000_000;

/// How long a purge waits for readers and workers that use the tables. Then it deletes the files anyway, and these
/// readers fail.
const TABLE_RELEASE_TIMEOUT_US: u64 = 5_000_000;
/// Interval between two checks for such readers, which send no notification.
const TABLE_RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Collections that wait to be purged.
#[derive(Default)]
pub(crate) struct Purger {
    /// Number of dropped collections whose bodies still exist.
    dropped_count: AtomicU64,
    /// Time of the next check, in monotonic microseconds.
    next_round_us: AtomicU64,
    /// Collections whose purge is logged but not done: the leader has logged it, or the disk was full.
    queue: Mutex<Vec<CollectionId>>,
}

impl Purger {
    /// Updates the number of dropped collections after the status of one has changed.
    pub fn update_dropped_count(&self, was_dropped: bool, is_dropped: bool) {
        match (was_dropped, is_dropped) {
            (false, true) => drop(self.dropped_count.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.dropped_count.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Records that the replicas have agreed to purge a collection. Each replica deletes its own files.
    pub(in crate::shard) fn queue_replicated_purge(&self, shard: &Shard, id: CollectionId) {
        if shard.is_replica() && !shard.recovery.is_replaying() {
            self.queue.lock().push(id);
        }
    }

    /// Purges the collections in the queue, unless this node has done so already.
    pub fn run_queued_purges(&self, shard: &Shard, scope: JobScope) -> Result<()> {
        // A purge waits for the work on the derived files of its collection.
        let ids: Vec<_> = self
            .queue
            .lock()
            .extract_if(.., |id| scope.includes_collection_id(shard, *id))
            .collect();
        let mut outcome = Ok(());
        for id in ids {
            if !shard.collection(id)?.is_purged.load(Ordering::Acquire) {
                outcome = outcome.and(self.resume_purge(shard, id)?);
            }
        }
        outcome
    }

    /// Completes a purge that is logged. The inner error is a full disk, after which other purges can still succeed.
    fn resume_purge(&self, shard: &Shard, id: CollectionId) -> Result<Result<()>> {
        match ignore_corruption(self.purge(shard, id)) {
            Err(error) if error.code() == Code::StorageFull => Ok(Err(error)),
            result => result.inspect(|()| shard.log_cleaner.request_cleaning()).map(Ok),
        }
    }

    /// Purges collections whose retention is over, and erases expired records. Begins with this once an hour, and
    /// erases a limited number of records in each call. Returns when to call this again, in monotonic microseconds, or
    /// `None` if no collection waits for it.
    pub fn purge_and_expire_if_due(&self, shard: &Shard, scope: JobScope) -> Result<Option<u64>> {
        // The archive worker does this job, because expiry reads the oldest records, which are archived first.
        if scope == JobScope::WithoutArchive {
            return Ok(None);
        }
        if !shard.is_leader() {
            shard.expiry.end_round();
            return Ok(None);
        }
        let now_us = shard.env.host.clock.monotonic_us();
        let next_us = self.next_round_us.load(Ordering::Acquire).max(shard.env.first_expiry_us);
        if now_us < next_us {
            return Ok(self.has_work(shard).then_some(next_us));
        }
        if shard.clock_guard().trusted_times().is_none() {
            return Ok(self.has_work(shard).then_some(now_us + RETRY_DELAY_US));
        }
        // Do not block: the thread that holds this lock may be waiting for the current thread. Try again later.
        let Some(admin_op) = AdminOp::try_begin(shard)? else {
            return Ok(Some(now_us + RETRY_DELAY_US));
        };
        self.next_round_us.store(now_us + ROUND_INTERVAL_US, Ordering::Release);
        let retry_if_full = |error: &Error| {
            if error.code() == Code::StorageFull {
                self.next_round_us.store(now_us + RETRY_DELAY_US, Ordering::Release);
            }
        };
        if !shard.expiry.is_in_round() {
            self.purge_older_than(shard, DROPPED_COLLECTION_RETENTION, &admin_op)
                .inspect_err(retry_if_full)?;
        }
        if shard.expiry.run_step(&admin_op).inspect_err(retry_if_full)? {
            // Continue after the other work that is due.
            self.next_round_us.store(now_us, Ordering::Release);
            return Ok(Some(now_us));
        }
        Ok(self.has_work(shard).then_some(now_us + ROUND_INTERVAL_US))
    }

    /// Makes the next round due now, because a rule has changed.
    pub fn schedule_now(&self, shard: &Shard) {
        shard.expiry.end_round();
        self.next_round_us.store(0, Ordering::Release);
        shard.env.work_signal.notify();
    }

    /// Completes the round that is due or has begun.
    pub fn finish_round(&self, shard: &Shard) -> Result<()> {
        if !self.has_work(shard) || !shard.is_leader() {
            return Ok(());
        }
        let admin_op = AdminOp::begin(shard)?;
        let now_us = shard.env.host.clock.monotonic_us();
        match now_us >= self.next_round_us.load(Ordering::Acquire) {
            true => self.run_round(&admin_op),
            false => Ok(()),
        }
    }

    /// Purges all collections whose retention is over, and erases all expired records.
    pub fn run_round(&self, admin_op: &AdminOp<'_>) -> Result<()> {
        let shard = admin_op.shard;
        shard.expiry.end_round();
        self.purge_older_than(shard, DROPPED_COLLECTION_RETENTION, admin_op)?;
        while shard.expiry.run_step(admin_op)? {}
        Ok(())
    }

    /// Whether a collection is dropped or has records that expire.
    fn has_work(&self, shard: &Shard) -> bool {
        self.dropped_count.load(Ordering::Acquire) > 0 || shard.expiry.has_expiring_collections()
    }

    /// By how many milliseconds the expiry of records and purges are behind the machine's clock, because it is
    /// distrusted. 0 if no collection waits for them, and if the clocks of a cluster decide.
    pub fn expiry_lag_ms(&self, shard: &Shard) -> u64 {
        let is_relevant = self.has_work(shard) && !shard.env.trusted_clock.uses_cluster_time();
        let Some(times) = shard.clock_guard().trusted_times().filter(|_| is_relevant) else {
            return 0;
        };
        let lag_ms =
            shard.env.host.clock.wall_us().saturating_sub(times.time_for_expiry_us) / 1_000;
        if lag_ms > CLOCK_SKEW_MS_MAX { lag_ms.unsigned_abs() } else { 0 }
    }

    /// Purges dropped collections whose retention is over, and erases expired records. Returns the number of these
    /// collections.
    #[cfg(all(test, not(schedule_exploration)))]
    pub fn expire_and_purge(&self, shard: &Shard, retention: Duration) -> Result<usize> {
        if !self.has_work(shard) {
            return Ok(0);
        }
        let admin_op = AdminOp::begin(shard)?;
        while shard.expiry.run_step(&admin_op)? {}
        self.purge_older_than(shard, retention, &admin_op)
    }

    fn purge_older_than(
        &self,
        shard: &Shard,
        retention: Duration,
        admin_op: &AdminOp<'_>,
    ) -> Result<usize> {
        let Some(times) = shard.clock_guard().trusted_times() else { return Ok(0) };
        let mut count = 0;
        for (id, view) in shard.snapshot().collections.iter() {
            if is_purge_due(&view.descriptor, retention, times.time_for_expiry_us) {
                let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
                descriptor.status = CollectionStatus::Purged;
                admin_op.commit_descriptor(&descriptor, None)?;
                shard
                    .retention_stats
                    .record(&descriptor.name, DeletionCounts { records: 0, collections: 1 });
                ignore_corruption(self.purge(shard, *id))?;
                count += 1;
            }
        }
        if count > 0 {
            shard.log_cleaner.remove_logged_entries_from_wal(shard)?;
        }
        Ok(count)
    }

    /// Deletes bodies, tables and memtables of a collection. Its descriptor must have the status `purged`. Returns
    /// `corrupt` if bodies in damaged files remain. Everything else is deleted then, too. After a full disk, the sealer
    /// tries again.
    pub fn purge(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        Self::delete_files(shard, id).inspect_err(|error| {
            if error.code() == Code::StorageFull {
                self.queue.lock().push(id);
            }
        })
    }

    fn delete_files(shard: &Shard, id: CollectionId) -> Result<()> {
        let collection = shard.collection(id)?;
        shard.make_restart_point()?;
        // This holds only from here on, because the restart point waits until a replica has applied the whole entry.
        debug_assert!(
            collection.is_dropped.load(Ordering::Acquire),
            "invariant 17: a purge is logged first"
        );
        let mut sealer_guard = shard.sealer.lock();
        let purge_result =
            collection.ledger.purge_with_progress(&|| shard.env.worker_health.record_progress());
        if purge_result.as_ref().is_err_and(|error| error.code() != Code::Corrupt) {
            return purge_result;
        }
        sealer_guard.update(&shard.env, |next| {
            next.ledger_positions.insert(id, collection.ledger.position());
        })?;
        drop(sealer_guard);
        derived_files::delete_derived_files(shard, &collection)?;
        purge_result.map_err(|error| {
            error.note("the collection was dropped, but documents in this file were not deleted")
        })
    }

    /// Completes purges that a crash has interrupted, and removes the documents from the log.
    pub fn resume_after_recovery(&self, shard: &Shard) -> Result<()> {
        assert!(!shard.recovery.is_replaying(), "the log can order further purges");
        let state = shard.snapshot();
        let mut outcome = Ok(());
        for (id, view) in state.collections.iter() {
            if view.descriptor.status != CollectionStatus::Purged {
                continue;
            }
            match is_purge_complete(&shard.env, &view.collection) {
                Ok(true) => view.collection.is_purged.store(true, Ordering::Release),
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => outcome = outcome.and(self.resume_purge(shard, *id)?),
            }
        }
        outcome.and_then(|()| shard.log_cleaner.erase_if_due(shard))
    }
}

/// Whether a collection is dropped, and has kept its documents for `retention`.
pub(crate) fn is_purge_due(
    descriptor: &CollectionDescriptor,
    retention: Duration,
    now_us: i64,
) -> bool {
    let tombstone =
        descriptor.tombstone.as_ref().filter(|_| descriptor.status == CollectionStatus::Dropped);
    tombstone.is_some_and(|it| it.dropped_us.saturating_add(retention.as_micros() as i64) <= now_us)
}

/// Deletes the tables and memtables of a collection.
pub(in crate::shard) fn purge_tables(shard: &Shard, collection: &OpenCollection) -> Result<()> {
    let mut lsm_state = collection.lsm_state.lock();
    // A running flush or compaction checks this flag when it gets the lock, and then discards its files.
    collection.is_purged.store(true, Ordering::Release);
    let manifest = TableManifest {
        watermark_seq: collection.ledger.position().end_seq,
        next_file_number: lsm_state.manifest.next_file_number,
        ..TableManifest::default()
    };
    manifest.store(&shard.env.host.vfs, &collection.dir, collection.id.0)?;
    lsm_state.manifest = manifest;
    let files_and_tables = |files: &Arc<TableFiles>, set: Arc<TableSet>| (files.clone(), set);
    let mut old_table_sets =
        vec![files_and_tables(&collection.table_files, collection.tables.load_full())];
    let indexes = collection.indexes.load_full();
    old_table_sets.extend(
        indexes.iter().map(|index| files_and_tables(&index.files, index.tables.load_full())),
    );
    collection.indexes.store(Arc::default());
    drop(indexes);
    let empty_table_set = || Ok(TableSet::default().with_memtable(Arc::new(MemTable::new())));
    collection.replace_tables(&collection.tables, |_| empty_table_set())?;
    let flush_units = std::mem::take(&mut collection.flush_queue.lock().frozen_memtables);
    let frozen_bytes: u64 =
        flush_units.iter().map(|unit| unit.charged_bytes.swap(0, Ordering::Relaxed)).sum();
    let active_bytes = collection.memtable_charged_bytes.swap(0, Ordering::Relaxed);
    shard.env.memtable_memory.remove(frozen_bytes + active_bytes);
    shard.env.lend_unused_memtable_memory_to_cache();
    collection.memtable_first_write_us.store(0, Ordering::Relaxed);
    drop((lsm_state, flush_units));
    delete_tables(shard, collection, old_table_sets)
}

/// Deletes the files of tables that no manifest names any more. They contain keys and indexed values.
fn delete_tables(
    shard: &Shard,
    collection: &OpenCollection,
    old_table_sets: Vec<(Arc<TableFiles>, Arc<TableSet>)>,
) -> Result<()> {
    let mut files = Vec::new();
    for (table_files, set) in &old_table_sets {
        let tables = set.tables().map(|table| (table.meta().number, Arc::downgrade(table)));
        files.extend(tables.map(|(number, table)| (table_files.clone(), number, table)));
    }
    drop(old_table_sets);
    wait_for_table_release(shard, collection, files.iter().map(|(.., table)| table));
    let mut folders = Vec::new();
    for (table_files, number, _) in &files {
        table_files.delete(*number)?;
        if !folders.contains(&table_files.dir()) {
            folders.push(table_files.dir());
        }
    }
    let vfs = &shard.env.host.vfs;
    folders.into_iter().try_for_each(|folder| vfs.sync_dir(folder).during("sync folder", folder))
}

/// Waits until no reader uses `tables`, and no worker reads or writes tables of the collection. Gives up after
/// [`TABLE_RELEASE_TIMEOUT_US`].
fn wait_for_table_release<'t>(
    shard: &Shard,
    collection: &OpenCollection,
    tables: impl Iterator<Item = &'t Weak<Table>> + Clone,
) {
    if shard.env.host.background_mode == BackgroundMode::Manual {
        // No other thread could finish its work meanwhile.
        return;
    }
    let clock = &shard.env.host.clock;
    let deadline_us = clock.monotonic_us() + TABLE_RELEASE_TIMEOUT_US;
    while clock.monotonic_us() < deadline_us {
        let seen_count = shard.env.progress_signal.count();
        let is_busy = collection.flush_queue.lock().is_running
            || !collection.lsm_state.lock().compacting_tables.is_empty()
            || shard.table_workers.index_builds.lock().is_running(collection.id);
        if !is_busy && tables.clone().all(|table| table.strong_count() == 0) {
            break;
        }
        shard.env.progress_signal.wait(seen_count, Some(TABLE_RELEASE_POLL_INTERVAL));
    }
}

/// Whether the purge is complete: all bodies are erased and the manifest names no tables.
fn is_purge_complete(env: &ShardEnv, collection: &OpenCollection) -> Result<bool> {
    let manifest = TableManifest::load(&env.file_pool, &collection.dir, collection.id.0)?;
    if manifest.is_none_or(|manifest| manifest.all_tables().next().is_some()) {
        return Ok(false);
    }
    // Segments are purged in order, so it is enough to check the last record.
    let end_seq = collection.ledger.position().end_seq;
    let last = (0..end_seq).rev().find_map(|seq| match collection.ledger.read(seq) {
        Ok(Some(leaf)) if leaf.kind == LeafKind::BlockHeader => None,
        other => Some(other),
    });
    Ok(last
        .transpose()?
        .flatten()
        .is_none_or(|leaf| matches!(leaf.body_slot, LedgerBodySlot::Erased(_))))
}

/// Accepts that the record bodies in damaged files remain. Otherwise one damaged file of a dropped collection would
/// disable all writes, and the database could not be opened again.
fn ignore_corruption(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.code() == Code::Corrupt => Ok(()),
        result => result,
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
