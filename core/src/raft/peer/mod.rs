//! Connections between the nodes of a cluster: gRPC on a separate port, so that client load cannot delay heartbeats.
//! The protocol is `proto/blockdb/cluster/v1/cluster.proto`.

mod append_client;
mod append_handler;
mod channels;
mod client;
mod convert;
mod dispatch;
mod rejoin_request;
mod requests;
mod service;
mod service_state;
mod streaming_call;
mod versions;

pub use channels::{
    NODE_DNS_NAME, NodeCertificate, PeerChannelCache, new_channel, new_peer_client,
};
pub use client::{PeerConnection, PeerNetwork};
pub use convert::{Recipient, to_wire_target as identity_target};
pub use dispatch::PeerDispatcher;
pub use rejoin_request::decode_log_report;
pub use service::{ENCRYPTED_FILES_HEADER, PeerService, RestartRequest};
pub use service_state::PeerServiceState;
pub use versions::{PeerVersions, check_version_of_leader};
