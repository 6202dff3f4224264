//! Membership of a cluster: promotion to voter, removal, and status. The leader makes all changes, one at a time.
//! `add_node.rs` adds nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::cluster as wire;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, RaftMetrics, ReadPolicy};

use super::ended::Ended;
use super::joining::{self, VOTERS_MAX};
use super::records::{self, NodeRecord, Role};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::raft::consensus::Node;
use crate::raft::data::missing::MissingEntries;
use crate::raft::log::encoding::membership_of;
use crate::raft::peer::{Recipient, identity_target};
use crate::raft::types::{Member, NodeId, TypeConfig};
use crate::shard::member::{self, Identity};
use crate::sorting::ColdSort;

/// A new node gets its vote when it is no more than this many entries behind.
const CAUGHT_UP_ENTRIES: u64 = 100;
/// A node that is further behind is reported.
const BEHIND_ENTRIES: u64 = 10_000;
/// A node without a response for this long is reported.
pub(in crate::raft) const SILENT: Duration = Duration::from_secs(3);
/// The interval at which the leader checks the progress of other nodes.
pub(in crate::raft) const LOOK: Duration = Duration::from_millis(500);
/// How long a removal waits until enough nodes have answered. A new leader has not received any response yet.
const HEARD_WITHIN: Duration = Duration::from_secs(1);
/// What operators can do if the cluster cannot write, because half of the voters or more do not answer. A recovery of
/// a cluster whose nodes still run would create a second one, so it is the last step.
pub const WITHOUT_MAJORITY: &str = "check the network between the nodes, and start stopped nodes with `blockdb --db FOLDER serve`, \
                                    until more than half of the voters respond. Only if the machines of half of the voters or more are \
                                    lost for good, continue with `blockdb cluster recover`";

type Metrics = RaftMetrics<TypeConfig>;

pub(in crate::raft) fn metrics(node: &Node<TypeConfig>) -> Metrics {
    node.metrics().borrow_watched().clone()
}

pub(in crate::raft) fn group_error(error: impl std::fmt::Display) -> Error {
    Error::new(Code::Unavailable, error.to_string())
}

/// Returns the identity of this node, and its addresses.
pub fn own(database: &Database) -> Result<(Identity, Member)> {
    let single = || Error::invalid("the database belongs to no cluster");
    let (_, member) = database.shard.applied_member().ok_or_else(single)?;
    let membership = membership_of(&member.members.bytes)?;
    let node = member.identity.node;
    let dir = &database.shard.env.dir;
    let own = membership.get_node(&node).cloned();
    let own = own.ok_or_else(|| Ended::Removed.error(node, dir))?;
    Ok((member.identity, own))
}

/// Returns the identity of this node, and the addresses of the nodes from which it can copy the data. The leader that
/// has deleted `missing` is the first one, because others may lack these entries too.
pub fn sources(
    database: &Database,
    missing: Option<&MissingEntries>,
) -> Result<(wire::Target, Vec<String>)> {
    let single = || Error::invalid("the database belongs to no cluster");
    let (_, member) = database.shard.applied_member().ok_or_else(single)?;
    let first = missing.map(|missing| missing.leader.leader_id.voted_for);
    others_than(&member, database.shard.env.group, first)
}

/// Returns the identity of `member` in the group with the number `group`, and the addresses at which the other nodes
/// accept connections from nodes. The node `preferred` is the first one, and the voters follow.
pub(in crate::raft) fn others_than(
    member: &member::Member,
    group: u32,
    first: Option<NodeId>,
) -> Result<(wire::Target, Vec<String>)> {
    let membership = membership_of(&member.members.bytes)?;
    let own = member.identity.node;
    let mut others: Vec<_> = membership.nodes().filter(|(number, _)| **number != own).collect();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    others.cold_sort_by_key(|(number, _)| (Some(**number) != first, !voters.contains(number)));
    let addresses = others.into_iter().map(|(_, other)| other.peer_address().to_owned()).collect();
    Ok((identity_target(Recipient { node: member.identity, group }), addresses))
}

/// Returns the error that has stopped Raft on this node, if any. After a failed write, Raft does not trust its data in
/// memory. The process must end and read the log again.
pub fn failure(node: &Node<TypeConfig>) -> Option<Error> {
    let stopped = metrics(node).running_state.err()?;
    Some(Error::new(Code::StorageFailed, stopped.to_string()))
}

/// Returns all nodes except `local_id`.
pub fn others_of(node: &Node<TypeConfig>, own: NodeId) -> BTreeMap<NodeId, Member> {
    let metrics = metrics(node);
    let nodes = metrics.membership_config.nodes().filter(|(number, _)| **number != own);
    nodes.map(|(number, member)| (*number, member.clone())).collect()
}

