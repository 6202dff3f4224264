//! Recognises the requests of OpenTelemetry exporters, chooses their collection, and converts refusals to the form of
//! OTLP.
//!
//! An exporter drops its records after every status that OTLP does not list as retryable. Any part of the server can
//! refuse a request, so [`OtlpExport::convert_refusal`] converts the final response (OTLP specification, "Failures" and
//! "Throttling").

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use blockdb::api::remote::status::{error_from_grpc_status, is_server_error, status_from_error};
use blockdb::unstable::access::Tenant;
use blockdb::{Code, Error, Reason};
use blockdb_otlp::{Encoding, Signal};
use blockdb_server::requests::access::Authenticator;
use blockdb_server::requests::middleware::{Protocol, RequestClass};
use blockdb_server::requests::problem::{PROBLEM_JSON, mark_full_tenant};
use tonic::Status;
use tonic_types::StatusExt;

/// The header that names the collection for the records.
pub const COLLECTION_HEADER: &str = "blockdb-collection";
/// The paths of HTTP and gRPC with their signals. Metrics have none, because they are refused.
pub const SIGNAL_PATHS: [(&str, Option<Signal>); 6] = [
    ("/v1/logs", Some(Signal::Logs)),
    ("/v1/traces", Some(Signal::Traces)),
    ("/v1/metrics", None),
    ("/opentelemetry.proto.collector.logs.v1.LogsService/Export", Some(Signal::Logs)),
    ("/opentelemetry.proto.collector.trace.v1.TraceService/Export", Some(Signal::Traces)),
    ("/opentelemetry.proto.collector.metrics.v1.MetricsService/Export", None),
];

/// The advice for a request without a valid token.
const TOKEN_ADVICE: &str =
    "exporters read the token from OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20TOKEN";
/// The time after which an exporter should try again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A longer problem document is not converted.
const PROBLEM_BYTES_MAX: usize = 1 << 20;

/// A request of an exporter.
#[derive(Clone, Copy, Debug)]
pub struct OtlpExport {
    /// The kind of its records. `None` for metrics.
    pub signal: Option<Signal>,
    /// Its protocol.
    pub protocol: Protocol,
    /// The encoding of its body. `None` if OTLP does not know its `Content-Type`.
    pub encoding: Option<Encoding>,
}

impl OtlpExport {
    /// Returns `None` if the path of `request` does not belong to OTLP.
    pub fn from_request(request: &Request<Body>) -> Option<OtlpExport> {
        let path = request.uri().path();
        let signal = signal_for_path(path)?;
        let protocol = RequestClass::classify(request.method(), path, request.headers()).protocol;
        let content_type =
            request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let encoding = match (protocol, content_type) {
            (Protocol::Grpc, Some("application/grpc" | "application/grpc+proto")) => {
                Some(Encoding::Protobuf)
            }
            (_, content_type) => content_type.and_then(Encoding::from_content_type),
        };
        Some(OtlpExport { signal, protocol, encoding })
    }

    /// Converts `response` if it is a refusal. A response that the leader of a cluster has converted stays the same.
    pub async fn convert_refusal(self, mut response: Response<Body>) -> Response<Body> {
        match self.protocol {
            Protocol::Http => {
                convert_http_refusal(self.encoding.unwrap_or(Encoding::Json), response).await
            }
            Protocol::Grpc => {
                if let Some(status) =
                    Status::from_header_map(response.headers()).filter(is_server_error)
                {
                    let error = error_from_grpc_status(&status);
                    mark_full_tenant(&error, response.headers_mut());
                    let converted = grpc_status(&adapt_exporter_error(error)).into_http::<Body>();
                    response.headers_mut().extend(converted.into_parts().0.headers);
                }
                response
            }
        }
    }
}

/// The entry of [`SIGNAL_PATHS`] for `path`, which can end with a slash.
pub fn signal_for_path(path: &str) -> Option<Option<Signal>> {
    let path = path.trim_end_matches('/');
    SIGNAL_PATHS.into_iter().find(|(known, _)| *known == path).map(|(_, signal)| signal)
}

/// The collection for a request that is not admitted yet. `None` if it has no logs or spans.
pub fn destination_collection(
    authenticator: &Authenticator,
    request: &Request<Body>,
) -> Option<String> {
    let signal = signal_for_path(request.uri().path())??;
    Some(collection_of(
        signal,
        request.headers(),
        authenticator.tenant_of(request.headers()).as_deref(),
    ))
}

/// The collection for a request: the one in its header, or the usual one for `signal` with the prefix of the tenant.
pub fn collection_of(signal: Signal, headers: &HeaderMap, tenant: Option<&Tenant>) -> String {
    match headers.get(COLLECTION_HEADER) {
        Some(name) => String::from_utf8_lossy(name.as_bytes()).into_owned(),
        None => {
            let prefix = tenant.map(Tenant::prefix).unwrap_or_default();
            format!("{prefix}{}", signal.default_collection())
        }
    }
}

