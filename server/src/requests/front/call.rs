//! Classifies requests and their outcomes for metrics. In a cluster, the kind also decides whether a follower may
//! answer.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, Response};

use super::Endpoint;

/// The beginning of the path of each gRPC method for clients.
pub const SERVICE: &str = "/blockdb.v1.BlockDB/";

/// The class of a request in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The kind of operation.
    pub kind: Kind,
    /// The protocol of the request.
    pub protocol: Protocol,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Reads records.
    Read,
    /// Writes records.
    Write,
    /// Follows new records without an end.
    Feed,
    /// Anything else: administration, proofs, health.
    Other,
}

impl Kind {
    /// The number of variants.
    pub const COUNT: usize = Kind::Other as usize + 1;

    /// The label in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Read => "read",
            Kind::Write => "write",
            Kind::Feed => "feed",
            Kind::Other => "other",
        }
    }
}

/// The protocol of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// JSON over HTTP.
    Http,
    /// gRPC.
    Grpc,
}

impl Protocol {
    /// The number of variants.
    pub const COUNT: usize = Protocol::Grpc as usize + 1;

    /// The label in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Http => "http",
            Protocol::Grpc => "grpc",
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Success.
    Ok,
    /// Refused because of the request itself.
    Refused,
    /// Refused because of load.
    Limited,
    /// Failed because of the server.
    Failed,
}

impl Outcome {
    /// The number of variants.
    pub const COUNT: usize = Outcome::Failed as usize + 1;

    /// The label in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Refused => "refused",
            Outcome::Limited => "limited",
            Outcome::Failed => "failed",
        }
    }

    /// Classifies the gRPC status in headers or trailers.
    pub fn of_grpc(headers: &HeaderMap) -> Outcome {
        let status = tonic::Status::from_header_map(headers);
        match status.map_or(tonic::Code::Ok, |status| status.code()) {
            tonic::Code::Ok => Outcome::Ok,
            tonic::Code::ResourceExhausted => Outcome::Limited,
            tonic::Code::Unknown
            | tonic::Code::Internal
            | tonic::Code::Unavailable
            | tonic::Code::DataLoss
            | tonic::Code::DeadlineExceeded => Outcome::Failed,
            _ => Outcome::Refused,
        }
    }

    /// Classifies a response by its header. A stream that fails later keeps this outcome.
    pub fn of<B>(protocol: Protocol, response: &Response<B>) -> Outcome {
        let status = response.status().as_u16();
        if protocol == Protocol::Grpc && status == 200 {
            return Outcome::of_grpc(response.headers());
        }
        match status {
            429 => Outcome::Limited,
            // 501 (not implemented) is caused by the request, not by a fault of the server.
            400..=499 | 501 => Outcome::Refused,
            500.. => Outcome::Failed,
            _ => Outcome::Ok,
        }
    }
}

impl Call {
    /// Classifies a request.
    pub fn of(method: &Method, path: &str, headers: &HeaderMap) -> Call {
        let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
        let is_grpc = content_type.is_some_and(|found| found.starts_with(b"application/grpc"));
        let (endpoint, protocol) = match is_grpc {
            true => (path.strip_prefix(SERVICE).and_then(Endpoint::of_grpc), Protocol::Grpc),
            false => (Endpoint::of_http(method, path), Protocol::Http),
        };
        #[cfg(feature = "otlp")]
        if crate::requests::otlp::signal_at(path).flatten().is_some() {
            return Call { kind: Kind::Write, protocol };
        }
        Call { kind: endpoint.map_or(Kind::Other, |endpoint| endpoint.kind), protocol }
    }
}
