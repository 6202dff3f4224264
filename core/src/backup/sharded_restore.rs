//! A restore that keeps the groups of a cluster. No machine restores more than its own groups.
//!
//! ```text
//!   restore: group 0 ──▶ its directory lists the other groups as awaited ──▶ nodes join ──▶ one node restores each group
//! ```
//!
//! This file has the first two steps, and `multi_raft/fan_out/restore.rs` the others. An awaited group counts
//! as founded, which means that it has had its first leader. So calls that need it fail, and none returns a
//! result without its collections.
//!
//! The groups get new numbers. Their system collections are new, and witnesses would refuse them under the names of
//! the old ones.

use std::collections::BTreeMap;

use crate::backup::snapshot::SourceCollection;
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::database::restored::{read_restore_record, restored_log_record_key};
use crate::database::{Database, Options};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::state::directory::{
    DirectoryRecord, GroupRecord, PendingRestore, Placement, PlacementPolicy, ShardDirectory,
};

/// The record of the system collection with the file of erasures for the awaited groups.
const ERASURES_KEY: &str = "restore/erasures";

fn write_system_value(admin_op: &AdminOp<'_>, key: &str, value: Value) -> Result<()> {
    admin_op
        .commit_system_record(key, &Document::from_value(&Object::from_iter([("value", value)]))?)
}

/// The file of erasures that the last restore of group 0 with such a file was given.
#[cfg(all(feature = "cluster", feature = "client"))]
pub(crate) fn stored_erasure_file(root_shard: &Shard) -> Result<Option<String>> {
    Ok(read_restore_record(root_shard, ERASURES_KEY)?
        .and_then(|file| file.as_str().map(str::to_owned)))
}

impl Options {
    /// Lets a restore keep the groups of a cluster. It then creates only group 0. The other groups are restored by the
    /// nodes of the new cluster, as soon as it has `nodes` nodes. This needs a backup that a server has made in its
    /// `backup.place`.
    pub fn keep_groups(mut self, nodes: Option<u32>) -> Self {
        self.restore_cluster_node_count = nodes;
        self
    }
}

/// Returns the collections that were moving to or from group 0, and are not restored with it. They get the status
/// `moved`. If no other group is restored (`is_single_group`), so do the purged ones that the backup skips.
pub(super) fn abandoned_collections<'d>(
    absent_descriptors: impl Iterator<Item = &'d CollectionDescriptor>,
    is_single_group: bool,
) -> Vec<CollectionDescriptor> {
    let is_abandoned = |it: &&CollectionDescriptor| match it.status {
        CollectionStatus::MovingIn | CollectionStatus::MovingOut => true,
        status => is_single_group && status == CollectionStatus::Purged,
    };
    absent_descriptors
        .filter(is_abandoned)
        .map(|it| CollectionDescriptor { status: CollectionStatus::Moved, ..it.clone() })
        .collect()
}

/// Records where the live collections of the awaited groups begin their new logs. Receipts and files of erasures read
/// this past of a collection in group 0, also after it has moved.
pub(super) fn record_log_starts<'o>(
    database: &Database,
    live_collections: impl Iterator<Item = &'o SourceCollection>,
) -> Result<()> {
    let admin_op = AdminOp::begin(&database.shard)?;
    let generation = database.restore_generation();
    for SourceCollection { descriptor, end_seq, .. } in live_collections {
        let status = CollectionStatus::Moved;
        let predecessor_count = generation - 1;
        admin_op.commit_descriptor(
            &CollectionDescriptor { status, predecessor_count, ..descriptor.clone() },
            None,
        )?;
        write_system_value(
            &admin_op,
            &restored_log_record_key(descriptor.id, generation),
            Value::Int(*end_seq as i64),
        )?;
    }
    Ok(())
}

/// Lists a successor for each group of `old_directory`, except for `missing_groups`. The first opening has retired all
/// of them.
pub(super) fn register_pending_groups(
    database: &Database,
    old_directory: &ShardDirectory,
    missing_groups: &[u32],
    pending_restore: &PendingRestore,
    erasure_file: Option<&str>,
) -> Result<()> {
    let admin_op = AdminOp::begin(&database.shard)?;
    if let Some(file) = erasure_file {
        write_system_value(&admin_op, ERASURES_KEY, Value::String(file.to_owned()))?;
    }
    let restored_groups =
        old_directory.groups.keys().copied().filter(|number| !missing_groups.contains(number));
    let successors: BTreeMap<u32, u32> =
        restored_groups.zip(old_directory.last_group_number + 1..).collect();
    for (number, successor) in &successors {
        let GroupRecord { replication_factor, leader_region, election_ms, .. } =
            GroupRecord::clone(&old_directory.groups[number]);
        let restore = Some(PendingRestore { group: *number, ..pending_restore.clone() });
        let group = GroupRecord {
            replication_factor,
            leader_region,
            election_ms,
            restore,
            is_bootstrapped: true,
            ..GroupRecord::default()
        };
        DirectoryRecord::Group(*successor, group).commit(&admin_op)?;
    }
    let generation = database.restore_generation();
    for (name, placement) in &old_directory.placements {
        let Some(&group) = successors.get(&placement.group) else { continue };
        // The retirement has used the next fencing token.
        let fencing_token = placement.fencing_token + 2;
        let placement = Placement {
            group,
            log_generation: generation,
            fencing_token,
            active_move: None,
            failure: None,
            ..placement.clone()
        };
        DirectoryRecord::Placement(name.clone(), placement).commit(&admin_op)?;
    }
    let spreads_collections = old_directory.policy.spreads_collections;
    DirectoryRecord::Policy(PlacementPolicy { spreads_collections, ..PlacementPolicy::default() })
        .commit(&admin_op)
}
