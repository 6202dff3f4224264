//! Conversion between errors and gRPC statuses. The status contains a `google.rpc.ErrorInfo` with the error
//! code as its `reason`. Its metadata have the rest, so a client returns the same error as the embedded engine.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use blockdb_proto::Message;
use bytes::Bytes;
use tonic::Status;
use tonic::codegen::StdError;
use tonic_types::{ErrorDetails, StatusExt, pb};

use crate::error::{BulkStop, Code, Error, Reason, Violation};

/// Limits for the parts of a status. gRPC clients accept 8 KiB of headers. The headers contain the message
/// twice, and most of the status in base64.
const MESSAGE_BYTES_MAX: usize = 900;
const VIOLATIONS_JSON_BYTES_MAX: usize = 2000;
/// Size of the violations in standard gRPC form, for third-party clients.
const GRPC_VIOLATIONS_BYTES_MAX: usize = 600;

/// The domain of the error codes in `ErrorInfo`.
const DOMAIN: &str = "blockdb";
/// The metadata key of the violated rules, which are JSON.
const VIOLATIONS_KEY: &str = "errors";
/// The metadata key of the [`Reason`]. The value is empty without one.
const REASON_KEY: &str = "reason";
/// The metadata keys of a [`BulkStop`].
const ITEM_KEY: &str = "item";
const INSERTED_KEY: &str = "inserted";
/// The metadata key that is present if the write may be stored.
const OUTCOME_UNKNOWN_KEY: &str = "outcome_unknown";

/// Converts an error to a status.
pub fn status_from_error(error: &Error) -> Status {
    // Codes without an HTTP status concern the server's own database handle. They occur while the server
    // stops.
    let code = match error.code() {
        code if code.http_status() == 0 => Code::Unavailable,
        code => code,
    };
    let reason = error.reason().filter(|reason| reason.code() == code).map_or("", Reason::as_str);
    let mut metadata = HashMap::from([(REASON_KEY.to_owned(), reason.to_owned())]);
    if let Some(BulkStop { item, inserted }) = error.bulk_stop() {
        metadata.insert(INSERTED_KEY.to_owned(), inserted.to_string());
        metadata.extend(item.map(|item| (ITEM_KEY.to_owned(), item.to_string())));
    }
    if error.outcome_unknown() {
        metadata.insert(OUTCOME_UNKNOWN_KEY.to_owned(), "true".to_owned());
    }
    let mut details = ErrorDetails::new();
    // The "place" of an error is the file and the byte offset of a storage fault.
    // The client counts the unknown items itself, because it has sent more than the server has read.
    let mut detail =
        truncate_message(&error.duplicate().without_unknown_items().detail_with_place());
    let violations = error.errors();
    if !violations.is_empty() {
        let length =
            |violation: &Violation| serde_json::to_string(violation).map_or(0, |it| it.len() + 1);
        let included_violations =
            &violations[..count_fitting(violations.iter().map(length), VIOLATIONS_JSON_BYTES_MAX)];
        metadata.insert(
            VIOLATIONS_KEY.to_owned(),
            serde_json::to_string(included_violations).unwrap_or_default(),
        );
        if included_violations.len() < violations.len() {
            detail +=
                &format!("; only the first {} fit into this response", included_violations.len());
        }
        let descriptions = included_violations.iter().map(|violation| {
            (&violation.path, format!("{}, found {}", violation.rule, violation.found))
        });
        let lengths =
            descriptions.clone().map(|(path, description)| path.len() + description.len() + 8);
        for (path, description) in
            descriptions.take(count_fitting(lengths, GRPC_VIOLATIONS_BYTES_MAX))
        {
            details.add_bad_request_violation(path, description);
        }
    }
    details.set_error_info(code.as_str(), DOMAIN, metadata);
    Status::with_error_details(grpc_code(code), detail, details)
}

