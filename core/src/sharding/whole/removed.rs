//! Asks all nodes whether erased documents have left their files.
//!
//! Nodes without a replica of the group are asked too. They may have had one, or the collection before a move.

use std::sync::Arc;
use std::time::Duration;

use crate::collection::CollectionId;
use crate::disk::found::list_found;
use crate::error::Result;
use crate::shard::background::departed::has_no_trace_of;
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;

/// How long a node waits for its own removal before it answers.
const REMOVED_WITHIN: Duration = Duration::from_secs(4);

messages! {
    /// Whether this node has removed all documents that `group` has erased from `collections` up to the entry
    /// `applied`.
    struct HasRemoved { group: u32, applied: u64, collections: Vec<[u8; 16]>, }
}

impl Call for HasRemoved {
    type Reply = bool;
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = REMOVED_WITHIN.saturating_add(Duration::from_secs(2));

    fn answer(&self, at: &CallContext<'_>) -> Result<bool> {
        let hub = at.hub;
        let own = at.hub.replica(self.group);
        // The replica does not run, but it may have files.
        if own.is_none() && hub.nodes_of(self.group).contains(&hub.node) {
            return Ok(false);
        }
        let ids: Vec<CollectionId> = self.collections.iter().copied().map(CollectionId).collect();
        let mut has_applied = own.is_none();
        let look = || {
            if let Some(own) = own.as_ref().filter(|_| !has_applied) {
                has_applied = own.database.shard.snapshot().applied >= self.applied;
                own.database.shard.hurry_removals();
            }
            let is_clean = has_applied
                && hub.replicas().iter().all(|(group, replica)| {
                    let shard = &replica.database.shard;
                    // A collection that moves has a copy in a second group.
                    (*group == self.group || ids.iter().all(|id| has_no_trace_of(shard, *id)))
                        && shard.has_removed(&ids)
                });
            (is_clean && !hub.has_former_replica()).then_some(())
        };
        Ok(hub.wait(REMOVED_WITHIN, look).is_some())
    }
}

impl Hub {
    /// Whether this node may have the folder of a replica that has left its group, for example while the node was
    /// gone.
    fn has_former_replica(&self) -> bool {
        let directory = self.directory();
        let vfs = &*self.root.shard.env.host.vfs;
        let mut others =
            directory.groups.iter().filter(|(_, it)| it.replica_on(self.node).is_none());
        others.any(|(group, _)| {
            !list_found(vfs, &self.root.group_dir(*group)).is_ok_and(|entries| entries.is_empty())
        })
    }

    /// Returns the nodes that do not confirm [`HasRemoved`], including those that do not answer.
    pub(in crate::sharding) fn unconfirmed_nodes(
        self: &Arc<Self>,
        group: u32,
        applied: u64,
        collections: &[CollectionId],
    ) -> Result<Vec<u64>> {
        let collections = collections.iter().map(|id| id.0).collect();
        let call = HasRemoved { group, applied, collections };
        let nodes = self.links.nodes()?;
        let calls: Vec<_> = nodes.keys().map(|node| (*node, 0, call.clone())).collect();
        let answers = nodes.into_keys().zip(self.call_each_at(&calls));
        Ok(answers
            .filter(|(_, answer)| !matches!(answer, Ok(true)))
            .map(|(node, _)| node)
            .collect())
    }
}
