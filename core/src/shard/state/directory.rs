//! The directory of a cluster with several groups: which nodes have replicas of each group, and which group has each
//! collection.
//!
//! It consists of records in the system collection of group 0, whose keys begin with `groups/`. Applying such a record
//! changes the directory in the published state. So each node finds a collection without reading a file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionDescriptor, CollectionId, SYSTEM_COLLECTION_NAME};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, LedgerBodySlot};
use crate::shard::state::ShardState;

pub(in crate::shard) const DIRECTORY_KEY_PREFIX: &str = "groups/";

/// The id of a replica in its Raft group. The lower 32 bits are the number of its node. The upper ones count the
/// replicas that the group had before, because a replica that has left has lost its vote, and its id must not be used
/// again.
pub type ReplicaId = u64;

/// Returns the number of the node that has a replica.
pub fn replica_node_id(replica: ReplicaId) -> u64 {
    replica & u64::from(u32::MAX)
}

/// A group other than group 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupRecord {
    /// The replication factor: how many replicas it should have.
    #[serde(rename = "wanted")]
    pub replication_factor: u32,
    /// The replicas that should vote.
    pub replicas: Vec<ReplicaId>,
    /// The replicas that are removed as soon as all others vote.
    #[serde(rename = "leaving")]
    pub leaving_replicas: Vec<ReplicaId>,
    /// The number of ids that were assigned so far.
    #[serde(rename = "assigned")]
    pub assigned_id_count: u32,
    /// Whether it is bootstrapped: its first replica has become a leader. Until then it has no others, and no
    /// collections.
    #[serde(rename = "is_founded")]
    pub is_bootstrapped: bool,
    /// Whether it belongs to the cluster of which this database is a restored backup. Its number is not used again.
    pub is_retired: bool,
    /// The region in which it should have its leader.
    #[serde(rename = "lead_in")]
    pub leader_region: Option<String>,
    /// Replaces the setting `cluster.election_ms` for this group.
    pub election_ms: Option<u32>,
    /// Its last recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<GroupRecoveryRecord>,
    /// Whether it waits for its recovery, after that of group 0. It has no replicas then, but the nodes keep their
    /// folders of it.
    #[serde(rename = "is_waiting", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_recovery: bool,
    /// The backup from which it is still to be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<PendingRestore>,
}

/// The backup of a group in a restored cluster (`multi_raft/fan_out/restore.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRestore {
    /// The address of the bucket.
    pub backup: String,
    /// The number that the group has in the backup.
    pub group: u32,
    /// The time of the state from which group 0 was restored, in microseconds since the epoch.
    pub time_us: i64,
    /// The hash of the ends of all logs in this state, in hexadecimal digits.
    pub sha256: String,
    /// How many nodes must run before one of them gets the group.
    #[serde(rename = "nodes")]
    pub running_nodes_min: u32,
    /// Whether the restore was given a file of erasures.
    pub has_erasures: bool,
}

/// How a group has continued after the loss of its majority (`multi_raft/recovery`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRecoveryRecord {
    /// The node of the replica that has continued.
    pub node: u64,
    /// The time until which all writes were kept, in RFC 3339. `None` if none were.
    pub kept_until: Option<String>,
    /// The replica whose data was kept. `None` if the group has begun again without collections.
    #[serde(rename = "from")]
    pub kept_replica: Option<ReplicaId>,
    /// The replica that has continued.
    #[serde(rename = "to")]
    pub successor_replica: ReplicaId,
    /// The term of the last entry that was kept.
    #[serde(rename = "term")]
    pub last_kept_term: u64,
    /// The index of this entry.
    #[serde(rename = "entry")]
    pub last_kept_index: u64,
    /// The number of the new logs of its collections.
    #[serde(rename = "incarnation")]
    pub log_generation: u64,
    /// Whether it was given a file of erasures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_erasures: bool,
    /// Whether the group and the directory agree about its collections again.
    pub is_done: bool,
}

impl GroupRecord {
    /// Whether it waits for its recovery, or this has begun and not ended.
    pub fn is_recovering(&self) -> bool {
        self.awaits_recovery || self.recovery.as_ref().is_some_and(|recovery| !recovery.is_done)
    }

