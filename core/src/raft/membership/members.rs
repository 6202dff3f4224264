//! Membership of a cluster: promotion to voter, removal, and status. The leader makes all changes, one at a time.
//! `add_node.rs` adds nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::cluster as wire;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, RaftMetrics, ReadPolicy};

use super::add_node::{self, GROUP_0_VOTERS_MAX};
use super::node_records::{self, NodeRecord, NodeRole};
use super::retirement::RetirementReason;
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::raft::consensus::RaftNode;
use crate::raft::leader::applied_positions::AppliedPositions;
use crate::raft::log::encoding::membership_from_bytes;
use crate::raft::peer::{Recipient, identity_target};
use crate::raft::state_transfer::missing_entries::MissingEntries;
use crate::raft::types::{MemberAddresses, NodeId, TypeConfig};
use crate::shard::member::{self, ReplicaIdentity};
use crate::sorting::SizeOptimizedSort;

/// A new node gets its vote when it is no more than this many entries behind.
pub(super) const CAUGHT_UP_LAG_ENTRIES_MAX: u64 = 100;
/// A node that is further behind is reported.
const LAG_WARNING_ENTRIES: u64 = 10_000;
/// A node without a response for this long is reported.
pub(in crate::raft) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(3);
/// The interval at which the leader checks the progress of other nodes.
pub(in crate::raft) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removal waits until enough nodes have answered. A new leader has not received any response yet.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// What operators can do if the cluster cannot write, because half of the voters or more do not answer. A recovery of
/// a cluster whose nodes still run would create a second one, so it is the last step.
pub const NO_QUORUM_ADVICE: &str = "check the network between the nodes, and start stopped nodes with `blockdb --db FOLDER serve`, \
                                    until more than half of the voters respond. Only if the machines of half of the voters or more are \
                                    lost for good, continue with `blockdb cluster recover`";

type Metrics = RaftMetrics<TypeConfig>;

pub(in crate::raft) fn raft_metrics(node: &RaftNode<TypeConfig>) -> Metrics {
    node.metrics().borrow_watched().clone()
}

pub(in crate::raft) fn unavailable_error(error: impl std::fmt::Display) -> Error {
    Error::new(Code::Unavailable, error.to_string())
}

/// Returns the identity of this node, and its addresses.
pub fn local_member(database: &Database) -> Result<(ReplicaIdentity, MemberAddresses)> {
    let no_cluster_error = || Error::invalid("the database belongs to no cluster");
    let (_, member) = database.shard.applied_member_state().ok_or_else(no_cluster_error)?;
    let membership = membership_from_bytes(&member.membership.bytes)?;
    let node_id = member.identity.node_id;
    let dir = &database.shard.env.dir;
    let addresses = membership.get_node(&node_id).cloned();
    let addresses = addresses.ok_or_else(|| RetirementReason::Removed.to_error(node_id, dir))?;
    Ok((member.identity, addresses))
}

/// Returns the identity of this node, and the addresses of the nodes from which it can copy the data. The leader that
/// has deleted `missing` is the first one, because others may lack these entries too.
pub fn copy_sources(
    database: &Database,
    missing: Option<&MissingEntries>,
) -> Result<(wire::Target, Vec<String>)> {
    let no_cluster_error = || Error::invalid("the database belongs to no cluster");
    let (_, member) = database.shard.applied_member_state().ok_or_else(no_cluster_error)?;
    let preferred = missing.map(|missing| missing.leader_vote.leader_id.voted_for);
    peer_addresses(&member, database.shard.env.group_id, preferred)
}

/// Returns the identity of `member` in the group with the number `group`, and the addresses at which the other nodes
/// accept connections from nodes. The node `preferred` is the first one, and the voters follow.
pub(in crate::raft) fn peer_addresses(
    member: &member::MemberState,
    group: u32,
    preferred: Option<NodeId>,
) -> Result<(wire::Target, Vec<String>)> {
    let membership = membership_from_bytes(&member.membership.bytes)?;
    let local_id = member.identity.node_id;
    let mut others: Vec<_> =
        membership.nodes().filter(|(node_id, _)| **node_id != local_id).collect();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    others.size_optimized_sort_by_key(|(node_id, _)| {
        (Some(**node_id) != preferred, !voters.contains(node_id))
    });
    let addresses = others.into_iter().map(|(_, other)| other.peer_address().to_owned()).collect();
    Ok((identity_target(Recipient { node: member.identity, group }), addresses))
}

/// Returns the error that has stopped Raft on this node, if any. After a failed write, Raft does not trust its data in
/// memory. The process must end and read the log again.
pub fn fatal_error(node: &RaftNode<TypeConfig>) -> Option<Error> {
    let error = raft_metrics(node).running_state.err()?;
    Some(Error::new(Code::StorageFailed, error.to_string()))
}

