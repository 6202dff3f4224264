//! Writes the directory (`state/directory.rs`) when a database gets further groups, or continues without them.

use crate::document::Document;
use crate::error::Result;
use crate::ledger::BodySlot;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::read::KeyRange;
use crate::shard::state::ShardState;
use crate::shard::state::directory::{
    DirectoryRecord, GroupRecord, PREFIX, Placement, PlacementPolicy,
};

impl DirectoryRecord {
    /// Logs this record as a part of the operation `admin_op`.
    pub fn commit(&self, act: &AdminOp<'_>) -> Result<()> {
        let (key, body) = self.encode()?;
        act.commit_system_record(&key, &body)
    }
}

/// Reads the directory from the system collection while the database is opened.
pub fn load_directory(shard: &Shard) -> Result<()> {
    let mut commit_state = shard.committer.lock_state();
    let mut state = ShardState::clone(&commit_state.state);
    let system = commit_state.state.collections[&state.system_id].clone();
    for leaf in system.scan(&KeyRange::prefix(PREFIX.as_bytes())) {
        let leaf = leaf?;
        if let (Some(key), BodySlot::Live { body, .. }) = (leaf.key, leaf.slot) {
            state.apply_directory_record(leaf.seq, &key, &Document::from_canonical(body)?)?;
        }
    }
    if state.directory.is_some() {
        shard.publish(&mut commit_state, state);
    }
    Ok(())
}

/// Records that all collections are in group 0, and that there is no other one. This is the state after a restore.
pub(in crate::shard) fn retire_groups(act: &AdminOp<'_>) -> Result<()> {
    let state = act.shard.snapshot();
    let Some(directory) = state.groups() else { return Ok(()) };
    for (name, place) in &directory.placements {
        if place.group != 0 || place.moving.is_some() {
            let place =
                Placement { group: 0, moving: None, stamp: place.stamp + 1, ..place.clone() };
            DirectoryRecord::Placement(name.clone(), place).commit(act)?;
        }
    }
    DirectoryRecord::Policy(PlacementPolicy::default()).commit(act)?;
    // The groups come last, so that the next opening continues after a crash.
    directory.groups.keys().try_for_each(|number| {
        let retired = GroupRecord { is_retired: true, ..GroupRecord::default() };
        DirectoryRecord::Group(*number, retired).commit(act)
    })
}

/// Records that all further groups wait for their recovery. `generation` is that of group 0, which has just been
/// recovered.
pub fn suspend_groups(shard: &Shard, incarnation: u64) -> Result<()> {
    let act = AdminOp::begin(shard)?;
    let state = shard.snapshot();
    let Some(directory) = state.groups() else { return Ok(()) };
    // The groups may know stamps of records that this directory has lost. The generation is far higher than those.
    for name in &directory.moving {
        let place = &directory.placements[name];
        let place = Placement { stamp: incarnation.max(place.stamp + 1), ..place.clone() };
        DirectoryRecord::Placement(name.clone(), place).commit(&act)?;
    }
    directory.groups.iter().try_for_each(|(number, group)| {
        let (replicas, leaving) = Default::default();
        let waiting = GroupRecord {
            replicas,
            leaving,
            is_founded: true,
            is_waiting: true,
            ..GroupRecord::clone(group)
        };
        DirectoryRecord::Group(*number, waiting).commit(&act)
    })
}
