//! The traits that a server or a simulation implements for a node: the transport of messages to other nodes, and the
//! Raft groups of its own replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::backup::direct::BackupBucket;
use crate::disk::fields::impl_binary_field;
use crate::error::Result;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::state::directory::ReplicaId;

/// A call to a replica.
#[derive(Clone, Debug)]
pub struct GroupMessage {
    /// The node of the replica. It can be the one that sends the message.
    pub node: u64,
    /// Its group.
    pub group: u32,
    /// The name of the call.
    pub call_name: &'static str,
    /// The arguments.
    pub body: Bytes,
    /// Time limit for the response.
    pub timeout: Duration,
    /// The tenant of the client that has caused the call.
    pub tenant: Option<Arc<str>>,
}

/// What a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelfReport {
    /// Its region. Empty if it has none.
    pub region: String,
    /// Whether it was prepared for maintenance, and must not lead.
    pub is_drained: bool,
    /// Why replicas that it should have do not run.
    pub problems: Vec<String>,
}

/// The network between the nodes.
pub trait GroupTransport: Debug + Send + Sync {
    /// Passes each message to [`GroupRouter::dispatch`](crate::multi_raft::GroupRouter::dispatch) of its node, at
    /// most once and all at the same time. Returns the answers in the same order. The error is `not_leader` if a
    /// message was certainly not delivered, and `unavailable` if that is unknown.
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>>;

    /// Sends a message without waiting for anything. It can get lost.
    fn send_one_way(&self, message: GroupMessage);

    /// Blocks the calling thread.
    fn sleep(&self, duration: Duration);

    /// The nodes of the cluster, each with whether it may have replicas of other groups than 0.
    fn nodes_with_hosting_flag(&self) -> Result<BTreeMap<u64, bool>>;

    /// The nodes whose clocks are known to be wrong.
    fn nodes_with_clock_skew(&self) -> BTreeSet<u64>;

    /// The state of this node.
    fn self_report(&self) -> NodeSelfReport;

    /// Opens the bucket at `address` with the credentials of this node.
    fn open_bucket(&self, address: &str) -> Result<Box<dyn BackupBucket>>;
}

/// The members of a Raft group, as one of them knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMembership {
    /// The replicas that vote.
    pub voters: BTreeSet<ReplicaId>,
    /// The other replicas.
    pub learners: BTreeSet<ReplicaId>,
    /// The replicas that have almost all entries. Only the leader knows them.
    pub caught_up: BTreeSet<ReplicaId>,
    /// Whether a change of the voters has begun and not ended.
    pub is_in_joint_config: bool,
}

impl GroupMembership {
    /// Whether more than half of the voters have caught up. Only the leader knows this.
    pub fn has_majority(&self) -> bool {
        2 * self.voters.intersection(&self.caught_up).count() > self.voters.len()
    }

    /// Whether exactly these replicas are members, and all of them vote.
    pub fn has_exactly_voters(&self, replicas: &[ReplicaId]) -> bool {
        self.learners.is_empty()
            && !self.is_in_joint_config
            && self.voters == replicas.iter().copied().collect()
    }
}

impl_binary_field! {
    NodeSelfReport { region, is_drained, problems }
    GroupMembership { voters, learners, caught_up, is_in_joint_config }
}

/// A change of a Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupChange {
    /// Add a learner.
    AddLearner(ReplicaId),
    /// Give a learner a vote.
    Promote(ReplicaId),
    /// Make a voter a learner.
    Demote(ReplicaId),
    /// Remove a voter or a learner.
    Remove(ReplicaId),
    /// End a change of the voters that an earlier leader has begun.
    LeaveJointConfig,
    /// Transfer the leadership.
    TransferLeadership(ReplicaId),
}

/// The Raft group of a replica on this node.
pub trait RaftGroup: Send + Sync {
    /// The leader, as far as this replica knows it.
    fn leader(&self) -> Option<ReplicaId>;

    /// Waits until this leader has applied everything that other replicas may have shown to clients.
    fn wait_for_announced_commit(&self) -> Result<()>;

    /// Confirms that this replica has led since it gave `permit`. Fails with `not_leader` otherwise.
    fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()>;

    /// The members.
    fn members(&self) -> GroupMembership;

    /// Changes the group. This replica must lead.
    fn apply_change(&self, change: GroupChange) -> Result<()>;
}
