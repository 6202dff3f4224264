//! Loads a collection from disk. The restart point names the durable end of the ledger. The manifest names the tables,
//! and the sequence number up to which they contain records. The memtables are rebuilt from the leaves after this
//! number.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{CollectionDescriptor, CollectionId, IndexDescriptor};
use crate::disk::DirEntry;
use crate::disk::damage::none_if_corrupt;
use crate::disk::if_exists::if_exists;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::atomic::Ordering;
use crate::ledger::{LedgerBodySlot, LedgerPosition, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::words::WordFields;
use crate::shard::derived_files::{DerivedFiles, DerivedTables};
use crate::shard::environment::ShardEnv;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::open_collection::OpenCollection;
use crate::shard::recovery::ShardRecovery;
use crate::shard::repair::rebuild::{RepairedCollection, has_lost_tables, is_lossy_repair_allowed};
use crate::shard::secondary_index::{IndexSink, SecondaryIndex, index_recovered_record};
use crate::shard::{Shard, columns, pending_records};

use crate::lsm::{MemTable, TableFiles, TableManifest, TableSet};

/// Number of entries that a rebuilt memtable gets at once. Large batches are faster than single entries.
pub(super) const REBUILD_BATCH_ENTRIES: usize = 4096;

impl ShardRecovery {
    /// Returns the end of a ledger whose durable end is `durable_end`. If the last writer has closed its log without
    /// syncing the ledger, this includes the blocks after `durable_end` that are complete. Otherwise the log restores
    /// them.
    pub(super) fn end_of_ledger(
        &self,
        env: &ShardEnv,
        id: CollectionId,
        descriptor: &CollectionDescriptor,
        durable_end: LedgerPosition,
    ) -> Result<LedgerPosition> {
        if !env.has_unsynced_ledgers || !self.is_replaying() {
            return Ok(durable_end);
        }
        let collection = OpenCollection::new(env, id, &descriptor.settings, durable_end);
        // The log restores the blocks that cannot be read, and the damage concerns only this collection.
        let extended = none_if_corrupt(collection.ledger.extend_from_disk())?;
        Ok(extended.map_or(durable_end, |_| collection.ledger.position()))
    }

    /// Loads a collection. If one of its files is damaged, a writer first corrects or rebuilds this file. If that is
    /// not possible, the collection is loaded as far as it can be read, and it accepts no writes. All others are
    /// unaffected. The system collection lists the others, so its damage is returned as an error.
    pub(super) fn load_collection(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
    ) -> Result<()> {
        let needs_repair =
            shard.env.repair_scope.as_ref().is_some_and(|scope| scope.covers(descriptor));
        if needs_repair
            && collection.ledger.position().end_seq > 0
            && !has_copied_tables(&shard.env, collection)?
        {
            // If documents of a copied database are damaged, their keys are recovered below.
            match self.rebuild_derived_files(shard, collection, descriptor) {
                Err(error) if error.code() == Code::Corrupt => {
                    self.record_repaired(RepairedCollection::for_unreadable_ledger(
                        collection, descriptor, &error,
                    ));
                }
                rebuild_result => rebuild_result?,
            }
        }
        // Repair each damaged file once, and load again.
        let mut repaired_files = BTreeSet::new();
        let error = loop {
            let error = match self.load_files(shard, collection, descriptor, false) {
                Err(error) if error.code() == Code::Corrupt => error,
                result => return result,
            };
            shard.env.file_pool.damage_registry().report(&error);
            let is_first_attempt =
                repaired_files.insert(error.file_and_offset().map(|(file, _)| file.to_owned()));
            if shard.env.read_only
                || !is_first_attempt
                || !self.repair_file(shard, collection, descriptor, &error)?
            {
                break error;
            }
        };
        if collection.id == shard.env.system_collection_id
            || is_ledger_behind_tables(&shard.env, collection)
        {
            return Err(error);
        }
        // The repair has failed, so load the records that are still readable.
        match self.load_files(shard, collection, descriptor, true) {
            Err(error) if error.code() == Code::Corrupt => {
                collection
                    .tables
                    .store(Arc::new(TableSet::default().with_memtable(Arc::default())));
                collection.indexes.store(Arc::default());
                collection.mark_keys_lost(error);
                Ok(())
            }
            result => result,
        }
    }

    /// Corrects or rebuilds the damaged file that `error` names. Returns false if that is not possible.
    fn repair_file(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
        error: &Error,
    ) -> Result<bool> {
        let Some((file, _)) = error.file_and_offset() else { return Ok(false) };
        match DerivedTables.owns_file(collection, file) {
            true if is_ledger_behind_tables(&shard.env, collection) => Ok(false),
            true => {
                Ok(none_if_corrupt(self.rebuild_tables(shard, collection, descriptor))?.is_some())
            }
            false => collection.ledger.try_repair_damage(error),
        }
    }

    /// Cuts the ledger at its durable end, opens the tables and rebuilds the memtables. In a read-only database, the
    /// ledger is not cut but read to its current end. Fails with `corrupt` if anything is damaged, unless
    /// `should_skip_damage` is set and the damage affects only some records.
    fn load_files(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
        should_skip_damage: bool,
    ) -> Result<()> {
        // Read the manifest before the ledger. If another process is writing, the ledger then contains at least the
        // records that the manifest covers.
        let mut manifest =
            match TableManifest::load(&shard.env.file_pool, &collection.dir, collection.id.0) {
                // All keys are read from the ledger.
                Err(error) if should_skip_damage && error.code() == Code::Corrupt => None,
                manifest => manifest?,
            };
        // If leaves are damaged, a rebuild fails. Then the keys are recovered below, with more memory.
        if manifest.is_none()
            && !should_skip_damage
            && has_lost_tables(&shard.env, collection, descriptor)
        {
            self.rebuild_tables(shard, collection, descriptor)?;
            manifest = TableManifest::load(&shard.env.file_pool, &collection.dir, collection.id.0)?;
        }
        let mut manifest = manifest.unwrap_or_default();
        if !should_skip_damage && !shard.env.read_only && has_outdated_index(descriptor, &manifest)
        {
            manifest = self.rebuild_outdated_indexes(shard, collection, descriptor, manifest)?;
        }
        // Find the end of the ledger. An emptied collection needs no tables.
        let dir_entries = if shard.env.read_only {
            read_appended_blocks(&shard.env, collection).map(|()| Vec::new())?
        } else {
            truncate_ledger(&shard.env, collection)?
        };
        let manifest = remove_dropped_indexes(&shard.env, collection, descriptor, manifest)?;
        if descriptor.status.is_data_deleted() {
            remove_orphans(&shard.env, collection, &manifest, &dir_entries)?;
            collection.lsm_state.lock().manifest = manifest;
            return Ok(());
        }
        check_watermark(collection, &manifest)?;
        // A repair can meet files from before an erasure, so it repeats all removals.
        let is_being_repaired = is_lossy_repair_allowed(&shard.env)
            && shard.env.repair_scope.as_ref().is_some_and(|scope| scope.covers(descriptor));
        let first_unremoved_erasure_seq =
            if is_being_repaired { 0 } else { self.first_unremoved_erasure_seq(collection.id) };
        collection.load_erasures(manifest.erasures.clone(), first_unremoved_erasure_seq)?;
        // Rebuild the memtables from the leaves after the watermark, and count their memory.
        load_indexes(&shard.env, collection, descriptor, &manifest)?;
        let memtable = Arc::new(MemTable::new());
        let record_count = rebuild_memtables(
            collection,
            first_unremoved_erasure_seq,
            &memtable,
            manifest.watermark_seq,
            should_skip_damage,
        )?;
        let tables = TableSet::open(&collection.table_files, &shard.env.cache, &manifest.tables)?;
        if record_count > 0 {
            let index_bytes =
                collection.indexes.load().iter().map(|index| index.memtable_bytes()).sum();
            collection
                .charge_memtable(&shard.env, u64::saturating_add(memtable.bytes(), index_bytes));
            let now_us = shard.env.host.clock.monotonic_us();
            collection.memtable_first_write_us.store(now_us.max(1), Ordering::Relaxed);
        }
        // Delete the files that the manifest does not name, and publish the tables.
        if collection.lost_keys_error.get().is_none() {
            // Otherwise the files may help a later repair.
            remove_orphans(&shard.env, collection, &manifest, &dir_entries)?;
        }
        collection.tables.store(Arc::new(tables.with_memtable(memtable)));
        collection.update_level0_backlog(&collection.flush_queue.lock());
        collection.lsm_state.lock().manifest = manifest;
        shard.table_workers.queue_compaction(collection.id);
        Ok(())
    }

    /// Rebuilds the tables of a collection with an outdated index. Returns the manifest to use. The new one replaces
    /// the old one at the end, so a crash leaves the old tables.
    fn rebuild_outdated_indexes(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
        old_manifest: TableManifest,
    ) -> Result<TableManifest> {
        // New tables would hide that records are missing.
        check_watermark(collection, &old_manifest)?;
        match self.rebuild_tables(shard, collection, descriptor) {
            // The collection works without the index, and the next opening tries again.
            Err(error) if error.code() == Code::StorageFull => {}
            Err(error) if error.code() == Code::Corrupt => {
                shard.env.file_pool.damage_registry().report(&error)
            }
            result => result?,
        }
        Ok(TableManifest::load(&shard.env.file_pool, &collection.dir, collection.id.0)?
            .unwrap_or(old_manifest))
    }

    /// Creates an index that a log entry adds. While the log is replayed, the manifest may already contain its tables.
    /// Some of its records may already be in the ledger. Replay skips these records, so they are added to the index
    /// here.
    pub(super) fn open_index(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        index_descriptor: &IndexDescriptor,
    ) -> Result<Arc<SecondaryIndex>> {
        let index = SecondaryIndex::new(env, collection, index_descriptor)?;
        if !self.is_replaying() && !env.read_only {
            return Ok(Arc::new(index));
        }
        let (stored_index, watermark_seq) = {
            let lsm_state = collection.lsm_state.lock();
            // Without an entry in the manifest, all records are indexed again.
            let is_stored =
                lsm_state.manifest.indexes.iter().any(|stored| stored.id == index_descriptor.id);
            let is_outdated = is_stored && is_index_outdated(index_descriptor, &lsm_state.manifest);
            index.is_outdated.store(is_outdated, Ordering::Release);
            (lsm_state.manifest.index_tables(index_descriptor.id), lsm_state.manifest.watermark_seq)
        };
        let index = Arc::new(index);
        let memtable = Arc::new(MemTable::new());
        // If the manifest has no tables for this index, no flush has written entries of it, and the watermark does not
        // apply.
        // Records from `backfill_end_seq` on are indexed when they are written. The index builder adds the earlier
        // ones, and `backfilled_end_seq` is how far it has come.
        let from_seq = if stored_index.tables.is_empty() {
            index_descriptor.backfill_end_seq
        } else {
            index_descriptor.backfill_end_seq.max(watermark_seq)
        };
        let sinks =
            [IndexSink { index: index.clone(), memtable: memtable.clone(), first_seq: from_seq }];
        let index_leaf = |leaf: &StoredLeaf| match (leaf.kind, &leaf.body_slot) {
            (LeafKind::Record, LedgerBodySlot::Live { body, .. }) => {
                index_recovered_record(&sinks, leaf.seq, body, leaf.actor.as_deref())
            }
            _ => Ok(()),
        };
        let scan_result = collection.ledger.iter(from_seq).try_for_each(|leaf| index_leaf(&leaf?));
        index.is_damaged.store(none_if_corrupt(scan_result)?.is_none(), Ordering::Release);
        for part in collection.pending.parts_from(from_seq) {
            for leaf in pending_records::stored_leaves(&part).filter(|leaf| leaf.seq >= from_seq) {
                index_leaf(&leaf)?;
            }
        }
        let tables = TableSet::open(&index.files, &env.cache, &stored_index.tables)?;
        index.tables.store(Arc::new(tables.with_memtable(memtable)));
        index.backfilled_end_seq.store(stored_index.built_end_seq, Ordering::Release);
        Ok(index)
    }
}

/// Whether a collection was copied with its tables, because new ones would need all of its archive.
fn has_copied_tables(env: &ShardEnv, collection: &OpenCollection) -> Result<bool> {
    let is_copied = env.repair_scope == Some(RepairScope::Restored);
    Ok(is_copied
        && collection.ledger.archived_end_seq()? > 0
        && TableManifest::load(&env.file_pool, &collection.dir, collection.id.0)
            .is_ok_and(|manifest| manifest.is_some()))
}

/// An entry that waits to be added to a rebuilt primary memtable.
pub(super) struct BufferedKey {
    pub key: Bytes,
    /// Orders the entries of one key: the revision, or the sequence number if the keys are personal.
    pub rank: u64,
    pub seq: u64,
}

/// Moves `entries` to a memtable.
pub(super) fn drain_into_memtable(memtable: &MemTable, entries: &mut Vec<BufferedKey>) {
    let memtable_entries = entries.iter().map(|entry| (&entry.key[..], entry.rank, entry.seq));
    memtable.insert_all(entries.len(), memtable_entries);
    entries.clear();
}

/// Whether an index can lack words, or values at a nested path, because an earlier version has indexed some of its
/// records. In a sparse index such records may have no entries, so the index may have no tables.
fn is_index_outdated(index: &IndexDescriptor, manifest: &TableManifest) -> bool {
    let has_changed_encoding =
        |field: &String| field.contains(['.', '\\']) || WordFields::is_word_field(field);
    index.fields.iter().any(has_changed_encoding)
        && match manifest.indexes.iter().find(|stored| stored.id == index.id) {
            Some(stored) => {
                !stored.has_array_and_dotted_values && !stored.has_numbers_and_escaped_words
            }
            None => index.backfill_end_seq < manifest.watermark_seq,
        }
}

/// Whether a collection has an outdated index.
fn has_outdated_index(descriptor: &CollectionDescriptor, manifest: &TableManifest) -> bool {
    let mut maintained_indexes =
        descriptor.indexes.iter().filter(|index| index.accepts_new_entries());
    !descriptor.status.is_data_deleted()
        && maintained_indexes.any(|index| is_index_outdated(index, manifest))
}

/// Fails if the manifest covers records that are not in the ledger.
fn check_watermark(collection: &OpenCollection, manifest: &TableManifest) -> Result<()> {
    let end_seq = collection.ledger.position().end_seq;
    let built_seq = manifest.indexes.iter().map(|index| index.built_end_seq).max().unwrap_or(0);
    let covered_seq = manifest.watermark_seq.max(built_seq);
    if covered_seq > end_seq {
        let path = collection.dir.join("MANIFEST");
        let detail =
            format!("the manifest covers leaf {covered_seq}, but the ledger ends at {end_seq}");
        Err(Error::corrupt(&path, 0, detail))
    } else {
        Ok(())
    }
}

/// Whether the tables contain records that are not in the ledger. Then the restart point or the ledger is an old
/// copy. New tables would hide that records are missing.
fn is_ledger_behind_tables(env: &ShardEnv, collection: &OpenCollection) -> bool {
    let manifest = TableManifest::load(&env.file_pool, &collection.dir, collection.id.0);
    manifest.is_ok_and(|manifest| {
        manifest.is_some_and(|manifest| check_watermark(collection, &manifest).is_err())
    })
}

/// Removes indexes that are no longer maintained from the manifest. They are still there if a crash came after the
/// index was dropped and before its tables were removed.
fn remove_dropped_indexes(
    env: &ShardEnv,
    collection: &OpenCollection,
    descriptor: &CollectionDescriptor,
    mut manifest: TableManifest,
) -> Result<TableManifest> {
    let original_count = manifest.indexes.len();
    // Keep indexes that are newer than the descriptor. Replaying the log will create them.
    manifest.indexes.retain(|index_tables| {
        index_tables.id > descriptor.next_index_id
            || descriptor
                .indexes
                .iter()
                .any(|index| index.id == index_tables.id && index.accepts_new_entries())
    });
    if manifest.indexes.len() < original_count && !env.read_only {
        collection.store_manifest(env, &manifest)?;
    }
    Ok(manifest)
}

fn load_indexes(
    env: &ShardEnv,
    collection: &OpenCollection,
    descriptor: &CollectionDescriptor,
    manifest: &TableManifest,
) -> Result<()> {
    let mut indexes = Vec::new();
    for index_descriptor in descriptor.indexes.iter().filter(|index| index.accepts_new_entries()) {
        let index = SecondaryIndex::new(env, collection, index_descriptor)?;
        let stored = manifest.index_tables(index_descriptor.id);
        let tables = TableSet::open(&index.files, &env.cache, &stored.tables)?;
        index.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        index.backfilled_end_seq.store(stored.built_end_seq, Ordering::Release);
        index.is_outdated.store(is_index_outdated(index_descriptor, manifest), Ordering::Release);
        indexes.push(Arc::new(index));
    }
    collection.indexes.store(Arc::new(indexes));
    Ok(())
}

/// Fills the memtables with the records that the ledger contains from `watermark_seq` on. Returns the number of
/// records. If `should_skip_damage` is set, leaves out what is damaged: the entries of a damaged document in the indexes,
/// which are marked as damaged, and damaged keys.
fn rebuild_memtables(
    collection: &OpenCollection,
    first_unremoved_erasure_seq: u64,
    memtable: &MemTable,
    watermark_seq: u64,
    should_skip_damage: bool,
) -> Result<u64> {
    let indexes: Vec<IndexSink> =
        collection.indexes.load().iter().map(IndexSink::for_active_memtable).collect();
    let mut record_count = 0;
    let mut entries = Vec::new();
    let mut leaves =
        collection.ledger.iter_with_optional_bodies(watermark_seq, !indexes.is_empty());
    while let Some(leaf) = leaves.next() {
        let leaf = match leaf {
            Err(error) if should_skip_damage && error.code() == Code::Corrupt => {
                let damaged_seqs = leaves.skip_damage()?;
                indexes
                    .iter()
                    .for_each(|sink| sink.index.is_damaged.store(true, Ordering::Release));
                // If only the document is damaged, the key is known.
                match collection.ledger.read_leaf_without_body(damaged_seqs.start) {
                    Ok(Some(leaf)) => leaf,
                    _ => {
                        collection.mark_keys_lost(error);
                        continue;
                    }
                }
            }
            leaf => leaf?,
        };
        collection.apply_loaded_leaf(&leaf, first_unremoved_erasure_seq)?;
        if let (LeafKind::Record, Some(key)) = (leaf.kind, &leaf.key) {
            let rank = collection.table_entry_rank(leaf.revision.unwrap_or(1), leaf.seq);
            entries.push(BufferedKey { key: key.clone(), rank, seq: leaf.seq });
            record_count += 1;
        }
        if entries.len() == REBUILD_BATCH_ENTRIES {
            drain_into_memtable(memtable, &mut entries);
        }
        if let (LeafKind::Record, LedgerBodySlot::Live { body, .. }) = (leaf.kind, &leaf.body_slot)
        {
            index_recovered_record(&indexes, leaf.seq, body, leaf.actor.as_deref())?;
        }
    }
    drain_into_memtable(memtable, &mut entries);
    Ok(record_count)
}

/// Cuts the ledger at its durable end. Returns the entries of the collection's folder.
fn truncate_ledger(env: &ShardEnv, collection: &OpenCollection) -> Result<Vec<DirEntry>> {
    let entries = if_exists(env.host.vfs.list(&collection.dir)).during("list", &collection.dir)?;
    let Some(entries) = entries else {
        return match collection.ledger.position().end_seq {
            0 => Ok(Vec::new()),
            _ => Err(Error::corrupt(&collection.dir, 0, "the collection's folder is missing")),
        };
    };
    collection.has_folder.store(true, Ordering::Relaxed);
    if entries.iter().any(|entry| entry.is_dir && entry.name == columns::COLUMNS_FOLDER) {
        collection.columns.mark_folder_exists();
    }
    collection.ledger.truncate_with_listing(&entries, env.was_closed_cleanly)?;
    Ok(entries)
}

/// For a read-only database: reads blocks after the restart point, which another process has appended.
fn read_appended_blocks(env: &ShardEnv, collection: &OpenCollection) -> Result<()> {
    if env.has_external_writer {
        collection.ledger.extend_from_disk()?;
        let position = collection.ledger.position();
        let mut progress = collection.progress.lock();
        progress.next_seq = position.end_seq;
        progress.first_unsealed_seq = position.end_seq;
        progress.key_count = position.key_count;
        progress.record_count = position.record_count;
        progress.body_bytes = position.body_bytes;
    }
    Ok(())
}

/// Removes table files that are not in the manifest. A crash may leave them between writing the files and storing
/// the manifest. `entries` are those of the folder, or none if the database is read-only.
fn remove_orphans(
    env: &ShardEnv,
    collection: &OpenCollection,
    manifest: &TableManifest,
    entries: &[DirEntry],
) -> Result<()> {
    let live_tables = manifest.tables.iter().map(|meta| meta.number).collect();
    collection.table_files.remove_unlisted(&live_tables, entries)?;
    if entries.iter().any(|entry| entry.is_dir && entry.name == "indexes") {
        remove_index_orphans(env, collection, manifest)
    } else {
        Ok(())
    }
}

/// Removes index files that are not in the manifest, including those of dropped indexes.
fn remove_index_orphans(
    env: &ShardEnv,
    collection: &OpenCollection,
    manifest: &TableManifest,
) -> Result<()> {
    let dir = collection.dir.join("indexes");
    let entries = env.host.vfs.list(&dir).during("list", &dir)?;
    collection.has_index_folder.store(true, Ordering::Relaxed);
    let tables = manifest.indexes.iter().flat_map(|index| &index.tables);
    let live_tables: BTreeSet<u32> = tables.map(|meta| meta.number).collect();
    let mut index_paths = entries.iter().map(|entry| dir.join(&entry.name)).peekable();
    if index_paths.peek().is_some() {
        // The rename that put this manifest in place may not be durable yet.
        env.host.vfs.sync_dir(&collection.dir).during("sync folder", &collection.dir)?;
    }
    for path in index_paths {
        if TableFiles::parse_index_table_number(&path)
            .is_none_or(|number| live_tables.contains(&number))
        {
            continue;
        }
        env.file_pool.evict(&path);
        env.host.vfs.unlink(&path).during("remove", &path)?;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
