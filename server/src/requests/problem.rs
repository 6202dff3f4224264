//! Converts errors to problem documents (RFC 9457). The status follows from the engine's error code, except for errors
//! of HTTP itself.

use std::sync::Arc;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use blockdb::api::request::is_request_id_reused;
use blockdb::{BulkStop, Code, Error, Reason};
use bytes::Bytes;
use serde_json::{Value, json};

/// The media type of a problem document.
pub const PROBLEM_JSON: &str = "application/problem+json";
/// The media type of server-sent events. Their last event can contain a problem document.
pub const EVENT_STREAM: &str = "text/event-stream";

/// An error and its status.
#[derive(Debug)]
pub struct HttpProblem {
    status: StatusCode,
    error: Error,
}

impl From<Error> for HttpProblem {
    fn from(error: Error) -> Self {
        // Codes without a status concern handles of a database, which clients do not have. For a client the database
        // is unavailable.
        let mapped_status = StatusCode::from_u16(error.code().http_status());
        match mapped_status {
            // The draft about Idempotency-Key demands this status.
            Ok(_) if is_request_id_reused(&error) => {
                HttpProblem { status: StatusCode::UNPROCESSABLE_ENTITY, error }
            }
            Ok(status) => HttpProblem { status, error },
            Err(_) => error.with_code(Code::Unavailable).into(),
        }
    }
}

impl HttpProblem {
    /// Adds advice to the detail.
    pub fn with_note(self, advice: &str) -> Self {
        HttpProblem { error: self.error.note(advice), ..self }
    }

    /// An error of HTTP itself.
    pub fn new(status: StatusCode, error: Error) -> Self {
        HttpProblem { status, error }
    }

    /// The problem of a refused write. `unsupported` then means that the settings of a collection do not allow the
    /// write. So the status is 409, because 501 would blame the server.
    pub fn with_status_for_write(self) -> Self {
        match self.error.code() {
            Code::Unsupported => HttpProblem { status: StatusCode::CONFLICT, ..self },
            _ => self,
        }
    }

    /// Adds how many records an import had inserted when this problem ended it.
    pub fn with_bulk_stop(self, stop: Option<BulkStop>) -> Self {
        let Some(stop) = stop else { return self };
        HttpProblem {
            error: self.error.with_bulk_stop_and_remark(BulkStop { item: None, ..stop }),
            ..self
        }
    }

    /// The problem document.
    pub fn to_json(&self) -> Value {
        let code = self.error.code();
        let mut document = json!({
            "type": format!("/#{code}"),
            "title": problem_title(code),
            "status": self.status.as_u16(),
            "detail": self.error.detail(),
            "code": code,
            "retryable": self.error.retryable(),
        });
        if self.error.outcome_unknown() {
            document["outcome_unknown"] = json!(true);
        }
        if let Some(items) = self.error.unknown_items().filter(|items| !items.is_empty()) {
            document["unknown_items"] = json!({ "start": items.start, "end": items.end });
        }
        if let Some(reason) = self.error.reason() {
            document["reason"] = json!(reason);
        }
        if let Some(BulkStop { item, inserted }) = self.error.bulk_stop() {
            document["inserted"] = json!(inserted);
            if let Some(item) = item {
                document["item"] = json!(item);
            }
        }
        if !self.error.errors().is_empty() {
            document["errors"] = json!(self.error.errors());
        }
        document
    }
}

/// The error for a request whose body did not arrive completely.
pub fn body_incomplete_error(cause: impl std::fmt::Display) -> Error {
    Error::because(Reason::BodyIncomplete, format!("the body ended early: {cause}"))
}

/// The event that reports to the client why its feed ends.
pub fn error_event(error: Error) -> Bytes {
    let problem = HttpProblem::from(error).to_json();
    format!("event: error\ndata: {problem}\n\n").into()
}

/// The title of a code: `duplicate_key` is "Duplicate key".
pub fn problem_title(code: Code) -> String {
    let words = code.as_str().replace('_', " ");
    let (first, rest) = words.split_at(1);
    first.to_uppercase() + rest
}

/// In the extensions of a response with the error `not_leader`, so that a node of a cluster can try another one.
#[derive(Clone, Debug)]
pub struct NotLeaderError(pub Arc<Error>);

/// The header of a write that was refused because its tenant is full. The status is that of a fault of the server, so
/// the metrics of this node, and of a node that has forwarded the request, need the header.
pub const TENANT_FULL_HEADER: HeaderName = HeaderName::from_static("blockdb-tenant-full");

/// Adds [`TENANT_FULL_HEADER`] to the headers of the response with `error`, if it applies.
pub fn mark_full_tenant(error: &Error, headers: &mut HeaderMap) {
    if error.reason() == Some(Reason::TenantFull) {
        headers.insert(TENANT_FULL_HEADER, HeaderValue::from_static("true"));
    }
}

impl IntoResponse for HttpProblem {
    fn into_response(self) -> Response {
        let content_type = HeaderValue::from_static(PROBLEM_JSON);
        let body = self.to_json().to_string();
        let mut response = (self.status, [(CONTENT_TYPE, content_type)], body).into_response();
        if self.error.code() == Code::NotLeader {
            response.extensions_mut().insert(NotLeaderError(Arc::new(self.error.duplicate())));
        }
        mark_full_tenant(&self.error, response.headers_mut());
        if self.error.retryable() {
            // After a conflict with another transaction, the client can try again at once.
            let seconds = if self.status == StatusCode::CONFLICT { "0" } else { "1" };
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(seconds));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_database_is_reported_to_clients_as_unavailable() {
        let problem = HttpProblem::from(Error::new(Code::Closed, "the database was closed"));
        assert_eq!(problem.status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(problem.to_json()["code"], "unavailable");
    }

    #[test]
    fn violated_rules_are_listed() {
        let error = Error::new(Code::SchemaViolation, "no").with_errors(vec![blockdb::Violation {
            path: "size".to_owned(),
            rule: "minimum".to_owned(),
            found: "-1".to_owned(),
        }]);
        let document = HttpProblem::from(error).to_json();
        assert_eq!(document["status"], 422);
        assert_eq!(document["title"], "Schema violation");
        assert_eq!(document["errors"][0]["rule"], "minimum");
    }
}
