//! Signing checkpoints. The checkpoint of a collection is signed at most a minute after a new block, at close, and
//! when a caller requests it. Only complete blocks in the ledger are signed. They survive any crash, because the log
//! was synced after their seals. Nothing is signed in durability mode `none`.
//!
//! ```text
//!   ledger's end ──root, checked──▶ signing entry, synced ──▶ signature ──▶ note: memory, file
//! ```
//!
//! Two checks are made before a root is signed. It must match the newest block header, because the tiles, from which
//! it is computed, have no checksums. And the tree must contain the last signed one, so that a history that was
//! rewritten while the database was closed is not signed.
//!
//! The results are stored in the log (`entry/signed.rs`), as the last checkpoint
//! (`open_collection/checkpoint_file.rs`), and with the signatures of witnesses
//! (`open_collection/cosigned_file.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::proof::{self, Checkpoint, Note};
use crate::shard::Shard;
use crate::shard::background::job_scope::JobScope;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::signed::{HEADS_PER_ENTRY_MAX, SignedNote, TreeHead};
use crate::shard::environment::{Durability, ShardEnv};
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_collection::checkpoint_file::{
    checkpoint_note_path, load_note, load_note_unless_torn, store_note,
};
use crate::shard::repair::online_rebuild;
use crate::shard::state::{CollectionView, ShardState};

/// Maximum time between writing a block and signing a checkpoint that contains it.
pub const SIGN_INTERVAL_US: u64 = 60_000_000;
/// The same for the first signature after a crash. A process that is killed once a minute would otherwise never sign.
const SIGN_AFTER_CRASH_US: u64 = 3_000_000;
/// Number of leaves up to which damaged tiles are rebuilt while a signature waits for them. This takes about a second.
const INLINE_REBUILD_LEAVES_MAX: u64 = 1 << 20;

/// If more notes than this are written at once, they are only synced with the next restart point. Otherwise the sealer
/// would be busy for seconds. A power loss can damage them, and then the next opening signs the logged checkpoints
/// again.
const NOTES_SYNCED_MAX: usize = 64;
/// Number of collections that are signed between two checks of the deadline during shutdown.
const CLOSE_BATCH_SIZE: usize = 100;

/// Signs checkpoints with the keys of the database.
pub trait CheckpointSigner: Send + Sync + Debug {
    /// Returns the origin line of a collection's log. `log_name` is its [log
    /// name](crate::collection::CollectionDescriptor::log_name).
    fn origin(&self, log_name: &str) -> String;
    /// Signs a checkpoint. The caller must make sure that it does not contradict an earlier one. Fails with
    /// `unavailable` if the key cannot be used at the moment.
    fn sign(&self, checkpoint: &Checkpoint) -> Result<Note>;
    /// Whether a stored note has a valid signature of the database.
    fn has_valid_signature(&self, note: &str) -> bool;
}

/// The signer of a shard. The sealer knows the collections that wait for a signature.
#[derive(Debug, Default)]
pub struct ShardSigner {
    /// `None` until `set_signer` is called. Callers clone the signer, so that the lock is not held while
    /// it signs.
    signer: Mutex<Option<Arc<dyn CheckpointSigner>>>,
    /// Held while checkpoints are signed, so that only one thread signs at a time.
    sign_lock: Mutex<()>,
    /// Whether a crash has left leaves that are still not signed.
    has_crash_backlog: AtomicBool,
    /// The witnesses that refuse the checkpoint of each collection. The server that asks them keeps this current.
    pub witness_refusals: Mutex<BTreeMap<CollectionId, Vec<WitnessRefusal>>>,
}

/// Why a witness does not sign the newest checkpoint of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct WitnessRefusal {
    /// The name of the witness.
    pub witness: String,
    /// Whether it has signed a longer or another history of the log.
    pub is_other_history: bool,
    /// The reason in words.
    pub detail: String,
}

impl ShardSigner {
    /// Sets the signer.
    pub fn set_signer(&self, signer: Arc<dyn CheckpointSigner>) {
        *self.signer.lock() = Some(signer);
    }

    /// Returns the signer, if one is set.
    pub fn signer(&self) -> Option<Arc<dyn CheckpointSigner>> {
        self.signer.lock().clone()
    }

