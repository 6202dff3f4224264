//! Rebuilding damaged tables, indexes and tiles while their collection is in use. Readers note damaged files
//! ([`DamageRegistry`](crate::disk::damage::DamageRegistry)), and a table worker rebuilds them from the ledger. Until then, calls
//! that need a damaged part fail with `corrupt`. All other calls continue, also writes to the same collection.
//!
//! New tables contain all records below the watermark of the manifest. Tables that are flushed meanwhile contain only
//! later records, so both together are complete. Compactions, which would mix old and new tables, wait.
//!
//! Segments of the ledger are not changed here. A writer corrects them only if it cannot continue otherwise, because
//! they are the evidence of what was written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::Ordering;
use crate::lsm::{TableFiles, TableManifest, TableMeta, TableSet};
use crate::shard::Shard;
use crate::shard::background::scope::{JobPermits, JobScope};
use crate::shard::background::toml_files::METADATA_NAME;
use crate::shard::derived::{
    DERIVED_KINDS, DerivedFiles, DerivedTables, DerivedTiles, isolate_fault,
};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_collection::checkpoint_file::note_path;
use crate::shard::repair::rebuild::{RebuildSpec, RebuiltTables};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// The collections with damaged files.
#[derive(Default)]
pub(in crate::shard) struct RepairQueue {
    /// The damaged files of each collection, by the index of their kind in [`DERIVED_KINDS`].
    damaged_files: Mutex<BTreeMap<(CollectionId, usize), BTreeSet<PathBuf>>>,
    /// Held by the worker that rebuilds files. Only one does, because a rebuild needs much memory.
    permits: JobPermits,
}

impl RepairQueue {
    /// Whether there is nothing to rebuild.
    pub fn is_idle(&self) -> bool {
        self.damaged_files.lock().is_empty()
    }

    /// Records that the tables of a collection have to be rebuilt. Compactions of the collection wait for this.
    pub(in crate::shard) fn queue_tables(&self, env: &ShardEnv, collection: &OpenCollection) {
        collection.lsm_state.lock().are_damaged = true;
        self.queue_file(env, collection, collection.dir.join(DerivedTables.folder()));
    }

    /// Records that the tiles of a collection have to be rebuilt.
    pub(in crate::shard) fn queue_tiles(&self, env: &ShardEnv, collection: &OpenCollection) {
        self.queue_file(env, collection, collection.dir.join(DerivedTiles.folder()));
    }

    fn queue_file(&self, env: &ShardEnv, collection: &OpenCollection, file: PathBuf) {
        // Damage of an optional folder is the fault of a step, and names no file to delete.
        let is_fault = |kind: &dyn DerivedFiles| {
            kind.queue(env).is_some() && file == collection.dir.join(kind.folder())
        };
        if let Some(kind_index) =
            DERIVED_KINDS.iter().position(|kind| kind.owns(collection, &file) && !is_fault(*kind))
        {
            self.damaged_files.lock().entry((collection.id, kind_index)).or_default().insert(file);
            env.work_signal.notify();
        }
    }

