//! Purging a dropped collection. Record bodies and tables are deleted. Leaves and tiles stay, so that all proofs can
//! still be verified. The purge is logged before anything is deleted. If a crash interrupts it, the next opening
//! completes it. The caller then removes the documents from the log too (`LogCleaner::erase_log`).
//!
//! Some damage prevents the deletion of the bodies in a file (`ledger/erasure/segment_rewrite.rs`). Only the call
//! that drops the collection returns this as an error. Later purges accept it, and `verify` reports these files.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::collection::{CollectionId, CollectionStatus, Descriptor};
use crate::error::{Code, Result, Storage};
use crate::host::BackgroundMode;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::BodySlot;
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::lsm::{MemTable, Table, TableFiles, TableManifest, TableSet};
use crate::proof::LeafKind;
use crate::shard::background::scope::JobScope;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::open_collection::OpenCollection;
use crate::shard::retention_stats::DeletionCounts;
use crate::shard::{Shard, derived};

/// How long the record bodies of a dropped collection are kept.
pub const RETENTION: Duration = Duration::from_secs(16 * 24 * 3600);
/// Interval between two checks for collections to purge.
const ROUND_INTERVAL_US: u64 = 3_600_000_000;
/// Delay before the next check if an administrative operation was in progress.
const RETRY_US: u64 = 1_000_000;

/// How long a purge waits for readers and workers that use the tables. Then it deletes the files anyway, and these
/// readers fail.
const TABLE_RELEASE_TIMEOUT_US: u64 = 5_000_000;
/// Interval between two checks for such readers, which send no notification.
const TABLE_RELEASE_POLL: Duration = Duration::from_millis(5);

/// Collections that wait to be purged.
#[derive(Default)]
pub(crate) struct Purger {
    /// Number of dropped collections whose bodies still exist.
    dropped_count: AtomicU64,
    /// Time of the next check, in monotonic microseconds.
    next_round_us: AtomicU64,
    /// Collections that the leader has purged and this replica has not.
    replicated_queue: Mutex<Vec<CollectionId>>,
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
    pub(in crate::shard) fn queue_replicated(&self, shard: &Shard, id: CollectionId) {
        if shard.is_replica() && !shard.recovery.is_running() {
            self.replicated_queue.lock().push(id);
        }
    }

    /// Purges the collections that the replicas have agreed to purge, unless this node has done so already.
    pub fn purge_replicated(&self, shard: &Shard, scope: JobScope) -> Result<()> {
        // A purge waits for the work on the derived files of its collection.
        let ids: Vec<_> = self
            .replicated_queue
            .lock()
            .extract_if(.., |id| scope.includes_id(shard, *id))
            .collect();
        for id in ids {
            if !shard.collection(id)?.purged.load(Ordering::Acquire) {
                accept_damage(self.purge(shard, id))?;
                shard.log_cleaner.request_cleaning();
            }
        }
        Ok(())
    }