/// Returns all nodes of the cluster with their records. `node` and `database` must be those of group 0.
pub fn records(
    node: &Node<TypeConfig>,
    database: &Database,
) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let members = node.server_metrics().borrow_watched().membership_config.clone();
    records::of_members(members.membership(), database)
}

/// Returns the addresses of a node.
pub fn member(node: &Node<TypeConfig>, number: NodeId) -> Option<Member> {
    node.server_metrics().borrow_watched().membership_config.get_node(&number).cloned()
}

/// Returns the nodes that vote.
pub fn voters(node: &Node<TypeConfig>) -> BTreeSet<NodeId> {
    metrics(node).membership_config.voter_ids().collect()
}

/// Returns the leader, as far as this node knows it.
pub fn leader(node: &Node<TypeConfig>) -> Option<(NodeId, Member)> {
    let metrics = node.metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    Some((leader, metrics.membership_config.get_node(&leader)?.clone()))
}

/// Asks the other nodes whether this node still leads. Fails with `not_leader` if it does not.
pub async fn confirm(node: &Node<TypeConfig>) -> Result<()> {
    match node.ensure_linearizable(ReadPolicy::ReadIndex).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::new(Code::NotLeader, error.to_string())),
    }
}

/// Makes new nodes voters when they have caught up, and completes changes that an earlier leader has begun. Ends when
/// `node` stops.
pub async fn promote(node: Node<TypeConfig>, database: Arc<Database>) {
    // The change of the voters that the last iteration found incomplete.
    let mut incomplete = None;
    loop {
        TypeConfig::sleep(LOOK).await;
        let metrics = metrics(&node);
        if metrics.running_state.is_err() {
            return;
        }
        let Some(replication) = metrics.replication.as_ref().filter(|_| database.shard.leads())
        else {
            continue;
        };
        let last = metrics.last_log_index.unwrap_or(0);
        let membership = &metrics.membership_config;
        // A leader of an earlier version changes the voters in two steps. If it is lost between them, every decision
        // needs a majority of the old and of the new voters, until the next leader makes the second step.
        if membership.get_joint_config().len() > 1 {
            let found = *membership.log_id();
            if found == incomplete {
                // If it fails, the next iteration tries again.
                let second_step = ChangeMembers::AddVoterIds(BTreeSet::new());
                let _ = node.change_membership(second_step, false).await;
            }
            incomplete = found;
            continue;
        }
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let has_caught_up = |number: &NodeId| {
            let matched = replication.get(number).copied().flatten();
            !voters.contains(number)
                && is_heard(&metrics, *number)
                && matched.is_some_and(|matched| matched.index + CAUGHT_UP_ENTRIES >= last)
        };
        let ready: Vec<NodeId> =
            membership.nodes().map(|(number, _)| *number).filter(has_caught_up).collect();
        if ready.is_empty() {
            continue;
        }
        if database.shard.current().groups().is_some() && voters.len() >= VOTERS_MAX {
            continue;
        }
        // If it fails, the next iteration tries again.
        let records = records::of_members(membership.membership(), &database).unwrap_or_default();
        let may_vote = |record: &NodeRecord| record.role == Role::Voter && !record.is_gone();
        let next = ready.into_iter().find(|number| records.get(number).is_some_and(may_vote));
        if let Some(number) = next {
            // Promote one node at a time. If it fails, the next iteration tries again.
            let change = ChangeMembers::AddVoterIds(BTreeSet::from([number]));
            let _ = node.change_membership(change, true).await;
        }
    }
}

/// Returns the addresses of the node `node_id` if it can be removed. Fails if the remaining nodes that respond would
/// not have a majority.
pub async fn check_removal(node: &Node<TypeConfig>, number: NodeId) -> Result<Member> {
    let deadline = TypeConfig::now() + HEARD_WITHIN;
    loop {
        let checked = removable(&metrics(node), number);
        let may_pass = checked.as_ref().is_err_and(|error| error.code() == Code::Unavailable);
        if !may_pass || TypeConfig::now() > deadline {
            return checked;
        }
        TypeConfig::sleep(LOOK / 10).await;
    }
}

/// [`check_removal`] with the responses that the leader has received so far.
fn removable(metrics: &Metrics, number: NodeId) -> Result<Member> {
    let membership = &metrics.membership_config;
    let Some(member) = membership.get_node(&number).cloned() else {
        return Err(Error::new(Code::NotFound, format!("the cluster has no node {number}")));
    };
    if !has_majority(metrics) {
        let detail = format!("too few voters respond to remove a node: {WITHOUT_MAJORITY}");
        return Err(Error::new(Code::Unavailable, detail));
    }
    let left: Vec<NodeId> = membership.voter_ids().filter(|voter| *voter != number).collect();
    let answering = left.iter().filter(|voter| is_heard(metrics, **voter)).count();
    // The only voter is refused when it has to hand over the leadership.
    if !left.is_empty() && answering <= left.len() / 2 {
        return Err(Error::new(
            Code::Unavailable,
            format!(
                "of the {} voters that would remain, only {answering} respond: start the others first",
                left.len()
            ),
        ));
    }
    Ok(member)
}

