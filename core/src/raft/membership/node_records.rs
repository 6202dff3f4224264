//! What a cluster records about each of its nodes: the records `node/<number>` in the system collection of group 0.
//!
//! A record stays when its node is removed, so that the number is never assigned again. The first nodes of a cluster
//! did not join, and have no record until their role or absence changes, or they are removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::database::Database;
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};
use crate::ledger::LedgerBodySlot;
use crate::raft::log::encoding::membership_from_bytes;
use crate::raft::types::{MemberAddresses, Membership, NodeId};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::read::KeyRange;

const KEY_PREFIX: &str = "node/";

/// The role of a node in group 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeRole {
    /// It gets a vote when it has caught up.
    #[default]
    Voter,
    /// It has all data of group 0, but no vote, and no replicas of other groups.
    Learner,
    /// It has only the system collection of group 0, and no vote. It has replicas of other groups.
    Light,
    /// It was a light node, and copies all data of group 0 to become a voter.
    Promoting,
}

impl NodeRole {
    /// The name in records and in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            NodeRole::Voter => "voter",
            NodeRole::Learner => "learner",
            NodeRole::Light => "light",
            NodeRole::Promoting => "filling",
        }
    }

    /// Whether the node has a vote in group 0, or is on its way to one.
    pub fn is_or_becomes_voter(self) -> bool {
        matches!(self, NodeRole::Voter | NodeRole::Promoting)
    }

    /// A node with an unknown role gets no vote.
    fn from_name(name: Option<&str>) -> NodeRole {
        let mut known = [NodeRole::Voter, NodeRole::Light, NodeRole::Promoting].into_iter();
        known.find(|role| Some(role.as_str()) == name).unwrap_or(NodeRole::Learner)
    }
}

/// Why the cluster does not expect a node to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAbsence {
    /// An operator has drained it, and it has not started again since.
    Maintenance,
    /// It has been silent for so long that other nodes take its place.
    Gone,
}

impl NodeAbsence {
    fn as_str(self) -> &'static str {
        match self {
            NodeAbsence::Maintenance => "maintenance",
            NodeAbsence::Gone => "gone",
        }
    }

    fn from_name(name: Option<&str>) -> Option<NodeAbsence> {
        let mut known = [NodeAbsence::Maintenance, NodeAbsence::Gone].into_iter();
        known.find(|absence| Some(absence.as_str()) == name)
    }
}

/// The record of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its role in group 0.
    pub role: NodeRole,
    /// Random id of its folder. `None` if the node did not join, because the cluster began with it.
    pub folder_id: Option<String>,
    /// Why it may not answer.
    pub absence: Option<NodeAbsence>,
}

impl NodeRecord {
    /// Whether other nodes take its place.
    pub fn is_permanently_absent(&self) -> bool {
        self.absence == Some(NodeAbsence::Gone)
    }

    /// Whether it should have replicas of other groups than 0.
    pub fn should_host_replicas(&self) -> bool {
        self.role != NodeRole::Learner && !self.is_permanently_absent()
    }

    /// Logs this record for the node `node_id`, which has the addresses `addresses`.
    pub(super) fn write(
        &self,
        op: &AdminOp<'_>,
        node_id: NodeId,
        addresses: &MemberAddresses,
    ) -> Result<()> {
        let fields = [
            ("role", Some(self.role.as_str())),
            ("peer_address", Some(addresses.peer_address())),
            ("client_address", Some(addresses.client_address())),
            ("folder", self.folder_id.as_deref()),
            ("absence", self.absence.map(NodeAbsence::as_str)),
        ];
        let object: Object =
            fields.into_iter().filter_map(|(name, text)| Some((name, text?))).collect();
        op.commit_system_record(&format!("{KEY_PREFIX}{node_id}"), &Document::from_value(&object)?)
    }
}

/// Returns all stored records, also those of removed nodes.
pub(super) fn load_all(database: &Database) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let state = database.shard.snapshot();
    let system_collection = &state.collections[&state.system_collection_id];
    let mut records = BTreeMap::new();
    for leaf in system_collection.scan(&KeyRange::prefix(KEY_PREFIX.as_bytes())) {
        let leaf = leaf?;
        let key = leaf.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
        let node_id = key.and_then(|key| key.strip_prefix(KEY_PREFIX)?.parse().ok());
        if let (Some(node_id), LedgerBodySlot::Live { body, .. }) = (node_id, leaf.body_slot) {
            let document = Document::from_canonical(body)?;
            let record = NodeRecord {
                role: NodeRole::from_name(document.text("role")?),
                folder_id: document.text("folder")?.map(str::to_owned),
                absence: NodeAbsence::from_name(document.text("absence")?),
            };
            records.insert(node_id, record);
        }
    }
    Ok(records)
}

/// Returns the record of each of the `members` of group 0. A node without one has bootstrapped the cluster. So has a
/// voter with the record of another role: the record then belongs to the cluster from whose backup this one was
/// restored.
pub(in crate::raft) fn load_for_members(
    members: &Membership,
    database: &Database,
) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let mut stored = load_all(database)?;
    let voters = members.voter_ids().collect::<BTreeSet<_>>();
    let mut record_of = |node_id: &NodeId| {
        let record = stored.remove(node_id).unwrap_or_default();
        if voters.contains(node_id) {
            NodeRecord { role: NodeRole::Voter, ..record }
        } else {
            record
        }
    };
    Ok(members.nodes().map(|(node_id, _)| (*node_id, record_of(node_id))).collect())
}

fn applied_members(database: &Database) -> Result<Membership> {
    let no_cluster_error = || Error::invalid("the database belongs to no cluster");
    membership_from_bytes(
        &database.shard.applied_member_state().ok_or_else(no_cluster_error)?.1.membership.bytes,
    )
}

/// Returns the record of each node, as far as this replica of group 0 has applied its log.
pub fn load_for_applied_members(database: &Database) -> Result<BTreeMap<NodeId, NodeRecord>> {
    load_for_members(&applied_members(database)?, database)
}

/// Changes the record of a node. This node must lead group 0. Logs nothing if the record stays the same.
pub fn update(
    database: &Database,
    node_id: NodeId,
    change: impl FnOnce(&mut NodeRecord),
) -> Result<()> {
    let op = AdminOp::begin(&database.shard)?;
    let members = applied_members(database)?;
    let entry =
        load_for_members(&members, database)?.remove(&node_id).zip(members.get_node(&node_id));
    let not_found_error =
        || Error::new(Code::NotFound, format!("the cluster has no node {node_id}"));
    let (old_record, addresses) = entry.ok_or_else(not_found_error)?;
    let mut new_record = old_record.clone();
    change(&mut new_record);
    if new_record == old_record { Ok(()) } else { new_record.write(&op, node_id, addresses) }
}
