//! Rebuilding damaged tables, indexes and tiles while their collection is in use. Readers note damaged files
//! ([`Damages`](crate::disk::damage::Damages)), and a table worker rebuilds them from the ledger. Until then, calls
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
use crate::lsm::{Manifest, TableFiles, TableMeta, TableSet};
use crate::shard::Shard;
use crate::shard::background::rendering::METADATA_NAME;
use crate::shard::background::scope::{Scope, Turns};
use crate::shard::derived::{DerivedFiles, KINDS, Tables, Tiles, contained};
use crate::shard::environment::Environment;
use crate::shard::index::Index;
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_collection::note_file::note_path;
use crate::shard::repair::rebuild::{Content, Written};
use crate::shard::state::View;

/// The collections with damaged files.
#[derive(Default)]
pub(in crate::shard) struct Heals {
    /// The damaged files of each collection, by the index of their kind in [`KINDS`].
    waiting: Mutex<BTreeMap<(CollectionId, usize), BTreeSet<PathBuf>>>,
    /// Held by the worker that rebuilds files. Only one does, because a rebuild needs much memory.
    turn: Turns,
}

impl Heals {
    /// Whether there is nothing to rebuild.
    pub fn is_idle(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Records that the tables of a collection have to be rebuilt. Compactions of the collection wait for this.
    pub(in crate::shard) fn note_tables(&self, env: &Environment, collection: &OpenCollection) {
        collection.table_work.lock().are_damaged = true;
        self.note(env, collection, collection.dir.join(Tables.folder()));
    }

    /// Records that the tiles of a collection have to be rebuilt.
    pub(in crate::shard) fn note_tiles(&self, env: &Environment, collection: &OpenCollection) {
        self.note(env, collection, collection.dir.join(Tiles.folder()));
    }

    fn note(&self, env: &Environment, collection: &OpenCollection, file: PathBuf) {
        // Damage of an optional folder is the fault of a step, and names no file to delete.
        let is_fault = |kind: &dyn DerivedFiles| {
            kind.queue(env).is_some() && file == collection.dir.join(kind.folder())
        };
        if let Some(place) =
            KINDS.iter().position(|kind| kind.owns(collection, &file) && !is_fault(*kind))
        {
            self.waiting.lock().entry((collection.id, place)).or_default().insert(file);
            env.work.notify();
        }
    }

    /// Replaces the damaged files of one kind in one collection. Returns false if there are none, or if they have to
    /// wait for other work on the same collection.
    pub fn heal_one(&self, shard: &Shard, scope: Scope, cancel: &dyn Cancel) -> Result<bool> {
        self.sort_damages(shard);
        if self.is_idle() || scope.rests(&shard.env) {
            return Ok(false);
        }
        let Some(_turn) = self.turn.try_take(scope) else { return Ok(false) };
        let waiting = self.waiting.lock().clone();
        for ((id, place), damaged) in
            waiting.into_iter().filter(|((id, _), _)| scope.takes_id(shard, *id))
        {
            let state = shard.snapshot();
            let kind = KINDS[place];
            let is_optional = kind.queue(&shard.env).is_some();
            let view =
                state.collections.get(&id).filter(|view| !view.descriptor.status.is_emptied());
            let discard = |view: &View| {
                contained(
                    &shard.env,
                    kind,
                    &view.collection,
                    kind.discard(shard, view, &damaged, cancel),
                )
            };
            match view.map_or(Ok(true), discard) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(error) if error.code() == Code::Unavailable => return Ok(false),
                // The file cannot be deleted, so its damage stays recorded.
                Err(_) if is_optional => {}
                Err(error) => return Err(error),
            }
            let mut waiting = self.waiting.lock();
            // A rebuild also replaces the files whose damage was found meanwhile.
            if !is_optional || waiting.get(&(id, place)) == Some(&damaged) {
                waiting.remove(&(id, place));
            }
            drop(waiting);
            shard.env.progress.notify();
            return Ok(true);
        }
        Ok(false)
    }