    /// Replaces the damaged files of one kind in one collection. Returns false if there are none, or if they have to
    /// wait for other work on the same collection.
    pub fn repair_one(&self, shard: &Shard, scope: JobScope, cancel: &dyn Cancel) -> Result<bool> {
        self.dispatch_damage(shard);
        if self.is_idle() || scope.is_backing_off(&shard.env) {
            return Ok(false);
        }
        let Some(_permit) = self.permits.try_acquire(scope) else { return Ok(false) };
        let waiting = self.damaged_files.lock().clone();
        for ((id, kind_index), damaged) in
            waiting.into_iter().filter(|((id, _), _)| scope.includes_id(shard, *id))
        {
            let state = shard.snapshot();
            let kind = DERIVED_KINDS[kind_index];
            let is_optional = kind.queue(&shard.env).is_some();
            let view =
                state.collections.get(&id).filter(|view| !view.descriptor.status.is_data_deleted());
            let repair = |view: &CollectionView| {
                isolate_fault(
                    &shard.env,
                    kind,
                    &view.collection,
                    kind.repair(shard, view, &damaged, cancel),
                )
            };
            match view.map_or(Ok(true), repair) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(error) if error.code() == Code::Unavailable => return Ok(false),
                // The file cannot be deleted, so its damage stays recorded.
                Err(_) if is_optional => {}
                Err(error) => return Err(error),
            }
            let mut waiting = self.damaged_files.lock();
            // A rebuild also replaces the files whose damage was found meanwhile.
            if !is_optional || waiting.get(&(id, kind_index)) == Some(&damaged) {
                waiting.remove(&(id, kind_index));
            }
            drop(waiting);
            shard.env.progress_signal.notify();
            return Ok(true);
        }
        Ok(false)
    }

    /// Assigns newly found damage to collections. Ignores damage of ledgers, which cannot be rebuilt.
    fn dispatch_damage(&self, shard: &Shard) {
        while let Some(damage) = shard.env.pool.damages().take_new() {
            let state = shard.snapshot();
            if state.is_discarded(&shard.env.dir, &damage.file) {
                shard.env.pool.damages().forget(|file| file == damage.file);
                continue;
            }
            let Some(view) = state.owner_of(&damage.file) else { continue };
            let collection = &view.collection;
            if DERIVED_KINDS.iter().any(|kind| kind.owns(collection, &damage.file)) {
                self.queue_file(&shard.env, collection, damage.file);
            } else if damage.file == note_path(collection) {
                // The checkpoint is signed again.
                collection.signed_note.store(None);
                shard.sealer.mark_unsigned(&shard.env, collection.id);
            } else if damage.file.ends_with(METADATA_NAME) {
                shard.toml_renderer.mark_stale(&shard.env, collection.id);
            }
        }
    }
}

/// Replaces the `old` ones of `tables` by `new` ones. Keeps those that were flushed meanwhile.
fn replace(tables: &mut Vec<TableMeta>, old: &[TableMeta], new: &[TableMeta]) {
    tables.retain(|meta| old.iter().all(|old| old.number != meta.number));
    tables.extend_from_slice(new);
}

/// The error for tiles that differ from the ledger, so that they are rebuilt.
pub(in crate::shard) fn corrupt_tiles_error(collection: &OpenCollection, error: &Error) -> Error {
    Error::corrupt(&collection.dir.join(DerivedTiles.folder()), 0, error.detail())
}

/// Replaces all tables of a collection and its indexes. Returns false if another worker is changing them.
pub(in crate::shard) fn rebuild_tables_online(
    shard: &Shard,
    view: &CollectionView,
    cancel: &dyn Cancel,
) -> Result<bool> {
    let collection = &view.collection;
    let indexes = collection.indexes.load_full();
    let build_guards: Vec<_> =
        indexes.iter().map_while(|index| index.build_lock.try_lock()).collect();
    if build_guards.len() < indexes.len() {
        return Ok(false);
    }
    let old = {
        let lsm_state = collection.lsm_state.lock();
        if !lsm_state.compacting.is_empty() {
            return Ok(false);
        }
        lsm_state.manifest.clone()
    };
    let mut new_numbers = Vec::new();
    let mut take_number = || {
        let number = collection.next_table_number(&shard.env);
        new_numbers.push(number);
        number
    };
    let spec =
        RebuildSpec { indexes: &indexes, end_seq: old.watermark_seq, old_manifest: &old, cancel };
    let rebuilt = shard.recovery.write_all_tables(
        &shard.env,
        collection,
        &view.descriptor,
        &spec,
        &mut take_number,
    );
    let is_installed =
        rebuilt.and_then(|rebuilt| install_tables(&shard.env, collection, &indexes, &old, rebuilt));
    if !matches!(is_installed, Ok(true)) {
        remove_unreferenced(&shard.env, collection, &indexes, &new_numbers);
    }
    is_installed?;
    drop(build_guards);
    shard.env.pool.damages().mark_repaired(|file| DerivedTables.owns(collection, file));
    let state = shard.snapshot();
    if let Some(view) = state.live(collection.id) {
        shard.table_workers.queue_builds(&shard.env, collection, &view.descriptor);
    }
    shard.table_workers.queue_compaction(collection.id);
    Ok(true)
}

