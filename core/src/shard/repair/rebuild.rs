//! Rebuilding everything that is derived from a ledger: tables, indexes and tiles. A repair opens the database without
//! using the existing ones, and `online_rebuild.rs` replaces damaged ones.
//!
//! Tables are rebuilt from one memtable after the other. [`TableSorter`] writes and merges them, so a rebuild needs the
//! same memory for any number of records. Its manifest is stored at the end, and the old tables are kept until then.
//! If a rebuild is interrupted, the next opening removes what it has written.
//!
//! Leaves that cannot be read are left out and reported. Their entries are taken from the old tables, and their
//! erasures from the old manifest.

use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{CollectionDescriptor, IndexState};
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Error, Result};
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::lsm::{
    MemTable, Table, TableFiles, TableManifest, TableMeta, TableOptions, TableSorter,
};
use crate::proof::{Erasures, LeafKind};
use crate::shard::Shard;
use crate::shard::derived_files::{DERIVED_KINDS, DerivedFiles, DerivedTables};
use crate::shard::environment::ShardEnv;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::load_collection::{BufferedKey, REBUILD_BATCH_ENTRIES, drain_into_memtable};
use crate::shard::open_collection::OpenCollection;
use crate::shard::recovery::ShardRecovery;
pub use crate::shard::repair::unreadable_leaves::LostLeaves;
use crate::shard::repair::unreadable_leaves::UnreadableLeaves;
use crate::shard::secondary_index::{IndexSink, SecondaryIndex, index_recovered_record};

/// The memtables may use `1 / MEMTABLE_MEMORY_DIVISOR` of the memtable memory before they become tables.
const MEMTABLE_MEMORY_DIVISOR: u64 = 2;
/// Merging the tables may use `1 / MERGE_MEMORY_DIVISOR` of the memory budget for its inputs. While a
/// database is opened, the cache and most other parts of the budget are unused.
const MERGE_MEMORY_DIVISOR: u64 = 8;
/// The least memory that a memtable needs for an entry.
const ENTRY_BYTES_MIN: u64 = 40;
/// Replaces both divisors while the database is in use.
const ONLINE_MEMORY_DIVISOR: u64 = 32;

/// Result of repairing one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct RepairedCollection {
    /// Name of the collection.
    pub name: String,
    /// Number of records read.
    pub records: u64,
    /// Number of rebuilt indexes.
    pub indexes: u64,
    /// Number of wrong bytes in the ledger that were corrected.
    pub corrected: u64,
    /// Damage of the ledger that could not be corrected: at most a thousand entries.
    pub lost: Vec<LostLeaves>,
}

/// Numbers new table files.
type TableNumberAllocator<'a> = &'a mut dyn FnMut() -> u32;

/// What to write as new tables.
pub(in crate::shard) struct RebuildSpec<'a> {
    /// The indexes of the collection.
    pub indexes: &'a [Arc<SecondaryIndex>],
    /// All records below this sequence number.
    pub end_seq: u64,
    /// Names the tables from which the entries of unreadable leaves are taken.
    pub old_manifest: &'a TableManifest,
    /// Ends the work early.
    pub cancel: &'a dyn Cancellation,
}

/// New tables of a collection and its indexes.
pub(in crate::shard) struct RebuiltTables {
    /// Names the tables. It is not stored yet.
    pub manifest: TableManifest,
    /// The report of the rebuild.
    pub repaired: RepairedCollection,
}

/// Memtables that are being filled, and the sorters that write their entries as tables.
struct TableRebuilder<'a> {
    env: &'a ShardEnv,
    collection: &'a OpenCollection,
    /// Maps keys to sequence numbers.
    primary: Arc<MemTable>,
    /// Keys, ranks and sequence numbers for `primary`. They are moved there together.
    buffered_keys: Vec<BufferedKey>,
    /// Each index with its memtable and the first sequence number to add.
    indexes: Vec<IndexSink>,
    /// Sorters of the collection's tables, then of the tables of each index.
    sorters: Vec<TableSorter>,
    allocate_table_number: TableNumberAllocator<'a>,
    /// The erasures in the leaves that were read.
    erasures: Erasures,
    /// The erasures of the old manifest and of the leaves after it. They are used if an erasure leaf is unreadable.
    fallback_erasures: Erasures,
    /// The sequence number up to which the tables of the old manifest have the leaves.
    old_watermark_seq: u64,
}

