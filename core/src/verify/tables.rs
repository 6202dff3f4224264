//! Compares a collection's manifest, tables and indexes with its ledger, without holding them in memory.
//! Both sides add up a hash of (key, rank, sequence number) per record, in any order. The *rank* orders the
//! entries of one key: it is the revision or the sequence number. Only if the sums differ are the entries
//! looked up one by one, to report the wrong ones.

use std::path::PathBuf;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use crate::archive::is_archive_object;
use crate::collection::CollectionStatus;
use crate::error::Result;
use crate::host::parallel::Workers;
use crate::host::supervision;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::lsm::manifest::MANIFEST_NAME;
use crate::lsm::{EntryRef, TableManifest, TableSet};
use crate::proof::{Erasures, LeafKind};
use crate::shard::state::CollectionView;
use crate::verify::{Fault, Verification, VerifyReport, error_to_fault, indexes, is_damage_error};

/// Limit of faults that name single table entries.
pub(crate) const ENTRY_FAULTS_MAX: usize = 20;

/// An order-independent sum over (key, rank, sequence number).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntrySum {
    sum: u128,
    pub count: u64,
}

impl EntrySum {
    pub fn add(&mut self, key: &[u8], rank: u64, seq: u64) {
        // Two short hashes take less time than one that is fed in parts.
        let parts =
            [xxh3_128(key), u128::from(rank) << 64 | u128::from(seq)].map(u128::to_le_bytes);
        self.merge(EntrySum { sum: xxh3_128(parts.as_flattened()), count: 1 });
    }

    /// Adds the entries of another sum.
    pub fn merge(&mut self, other: EntrySum) {
        self.sum = self.sum.wrapping_add(other.sum);
        self.count += other.count;
    }
}

impl Verification<'_> {
    /// Checks that the manifest on disk matches the tables in use, and that there are no other
    /// table files.
    pub(crate) fn verify_manifest(
        &self,
        view: &CollectionView,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let collection = &view.collection;
        let path = collection.dir.join(MANIFEST_NAME);
        let fault = |detail: &str| Fault::in_file(view, path.clone(), None, detail.to_owned());
        let lsm_state = collection.lsm_state.lock();
        let is_purged = view.descriptor.status == CollectionStatus::Purged;
        // A purge first records its status. The new manifest is written last, under this lock.
        let is_purging = match self.is_open_for_writing() {
            true => !collection.is_purged.load(Ordering::Acquire),
            false => !self.database.is_unchanged_since_close(),
        };
        match TableManifest::load(&self.shard.env.file_pool, &collection.dir, collection.id.0) {
            Err(error) => faults.push(error_to_fault(&view.descriptor.name, &path, error)?),
            // The writer replaces the manifest with each flush and each compaction.
            Ok(Some(_)) if self.shard.env.has_external_writer => {}
            Ok(None) if is_purged && is_purging => {
                report
                    .not_checked
                    .push(format!("{}: it is being purged", collection.dir.display()));
            }
            Ok(None) if lsm_state.manifest.watermark_seq > 0 || is_purged => {
                faults.push(fault("the manifest is missing"));
            }
            Ok(Some(stored))
                if (&stored.tables, &stored.indexes)
                    != (&lsm_state.manifest.tables, &lsm_state.manifest.indexes) =>
            {
                faults.push(fault("the manifest names other tables than those in use"));
            }
            Ok(_) => {}
        }
        if self.is_open_for_writing() || self.shard.env.has_external_writer {
            return Ok(());
        }
        let vfs = &self.shard.env.host.vfs;
        let entries = vfs.list(&collection.dir).unwrap_or_default();
        let is_orphan = |name: &str| {
            let number = collection.table_files.parse_number(name);
            number.is_some_and(|number| {
                lsm_state.manifest.tables.iter().all(|meta| meta.number != number)
            })
        };
        let entries = entries.iter().filter(|entry| is_orphan(&entry.name));
        let mut orphans: Vec<PathBuf> =
            entries.map(|entry| collection.dir.join(&entry.name)).collect();
        let index_entries = vfs.list(&collection.dir.join("indexes")).unwrap_or_default();
        let names = index_entries.into_iter().map(|entry| entry.name);
        orphans.extend(indexes::orphan_files(view, &lsm_state.manifest, names));
        if self.database.is_unchanged_since_close()
            && !orphans.is_empty()
            && vfs
                .list(&collection.dir)
                .is_ok_and(|entries| entries.iter().all(|e| e.name != MANIFEST_NAME))
        {
            faults.push(fault("the manifest is missing"));
        }
        // After a crash, a table may exist that was not yet added to the manifest. A power loss can
        // restore a removed table, even after a clean close.
        report.not_checked.extend(orphans.iter().map(|path| {
            format!("{}: no manifest names it; the next open removes it", path.display())
        }));
        Ok(())
    }
}