/// Returns all nodes except `local_id`.
pub fn other_members(
    node: &RaftNode<TypeConfig>,
    local_id: NodeId,
) -> BTreeMap<NodeId, MemberAddresses> {
    let metrics = raft_metrics(node);
    let nodes = metrics.membership_config.nodes().filter(|(node_id, _)| **node_id != local_id);
    nodes.map(|(node_id, addresses)| (*node_id, addresses.clone())).collect()
}

/// Returns all nodes of the cluster with their records. `node` and `database` must be those of group 0.
pub fn member_records(
    node: &RaftNode<TypeConfig>,
    database: &Database,
) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let members = node.server_metrics().borrow_watched().membership_config.clone();
    node_records::load_for_members(members.membership(), database)
}

/// Returns the addresses of a node.
pub fn find_member_addresses(
    node: &RaftNode<TypeConfig>,
    node_id: NodeId,
) -> Option<MemberAddresses> {
    node.server_metrics().borrow_watched().membership_config.get_node(&node_id).cloned()
}

/// Returns the nodes that vote.
pub fn voters(node: &RaftNode<TypeConfig>) -> BTreeSet<NodeId> {
    raft_metrics(node).membership_config.voter_ids().collect()
}

/// Returns the leader, as far as this node knows it.
pub fn leader(node: &RaftNode<TypeConfig>) -> Option<(NodeId, MemberAddresses)> {
    let metrics = node.metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    Some((leader, metrics.membership_config.get_node(&leader)?.clone()))
}

/// Asks the other nodes whether this node still leads. Fails with `Code::NotLeader` if it does not.
pub async fn confirm_leadership(node: &RaftNode<TypeConfig>) -> Result<()> {
    match node.ensure_linearizable(ReadPolicy::ReadIndex).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::new(Code::NotLeader, error.to_string())),
    }
}

/// Makes new nodes voters when they have caught up, and completes changes that an earlier leader has begun. Ends when
/// `node` stops.
pub async fn promote_learners_loop(node: RaftNode<TypeConfig>, database: Arc<Database>) {
    // The change of the voters that the last iteration found incomplete.
    let mut pending_joint_log_id = None;
    loop {
        TypeConfig::sleep(POLL_INTERVAL).await;
        let metrics = raft_metrics(&node);
        if metrics.running_state.is_err() {
            return;
        }
        let Some(replication) = metrics.replication.as_ref().filter(|_| database.shard.is_leader())
        else {
            continue;
        };
        let last_log_index = metrics.last_log_index.unwrap_or(0);
        let membership = &metrics.membership_config;
        // A stored log can end between the two steps in which earlier versions changed the voters. Then every decision
        // needs a majority of the old and of the new voters, until a leader makes the second step.
        if membership.get_joint_config().len() > 1 {
            let joint_log_id = *membership.log_id();
            if joint_log_id == pending_joint_log_id {
                // If it fails, the next iteration tries again.
                let second_step = ChangeMembers::AddVoterIds(BTreeSet::new());
                let _ = node.change_membership(second_step, false).await;
            }
            pending_joint_log_id = joint_log_id;
            continue;
        }
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let has_caught_up = |node_id: &NodeId| {
            let matched = replication.get(node_id).copied().flatten();
            !voters.contains(node_id)
                && has_recent_response(&metrics, *node_id)
                && matched.is_some_and(|matched| {
                    matched.index + CAUGHT_UP_LAG_ENTRIES_MAX >= last_log_index
                })
        };
        let caught_up_learners: Vec<NodeId> =
            membership.nodes().map(|(node_id, _)| *node_id).filter(has_caught_up).collect();
        if caught_up_learners.is_empty() {
            continue;
        }
        if database.shard.current_state().multi_group_directory().is_some()
            && voters.len() >= GROUP_0_VOTERS_MAX
        {
            continue;
        }
        // If it fails, the next iteration tries again.
        let records =
            node_records::load_for_members(membership.membership(), &database).unwrap_or_default();
        let may_vote =
            |record: &NodeRecord| record.role == NodeRole::Voter && !record.is_permanently_absent();
        let next = caught_up_learners
            .into_iter()
            .find(|node_id| records.get(node_id).is_some_and(may_vote));
        if let Some(node_id) = next {
            // Promote one node at a time. If it fails, the next iteration tries again.
            let change = ChangeMembers::AddVoterIds(BTreeSet::from([node_id]));
            let _ = node.change_membership(change, true).await;
        }
    }
}