    /// The backup for which it waits. A recovery ends the wait, because its directory may be too old to know that the
    /// group was restored.
    pub fn pending_restore(&self) -> Option<&PendingRestore> {
        self.restore.as_ref().filter(|_| self.recovery.is_none() && !self.awaits_recovery)
    }

    /// Adds a replica on `node`.
    pub fn add_replica(&mut self, node: u64) {
        let assigned_count = if crate::host::bugs::seeded_bug!("reuse_replica_id") {
            0
        } else {
            self.assigned_id_count
        };
        self.replicas.push(u64::from(assigned_count) << 32 | node);
        self.assigned_id_count += 1;
    }

    /// Marks the replica on `node` as leaving.
    pub fn remove_replica(&mut self, node: u64) {
        self.leaving_replicas
            .extend(self.replicas.extract_if(.., |id| replica_node_id(*id) == node));
    }

    /// All replicas, including those that leave.
    pub fn all_replicas(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.replicas.iter().chain(&self.leaving_replicas).copied()
    }

    /// The replica on `node`, which may be leaving.
    pub fn replica_on(&self, node: u64) -> Option<ReplicaId> {
        self.all_replicas().find(|id| replica_node_id(*id) == node)
    }

    /// Whether a replica has left for good. An id that this state of the group does not know yet has not.
    pub fn has_removed(&self, replica: ReplicaId) -> bool {
        replica >> 32 < u64::from(self.assigned_id_count)
            && self.all_replicas().all(|id| id != replica)
    }
}

/// The group of a collection that has moved at least once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// The id of the collection.
    #[serde(with = "id_as_text")]
    pub id: CollectionId,
    /// The number of its log among the logs with this name. The next collection with the name gets a higher one.
    #[serde(rename = "incarnation")]
    pub log_generation: u64,
    /// Whether its keys are personal. The audit log must not contain such keys.
    pub has_personal_keys: bool,
    /// Its group. 0 after it was dropped, because new collections begin there.
    pub group: u32,
    /// A fencing token that grows with each revision of this record. Groups refuse steps of a move with a lower one
    /// than they know.
    #[serde(rename = "stamp")]
    pub fencing_token: u64,
    /// The move that is under way.
    #[serde(rename = "moving", default)]
    pub active_move: Option<CollectionMove>,
    /// Why the last move was cancelled.
    #[serde(default)]
    pub failure: Option<String>,
}

impl Placement {
    /// Whether the collection stays in its group. An earlier one may still have its files.
    pub fn is_settled_in_group(&self) -> bool {
        self.active_move.is_none_or(|it| it.phase == MovePhase::Cleaning)
    }

    /// Whether it is not known at the moment which of two groups has the collection.
    pub fn is_switching(&self) -> bool {
        self.active_move
            .is_some_and(|it| matches!(it.phase, MovePhase::Switching | MovePhase::Cancelling))
    }
}

/// The move of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollectionMove {
    /// The source.
    pub from: u32,
    /// The target.
    pub to: u32,
    /// How far it has come.
    pub phase: MovePhase,
}

/// The phases of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MovePhase {
    /// The target copies blocks while the source accepts writes.
    Copying,
    /// The source stops, and the target copies the rest and continues.
    Switching,
    /// The source deletes its files.
    Cleaning,
    /// The move was cancelled during the switch. Unless the target has taken over, it deletes its files, and the
    /// source continues.
    Cancelling,
    /// The move was cancelled while the target was copying. The target deletes its files. The source has never
    /// stopped.
    #[serde(rename = "withdrawing")]
    CancellingCopy,
}

/// The rules by which collections and replicas are placed. Operators set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlacementPolicy {
    /// Whether each new collection moves to the group with the fewest collections.
    pub spreads_collections: bool,
    /// Whether replicas move until the nodes have equal shares.
    pub is_balancing: bool,
    /// Nodes whose replicas move to other nodes.
    #[serde(rename = "leaving")]
    pub draining_nodes: BTreeSet<u64>,
}

