//! Backup and restore of a shard: one consistent state of all collections, which the backup copies, and the new start
//! of their logs in the restored database.
//!
//! Checkpoints signed after the backup are not in the copy, but clients remember them. To avoid contradicting them,
//! each restored log continues under a new origin, for which nothing was signed yet. Its first leaf names the log it
//! continues. A replica that continues without the majority of its group does the same (`shard/log_generation/forced_recovery.rs`).

pub mod forced_recovery;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::proof::{self, Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::admin_op::{AdminOp, add_admin_leaf};
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::ShardEnv;
use crate::shard::placement::registration::retire_other_groups;
use crate::shard::restart_point::{FolderCopyKind, RestartPoint};
use crate::shard::state::{CollectionView, ShardState};
use crate::sorting::SizeOptimizedSort;

/// Maximum number of collections whose new generation is logged by one entry.
pub(in crate::shard) const COLLECTIONS_PER_ENTRY_MAX: usize = 1_000;

/// Why a log continues under a new origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum GenerationCause {
    /// The database was restored from a backup.
    Restore,
    /// Its group has lost the majority of its replicas.
    Recovery,
}

/// A consistent state of all collections. All its records are in blocks.
#[derive(Debug)]
pub struct SealedSnapshot {
    /// A published state that contains these records. It may contain later changes as well.
    pub state: Arc<ShardState>,
    /// End of each ledger in the consistent state.
    pub end_seqs: BTreeMap<CollectionId, u64>,
    /// Time of the consistent state, in microseconds since the epoch.
    pub time_us: i64,
}

/// An entry of the replicated log that ended the blocks of all collections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SealPoint {
    /// Index of this entry or a later one. A node that has applied it has all these blocks.
    pub applied_index: u64,
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// End of each collection's ledger.
    pub end_seqs: BTreeMap<CollectionId, u64>,
}

/// Returns which of the records `erased` have a later revision. This follows from the leaves without the keys.
fn superseded_seqs(view: &CollectionView, erased: &Positions) -> Result<HashSet<u64>> {
    let mut superseded = HashSet::new();
    let first = erased.first().unwrap_or(view.end_seq);
    for leaf in view.collection.ledger.iter_without_bodies(first).leaving_keys_in_bodies() {
        superseded.extend(leaf?.prev_seq.filter(|seq| erased.contains(*seq)));
    }
    Ok(superseded)
}

impl SealedSnapshot {
    /// Ends the blocks of all collections with one entry, and waits until they are in the ledgers. Writers are not
    /// blocked.
    pub fn seal_all(shard: &Shard) -> Result<SealedSnapshot> {
        // While this operation is in progress, no collection can be created. So each has its first leaf or does not
        // exist.
        let admin_op = AdminOp::begin(shard)?;
        let state = shard.snapshot();
        let mut ids: Vec<CollectionId> = state.collections.keys().copied().collect();
        ids.size_optimized_sort();
        let seal_outcome = shard.commit(CommitWork::Seal(ids.clone()))?;
        drop(admin_op);
        shard.write_sealed_blocks()?;
        let end_seqs = ids.into_iter().zip(seal_outcome.first_seqs).collect();
        Ok(SealedSnapshot { state, end_seqs, time_us: seal_outcome.time_us })
    }

    /// Returns the state at `seal_point`, which another node has logged. Waits until this node has all blocks up to it.
    pub fn wait_for(shard: &Shard, seal_point: SealPoint) -> Result<SealedSnapshot> {
        let has_applied =
            || Ok((shard.snapshot().applied_index >= seal_point.applied_index).then_some(()));
        let no_work =
            || Err(Error::new(Code::Unavailable, "no thread applies the entries of other nodes"));
        shard.env.wait_for_workers("the entries of another node", has_applied, no_work)?;
        shard.write_sealed_blocks()?;
        Ok(SealedSnapshot {
            state: shard.snapshot(),
            end_seqs: seal_point.end_seqs,
            time_us: seal_point.time_us,
        })
    }
}

/// Returns a generation for a recovery that is higher than `known_generations`, and than all that the lost
/// replicas can have used. These have added one per dropped collection, while the clock in milliseconds grows
/// much faster.
pub fn next_generation(known_generations: impl IntoIterator<Item = u64>, now_us: i64) -> u64 {
    let newest = known_generations.into_iter().max().unwrap_or(1);
    u64::try_from(now_us / 1000).unwrap_or(0).max(newest.saturating_add(1))
}

