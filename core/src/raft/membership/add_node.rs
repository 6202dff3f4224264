//! Adds new nodes to a cluster. The leader assigns the numbers, which are never reused. Each assigned number is a
//! record in the system collection (`node_records.rs`).
//!
//! A new node is a learner until it has caught up. If its process ends for good before that, the learner stays a
//! member, and the leader keeps log entries for it. So a node that joins from the same folder, or with the same
//! address, replaces it. Voters and running nodes are never replaced.
//!
//! In a cluster with several groups, group 0 needs only a few voters. Further nodes get a light replica of it
//! (`shard/replica/light_replica.rs`). One of them becomes a voter when a voter is missing (`multi_raft/healing`).

use std::collections::BTreeSet;
use std::sync::Arc;

use blockdb_proto::cluster as wire;
use openraft::ChangeMembers;
use openraft::type_config::TypeConfigExt;

use super::members::{
    POLL_INTERVAL, UNRESPONSIVE_AFTER, ms_since_last_response, raft_metrics, unavailable_error,
};
use super::node_records::{self, NodeRecord, NodeRole};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::{Error, Result};
use crate::host::bugs::seeded_bug;
use crate::raft::consensus::RaftNode;
use crate::raft::peer::{Recipient, identity_target};
use crate::raft::types::{MemberAddresses, NodeId, TypeConfig};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::member::ReplicaIdentity;

/// The most voters that group 0 gets in a cluster with several groups. More would only slow it down.
pub(crate) const GROUP_0_VOTERS_MAX: usize = 5;

/// A node that joins.
#[derive(Clone, Debug, Default)]
pub struct NewNode {
    /// The addresses of the node.
    pub addresses: MemberAddresses,
    /// Its role in group 0.
    pub role: NodeRole,
    /// Random id of the node's folder. `None` if the node did not join, because the cluster began with it.
    pub folder_id: Option<String>,
}

impl NewNode {
    fn from_request(request: &wire::JoinRequest) -> Result<NewNode> {
        let folder_id = <[u8; 16]>::try_from(&request.folder[..]);
        let folder_id =
            folder_id.map_err(|_| Error::invalid("the id of a folder must have 16 bytes"))?;
        let addresses = MemberAddresses::new(&request.peer_address, &request.client_address)?;
        let folder_id = Some(CollectionId(folder_id).to_string());
        let role = if request.learner { NodeRole::Learner } else { NodeRole::Voter };
        Ok(NewNode { addresses, role, folder_id })
    }
}

/// Adds a node if this node leads. Otherwise returns the leader's address.
pub async fn join(
    node: &RaftNode<TypeConfig>,
    database: &Arc<Database>,
    local_identity: ReplicaIdentity,
    request: &wire::JoinRequest,
) -> Result<wire::JoinResponse> {
    let mut new_node = NewNode::from_request(request)?;
    if !database.shard.is_leader() {
        let metrics = raft_metrics(node);
        let leader = metrics.current_leader.filter(|leader| *leader != local_identity.node_id);
        let leader = leader.and_then(|leader| metrics.membership_config.get_node(&leader).cloned());
        let leader = leader.ok_or_else(|| unavailable_error("no node leads at the moment"))?;
        let leader_peer_address = leader.peer_address().to_owned();
        return Ok(wire::JoinResponse { target: None, leader_peer_address });
    }
    database.shard.env.feature_levels.check_node_level(None, request.level)?;
    let replaced_learners = learners_replaced_by(&new_node, node, database).await?;
    let member_records = node_records::load_for_members(
        raft_metrics(node).membership_config.membership(),
        database,
    )?;
    let remains_voter = |(node_id, record): &(&NodeId, &NodeRecord)| {
        record.role.is_or_becomes_voter()
            && !record.is_permanently_absent()
            && !replaced_learners.contains(node_id)
    };
    let has_max_voters = member_records.iter().filter(remains_voter).count() >= GROUP_0_VOTERS_MAX;
    if new_node.role == NodeRole::Voter
        && has_max_voters
        && database.shard.current_state().multi_group_directory().is_some()
    {
        new_node.role = NodeRole::Light;
    }
    let current_members: BTreeSet<NodeId> = member_records.into_keys().collect();
    let task_database = database.clone();
    let addresses = new_node.addresses.clone();
    let task = tokio::task::spawn_blocking(move || {
        assign_node_id(&task_database, &current_members, &new_node)
    });
    let node_id = task.await.map_err(unavailable_error)??;
    if !replaced_learners.is_empty() {
        let change = ChangeMembers::RemoveNodes(replaced_learners);
        node.change_membership(change, false).await.map_err(unavailable_error)?;
    }
    node.add_learner(node_id, addresses, false).await.map_err(unavailable_error)?;
    let recipient = Recipient {
        node: ReplicaIdentity { node_id, ..local_identity },
        group: database.shard.env.group_id,
    };
    let target = Some(identity_target(recipient));
    Ok(wire::JoinResponse { target, leader_peer_address: String::new() })
}

