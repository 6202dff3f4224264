//! Asks all nodes whether erased documents have left their files.
//!
//! Nodes without a replica of the group are asked too. They may have had one, or the collection before a move.

use std::sync::Arc;
use std::time::Duration;

use crate::collection::CollectionId;
use crate::disk::if_exists::list_if_exists;
use crate::error::Result;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::shard::background::move_cleanup::is_fully_deleted;

/// How long a node waits for its own removal before it answers.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(4);

define_rpc_messages! {
    /// Whether this node has removed all documents that `group` has erased from `collections` up to the entry
    /// `applied_index`.
    struct ConfirmRemovalCall as "HasRemoved" { group: u32, applied_index: u64, collections: Vec<[u8; 16]>, }
}

impl GroupCall for ConfirmRemovalCall {
    type Reply = bool;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = REMOVAL_TIMEOUT.saturating_add(Duration::from_secs(2));

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        let router = context.router;
        let local_replica = context.router.replica(self.group);
        // The replica does not run, but it may have files.
        if local_replica.is_none()
            && router.nodes_with_replica(self.group).contains(&router.node_id)
        {
            return Ok(false);
        }
        let ids: Vec<CollectionId> = self.collections.iter().copied().map(CollectionId).collect();
        let mut has_applied = local_replica.is_none();
        let poll = || {
            if let Some(local_replica) = local_replica.as_ref().filter(|_| !has_applied) {
                has_applied =
                    local_replica.database.shard.snapshot().applied_index >= self.applied_index;
                local_replica.database.shard.expedite_erasure_removals();
            }
            let is_removed_everywhere = has_applied
                && router.replicas().iter().all(|(group, replica)| {
                    let shard = &replica.database.shard;
                    // A collection that moves has a copy in a second group.
                    (*group == self.group || ids.iter().all(|id| is_fully_deleted(shard, *id)))
                        && shard.is_removal_complete(&ids)
                });
            (is_removed_everywhere && !router.has_former_replica()).then_some(())
        };
        Ok(router.poll_until(REMOVAL_TIMEOUT, poll).is_some())
    }
}

impl GroupRouter {
    /// Whether this node may have the folder of a replica that has left its group, for example while the node was
    /// gone.
    fn has_former_replica(&self) -> bool {
        let directory = self.directory();
        let vfs = &*self.group_zero_database.shard.env.host.vfs;
        let mut groups_without_local_replica =
            directory.groups.iter().filter(|(_, it)| it.replica_on(self.node_id).is_none());
        groups_without_local_replica.any(|(group, _)| {
            !list_if_exists(vfs, &self.group_zero_database.group_dir(*group))
                .is_ok_and(|entries| entries.is_empty())
        })
    }

    /// Returns the nodes that do not confirm [`ConfirmRemovalCall`], including those that do not answer.
    pub(in crate::multi_raft) fn nodes_without_confirmed_removal(
        self: &Arc<Self>,
        group: u32,
        applied_index: u64,
        collections: &[CollectionId],
    ) -> Result<Vec<u64>> {
        let collections = collections.iter().map(|id| id.0).collect();
        let call = ConfirmRemovalCall { group, applied_index, collections };
        let nodes = self.transport.nodes_with_hosting_flag()?;
        // Each call goes to the replica of group 0 on its node.
        let calls: Vec<_> = nodes.keys().map(|node| (*node, 0, call.clone())).collect();
        let responses = nodes.into_keys().zip(self.call_nodes(&calls));
        Ok(responses
            .filter(|(_, response)| !matches!(response, Ok(true)))
            .map(|(node, _)| node)
            .collect())
    }
}
