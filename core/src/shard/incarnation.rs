//! Backup and restore of a shard: one consistent state of all collections, which the backup copies, and the new start
//! of their logs in the restored database.
//!
//! Checkpoints signed after the backup are not in the copy, but clients remember them. To avoid contradicting them,
//! each restored log continues under a new origin, for which nothing was signed yet. Its first leaf names the log it
//! continues. A replica that continues without the majority of its group does the same (`shard/incarnation/renewal.rs`).

pub mod renewal;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionId, Descriptor, Status};
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::proof::{self, Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::acts::{Act, add_own_leaf};
use crate::shard::commit::committer::Work;
use crate::shard::entry::BatchBuilder;
use crate::shard::environment::Environment;
use crate::shard::placement::registration::retire_groups;
use crate::shard::restart_point::{Copied, RestartPoint};
use crate::shard::state::{ShardState, View};
use crate::sorting::ColdSort;

/// Maximum number of collections whose new generation is logged by one entry.
pub(in crate::shard) const COLLECTIONS_OF_ENTRY_MAX: usize = 1_000;

/// Why a log continues under a new origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum Cause {
    /// The database was restored from a backup.
    Restore,
    /// Its group has lost the majority of its replicas.
    Recovery,
}

/// A consistent state of all collections. All its records are in blocks.
#[derive(Debug)]
pub struct Cut {
    /// A published state that contains these records. It may contain later changes as well.
    pub state: Arc<ShardState>,
    /// End of each ledger in the consistent state.
    pub ends: BTreeMap<CollectionId, u64>,
    /// Time of the consistent state, in microseconds since the epoch.
    pub time_us: i64,
}

/// An entry of the replicated log that ended the blocks of all collections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommonEnd {
    /// Index of this entry or a later one. A node that has applied it has all these blocks.
    pub applied: u64,
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// End of each collection's ledger.
    pub ends: BTreeMap<CollectionId, u64>,
}

/// Returns which of the records `erased` have a later revision. This follows from the leaves without the keys.
fn replaced_records(view: &View, erased: &Positions) -> Result<HashSet<u64>> {
    let mut replaced = HashSet::new();
    let first = erased.first().unwrap_or(view.end_seq);
    for leaf in view.collection.ledger.iter(first, false).for_hashing() {
        replaced.extend(leaf?.prev_seq.filter(|seq| erased.contains(*seq)));
    }
    Ok(replaced)
}

impl Cut {
    /// Ends the blocks of all collections with one entry, and waits until they are in the ledgers. Writers are not
    /// blocked.
    pub fn everywhere(shard: &Shard) -> Result<Cut> {
        // While this operation is in progress, no collection can be created. So each has its first leaf or does not
        // exist.
        let act = Act::begin(shard)?;
        let state = shard.snapshot();
        let mut ids: Vec<CollectionId> = state.collections.keys().copied().collect();
        ids.cold_sort();
        let sealed = shard.commit(Work::Seal(ids.clone()))?;
        drop(act);
        shard.write_blocks()?;
        let ends = ids.into_iter().zip(sealed.first_seqs).collect();
        Ok(Cut { state, ends, time_us: sealed.time_us })
    }

    /// Returns the state at `end`, which another node has logged. Waits until this node has all blocks up to it.
    pub fn at(shard: &Shard, end: CommonEnd) -> Result<Cut> {
        let has_applied = || Ok((shard.snapshot().applied >= end.applied).then_some(()));
        let no_work =
            || Err(Error::new(Code::Unavailable, "no thread applies the entries of other nodes"));
        shard.env.wait_for_workers("the entries of another node", has_applied, no_work)?;
        shard.write_blocks()?;
        Ok(Cut { state: shard.snapshot(), ends: end.ends, time_us: end.time_us })
    }
}

/// Returns a generation for a recovery that is higher than the `known` ones, and than all that the lost replicas can
/// have used. These have added one per dropped collection, while the clock in milliseconds grows much faster.
pub fn incarnation_after(known: impl IntoIterator<Item = u64>, now_us: i64) -> u64 {
    let newest = known.into_iter().max().unwrap_or(1);
    u64::try_from(now_us / 1000).unwrap_or(0).max(newest.saturating_add(1))
}

