//! Loads a collection from disk. The restart point names the durable end of the ledger. The manifest names the tables,
//! and the sequence number up to which they contain records. The memtables are rebuilt from the leaves after this
//! number.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{CollectionId, Descriptor, IndexDescriptor};
use crate::disk::DirEntry;
use crate::disk::damage::unless_corrupt;
use crate::disk::if_exists::if_exists;
use crate::error::{Code, Error, Result, Storage};
use crate::host::sync::atomic::Ordering;
use crate::ledger::{BodySlot, LedgerPosition, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::words::WordFields;
use crate::shard::derived::{DerivedFiles, DerivedTables};
use crate::shard::environment::ShardEnv;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::open_collection::OpenCollection;
use crate::shard::recovery::ShardRecovery;
use crate::shard::repair::rebuild::{RepairedCollection, accepts_losses, has_lost_tables};
use crate::shard::secondary_index::{IndexSink, SecondaryIndex, index_recovered_record};
use crate::shard::{Shard, columns, pending_records};

use crate::lsm::{MemTable, TableFiles, TableManifest, TableSet};

/// Number of entries that a rebuilt memtable gets at once. Large batches are faster than single entries.
pub(super) const REBUILD_BATCH_ENTRIES: usize = 4096;

impl ShardRecovery {
    /// Returns the end of a ledger whose durable end is `durable`. If the last writer has closed its log without
    /// syncing the ledger, this includes the blocks after `durable` that are complete. Otherwise the log restores
    /// them.
    pub(super) fn end_of_ledger(
        &self,
        env: &ShardEnv,
        id: CollectionId,
        descriptor: &Descriptor,
        durable: LedgerPosition,
    ) -> Result<LedgerPosition> {
        if !env.has_unsynced_ledgers || !self.is_running() {
            return Ok(durable);
        }
        let collection = OpenCollection::new(env, id, &descriptor.settings, durable);
        // The log restores the blocks that cannot be read, and the damage concerns only this collection.
        let extended = unless_corrupt(collection.ledger.extend_from_disk())?;
        Ok(extended.map_or(durable, |_| collection.ledger.position()))
    }

    /// Loads a collection. If one of its files is damaged, a writer first corrects or rebuilds this file. If that is
    /// not possible, the collection is loaded as far as it can be read, and it accepts no writes. All others are
    /// unaffected. The system collection lists the others, so its damage is returned as an error.
    pub(super) fn load(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &Descriptor,
    ) -> Result<()> {
        let needs_repair = shard.env.repair.as_ref().is_some_and(|scope| scope.covers(descriptor));
        if needs_repair
            && collection.ledger.position().end_seq > 0
            && !has_copied_tables(&shard.env, collection)?
        {
            // If documents of a copied database are damaged, their keys are recovered below.
            match self.rebuild(shard, collection, descriptor) {
                Err(error) if error.code() == Code::Corrupt => {
                    self.record_repaired(RepairedCollection::unreadable(
                        collection, descriptor, &error,
                    ));
                }
                rebuilt => rebuilt?,
            }
        }
        // Repair each damaged file once, and load again.
        let mut corrected = BTreeSet::new();
        let error = loop {
            let error = match self.load_files(shard, collection, descriptor, false) {
                Err(error) if error.code() == Code::Corrupt => error,
                loaded => return loaded,
            };
            shard.env.pool.damages().report(&error);
            let is_new = corrected.insert(error.place().map(|(file, _)| file.to_owned()));
            if shard.env.read_only
                || !is_new
                || !self.repair_file(shard, collection, descriptor, &error)?
            {
                break error;
            }
        };
        if collection.id == shard.env.database_id || is_ledger_behind_tables(&shard.env, collection)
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
            loaded => loaded,
        }
    }

    /// Corrects or rebuilds the damaged file that `error` names. Returns false if that is not possible.
    fn repair_file(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &Descriptor,
        error: &Error,
    ) -> Result<bool> {
        let Some((file, _)) = error.place() else { return Ok(false) };
        match DerivedTables.owns(collection, file) {
            true if is_ledger_behind_tables(&shard.env, collection) => Ok(false),
            true => {
                Ok(unless_corrupt(self.rebuild_tables(shard, collection, descriptor))?.is_some())
            }
            false => collection.ledger.correct_damage(error),
        }
    }

    /// Cuts the ledger at its durable end, opens the tables and rebuilds the memtables. In a read-only database, the
    /// ledger is not cut but read to its current end. Fails with `corrupt` if anything is damaged, unless
    /// `skips_damage` is set and the damage affects only some records.
    fn load_files(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
        descriptor: &Descriptor,
        skips_damage: bool,
    ) -> Result<()> {
        // Read the manifest before the ledger. If another process is writing, the ledger then contains at least the
        // records that the manifest covers.
        let mut manifest =
            match TableManifest::load(&shard.env.pool, &collection.dir, collection.id.0) {
                // All keys are read from the ledger.
                Err(error) if skips_damage && error.code() == Code::Corrupt => None,
                manifest => manifest?,
            };
        // If leaves are damaged, a rebuild fails. Then the keys are recovered below, with more memory.
        if manifest.is_none()
            && !skips_damage
            && has_lost_tables(&shard.env, collection, descriptor)
        {
            self.rebuild_tables(shard, collection, descriptor)?;
            manifest = TableManifest::load(&shard.env.pool, &collection.dir, collection.id.0)?;
        }
        let mut manifest = manifest.unwrap_or_default();
        if !skips_damage && !shard.env.read_only && has_outdated_index(descriptor, &manifest) {
            manifest = self.rebuild_outdated_indexes(shard, collection, descriptor, manifest)?;
        }
        // Find the end of the ledger. An emptied collection needs no tables.
        let entries = match shard.env.read_only {
            true => read_appended_blocks(&shard.env, collection).map(|()| Vec::new())?,
            false => truncate_ledger(&shard.env, collection)?,
        };
        let manifest = remove_dropped_indexes(&shard.env, collection, descriptor, manifest)?;
        if descriptor.status.is_data_deleted() {
            remove_orphans(&shard.env, collection, &manifest, &entries)?;
            collection.lsm_state.lock().manifest = manifest;
            return Ok(());
        }
        check_watermark(collection, &manifest)?;
        // A repair can meet files from before an erasure, so it repeats all removals.
        let is_repaired = accepts_losses(&shard.env)
            && shard.env.repair.as_ref().is_some_and(|scope| scope.covers(descriptor));
        let removed_seq = if is_repaired { 0 } else { self.removed_seq(collection.id) };
        collection.load_erasures(manifest.erasures.clone(), removed_seq)?;
        // Rebuild the memtables from the leaves after the watermark, and count their memory.
        load_indexes(&shard.env, collection, descriptor, &manifest)?;
        let memtable = Arc::new(MemTable::new());
        let record_count = rebuild_memtables(
            collection,
            removed_seq,
            &memtable,
            manifest.watermark_seq,
            skips_damage,
        )?;
        let tables = TableSet::open(&collection.table_files, &shard.env.cache, &manifest.tables)?;
        if record_count > 0 {
            let index_bytes =
                collection.indexes.load().iter().map(|index| index.memtable_bytes()).sum();
            collection
                .charge_memtable(&shard.env, u64::saturating_add(memtable.bytes(), index_bytes));
            let now_us = shard.env.host.clock.monotonic_us();
            collection.memtable_since_us.store(now_us.max(1), Ordering::Relaxed);
        }
        // Delete the files that the manifest does not name, and publish the tables.
        if collection.lost_keys.get().is_none() {
            // Otherwise the files may help a later repair.
            remove_orphans(&shard.env, collection, &manifest, &entries)?;
        }
        collection.tables.store(Arc::new(tables.with_memtable(memtable)));
        collection.update_unmerged_count(&collection.flush_queue.lock());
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
        descriptor: &Descriptor,
        old: TableManifest,
    ) -> Result<TableManifest> {
        // New tables would hide that records are missing.
        check_watermark(collection, &old)?;
        match self.rebuild_tables(shard, collection, descriptor) {
            // The collection works without the index, and the next opening tries again.
            Err(error) if error.code() == Code::StorageFull => {}
            Err(error) if error.code() == Code::Corrupt => shard.env.pool.damages().report(&error),
            rebuilt => rebuilt?,
        }
        Ok(TableManifest::load(&shard.env.pool, &collection.dir, collection.id.0)?.unwrap_or(old))
    }

    /// Creates an index that a log entry adds. While the log is replayed, the manifest may already contain its tables.
    /// Some of its records may already be in the ledger. Replay skips these records, so they are added to the index
    /// here.
    pub(super) fn open_index(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        declared: &IndexDescriptor,
    ) -> Result<Arc<SecondaryIndex>> {
        let index = SecondaryIndex::new(env, collection, declared)?;
        if !self.is_running() {
            return Ok(Arc::new(index));
        }
        let (stored, watermark_seq) = {
            let lsm_state = collection.lsm_state.lock();
            // Without an entry in the manifest, all records are indexed again.
            let is_stored =
                lsm_state.manifest.indexes.iter().any(|stored| stored.id == declared.id);
            let is_outdated = is_stored && is_outdated(declared, &lsm_state.manifest);
            index.outdated.store(is_outdated, Ordering::Release);
            (lsm_state.manifest.index(declared.id), lsm_state.manifest.watermark_seq)
        };
        let index = Arc::new(index);
        let memtable = Arc::new(MemTable::new());
        // If the manifest has no tables for this index, no flush has written entries of it, and the watermark does not
        // apply.
        let from_seq = match stored.tables.is_empty() {
            true => declared.since_seq,
            false => declared.since_seq.max(watermark_seq),
        };
        let targets =
            [IndexSink { index: index.clone(), memtable: memtable.clone(), first_seq: from_seq }];
        let index_leaf = |leaf: &StoredLeaf| match (leaf.kind, &leaf.slot) {
            (LeafKind::Record, BodySlot::Live { body, .. }) => {
                index_recovered_record(&targets, leaf.seq, body, leaf.actor.as_deref())
            }
            _ => Ok(()),
        };
        let read = collection.ledger.iter(from_seq, true).try_for_each(|leaf| index_leaf(&leaf?));
        index.damaged.store(unless_corrupt(read)?.is_none(), Ordering::Release);
        for part in collection.pending.parts_from(from_seq) {
            for leaf in pending_records::stored_leaves(&part).filter(|leaf| leaf.seq >= from_seq) {
                index_leaf(&leaf)?;
            }
        }
        let tables = TableSet::open(&index.files, &env.cache, &stored.tables)?;
        index.tables.store(Arc::new(tables.with_memtable(memtable)));
        index.built_seq.store(stored.built_seq, Ordering::Release);
        Ok(index)
    }
}

