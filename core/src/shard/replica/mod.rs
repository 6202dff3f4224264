//! A shard as one replica of a group: its entries are agreed before they are applied, and one node at a time evaluates
//! writes. Nothing here knows Raft, which is in `cluster/`.

pub mod agreed;
pub mod agreement;
pub mod epoch;
mod features;
pub mod group_log;
pub mod level;
pub mod light;
pub mod member;
pub mod renewal;
