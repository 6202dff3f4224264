//! Types of BlockDB's Raft groups. This is standard Raft: a term has one leader, so a log id consists of term and
//! index, which are also fields of a log frame. The storage supports any type configuration with these types
//! ([`GroupTypeConfig`]), so that tests can use another runtime.

use std::fmt;

use bytes::Bytes;
use openraft::vote::leader_id_std;
use openraft::{ChangeMembers, RaftTypeConfig};

use crate::error::{Code, Error, Result, check_limit};
use crate::limits::MEMBER_ADDRESS_BYTES_MAX;
use crate::shard::replica::raft_entry::ENTRY_HEADER;
use crate::wal::PAYLOAD_BYTES_MAX;

openraft::declare_raft_types!(
    /// The type configuration of all groups: standard leader ids and the tokio runtime. Applying a command returns
    /// nothing, because everything was decided before the command was logged.
    pub TypeConfig:
        D = RaftCommand,
        R = (),
        NodeId = NodeId,
        Node = MemberAddresses,
        Term = u64,
        LeaderId = LeaderId,
);

/// Number of a node. It is never reused, not even after the node was removed, because votes of the old node still
/// count.
pub type NodeId = u64;
/// A leader or candidate: term and node.
pub type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
/// The leader of a log entry, identified by its term.
pub type CommittedLeaderId = leader_id_std::CommittedLeaderId<u64>;
/// Term and index of an entry.
pub type LogId = openraft::LogId<CommittedLeaderId>;
/// The vote of a node in a term.
pub type Vote = openraft::Vote<LeaderId>;
/// The members of a group.
pub type Membership = openraft::Membership<NodeId, MemberAddresses>;
/// The content of an entry.
pub type RaftPayload = openraft::EntryPayload<RaftCommand, Membership>;
/// An entry of a group's log.
pub type RaftLogEntry = openraft::Entry<CommittedLeaderId, RaftPayload>;

/// A type configuration that this module supports. Implemented for every matching configuration.
pub trait GroupTypeConfig:
    RaftTypeConfig<
        D = RaftCommand,
        R = (),
        NodeId = NodeId,
        Node = MemberAddresses,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote,
        Membership = Membership,
        MembershipEdit = ChangeMembers<NodeId, MemberAddresses>,
        Payload = RaftPayload,
        Entry = RaftLogEntry,
    >
{
}

impl<C> GroupTypeConfig for C where
    C: RaftTypeConfig<
            D = RaftCommand,
            R = (),
            NodeId = NodeId,
            Node = MemberAddresses,
            Term = u64,
            LeaderId = LeaderId,
            Vote = Vote,
            Membership = Membership,
            MembershipEdit = ChangeMembers<NodeId, MemberAddresses>,
            Payload = RaftPayload,
            Entry = RaftLogEntry,
        >
{
}

/// An entry that a shard has proposed, as it is stored in the log and sent to other nodes. The constructor makes sure
/// that it fits into a log frame, so the log never rejects it.
#[derive(Clone, PartialEq, Eq)]
pub struct RaftCommand(Bytes);

impl RaftCommand {
    /// Creates a command from an entry, which must begin with [`ENTRY_HEADER`].
    pub fn new(entry: Bytes) -> Result<Self> {
        if !entry.starts_with(&ENTRY_HEADER) {
            return Err(Error::new(Code::Internal, "the command is not an entry of a shard"));
        }
        check_limit("the size of a log entry in bytes", entry.len(), PAYLOAD_BYTES_MAX)?;
        Ok(RaftCommand(entry))
    }

    /// Returns a command without content, which stands for an entry in the log. A shard refuses to apply it.
    pub(super) fn placeholder() -> Self {
        RaftCommand(Bytes::from_static(&ENTRY_HEADER))
    }

    /// Returns the entry.
    pub fn entry_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for RaftCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for RaftCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({self})")
    }
}

/// Addresses of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAddresses {
    peer_address: String,
    client_address: String,
}

impl MemberAddresses {
    /// Creates a node. Other nodes reach it at `peer_address`, and clients at `client_address`.
    pub fn new(peer_address: impl Into<String>, client_address: impl Into<String>) -> Result<Self> {
        let addresses = MemberAddresses {
            peer_address: peer_address.into(),
            client_address: client_address.into(),
        };
        for address in [&addresses.peer_address, &addresses.client_address] {
            let limit_name = "the length of a node's address in bytes";
            check_limit(limit_name, address.len(), MEMBER_ADDRESS_BYTES_MAX)?;
        }
        Ok(addresses)
    }

    /// Returns the address for other nodes.
    pub fn peer_address(&self) -> &str {
        &self.peer_address
    }

    /// Returns the address for clients.
    pub fn client_address(&self) -> &str {
        &self.client_address
    }
}