/// Whether a collection was copied with its tables, because new ones would need all of its archive.
fn has_copied_tables(env: &ShardEnv, collection: &OpenCollection) -> Result<bool> {
    let is_copied = env.repair == Some(RepairScope::Restored);
    Ok(is_copied
        && collection.ledger.archived_end()? > 0
        && TableManifest::load(&env.pool, &collection.dir, collection.id.0)
            .is_ok_and(|found| found.is_some()))
}

/// An entry that waits to be added to a rebuilt primary memtable.
pub(super) struct BufferedKey {
    pub key: Bytes,
    /// See [`OpenCollection::rank`].
    pub rank: u64,
    pub seq: u64,
}

/// Moves `entries` to a memtable.
pub(super) fn drain_into_memtable(memtable: &MemTable, entries: &mut Vec<BufferedKey>) {
    let fresh = entries.iter().map(|entry| (&entry.key[..], entry.rank, entry.seq));
    memtable.insert_all(entries.len(), fresh);
    entries.clear();
}

/// Whether an index can lack words, or values at a nested path, because an earlier version has indexed some of its
/// records. In a sparse index such records may have no entries, so the index may have no tables.
fn is_outdated(index: &IndexDescriptor, manifest: &TableManifest) -> bool {
    let has_changed =
        |field: &String| field.contains(['.', '\\']) || WordFields::is_word_field(field);
    index.fields.iter().any(has_changed)
        && match manifest.indexes.iter().find(|stored| stored.id == index.id) {
            Some(stored) => !stored.has_all_values && !stored.has_all_words,
            None => index.since_seq < manifest.watermark_seq,
        }
}