impl TableRebuilder<'_> {
    fn add_record(&mut self, leaf: &StoredLeaf, key: &Bytes) -> Result<()> {
        let rank = self.collection.table_entry_rank(leaf.revision.unwrap_or(1), leaf.seq);
        self.buffered_keys.push(BufferedKey { key: key.clone(), rank, seq: leaf.seq });
        if self.buffered_keys.len() == REBUILD_BATCH_ENTRIES {
            drain_into_memtable(&self.primary, &mut self.buffered_keys);
        }
        match &leaf.body_slot {
            LedgerBodySlot::Live { body, .. } => {
                index_recovered_record(&self.indexes, leaf.seq, body, leaf.actor.as_deref())
            }
            _ => Ok(()),
        }
    }

    /// Records an erasure, or a revision that follows an erased one.
    fn track_erasures(&mut self, leaf: &StoredLeaf) -> Result<()> {
        let fallback = (leaf.seq >= self.old_watermark_seq).then_some(&mut self.fallback_erasures);
        let erasure_sets = fallback.into_iter().chain([&mut self.erasures]);
        match (leaf.kind, leaf.prev_seq) {
            (LeafKind::Erasure, _) => {
                let erasure = self.collection.erasure_at(leaf.seq)?;
                erasure_sets.for_each(|erasures| erasures.add(leaf.seq, &erasure));
            }
            // A new revision of an erased record makes its key readable again.
            (LeafKind::Record, Some(prev_seq)) => {
                erasure_sets.for_each(|erasures| erasures.note_revision(prev_seq))
            }
            _ => {}
        }
        Ok(())
    }

    fn memtable_bytes(&self) -> u64 {
        let per_index = self.indexes.iter().map(|sink| sink.memtable.bytes());
        self.primary.bytes() + per_index.sum::<u64>()
    }

    /// Writes the memtables as tables, and merges earlier tables if there are too many.
    fn flush_memtables(&mut self) -> Result<()> {
        drain_into_memtable(&self.primary, &mut self.buffered_keys);
        let per_index = self.indexes.iter_mut().map(|sink| &mut sink.memtable);
        let memtables = std::iter::once(&mut self.primary).chain(per_index);
        for (memtable, sorter) in memtables.zip(&mut self.sorters) {
            if !memtable.is_empty() {
                let full_memtable = std::mem::take(memtable);
                sorter.add(full_memtable.entries(), self.allocate_table_number)?;
            }
        }
        // All memtables are free now, so a merge may use more memory.
        for sorter in &mut self.sorters {
            sorter.merge(self.allocate_table_number)?;
        }
        self.env.worker_health.record_progress();
        self.env.progress_signal.notify();
        Ok(())
    }

    /// Returns the tables of the collection and of each index.
    fn finish(mut self) -> Result<Vec<Vec<TableMeta>>> {
        self.flush_memtables()?;
        let options = &self.env.tuning.compaction;
        let mut tables = Vec::with_capacity(self.sorters.len());
        for sorter in self.sorters {
            tables.push(sorter.finish(options, self.allocate_table_number)?);
        }
        Ok(tables)
    }
}

impl ShardRecovery {
    /// Rebuilds tiles, tables and indexes of a collection, and deletes its optional files. Called while the collection
    /// is loaded, before its ledger is cut.
    pub(in crate::shard) fn rebuild_derived_files(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
    ) -> Result<()> {
        // Only optional kinds of files, such as columns and maps, have a queue for building in the background.
        let mut optional_kinds =
            DERIVED_KINDS.iter().filter(|kind| kind.build_queue(&shard.env).is_some());
        optional_kinds.try_for_each(|kind| kind.delete_all(shard, collection))?;
        // A restore has copied the tiles with the ledgers, so they need no rebuild.
        if shard.env.repair_scope != Some(RepairScope::Restored) {
            collection.ledger.repair_archived_segment_stubs()?;
            let mut tiles_result = collection.ledger.rebuild_tiles();
            while let Err(error) = &tiles_result
                && error.code() == Code::Corrupt
                && collection.ledger.try_repair_damage(error)?
            {
                tiles_result = collection.ledger.rebuild_tiles();
            }
            // The tree cannot be computed from a ledger with unreadable leaves. The old tiles contain their hashes.
            none_if_corrupt(tiles_result)?;
        }
        self.rebuild_tables(shard, collection, descriptor)
    }