/// Decides whether the entries of the key tables, or of an index, are correct.
pub(crate) trait TableEntryCheck: Sync {
    /// What a fault says about a wrong entry.
    const MISMATCH_MESSAGE: &'static str;

    /// What a fault says if the numbers of entries differ, but no wrong entry was found.
    fn count_mismatch_message(&self, actual: u64, expected: u64) -> String;

    /// Whether this is an entry of a record, and not a mark of the engine.
    fn is_record_entry(&self, _entry: &EntryRef<'_>) -> bool {
        true
    }

    /// Whether the record was erased before the check began. Its entries may remain or not.
    fn is_erased(&self, _seq: u64) -> bool {
        false
    }

    /// Whether the entry matches its record in the ledger. Sets the flag if the record explains why the sums
    /// differ.
    fn matches_ledger(
        &self,
        view: &CollectionView,
        entry: &EntryRef<'_>,
        is_sum_mismatch_explained: &mut bool,
    ) -> Result<bool>;
}

/// The tables that map the keys of a collection, and the expected sum over their entries.
pub(crate) struct KeyTableCheck<'v> {
    view: &'v CollectionView,
    tables: Arc<TableSet>,
    watermark_seq: u64,
    expected: EntrySum,
    /// The erased records, if keys are personal. Their entries may still be in tables.
    erasures: Option<Arc<Erasures>>,
    /// The first records whose leaves contain a personal key, or lack a key that is not personal.
    misplaced_key_seqs: Vec<u64>,
}

impl<'v> KeyTableCheck<'v> {
    /// Begins before the leaves are read. The caller must prevent changes of the manifest meanwhile.
    pub fn new(view: &'v CollectionView, watermark_seq: u64) -> Self {
        let collection = &view.collection;
        let erasures = collection.has_personal_keys.then(|| collection.erasures.load_full());
        let tables = collection.tables.load_full();
        let expected = EntrySum::default();
        KeyTableCheck {
            view,
            tables,
            watermark_seq,
            expected,
            erasures,
            misplaced_key_seqs: Vec::new(),
        }
    }

    /// Adds the next leaf.
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        let shows_key = leaf.key.is_some() && !leaf.is_key_in_body;
        if leaf.kind == LeafKind::Record
            && shows_key == self.view.collection.has_personal_keys
            && self.misplaced_key_seqs.len() < ENTRY_FAULTS_MAX
        {
            self.misplaced_key_seqs.push(leaf.seq);
        }
        if let (LeafKind::Record, Some(key), true) =
            (leaf.kind, &leaf.key, leaf.seq < self.watermark_seq)
        {
            let rank = self.view.collection.table_entry_rank(leaf.revision.unwrap_or(1), leaf.seq);
            self.expected.add(key, rank, leaf.seq);
        }
    }

    /// Compares the tables with the added leaves, which are those from `from_seq` on. Returns the number of entries.
    pub fn finish(self, from_seq: u64, workers: &Workers, faults: &mut Vec<Fault>) -> Result<u64> {
        let collection = &self.view.collection;
        let detail = match collection.has_personal_keys {
            true => "the leaf contains the key, although the keys of the collection are personal",
            false => "the leaf lacks the key, although the keys of the collection are not personal",
        };
        let fault = |seq: &u64| {
            Fault::in_file(self.view, collection.dir.clone(), Some(*seq), detail.to_owned())
        };
        faults.extend(self.misplaced_key_seqs.iter().map(fault));
        compare_with_ledger(
            self.view,
            &self,
            Some(self.expected),
            from_seq,
            &self.tables,
            workers,
            faults,
        )
    }
}