/// Removes another node from the cluster, if [`check_removal`] allows it. This node must lead.
pub async fn remove(
    node: &Node<TypeConfig>,
    database: &Arc<Database>,
    number: NodeId,
) -> Result<()> {
    let member = check_removal(node, number).await?;
    let recording = database.clone();
    let recorded =
        tokio::task::spawn_blocking(move || joining::keep_number(&recording, number, member));
    recorded.await.map_err(group_error)??;
    if voters(node).contains(&number) {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([number]));
        node.change_membership(change, false).await.map_err(group_error)?;
    } else {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([number]));
        node.change_membership(change, false).await.map_err(group_error)?;
    }
    Ok(())
}

/// Transfers the leadership to `node_id`, or to any other voter if `node_id` is 0. Returns when that node leads.
pub async fn transfer(node: &Node<TypeConfig>, number: NodeId) -> Result<()> {
    let before = metrics(node);
    if number == before.id {
        return Ok(());
    }
    let voters: Vec<NodeId> =
        before.membership_config.voter_ids().filter(|voter| *voter != before.id).collect();
    let newest = |voter: &&NodeId| {
        let matched =
            before.replication.as_ref().and_then(|all| all.get(*voter).copied().flatten());
        (is_heard(&before, **voter), matched.map_or(0, |matched| matched.index))
    };
    let to = match number {
        0 => voters.iter().max_by_key(newest).copied(),
        number => voters.iter().find(|voter| **voter == number).copied(),
    };
    let to = to.ok_or_else(|| {
        let alone = "no other node can lead, because this one is the only voter: add another one with `blockdb --db FOLDER serve --join ADDRESS`";
        Error::invalid(match before.membership_config.get_node(&number) {
            _ if number == 0 => alone.to_owned(),
            Some(_) => format!("node {number} cannot lead, because it is a learner"),
            None => format!("the cluster has no node {number}"),
        })
    })?;
    node.trigger().transfer_leader(to).await.map_err(group_error)?;
    let deadline = TypeConfig::now() + Duration::from_secs(5);
    while TypeConfig::now() < deadline {
        let now = metrics(node);
        if now.current_leader == Some(to) {
            return Ok(());
        }
        TypeConfig::sleep(Duration::from_millis(5)).await;
    }
    Err(group_error(format!("node {to} did not take the lead within 5 seconds")))
}

/// Transfers the leadership to the voter `node_id` if it has caught up.
pub async fn yield_lead(node: &Node<TypeConfig>, number: NodeId) -> Result<()> {
    let metrics = metrics(node);
    let last = metrics.last_log_index.unwrap_or(0);
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&number).copied().flatten());
    let has_caught_up = matched.is_some_and(|at| at.index + CAUGHT_UP_ENTRIES >= last);
    match has_caught_up && is_heard(&metrics, number) {
        true => transfer(node, number).await,
        false => Err(group_error(format!("node {number} has not caught up"))),
    }
}

/// Prepares `node` for maintenance. It transfers the leadership to another node, and does not become a candidate until
/// it restarts.
pub async fn drain(node: &Node<TypeConfig>) -> Result<()> {
    let config = node.runtime_config();
    config.elect(false);
    let before = metrics(node);
    if before.current_leader != Some(before.id) {
        return Ok(());
    }
    let moved = transfer(node, 0).await;
    if moved.is_err() {
        // No other node took the leadership, so the cluster still needs this one.
        config.elect(true);
    }
    moved
}

/// Returns the time since the leader got the last response of a node, in milliseconds.
pub(in crate::raft) fn silent_ms(metrics: &Metrics, number: NodeId) -> Option<u64> {
    let last = metrics.heartbeat.as_ref()?.get(&number)?.as_ref()?;
    Some((TypeConfig::now() - **last).as_millis() as u64)
}

/// Whether the node `node_id` has answered this one recently. Only a leader knows this.
pub fn answers(node: &Node<TypeConfig>, number: NodeId) -> bool {
    is_heard(&metrics(node), number)
}

pub(in crate::raft) fn is_heard(metrics: &Metrics, number: NodeId) -> bool {
    metrics.id == number
        || silent_ms(metrics, number).is_some_and(|ms| u128::from(ms) < SILENT.as_millis())
}

/// Whether the leader hears from a majority of the voters. While the voters change, there are two sets of them, and it
/// needs a majority of each.
fn has_majority(metrics: &Metrics) -> bool {
    metrics.membership_config.get_joint_config().iter().all(|voters| {
        let answering = voters.iter().filter(|voter| is_heard(metrics, **voter)).count();
        answering > voters.len() / 2
    })
}