/// Whether a collection has an outdated index.
fn has_outdated_index(descriptor: &Descriptor, manifest: &TableManifest) -> bool {
    let mut live = descriptor.indexes.iter().filter(|index| index.is_live());
    !descriptor.status.is_data_deleted() && live.any(|index| is_outdated(index, manifest))
}

/// Fails if the manifest covers records that are not in the ledger.
fn check_watermark(collection: &OpenCollection, manifest: &TableManifest) -> Result<()> {
    let end_seq = collection.ledger.position().end_seq;
    let built_seq = manifest.indexes.iter().map(|index| index.built_seq).max().unwrap_or(0);
    let covered_seq = manifest.watermark_seq.max(built_seq);
    match covered_seq > end_seq {
        false => Ok(()),
        true => {
            let path = collection.dir.join("MANIFEST");
            let detail =
                format!("the manifest covers leaf {covered_seq}, but the ledger ends at {end_seq}");
            Err(Error::corrupt(&path, 0, detail))
        }
    }
}

/// Whether the tables contain records that are not in the ledger. Then the restart point or the ledger is an old
/// copy. New tables would hide that records are missing.
fn is_ledger_behind_tables(env: &ShardEnv, collection: &OpenCollection) -> bool {
    let manifest = TableManifest::load(&env.pool, &collection.dir, collection.id.0);
    manifest.is_ok_and(|manifest| {
        manifest.is_some_and(|manifest| check_watermark(collection, &manifest).is_err())
    })
}