/// A record of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryRecord {
    /// The group with this number.
    Group(u32, GroupRecord),
    /// The collection with this name.
    Placement(String, Placement),
    /// The placement policy.
    Policy(PlacementPolicy),
}

impl DirectoryRecord {
    /// Whether a key of the system collection belongs to the directory.
    pub fn is_directory_key(key: &[u8]) -> bool {
        key.starts_with(DIRECTORY_KEY_PREFIX.as_bytes())
    }

    /// The key of the record of a group.
    pub fn group_key(number: u32) -> String {
        format!("{DIRECTORY_KEY_PREFIX}group/{number}")
    }

    pub(in crate::shard) fn encode(&self) -> Result<(String, Document)> {
        Ok(match self {
            DirectoryRecord::Group(number, group) => {
                (DirectoryRecord::group_key(*number), Document::from_serialize(group)?)
            }
            DirectoryRecord::Placement(name, placement) => (
                format!("{DIRECTORY_KEY_PREFIX}place/{name}"),
                Document::from_serialize(placement)?,
            ),
            DirectoryRecord::Policy(policy) => {
                (format!("{DIRECTORY_KEY_PREFIX}wishes"), Document::from_serialize(policy)?)
            }
        })
    }

    /// Reads a record of the system collection.
    pub fn decode(key: &[u8], body: &Document) -> Result<DirectoryRecord> {
        let key = String::from_utf8_lossy(key);
        let unknown_key_error = || Error::invalid("its key is unknown");
        let decode = || match key
            .strip_prefix(DIRECTORY_KEY_PREFIX)
            .map(|rest| rest.split_once('/').ok_or(rest))
        {
            Some(Ok(("group", number))) => Ok(DirectoryRecord::Group(
                number.parse().map_err(|_| unknown_key_error())?,
                body.deserialize()?,
            )),
            Some(Ok(("place", name))) => {
                Ok(DirectoryRecord::Placement(name.to_owned(), body.deserialize()?))
            }
            Some(Err("wishes")) => body.deserialize().map(DirectoryRecord::Policy),
            _ => Err(unknown_key_error()),
        };
        decode().map_err(|error| {
            let detail = format!("record {key} of _system: {}", error.detail());
            Error::new(Code::Unsupported, detail).note("a newer version may have written it")
        })
    }
}

/// The directory as of one log entry.
#[derive(Clone, Debug, Default)]
pub struct ShardDirectory {
    /// The groups by number, without group 0 and without retired ones.
    pub groups: BTreeMap<u32, Arc<GroupRecord>>,
    /// The highest number that a group ever had.
    pub last_group_number: u32,
    /// The placements by the name of the collection. A collection without one is in group 0.
    pub placements: OrdMap<String, Placement>,
    /// The names of the collections that are moving.
    pub moving_collections: BTreeSet<String>,
    /// The placement policy that operators have set.
    pub policy: PlacementPolicy,
    /// The sequence number of the newest record in which a collection is switching between two groups.
    pub last_switch_seq: u64,
}

