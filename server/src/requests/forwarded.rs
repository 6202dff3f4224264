//! The marks on requests that come from a proxy or another node of a cluster, or that may be sent to such a node.

use std::net::IpAddr;

use axum::http::HeaderName;

/// The header with the address of the client, in requests that a node forwards.
pub const FORWARDED_HEADER: HeaderName = HeaderName::from_static("blockdb-forwarded");

/// In the extensions of requests that another node has forwarded. A node never forwards a request twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedFor(pub Option<IpAddr>);

/// In the extensions of requests that go to the leader if this node refuses them.
#[derive(Clone, Copy, Debug)]
pub struct ForwardIfRefused;

/// The address of the client, in the extensions of requests from a trusted proxy.
#[derive(Clone, Copy, Debug)]
pub struct ProxiedClientIp(pub IpAddr);