/// Removes indexes that are no longer maintained from the manifest. They are still there if a crash came after the
/// index was dropped and before its tables were removed.
fn remove_dropped_indexes(
    env: &ShardEnv,
    collection: &OpenCollection,
    descriptor: &Descriptor,
    mut manifest: TableManifest,
) -> Result<TableManifest> {
    let before = manifest.indexes.len();
    // Keep indexes that are newer than the descriptor. Replaying the log will create them.
    manifest.indexes.retain(|tables| {
        tables.id > descriptor.next_index_id
            || descriptor.indexes.iter().any(|index| index.id == tables.id && index.is_live())
    });
    if manifest.indexes.len() < before && !env.read_only {
        collection.store_manifest(env, &manifest)?;
    }
    Ok(manifest)
}

fn load_indexes(
    env: &ShardEnv,
    collection: &OpenCollection,
    descriptor: &Descriptor,
    manifest: &TableManifest,
) -> Result<()> {
    let mut indexes = Vec::new();
    for declared in descriptor.indexes.iter().filter(|index| index.is_live()) {
        let index = SecondaryIndex::new(env, collection, declared)?;
        let stored = manifest.index(declared.id);
        let tables = TableSet::open(&index.files, &env.cache, &stored.tables)?;
        index.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        index.built_seq.store(stored.built_seq, Ordering::Release);
        index.outdated.store(is_outdated(declared, manifest), Ordering::Release);
        indexes.push(Arc::new(index));
    }
    collection.indexes.store(Arc::new(indexes));
    Ok(())
}

/// Fills the memtables with the records that the ledger contains from `watermark_seq` on. Returns the number of
/// records. If `skips_damage` is set, leaves out what is damaged: the entries of a damaged document in the indexes,
/// which are marked as damaged, and damaged keys.
fn rebuild_memtables(
    collection: &OpenCollection,
    removed_seq: u64,
    memtable: &MemTable,
    watermark_seq: u64,
    skips_damage: bool,
) -> Result<u64> {
    let indexes: Vec<IndexSink> = collection.indexes.load().iter().map(IndexSink::active).collect();
    let mut record_count = 0;
    let mut entries = Vec::new();
    let mut leaves = collection.ledger.iter(watermark_seq, !indexes.is_empty());
    while let Some(leaf) = leaves.next() {
        let leaf = match leaf {
            Err(error) if skips_damage && error.code() == Code::Corrupt => {
                let damaged = leaves.skip_damage()?;
                indexes.iter().for_each(|sink| sink.index.damaged.store(true, Ordering::Release));
                // If only the document is damaged, the key is known.
                match collection.ledger.read_leaf(damaged.start) {
                    Ok(Some(leaf)) => leaf,
                    _ => {
                        collection.mark_keys_lost(error);
                        continue;
                    }
                }
            }
            leaf => leaf?,
        };
        collection.load_leaf(&leaf, removed_seq)?;
        if let (LeafKind::Record, Some(key)) = (leaf.kind, &leaf.key) {
            let rank = collection.rank(leaf.revision.unwrap_or(1), leaf.seq);
            entries.push(BufferedKey { key: key.clone(), rank, seq: leaf.seq });
            record_count += 1;
        }
        if entries.len() == REBUILD_BATCH_ENTRIES {
            drain_into_memtable(memtable, &mut entries);
        }
        if let (LeafKind::Record, BodySlot::Live { body, .. }) = (leaf.kind, &leaf.slot) {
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
    if entries.iter().any(|entry| entry.is_dir && entry.name == columns::FOLDER) {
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
        progress.keys = position.keys;
        progress.records = position.records;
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
    let live = manifest.tables.iter().map(|meta| meta.number).collect();
    collection.table_files.remove_unlisted(&live, entries)?;
    match entries.iter().any(|entry| entry.is_dir && entry.name == "indexes") {
        true => remove_index_orphans(env, collection, manifest),
        false => Ok(()),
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
    let live: BTreeSet<u32> = tables.map(|meta| meta.number).collect();
    let mut unlisted = entries.iter().map(|entry| dir.join(&entry.name)).peekable();
    if unlisted.peek().is_some() {
        // The rename that put this manifest in place may not be durable yet.
        env.host.vfs.sync_dir(&collection.dir).during("sync folder", &collection.dir)?;
    }
    for path in unlisted {
        if TableFiles::parse_index_number(&path).is_none_or(|number| live.contains(&number)) {
            continue;
        }
        env.pool.forget(&path);
        env.host.vfs.unlink(&path).during("remove", &path)?;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
