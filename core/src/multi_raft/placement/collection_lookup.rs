//! Finds the group of a collection.
//!
//! A node first trusts its own copy of the directory, so calls work while group 0 has no leader. If the copy is
//! outdated, the group does not have the collection and refuses the call. Only then the node asks the leader of group
//! 0.

use std::sync::Arc;
use std::time::Duration;

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::state::directory::{DirectoryRecord, Placement, ShardDirectory};

/// How often a call follows a collection, or begins again because one has moved.
const ATTEMPTS_MAX: usize = 50;

define_rpc_messages! {
    /// Returns the newest entry of the group.
    struct GetAppliedIndexCall as "Version" {}
    /// Like [`GetAppliedIndexCall`]. Before that, frees the name if its collection was dropped in another group.
    struct LocateCollectionCall as "Locate" { name: String, }
    /// Waits a moment until the replica of group 0 on a node has applied the entry `index`.
    struct AwaitAppliedIndexCall as "Reach" { index: u64, }
    /// Whether a collection was dropped in this group.
    struct IsDroppedCall as "IsDropped" { id: CollectionId, }
}

impl GroupCall for GetAppliedIndexCall {
    type Reply = u64;

    fn handle(&self, context: &CallContext<'_>) -> Result<u64> {
        context.linearizable_read(|| Ok(context.shard().current_state().applied_index))
    }
}

impl GroupCall for LocateCollectionCall {
    type Reply = u64;

    fn handle(&self, context: &CallContext<'_>) -> Result<u64> {
        let placement = context.router.directory().placements.get(&self.name).cloned();
        if let Some(placement) =
            placement.filter(|placement| placement.group != 0 && placement.is_settled_in_group())
            && context.router.call(placement.group, &IsDroppedCall { id: placement.id })?
        {
            context.router.replace_placement(
                &self.name,
                Some(&placement),
                Placement { group: 0, ..placement.clone() },
            )?;
        }
        GetAppliedIndexCall {}.handle(context)
    }
}

impl GroupCall for AwaitAppliedIndexCall {
    type Reply = ();
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.router.poll_until(SHORT_CALL_TIMEOUT, || {
            (context.shard().current_state().applied_index >= self.index).then_some(())
        });
        Ok(())
    }
}

impl GroupCall for IsDroppedCall {
    type Reply = bool;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        let state = context.shard().snapshot();
        Ok(state.collections.get(&self.id).is_some_and(|view| view.descriptor.tombstone.is_some()))
    }
}

impl GroupRouter {
    /// Returns the directory with all changes that were made before this call.
    pub fn newest_directory(self: &Arc<Self>) -> Result<Arc<ShardDirectory>> {
        self.directory_at(self.call(0, &GetAppliedIndexCall {})?)
    }

    /// Waits up to a second until all nodes have the newest changes of group 0. Nodes that are slower, or cannot be
    /// reached, get them later.
    pub(in crate::multi_raft) fn await_all_nodes(self: &Arc<Self>) -> Result<()> {
        let index = self.call(0, &GetAppliedIndexCall {})?;
        let calls: Vec<_> = self
            .transport
            .nodes_with_hosting_flag()?
            .into_keys()
            .map(|node| (node, 0, AwaitAppliedIndexCall { index }))
            .collect();
        drop(self.call_nodes(&calls));
        Ok(())
    }

    /// Returns the node that leads a group, after it has confirmed this.
    pub fn find_leader(self: &Arc<Self>, group: u32) -> Result<u64> {
        let (node, result) = self.call_leader(group, &GetAppliedIndexCall {}, LEADER_WAIT_TIMEOUT);
        result.map(|_| node.unwrap_or(self.node_id))
    }

    fn directory_at(&self, index: u64) -> Result<Arc<ShardDirectory>> {
        let poll = || {
            (self.group_zero_database.shard.current_state().applied_index >= index)
                .then(|| self.directory())
        };
        self.poll_until(LEADER_WAIT_TIMEOUT, poll).ok_or_else(|| {
            Error::new(Code::Unavailable, "this node lacks the newest entries of group 0")
        })
    }

