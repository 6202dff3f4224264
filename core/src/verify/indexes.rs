//! Compares secondary indexes with the ledger: each index must hold exactly the entries that a
//! rebuild would produce. `tables.rs` compares them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use crate::document::Document;
use crate::error::Result;
use crate::host::parallel::Workers;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::lsm::{EntryRef, TableManifest, TableSet};
use crate::proof::{Erasures, LeafKind};
use crate::shard::derived_files::check_in_chunks;
use crate::shard::secondary_index::{SecondaryIndex, index_keys_of_record};
use crate::shard::state::CollectionView;
use crate::verify::Fault;
use crate::verify::tables::{self, EntrySum, TableEntryCheck};

/// One index and the expected sum over its entries.
pub(crate) struct IndexCheck {
    index: Arc<SecondaryIndex>,
    index_tables: Arc<TableSet>,
    built_end_seq: u64,
    /// The records below this sequence number are flushed to tables.
    watermark_seq: u64,
    expected_sum: EntrySum,
    is_sum_unknown: bool,
    /// The erased records. Their entries may still be in tables.
    erasures: Arc<Erasures>,
}

/// Creates the checks for a collection's indexes. The caller must prevent changes of the manifest
/// meanwhile. A state that is older than the files (`is_behind_files`) can still have an index whose
/// tables were dropped.
pub(crate) fn begin_checks(
    view: &CollectionView,
    manifest: &TableManifest,
    is_behind_files: bool,
) -> Vec<IndexCheck> {
    let indexes = view.collection.indexes.load();
    let is_stored =
        |index: &SecondaryIndex| manifest.indexes.iter().any(|stored| stored.id == index.id);
    let new_check = |index: &Arc<SecondaryIndex>| IndexCheck {
        index: index.clone(),
        index_tables: index.tables.load_full(),
        built_end_seq: manifest.index_tables(index.id).built_end_seq,
        watermark_seq: manifest.watermark_seq,
        expected_sum: EntrySum::default(),
        // An outdated index has other keys. No query uses it, and it is rebuilt from the ledger.
        is_sum_unknown: index.is_outdated() || is_behind_files && !is_stored(index),
        erasures: view.collection.erasures.load_full(),
    };
    indexes.iter().map(new_check).collect()
}

/// The entries that some leaves have in an index.
#[derive(Clone, Copy, Default)]
struct ExpectedEntries {
    sum: EntrySum,
    /// Whether the entries of a leaf are unknown, so that the sums cannot be compared.
    are_unknown: bool,
}

/// Adds the index entries of leaves to the expected sums.
pub(crate) fn add_leaves(
    checks: &mut [IndexCheck],
    leaves: &[StoredLeaf],
    workers: &Workers,
) -> Result<()> {
    if checks.is_empty() {
        return Ok(());
    }
    let sum_chunk = |leaves: &[StoredLeaf]| {
        let mut sums = vec![ExpectedEntries::default(); checks.len()];
        leaves.iter().for_each(|leaf| add_leaf(checks, leaf, &mut sums));
        sums
    };
    for chunk_sums in check_in_chunks(leaves, workers, sum_chunk)? {
        for (check, entries) in checks.iter_mut().zip(chunk_sums) {
            check.expected_sum.merge(entries.sum);
            check.is_sum_unknown |= entries.are_unknown;
        }
    }
    Ok(())
}

/// Adds the entries of a leaf to `sums`, which has one element for each of `checks`.
fn add_leaf(checks: &[IndexCheck], leaf: &StoredLeaf, sums: &mut [ExpectedEntries]) {
    if leaf.kind != LeafKind::Record {
        return;
    }
    let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else {
        // The lost document is already reported as a fault.
        let is_lost = matches!(leaf.body_slot, LedgerBodySlot::Skipped);
        sums.iter_mut().for_each(|entries| entries.are_unknown |= is_lost);
        return;
    };
    let document = Document::from_trusted(body.clone());
    for (check, entries) in checks.iter().zip(sums).filter(|(check, _)| check.covers(leaf.seq)) {
        match index_keys_of_record(
            std::slice::from_ref(&check.index),
            leaf.seq,
            &document,
            leaf.actor.as_deref(),
        ) {
            Ok(keys) => {
                for key in keys.iter().flat_map(|(_, keys)| &keys.keys) {
                    entries.sum.add(key, leaf.seq, leaf.seq);
                }
            }
            // A record without valid index keys is refused when it is written, or it makes building
            // the index fail.
            Err(_) => entries.are_unknown = true,
        }
    }
}

impl IndexCheck {
    /// Whether the tables must hold the entries of the record at `seq`.
    fn covers(&self, seq: u64) -> bool {
        let is_in_tables = if seq < self.index.backfill_end_seq {
            seq < self.built_end_seq
        } else {
            seq < self.watermark_seq
        };
        is_in_tables && !self.erasures.contains(seq)
    }

    /// Reads every table and compares the entries of records from `from_seq` on. Returns the number
    /// of all entries.
    pub(crate) fn finish(
        self,
        view: &CollectionView,
        from_seq: u64,
        workers: &Workers,
        faults: &mut Vec<Fault>,
    ) -> Result<u64> {
        let expected = (!self.is_sum_unknown).then_some(self.expected_sum);
        tables::compare_with_ledger(
            view,
            &self,
            expected,
            from_seq,
            &self.index_tables,
            workers,
            faults,
        )
    }
}

impl TableEntryCheck for IndexCheck {
    const MISMATCH_MESSAGE: &'static str = "an entry of the index does not match its record";

    fn count_mismatch_message(&self, actual: u64, expected: u64) -> String {
        format!(
            "index {:?} has {actual} entries, but the records below its watermark give {expected}",
            self.index.name
        )
    }

    fn is_record_entry(&self, entry: &EntryRef<'_>) -> bool {
        !SecondaryIndex::is_array_marker(entry.key)
    }

    fn is_erased(&self, seq: u64) -> bool {
        self.erasures.contains(seq)
    }

    fn matches_ledger(
        &self,
        view: &CollectionView,
        entry: &EntryRef<'_>,
        is_sum_mismatch_explained: &mut bool,
    ) -> Result<bool> {
        if view.collection.is_erased(entry.seq) {
            *is_sum_mismatch_explained |= !self.is_erased(entry.seq);
            return Ok(true);
        }
        let leaf = view.collection.ledger.read(entry.seq)?;
        let Some(StoredLeaf { body_slot: LedgerBodySlot::Live { body, .. }, actor, .. }) = leaf
        else {
            return Ok(false);
        };
        // A record without valid keys has no entries.
        let index_keys = index_keys_of_record(
            std::slice::from_ref(&self.index),
            entry.seq,
            &Document::from_trusted(body),
            actor.as_deref(),
        );
        let has_key = index_keys.is_ok_and(|index_keys| {
            index_keys.iter().flat_map(|(_, keys)| &keys.keys).any(|key| key == entry.key)
        });
        Ok(has_key && entry.rank == entry.seq)
    }
}

/// Files in the index folder that the manifest does not name.
pub(crate) fn orphan_files(
    view: &CollectionView,
    manifest: &TableManifest,
    names: impl Iterator<Item = String>,
) -> Vec<PathBuf> {
    let dir = view.collection.dir.join("indexes");
    let mut live_paths = BTreeSet::new();
    for index in view.collection.indexes.load().iter() {
        let tables = manifest.index_tables(index.id).tables;
        live_paths.extend(tables.iter().map(|meta| index.files.path(meta.number)));
    }
    names.map(|name| dir.join(name)).filter(|path| !live_paths.contains(path)).collect()
}