impl TableEntryCheck for KeyTableCheck<'_> {
    const MISMATCH_MESSAGE: &'static str =
        "an entry of the table does not match the record in the ledger";

    fn count_mismatch_message(&self, actual: u64, expected: u64) -> String {
        format!(
            "the tables have {actual} entries, but the ledger has {expected} records below their watermark"
        )
    }

    fn is_erased(&self, seq: u64) -> bool {
        self.erasures.as_ref().is_some_and(|erasures| erasures.contains(seq))
    }

    fn matches_ledger(
        &self,
        view: &CollectionView,
        entry: &EntryRef<'_>,
        is_sum_mismatch_explained: &mut bool,
    ) -> Result<bool> {
        let collection = &view.collection;
        if collection.has_personal_keys && collection.is_erased(entry.seq) {
            *is_sum_mismatch_explained |= !self.is_erased(entry.seq);
            return Ok(true);
        }
        let leaf = collection.ledger.read_leaf_without_body(entry.seq)?;
        let is_same = |leaf: StoredLeaf| {
            let rank =
                leaf.revision.map(|revision| collection.table_entry_rank(revision, leaf.seq));
            leaf.key.as_deref() == Some(entry.key) && rank == Some(entry.rank)
        };
        Ok(leaf.is_some_and(is_same))
    }
}

/// The result of reading one table.
#[derive(Default)]
struct TableTotals {
    /// The sum over the entries that are compared.
    sum: EntrySum,
    /// The number of all entries of records.
    count: u64,
    fault: Option<Fault>,
}

/// Reads all tables and compares the entries of records from `from_seq` on with `expected`, the sum that the ledger
/// gives. Without it, they are only read. Returns the number of entries.
pub(crate) fn compare_with_ledger<R: TableEntryCheck>(
    view: &CollectionView,
    entry_check: &R,
    expected: Option<EntrySum>,
    from_seq: u64,
    tables: &TableSet,
    workers: &Workers,
    faults: &mut Vec<Fault>,
) -> Result<u64> {
    let totals_by_table = workers.map_owned(tables.tables(), |table| {
        let mut totals = TableTotals::default();
        let checked = table.verify(&mut |entry| {
            supervision::check_cancelled()?;
            if entry_check.is_record_entry(&entry) {
                totals.count += 1;
                if entry.seq >= from_seq && !entry_check.is_erased(entry.seq) {
                    totals.sum.add(entry.key, entry.rank, entry.seq);
                }
            }
            Ok(())
        });
        let fault =
            checked.err().map(|error| error_to_fault(&view.descriptor.name, &table.path(), error));
        Ok(TableTotals { fault: fault.transpose()?, ..totals })
    })?;
    let is_readable = totals_by_table.iter().all(|totals| totals.fault.is_none());
    let count = totals_by_table.iter().map(|totals| totals.count).sum();
    let mut sum = EntrySum::default();
    for totals in totals_by_table {
        sum.merge(totals.sum);
        faults.extend(totals.fault);
    }
    if let Some(expected) = expected.filter(|expected| is_readable && sum != *expected) {
        locate_wrong_entries(view, entry_check, (sum, expected), tables, faults)?;
    }
    Ok(count)
}

/// Called when the tables are readable but their sum differs. Compares single entries with the
/// ledger to report the wrong ones.
fn locate_wrong_entries<R: TableEntryCheck>(
    view: &CollectionView,
    entry_check: &R,
    (sum, expected): (EntrySum, EntrySum),
    tables: &TableSet,
    faults: &mut Vec<Fault>,
) -> Result<()> {
    // The sum lacks the leaves of a lost object, and each entry would cost a request.
    if faults.iter().any(|fault| is_archive_object(&fault.file)) {
        return Ok(());
    }
    let faults_before = faults.len();
    let mut has_damaged_leaf = false;
    let mut is_sum_mismatch_explained = false;
    for table in tables.tables() {
        table.verify(&mut |entry| {
            if faults.len() - faults_before >= ENTRY_FAULTS_MAX
                || !entry_check.is_record_entry(&entry)
            {
                return Ok(());
            }
            match entry_check.matches_ledger(view, &entry, &mut is_sum_mismatch_explained) {
                // The check of the ledger reports damaged leaves.
                Err(error) if is_damage_error(&error) => has_damaged_leaf = true,
                Err(error) => return Err(error),
                Ok(true) => {}
                // The sequence number names the record. Its key would show data to callers that may only verify.
                Ok(false) => {
                    let path = table.path();
                    let detail = R::MISMATCH_MESSAGE.to_owned();
                    faults.push(Fault::in_file(view, path, Some(entry.seq), detail));
                }
            }
            Ok(())
        })?;
    }
    // The tables may have entries of damaged leaves, which the sum of the ledger lacks.
    is_sum_mismatch_explained |= has_damaged_leaf && faults_before > 0;
    if faults.len() == faults_before && !is_sum_mismatch_explained {
        let detail = entry_check.count_mismatch_message(sum.count, expected.count);
        faults.push(Fault::in_file(view, view.collection.dir.join(MANIFEST_NAME), None, detail));
    }
    Ok(())
}