/// Starts the new generation of all logs in a restored database, if this is still to be done. If a crash
/// interrupts it, the next opening completes it.
pub fn begin_incarnation(shard: &Shard) -> Result<()> {
    let copied = shard.sealer.lock().copied;
    match copied {
        Some(Copied::Whole { incarnation }) => record_all_incarnations(shard, incarnation)?,
        Some(Copied::Replica) => {}
        _ => return Ok(()),
    }
    shard.make_restart_point()?;
    shard.sealer.lock().update(&shard.env, |next| {
        next.copied = None;
        next.lost_erasures.clear();
        next.described.clear();
    })
}

fn record_all_incarnations(shard: &Shard, incarnation: u64) -> Result<()> {
    let act = Act::begin(shard)?;
    let RestartPoint { lost_erasures: lost, described, .. } = shard.restart_point();
    let state = shard.snapshot();
    let mut due: Vec<&View> = state
        .collections
        .values()
        .filter(|view| view.descriptor.status == Status::Live)
        .filter(|view| view.descriptor.incarnation() < incarnation)
        .collect();
    // The system collection comes first, because the descriptors of the others are records of it.
    due.cold_sort_by_key(|view| (view.collection.id != state.system, view.collection.id));
    for views in due.chunks(COLLECTIONS_OF_ENTRY_MAX) {
        record_incarnations(&act, views, incarnation, Cause::Restore, &lost)?;
    }
    // This comes second, because the first new leaf of a log has to be the one that begins its generation.
    retire_groups(&act)?;
    // The live collections of other groups were recorded with their new generation.
    let gathered = described.iter().filter_map(|other| state.collections.get(&other.id));
    for view in gathered.filter(|view| view.descriptor.tombstone.is_some()) {
        act.record(&view.descriptor, None)?;
    }
    let is_lost = |view: &&View| {
        view.descriptor.status == Status::Purged && lost.contains_key(&view.collection.id)
    };
    let purged: Vec<&View> = state.collections.values().filter(is_lost).collect();
    purged
        .chunks(COLLECTIONS_OF_ENTRY_MAX)
        .try_for_each(|views| record_lost_purges(&act, views))?;
    record_lost_ends(&act)
}

/// Logs the restored end of each dropped collection whose last leaves are missing. The copy of a monitor lacks those
/// after its last round, because a server does not show dropped collections. The earlier descriptor stays in the log.
fn record_lost_ends(act: &Act<'_>) -> Result<()> {
    let state = act.shard.snapshot();
    let mut views: Vec<&View> = state.collections.values().collect();
    views.cold_sort_by_key(|view| view.collection.id);
    for view in views.into_iter().filter(|view| view.descriptor.status.is_own()) {
        let mut descriptor = Descriptor::clone(&view.descriptor);
        // A backup contains the last checkpoint of a dropped log, and all its leaves.
        let is_cut = |it: &&mut Tombstone| it.size > view.end_seq && view.signed.is_none();
        let Some(tombstone) = descriptor.tombstone.as_mut().filter(is_cut) else { continue };
        tombstone.size = view.end_seq;
        tombstone.root = proof::root_at(&view.collection.ledger.tiles(), view.end_seq)?;
        act.record(&descriptor, None)?;
    }
    Ok(())
}

