//! A shard as one replica of a group: its entries are agreed before they are applied, and one node at a time evaluates
//! writes. Nothing here knows Raft, which is in `raft/`.

pub mod consensus;
pub mod light_replica;
pub mod offline_replay;
pub mod raft_entry;
mod upgrade;
