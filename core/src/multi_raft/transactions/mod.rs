//! Transactions over several groups: the coordinator on the node of the client, and the branches on the leaders of the
//! groups. `shard/two_phase/` has the steps that they log.

pub(super) mod branch_calls;
mod branch_cursor;
pub(super) mod branches;
pub(super) mod commit;
pub(super) mod consistent_snapshot;
pub(super) mod coordinator;
pub(super) mod in_doubt;
pub(super) mod named_writes;
pub(super) mod request_outcome;