/// Logs the purges of collections that were purged after the restored or recovered state. Their documents are missing.
pub(in crate::shard) fn record_lost_purges(act: &Act<'_>, views: &[&View]) -> Result<()> {
    let mut batch = BatchBuilder::new(act.permit, None);
    batch.part(act.shard.env.database_id);
    for view in views {
        let mut descriptor =
            Descriptor { status: Status::Purged, ..Descriptor::clone(&view.descriptor) };
        if descriptor.tombstone.is_none() {
            let dropped_us = act.shard.env.times.now_us();
            let size = view.end_seq;
            let root = proof::root_at(&view.collection.ledger.tiles(), size)?;
            descriptor.tombstone = Some(Tombstone { dropped_us, size, root, erased: false });
        }
        act.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    act.shard.commit(Work::Write(batch.finish())).map(drop)
}

/// Begins the new logs of `views` with one entry. All their leaves must be in blocks.
pub(in crate::shard) fn record_incarnations(
    act: &Act<'_>,
    views: &[&View],
    incarnation: u64,
    cause: Cause,
    lost: &BTreeMap<CollectionId, Positions>,
) -> Result<()> {
    let system = act.shard.env.database_id;
    let mut batch = BatchBuilder::new(act.permit, None);
    batch.part(system);
    for view in views.iter().filter(|view| view.collection.id == system) {
        add_incarnation(&act.shard.env, &mut batch, view, incarnation, cause)?;
    }
    for view in views {
        let mut descriptor = Descriptor::clone(&view.descriptor);
        descriptor.predecessors = incarnation - 1;
        descriptor.recovered_seq = (cause == Cause::Recovery).then_some(view.end_seq);
        descriptor.recovered_from = (cause == Cause::Recovery).then(|| view.descriptor.lineage());
        act.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    for view in views.iter().filter(|view| view.collection.id != system) {
        batch.part(view.collection.id);
        add_incarnation(&act.shard.env, &mut batch, view, incarnation, cause)?;
        if let Some(positions) = lost.get(&view.collection.id) {
            add_lost_erasure(&act.shard.env, &mut batch, view, positions, cause)?;
        }
    }
    act.shard.commit(Work::Write(batch.finish())).map(drop)
}

/// Adds an erasure of records whose erasures are in blocks that were not restored, or that a recovered replica lacks.
/// After a restore, the new log would otherwise not explain why their documents are missing.
fn add_lost_erasure(
    env: &Environment,
    batch: &mut BatchBuilder,
    view: &View,
    positions: &Positions,
    cause: Cause,
) -> Result<()> {
    let known = view.collection.erasures.load_full();
    let mut lost = positions.clone();
    lost.remove(&known.positions);
    let replaced = match view.collection.has_personal_keys {
        true => replaced_records(view, &lost)?,
        false => HashSet::new(),
    };
    let mut records = 0;
    let mut keys = 0;
    let mut reader = view.collection.ledger.reader();
    for seq in lost.iter() {
        let leaf = match reader.read_leaf(seq) {
            // A restore has kept this hole.
            Err(error) if error.code() == Code::Corrupt && cause == Cause::Restore => continue,
            leaf => leaf?,
        };
        let Some(leaf) = leaf.filter(|leaf| leaf.kind == LeafKind::Record) else { continue };
        records += 1;
        keys += u64::from(match &leaf.key {
            Some(key) => view.collection.is_newest_of(key, seq, view.end_seq)?,
            // The erasure has removed the key too.
            None => !replaced.contains(&seq),
        });
    }
    if records > 0 {
        let reason = match cause {
            Cause::Restore => "erased before the restore of an earlier state",
            Cause::Recovery => "erased before the recovery from an earlier state",
        };
        let erasure = Erasure { positions: lost, records, keys, reason: reason.to_owned() };
        add_own_leaf(env, batch, LeafKind::Erasure, &erasure.to_document()?);
    }
    Ok(())
}

/// Adds the leaf that begins the new log. It names the previous log with its size and root.
fn add_incarnation(
    env: &Environment,
    batch: &mut BatchBuilder,
    view: &View,
    incarnation: u64,
    cause: Cause,
) -> Result<()> {
    let root = proof::root_at(&view.collection.ledger.tiles(), view.end_seq)?;
    let now_us = env.times.now_us();
    let mut object = Object::new();
    object.insert("incarnation", Value::Int(incarnation as i64));
    object.insert("continues", Value::String(view.descriptor.log_name()));
    object.insert("size", Value::Int(view.end_seq as i64));
    object.insert("root", Value::Binary(root.to_vec()));
    object.insert("restored_at", Value::Timestamp(Timestamp::from_micros(now_us)));
    if cause == Cause::Recovery {
        object.insert("cause", Value::String("recovery".to_owned()));
    }
    if let Some(seq) = view.descriptor.recovered_seq.filter(|seq| *seq < view.end_seq) {
        object.insert("recovered", Value::Int(seq as i64));
    }
    add_own_leaf(env, batch, LeafKind::Incarnation, &Document::from_value(&object)?);
    Ok(())
}
