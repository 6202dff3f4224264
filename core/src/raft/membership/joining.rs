//! Adds new nodes to a cluster. The leader assigns the numbers, which are never reused. Each assigned number is a
//! record in the system collection (`node_records.rs`).
//!
//! A new node is a learner until it has caught up. If its process ends for good before that, the learner stays a
//! member, and the leader keeps log entries for it. So a node that joins from the same folder, or with the same
//! address, replaces it. Voters and running nodes are never replaced.
//!
//! In a cluster with several groups, group 0 needs only a few voters. Further nodes get a light replica of it
//! (`shard/replica/light.rs`). One of them becomes a voter when a voter is missing (`sharding/healing`).

use std::collections::BTreeSet;
use std::sync::Arc;

use blockdb_proto::cluster as wire;
use openraft::ChangeMembers;
use openraft::type_config::TypeConfigExt;

use super::members::{LOOK, SILENT, group_error, metrics, silent_ms};
use super::records::{self, NodeRecord, Role};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::{Error, Result};
use crate::host::bugs::bug;
use crate::raft::consensus::Node;
use crate::raft::peer::{Recipient, identity_target};
use crate::raft::types::{Member, NodeId, TypeConfig};
use crate::shard::commit::acts::Act;
use crate::shard::environment::level::Level;
use crate::shard::member::Identity;

/// The most voters that group 0 gets in a cluster with several groups. More would only slow it down.
pub(crate) const VOTERS_MAX: usize = 5;

/// A node that joins.
#[derive(Clone, Debug, Default)]
pub struct NewNode {
    /// The addresses of the node.
    pub member: Member,
    /// Its role in group 0.
    pub role: Role,
    /// Random id of the node's folder. `None` if the node did not join, because the cluster began with it.
    pub folder: Option<String>,
}

impl NewNode {
    fn of(request: &wire::JoinRequest) -> Result<NewNode> {
        let folder = <[u8; 16]>::try_from(&request.folder[..]);
        let folder = folder.map_err(|_| Error::invalid("the id of a folder must have 16 bytes"))?;
        let member = Member::new(&request.peer_address, &request.client_address)?;
        let folder = Some(CollectionId(folder).to_string());
        let role = if request.learner { Role::Learner } else { Role::Voter };
        Ok(NewNode { member, role, folder })
    }
}

/// Adds a node if this node leads. Otherwise returns the leader's address.
pub async fn join(
    node: &Node<TypeConfig>,
    database: &Arc<Database>,
    own: Identity,
    request: &wire::JoinRequest,
) -> Result<wire::JoinResponse> {
    let mut new = NewNode::of(request)?;
    if !database.shard.leads() {
        let metrics = metrics(node);
        let leader = metrics.current_leader.filter(|leader| *leader != own.node);
        let leader = leader.and_then(|leader| metrics.membership_config.get_node(&leader).cloned());
        let leader = leader.ok_or_else(|| group_error("no node leads at the moment"))?;
        let leader_peer_address = leader.peer_address().to_owned();
        return Ok(wire::JoinResponse { target: None, leader_peer_address });
    }
    database.shard.env.levels.admit(None, request.level)?;
    let replaced = replaced_by(&new, node, database).await?;
    let present = records::of_members(metrics(node).membership_config.membership(), database)?;
    let stays = |(number, record): &(&NodeId, &NodeRecord)| {
        record.role.wants_vote() && !record.is_gone() && !replaced.contains(number)
    };
    let is_full = present.iter().filter(stays).count() >= VOTERS_MAX;
    if new.role == Role::Voter && is_full && database.shard.current().groups().is_some() {
        database.shard.env.levels.check_all_read(Level::Archives, "a light node")?;
        new.role = Role::Light;
    }
    let known: BTreeSet<NodeId> = present.into_keys().collect();
    let recording = database.clone();
    let member = new.member.clone();
    let recorded = tokio::task::spawn_blocking(move || assign_number(&recording, &known, &new));
    let number = recorded.await.map_err(group_error)??;
    if !replaced.is_empty() {
        let change = ChangeMembers::RemoveNodes(replaced);
        node.change_membership(change, false).await.map_err(group_error)?;
    }
    node.add_learner(number, member, false).await.map_err(group_error)?;
    let new = Recipient { node: Identity { node: number, ..own }, group: database.shard.env.group };
    let target = Some(identity_target(new));
    Ok(wire::JoinResponse { target, leader_peer_address: String::new() })
}