    /// Rebuilds the tables of a collection and of its indexes while the database is opened. The caller removes the old
    /// tables, which the new manifest does not name.
    pub(in crate::shard) fn rebuild_tables(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
    ) -> Result<()> {
        let old_manifest =
            TableManifest::load(&shard.env.file_pool, &collection.dir, collection.id.0);
        let old_manifest = none_if_corrupt(old_manifest)?.flatten().unwrap_or_default();
        shard.sealer.ensure_durable_at_open(&shard.env, collection)?;
        let end_seq = collection.ledger.position().end_seq;
        if descriptor.status.is_data_deleted() {
            let manifest = TableManifest { watermark_seq: end_seq, ..TableManifest::default() };
            return collection.store_manifest(&shard.env, &manifest);
        }
        let maintained_indexes =
            descriptor.indexes.iter().filter(|index| index.accepts_new_entries());
        let indexes = maintained_indexes
            .map(|index_descriptor| {
                SecondaryIndex::new(&shard.env, collection, index_descriptor).map(Arc::new)
            })
            .collect::<Result<Vec<_>>>()?;
        let mut next_number = old_manifest
            .next_file_number
            .max(first_free_table_number(&shard.env, collection))
            .max(1);
        let mut allocate_table_number = || {
            next_number += 1;
            next_number - 1
        };
        let cancel = CancelFlag::default();
        let spec = RebuildSpec {
            indexes: &indexes,
            end_seq,
            old_manifest: &old_manifest,
            cancel: &cancel,
        };
        let rebuilt = self.write_all_tables(
            &shard.env,
            collection,
            descriptor,
            &spec,
            &mut allocate_table_number,
        )?;
        let manifest = TableManifest { next_file_number: next_number, ..rebuilt.manifest };
        collection.store_manifest(&shard.env, &manifest)?;
        self.record_repaired(rebuilt.repaired);
        shard
            .env
            .file_pool
            .damage_registry()
            .mark_repaired(|file| DerivedTables.owns_file(collection, file));
        Ok(())
    }

    /// Writes new tables of a collection and its indexes. Fails with `corrupt` if leaves are unreadable and the old
    /// tables do not have their entries either.
    pub(in crate::shard) fn write_all_tables(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
        spec: &RebuildSpec<'_>,
        allocate_table_number: TableNumberAllocator<'_>,
    ) -> Result<RebuiltTables> {
        let RebuildSpec { indexes, end_seq, old_manifest, cancel } = *spec;
        if let Some(index) = indexes.first() {
            collection.make_index_folder(env, index)?;
        }
        let is_building = |index: &SecondaryIndex| {
            let found =
                descriptor.indexes.iter().find(|index_descriptor| index_descriptor.id == index.id);
            found.is_some_and(|index_descriptor| index_descriptor.state == IndexState::Building)
        };
        let first_seqs: Vec<u64> = indexes
            .iter()
            .map(|index| if is_building(index) { index.backfill_end_seq } else { 0 })
            .collect();
        let mut rebuilder = self.begin_rebuild(
            env,
            collection,
            descriptor,
            indexes,
            &first_seqs,
            allocate_table_number,
        );
        rebuilder.fallback_erasures = Erasures::clone(&old_manifest.erasures);
        rebuilder.old_watermark_seq = old_manifest.watermark_seq;
        let mut unreadable = UnreadableLeaves::default();
        let record_count =
            self.scan_ledger(env, collection, &mut rebuilder, end_seq, &mut unreadable, cancel)?;
        match salvage_entries(env, collection, &mut rebuilder, old_manifest, &mut unreadable) {
            // A repair reports the lost records. Otherwise the collection must not seem to be complete.
            Err(error) if error.code() == Code::Corrupt && is_lossy_repair_allowed(env) => {}
            result => result?,
        }
        // An erasure must outlive its leaf. Otherwise backups would keep its documents.
        let has_lost_erasure = old_manifest.watermark_seq <= end_seq
            && old_manifest.erasures.leaves.iter().any(|it| unreadable.needs_entry(it.seq, true));
        let erasures = Arc::new(std::mem::take(if has_lost_erasure {
            &mut rebuilder.fallback_erasures
        } else {
            &mut rebuilder.erasures
        }));
        let mut table_lists = rebuilder.finish()?.into_iter();
        let mut manifest = TableManifest {
            watermark_seq: end_seq,
            next_file_number: 0,
            tables: table_lists.next().unwrap_or_default(),
            indexes: Vec::new(),
            erasures,
        };
        for ((index, first_seq), tables) in indexes.iter().zip(first_seqs).zip(table_lists) {
            let entry = manifest.index_tables_mut(index.id);
            // If the index is newer than the last flush, the builder adds the records in between.
            entry.built_end_seq =
                if first_seq == 0 { index.backfill_end_seq.min(end_seq) } else { 0 };
            entry.has_array_and_dotted_values = index.fields.has_nested_paths();
            entry.has_numbers_and_escaped_words = index.fields.word_fields().is_some();
            entry.tables = tables;
        }
        let repaired = RepairedCollection {
            name: descriptor.name.clone(),
            records: record_count,
            indexes: indexes.len() as u64,
            corrected: env.file_pool.damage_registry().corrections_in(&collection.dir),
            lost: unreadable.into_lost(),
        };
        Ok(RebuiltTables { manifest, repaired })
    }

