//! The signals and encodings of OTLP, and the bodies of its responses.

use prost::Message;
use serde_json::json;

use crate::IngestOutcome;
use crate::schema::{ExportResponse, PartialSuccess, RpcStatus};

/// The kind of records in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Log records and events.
    Logs,
    /// Spans.
    Traces,
}

impl Signal {
    /// The collection for requests that name none.
    pub fn default_collection(self) -> &'static str {
        match self {
            Signal::Logs => "logs",
            Signal::Traces => "spans",
        }
    }
}

/// The encoding of a request and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Binary Protobuf.
    Protobuf,
    /// The JSON form of Protobuf, with hexadecimal ids.
    Json,
}

impl Encoding {
    /// The encoding of an HTTP body with this `Content-Type`.
    pub fn from_content_type(content_type: &str) -> Option<Encoding> {
        let media = content_type.split(';').next()?.trim();
        let all = [Encoding::Protobuf, Encoding::Json];
        all.into_iter().find(|encoding| media.eq_ignore_ascii_case(encoding.media_type()))
    }

    /// The media type in HTTP.
    pub fn media_type(self) -> &'static str {
        match self {
            Encoding::Protobuf => "application/x-protobuf",
            Encoding::Json => "application/json",
        }
    }

    /// The body of a successful response. It reports rejected records and warnings as a partial success.
    pub fn success_body(self, signal: Signal, outcome: &IngestOutcome) -> Vec<u8> {
        let Some(error_message) = outcome.message.clone() else {
            return if self == Encoding::Json { b"{}".to_vec() } else { Vec::new() };
        };
        let rejected = outcome.rejected as i64;
        let as_json = |name: &str| {
            let partial = json!({ name: rejected.to_string(), "errorMessage": error_message });
            json!({ "partialSuccess": partial }).to_string().into_bytes()
        };
        match (self, signal) {
            (Encoding::Json, Signal::Logs) => as_json("rejectedLogRecords"),
            (Encoding::Json, Signal::Traces) => as_json("rejectedSpans"),
            (Encoding::Protobuf, _) => {
                let partial = PartialSuccess { rejected, error_message };
                ExportResponse { partial_success: Some(partial) }.encode_to_vec()
            }
        }
    }

    /// The body of an HTTP response that reports a failure. `code` is a status code of gRPC.
    pub fn failure_body(self, code: i32, message: &str) -> Vec<u8> {
        match self {
            Encoding::Protobuf => RpcStatus { code, message: message.to_owned() }.encode_to_vec(),
            Encoding::Json => json!({ "code": code, "message": message }).to_string().into_bytes(),
        }
    }

    /// Reads the number of rejected log records and the message from a successful response. `None` if it reports no
    /// partial success.
    pub fn read_partial_success(self, body: &[u8]) -> Option<(u64, String)> {
        match self {
            Encoding::Protobuf => {
                let partial = ExportResponse::decode(body).ok()?.partial_success?;
                Some((u64::try_from(partial.rejected).unwrap_or(0), partial.error_message))
            }
            Encoding::Json => {
                let response: serde_json::Value = serde_json::from_slice(body).ok()?;
                let partial = response.get("partialSuccess")?;
                // The JSON form of Protobuf allows a number or a text.
                let count = &partial["rejectedLogRecords"];
                let rejected = count.as_u64().or_else(|| count.as_str()?.parse().ok());
                let message = partial["errorMessage"].as_str().unwrap_or_default();
                Some((rejected.unwrap_or(0), message.to_owned()))
            }
        }
    }

    /// Reads the message from the body of a failure. `None` if the body has another form.
    pub fn read_failure_message(self, body: &[u8]) -> Option<String> {
        match self {
            Encoding::Protobuf => RpcStatus::decode(body).ok().map(|status| status.message),
            Encoding::Json => {
                let status: serde_json::Value = serde_json::from_slice(body).ok()?;
                status["message"].as_str().map(str::to_owned)
            }
        }
    }
}