/// Makes an error retryable if the same request can succeed later, and words advice for exporters.
fn adapt_exporter_error(error: Error) -> Error {
    match error.code() {
        Code::RateLimited | Code::Timeout => error,
        // After a failure of the disk the process ends, and its next start recovers.
        code if code.retryable()
            || code == Code::StorageFailed
            || error.reason() == Some(Reason::BodyIncomplete) =>
        {
            error.with_code(Code::Unavailable)
        }
        // The response of another node has the advice already.
        // `shows` tells whether the detail of the error contains this text.
        Code::Unauthenticated if !error.detail_contains(TOKEN_ADVICE) => error.note(TOKEN_ADVICE),
        _ => error,
    }
}

fn grpc_status(error: &Error) -> Status {
    let plain_status = status_from_error(error);
    let mut details = plain_status.get_error_details();
    if error.code().retryable() {
        details.set_retry_info(Some(RETRY_DELAY));
    }
    // Exporters would repeat a request after these two codes. Without `RetryInfo`, they do not after their
    // replacements.
    let code = match plain_status.code() {
        tonic::Code::OutOfRange => tonic::Code::ResourceExhausted,
        tonic::Code::DataLoss => tonic::Code::Internal,
        code => code,
    };
    Status::with_error_details(code, plain_status.message(), details)
}

/// Replaces a problem document by a `google.rpc.Status`.
async fn convert_http_refusal(encoding: Encoding, response: Response<Body>) -> Response<Body> {
    if response.headers().get(CONTENT_TYPE).is_none_or(|media| media != PROBLEM_JSON) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let problem = to_bytes(body, PROBLEM_BYTES_MAX).await.ok().and_then(|bytes| {
        let problem: serde_json::Value = serde_json::from_slice(&bytes).ok()?;
        let error =
            Error::new(Code::parse(problem["code"].as_str()?)?, problem["detail"].as_str()?);
        Some(error.with_reason(problem["reason"].as_str().and_then(Reason::parse)))
    });
    // The response to HEAD has no body.
    let error =
        adapt_exporter_error(problem.unwrap_or_else(|| Error::invalid(parts.status.to_string())));
    if error.code().retryable() {
        parts.status = match error.code() {
            Code::RateLimited => StatusCode::TOO_MANY_REQUESTS,
            Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        parts.headers.insert(RETRY_AFTER, RETRY_DELAY.as_secs().into());
    }
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(encoding.media_type()));
    parts.headers.remove(CONTENT_LENGTH);
    let body = encoding.failure_body(grpc_status(&error).code().into(), error.detail());
    Response::from_parts(parts, body.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use blockdb_server::requests::middleware::error_response;

    /// Whether an exporter repeats a request after this response, by the tables of the specification.
    fn is_retried(protocol: Protocol, response: &Response<Body>) -> bool {
        use tonic::Code::*;
        let Protocol::Grpc = protocol else {
            return [429, 502, 503, 504].contains(&response.status().as_u16());
        };
        let status = Status::from_header_map(response.headers()).unwrap();
        match status.code() {
            ResourceExhausted => status.get_details_retry_info().is_some(),
            code => [Cancelled, DeadlineExceeded, Aborted, OutOfRange, Unavailable, DataLoss]
                .contains(&code),
        }
    }

    #[tokio::test]
    async fn exporters_retry_only_after_transient_errors() {
        for protocol in [Protocol::Http, Protocol::Grpc] {
            let export = OtlpExport {
                signal: Some(Signal::Logs),
                protocol,
                encoding: Some(Encoding::Protobuf),
            };
            for code in Code::ALL.iter().copied() {
                let is_transient =
                    // A code without an HTTP status reaches clients as `unavailable`.
                    code.retryable() || code.http_status() == 0 || code == Code::StorageFailed;
                let leader_response = export
                    .convert_refusal(error_response(protocol, &Error::new(code, "why")))
                    .await;
                assert_eq!(
                    is_retried(protocol, &leader_response),
                    is_transient,
                    "{protocol:?} {code}"
                );
                let forwarded = export.convert_refusal(leader_response).await;
                assert_eq!(is_retried(protocol, &forwarded), is_transient, "{protocol:?} {code}");
            }
            let truncated = blockdb_server::requests::problem::body_incomplete_error("reset");
            let same_text_error = Error::invalid(truncated.detail());
            assert!(is_retried(
                protocol,
                &export.convert_refusal(error_response(protocol, &truncated)).await
            ));
            assert!(!is_retried(
                protocol,
                &export.convert_refusal(error_response(protocol, &same_text_error)).await
            ));
        }
    }
}
