//! What a cluster records about each of its nodes: the records `node/<number>` in the system collection of group 0.
//!
//! A record stays when its node is removed, so that the number is never assigned again. The first nodes of a cluster
//! did not join, and have no record until their role or absence changes, or they are removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::database::Database;
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};
use crate::ledger::Slot;
use crate::raft::log::encoding::membership_of;
use crate::raft::types::{Member, Membership, NodeId};
use crate::shard::commit::acts::Act;
use crate::shard::read::KeyRange;

const PREFIX: &str = "node/";

/// The role of a node in group 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It gets a vote when it has caught up.
    #[default]
    Voter,
    /// It has all data of group 0, but no vote, and no replicas of other groups.
    Learner,
    /// It has only the system collection of group 0, and no vote. It has replicas of other groups.
    Light,
    /// It was a light node, and copies all data of group 0 to become a voter.
    Filling,
}

impl Role {
    /// The name in records and in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Light => "light",
            Role::Filling => "filling",
        }
    }

    /// Whether the node has a vote in group 0, or is on its way to one.
    pub fn wants_vote(self) -> bool {
        matches!(self, Role::Voter | Role::Filling)
    }

    /// A node with an unknown role gets no vote.
    fn named(name: Option<&str>) -> Role {
        let mut known = [Role::Voter, Role::Light, Role::Filling].into_iter();
        known.find(|role| Some(role.as_str()) == name).unwrap_or(Role::Learner)
    }
}

/// Why the cluster does not expect a node to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// An operator has drained it, and it has not started again since.
    Maintenance,
    /// It has been silent for so long that other nodes take its place.
    Gone,
}

impl Absence {
    fn as_str(self) -> &'static str {
        match self {
            Absence::Maintenance => "maintenance",
            Absence::Gone => "gone",
        }
    }

    fn named(name: Option<&str>) -> Option<Absence> {
        let mut known = [Absence::Maintenance, Absence::Gone].into_iter();
        known.find(|absence| Some(absence.as_str()) == name)
    }
}

/// The record of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its role in group 0.
    pub role: Role,
    /// Random id of its folder. `None` if the node did not join, because the cluster began with it.
    pub folder: Option<String>,
    /// Why it may not answer.
    pub absence: Option<Absence>,
}

impl NodeRecord {
    /// Whether other nodes take its place.
    pub fn is_gone(&self) -> bool {
        self.absence == Some(Absence::Gone)
    }

    /// Whether it should have replicas of other groups than 0.
    pub fn keeps_replicas(&self) -> bool {
        self.role != Role::Learner && !self.is_gone()
    }

    /// Logs this record for the node `node_id`, which has the addresses `member`.
    pub(super) fn log(&self, act: &Act<'_>, number: NodeId, member: &Member) -> Result<()> {
        let fields = [
            ("role", Some(self.role.as_str())),
            ("peer_address", Some(member.peer_address())),
            ("client_address", Some(member.client_address())),
            ("folder", self.folder.as_deref()),
            ("absence", self.absence.map(Absence::as_str)),
        ];
        let object: Object =
            fields.into_iter().filter_map(|(name, text)| Some((name, text?))).collect();
        act.record_system(&format!("{PREFIX}{number}"), &Document::from_value(&object)?)
    }
}

/// Returns all stored records, also those of removed nodes.
pub(super) fn stored(database: &Database) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let state = database.shard.snapshot();
    let view = &state.collections[&state.system];
    let mut all = BTreeMap::new();
    for leaf in view.scan(&KeyRange::prefix(PREFIX.as_bytes())) {
        let leaf = leaf?;
        let key = leaf.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
        let number = key.and_then(|key| key.strip_prefix(PREFIX)?.parse().ok());
        if let (Some(number), Slot::Live { body, .. }) = (number, leaf.slot) {
            let record = Document::from_canonical(body)?;
            let record = NodeRecord {
                role: Role::named(record.text("role")?),
                folder: record.text("folder")?.map(str::to_owned),
                absence: Absence::named(record.text("absence")?),
            };
            all.insert(number, record);
        }
    }
    Ok(all)
}

/// Returns the record of each of the `members` of group 0. A node without one has bootstrapped the cluster. So has a
/// voter with the record of another role: the record then belongs to the cluster from whose backup this one was
/// restored.
pub(in crate::raft) fn of_members(
    members: &Membership,
    database: &Database,
) -> Result<BTreeMap<NodeId, NodeRecord>> {
    let mut stored = stored(database)?;
    let voters = members.voter_ids().collect::<BTreeSet<_>>();
    let mut record_of = |number: &NodeId| {
        let record = stored.remove(number).unwrap_or_default();
        if voters.contains(number) { NodeRecord { role: Role::Voter, ..record } } else { record }
    };
    Ok(members.nodes().map(|(number, _)| (*number, record_of(number))).collect())
}

fn applied_members(database: &Database) -> Result<Membership> {
    let single = || Error::invalid("the database belongs to no cluster");
    membership_of(&database.shard.applied_member().ok_or_else(single)?.1.members.bytes)
}

/// Returns the record of each node, as far as this replica of group 0 has applied its log.
pub fn of_nodes(database: &Database) -> Result<BTreeMap<NodeId, NodeRecord>> {
    of_members(&applied_members(database)?, database)
}

/// Changes the record of a node. This node must lead group 0. Logs nothing if the record stays the same.
pub fn change(
    database: &Database,
    number: NodeId,
    change: impl FnOnce(&mut NodeRecord),
) -> Result<()> {
    let act = Act::begin(&database.shard)?;
    let members = applied_members(database)?;
    let found = of_members(&members, database)?.remove(&number).zip(members.get_node(&number));
    let missing = || Error::new(Code::NotFound, format!("the cluster has no node {number}"));
    let (before, member) = found.ok_or_else(missing)?;
    let mut next = before.clone();
    change(&mut next);
    if next == before { Ok(()) } else { next.log(&act, number, member) }
}
