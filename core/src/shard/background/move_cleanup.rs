//! Deletes the files of collections that have moved to another group. The move is decided once, in the log. Each
//! replica then takes these steps on its own:
//! 1. Make a restart point that covers the decision. No replay needs the collection afterwards.
//! 2. Delete its tables, when no worker uses them.
//! 3. Remove it from the restart point and from the published state.
//! 4. Delete its folder, and remove its documents from the log.
//!
//! After a crash, the next opening finds the status `moved`. It continues with step 1 if the restart point names the
//! collection, and with step 4 otherwise.

use std::collections::BTreeMap;
use std::path::Path;

use crate::collection::CollectionId;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, IoResultExt, Result};
use crate::host::sync::Mutex;
use crate::shard::background::job_scope::JobScope;
use crate::shard::environment::ShardEnv;
use crate::shard::state::ShardState;
use crate::shard::{Shard, derived_files};

/// Delay before the next attempt if other work has to end first.
const RETRY_US: u64 = 100_000;

/// The collections that have moved and still have files, each with the index of an entry that comes after all its own.
#[derive(Debug, Default)]
pub(crate) struct MovedCollections(Mutex<BTreeMap<CollectionId, u64>>);

impl MovedCollections {
    /// Records that a collection has moved away, as of the entry `index`. `None` means that it is in this group, or is
    /// moving back.
    pub fn set_moved_at(&self, id: CollectionId, index: Option<u64>) {
        match index {
            Some(index) => self.0.lock().insert(id, index),
            None => self.0.lock().remove(&id),
        };
    }

    /// Moves the entries of all moved collections to `applied_index`, the end of the log. When the database is opened, their
    /// descriptors can be from a ledger that is ahead of the restart point.
    pub fn set_all_move_indexes(&self, applied_index: u64) {
        self.0.lock().values_mut().for_each(|index| *index = applied_index);
    }
}

/// Whether this replica has neither the collection `id` nor any of its files.
pub fn is_fully_deleted(shard: &Shard, id: CollectionId) -> bool {
    shard.current_state().collections.get(&id).is_none()
        && !shard.moved_collections.0.lock().contains_key(&id)
}

/// Deletes what can be deleted now. Returns when to call this again, in monotonic microseconds.
pub fn delete_moved_collections(shard: &Shard, scope: JobScope) -> Result<Option<u64>> {
    let mut moved = shard.moved_collections.0.lock().clone();
    // Step 2 waits for the work on the derived files of the collection.
    moved.retain(|id, _| scope.includes_collection_id(shard, *id));
    let mut has_remaining = false;
    for (id, moved_at_index) in moved {
        if !unregister_moved(shard, id, moved_at_index)? {
            has_remaining = true;
            continue;
        }
        // If the collection comes back meanwhile, no block of it is written before this has ended.
        let _sealer_guard = shard.sealer.lock();
        if shard.collection(id).is_err() {
            remove_folder(&shard.env, &shard.env.collection_dir(id))?;
            shard.moved_collections.0.lock().remove(&id);
        }
    }
    Ok(has_remaining.then(|| shard.env.host.clock.monotonic_us() + RETRY_US))
}

/// Takes the steps 1 to 3. Returns false if this has to wait for other work.
fn unregister_moved(shard: &Shard, id: CollectionId, moved_at_index: u64) -> Result<bool> {
    let Ok(collection) = shard.collection(id) else { return Ok(true) };
    if !collection.has_moved() {
        return Ok(false);
    }
    if shard.sealer.lock().applied_index < moved_at_index {
        if shard.is_leader() {
            shard.seal_all()?;
        }
        shard.write_sealed_blocks()?;
        if shard.snapshot().last_index_in_ledgers() < moved_at_index {
            return Ok(false);
        }
        shard.make_restart_point()?;
    }
    let Some(_removal_guard) = collection.removal_lock.try_lock() else { return Ok(false) };
    match derived_files::delete_derived_files(shard, &collection) {
        // An optional file cannot be deleted. This is recorded as damage, and must not disable writes.
        Err(error) if error.code() == Code::Corrupt => return Ok(false),
        clear_result => clear_result?,
    }
    if collection.flush_queue.lock().is_running
        || !collection.lsm_state.lock().compacting_tables.is_empty()
    {
        return Ok(false);
    }

    let mut last_restart_point = shard.sealer.lock();
    if last_restart_point.applied_index < moved_at_index {
        return Ok(false);
    }
    last_restart_point.update(&shard.env, |next| {
        next.ledger_positions.remove(&id);
        next.signed_tree_heads.remove(&id);
        next.first_unremoved_erasure_seqs.remove(&id);
    })?;
    let mut commit_state = shard.committer.lock_state();
    let mut state = ShardState::clone(&commit_state.state);
    state.collections.remove(&id);
    shard.publish(&mut commit_state, state);
    // If the collection comes back, its next removal must not skip the local files.
    shard.archiver.clear_pending_removal(id);
    shard.toml_renderer.mark_stale(&shard.env, id);
    shard.log_cleaner.request_cleaning();
    Ok(true)
}

/// Deletes a folder with all its contents, if it exists.
fn remove_folder(env: &ShardEnv, dir: &Path) -> Result<()> {
    let vfs = &*env.host.vfs;
    for entry in list_if_exists(vfs, dir)? {
        let path = dir.join(&entry.name);
        if entry.is_dir {
            remove_folder(env, &path)?;
        } else {
            env.file_pool.evict(&path);
            vfs.unlink(&path).during("remove", &path)?;
        }
    }
    if crate::disk::if_exists::if_exists(vfs.remove_dir(dir)).during("remove", dir)?.is_some() {
        env.file_pool.damage_registry().mark_repaired(|file| file.starts_with(dir));
        // If the collection comes back, a power loss must not mix its old and new files.
        let parent = dir.parent().unwrap_or(dir);
        vfs.sync_dir(parent).during("sync folder", parent)?;
    }
    Ok(())
}
