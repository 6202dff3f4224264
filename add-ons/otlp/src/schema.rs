//! The response messages of OTLP, and the names in its enumerations. The source is the `.proto` files of
//! <https://github.com/open-telemetry/opentelemetry-proto>. Requests need no types, because `wire.rs` reads them.
//!
//! The crate `opentelemetry-proto` has these types too, but it depends on the SDK of OpenTelemetry. Only the tests use
//! it.

use prost::Message;

/// `ExportLogsServiceResponse` and `ExportTraceServiceResponse`, which have the same encoding.
#[derive(Message)]
pub struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    pub partial_success: Option<PartialSuccess>,
}

/// `ExportLogsPartialSuccess` and `ExportTracePartialSuccess`, which have the same encoding.
#[derive(Message)]
pub struct PartialSuccess {
    /// `rejected_log_records` or `rejected_spans`.
    #[prost(int64, tag = "1")]
    pub rejected: i64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// `google.rpc.Status` without its details.
#[derive(Message)]
pub struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The number of a name in `SeverityNumber`.
pub fn parse_severity_number(name: &str) -> Option<i32> {
    #[rustfmt::skip]
    const NAMES: &[&str] = &[
        "UNSPECIFIED",
        "TRACE", "TRACE2", "TRACE3", "TRACE4",
        "DEBUG", "DEBUG2", "DEBUG3", "DEBUG4",
        "INFO", "INFO2", "INFO3", "INFO4",
        "WARN", "WARN2", "WARN3", "WARN4",
        "ERROR", "ERROR2", "ERROR3", "ERROR4",
        "FATAL", "FATAL2", "FATAL3", "FATAL4",
    ];
    enum_number(NAMES, name.strip_prefix("SEVERITY_NUMBER_")?)
}

/// The number of a name in `Span.SpanKind`.
pub fn parse_span_kind(name: &str) -> Option<i32> {
    let names = ["UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER"];
    enum_number(&names, name.strip_prefix("SPAN_KIND_")?)
}

/// The number of a name in `Status.StatusCode`.
pub fn parse_status_code(name: &str) -> Option<i32> {
    enum_number(&["UNSET", "OK", "ERROR"], name.strip_prefix("STATUS_CODE_")?)
}

/// These enumerations count from 0 without gaps, so the position of a name is its number.
fn enum_number(names: &[&str], name: &str) -> Option<i32> {
    names.iter().position(|candidate| *candidate == name).map(|index| index as i32)
}
