//! Implements [`RaftGroup`] with openraft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::network::NetAppend;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, RaftNetworkFactory};

use super::rpc::transport::{GroupChange, GroupMembership, RaftGroup};
use crate::error::{Code, Error, Result};
use crate::raft::consensus::{RaftNode, RaftRuntime};
use crate::raft::leader::read_index::ReadIndex;
use crate::raft::leader::successor::wait_for_successor;
use crate::raft::{AppliedPositions, GroupTypeConfig};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::state::directory::{ReplicaId, replica_node_id};

/// A replica has caught up if it lacks no more than this many entries.
const CAUGHT_UP_LAG_ENTRIES_MAX: u64 = 100;
/// Time limit for a change of the members.
const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The Raft node of a replica.
pub struct OpenRaftGroup<C: GroupTypeConfig, N: RaftNetworkFactory<C>, W> {
    /// The node.
    pub node: RaftNode<C>,
    /// Confirms its leadership.
    pub read_index: Arc<ReadIndex<C, N>>,
    /// How far the other replicas have applied the log, while this one leads.
    pub applied_positions: AppliedPositions,
    /// The same process in group 0, which knows the addresses of all nodes.
    pub group_zero_node: RaftNode<C>,
    /// How threads wait for the runtime of Raft.
    pub runtime: W,
}

fn unavailable_error(error: impl ToString) -> Error {
    Error::new(Code::Unavailable, error.to_string())
}

impl<C: GroupTypeConfig, N: RaftNetworkFactory<C>, W> OpenRaftGroup<C, N, W> {
    async fn apply(&self, change: GroupChange) -> Result<()> {
        let singleton = |id| BTreeSet::from([id]);
        let retain_as_learner = matches!(change, GroupChange::Demote(_));
        let change = match change {
            GroupChange::TransferLeadership(to) => {
                wait_for_successor(&self.node, &self.applied_positions, &[to]).await?;
                return self.node.trigger().transfer_leader(to).await.map_err(unavailable_error);
            }
            GroupChange::AddLearner(id) => {
                let member = self
                    .group_zero_node
                    .metrics()
                    .borrow_watched()
                    .membership_config
                    .get_node(&replica_node_id(id))
                    .cloned();
                let member = member.ok_or_else(|| {
                    unavailable_error(format!("the cluster has no node {}", replica_node_id(id)))
                })?;
                return self
                    .node
                    .add_learner(id, member, false)
                    .await
                    .map(drop)
                    .map_err(unavailable_error);
            }
            GroupChange::Promote(id) => ChangeMembers::AddVoterIds(singleton(id)),
            GroupChange::Demote(id) => ChangeMembers::RemoveVoters(singleton(id)),
            GroupChange::Remove(id) if self.known_members().voters.contains(&id) => {
                ChangeMembers::RemoveVoters(singleton(id))
            }
            GroupChange::Remove(id) => ChangeMembers::RemoveNodes(singleton(id)),
            GroupChange::LeaveJointConfig => ChangeMembers::AddVoterIds(BTreeSet::new()),
        };
        self.node
            .change_membership(change, retain_as_learner)
            .await
            .map(drop)
            .map_err(unavailable_error)
    }

    fn known_members(&self) -> GroupMembership {
        let metrics = self.node.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let last_log_index = metrics.last_log_index.unwrap_or(0);
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        // It must also have answered one of the last heartbeats.
        let contact_timeout =
            Duration::from_millis(self.node.config().election_timeout_max.max(1000));
        let is_responsive = |id: &ReplicaId| {
            let last_contact =
                metrics.heartbeat.as_ref().and_then(|heartbeats| heartbeats.get(id)?.as_ref());
            *id == metrics.id
                || last_contact
                    .is_some_and(|contact_time| C::now() - **contact_time < contact_timeout)
        };
        let matched_indexes = metrics
            .replication
            .iter()
            .flatten()
            .filter_map(|(id, matched_log_id)| Some((*id, matched_log_id.as_ref()?.index)));
        GroupMembership {
            learners: membership
                .nodes()
                .map(|(id, _)| *id)
                .filter(|id| !voters.contains(id))
                .collect(),
            caught_up: matched_indexes
                .filter(|(id, index)| {
                    index + CAUGHT_UP_LAG_ENTRIES_MAX >= last_log_index && is_responsive(id)
                })
                .map(|(id, _)| id)
                .collect(),
            is_in_joint_config: membership.get_joint_config().len() > 1,
            voters,
        }
    }
}

impl<C, N, W> RaftGroup for OpenRaftGroup<C, N, W>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
    W: RaftRuntime,
{
    fn leader(&self) -> Option<ReplicaId> {
        self.node.server_metrics().borrow_watched().current_leader
    }

    fn wait_for_announced_commit(&self) -> Result<()> {
        // The announced commit index covers all entries that other replicas may have shown to clients.
        self.runtime.block_on_future(self.read_index.wait_for_announced_commit()).map(drop)
    }

    fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()> {
        self.runtime.block_on_future(async {
            // The caller may wait until its own replica has the entries that the response names.
            self.read_index.announce_commit().await;
            self.read_index.confirm_leadership(permit).await
        })
    }

    fn members(&self) -> GroupMembership {
        self.known_members()
    }

    fn apply_change(&self, change: GroupChange) -> Result<()> {
        let result = self.runtime.block_on_future(async {
            C::timeout(MEMBER_CHANGE_TIMEOUT, self.apply(change)).await.ok()
        });
        result.ok_or_else(|| {
            unavailable_error("the replicas did not agree to a change of the members in time")
        })?
    }
}