/// Returns how many of the first `lengths` fit into `bytes_max`.
fn count_fitting(lengths: impl Iterator<Item = usize>, bytes_max: usize) -> usize {
    let mut sum = 0;
    lengths
        .take_while(|length| {
            sum += length;
            sum <= bytes_max
        })
        .count()
}

/// Shortens a message so that it fits into a header.
fn truncate_message(detail: &str) -> String {
    match detail.len() > MESSAGE_BYTES_MAX {
        true => format!("{}…", &detail[..detail.floor_char_boundary(MESSAGE_BYTES_MAX)]),
        false => detail.to_owned(),
    }
}

/// Converts a status to an error. A status without a BlockDB code comes from the connection or from a proxy.
pub fn error_from_grpc_status(status: &Status) -> Error {
    let details = status.get_error_details();
    let info = details.error_info().filter(|info| info.domain == DOMAIN);
    let Some((code, info)) = info.and_then(|info| Some((Code::parse(&info.reason)?, info))) else {
        // Only a status from the connection has a cause.
        let has_lost_connection = std::error::Error::source(status).is_some() && !is_unsent(status);
        let error = Error::new(from_grpc_code(status), status_text(status));
        return match has_lost_connection {
            true => error.with_context(
                "the connection ended during the call; the server, or the process that has the folder open, may have stopped",
            ),
            false => error,
        };
    };
    let violations =
        info.metadata.get(VIOLATIONS_KEY).map(|text| serde_json::from_str::<Vec<Violation>>(text));
    let violations = violations.and_then(Result::ok).unwrap_or_default();
    let detail = status.message();
    let number = |key: &str| info.metadata.get(key)?.parse().ok();
    let reason = info.metadata.get(REASON_KEY).and_then(|name| Reason::parse(name));
    let bulk_stop =
        number(INSERTED_KEY).map(|inserted| BulkStop { item: number(ITEM_KEY), inserted });
    let error = Error::new(code, detail)
        .with_reason(reason)
        .with_bulk_stop(bulk_stop)
        .with_errors(violations);
    if info.metadata.contains_key(OUTCOME_UNKNOWN_KEY) {
        error.with_unknown_outcome()
    } else {
        error
    }
}

/// Encodes an error as a `google.rpc.Status`, for responses with several results.
pub fn encode_error(error: &Error) -> Bytes {
    Bytes::copy_from_slice(status_from_error(error).details())
}

/// Decodes an error of a response with several results.
pub fn decode_error(details: Bytes) -> Error {
    match pb::Status::decode(details.clone()) {
        Ok(status) => error_from_grpc_status(&Status::with_details(
            status.code.into(),
            status.message,
            details,
        )),
        Err(error) => Error::new(Code::Internal, format!("the response was malformed: {error}")),
    }
}

/// Whether the server does not know the method of a call, because it is of an earlier version.
pub fn is_unknown_method(status: &Status) -> bool {
    status.code() == tonic::Code::Unimplemented && !is_server_error(status)
}

/// Whether the status is an error of a BlockDB server, and not of the connection or a proxy.
pub fn is_server_error(status: &Status) -> bool {
    let details = status.get_error_details();
    details.error_info().is_some_and(|info| info.domain == DOMAIN)
}

