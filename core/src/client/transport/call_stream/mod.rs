//! Call streams: one HTTP/2 stream carries many unary calls of one method, one after another. A stream for each call, with its
//! headers and trailers, costs more than a short read.
//!
//! ```text
//!   client                                         server
//!     an ordinary call                       ──▶
//!                                            ◀──   its response, with `blockdb-call-stream: offer`
//!     the same headers, with `…: open`       ──▶
//!                                            ◀──   headers with `…: open`
//!     a request message                      ──▶
//!                                            ◀──   a `CallResponse`
//!     …
//!                                            ◀──   trailers: no further request was executed
//! ```
//!
//! The server turns each message into a request with the headers of the stream. So tokens, limits, metrics and forwarding work as for
//! any call. The client cancels a call by resetting the stream. This file has what both sides share.

pub(in crate::client) mod client;
mod messages;

use std::time::Duration;

use tonic::codegen::http::{HeaderName, HeaderValue};

pub use messages::{MessageReader, StreamItem, encode_response};

/// The header that offers, opens and accepts a call stream.
pub static CALL_STREAM_HEADER: HeaderName = HeaderName::from_static("blockdb-call-stream");
/// Its value in a response if the server accepts call streams for this method.
pub static OFFER_HEADER_VALUE: HeaderValue = HeaderValue::from_static("offer");
/// Its value in the request that opens a stream, and in the response that accepts it.
pub static OPEN_HEADER_VALUE: HeaderValue = HeaderValue::from_static("open");

/// Larger requests are ordinary calls. The server holds this much for each stream before it has checked a token.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The server ends a stream after this time, as soon as no call is in progress. So a stream never keeps a connection open that the
/// server wants to close.
pub const STREAM_LIFETIME: Duration = Duration::from_secs(1);