    /// Purges collections whose retention is over, and erases expired records. Begins with this once an hour, and
    /// erases a limited number of records in each call. Returns when to call this again, in monotonic microseconds, or
    /// `None` if no collection waits for it.
    pub fn purge_due(&self, shard: &Shard, scope: JobScope) -> Result<Option<u64>> {
        // The archive worker does this job, because expiry reads the oldest records, which are archived first.
        if scope == JobScope::Local {
            return Ok(None);
        }
        if !shard.is_leader() {
            shard.expiry.end_round();
            return Ok(None);
        }
        let now_us = shard.env.host.clock.monotonic_us();
        let next_us = self.next_round_us.load(Ordering::Acquire);
        if now_us < next_us {
            return Ok(self.has_work(shard).then_some(next_us));
        }
        if shard.clock().trusted_times().is_none()
            || !shard.env.feature_levels.all_support(FeatureLevel::Archives)
        {
            return Ok(self.has_work(shard).then_some(now_us + RETRY_US));
        }
        // Do not block: the thread that holds this lock may be waiting for the current thread. Try again later.
        let Some(admin_op) = AdminOp::try_begin(shard)? else { return Ok(Some(now_us + RETRY_US)) };
        self.next_round_us.store(now_us + ROUND_INTERVAL_US, Ordering::Release);
        if !shard.expiry.is_in_round() {
            self.purge_older(shard, RETENTION, &admin_op)?;
        }
        if shard.expiry.run_step(&admin_op)? {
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
        self.purge_older(shard, RETENTION, admin_op)?;
        while shard.expiry.run_step(admin_op)? {}
        Ok(())
    }

    /// Whether a collection is dropped or has records that expire.
    fn has_work(&self, shard: &Shard) -> bool {
        self.dropped_count.load(Ordering::Acquire) > 0 || shard.expiry.has_collections()
    }

    /// By how many milliseconds the expiry of records and purges are behind the machine's clock, because it is
    /// distrusted. 0 if no collection waits for them, and if the clocks of a cluster decide.
    pub fn clock_lag_ms(&self, shard: &Shard) -> u64 {
        let is_relevant = self.has_work(shard) && !shard.env.trusted_clock.has_voters();
        let Some(times) = shard.clock().trusted_times().filter(|_| is_relevant) else { return 0 };
        let lag_ms = shard.env.host.clock.wall_us().saturating_sub(times.for_max_age_us) / 1_000;
        if lag_ms > CLOCK_SKEW_MS_MAX { lag_ms.unsigned_abs() } else { 0 }
    }

    /// Purges dropped collections whose retention is over, and erases expired records. Returns the number of these
    /// collections.
    #[cfg(all(test, not(explored)))]
    pub fn purge_expired(&self, shard: &Shard, retention: Duration) -> Result<usize> {
        if !self.has_work(shard) {
            return Ok(0);
        }
        let admin_op = AdminOp::begin(shard)?;
        while shard.expiry.run_step(&admin_op)? {}
        self.purge_older(shard, retention, &admin_op)
    }

    fn purge_older(
        &self,
        shard: &Shard,
        retention: Duration,
        admin_op: &AdminOp<'_>,
    ) -> Result<usize> {
        let Some(times) = shard.clock().trusted_times() else { return Ok(0) };
        let mut count = 0;
        for (id, view) in shard.snapshot().collections.iter() {
            if is_due(&view.descriptor, retention, times.for_max_age_us) {
                let mut descriptor = Descriptor::clone(&view.descriptor);
                descriptor.status = CollectionStatus::Purged;
                admin_op.commit_descriptor(&descriptor, None)?;
                shard
                    .retention_stats
                    .record(&descriptor.name, DeletionCounts { records: 0, collections: 1 });
                accept_damage(self.purge(shard, *id))?;
                count += 1;
            }
        }
        if count > 0 {
            shard.log_cleaner.erase_log(shard)?;
        }
        Ok(count)
    }

    /// Deletes bodies, tables and memtables of a collection. Its descriptor must have the status `purged`. Returns
    /// `corrupt` if bodies in damaged files remain. Everything else is deleted then, too.
    pub fn purge(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        let collection = shard.collection(id)?;
        shard.make_restart_point()?;
        // This holds only from here on, because the restart point waits until a replica has applied the whole entry.
        debug_assert!(collection.dropped.load(Ordering::Acquire), "a purge is logged first");
        let mut restart = shard.sealer.lock();
        let erased = collection.ledger.purge_with_progress(&|| shard.env.workers.record_progress());
        if erased.as_ref().is_err_and(|error| error.code() != Code::Corrupt) {
            return erased;
        }
        restart.update(&shard.env, |next| {
            next.collections.insert(id, collection.ledger.position());
        })?;
        drop(restart);
        derived::clear(shard, &collection)?;
        erased.map_err(|error| {
            error.note("the collection was dropped, but documents in this file were not deleted")
        })
    }

    /// Completes purges that a crash has interrupted, and removes the documents from the log.
    pub fn resume_after_recovery(&self, shard: &Shard) -> Result<()> {
        assert!(!shard.recovery.is_running(), "the log can order further purges");
        let state = shard.snapshot();
        for (id, view) in state.collections.iter() {
            if view.descriptor.status != CollectionStatus::Purged {
                continue;
            }
            match is_purged(&shard.env, &view.collection) {
                Ok(true) => view.collection.purged.store(true, Ordering::Release),
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => {
                    accept_damage(self.purge(shard, *id))?;
                    shard.log_cleaner.request_cleaning();
                }
            }
        }
        shard.log_cleaner.erase_if_due(shard)
    }
}

/// Whether a collection is dropped, and has kept its documents for `retention`.
pub(crate) fn is_due(descriptor: &Descriptor, retention: Duration, now_us: i64) -> bool {
    let dropped =
        descriptor.tombstone.as_ref().filter(|_| descriptor.status == CollectionStatus::Dropped);
    dropped.is_some_and(|it| it.dropped_us.saturating_add(retention.as_micros() as i64) <= now_us)
}

/// Deletes the tables and memtables of a collection.
pub(in crate::shard) fn purge_tables(shard: &Shard, collection: &OpenCollection) -> Result<()> {
    let mut lsm_state = collection.lsm_state.lock();
    // A running flush or compaction checks this flag when it gets the lock, and then discards its files.
    collection.purged.store(true, Ordering::Release);
    let manifest = TableManifest {
        watermark_seq: collection.ledger.position().end_seq,
        next_number: lsm_state.manifest.next_number,
        ..TableManifest::default()
    };
    manifest.store(&shard.env.host.vfs, &collection.dir, collection.id.0)?;
    lsm_state.manifest = manifest;
    let sets = |files: &Arc<TableFiles>, set: Arc<TableSet>| (files.clone(), set);
    let mut old = vec![sets(&collection.table_files, collection.tables.load_full())];
    let indexes = collection.indexes.load_full();
    old.extend(indexes.iter().map(|index| sets(&index.files, index.tables.load_full())));
    collection.indexes.store(Arc::default());
    drop(indexes);
    let empty = || Ok(TableSet::default().with_memtable(Arc::new(MemTable::new())));
    collection.replace_tables(&collection.tables, |_| empty())?;
    let units = std::mem::take(&mut collection.flush_queue.lock().units);
    let frozen_bytes: u64 =
        units.iter().map(|unit| unit.charged_bytes.swap(0, Ordering::Relaxed)).sum();
    let active_bytes = collection.memtable_charged_bytes.swap(0, Ordering::Relaxed);
    shard.env.memtable_memory.remove(frozen_bytes + active_bytes);
    shard.env.lend_memory();
    collection.memtable_since_us.store(0, Ordering::Relaxed);
    drop((lsm_state, units));
    delete_tables(shard, collection, old)
}

/// Deletes the files of tables that no manifest names any more. They contain keys and indexed values.
fn delete_tables(
    shard: &Shard,
    collection: &OpenCollection,
    old: Vec<(Arc<TableFiles>, Arc<TableSet>)>,
) -> Result<()> {
    let mut files = Vec::new();
    for (table_files, set) in &old {
        let tables = set.tables().map(|table| (table.meta().number, Arc::downgrade(table)));
        files.extend(tables.map(|(number, table)| (table_files.clone(), number, table)));
    }
    drop(old);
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
    if shard.env.host.background == BackgroundMode::Manual {
        // No other thread could finish its work meanwhile.
        return;
    }
    let clock = &shard.env.host.clock;
    let end_us = clock.monotonic_us() + TABLE_RELEASE_TIMEOUT_US;
    while clock.monotonic_us() < end_us {
        let seen = shard.env.progress_signal.count();
        let is_busy = collection.flush_queue.lock().is_running
            || !collection.lsm_state.lock().compacting.is_empty()
            || shard.table_workers.builds.lock().is_running(collection.id);
        if !is_busy && tables.clone().all(|table| table.strong_count() == 0) {
            break;
        }
        shard.env.progress_signal.wait(seen, Some(TABLE_RELEASE_POLL));
    }
}

/// Whether the purge is complete: all bodies are erased and the manifest names no tables.
fn is_purged(env: &ShardEnv, collection: &OpenCollection) -> Result<bool> {
    let manifest = TableManifest::load(&env.pool, &collection.dir, collection.id.0)?;
    if manifest.is_none_or(|manifest| manifest.all_tables().next().is_some()) {
        return Ok(false);
    }
    // Segments are purged in order, so it is enough to check the last record.
    let end_seq = collection.ledger.position().end_seq;
    let last = (0..end_seq).rev().find_map(|seq| match collection.ledger.read(seq) {
        Ok(Some(leaf)) if leaf.kind == LeafKind::BlockHeader => None,
        other => Some(other),
    });
    Ok(last.transpose()?.flatten().is_none_or(|leaf| matches!(leaf.slot, BodySlot::Erased(_))))
}

/// Accepts that the record bodies in damaged files remain. Otherwise one damaged file of a dropped collection would
/// disable all writes, and the database could not be opened again.
fn accept_damage(purged: Result<()>) -> Result<()> {
    match purged {
        Err(error) if error.code() == Code::Corrupt => Ok(()),
        purged => purged,
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
