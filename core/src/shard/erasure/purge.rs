//! Purging a dropped collection. Record bodies and tables are deleted. Leaves and tiles stay, so that all proofs can
//! still be verified. The purge is logged before anything is deleted. If a crash interrupts it, the next opening
//! completes it. The caller then removes the documents from the log too (`LogCleaner::erase_log`).
//!
//! Some damage prevents the deletion of the bodies in a file (`ledger/erasure/damaged.rs`). Only the call
//! that drops the collection returns this as an error. Later purges accept it, and `verify` reports these files.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::collection::{CollectionId, Descriptor, Status};
use crate::error::{Code, Result, Storage};
use crate::host::Background;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::Slot;
use crate::limits::CLOCK_APART_MS_MAX;
use crate::lsm::{Manifest, MemTable, Table, TableFiles, TableSet};
use crate::proof::LeafKind;
use crate::shard::background::scope::Scope;
use crate::shard::commit::acts::Act;
use crate::shard::environment::Environment;
use crate::shard::environment::level::Level;
use crate::shard::open_collection::OpenCollection;
use crate::shard::trace::Destroyed;
use crate::shard::{Shard, derived};

/// How long the record bodies of a dropped collection are kept.
pub const RETENTION: Duration = Duration::from_secs(16 * 24 * 3600);
/// Interval between two checks for collections to purge.
const LOOK_US: u64 = 3_600_000_000;
/// Delay before the next check if an administrative operation was in progress.
const LOOK_AGAIN_US: u64 = 1_000_000;

/// How long a purge waits for readers and workers that use the tables. Then it deletes the files anyway, and these
/// readers fail.
const USERS_WAIT_US: u64 = 5_000_000;
/// Interval between two checks for such readers, which send no notification.
const USERS_LOOK: Duration = Duration::from_millis(5);

/// Collections that wait to be purged.
#[derive(Default)]
pub(crate) struct Purges {
    /// Number of dropped collections whose bodies still exist.
    dropped: AtomicU64,
    /// Time of the next check, in monotonic microseconds.
    next_us: AtomicU64,
    /// Collections that the leader has purged and this replica has not.
    agreed: Mutex<Vec<CollectionId>>,
}