    /// Assigns newly found damage to collections. Ignores damage of ledgers, which cannot be rebuilt.
    fn sort_damages(&self, shard: &Shard) {
        while let Some(damage) = shard.env.pool.damages().take_new() {
            let state = shard.snapshot();
            if state.is_discarded(&shard.env.dir, &damage.file) {
                shard.env.pool.damages().forget(|file| file == damage.file);
                continue;
            }
            let Some(view) = state.owner_of(&damage.file) else { continue };
            let collection = &view.collection;
            if KINDS.iter().any(|kind| kind.owns(collection, &damage.file)) {
                self.note(&shard.env, collection, damage.file);
            } else if damage.file == note_path(collection) {
                // The checkpoint is signed again.
                collection.note.store(None);
                shard.sealer.note_unsigned(&shard.env, collection.id);
            } else if damage.file.ends_with(METADATA_NAME) {
                shard.rendering.note_stale(&shard.env, collection.id);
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
pub(in crate::shard) fn of_tiles(collection: &OpenCollection, error: &Error) -> Error {
    Error::corrupt(&collection.dir.join(Tiles.folder()), 0, error.detail())
}

/// Replaces all tables of a collection and its indexes. Returns false if another worker is changing them.
pub(in crate::shard) fn rebuild_in_use(
    shard: &Shard,
    view: &View,
    cancel: &dyn Cancel,
) -> Result<bool> {
    let collection = &view.collection;
    let indexes = collection.indexes.load_full();
    let turns: Vec<_> = indexes.iter().map_while(|index| index.building.try_lock()).collect();
    if turns.len() < indexes.len() {
        return Ok(false);
    }
    let old = {
        let work = collection.table_work.lock();
        if !work.busy.is_empty() {
            return Ok(false);
        }
        work.manifest.clone()
    };
    let mut taken = Vec::new();
    let mut take_number = || {
        let number = collection.next_table(&shard.env);
        taken.push(number);
        number
    };
    let content = Content { indexes: &indexes, end_seq: old.watermark_seq, old: &old, cancel };
    let written = shard.opening.write_all_tables(
        &shard.env,
        collection,
        &view.descriptor,
        &content,
        &mut take_number,
    );
    let is_used =
        written.and_then(|written| use_tables(&shard.env, collection, &indexes, &old, written));
    if !matches!(is_used, Ok(true)) {
        remove_unnamed(&shard.env, collection, &indexes, &taken);
    }
    is_used?;
    drop(turns);
    shard.env.pool.damages().repaired(|file| Tables.owns(collection, file));
    let state = shard.snapshot();
    if let Some(view) = state.live(collection.id) {
        shard.tables.queue_builds(&shard.env, collection, &view.descriptor);
    }
    shard.tables.queue_compaction(collection.id);
    Ok(true)
}

/// Stores a manifest with the new tables instead of `old` ones, and uses them from now on. Returns false if the
/// collection was purged meanwhile.
fn use_tables(
    env: &Environment,
    collection: &OpenCollection,
    indexes: &[Arc<Index>],
    old: &Manifest,
    written: Written,
) -> Result<bool> {
    let mut work = collection.table_work.lock();
    if collection.purged.load(Ordering::Acquire) {
        return Ok(false);
    }
    let mut manifest = work.manifest.clone();
    replace(&mut manifest.tables, &old.tables, &written.manifest.tables);
    let (kept, dropped): (Vec<_>, Vec<_>) =
        indexes.iter().partition(|index| collection.index(index.id).is_some());
    for index in &kept {
        let new = written.manifest.index(index.id);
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
    let new = open(&collection.files, &manifest.tables)?;
    collection.replace_tables(&collection.tables, |set| Ok(set.with_tables_of(&new)))?;
    let old_indexes: Vec<_> = kept.iter().map(|index| old.index(index.id).tables).collect();
    for (index, old) in kept.iter().zip(&old_indexes) {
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
        let new = written.manifest.index(index.id);
        new.tables.iter().for_each(|meta| index.files.remove(meta.number));
    }
    work.manifest = manifest;
    work.are_damaged = false;
    Ok(true)
}

/// Deletes the tables of a failed rebuild, unless the stored manifest names them. A retry uses new table numbers, so
/// it would not replace them but fill a full disk.
fn remove_unnamed(
    env: &Environment,
    collection: &OpenCollection,
    indexes: &[Arc<Index>],
    numbers: &[u32],
) {
    let Ok(manifest) = Manifest::load(&env.pool, &collection.dir, collection.id.0) else { return };
    let manifest = manifest.unwrap_or_default();
    if manifest.all_tables().any(|meta| numbers.contains(&meta.number)) {
        return;
    }
    let files = std::iter::once(&collection.files).chain(indexes.iter().map(|index| &index.files));
    files.for_each(|files| numbers.iter().for_each(|number| files.remove(*number)));
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
