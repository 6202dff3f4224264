//! Writes the directory (`state/directory.rs`), which lists the groups of a cluster and the group of each
//! collection, when a database gets further groups, or continues without them.

use crate::document::Document;
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::read::KeyRange;
use crate::shard::state::ShardState;
use crate::shard::state::directory::{
    DIRECTORY_KEY_PREFIX, DirectoryRecord, GroupRecord, Placement, PlacementPolicy,
};

impl DirectoryRecord {
    /// Logs this record as a part of the operation `admin_op`.
    pub fn commit(&self, admin_op: &AdminOp<'_>) -> Result<()> {
        let (key, body) = self.encode()?;
        admin_op.commit_system_record(&key, &body)
    }
}

/// Reads the directory from the system collection while the database is opened.
pub fn load_placement_directory(shard: &Shard) -> Result<()> {
    let mut commit_state = shard.committer.lock_state();
    let mut state = ShardState::clone(&commit_state.state);
    let system_view = commit_state.state.collections[&state.system_collection_id].clone();
    for leaf in system_view.scan(&KeyRange::prefix(DIRECTORY_KEY_PREFIX.as_bytes())) {
        let leaf = leaf?;
        if let (Some(key), LedgerBodySlot::Live { body, .. }) = (leaf.key, leaf.body_slot) {
            state.apply_directory_record(leaf.seq, &key, &Document::from_canonical(body)?)?;
        }
    }
    if state.group_directory.is_some() {
        shard.publish(&mut commit_state, state);
    }
    Ok(())
}

/// Records that all collections are in group 0, and that there is no other one. This is the state after a restore.
pub(in crate::shard) fn retire_other_groups(admin_op: &AdminOp<'_>) -> Result<()> {
    let state = admin_op.shard.snapshot();
    let Some(directory) = state.multi_group_directory() else { return Ok(()) };
    for (name, placement) in &directory.placements {
        if placement.group != 0 || placement.active_move.is_some() {
            let placement = Placement {
                group: 0,
                active_move: None,
                fencing_token: placement.fencing_token + 1,
                ..placement.clone()
            };
            DirectoryRecord::Placement(name.clone(), placement).commit(admin_op)?;
        }
    }
    DirectoryRecord::Policy(PlacementPolicy::default()).commit(admin_op)?;
    // The groups come last, so that the next opening continues after a crash.
    directory.groups.keys().try_for_each(|number| {
        let retired = GroupRecord { is_retired: true, ..GroupRecord::default() };
        DirectoryRecord::Group(*number, retired).commit(admin_op)
    })
}

/// Records that all further groups wait for their recovery. `generation` is that of group 0, which has just been
/// recovered.
pub fn mark_groups_awaiting_recovery(shard: &Shard, generation: u64) -> Result<()> {
    let admin_op = AdminOp::begin(shard)?;
    let state = shard.snapshot();
    let Some(directory) = state.multi_group_directory() else { return Ok(()) };
    // The groups may know stamps of records that this directory has lost. The generation is far higher than those.
    for name in &directory.moving_collections {
        let placement = &directory.placements[name];
        let placement = Placement {
            fencing_token: generation.max(placement.fencing_token + 1),
            ..placement.clone()
        };
        DirectoryRecord::Placement(name.clone(), placement).commit(&admin_op)?;
    }
    directory.groups.iter().try_for_each(|(number, group)| {
        let (replicas, leaving_replicas) = Default::default();
        let waiting_record = GroupRecord {
            replicas,
            leaving_replicas,
            is_bootstrapped: true,
            awaits_recovery: true,
            ..GroupRecord::clone(group)
        };
        DirectoryRecord::Group(*number, waiting_record).commit(&admin_op)
    })
}
