//! The gRPC services and messages of BlockDB. The protocols are `proto/blockdb/v1/blockdb.proto` for clients and
//! `proto/blockdb/cluster/v1/cluster.proto` for nodes. Their comments are the documentation. `proto/README.md`
//! describes how `generated/` is built from them.

pub mod call_stream;

/// The trait of all messages, which returns their encoded size.
pub use prost::Message;

/// Messages, client and server of `blockdb.v1`.
#[allow(missing_docs, clippy::all, clippy::disallowed_methods, clippy::disallowed_types)]
#[rustfmt::skip]
pub mod v1 {
    include!("generated/blockdb.v1.rs");
}

/// Messages, clients and servers of `blockdb.cluster.v1`.
#[allow(missing_docs, clippy::all, clippy::disallowed_methods, clippy::disallowed_types)]
#[rustfmt::skip]
pub mod cluster {
    include!("generated/blockdb.cluster.v1.rs");
}

/// The descriptors of the services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/blockdb.v1.bin");