/// Returns the learners that `new_node` replaces: those with the same folder or address. Fails if one of them is
/// running, or if a voter has the address. The removal of a voter can cost the cluster its majority, so only an
/// operator does that. Also fails if another member has the client address of `new_node`.
async fn replaced_by(
    new: &NewNode,
    node: &Node<TypeConfig>,
    database: &Arc<Database>,
) -> Result<BTreeSet<NodeId>> {
    let reading = database.clone();
    let assigned = tokio::task::spawn_blocking(move || records::stored(&reading));
    let assigned = assigned.await.map_err(group_error)??;
    let learners: BTreeSet<NodeId> = {
        let metrics = metrics(node);
        let membership = &metrics.membership_config;
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let address = new.member.peer_address();
        let has_address = |number: &NodeId| {
            membership.get_node(number).is_some_and(|member| member.peer_address() == address)
        };
        if let Some(voter) = voters.iter().find(|voter| has_address(voter)) {
            return Err(Error::invalid(format!(
                "node {voter} of the cluster has the address {address}: choose another one with `--peer-listen`. If \
                 node {voter} is lost for good, remove it first with `blockdb cluster remove {voter}`"
            )));
        }
        let has_folder = |number: &NodeId| {
            new.folder.is_some() && assigned.get(number).is_some_and(|it| it.folder == new.folder)
        };
        let learners = membership.nodes().map(|(number, _)| *number);
        let learners = learners.filter(|number| !voters.contains(number));
        let learners: BTreeSet<NodeId> =
            learners.filter(|number| has_address(number) || has_folder(number)).collect();
        check_client_address(&new.member, membership.nodes(), &learners)?;
        learners
    };
    if !learners.is_empty() {
        check_ended(node, &learners).await?;
    }
    Ok(learners)
}

/// Fails if one of `members` has the client address of `new_node`, unless it is replaced. The other nodes forward
/// requests to this address when the new node leads, so each node needs its own.
fn check_client_address<'a>(
    new: &Member,
    mut members: impl Iterator<Item = (&'a NodeId, &'a Member)>,
    replaced: &BTreeSet<NodeId>,
) -> Result<()> {
    let address = new.client_address();
    // Port 0 means any free port.
    if address.is_empty() || address.ends_with(":0") {
        return Ok(());
    }
    let is_same = |(number, member): &(&NodeId, &Member)| {
        !replaced.contains(*number) && member.client_address() == address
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
async fn check_ended(node: &Node<TypeConfig>, learners: &BTreeSet<NodeId>) -> Result<()> {
    let begun = TypeConfig::now();
    loop {
        let waited = TypeConfig::now() - begun;
        let metrics = metrics(node);
        let answers = |number: &&NodeId| {
            silent_ms(&metrics, **number).is_some_and(|ms| u128::from(ms) < waited.as_millis())
        };
        if let Some(number) = learners.iter().find(answers) {
            return Err(group_error(format!(
                "node {number} is running with the same folder or address: stop it, or choose another address with \
                 `--peer-listen`. If the folder of the new node was copied from that machine, delete it first"
            )));
        }
        if waited > SILENT {
            return Ok(());
        }
        TypeConfig::sleep(LOOK).await;
    }
}

/// Assigns the next node number and records it, so that it is never assigned again. `current_members` are the present
/// members.
pub fn assign_number(
    database: &Database,
    known: &BTreeSet<NodeId>,
    new: &NewNode,
) -> Result<NodeId> {
    let act = Act::begin(&database.shard)?;
    let mut given: Vec<NodeId> = records::stored(database)?.into_keys().collect();
    if bug!("reuse_node_number") {
        given.retain(|number| known.contains(number));
    }
    let number = given.iter().chain(known).max().map_or(1, |last| last + 1);
    let record = NodeRecord { role: new.role, folder: new.folder.clone(), absence: None };
    record.log(&act, number, &new.member)?;
    Ok(number)
}

/// Records the number of a member that is about to be removed, so that it is never assigned again. The first nodes of
/// a cluster have no record yet, because they did not join.
pub(in crate::raft) fn keep_number(
    database: &Database,
    number: NodeId,
    member: Member,
) -> Result<()> {
    let act = Act::begin(&database.shard)?;
    match records::stored(database)?.contains_key(&number) {
        true => Ok(()),
        false => NodeRecord::default().log(&act, number, &member),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_needs_a_client_address_of_its_own() {
        let member = |client: &str| Member::new("127.0.0.1:1", client).unwrap();
        let known: [(NodeId, Member); 2] = [(1, member("host:1")), (2, member("host:2"))];
        let check = |client: &str, replaced: &[NodeId]| {
            let members = known.iter().map(|(number, member)| (number, member));
            check_client_address(&member(client), members, &replaced.iter().copied().collect())
        };
        assert!(check("host:3", &[]).is_ok());
        assert!(check("host:2", &[2]).is_ok());
        assert!(check("", &[]).is_ok());
        let refused = check("host:2", &[1]).unwrap_err();
        assert!(refused.detail().contains("node 2"), "{refused}");
        assert!(refused.detail().contains("`--listen`"), "{refused}");
    }
}
