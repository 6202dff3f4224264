//! Types of BlockDB's Raft groups. This is standard Raft: a term has one leader, so a log id consists of term and
//! index, which are also fields of a log frame. The storage supports any type configuration with these types
//! ([`GroupTypes`]), so that tests can use another runtime.

use std::fmt;

use bytes::Bytes;
use openraft::vote::leader_id_std;
use openraft::{ChangeMembers, RaftTypeConfig};

use crate::error::{Code, Error, Result, check_limit};
use crate::limits::MEMBER_ADDRESS_BYTES_MAX;
use crate::shard::replica::agreed::ENTRY_HEAD;
use crate::wal::PAYLOAD_BYTES_MAX;

openraft::declare_raft_types!(
    /// The type configuration of all groups: standard leader ids and the tokio runtime. Applying a command returns
    /// nothing, because everything was decided before the command was logged.
    pub TypeConfig:
        D = Command,
        R = (),
        NodeId = NodeId,
        Node = Member,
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
pub type Membership = openraft::Membership<NodeId, Member>;
/// The content of an entry.
pub type Payload = openraft::EntryPayload<Command, Membership>;
/// An entry of a group's log.
pub type Entry = openraft::Entry<CommittedLeaderId, Payload>;

/// A type configuration that this module supports. Implemented for every matching configuration.
pub trait GroupTypes:
    RaftTypeConfig<
        D = Command,
        R = (),
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote,
        Membership = Membership,
        MembershipEdit = ChangeMembers<NodeId, Member>,
        Payload = Payload,
        Entry = Entry,
    >
{
}

impl<C> GroupTypes for C where
    C: RaftTypeConfig<
            D = Command,
            R = (),
            NodeId = NodeId,
            Node = Member,
            Term = u64,
            LeaderId = LeaderId,
            Vote = Vote,
            Membership = Membership,
            MembershipEdit = ChangeMembers<NodeId, Member>,
            Payload = Payload,
            Entry = Entry,
        >
{
}

/// An entry that a shard has proposed, as it is stored in the log and sent to other nodes. The constructor makes sure
/// that it fits into a log frame, so the log never rejects it.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(Bytes);

impl Command {
    /// Creates a command from an entry, which must begin with [`ENTRY_HEAD`].
    pub fn new(entry: Bytes) -> Result<Self> {
        if !entry.starts_with(&ENTRY_HEAD) {
            return Err(Error::new(Code::Internal, "the command is not an entry of a shard"));
        }
        check_limit("the size of a log entry in bytes", entry.len(), PAYLOAD_BYTES_MAX)?;
        Ok(Command(entry))
    }

    /// Returns the entry.
    pub fn entry(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({self})")
    }
}

/// Addresses of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    peer_address: String,
    client_address: String,
}

impl Member {
    /// Creates a node. Other nodes reach it at `peer_address`, and clients at `client_address`.
    pub fn new(peer_address: impl Into<String>, client_address: impl Into<String>) -> Result<Self> {
        let member =
            Member { peer_address: peer_address.into(), client_address: client_address.into() };
        for address in [&member.peer_address, &member.client_address] {
            let limit = "the length of a node's address in bytes";
            check_limit(limit, address.len(), MEMBER_ADDRESS_BYTES_MAX)?;
        }
        Ok(member)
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