    /// Called after opening. Queues all collections with blocks after the last signed checkpoint. After a crash, a
    /// note may be missing or damaged, and is signed again then. If the log was closed, this concerns only the notes
    /// that were written after the last restart point.
    pub fn queue_unsigned(&self, shard: &Shard, is_new_database: bool) {
        assert!(!shard.recovery.is_replaying(), "the log can have further signatures");
        let has_crashed =
            !is_new_database && !shard.env.was_closed_cleanly && !shard.env.has_unsynced_ledgers;
        for (id, view) in shard.current_state().collections.iter() {
            let size = view.collection.ledger.position().end_seq;
            let has_unsigned_leaves =
                size > view.last_signed_checkpoint.map_or(0, |signed| signed.size);
            let may_be_lost = view.last_signed_checkpoint.is_some()
                && (has_crashed
                    || view.collection.has_unsynced_checkpoint_file.load(Ordering::Acquire));
            if may_be_lost {
                shard.sealer.mark_checkpoint_unsynced(&view.collection);
            }
            let is_live = view.descriptor.status == CollectionStatus::Live;
            if has_crashed
                && is_live
                && view.end_seq > view.last_signed_checkpoint.map_or(0, |signed| signed.size)
            {
                self.has_crash_backlog.store(true, Ordering::Relaxed);
            }
            if (is_live && has_unsigned_leaves)
                || (may_be_lost && self.is_note_lost(&shard.env, view))
            {
                shard.sealer.mark_unsigned(&shard.env, *id);
            }
        }
    }

    fn is_note_lost(&self, env: &ShardEnv, view: &CollectionView) -> bool {
        let Some(signed_head) = view.last_signed_checkpoint else { return false };
        let stored = load_note(&*env.host.vfs, &view.collection);
        !stored.is_ok_and(|note| note.is_some_and(|note| note.tree_head == signed_head))
    }

    /// Signs checkpoints of all waiting collections if one has waited long enough. Returns when to call this again, in
    /// monotonic microseconds.
    pub fn sign_if_due(&self, shard: &Shard, scope: JobScope) -> Result<Option<u64>> {
        let now_us = shard.env.host.clock.monotonic_us();
        if !shard.is_leader() || self.signer().is_none() {
            return Ok(None);
        }
        let since_us = unsigned_in_scope(shard, scope).into_values().min();
        let has_crash_backlog = self.has_crash_backlog.load(Ordering::Relaxed);
        let wait_us = if has_crash_backlog { SIGN_AFTER_CRASH_US } else { SIGN_INTERVAL_US };
        match since_us.map(|since_us| since_us + wait_us) {
            None => Ok(None),
            Some(due_us) if due_us > now_us => Ok(Some(due_us)),
            Some(_) => {
                self.has_crash_backlog.store(false, Ordering::Relaxed);
                // One entry for all is cheaper than one for each.
                self.sign_unsigned_in_scope(shard, scope, u64::MAX)?;
                Ok(Some(now_us + SIGN_INTERVAL_US))
            }
        }
    }

    /// Signs checkpoints of all waiting collections, until `deadline_us`. If the key is not available now, they
    /// continue to wait. Leaves out collections with damaged ledgers or tiles: an error would disable the writes of
    /// all others.
    pub fn sign_unsigned(&self, shard: &Shard, deadline_us: u64) -> Result<()> {
        self.sign_unsigned_in_scope(shard, JobScope::All, deadline_us)
    }

    fn sign_unsigned_in_scope(
        &self,
        shard: &Shard,
        scope: JobScope,
        deadline_us: u64,
    ) -> Result<()> {
        let waiting: Vec<CollectionId> = {
            // Another thread removes collections from the list before their signatures are logged. Wait for its
            // result.
            let _guard = self.sign_lock.lock();
            unsigned_in_scope(shard, scope).into_keys().collect()
        };
        let state = shard.snapshot();
        let check_appendable = |view: &CollectionView| view.collection.check_appendable();
        let ids = self.filter_undamaged(shard, &state, waiting, &check_appendable)?;
        let batch_size = if deadline_us == u64::MAX { usize::MAX } else { CLOSE_BATCH_SIZE };
        for ids in ids.chunks(batch_size) {
            match self.sign_if_possible(shard, ids) {
                Err(error) if may_be_tile_damage(&error) => {
                    let check_next_head =
                        |view: &CollectionView| self.next_tree_head(shard, view).map(drop);
                    let undamaged =
                        self.filter_undamaged(shard, &state, ids.to_vec(), &check_next_head)?;
                    self.sign_if_possible(shard, &undamaged)?;
                }
                result => result?,
            }
            if shard.env.host.clock.monotonic_us() >= deadline_us {
                break;
            }
        }
        Ok(())
    }

