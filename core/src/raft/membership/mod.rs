//! The life cycle of a node: it bootstraps or joins a cluster, becomes a voter, shuts down, rejoins, or is removed.
//! After the loss of a majority, an operator can force it to continue alone.

pub mod add_node;
pub mod bootstrap;
pub mod leader_transfer;
pub mod members;
pub mod node_records;
mod offline_replica;
pub mod quorum_loss;
pub mod rejoin;
pub mod retirement;
pub mod shutdown;