/// Returns the text of a status without a BlockDB code, with its causes.
fn status_text(status: &Status) -> String {
    let mut text = match status.message() {
        "" => format!("the server responded with {}", status.code()),
        message => message.to_owned(),
    };
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source.filter(|cause| !cause.is::<UnsentMarker>()) {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text += &format!(": {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// The status of a request to `url` that failed without a response. [`is_permanent_failure`] tells whether waiting can help.
pub fn connection_failure_status(url: &str, error: StdError) -> Status {
    let is_unsent =
        std::iter::successors(Some(&*error as &dyn std::error::Error), |it| it.source())
            .any(|cause| cause.is::<tonic::ConnectError>());
    let (code, text) = describe_connection_failure(url, &Status::from_error(error));
    let mut status = Status::new(code, text);
    if is_unsent {
        status.set_source(Arc::new(UnsentMarker));
    }
    status
}

/// The source of a status if the request was not sent.
#[derive(Debug)]
struct UnsentMarker;

impl fmt::Display for UnsentMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the request was not sent")
    }
}

impl std::error::Error for UnsentMarker {}

/// Whether a request was not sent, because no connection could be opened.
pub fn is_unsent(status: &Status) -> bool {
    std::error::Error::source(status).is_some_and(|source| source.is::<UnsentMarker>())
}

/// The status of a request to the owner of a shared folder that failed without a response.
pub fn local_connection_failure_status(error: &(dyn std::error::Error + 'static)) -> Status {
    let mut source = Some(error);
    while let Some(cause) = source {
        // No connection could be opened.
        if let Some(dial_error) = cause.downcast_ref::<Error>() {
            let mut status = status_from_error(dial_error);
            status.set_source(Arc::new(UnsentMarker));
            return status;
        }
        source = cause.source();
    }
    let detail = format!("the process that had the database open has ended: {error}");
    Status::new(tonic::Code::Unavailable, detail)
}

/// Describes a request to `url` that failed without a response: the address, the first cause, and what to do.
pub fn describe_connection_failure(url: &str, status: &Status) -> (tonic::Code, String) {
    let mut cause = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(inner) = source.filter(|inner| !inner.is::<UnsentMarker>()) {
        cause = inner.to_string();
        source = inner.source();
    }
    let is_closed = ["closed", "reset", "broken pipe"].iter().any(|word| cause.contains(word));
    let code = grpc_code_of(status);
    let (code, advice) = match permanent_error_advice(url, &cause) {
        Some(advice) => (PERMANENT_FAILURE_CODE, advice),
        None if cause.contains("refused") => (code, refused_advice(url)),
        None if is_closed => (code, closed_advice(url)),
        None => (code, String::new()),
    };
    (code, format!("cannot use {url}: {cause}{advice}"))
}

/// The gRPC code of errors that stay until someone changes the address, the certificates or the server.
const PERMANENT_FAILURE_CODE: tonic::Code = tonic::Code::FailedPrecondition;

/// Whether a status without a BlockDB code is permanent, so that waiting does not help.
pub fn is_permanent_failure(status: &Status) -> bool {
    status.code() == PERMANENT_FAILURE_CODE && !is_server_error(status)
}

/// Advice for permanent errors, whose texts name only the symptom.
fn permanent_error_advice(url: &str, cause: &str) -> Option<String> {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let has_symptom = |symptom: &str| cause.contains(symptom);
    Some(if has_symptom("InvalidContentType") {
        format!("; the server has no TLS: use http://{address}")
    } else if has_symptom("frame with invalid size") {
        format!("; the server has TLS, or is not a BlockDB server: use https://{address}")
    } else if has_symptom("UnknownIssuer") {
        "; give the certificate of the server's authority: `ca`, --ca or BLOCKDB_CA".to_owned()
    } else if has_symptom("CertificateRequired") {
        "; the server needs a client certificate: set BLOCKDB_CLIENT_CERTIFICATE and BLOCKDB_CLIENT_KEY"
            .to_owned()
    } else if has_symptom("failed to lookup address") {
        "; check the name of the server".to_owned()
    } else if has_symptom("certificate") {
        String::new()
    } else {
        return None;
    })
}

/// Advice if no process listens at `url`.
fn refused_advice(url: &str) -> String {
    let after_host = url.rsplit([']', '/']).next().unwrap_or_default();
    match after_host.contains(':') {
        true => "; check the address, and that the server is running".to_owned(),
        false => format!("; the address has no port, and servers use 7420 by default: {url}:7420"),
    }
}

/// The possible reasons of a server at `url` for closing a connection.
fn closed_advice(url: &str) -> String {
    let reasons = "; the server has ended, or has too many connections (`limits.connections_per_address_max`)";
    match url.strip_prefix("http://") {
        Some(address) => format!("{reasons}; if it has TLS, use https://{address}"),
        None => reasons.to_owned(),
    }
}

fn grpc_code(code: Code) -> tonic::Code {
    use tonic::Code as Grpc;
    match code {
        Code::InvalidArgument | Code::SchemaViolation => Grpc::InvalidArgument,
        Code::Unauthenticated => Grpc::Unauthenticated,
        Code::PermissionDenied | Code::ReadOnly => Grpc::PermissionDenied,
        Code::NotFound | Code::CollectionNotFound | Code::Erased => Grpc::NotFound,
        Code::DuplicateKey | Code::CollectionExists => Grpc::AlreadyExists,
        Code::Conflict | Code::Deadlock | Code::LockTimeout | Code::TransactionExpired => {
            Grpc::Aborted
        }
        Code::PreconditionFailed | Code::Retained => Grpc::FailedPrecondition,
        Code::TooLarge => Grpc::OutOfRange,
        Code::RateLimited | Code::StorageFull => Grpc::ResourceExhausted,
        Code::IntegrityViolation | Code::Corrupt => Grpc::DataLoss,
        Code::Unsupported => Grpc::Unimplemented,
        Code::Timeout => Grpc::DeadlineExceeded,
        Code::StorageFailed | Code::Internal => Grpc::Internal,
        Code::NotLeader | Code::Unavailable | Code::Closed | Code::Locked | Code::Unverified => {
            Grpc::Unavailable
        }
        // A test requires a row for each code.
        _ => Grpc::Unknown,
    }
}

/// The code of a status. If HTTP/2 ends a connection because of its load, this is no refusal: a call may have been executed.
fn grpc_code_of(status: &Status) -> tonic::Code {
    let is_from_connection = std::error::Error::source(status).is_some();
    match status.code() {
        tonic::Code::ResourceExhausted if is_from_connection => tonic::Code::Unavailable,
        code => code,
    }
}

/// Converts the code of a status that comes from the connection or a proxy, and not from a BlockDB server.
fn from_grpc_code(status: &Status) -> Code {
    use tonic::Code as Grpc;
    match grpc_code_of(status) {
        Grpc::InvalidArgument | Grpc::OutOfRange => Code::InvalidArgument,
        Grpc::Unauthenticated => Code::Unauthenticated,
        Grpc::PermissionDenied => Code::PermissionDenied,
        Grpc::ResourceExhausted => Code::RateLimited,
        Grpc::Unimplemented => Code::Unsupported,
        Grpc::DeadlineExceeded => Code::Timeout,
        // Connection errors have several gRPC codes. A BlockDB server always sends its own code too.
        _ => Code::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of the headers that carry a status.
    fn header_bytes(status: &Status) -> usize {
        let mut headers = tonic::metadata::MetadataMap::new().into_headers();
        status.add_header(&mut headers).unwrap();
        headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum()
    }

    #[test]
    fn every_error_round_trips_through_a_grpc_status() {
        let violation = |path: &str| Violation {
            path: path.to_owned(),
            rule: "minimum 0".to_owned(),
            found: "-1".to_owned(),
        };
        assert!(Code::ALL.iter().all(|code| grpc_code(*code) != tonic::Code::Unknown));
        for code in Code::ALL.iter().filter(|code| code.http_status() > 0) {
            let sent = Error::new(*code, "what happened")
                .with_errors(vec![violation("a.b"), violation("")]);
            let received = error_from_grpc_status(&status_from_error(&sent));
            assert_eq!((received.code(), received.detail()), (*code, "what happened"));
            assert_eq!(received.errors(), sent.errors());
            let received = decode_error(encode_error(&sent));
            assert_eq!((received.code(), received.to_string()), (*code, sent.to_string()));
            assert_eq!(received.errors(), sent.errors());
        }
        let error_with_many_violations =
            Error::new(Code::SchemaViolation, "no").with_errors(vec![violation("a.b"); 1000]);
        let error_with_long_text =
            Error::new(Code::Internal, "ä".repeat(5000)).with_errors(vec![violation("ä"); 1000]);
        for sent in [error_with_many_violations, error_with_long_text] {
            let status = status_from_error(&sent);
            assert!(header_bytes(&status) < 8192, "{}", header_bytes(&status));
            assert!((10..1000).contains(&error_from_grpc_status(&status).errors().len()));
        }
        let corrupt = Error::corrupt(std::path::Path::new("x.dat"), 7, "bent");
        assert_eq!(
            error_from_grpc_status(&status_from_error(&corrupt)).to_string(),
            corrupt.to_string()
        );
        let lost = error_from_grpc_status(&Status::unavailable("connection refused"));
        assert_eq!((lost.code(), lost.retryable()), (Code::Unavailable, true));
        // A proxy can answer with any code. Only one of BlockDB is final.
        let foreign = error_from_grpc_status(&Status::internal("unspecific protocol error"));
        assert_eq!((foreign.code(), foreign.retryable()), (Code::Unavailable, true));
    }

    #[test]
    fn a_reason_survives_rewording_and_the_wire_but_not_a_reduction() {
        let stop = BulkStop { item: Some(3), inserted: 2 };
        for reason in Reason::ALL.iter().copied().filter(|it| it.code().http_status() > 0) {
            let sent = Error::because(reason, "why")
                .with_bulk_stop_and_remark(stop)
                .with_context("line 1")
                .duplicate();
            let sent = sent.with_code(reason.code());
            for received in [
                error_from_grpc_status(&status_from_error(&sent)),
                decode_error(encode_error(&sent)),
            ] {
                assert_eq!((received.reason(), received.bulk_stop()), (Some(reason), Some(stop)));
                assert_eq!(received.without_bulk_stop().detail(), "line 1: why");
            }
            let reduced = sent.with_redacted_detail("no");
            assert_eq!((reduced.reason(), reduced.bulk_stop()), (None, Some(stop)));
            assert_eq!(sent.with_code(Code::Internal).reason(), None);
        }
    }

    #[test]
    fn the_reason_of_a_later_release_is_left_out() {
        let metadata = HashMap::from([(REASON_KEY.to_owned(), "of_a_later_release".to_owned())]);
        let details = ErrorDetails::with_error_info("unavailable", DOMAIN, metadata);
        let status = Status::with_error_details(tonic::Code::Unavailable, "no answer", details);
        let error = error_from_grpc_status(&status);
        assert_eq!((error.code(), error.reason()), (Code::Unavailable, None));
    }

    #[test]
    fn a_connection_that_ends_because_of_its_load_refuses_no_call() {
        let mut status = Status::resource_exhausted("too_many_resets");
        assert_eq!(error_from_grpc_status(&status).code(), Code::RateLimited);
        status.set_source(std::sync::Arc::new(std::io::Error::other("connection error received")));
        assert_eq!(error_from_grpc_status(&status).code(), Code::Unavailable);
        assert_eq!(describe_connection_failure("http://a:1", &status).0, tonic::Code::Unavailable);
    }

    #[test]
    fn an_error_of_a_connection_names_the_address_to_use() {
        let explained = |url: &str, cause: &str| {
            describe_connection_failure(url, &Status::unavailable(cause)).1
        };
        for (url, cause, advice) in [
            ("https://a:1", "received corrupt message of type InvalidContentType", "http://a:1"),
            ("http://a:1", "connection error detected: frame with invalid size", "https://a:1"),
            ("http://a", "Connection refused (os error 111)", "http://a:7420"),
            ("http://[::1]", "Connection refused (os error 111)", "http://[::1]:7420"),
            ("http://a:1", "Connection refused (os error 111)", "is running"),
            ("http://a:1", "stream closed because of a broken pipe", "https://a:1"),
            ("https://a:1", "connection reset", "(`limits.connections_per_address_max`)"),
        ] {
            let text = explained(url, cause);
            assert!(text.contains(url) && text.ends_with(advice), "{text}");
        }
    }
}
