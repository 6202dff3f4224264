//! Replication with Raft (feature `cluster`). openraft implements the protocol. This module provides its storage,
//! which is a write-ahead log ([`RaftLog`]), and its state machine, which is a shard ([`ShardStateMachine`],
//! [`consensus`]).
//!
//! | folder | job |
//! |---|---|
//! | `log/` | the Raft log of a replica |
//! | `peer/` | connections between nodes |
//! | `leader/` | heartbeats, confirming the leadership for reads, leases, and choosing a successor |
//! | `membership/` | bootstrapping, joining, leaving and recovering a cluster |
//! | `state_transfer/` | copying and comparing the files of nodes |

mod apply_budget;
pub mod consensus;
pub mod leader;
mod local_replica;
mod log;
pub mod membership;
mod network_adapter;
pub mod peer;
mod state_machine;
pub mod state_transfer;
mod types;

pub use apply_budget::ApplyBudget;
pub use leader::applied_positions::AppliedPositions;
pub use log::encoding::check_membership;
pub use log::raft_log::{RaftLog, RaftLogOptions};
pub use log::reader::RaftLogReadHandle;
pub use log::store::LogStore;
pub use network_adapter::AnnouncedCommitIndex;
pub use state_machine::ShardStateMachine;
pub use state_transfer::missing_entries::MissingEntries;
pub use types::{
    CommittedLeaderId, GroupTypeConfig, LeaderId, LogId, MemberAddresses, Membership, NodeId,
    RaftCommand, RaftLogEntry, RaftPayload, TypeConfig, Vote,
};

#[cfg(test)]
mod tests;