/// Returns the addresses of the node `node_id` if it can be removed. Fails if the remaining nodes that respond would
/// not have a majority.
pub async fn check_removal(
    node: &RaftNode<TypeConfig>,
    node_id: NodeId,
) -> Result<MemberAddresses> {
    let deadline = TypeConfig::now() + FIRST_CONTACT_TIMEOUT;
    loop {
        let result = check_removal_now(&raft_metrics(node), node_id);
        let is_transient = result.as_ref().is_err_and(|error| error.code() == Code::Unavailable);
        if !is_transient || TypeConfig::now() > deadline {
            return result;
        }
        TypeConfig::sleep(POLL_INTERVAL / 10).await;
    }
}

/// [`check_removal`] with the responses that the leader has received so far.
fn check_removal_now(metrics: &Metrics, node_id: NodeId) -> Result<MemberAddresses> {
    let membership = &metrics.membership_config;
    let Some(addresses) = membership.get_node(&node_id).cloned() else {
        return Err(Error::new(Code::NotFound, format!("the cluster has no node {node_id}")));
    };
    if !has_majority(metrics) {
        let detail = format!("too few voters respond to remove a node: {NO_QUORUM_ADVICE}");
        return Err(Error::new(Code::Unavailable, detail));
    }
    let remaining_voters: Vec<NodeId> =
        membership.voter_ids().filter(|voter| *voter != node_id).collect();
    let responding =
        remaining_voters.iter().filter(|voter| has_recent_response(metrics, **voter)).count();
    // The only voter is refused when it has to hand over the leadership.
    if !remaining_voters.is_empty() && responding <= remaining_voters.len() / 2 {
        return Err(Error::new(
            Code::Unavailable,
            format!(
                "of the {} voters that would remain, only {responding} respond: start the others first",
                remaining_voters.len()
            ),
        ));
    }
    Ok(addresses)
}

/// Removes another node from the cluster, if [`check_removal`] allows it. This node must lead.
pub async fn remove(
    node: &RaftNode<TypeConfig>,
    database: &Arc<Database>,
    node_id: NodeId,
) -> Result<()> {
    let addresses = check_removal(node, node_id).await?;
    let task_database = database.clone();
    let task = tokio::task::spawn_blocking(move || {
        add_node::reserve_node_id(&task_database, node_id, addresses)
    });
    task.await.map_err(unavailable_error)??;
    if voters(node).contains(&node_id) {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([node_id]));
        node.change_membership(change, false).await.map_err(unavailable_error)?;
    } else {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([node_id]));
        node.change_membership(change, false).await.map_err(unavailable_error)?;
    }
    Ok(())
}

/// Returns the time since the leader got the last response of a node, in milliseconds.
pub(in crate::raft) fn ms_since_last_response(metrics: &Metrics, node_id: NodeId) -> Option<u64> {
    let last_ack_time = metrics.heartbeat.as_ref()?.get(&node_id)?.as_ref()?;
    Some((TypeConfig::now() - **last_ack_time).as_millis() as u64)
}

/// Whether the node `node_id` has answered this one recently. Only a leader knows this.
pub fn is_responsive(node: &RaftNode<TypeConfig>, node_id: NodeId) -> bool {
    has_recent_response(&raft_metrics(node), node_id)
}

pub(in crate::raft) fn has_recent_response(metrics: &Metrics, node_id: NodeId) -> bool {
    metrics.id == node_id
        || ms_since_last_response(metrics, node_id)
            .is_some_and(|ms| u128::from(ms) < UNRESPONSIVE_AFTER.as_millis())
}

/// Whether the leader hears from a majority of the voters. While the voters change, there are two sets of them, and it
/// needs a majority of each.
fn has_majority(metrics: &Metrics) -> bool {
    metrics.membership_config.get_joint_config().iter().all(|voters| {
        let responding =
            voters.iter().filter(|voter| has_recent_response(metrics, **voter)).count();
        responding > voters.len() / 2
    })
}

