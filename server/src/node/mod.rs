//! Makes the server a node of a cluster.
//!
//! The engine has the logic of Raft and of groups. `cluster` gives one group its network and threads, and forwards
//! requests to its leader. `groups` runs further groups on the same node, and routes requests between them.

pub mod cluster;
pub(crate) mod groups;