impl Purges {
    /// Updates the number of dropped collections after the status of one has changed.
    pub fn note_dropped(&self, before: bool, now: bool) {
        match (before, now) {
            (false, true) => drop(self.dropped.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.dropped.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Records that the replicas have agreed to purge a collection. Each replica deletes its own files.
    pub(in crate::shard) fn note_agreed(&self, shard: &Shard, id: CollectionId) {
        if shard.is_replica() && !shard.opening.is_running() {
            self.agreed.lock().push(id);
        }
    }

    /// Purges the collections that the replicas have agreed to purge, unless this node has done so already.
    pub fn purge_agreed(&self, shard: &Shard, scope: Scope) -> Result<()> {
        // A purge waits for the work on the derived files of its collection.
        let ids: Vec<_> =
            self.agreed.lock().extract_if(.., |id| scope.takes_id(shard, *id)).collect();
        for id in ids {
            if !shard.collection(id)?.purged.load(Ordering::Acquire) {
                accept_damage(self.purge(shard, id))?;
                shard.erasure.note_due();
            }
        }
        Ok(())
    }

    /// Purges collections whose retention is over, and erases expired records. Begins with this once an hour, and
    /// erases a limited number of records in each call. Returns when to call this again, in monotonic microseconds, or
    /// `None` if no collection waits for it.
    pub fn purge_due(&self, shard: &Shard, scope: Scope) -> Result<Option<u64>> {
        // The archive worker does this job, because expiry reads the oldest records, which are archived first.
        if scope == Scope::Local {
            return Ok(None);
        }
        if !shard.leads() {
            shard.expiring.end_round();
            return Ok(None);
        }
        let now_us = shard.env.host.clock.monotonic_us();
        let next_us = self.next_us.load(Ordering::Acquire);
        if now_us < next_us {
            return Ok(self.is_awaited(shard).then_some(next_us));
        }
        if shard.clock().trusted_times().is_none() || !shard.env.levels.all_read(Level::Archives) {
            return Ok(self.is_awaited(shard).then_some(now_us + LOOK_AGAIN_US));
        }
        // Do not block: the thread that holds this lock may be waiting for the current thread. Try again later.
        let Some(act) = Act::try_begin(shard)? else { return Ok(Some(now_us + LOOK_AGAIN_US)) };
        self.next_us.store(now_us + LOOK_US, Ordering::Release);
        if !shard.expiring.is_in_round() {
            self.purge_older(shard, RETENTION, &act)?;
        }
        if shard.expiring.erase_some(&act)? {
            // Continue after the other work that is due.
            self.next_us.store(now_us, Ordering::Release);
            return Ok(Some(now_us));
        }
        Ok(self.is_awaited(shard).then_some(now_us + LOOK_US))
    }

    /// Makes the next round due now, because a rule has changed.
    pub fn hurry(&self, shard: &Shard) {
        shard.expiring.end_round();
        self.next_us.store(0, Ordering::Release);
        shard.env.work.notify();
    }

    /// Completes the round that is due or has begun.
    pub fn finish_round(&self, shard: &Shard) -> Result<()> {
        if !self.is_awaited(shard) || !shard.leads() {
            return Ok(());
        }
        let act = Act::begin(shard)?;
        let now_us = shard.env.host.clock.monotonic_us();
        match now_us >= self.next_us.load(Ordering::Acquire) {
            true => self.run_round(&act),
            false => Ok(()),
        }
    }

    /// Purges all collections whose retention is over, and erases all expired records.
    pub fn run_round(&self, act: &Act<'_>) -> Result<()> {
        let shard = act.shard;
        shard.expiring.end_round();
        self.purge_older(shard, RETENTION, act)?;
        while shard.expiring.erase_some(act)? {}
        Ok(())
    }

    /// Whether a collection is dropped or has records that expire.
    fn is_awaited(&self, shard: &Shard) -> bool {
        self.dropped.load(Ordering::Acquire) > 0 || shard.expiring.is_any()
    }

    /// By how many milliseconds the expiry of records and purges are behind the machine's clock, because it is
    /// distrusted. 0 if no collection waits for them, and if the clocks of a cluster decide.
    pub fn clock_doubt_ms(&self, shard: &Shard) -> u64 {
        let is_relevant = self.is_awaited(shard) && !shard.env.trusted.has_voters();
        let Some(times) = shard.clock().trusted_times().filter(|_| is_relevant) else { return 0 };
        let doubt_ms = shard.env.host.clock.wall_us().saturating_sub(times.maximum_us) / 1_000;
        if doubt_ms > CLOCK_APART_MS_MAX { doubt_ms.unsigned_abs() } else { 0 }
    }

    /// Purges dropped collections whose retention is over, and erases expired records. Returns the number of these
    /// collections.
    #[cfg(all(test, not(explored)))]
    pub fn purge_expired(&self, shard: &Shard, retention: Duration) -> Result<usize> {
        if !self.is_awaited(shard) {
            return Ok(0);
        }
        let act = Act::begin(shard)?;
        while shard.expiring.erase_some(&act)? {}
        self.purge_older(shard, retention, &act)
    }

    fn purge_older(&self, shard: &Shard, retention: Duration, act: &Act<'_>) -> Result<usize> {
        let Some(times) = shard.clock().trusted_times() else { return Ok(0) };
        let mut count = 0;
        for (id, view) in shard.snapshot().collections.iter() {
            if is_due(&view.descriptor, retention, times.maximum_us) {
                let mut descriptor = Descriptor::clone(&view.descriptor);
                descriptor.status = Status::Purged;
                act.record(&descriptor, None)?;
                shard.trace.note(&descriptor.name, Destroyed { records: 0, collections: 1 });
                accept_damage(self.purge(shard, *id))?;
                count += 1;
            }
        }
        if count > 0 {
            shard.erasure.erase_log(shard)?;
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
        let erased = collection.ledger.purge_bodies_with(&|| shard.env.workers.advance());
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
    pub fn finish(&self, shard: &Shard) -> Result<()> {
        assert!(!shard.opening.is_running(), "the log can order further purges");
        let state = shard.snapshot();
        for (id, view) in state.collections.iter() {
            if view.descriptor.status != Status::Purged {
                continue;
            }
            match is_purged(&shard.env, &view.collection) {
                Ok(true) => view.collection.purged.store(true, Ordering::Release),
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => {
                    accept_damage(self.purge(shard, *id))?;
                    shard.erasure.note_due();
                }
            }
        }
        shard.erasure.erase_if_due(shard)
    }
}

/// Whether a collection is dropped, and has kept its documents for `retention`.
pub(crate) fn is_due(descriptor: &Descriptor, retention: Duration, now_us: i64) -> bool {
    let dropped = descriptor.tombstone.as_ref().filter(|_| descriptor.status == Status::Dropped);
    dropped.is_some_and(|it| it.dropped_us.saturating_add(retention.as_micros() as i64) <= now_us)
}

/// Deletes the tables and memtables of a collection.
pub(in crate::shard) fn purge_tables(shard: &Shard, collection: &OpenCollection) -> Result<()> {
    let mut work = collection.table_work.lock();
    // A running flush or compaction checks this flag when it gets the lock, and then discards its files.
    collection.purged.store(true, Ordering::Release);
    let manifest = Manifest {
        watermark_seq: collection.ledger.position().end_seq,
        next_number: work.manifest.next_number,
        ..Manifest::default()
    };
    manifest.store(&shard.env.host.vfs, &collection.dir, collection.id.0)?;
    work.manifest = manifest;
    let sets = |files: &Arc<TableFiles>, set: Arc<TableSet>| (files.clone(), set);
    let mut old = vec![sets(&collection.files, collection.tables.load_full())];
    let indexes = collection.indexes.load_full();
    old.extend(indexes.iter().map(|index| sets(&index.files, index.tables.load_full())));
    collection.indexes.store(Arc::default());
    drop(indexes);
    let empty = || Ok(TableSet::default().with_memtable(Arc::new(MemTable::new())));
    collection.replace_tables(&collection.tables, |_| empty())?;
    let units = std::mem::take(&mut collection.flushing.lock().units);
    let waiting: u64 = units.iter().map(|unit| unit.counted_bytes.swap(0, Ordering::Relaxed)).sum();
    let counted = collection.memtable_counted.swap(0, Ordering::Relaxed);
    shard.env.memtables.remove(waiting + counted);
    shard.env.lend_memory();
    collection.memtable_since_us.store(0, Ordering::Relaxed);
    drop((work, units));
    delete_tables(shard, collection, old)
}

/// Deletes the files of tables that no manifest names any more. They contain keys and indexed values.
fn delete_tables(
    shard: &Shard,
    collection: &OpenCollection,
    old: Vec<(Arc<TableFiles>, Arc<TableSet>)>,
) -> Result<()> {
    let mut files = Vec::new();
    for (of_set, set) in &old {
        let tables = set.tables().map(|table| (table.meta().number, Arc::downgrade(table)));
        files.extend(tables.map(|(number, table)| (of_set.clone(), number, table)));
    }
    drop(old);
    wait_for_users(shard, collection, files.iter().map(|(.., table)| table));
    let mut folders = Vec::new();
    for (of_set, number, _) in &files {
        of_set.delete(*number)?;
        if !folders.contains(&of_set.dir()) {
            folders.push(of_set.dir());
        }
    }
    let vfs = &shard.env.host.vfs;
    folders.into_iter().try_for_each(|folder| vfs.sync_dir(folder).during("sync folder", folder))
}

/// Waits until no reader uses `tables`, and no worker reads or writes tables of the collection. Gives up after
/// [`USERS_WAIT_US`].
fn wait_for_users<'t>(
    shard: &Shard,
    collection: &OpenCollection,
    tables: impl Iterator<Item = &'t Weak<Table>> + Clone,
) {
    if shard.env.host.background == Background::Manual {
        // No other thread could finish its work meanwhile.
        return;
    }
    let clock = &shard.env.host.clock;
    let end_us = clock.monotonic_us() + USERS_WAIT_US;
    while clock.monotonic_us() < end_us {
        let seen = shard.env.progress.seen();
        let is_written = collection.flushing.lock().running
            || !collection.table_work.lock().busy.is_empty()
            || shard.tables.builds.lock().is_running(collection.id);
        if !is_written && tables.clone().all(|table| table.strong_count() == 0) {
            break;
        }
        shard.env.progress.wait(seen, Some(USERS_LOOK));
    }
}

/// Whether the purge is complete: all bodies are erased and the manifest names no tables.
fn is_purged(env: &Environment, collection: &OpenCollection) -> Result<bool> {
    let manifest = Manifest::load(&env.pool, &collection.dir, collection.id.0)?;
    if manifest.is_none_or(|manifest| manifest.all_tables().next().is_some()) {
        return Ok(false);
    }
    // Segments are purged in order, so it is enough to check the last record.
    let end_seq = collection.ledger.position().end_seq;
    let last = (0..end_seq).rev().find_map(|seq| match collection.ledger.read(seq) {
        Ok(Some(leaf)) if leaf.kind == LeafKind::BlockHeader => None,
        other => Some(other),
    });
    Ok(last.transpose()?.flatten().is_none_or(|leaf| matches!(leaf.slot, Slot::Erased(_))))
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