/// Stores a manifest with the new tables instead of `old` ones, and uses them from now on. Returns false if the
/// collection was purged meanwhile.
fn install_tables(
    env: &ShardEnv,
    collection: &OpenCollection,
    indexes: &[Arc<SecondaryIndex>],
    old: &TableManifest,
    rebuilt: RebuiltTables,
) -> Result<bool> {
    let mut lsm_state = collection.lsm_state.lock();
    if collection.purged.load(Ordering::Acquire) {
        return Ok(false);
    }
    let mut manifest = lsm_state.manifest.clone();
    replace(&mut manifest.tables, &old.tables, &rebuilt.manifest.tables);
    let (live, dropped): (Vec<_>, Vec<_>) =
        indexes.iter().partition(|index| collection.index(index.id).is_some());
    for index in &live {
        let new = rebuilt.manifest.index(index.id);
        let entry = manifest.index_entry(index.id);
        replace(&mut entry.tables, &old.index(index.id).tables, &new.tables);
        entry.built_seq = new.built_seq;
        entry.has_all_values = new.has_all_values;
        entry.has_all_words = new.has_all_words;
    }
    collection.store_manifest(env, &manifest)?;
    // Switch readers to the new tables, and delete the old ones.
    let open =
        |files: &Arc<TableFiles>, tables: &[TableMeta]| TableSet::open(files, &env.cache, tables);
    let mut replaced = vec![(collection.tables.load_full(), &old.tables)];
    let new = open(&collection.table_files, &manifest.tables)?;
    collection.replace_tables(&collection.tables, |set| Ok(set.with_tables_of(&new)))?;
    let old_indexes: Vec<_> = live.iter().map(|index| old.index(index.id).tables).collect();
    for (index, old) in live.iter().zip(&old_indexes) {
        replaced.push((index.tables.load_full(), old));
        let entry = manifest.index(index.id);
        let new = open(&index.files, &entry.tables)?;
        // The index must not seem complete with tables that are not.
        index.built_seq.fetch_min(entry.built_seq, Ordering::AcqRel);
        collection.replace_tables(&index.tables, |set| Ok(set.with_tables_of(&new)))?;
        index.built_seq.store(entry.built_seq, Ordering::Release);
        index.outdated.store(false, Ordering::Release);
    }
    for (set, old) in &replaced {
        let is_old = |number| old.iter().any(|meta| meta.number == number);
        let obsolete = set.tables().filter(|table| is_old(table.meta().number));
        obsolete.for_each(|table| table.mark_obsolete());
    }
    for index in dropped {
        let new = rebuilt.manifest.index(index.id);
        new.tables.iter().for_each(|meta| index.files.delete_best_effort(meta.number));
    }
    lsm_state.manifest = manifest;
    lsm_state.are_damaged = false;
    Ok(true)
}

/// Deletes the tables of a failed rebuild, unless the stored manifest names them. A retry uses new table numbers, so
/// it would not replace them but fill a full disk.
fn remove_unreferenced(
    env: &ShardEnv,
    collection: &OpenCollection,
    indexes: &[Arc<SecondaryIndex>],
    numbers: &[u32],
) {
    let Ok(manifest) = TableManifest::load(&env.pool, &collection.dir, collection.id.0) else {
        return;
    };
    let manifest = manifest.unwrap_or_default();
    if manifest.all_tables().any(|meta| numbers.contains(&meta.number)) {
        return;
    }
    let files =
        std::iter::once(&collection.table_files).chain(indexes.iter().map(|index| &index.files));
    files.for_each(|files| numbers.iter().for_each(|number| files.delete_best_effort(*number)));
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