/// Returns the learners that `new_node` replaces: those with the same folder or address. Fails if one of them is
/// running, or if a voter has the address. The removal of a voter can cost the cluster its majority, so only an
/// operator does that. Also fails if another member has the client address of `new_node`.
async fn learners_replaced_by(
    new_node: &NewNode,
    node: &RaftNode<TypeConfig>,
    database: &Arc<Database>,
) -> Result<BTreeSet<NodeId>> {
    let task_database = database.clone();
    let node_records = tokio::task::spawn_blocking(move || node_records::load_all(&task_database));
    let node_records = node_records.await.map_err(unavailable_error)??;
    let learners: BTreeSet<NodeId> = {
        let metrics = raft_metrics(node);
        let membership = &metrics.membership_config;
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let address = new_node.addresses.peer_address();
        let has_address = |node_id: &NodeId| {
            membership.get_node(node_id).is_some_and(|member| member.peer_address() == address)
        };
        if let Some(voter) = voters.iter().find(|voter| has_address(voter)) {
            return Err(Error::invalid(format!(
                "node {voter} of the cluster has the address {address}: choose another one with `--peer-listen`. If \
                 node {voter} is lost for good, remove it first with `blockdb cluster remove {voter}`"
            )));
        }
        let has_folder = |node_id: &NodeId| {
            new_node.folder_id.is_some()
                && node_records.get(node_id).is_some_and(|it| it.folder_id == new_node.folder_id)
        };
        let learners = membership.nodes().map(|(node_id, _)| *node_id);
        let learners = learners.filter(|node_id| !voters.contains(node_id));
        let learners: BTreeSet<NodeId> =
            learners.filter(|node_id| has_address(node_id) || has_folder(node_id)).collect();
        check_client_address(&new_node.addresses, membership.nodes(), &learners)?;
        learners
    };
    if !learners.is_empty() {
        check_stopped(node, &learners).await?;
    }
    Ok(learners)
}

/// Fails if one of `members` has the client address of `new_node`, unless it is replaced. The other nodes forward
/// requests to this address when the new node leads, so each node needs its own.
fn check_client_address<'a>(
    new_node: &MemberAddresses,
    mut members: impl Iterator<Item = (&'a NodeId, &'a MemberAddresses)>,
    replaced: &BTreeSet<NodeId>,
) -> Result<()> {
    let address = new_node.client_address();
    // Port 0 means any free port.
    if address.is_empty() || address.ends_with(":0") {
        return Ok(());
    }
    let is_same = |(node_id, member): &(&NodeId, &MemberAddresses)| {
        !replaced.contains(*node_id) && member.client_address() == address
    };
    match members.find(is_same) {
        None => Ok(()),
        Some((other, _)) => Err(Error::invalid(format!(
            "node {other} of the cluster has the client address {address}: choose another one with `--listen`. If node \
             {other} is lost for good, remove it first with `blockdb cluster remove {other}`"
        ))),
    }
}

/// Fails if one of `learners` is running. Such a node answers a heartbeat while this function waits. Earlier responses
/// do not count: a new leader has none, and the process of the node may have ended since.
async fn check_stopped(node: &RaftNode<TypeConfig>, learners: &BTreeSet<NodeId>) -> Result<()> {
    let started_at = TypeConfig::now();
    loop {
        let elapsed = TypeConfig::now() - started_at;
        let metrics = raft_metrics(node);
        let has_responded = |node_id: &&NodeId| {
            ms_since_last_response(&metrics, **node_id)
                .is_some_and(|ms| u128::from(ms) < elapsed.as_millis())
        };
        if let Some(node_id) = learners.iter().find(has_responded) {
            return Err(unavailable_error(format!(
                "node {node_id} is running with the same folder or address: stop it, or choose another address with \
                 `--peer-listen`. If the folder of the new node was copied from that machine, delete it first"
            )));
        }
        if elapsed > UNRESPONSIVE_AFTER {
            return Ok(());
        }
        TypeConfig::sleep(POLL_INTERVAL).await;
    }
}

/// Assigns the next node number and records it, so that it is never assigned again. `current_members` are the present
/// members.
pub fn assign_node_id(
    database: &Database,
    current_members: &BTreeSet<NodeId>,
    new_node: &NewNode,
) -> Result<NodeId> {
    let op = AdminOp::begin(&database.shard)?;
    let mut assigned_ids: Vec<NodeId> = node_records::load_all(database)?.into_keys().collect();
    if seeded_bug!("reuse_node_number") {
        assigned_ids.retain(|node_id| current_members.contains(node_id));
    }
    let node_id = assigned_ids.iter().chain(current_members).max().map_or(1, |last| last + 1);
    let record =
        NodeRecord { role: new_node.role, folder_id: new_node.folder_id.clone(), absence: None };
    record.write(&op, node_id, &new_node.addresses)?;
    Ok(node_id)
}

/// Records the number of a member that is about to be removed, so that it is never assigned again. The first nodes of
/// a cluster have no record yet, because they did not join.
pub(in crate::raft) fn reserve_node_id(
    database: &Database,
    node_id: NodeId,
    addresses: MemberAddresses,
) -> Result<()> {
    let op = AdminOp::begin(&database.shard)?;
    if node_records::load_all(database)?.contains_key(&node_id) {
        Ok(())
    } else {
        NodeRecord::default().write(&op, node_id, &addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_needs_a_client_address_of_its_own() {
        let member = |client: &str| MemberAddresses::new("127.0.0.1:1", client).unwrap();
        let current_members: [(NodeId, MemberAddresses); 2] =
            [(1, member("host:1")), (2, member("host:2"))];
        let check = |client: &str, replaced: &[NodeId]| {
            let members = current_members.iter().map(|(node_id, member)| (node_id, member));
            check_client_address(&member(client), members, &replaced.iter().copied().collect())
        };
        assert!(check("host:3", &[]).is_ok());
        assert!(check("host:2", &[2]).is_ok());
        assert!(check("", &[]).is_ok());
        let error = check("host:2", &[1]).unwrap_err();
        assert!(error.detail().contains("node 2"), "{error}");
        assert!(error.detail().contains("`--listen`"), "{error}");
    }
}