    /// Returns the collections for which `check` finds no damage. The others do not wait for a signature any more,
    /// until the next block.
    fn filter_undamaged(
        &self,
        shard: &Shard,
        state: &ShardState,
        mut ids: Vec<CollectionId>,
        check: &dyn Fn(&CollectionView) -> Result<()>,
    ) -> Result<Vec<CollectionId>> {
        let mut failure = None;
        ids.retain(|id| match state.collections.get(id).map_or(Ok(()), check) {
            Err(error) if error.code() == Code::Corrupt => {
                shard.sealer.unsigned_since_us.lock().remove(id);
                false
            }
            Err(error) => {
                failure = Some(error);
                false
            }
            Ok(()) => true,
        });
        failure.map_or(Ok(ids), Err)
    }

    /// Ends all blocks with records, and signs all logs. Returns the last entry that belongs to this. Only the leader
    /// of a cluster can do this.
    pub fn sign_all(&self, shard: &Shard) -> Result<u64> {
        shard.seal_all()?;
        shard.write_sealed_blocks()?;
        self.sign_unsigned(shard, u64::MAX)?;
        Ok(shard.snapshot().applied_index)
    }

    /// Stores the checkpoints that the leader has signed, so that the folder of this replica contains them. Stops at
    /// `deadline_us`, in monotonic microseconds. Returns the number of collections whose last records are not signed.
    pub fn store_replicated_notes(&self, shard: &Shard, deadline_us: u64) -> Result<usize> {
        if self.signer().is_none() {
            return Ok(0);
        }
        shard.write_sealed_blocks()?;
        let state = shard.snapshot();
        let ids: Vec<CollectionId> =
            shard.sealer.unsigned_since_us.lock().keys().copied().collect();
        for id in ids {
            let Some(view) = state.collections.get(&id) else { continue };
            let end_seq = view.collection.ledger.position().end_seq;
            let is_signed =
                view.last_signed_checkpoint.is_some_and(|signed| signed.size == end_seq);
            let is_past_deadline = shard.env.host.clock.monotonic_us() > deadline_us;
            if !is_signed || is_past_deadline {
                continue;
            }
            if view
                .collection
                .signed_note
                .load()
                .as_ref()
                .is_some_and(|note| Some(note.tree_head) != view.last_signed_checkpoint)
            {
                // The note is an earlier one, for example from the time when this node led.
                view.collection.signed_note.store(None);
            }
            if self.latest_signed_note(shard, view)?.is_some() {
                shard.sealer.unsigned_since_us.lock().remove(&id);
            }
        }
        let mut unsigned: BTreeSet<CollectionId> =
            state.unsealed_collections().into_iter().collect();
        unsigned.extend(shard.sealer.unsigned_since_us.lock().keys());
        unsigned.retain(|id| {
            state
                .collections
                .get(id)
                .is_some_and(|it| it.descriptor.status.is_owned_by_this_group())
        });
        Ok(unsigned.len())
    }

    /// Returns size and root of the next checkpoint to sign. If the tiles may be damaged, rebuilds them and tries
    /// again. Large tiles are rebuilt in the background; until then this fails with `corrupt`.
    fn next_tree_head(&self, shard: &Shard, view: &CollectionView) -> Result<Option<TreeHead>> {
        let collection = &view.collection;
        let check = || {
            let next_head = verified_tree_head(collection)?;
            next_head
                .map_or(Ok(()), |next_head| check_consistency(view, &next_head))
                .map(|()| next_head)
        };
        let error = match check() {
            Err(error)
                if may_be_tile_damage(&error)
                    && !collection.are_tiles_rebuilt_since_signing.load(Ordering::Acquire) =>
            {
                error
            }
            result => return result,
        };
        let tile_error = online_rebuild::corrupt_tiles_error(collection, &error);
        if collection.ledger.position().end_seq > INLINE_REBUILD_LEAVES_MAX {
            shard.repair_queue.queue_tiles(&shard.env, collection);
            return Err(tile_error);
        }
        if !collection.ledger.try_repair_damage(&tile_error)? {
            return Err(error);
        }
        let next_head = check()?;
        let damage_registry = shard.env.file_pool.damage_registry();
        damage_registry.report(&tile_error);
        damage_registry.mark_repaired(|file| {
            tile_error.file_and_offset().is_some_and(|(tiles_path, _)| file == tiles_path)
        });
        Ok(next_head)
    }

