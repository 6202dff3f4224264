//! A shard as one replica of a group: its entries are agreed before they are applied, and one node at a time evaluates
//! writes. Nothing here knows Raft, which is in `raft/`.

pub mod agreed;
pub mod agreement;
mod features;
pub mod group_log;
pub mod light;
mod upgrade;