    /// Returns the group of the collection `name`, or 0 if there is none. Waits while the collection switches between
    /// two groups.
    pub fn locate_collection_group(self: &Arc<Self>, name: &str) -> Result<u32> {
        self.directory_at(self.call(0, &LocateCollectionCall { name: name.to_owned() })?)?;
        let poll = || {
            let directory = self.directory();
            let is_switching = directory.placements.get(name).is_some_and(Placement::is_switching);
            (!is_switching).then(|| directory.group_of(name))
        };
        self.poll_until(LEADER_WAIT_TIMEOUT, poll).ok_or_else(|| stuck_move_error(name))
    }

    /// Calls `action` with the group of the collection `name`, and again with another group if the collection is not
    /// there.
    pub(in crate::multi_raft) fn with_group_of<T>(
        self: &Arc<Self>,
        name: &str,
        mut action: impl FnMut(u32) -> Result<T>,
    ) -> Result<T> {
        let mut directory = self.directory();
        for _ in 0..ATTEMPTS_MAX {
            let group = directory.group_of(name);
            let placement = directory.placements.get(name).cloned();
            let error = match action(group) {
                Err(error) if error.code() == Code::CollectionNotFound => error,
                result => return result,
            };
            self.locate_collection_group(name)?;
            directory = self.directory();
            // The collection may have been on its way to this group, or away and back.
            if group == 0 && directory.placements.get(name) == placement.as_ref() {
                return Err(error);
            }
        }
        Err(stuck_move_error(name))
    }

    /// Runs `action` while no collection switches between groups. Each one is then live in exactly the group that the
    /// directory names. Runs it again if a switch has begun meanwhile.
    pub(in crate::multi_raft) fn with_stable_placements<T>(
        self: &Arc<Self>,
        mut action: impl FnMut(&Arc<ShardDirectory>) -> Result<T>,
    ) -> Result<T> {
        for _ in 0..ATTEMPTS_MAX {
            let (result, were_placements_stable) = self.try_with_stable_placements(&mut action)?;
            if were_placements_stable {
                return result;
            }
        }
        Err(Error::new(Code::Unavailable, "too many collections move between groups; try again"))
    }

    /// Runs `action` once. Also returns whether no switch has begun meanwhile.
    pub(in crate::multi_raft) fn try_with_stable_placements<T>(
        self: &Arc<Self>,
        action: impl FnOnce(&Arc<ShardDirectory>) -> Result<T>,
    ) -> Result<(Result<T>, bool)> {
        self.newest_directory()?;
        let poll =
            || Some(self.directory()).filter(|directory| !directory.has_switching_collection());
        let directory = self.poll_until(LEADER_WAIT_TIMEOUT, poll).ok_or_else(|| {
            stuck_move_error(self.directory().moving_collections.first().map_or("", String::as_str))
        })?;
        let result = action(&directory);
        Ok((result, self.newest_directory()?.last_switch_seq == directory.last_switch_seq))
    }

    /// Records the next state of a placement, unless it is not `expected` any more. Returns whether it was recorded.
    /// This node must lead group 0.
    pub(in crate::multi_raft) fn replace_placement(
        &self,
        name: &str,
        expected: Option<&Placement>,
        next: Placement,
    ) -> Result<bool> {
        let admin_op = AdminOp::begin(&self.group_zero_database.shard)?;
        if self.directory().placements.get(name) != expected {
            return Ok(false);
        }
        let next = Placement { fencing_token: self.highest_fencing_token(expected) + 1, ..next };
        DirectoryRecord::Placement(name.to_owned(), next).commit(&admin_op).map(|()| true)
    }

    /// The highest fencing token of a placement that a group can know for this collection name.
    /// After a recovery of group 0, the groups can know the tokens of lost records. The new generation of
    /// group 0 is far higher than these.
    pub(in crate::multi_raft) fn highest_fencing_token(
        &self,
        placement: Option<&Placement>,
    ) -> u64 {
        placement
            .map_or(0, |placement| placement.fencing_token)
            .max(self.group_zero_database.restore_generation() - 1)
    }
}

fn stuck_move_error(name: &str) -> Error {
    let detail = format!(
        "collection {name:?} moves between two groups, and one of them does not respond; see `blockdb cluster groups`"
    );
    Error::new(Code::Unavailable, detail)
}
