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
use crate::host::cancel::Cancellation;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::Ordering;
use crate::lsm::{TableFiles, TableManifest, TableMeta, TableSet};
use crate::shard::Shard;
use crate::shard::background::job_scope::{JobPermits, JobScope};
use crate::shard::background::toml_files::METADATA_FILE_NAME;
use crate::shard::derived_files::{
    DERIVED_KINDS, DerivedFiles, DerivedTables, DerivedTiles, optional_file_error_as_corruption,
};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_collection::checkpoint_file::checkpoint_note_path;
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
    pub(in crate::shard) fn queue_table_rebuild(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
    ) {
        collection.lsm_state.lock().has_damaged_tables = true;
        self.queue_file(env, collection, collection.dir.join(DerivedTables.folder_name()));
    }

    /// Records that the tiles of a collection have to be rebuilt.
    pub(in crate::shard) fn queue_tiles(&self, env: &ShardEnv, collection: &OpenCollection) {
        self.queue_file(env, collection, collection.dir.join(DerivedTiles.folder_name()));
    }

    fn queue_file(&self, env: &ShardEnv, collection: &OpenCollection, file: PathBuf) {
        // Damage of an optional folder is the fault of a step, and names no file to delete.
        let is_folder_fault = |kind: &dyn DerivedFiles| {
            kind.build_queue(env).is_some() && file == collection.dir.join(kind.folder_name())
        };
        if let Some(kind_index) = DERIVED_KINDS
            .iter()
            .position(|kind| kind.owns_file(collection, &file) && !is_folder_fault(*kind))
        {
            self.damaged_files.lock().entry((collection.id, kind_index)).or_default().insert(file);
            env.work_signal.notify();
        }
    }

    /// Replaces the damaged files of one kind in one collection. Returns false if there are none, or if they have to
    /// wait for other work on the same collection.
    pub fn run_next_repair(
        &self,
        shard: &Shard,
        scope: JobScope,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        self.queue_reported_damage(shard);
        if self.is_idle() || scope.is_archive_backing_off(&shard.env) {
            return Ok(false);
        }
        let Some(_permit) = self.permits.try_acquire(scope) else { return Ok(false) };
        let queued_repairs = self.damaged_files.lock().clone();
        for ((id, kind_index), damaged_paths) in queued_repairs
            .into_iter()
            .filter(|((id, _), _)| scope.includes_collection_id(shard, *id))
        {
            let state = shard.snapshot();
            let kind = DERIVED_KINDS[kind_index];
            // Only the optional kinds of derived files, which the database can work without, have a build queue.
            let is_optional = kind.build_queue(&shard.env).is_some();
            let view =
                state.collections.get(&id).filter(|view| !view.descriptor.status.is_data_deleted());
            let repair = |view: &CollectionView| {
                optional_file_error_as_corruption(
                    &shard.env,
                    kind,
                    &view.collection,
                    kind.repair(shard, view, &damaged_paths, cancel),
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
            let mut queued_repairs = self.damaged_files.lock();
            // A rebuild also replaces the files whose damage was found meanwhile.
            if !is_optional || queued_repairs.get(&(id, kind_index)) == Some(&damaged_paths) {
                queued_repairs.remove(&(id, kind_index));
            }
            drop(queued_repairs);
            shard.env.progress_signal.notify();
            return Ok(true);
        }
        Ok(false)
    }

    /// Assigns newly found damage to collections. Ignores damage of ledgers, which cannot be rebuilt.
    fn queue_reported_damage(&self, shard: &Shard) {
        while let Some(damage) = shard.env.file_pool.damage_registry().take_next_damaged() {
            let state = shard.snapshot();
            if state.is_discarded_file(&shard.env.dir, &damage.file) {
                shard.env.file_pool.damage_registry().forget(|file| file == damage.file);
                continue;
            }
            let Some(view) = state.collection_owning_file(&damage.file) else { continue };
            let collection = &view.collection;
            if DERIVED_KINDS.iter().any(|kind| kind.owns_file(collection, &damage.file)) {
                self.queue_file(&shard.env, collection, damage.file);
            } else if damage.file == checkpoint_note_path(collection) {
                // The checkpoint is signed again.
                collection.signed_note.store(None);
                shard.sealer.mark_unsigned(&shard.env, collection.id);
            } else if damage.file.ends_with(METADATA_FILE_NAME) {
                shard.toml_renderer.mark_stale(&shard.env, collection.id);
            }
        }
    }
}

/// Replaces the `old` ones of `tables` by `new` ones. Keeps those that were flushed meanwhile.
fn replace_table_metas(tables: &mut Vec<TableMeta>, old: &[TableMeta], new: &[TableMeta]) {
    tables.retain(|meta| old.iter().all(|old| old.number != meta.number));
    tables.extend_from_slice(new);
}

/// The error for tiles that differ from the ledger, so that they are rebuilt.
pub(in crate::shard) fn corrupt_tiles_error(collection: &OpenCollection, error: &Error) -> Error {
    Error::corrupt(&collection.dir.join(DerivedTiles.folder_name()), 0, error.detail())
}

/// Replaces all tables of a collection and its indexes. Returns false if another worker is changing them.
pub(in crate::shard) fn rebuild_tables_online(
    shard: &Shard,
    view: &CollectionView,
    cancel: &dyn Cancellation,
) -> Result<bool> {
    let collection = &view.collection;
    let indexes = collection.indexes.load_full();
    let build_guards: Vec<_> =
        indexes.iter().map_while(|index| index.build_lock.try_lock()).collect();
    if build_guards.len() < indexes.len() {
        return Ok(false);
    }
    let old_manifest = {
        let lsm_state = collection.lsm_state.lock();
        if !lsm_state.compacting_tables.is_empty() {
            return Ok(false);
        }
        lsm_state.manifest.clone()
    };
    let mut new_table_numbers = Vec::new();
    let mut allocate_table_number = || {
        let number = collection.next_table_number(&shard.env);
        new_table_numbers.push(number);
        number
    };
    let spec = RebuildSpec {
        indexes: &indexes,
        end_seq: old_manifest.watermark_seq,
        old_manifest: &old_manifest,
        cancel,
    };
    let rebuilt = shard.recovery.write_all_tables(
        &shard.env,
        collection,
        &view.descriptor,
        &spec,
        &mut allocate_table_number,
    );
    let install_result = rebuilt.and_then(|rebuilt| {
        install_tables(&shard.env, collection, &indexes, &old_manifest, rebuilt)
    });
    if !matches!(install_result, Ok(true)) {
        remove_unreferenced_tables(&shard.env, collection, &indexes, &new_table_numbers);
    }
    install_result?;
    drop(build_guards);
    shard
        .env
        .file_pool
        .damage_registry()
        .mark_repaired(|file| DerivedTables.owns_file(collection, file));
    let state = shard.snapshot();
    if let Some(view) = state.live_view(collection.id) {
        shard.table_workers.queue_index_builds(&shard.env, collection, &view.descriptor);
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
    if collection.is_purged.load(Ordering::Acquire) {
        return Ok(false);
    }
    let mut manifest = lsm_state.manifest.clone();
    replace_table_metas(&mut manifest.tables, &old.tables, &rebuilt.manifest.tables);
    let (live_indexes, dropped_indexes): (Vec<_>, Vec<_>) =
        indexes.iter().partition(|index| collection.index(index.id).is_some());
    for index in &live_indexes {
        let new = rebuilt.manifest.index_tables(index.id);
        let entry = manifest.index_tables_mut(index.id);
        replace_table_metas(&mut entry.tables, &old.index_tables(index.id).tables, &new.tables);
        entry.built_end_seq = new.built_end_seq;
        entry.has_array_and_dotted_values = new.has_array_and_dotted_values;
        entry.has_numbers_and_escaped_words = new.has_numbers_and_escaped_words;
    }
    collection.store_manifest(env, &manifest)?;
    // Switch readers to the new tables, and delete the old ones.
    let open_table_set =
        |files: &Arc<TableFiles>, tables: &[TableMeta]| TableSet::open(files, &env.cache, tables);
    let mut replaced_sets = vec![(collection.tables.load_full(), &old.tables)];
    let new = open_table_set(&collection.table_files, &manifest.tables)?;
    collection.replace_tables(&collection.tables, |set| Ok(set.with_tables_of(&new)))?;
    let old_index_tables: Vec<_> =
        live_indexes.iter().map(|index| old.index_tables(index.id).tables).collect();
    for (index, old) in live_indexes.iter().zip(&old_index_tables) {
        replaced_sets.push((index.tables.load_full(), old));
        let entry = manifest.index_tables(index.id);
        let new = open_table_set(&index.files, &entry.tables)?;
        // The index must not seem complete with tables that are not.
        index.backfilled_end_seq.fetch_min(entry.built_end_seq, Ordering::AcqRel);
        collection.replace_tables(&index.tables, |set| Ok(set.with_tables_of(&new)))?;
        index.backfilled_end_seq.store(entry.built_end_seq, Ordering::Release);
        index.is_outdated.store(false, Ordering::Release);
    }
    for (set, old) in &replaced_sets {
        let is_old = |number| old.iter().any(|meta| meta.number == number);
        let obsolete = set.tables().filter(|table| is_old(table.meta().number));
        obsolete.for_each(|table| table.mark_obsolete());
    }
    for index in dropped_indexes {
        let new = rebuilt.manifest.index_tables(index.id);
        new.tables.iter().for_each(|meta| index.files.delete_best_effort(meta.number));
    }
    lsm_state.manifest = manifest;
    lsm_state.has_damaged_tables = false;
    Ok(true)
}

/// Deletes the tables of a failed rebuild, unless the stored manifest names them. A retry uses new table numbers, so
/// it would not replace them but fill a full disk.
fn remove_unreferenced_tables(
    env: &ShardEnv,
    collection: &OpenCollection,
    indexes: &[Arc<SecondaryIndex>],
    numbers: &[u32],
) {
    let Ok(manifest) = TableManifest::load(&env.file_pool, &collection.dir, collection.id.0) else {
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
#[cfg(not(schedule_exploration))]
mod tests;
