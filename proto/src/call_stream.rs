//! The message of call streams, which BlockDB's own client uses for short calls. It is in no `.proto` file, because it belongs to no
//! method: it wraps the response of any of them.

use prost::bytes::Bytes;

/// The whole HTTP response to one unary call.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallResponse {
    /// The HTTP status.
    #[prost(uint32, tag = "1")]
    pub status: u32,
    /// The headers. They have the gRPC status of a call that has failed.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<Header>,
    /// The response message with its gRPC prefix, or nothing.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
    /// The trailers.
    #[prost(message, repeated, tag = "4")]
    pub trailers: Vec<Header>,
}

/// An HTTP header or trailer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Header {
    /// Its name in lower case.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// Its value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