    /// Signs checkpoints of these collections. If the key is not available now, they continue to wait.
    pub fn sign_if_possible(&self, shard: &Shard, ids: &[CollectionId]) -> Result<()> {
        if ids.is_empty() || self.signer().is_none() {
            return Ok(());
        }
        match self.sign(shard, ids) {
            Err(error) if error.code() == Code::Unavailable => {
                let now_us = shard.env.host.clock.monotonic_us();
                let mut unsigned = shard.sealer.unsigned_since_us.lock();
                for id in ids {
                    unsigned.entry(*id).and_modify(|since_us| *since_us = now_us);
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Signs checkpoints of these collections as of the current end of their ledgers.
    pub fn sign(&self, shard: &Shard, ids: &[CollectionId]) -> Result<()> {
        let signer = self.signer().ok_or_else(no_signer_error)?;
        if shard.env.durability == Durability::None {
            return Err(signing_disabled_error());
        }
        // A new leader may not have written all blocks that the former one has signed.
        let is_behind = |view: &CollectionView| {
            view.last_signed_checkpoint
                .is_some_and(|signed| signed.size > view.collection.ledger.position().end_seq)
        };
        if shard.is_replica()
            && ids.iter().any(|id| shard.current_state().collections.get(id).is_some_and(is_behind))
        {
            shard.write_sealed_blocks()?;
        }
        // Fetch the leaves that the checks need before the lock is taken, because they may be in
        // the archive.
        let requeue_all =
            |_: &Error| ids.iter().for_each(|id| shard.sealer.mark_unsigned(&shard.env, *id));
        let state = shard.snapshot();
        let mut views = ids.iter().filter_map(|id| state.collections.get(id));
        views.try_for_each(fetch_signed_leaves).inspect_err(requeue_all)?;
        // Compute and check the next root of each collection, and collect those that lack a
        // signature.
        let _guard = self.sign_lock.lock();
        let state = shard.snapshot();
        let mut to_sign = Vec::new();
        for id in ids {
            shard.env.check_not_stopping().inspect_err(requeue_all)?;
            shard.sealer.unsigned_since_us.lock().remove(id);
            // Only one group signs the log of a collection that moves.
            let may_sign = |view: &&CollectionView| view.descriptor.status.is_owned_by_this_group();
            let Some(view) = state.collections.get(id).filter(may_sign) else { continue };
            let next_head = self.next_tree_head(shard, view).inspect_err(requeue_all)?;
            if let Some(next_head) = next_head {
                debug_assert!(
                    view.last_signed_checkpoint.is_none_or(|last| last.may_precede(&next_head)),
                    "invariant 16: a checkpoint extends the last one"
                );
                let is_new = view.last_signed_checkpoint != Some(next_head);
                if !is_new && view.collection.signed_note.load().is_none() {
                    let stored = self
                        .read_valid_note(&shard.env, view)?
                        .filter(|note| note.tree_head == next_head);
                    view.collection.signed_note.store(stored.map(Arc::new));
                }
                let cached = view.collection.signed_note.load();
                if is_new || cached.as_ref().is_none_or(|note| note.tree_head != next_head) {
                    to_sign.push((view.clone(), next_head, is_new));
                }
            }
        }
        // Log the new sizes and roots. No signature may exist before its entry is durable.
        let new_heads: Vec<_> = to_sign
            .iter()
            .filter(|(.., is_new)| *is_new)
            .map(|(view, next_head, _)| (view.collection.id, *next_head))
            .collect();
        let ids_to_sign = || to_sign.iter().map(|(view, ..)| view.collection.id);
        let requeue_unsigned =
            |_: &Error| ids_to_sign().for_each(|id| shard.sealer.mark_unsigned(&shard.env, id));
        for new_heads in new_heads.chunks(HEADS_PER_ENTRY_MAX) {
            shard.commit(CommitWork::Sign(new_heads.to_vec())).inspect_err(requeue_unsigned)?;
        }
        // Sign the checkpoints, and store them.
        let should_sync = to_sign.len() <= NOTES_SYNCED_MAX;
        for (view, next_head, _) in &to_sign {
            shard
                .env
                .check_not_stopping()
                .and_then(|()| self.write_note(shard, &*signer, view, *next_head, should_sync))
                .inspect_err(requeue_unsigned)?;
        }
        Ok(())
    }

    /// Signs a checkpoint that is already logged, and stores the note.
    fn write_note(
        &self,
        shard: &Shard,
        signer: &dyn CheckpointSigner,
        view: &CollectionView,
        tree_head: TreeHead,
        should_sync: bool,
    ) -> Result<()> {
        debug_assert!(
            !lacks_signing_entry(shard, view, &tree_head) || seeded_bug!("answer_before_commit"),
            "invariant 15: a checkpoint is signed only after its signing entry is applied"
        );
        let origin = signer.origin(&view.descriptor.log_name());
        let note = signer.sign(&Checkpoint::new(&origin, tree_head.size, tree_head.root)?)?;
        let note = SignedNote { tree_head, text: note.to_string() };
        let had_previous = store_note(&*shard.env.host.vfs, &view.collection, &note, should_sync)?;
        // If a power loss undoes the replacement of a durable note, the previous one is still valid. So a short
        // command saves this sync. But `verify` reports a closed database whose unsigned leaves span more than the
        // interval.
        let span_us =
            view.collection.ledger.position().last_time_us.saturating_sub(shard.env.opened_us);
        let is_short_lived = shard.env.was_closed_cleanly && span_us <= SIGN_INTERVAL_US as i64;
        if !(should_sync && had_previous && is_short_lived) {
            shard.sealer.mark_checkpoint_unsynced(&view.collection);
        }
        let path = checkpoint_note_path(&view.collection);
        shard.env.file_pool.damage_registry().mark_repaired(|file| file == path);
        view.collection.signed_note.store(Some(Arc::new(note)));
        view.collection.are_tiles_rebuilt_since_signing.store(false, Ordering::Release);
        Ok(())
    }

    /// Reads the stored note. A writer ignores a damaged one, because it can sign the checkpoint again.
    fn read_valid_note(&self, env: &ShardEnv, view: &CollectionView) -> Result<Option<SignedNote>> {
        let stored = load_note_unless_torn(env, &view.collection);
        let signer = self.signer().filter(|_| !env.read_only);
        let (Some(signer), Some(_)) = (signer, view.last_signed_checkpoint) else { return stored };
        let error = match stored {
            Ok(Some(note)) if !signer.has_valid_signature(&note.text) => Error::corrupt(
                &checkpoint_note_path(&view.collection),
                0,
                "the signature is invalid",
            ),
            Err(error) if error.code() == Code::Corrupt => error,
            stored => return stored,
        };
        env.file_pool.damage_registry().report(&error);
        Ok(None)
    }

    /// Returns the newest signed checkpoint of a collection, if there is one. If a crash has removed the note, and
    /// this node has the key, the checkpoint is signed again.
    pub fn latest_signed_note(
        &self,
        shard: &Shard,
        view: &CollectionView,
    ) -> Result<Option<Arc<SignedNote>>> {
        // Another process signs without replacing the note in the memory of this one.
        let is_newest = |note: &Arc<SignedNote>| {
            !shard.env.has_external_writer || Some(note.tree_head) == view.last_signed_checkpoint
        };
        if let Some(note) = view.collection.signed_note.load_full().filter(is_newest) {
            return Ok(Some(note));
        }
        let stored = self.read_valid_note(&shard.env, view)?;
        let (note, is_current) = match (stored, view.last_signed_checkpoint) {
            (Some(note), Some(signed)) if note.tree_head == signed => (note, true),
            // In a read-only database, the note may be newer than the restart point. Return it if the ledger contains
            // its tree.
            (Some(note), _)
                if shard.env.read_only && ledger_contains(&view.collection, &note.tree_head)? =>
            {
                (note, false)
            }
            (_, Some(signed)) if !shard.env.read_only && !shard.is_leader() => {
                // A replica signs the agreed checkpoint as soon as its ledger contains the tree. So all replicas write
                // the same note.
                let Some(signer) = self.signer() else { return Ok(None) };
                if ledger_contains(&view.collection, &signed)? {
                    self.write_note(shard, &*signer, view, signed, true)?;
                }
                return Ok(view.collection.signed_note.load_full());
            }
            (_, Some(_)) if !shard.env.read_only && self.signer().is_some() => {
                self.sign(shard, &[view.collection.id])?;
                return Ok(view.collection.signed_note.load_full());
            }
            _ => return Ok(None),
        };
        let note = Arc::new(note);
        if is_current {
            view.collection.signed_note.store(Some(note.clone()));
        }
        Ok(Some(note))
    }
}

/// The collections of `scope` that wait for a signature, and since when.
fn unsigned_in_scope(shard: &Shard, scope: JobScope) -> BTreeMap<CollectionId, u64> {
    let state = shard.snapshot();
    let mut waiting = shard.sealer.unsigned_since_us.lock().clone();
    waiting.retain(|id, _| {
        scope.should_run_step(|| state.collections.get(id).is_some_and(needs_archive))
    });
    waiting
}

/// Whether the next signature needs the archive, because the last signed tree ends in an archived segment.
fn needs_archive(view: &CollectionView) -> bool {
    let is_archived =
        |size| view.collection.ledger.archived_end_seq().is_ok_and(|end| (1..end).contains(&size));
    view.last_signed_checkpoint.is_some_and(|signed| is_archived(signed.size))
}

/// Brings the archived leaves that the next signature needs into the cache. Call this before taking a lock that others
/// need.
pub(crate) fn fetch_signed_leaves(view: &CollectionView) -> Result<()> {
    let Some(last_signed) = view.last_signed_checkpoint.filter(|_| needs_archive(view)) else {
        return Ok(());
    };
    let tiles = view.collection.ledger.tiles();
    match proof::consistency_path(&tiles, last_signed.size, tiles.size()) {
        // The check before the signature meets this damage again, and may be able to correct it.
        Err(error) if may_be_tile_damage(&error) => Ok(()),
        path => path.map(drop),
    }
}

/// Whether the collection of `view` is still live, and no applied signing entry covers `head`.
fn lacks_signing_entry(shard: &Shard, view: &CollectionView, head: &TreeHead) -> bool {
    let state = shard.snapshot();
    let current = state.live_view_of(&view.collection, &view.descriptor.name);
    current.is_ok_and(|current| {
        current.last_signed_checkpoint.is_none_or(|logged| logged.size < head.size)
    })
}

/// Whether damaged tiles can be the reason for an error.
fn may_be_tile_damage(error: &Error) -> bool {
    matches!(error.code(), Code::Corrupt | Code::IntegrityViolation)
}

/// Whether the ledger contains the tree of a checkpoint.
fn ledger_contains(collection: &OpenCollection, signed: &TreeHead) -> Result<bool> {
    let tiles = collection.ledger.tiles();
    Ok(signed.size <= tiles.size() && proof::root_at(&tiles, signed.size)? == signed.root)
}

/// Returns size and root at the end of the ledger. Fails with `corrupt` if the tiles do not match the block header.
fn verified_tree_head(collection: &OpenCollection) -> Result<Option<TreeHead>> {
    let tiles = collection.ledger.tiles();
    let Some(last_seq) = tiles.size().checked_sub(1) else { return Ok(None) };
    let Some((header, hash)) = collection.ledger.block_header_containing(last_seq)? else {
        return Err(Error::new(
            Code::Corrupt,
            format!("collection {}: leaf {last_seq} is in no block", collection.id),
        ));
    };
    let mut frontier = tiles.frontier(last_seq)?;
    if frontier.root() != header.merkle_root {
        return Err(Error::new(
            Code::Corrupt,
            format!(
                "collection {}: the tiles do not match the header of block {} ({last_seq} leaves); run \
                 `blockdb verify`",
                collection.id, header.id
            ),
        ));
    }
    frontier.push(hash);
    Ok(Some(TreeHead { size: last_seq + 1, root: frontier.root() }))
}

/// Fails if the tree to be signed does not contain the last signed tree. It is not enough that the log grew and its
/// last header is valid, because an attacker with write access to the files can forge both.
fn check_consistency(view: &CollectionView, next_head: &TreeHead) -> Result<()> {
    let Some(last_signed) = view.last_signed_checkpoint.filter(|last_signed| last_signed.size > 0)
    else {
        return Ok(());
    };
    let is_consistent = last_signed.size <= next_head.size && {
        let path = proof::consistency_path(
            &view.collection.ledger.tiles(),
            last_signed.size,
            next_head.size,
        )?;
        proof::verify_consistency(
            last_signed.size,
            &last_signed.root,
            next_head.size,
            &next_head.root,
            &path,
        )
        .is_ok()
    };
    if is_consistent {
        Ok(())
    } else {
        Err(Error::new(
            Code::IntegrityViolation,
            format!(
                "collection {}: the signed checkpoint of {} leaves does not match the log of {} \
                 leaves, so nothing is signed; run `blockdb verify`",
                view.collection.id, last_signed.size, next_head.size
            ),
        ))
    }
}

fn no_signer_error() -> Error {
    Error::invalid(
        "the signing key is kept outside of the database; open it with the key's file or command. After a restore, \
         put the keys back into global_metadata/keys",
    )
}

fn signing_disabled_error() -> Error {
    Error::new(Code::Unsupported, "checkpoints are not signed in durability mode none")
}
