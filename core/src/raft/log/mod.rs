//! The storage of Raft: a write-ahead log. Each replica has its own, so a log has the entries of one Raft group.
//!
//! ```text
//!   Raft ── append, save_vote, truncate ──► LogStore ──► writer: one order, one buffer
//!                                                           │ committer: one write, one sync
//!                                                           ▼
//!   raft/wal_0000000008.log  [entry 6][entry 7][vote][truncate at 6][entry 6']…
//!                                                           │
//!   replication, applying ◄── RaftLogReadHandle ◄── newest entries: memory; older entries: disk
//! ```
//!
//! Guarantees of the log:
//! - The effect of a call is durable when the call returns, with two exceptions. `save_committed` leaves its frame to
//!   the next write. Entries of a running node may be synced after the call (`sync_queue.rs`), and are reported when
//!   they are durable. After a power loss, all acknowledged data is found, and possibly the first part of a call that
//!   was in progress.
//! - Entries that are appended during a sync share the next one.
//! - The log contains votes, entries, truncations and purges in the order of the calls, because it has one
//!   [`LogStore`](store::LogStore).
//! - After an error, the log rejects all reads and writes until it is opened again. Raft has data in memory that the
//!   disk rejected, and must not continue with it.
//! - Calls that Raft must never make are rejected: entries that leave a gap, a vote that contradicts an earlier one, a
//!   truncation of committed entries.
//! - The size of a read is limited ([`RAFT_READ_BYTES_MAX`](crate::limits::RAFT_READ_BYTES_MAX)).
//!
//! **Recycling.** Entries are frames of kind Entry, and a truncation is a frame of kind Truncate. Vote, committed and
//! purged are stored together in a frame of kind State, of which only the newest counts. Before a purge recycles
//! segments, it copies the state to the newest segment, and syncs it.
//!
//! The state could also be in a small file that is replaced, as restart points are. But then an election would need
//! two more syncs, one of them of a folder, and a crash could leave the file and the log in an inconsistent order.
//! Each state also names the oldest segment that was needed when it was written, so that a missing beginning of the
//! log is detected.
//!
//! The log does its I/O on the caller's thread and has no threads of its own, so that simulations control all threads
//! and the time.

mod backlog;
pub(super) mod committer_role;
pub(super) mod encoding;
pub(super) mod entry_cache;
pub(super) mod index;
pub(super) mod inner;
pub(super) mod raft_log;
pub(super) mod reader;
pub(super) mod shared_state;
pub(super) mod state;
pub(super) mod store;
pub(super) mod sync_queue;
pub(super) mod writer;