/// Returns the status of the cluster as this node knows it. The first response of the learners in `joining` is not due
/// yet.
pub fn status(
    node: &RaftNode<TypeConfig>,
    positions: &AppliedPositions,
    local_identity: ReplicaIdentity,
    joining: &BTreeSet<NodeId>,
) -> wire::StatusResponse {
    let metrics = raft_metrics(node);
    let membership = &metrics.membership_config;
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let last_log_index = metrics.last_log_index.unwrap_or(0);
    let applied = metrics.last_applied.map_or(0, |applied| applied.index);
    let is_leader = metrics.current_leader == Some(local_identity.node_id);
    let node_status = |(node_id, addresses): (&NodeId, &MemberAddresses)| {
        let role = match () {
            () if metrics.current_leader == Some(*node_id) => "leader",
            () if voters.contains(node_id) => "voter",
            () => "learner",
        };
        let progress = positions.progress_of(&metrics, *node_id);
        let is_follower = is_leader && *node_id != local_identity.node_id;
        wire::NodeStatus {
            node: *node_id,
            peer_address: addresses.peer_address().to_owned(),
            client_address: addresses.client_address().to_owned(),
            role: role.to_owned(),
            behind: is_follower.then(|| last_log_index.saturating_sub(progress.unwrap_or(0))),
            silent_ms: ms_since_last_response(&metrics, *node_id).filter(|_| is_follower),
            behind_ms: None,
            applied: if *node_id == local_identity.node_id {
                Some(applied)
            } else {
                // Without a confirmed entry, the report may be from an earlier term.
                progress.and(positions.reported_by(*node_id))
            },
        }
    };
    let nodes: Vec<wire::NodeStatus> = membership.nodes().map(node_status).collect();
    wire::StatusResponse {
        cluster: local_identity.display_id().to_vec().into(),
        node: local_identity.node_id,
        term: metrics.current_term,
        leader: metrics.current_leader.unwrap_or(0),
        applied,
        problems: problems(&metrics, &nodes, voters.len(), joining),
        nodes,
    }
}

/// Returns the problems of the cluster, each with the command or step that solves it.
fn problems(
    metrics: &Metrics,
    nodes: &[wire::NodeStatus],
    voter_count: usize,
    joining: &BTreeSet<NodeId>,
) -> Vec<String> {
    let mut problems = Vec::new();
    // A leader that loses the majority stays the leader, but it cannot change anything, not even the members.
    let is_cut_off = metrics.current_leader == Some(metrics.id) && !has_majority(metrics);
    if is_cut_off || metrics.current_leader.is_none() {
        let cause = if is_cut_off { "too few voters respond" } else { "no node leads" };
        problems.push(format!("{cause}, so nothing can be written: {NO_QUORUM_ADVICE}"));
    }
    let is_unresponsive = |node: &&wire::NodeStatus| {
        node.behind.is_some() && !has_recent_response(metrics, node.node)
    };
    let is_response_expected =
        |node: &&wire::NodeStatus| node.silent_ms.is_some() || !joining.contains(&node.node);
    let unresponsive_nodes: Vec<&wire::NodeStatus> =
        nodes.iter().filter(is_unresponsive).filter(is_response_expected).collect();
    for node in &unresponsive_nodes {
        let node_id = node.node;
        let address = &node.client_address;
        problems.push(match node.role == "learner" {
            _ if is_cut_off => format!("node {node_id} ({address}) does not respond"),
            // Its first copy may have been interrupted. Then `serve --join` replaces it.
            true => format!(
                "learner {node_id} ({address}) does not respond: wait if it is copying the data, or start it again with the \
                 same `blockdb --db FOLDER serve` command. If it is lost for good, remove it with `blockdb cluster remove {node_id}`. \
                 Until then, the leader keeps log entries for it, up to `cluster.log_mb`"
            ),
            false => format!(
                "node {node_id} ({address}) does not respond: wait if it is copying the data, or start it with \
                 `blockdb --db FOLDER serve`. If it is lost for good, remove it with `blockdb cluster remove {node_id}`"
            ),
        });
    }
    let is_lagging =
        |node: &&wire::NodeStatus| node.behind.is_some_and(|it| it > LAG_WARNING_ENTRIES);
    for node in nodes.iter().filter(is_lagging).filter(is_response_expected) {
        if !unresponsive_nodes.iter().any(|unresponsive| unresponsive.node == node.node) {
            problems.push(format!(
                "node {0} ({1}) is {2} entries behind: it has just started, or its disk or network is slower than the \
                 others. If this stays, remove it with `blockdb cluster remove {0}`, and join with another machine",
                node.node,
                node.client_address,
                node.behind.unwrap_or_default()
            ));
        }
    }
    let running_voter_count =
        voter_count - unresponsive_nodes.iter().filter(|node| node.role == "voter").count();
    if voter_count > 2 && running_voter_count == voter_count / 2 + 1 {
        problems.push(format!(
            "{running_voter_count} of {voter_count} voters run: if one more is lost, nothing can be written. Start the others with \
             `blockdb --db FOLDER serve`"
        ));
    }
    if voter_count == 2 && !is_cut_off {
        problems.push(
            "two voters can lose none: add a third node with `blockdb cluster invite` or `blockdb serve --join`".to_owned(),
        );
    }
    problems
}
