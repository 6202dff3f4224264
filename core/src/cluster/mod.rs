//! Replication with Raft (feature `cluster`). openraft implements the protocol. This module provides its storage, which
//! is a write-ahead log, and its state machine, which is a shard ([`Replica`], [`consensus`]). A log can hold several Raft
//! groups. A server opens one for each replica (`docs/internals/decisions.md`).
//!
//! ```text
//!   Raft of group 0 ── append, save_vote, truncate ──► LogStore ─┐
//!   Raft of group 1 ─────────────────────────────────► LogStore ─┤ writer: one order, one buffer
//!                                                                 │ turn: one write, one sync
//!                                                                 ▼
//!   log/wal_0000000008.log  [0: entry 7][1: vote][0: void from 6][0: entry 6'][1: entry 3]…
//!                                                                 │
//!   replication, applying ◄── newest entries, memory ── LogReader ┴─ older entries, disk
//! ```
//!
//! Guarantees of the log:
//! - The effect of a call is durable when the call returns, with two exceptions. `save_committed` leaves its frame to
//!   the next write. Entries of a running node may be synced after the call (`flushes.rs`), and are reported when they
//!   are durable. After a power loss, all acknowledged data is found, and possibly the first part of a call that was in
//!   progress.
//! - Groups that write at the same time share one write and one sync. The first thread to commit does so for all frames
//!   in the buffer.
//! - The log contains the votes, entries, truncations and purges of a group in the order of the calls, because a group
//!   has one [`LogStore`] and the log has one writer.
//! - After an error, a group rejects all reads and writes until the log is opened again. Raft has data in memory that
//!   the disk rejected, and must not continue with it. A full disk stops the groups whose data was being written. A
//!   failed write or sync stops all groups.
//! - Calls that Raft must never make are rejected: entries that leave a gap, a vote that contradicts an earlier one, a
//!   truncation of committed entries.
//! - The size of a read is limited ([`RAFT_READ_BYTES_MAX`](crate::limits::RAFT_READ_BYTES_MAX)).
//!
//! **Recycling.** Entries are frames of kind Entry, and a truncation is a frame of kind Truncate. Vote, committed and
//! purged are stored together in a frame of kind State, of which only the newest counts. Before a purge recycles
//! segments, it copies the states of all groups from these segments to the newest one, and syncs it.
//!
//! The states could also be in a small file that is replaced, as restart points are. But then an election would need
//! two more syncs, one of them of a folder, and a crash could leave the file and the log in an inconsistent order. Each
//! state also names the oldest segment that was needed when it was written, so that a missing beginning of the log is
//! detected.
//!
//! A group that does not purge its entries keeps its segments, and also all newer ones.
//!
//! The log does its I/O on the caller's thread and has no threads of its own, so that simulations control all threads
//! and the time.

pub mod consensus;
pub mod data;
mod encoding;
mod flushes;
mod group;
mod group_log;
mod index;
pub mod leading;
mod log_reader;
mod log_store;
mod log_writer;
pub mod membership;
pub mod peer;
mod piggyback;
mod raft_log;
mod replica;
mod shared;
mod state;
mod tail;
pub mod ticks;
mod turn;
mod types;

pub use data::missing::MissingEntries;
pub use encoding::check_membership;
pub use group_log::GroupLog;
pub use log_reader::LogReader;
pub use log_store::LogStore;
pub use piggyback::Announced;
pub use raft_log::{RaftLog, RaftLogOptions};
pub use replica::Replica;
pub use types::{
    Command, CommittedLeaderId, Entry, GroupTypes, LeaderId, LogId, Member, Membership, NodeId,
    Payload, TypeConfig, Vote,
};

#[cfg(test)]
mod tests;