/// Starts the new generation of all logs in a restored database, if this is still to be done. If a crash
/// interrupts it, the next opening completes it.
pub fn begin_log_generation(shard: &Shard) -> Result<()> {
    let folder_copy_kind = shard.sealer.lock().folder_copy_kind;
    match folder_copy_kind {
        Some(FolderCopyKind::Restored { log_generation: generation }) => {
            record_all_generations(shard, generation)?
        }
        // The ledgers were copied from another node of the cluster, so their logs continue unchanged.
        Some(FolderCopyKind::Replica) => {}
        _ => return Ok(()),
    }
    shard.make_restart_point()?;
    shard.sealer.lock().update(&shard.env, |next| {
        next.folder_copy_kind = None;
        next.erasures_to_reapply.clear();
        next.other_group_descriptors.clear();
    })
}

fn record_all_generations(shard: &Shard, generation: u64) -> Result<()> {
    let admin_op = AdminOp::begin(shard)?;
    let RestartPoint { erasures_to_reapply: lost_erasures, other_group_descriptors, .. } =
        shard.restart_point();
    let state = shard.snapshot();
    let mut outdated: Vec<&CollectionView> = state
        .collections
        .values()
        .filter(|view| view.descriptor.status == CollectionStatus::Live)
        .filter(|view| view.descriptor.log_generation() < generation)
        .collect();
    // The system collection comes first, because the descriptors of the others are records of it.
    outdated.size_optimized_sort_by_key(|view| {
        (view.collection.id != state.system_collection_id, view.collection.id)
    });
    for views in outdated.chunks(COLLECTIONS_PER_ENTRY_MAX) {
        record_generations(&admin_op, views, generation, GenerationCause::Restore, &lost_erasures)?;
    }
    // This comes second, because the first new leaf of a log has to be the one that begins its generation.
    retire_other_groups(&admin_op)?;
    // The live collections of other groups were recorded with their new generation.
    let other_group_views = other_group_descriptors
        .iter()
        .filter_map(|descriptor| state.collections.get(&descriptor.id));
    for view in other_group_views.filter(|view| view.descriptor.tombstone.is_some()) {
        admin_op.commit_descriptor(&view.descriptor, None)?;
    }
    let was_purged_after_backup = |view: &&CollectionView| {
        view.descriptor.status == CollectionStatus::Purged
            && lost_erasures.contains_key(&view.collection.id)
    };
    let purged: Vec<&CollectionView> =
        state.collections.values().filter(was_purged_after_backup).collect();
    purged
        .chunks(COLLECTIONS_PER_ENTRY_MAX)
        .try_for_each(|views| record_lost_purges(&admin_op, views))?;
    record_truncated_tombstones(&admin_op)
}

/// Logs the restored end of each dropped collection whose last leaves are missing. The copy of a monitor lacks those
/// after its last round, because a server does not show dropped collections. The earlier descriptor stays in the log.
fn record_truncated_tombstones(admin_op: &AdminOp<'_>) -> Result<()> {
    let state = admin_op.shard.snapshot();
    let mut views: Vec<&CollectionView> = state.collections.values().collect();
    views.size_optimized_sort_by_key(|view| view.collection.id);
    for view in views.into_iter().filter(|view| view.descriptor.status.is_owned_by_this_group()) {
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        // A backup contains the last checkpoint of a dropped log, and all its leaves.
        let is_truncated =
            |it: &&mut Tombstone| it.size > view.end_seq && view.last_signed_checkpoint.is_none();
        let Some(tombstone) = descriptor.tombstone.as_mut().filter(is_truncated) else { continue };
        tombstone.size = view.end_seq;
        tombstone.root = proof::root_at(&view.collection.ledger.tiles(), view.end_seq)?;
        admin_op.commit_descriptor(&descriptor, None)?;
    }
    Ok(())
}

