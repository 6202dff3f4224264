//! Classifies requests and their outcomes for metrics. In a cluster, the kind also decides whether a follower may
//! answer.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, Response};

use super::Endpoint;
use crate::requests::problem::TENANT_FULL_HEADER;

/// The beginning of the path of each gRPC method for clients.
pub const GRPC_SERVICE_PREFIX: &str = "/blockdb.v1.BlockDB/";

/// The class of a request in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestClass {
    /// The kind of operation.
    pub kind: RequestKind,
    /// The protocol of the request.
    pub protocol: Protocol,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Reads records.
    Read,
    /// Writes records.
    Write,
    /// Follows new records without an end.
    Feed,
    /// Anything else: administration, proofs, health.
    Other,
}

impl RequestKind {
    /// The number of variants.
    pub const COUNT: usize = RequestKind::Other as usize + 1;

    /// The label in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            RequestKind::Read => "read",
            RequestKind::Write => "write",
            RequestKind::Feed => "feed",
            RequestKind::Other => "other",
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
pub enum RequestOutcome {
    /// Success.
    Ok,
    /// Refused because of the request itself.
    Refused,
    /// Refused because of load.
    RateLimited,
    /// Failed because of the server.
    Failed,
}

impl RequestOutcome {
    /// The number of variants.
    pub const COUNT: usize = RequestOutcome::Failed as usize + 1;

    /// The label in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            RequestOutcome::Ok => "ok",
            RequestOutcome::Refused => "refused",
            RequestOutcome::RateLimited => "limited",
            RequestOutcome::Failed => "failed",
        }
    }

    /// Classifies the gRPC status in headers or trailers.
    pub fn from_grpc_status(headers: &HeaderMap) -> RequestOutcome {
        let status = tonic::Status::from_header_map(headers);
        match status.map_or(tonic::Code::Ok, |status| status.code()) {
            tonic::Code::Ok => RequestOutcome::Ok,
            tonic::Code::ResourceExhausted => RequestOutcome::RateLimited,
            tonic::Code::Unknown
            | tonic::Code::Internal
            | tonic::Code::Unavailable
            | tonic::Code::DataLoss
            | tonic::Code::DeadlineExceeded => RequestOutcome::Failed,
            _ => RequestOutcome::Refused,
        }
    }

    /// Classifies a response by its header. A stream that fails later keeps this outcome.
    pub fn from_response<B>(protocol: Protocol, response: &Response<B>) -> RequestOutcome {
        if response.headers().contains_key(TENANT_FULL_HEADER) {
            return RequestOutcome::Refused;
        }
        let status = response.status().as_u16();
        if protocol == Protocol::Grpc && status == 200 {
            return RequestOutcome::from_grpc_status(response.headers());
        }
        match status {
            429 => RequestOutcome::RateLimited,
            // 501 (not implemented) is caused by the request, not by a fault of the server.
            400..=499 | 501 => RequestOutcome::Refused,
            500.. => RequestOutcome::Failed,
            _ => RequestOutcome::Ok,
        }
    }
}

impl RequestClass {
    /// Classifies a request.
    pub fn classify(method: &Method, path: &str, headers: &HeaderMap) -> RequestClass {
        let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
        let is_grpc = content_type.is_some_and(|media| media.starts_with(b"application/grpc"));
        let (endpoint, protocol) = match is_grpc {
            true => (
                path.strip_prefix(GRPC_SERVICE_PREFIX).and_then(Endpoint::for_grpc),
                Protocol::Grpc,
            ),
            false => (Endpoint::for_http(method, path), Protocol::Http),
        };
        // An export of logs or traces over OpenTelemetry writes records.
        if crate::requests::otlp::is_otlp_write(path) {
            return RequestClass { kind: RequestKind::Write, protocol };
        }
        RequestClass {
            kind: endpoint.map_or(RequestKind::Other, |endpoint| endpoint.kind),
            protocol,
        }
    }
}