    fn begin_rebuild<'a>(
        &self,
        env: &'a ShardEnv,
        collection: &'a OpenCollection,
        descriptor: &CollectionDescriptor,
        indexes: &[Arc<SecondaryIndex>],
        first_seqs: &[u64],
        allocate_table_number: TableNumberAllocator<'a>,
    ) -> TableRebuilder<'a> {
        let options = TableOptions {
            compression: descriptor.settings.compression,
            table_bytes_max: env.tuning.table_bytes_max,
            ..TableOptions::default()
        };
        let sorter = |files: &Arc<TableFiles>| {
            let divisor =
                if self.is_replaying() { MERGE_MEMORY_DIVISOR } else { ONLINE_MEMORY_DIVISOR };
            let merge_bytes_max = env.tuning.memory_bytes / divisor;
            TableSorter::new(files.clone(), env.cache.clone(), options.clone(), merge_bytes_max)
        };
        let files = std::iter::once(&collection.table_files)
            .chain(indexes.iter().map(|index| &index.files));
        let sinks = indexes.iter().zip(first_seqs).map(|(index, first_seq)| IndexSink {
            index: index.clone(),
            memtable: Arc::default(),
            first_seq: *first_seq,
        });
        TableRebuilder {
            env,
            collection,
            primary: Arc::default(),
            buffered_keys: Vec::with_capacity(REBUILD_BATCH_ENTRIES),
            indexes: sinks.collect(),
            sorters: files.map(sorter).collect(),
            allocate_table_number,
            erasures: Erasures::default(),
            fallback_erasures: Erasures::default(),
            old_watermark_seq: 0,
        }
    }

    /// Reads the ledger up to `end_seq` into memtables, and writes them as tables whenever they are full. Returns the
    /// number of records.
    fn scan_ledger(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        rebuilder: &mut TableRebuilder<'_>,
        end_seq: u64,
        unreadable: &mut UnreadableLeaves,
        cancel: &dyn Cancellation,
    ) -> Result<u64> {
        let divisor =
            if self.is_replaying() { MEMTABLE_MEMORY_DIVISOR } else { ONLINE_MEMORY_DIVISOR };
        let bytes_max = env.tuning.memtable_bytes_max() / divisor;
        let mut record_count = 0;
        // A repair reads the documents of collections without indexes too, because it lists those that are damaged.
        let with_documents = !rebuilder.indexes.is_empty() || is_lossy_repair_allowed(env);
        let mut leaves = collection.ledger.iter_with_optional_bodies(0, with_documents);
        let mut next_seq = 0;
        while let Some(leaf) = leaves.next() {
            let leaf = match leaf {
                Err(error) if error.code() == Code::Corrupt => {
                    if collection.ledger.try_repair_damage(&error)? {
                        leaves =
                            collection.ledger.iter_with_optional_bodies(next_seq, with_documents);
                        continue;
                    }
                    let skipped_seqs = leaves.skip_damage()?;
                    next_seq = skipped_seqs.end;
                    // If only the document is damaged, the key is known.
                    let record =
                        collection.ledger.read_leaf_without_body(skipped_seqs.start).ok().flatten();
                    if let Some(leaf) = &record
                        && let Some(key) =
                            leaf.key.as_ref().filter(|_| leaf.kind == LeafKind::Record)
                    {
                        record_count += 1;
                        rebuilder.add_record(leaf, key)?;
                    }
                    unreadable.add_range(skipped_seqs, record.as_ref(), error);
                    continue;
                }
                leaf => leaf?,
            };
            if leaf.seq >= end_seq {
                break;
            }
            next_seq = leaf.seq + 1;
            if leaf.kind == LeafKind::BlockHeader {
                cancel.check()?;
                if rebuilder.memtable_bytes() >= bytes_max {
                    rebuilder.flush_memtables()?;
                }
            }
            rebuilder.track_erasures(&leaf)?;
            if let (LeafKind::Record, Some(key)) = (leaf.kind, &leaf.key) {
                record_count += 1;
                rebuilder.add_record(&leaf, key)?;
            }
        }
        Ok(record_count)
    }
}

