//! Carries bytes between clients and the server: sockets, TLS, and the limits and timeouts of connections.

pub mod connections;
pub mod peer_user;
pub mod socket;
pub mod tls;