/// Returns the status of the cluster as this node knows it. The first response of the learners in `joining` is not due
/// yet.
pub fn status(
    node: &Node<TypeConfig>,
    own: Identity,
    joining: &BTreeSet<NodeId>,
) -> wire::StatusResponse {
    let metrics = metrics(node);
    let membership = &metrics.membership_config;
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let last = metrics.last_log_index.unwrap_or(0);
    let leads = metrics.current_leader == Some(own.node);
    let of = |(number, member): (&NodeId, &Member)| {
        let role = match () {
            () if metrics.current_leader == Some(*number) => "leader",
            () if voters.contains(number) => "voter",
            () => "learner",
        };
        let matched =
            metrics.replication.as_ref().and_then(|all| all.get(number).copied().flatten());
        let is_other = leads && *number != own.node;
        wire::NodeStatus {
            node: *number,
            peer_address: member.peer_address().to_owned(),
            client_address: member.client_address().to_owned(),
            role: role.to_owned(),
            behind: is_other.then(|| last.saturating_sub(matched.map_or(0, |at| at.index))),
            silent_ms: silent_ms(&metrics, *number).filter(|_| is_other),
        }
    };
    let nodes: Vec<wire::NodeStatus> = membership.nodes().map(of).collect();
    wire::StatusResponse {
        cluster: own.shown().to_vec().into(),
        node: own.node,
        term: metrics.current_term,
        leader: metrics.current_leader.unwrap_or(0),
        applied: metrics.last_applied.map_or(0, |applied| applied.index),
        problems: problems(&metrics, &nodes, voters.len(), joining),
        nodes,
    }
}

/// Returns the problems of the cluster, each with the command or step that solves it.
fn problems(
    metrics: &Metrics,
    nodes: &[wire::NodeStatus],
    voters: usize,
    joining: &BTreeSet<NodeId>,
) -> Vec<String> {
    let mut problems = Vec::new();
    // A leader that loses the majority stays the leader, but it cannot change anything, not even the members.
    let is_cut_off = metrics.current_leader == Some(metrics.id) && !has_majority(metrics);
    if is_cut_off || metrics.current_leader.is_none() {
        let cause = if is_cut_off { "too few voters respond" } else { "no node leads" };
        problems.push(format!("{cause}, so nothing can be written: {WITHOUT_MAJORITY}"));
    }
    let silent = |node: &&wire::NodeStatus| node.behind.is_some() && !is_heard(metrics, node.node);
    let is_due =
        |node: &&wire::NodeStatus| node.silent_ms.is_some() || !joining.contains(&node.node);
    let missing: Vec<&wire::NodeStatus> = nodes.iter().filter(silent).filter(is_due).collect();
    for node in &missing {
        let number = node.node;
        let address = &node.client_address;
        problems.push(match node.role == "learner" {
            _ if is_cut_off => format!("node {number} ({address}) does not respond"),
            // Its first copy may have been interrupted. Then `serve --join` replaces it.
            true => format!(
                "learner {number} ({address}) does not respond: wait if it is copying the data, or start it again with the \
                 same `blockdb --db FOLDER serve` command. If it is lost for good, remove it with `blockdb cluster remove {number}`. \
                 Until then, the leader keeps log entries for it, up to `cluster.log_mb`"
            ),
            false => format!(
                "node {number} ({address}) does not respond: wait if it is copying the data, or start it with \
                 `blockdb --db FOLDER serve`. If it is lost for good, remove it with `blockdb cluster remove {number}`"
            ),
        });
    }
    let is_late = |node: &&wire::NodeStatus| node.behind.is_some_and(|it| it > BEHIND_ENTRIES);
    for node in nodes.iter().filter(is_late).filter(is_due) {
        if !missing.iter().any(|silent| silent.node == node.node) {
            problems.push(format!(
                "node {0} ({1}) is {2} entries behind: it has just started, or its disk or network is slower than the \
                 others. If this stays, remove it with `blockdb cluster remove {0}`, and join with another machine",
                node.node,
                node.client_address,
                node.behind.unwrap_or_default()
            ));
        }
    }
    let running = voters - missing.iter().filter(|node| node.role == "voter").count();
    if voters > 2 && running == voters / 2 + 1 {
        problems.push(format!(
            "{running} of {voters} voters run: if one more is lost, nothing can be written. Start the others with \
             `blockdb --db FOLDER serve`"
        ));
    }
    if voters == 2 && !is_cut_off {
        problems.push(
            "two voters can lose none: add a third node with `blockdb cluster invite` or `blockdb serve --join`".to_owned(),
        );
    }
    problems
}