/// Whether a collection without a manifest has lost its tables. Otherwise no memtable was flushed yet, and all
/// records fit in memtables.
pub(in crate::shard) fn has_lost_tables(
    env: &ShardEnv,
    collection: &OpenCollection,
    descriptor: &CollectionDescriptor,
) -> bool {
    let index_count =
        descriptor.indexes.iter().filter(|index| index.accepts_new_entries()).count() as u64;
    let entry_count = collection.ledger.position().record_count.saturating_mul(1 + index_count);
    !env.read_only
        && !descriptor.status.is_data_deleted()
        && entry_count.saturating_mul(ENTRY_BYTES_MIN) > env.tuning.memtable_bytes_max()
}

/// Whether the user has asked for a repair, which keeps what is readable.
pub(in crate::shard) fn is_lossy_repair_allowed(env: &ShardEnv) -> bool {
    matches!(env.repair_scope, Some(RepairScope::All | RepairScope::Named(_)))
}

/// Adds the entries of unreadable leaves from the tables that `old_manifest` names. Fails with `corrupt` if these do
/// not have all of them.
fn salvage_entries(
    env: &ShardEnv,
    collection: &OpenCollection,
    rebuilder: &mut TableRebuilder<'_>,
    old_manifest: &TableManifest,
    unreadable: &mut UnreadableLeaves,
) -> Result<()> {
    let Some(first_error) = unreadable.first_error() else { return Ok(()) };
    let needed_end_seq = unreadable.missing_entries_end_seq(!rebuilder.indexes.is_empty());
    if needed_end_seq == 0 {
        return Ok(());
    }
    let mut is_complete = needed_end_seq <= old_manifest.watermark_seq;
    let mut copy_entries =
        |files: &Arc<TableFiles>, tables: &[TableMeta], memtable: &MemTable, is_index| {
            for meta in tables {
                let table = Table::new(files, &env.cache, meta.clone());
                let copy_result = table.verify(&mut |entry| {
                    if unreadable.needs_entry(entry.seq, is_index) {
                        memtable.insert(entry.key, entry.rank, entry.seq);
                        if !is_index {
                            unreadable.add_key(entry.seq, entry.key);
                        }
                    }
                    Ok(())
                });
                is_complete &= none_if_corrupt(copy_result)?.is_some();
            }
            Ok::<(), Error>(())
        };
    copy_entries(&collection.table_files, &old_manifest.tables, &rebuilder.primary, false)?;
    for IndexSink { index, memtable, .. } in &rebuilder.indexes {
        copy_entries(&index.files, &old_manifest.index_tables(index.id).tables, memtable, true)?;
    }
    match is_complete {
        true => Ok(()),
        false => {
            let note = "the tables do not contain the keys of the damaged records either";
            Err(first_error.note(note))
        }
    }
}

/// Returns a number that no table file in the collection's folder has, and no greater one either.
fn first_free_table_number(env: &ShardEnv, collection: &OpenCollection) -> u32 {
    let vfs = &env.host.vfs;
    let primary_numbers = vfs.list(&collection.dir).unwrap_or_default();
    let primary =
        primary_numbers.iter().filter_map(|entry| collection.table_files.parse_number(&entry.name));
    let index_files = vfs.list(&collection.dir.join("indexes")).unwrap_or_default();
    let index_numbers = index_files
        .iter()
        .filter_map(|entry| TableFiles::parse_index_table_number(entry.name.as_ref()));
    primary.chain(index_numbers).max().map_or(1, |last| last.saturating_add(1))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