impl ShardDirectory {
    /// Reads the directory from the leaves of a system collection before `end_seq`.
    pub(crate) fn from_ledger(system_ledger: &Ledger, end_seq: u64) -> Result<ShardDirectory> {
        let mut directory = ShardDirectory::default();
        for leaf in system_ledger.iter(0).take(end_seq as usize) {
            let leaf = leaf?;
            if let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, leaf.body_slot)
                && DirectoryRecord::is_directory_key(key)
            {
                directory.apply(
                    leaf.seq,
                    DirectoryRecord::decode(key, &Document::from_canonical(body)?)?,
                );
            }
        }
        Ok(directory)
    }

    /// The group of the collection `name`, as far as this state knows.
    pub fn group_of(&self, name: &str) -> u32 {
        if let Some(placement) = self.placements.get(name) {
            return placement.group;
        }
        let group_suffix =
            name.strip_prefix(SYSTEM_COLLECTION_NAME).and_then(|rest| rest.strip_prefix('.'));
        let system_group = group_suffix
            .and_then(|number| number.parse::<u32>().ok().filter(|it| it.to_string() == number));
        system_group
            .filter(|number| self.groups.get(number).is_some_and(|it| it.is_bootstrapped))
            .unwrap_or(0)
    }

    /// Whether the collection `name` is or may be in another group than 0.
    pub fn is_in_other_group(&self, name: &str) -> bool {
        self.group_of(name) != 0 || self.placements.get(name).is_some_and(Placement::is_switching)
    }

    /// Whether `group` may sign a collection that is live in it. During a switch only the target may, because it may
    /// have taken over.
    pub fn may_sign(&self, group: u32, descriptor: &CollectionDescriptor) -> bool {
        match self
            .placements
            .get(&descriptor.name)
            .filter(|placement| placement.id == descriptor.id)
        {
            Some(placement) if placement.is_switching() => {
                placement.active_move.is_some_and(|it| it.to == group)
            }
            Some(placement) => placement.group == group,
            None => group == 0 || is_reserved_name(&descriptor.name),
        }
    }

    /// The highest number that a log with the name `name` can have had in a further group, or 0.
    pub fn max_generation(&self, name: &str) -> u64 {
        let highest_generation = |placement: &Placement| {
            self.recovery_generations().fold(placement.log_generation, u64::max)
        };
        self.placements.get(name).map_or(0, highest_generation)
    }

    /// Generations that include the highest one of all logs in further groups.
    pub fn generations(&self) -> impl Iterator<Item = u64> + '_ {
        self.placements
            .values()
            .map(|placement| placement.log_generation)
            .chain(self.recovery_generations())
    }

    /// The generations of the last recovery of each group.
    fn recovery_generations(&self) -> impl Iterator<Item = u64> + '_ {
        self.groups.values().filter_map(|group| Some(group.recovery.as_ref()?.log_generation))
    }

    /// Whether a collection is switching between two groups.
    pub fn has_switching_collection(&self) -> bool {
        self.moving_collections.iter().any(|name| self.placements[name].is_switching())
    }

    /// The numbers of all groups that can have collections, in ascending order.
    pub fn bootstrapped_groups(&self) -> Vec<u32> {
        let bootstrapped = self.groups.iter().filter(|(_, group)| group.is_bootstrapped);
        std::iter::once(0).chain(bootstrapped.map(|(number, _)| *number)).collect()
    }

    fn apply(&mut self, seq: u64, record: DirectoryRecord) {
        match record {
            DirectoryRecord::Group(number, group) => {
                self.last_group_number = self.last_group_number.max(number);
                match group.is_retired {
                    true => self.groups.remove(&number),
                    false => self.groups.insert(number, Arc::new(group)),
                };
            }
            DirectoryRecord::Placement(name, placement) => {
                match placement.active_move {
                    Some(_) => self.moving_collections.insert(name.clone()),
                    None => self.moving_collections.remove(&name),
                };
                if placement.is_switching() {
                    self.last_switch_seq = self.last_switch_seq.max(seq);
                }
                self.placements.insert(name, placement);
            }
            DirectoryRecord::Policy(policy) => self.policy = policy,
        }
    }
}

impl ShardState {
    /// The directory, if this is group 0 of a database with further groups.
    pub fn multi_group_directory(&self) -> Option<&Arc<ShardDirectory>> {
        self.group_directory.as_ref().filter(|directory| !directory.groups.is_empty())
    }

    /// Applies the record of the directory at `seq` in the system collection.
    pub(in crate::shard) fn apply_directory_record(
        &mut self,
        seq: u64,
        key: &[u8],
        body: &Document,
    ) -> Result<()> {
        let record = DirectoryRecord::decode(key, body)?;
        Arc::make_mut(self.group_directory.get_or_insert_default()).apply(seq, record);
        Ok(())
    }
}

/// Stores the id of a collection in the same form as its descriptor does.
mod id_as_text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    use crate::collection::CollectionId;

    pub fn serialize<S: Serializer>(id: &CollectionId, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<CollectionId, D::Error> {
        let id = CollectionId::parse(&String::deserialize(from)?);
        id.ok_or_else(|| de::Error::custom("not the id of a collection"))
    }
}
