//! Replication with Raft (feature `cluster`). openraft implements the protocol. This module provides its storage,
//! which is a write-ahead log ([`RaftLog`]), and its state machine, which is a shard ([`ShardStateMachine`],
//! [`consensus`]).
//!
//! | folder | job |
//! |---|---|
//! | `log/` | the Raft log of a replica |
//! | `peer/` | connections between nodes |
//! | `leader/` | heartbeats, confirming the leadership for reads, and leases |
//! | `membership/` | bootstrapping, joining, leaving and recovering a cluster |
//! | `state_transfer/` | copying and comparing the files of nodes |

pub mod consensus;
pub mod data;
pub mod leading;
mod local_replica;
mod log;
pub mod membership;
pub mod peer;
mod piggyback;
mod replica;
mod types;

pub use data::missing::MissingEntries;
pub use log::encoding::check_membership;
pub use log::raft_log::{RaftLog, RaftLogOptions};
pub use log::reader::LogReader;
pub use log::store::LogStore;
pub use piggyback::Announced;
pub use replica::Replica;
pub use types::{
    Command, CommittedLeaderId, Entry, GroupTypes, LeaderId, LogId, Member, Membership, NodeId,
    Payload, TypeConfig, Vote,
};

#[cfg(test)]
mod tests;