/// Logs the purges of collections that were purged after the restored or recovered state. Their documents are missing.
pub(in crate::shard) fn record_lost_purges(
    admin_op: &AdminOp<'_>,
    views: &[&CollectionView],
) -> Result<()> {
    let mut batch = BatchBuilder::new(admin_op.permit, None);
    batch.begin_collection_part(admin_op.shard.env.system_collection_id);
    for view in views {
        let mut descriptor = CollectionDescriptor {
            status: CollectionStatus::Purged,
            ..CollectionDescriptor::clone(&view.descriptor)
        };
        if descriptor.tombstone.is_none() {
            let dropped_us = admin_op.shard.env.commit_clock.now_us();
            let size = view.end_seq;
            let root = proof::root_at(&view.collection.ledger.tiles(), size)?;
            descriptor.tombstone = Some(Tombstone { dropped_us, size, root, erased: false });
        }
        admin_op.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    admin_op.shard.commit(CommitWork::Write(batch.finish())).map(drop)
}

/// Begins the new logs of `views` with one entry. All their leaves must be in blocks.
pub(in crate::shard) fn record_generations(
    admin_op: &AdminOp<'_>,
    views: &[&CollectionView],
    generation: u64,
    cause: GenerationCause,
    lost_erasures: &BTreeMap<CollectionId, Positions>,
) -> Result<()> {
    let system_id = admin_op.shard.env.system_collection_id;
    let mut batch = BatchBuilder::new(admin_op.permit, None);
    batch.begin_collection_part(system_id);
    for view in views.iter().filter(|view| view.collection.id == system_id) {
        add_generation_leaf(&admin_op.shard.env, &mut batch, view, generation, cause)?;
    }
    for view in views {
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        // A descriptor stores its log generation as the number of earlier logs with the same name.
        descriptor.predecessor_count = generation - 1;
        descriptor.recovery_leaf_seq = (cause == GenerationCause::Recovery).then_some(view.end_seq);
        descriptor.generation_before_recovery =
            (cause == GenerationCause::Recovery).then(|| view.descriptor.base_generation());
        admin_op.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    for view in views.iter().filter(|view| view.collection.id != system_id) {
        batch.begin_collection_part(view.collection.id);
        add_generation_leaf(&admin_op.shard.env, &mut batch, view, generation, cause)?;
        if let Some(positions) = lost_erasures.get(&view.collection.id) {
            add_lost_erasure(&admin_op.shard.env, &mut batch, view, positions, cause)?;
        }
    }
    admin_op.shard.commit(CommitWork::Write(batch.finish())).map(drop)
}

/// Adds an erasure of records whose erasures are in blocks that were not restored, or that a recovered replica lacks.
/// After a restore, the new log would otherwise not explain why their documents are missing.
fn add_lost_erasure(
    env: &ShardEnv,
    batch: &mut BatchBuilder,
    view: &CollectionView,
    positions: &Positions,
    cause: GenerationCause,
) -> Result<()> {
    let known_erasures = view.collection.erasures.load_full();
    let mut lost_positions = positions.clone();
    lost_positions.remove(&known_erasures.positions);
    let superseded = if view.collection.has_personal_keys {
        superseded_seqs(view, &lost_positions)?
    } else {
        HashSet::new()
    };
    let mut record_count = 0;
    let mut key_count = 0;
    let mut reader = view.collection.ledger.reader();
    for seq in lost_positions.iter() {
        let leaf = match reader.read_leaf_without_body(seq) {
            // A restore has kept this hole.
            Err(error) if error.code() == Code::Corrupt && cause == GenerationCause::Restore => {
                continue;
            }
            leaf => leaf?,
        };
        let Some(leaf) = leaf.filter(|leaf| leaf.kind == LeafKind::Record) else { continue };
        record_count += 1;
        key_count += u64::from(match &leaf.key {
            Some(key) => view.collection.is_newest_revision_of(key, seq, view.end_seq)?,
            // The erasure has removed the key too.
            None => !superseded.contains(&seq),
        });
    }
    if record_count > 0 {
        let reason = match cause {
            GenerationCause::Restore => "erased before the restore of an earlier state",
            GenerationCause::Recovery => "erased before the recovery from an earlier state",
        };
        let erasure = Erasure {
            positions: lost_positions,
            records: record_count,
            keys: key_count,
            reason: reason.to_owned(),
        };
        add_admin_leaf(env, batch, LeafKind::Erasure, &erasure.to_document()?);
    }
    Ok(())
}

/// Adds the leaf that begins the new log. It names the previous log with its size and root.
fn add_generation_leaf(
    env: &ShardEnv,
    batch: &mut BatchBuilder,
    view: &CollectionView,
    generation: u64,
    cause: GenerationCause,
) -> Result<()> {
    let root = proof::root_at(&view.collection.ledger.tiles(), view.end_seq)?;
    let now_us = env.commit_clock.now_us();
    let mut object = Object::new();
    object.insert("incarnation", Value::Int(generation as i64));
    object.insert("continues", Value::String(view.descriptor.log_name()));
    object.insert("size", Value::Int(view.end_seq as i64));
    object.insert("root", Value::Binary(root.to_vec()));
    object.insert("restored_at", Value::Timestamp(Timestamp::from_micros(now_us)));
    if cause == GenerationCause::Recovery {
        object.insert("cause", Value::String("recovery".to_owned()));
    }
    if let Some(seq) = view.descriptor.recovery_leaf_seq.filter(|seq| *seq < view.end_seq) {
        object.insert("recovered", Value::Int(seq as i64));
    }
    add_admin_leaf(env, batch, LeafKind::Incarnation, &Document::from_value(&object)?);
    Ok(())
}
