//! Connections between the nodes of a cluster: gRPC on a separate port, so that client load cannot delay heartbeats.
//! The protocol is `proto/blockdb/cluster/v1/cluster.proto`.

mod channels;
mod client;
mod convert;
mod dialogue;
mod following;
mod levels;
mod notes;
mod questions;
mod recalling;
mod sending;
mod service;
mod services;

pub use channels::{Channels, NODE_NAME, NodeCertificate, channel, client};
pub use client::{Peer, Peers};
pub use convert::{Recipient, target as identity_target};
pub use notes::Notes;
pub use recalling::read_known;
pub use service::{ENCRYPTED, PeerService, Wanted};
pub use services::Services;
