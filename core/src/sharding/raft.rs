//! Implements [`RaftGroup`] with openraft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::network::NetAppend;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, RaftNetworkFactory};

use super::messages::links::{Change, Lead, Members};
use crate::error::{Code, Error, Result};
use crate::raft::GroupTypes;
use crate::raft::consensus::{Node, Waiting};
use crate::raft::leading::rounds::Rounds;
use crate::shard::epoch::Permit;
use crate::shard::state::directory::{ReplicaId, node_of};

/// A replica has caught up if it lacks no more than this many entries.
const CAUGHT_UP_ENTRIES: u64 = 100;
/// Time limit for a change of the members.
const CHANGE_WITHIN: Duration = Duration::from_secs(5);

/// The Raft node of a replica.
pub struct RaftLead<C: GroupTypes, N: RaftNetworkFactory<C>, W> {
    /// The node.
    pub node: Node<C>,
    /// Confirms its leadership.
    pub rounds: Arc<Rounds<C, N>>,
    /// The same process in group 0, which knows the addresses of all nodes.
    pub root: Node<C>,
    /// How threads wait for the runtime of Raft.
    pub waiting: W,
}

fn failed(error: impl ToString) -> Error {
    Error::new(Code::Unavailable, error.to_string())
}

impl<C: GroupTypes, N: RaftNetworkFactory<C>, W> RaftLead<C, N, W> {
    async fn apply(&self, change: Change) -> Result<()> {
        let one = |id| BTreeSet::from([id]);
        let stays = matches!(change, Change::Demote(_));
        let change = match change {
            Change::HandOver(to) => {
                return self.node.trigger().transfer_leader(to).await.map_err(failed);
            }
            Change::Add(id) => {
                let member = self
                    .root
                    .metrics()
                    .borrow_watched()
                    .membership_config
                    .get_node(&node_of(id))
                    .cloned();
                let member = member
                    .ok_or_else(|| failed(format!("the cluster has no node {}", node_of(id))))?;
                return self.node.add_learner(id, member, false).await.map(drop).map_err(failed);
            }
            Change::Promote(id) => ChangeMembers::AddVoterIds(one(id)),
            Change::Demote(id) => ChangeMembers::RemoveVoters(one(id)),
            Change::Remove(id) if self.known_members().voters.contains(&id) => {
                ChangeMembers::RemoveVoters(one(id))
            }
            Change::Remove(id) => ChangeMembers::RemoveNodes(one(id)),
            Change::Complete => ChangeMembers::AddVoterIds(BTreeSet::new()),
        };
        self.node.change_membership(change, stays).await.map(drop).map_err(failed)
    }

    fn known_members(&self) -> Members {
        let metrics = self.node.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let last = metrics.last_log_index.unwrap_or(0);
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        // It must also have answered one of the last heartbeats.
        let heard_within = Duration::from_millis(self.node.config().election_timeout_max.max(1000));
        let is_heard = |id: &ReplicaId| {
            let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id)?.as_ref());
            *id == metrics.id || heard.is_some_and(|at| C::now() - **at < heard_within)
        };
        let matched = metrics
            .replication
            .iter()
            .flatten()
            .filter_map(|(id, at)| Some((*id, at.as_ref()?.index)));
        Members {
            learners: membership
                .nodes()
                .map(|(id, _)| *id)
                .filter(|id| !voters.contains(id))
                .collect(),
            caught_up: matched
                .filter(|(id, index)| index + CAUGHT_UP_ENTRIES >= last && is_heard(id))
                .map(|(id, _)| id)
                .collect(),
            is_changing: membership.get_joint_config().len() > 1,
            voters,
        }
    }
}

impl<C, N, W> Lead for RaftLead<C, N, W>
where
    C: GroupTypes,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
    W: Waiting,
{
    fn leader(&self) -> Option<ReplicaId> {
        self.node.server_metrics().borrow_watched().current_leader
    }

    fn catch_up(&self) -> Result<()> {
        self.waiting.wait(self.rounds.catch_up()).map(drop)
    }

    fn confirm(&self, permit: Permit) -> Result<()> {
        self.waiting.wait(async {
            // The caller may wait until its own replica has the entries that the response names.
            self.rounds.announce().await;
            self.rounds.confirm(permit).await
        })
    }

    fn members(&self) -> Members {
        self.known_members()
    }

    fn change(&self, change: Change) -> Result<()> {
        let changed =
            self.waiting.wait(async { C::timeout(CHANGE_WITHIN, self.apply(change)).await.ok() });
        changed.ok_or_else(|| {
            failed("the replicas did not agree to a change of the members in time")
        })?
    }
}
