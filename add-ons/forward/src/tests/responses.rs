//! The settings of an HTTP destination, and the meaning of its responses.
#![allow(clippy::disallowed_methods, reason = "the files of an operator")]

use blockdb_storage::https::PostResponse;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceResponse,
};
use prost::Message;

use super::*;
use crate::HttpSettings;
use crate::http::outcome_of;

/// 2027-01-15T08:00:00Z is the present.
fn outcome(status: u16, header: (&'static str, &str), body: &[u8]) -> Outcome {
    let headers = [(header.0.parse().unwrap(), header.1.parse().unwrap())].into_iter().collect();
    outcome_of(
        &PostResponse { status, headers, body: body.to_vec().into() },
        Format::Otlp,
        START_US,
    )
}

#[test]
fn only_an_error_about_the_body_can_discard_an_event() {
    for status in 200..600 {
        let outcome = outcome(status, ("content-type", "text/plain"), b"ok");
        match status {
            200..300 => assert_eq!(outcome, accepted().0),
            400 | 413 | 422 => assert!(matches!(outcome, Outcome::Refused { .. })),
            403 | 500 => assert!(matches!(outcome, Outcome::Erred { .. })),
            _ => assert!(matches!(outcome, Outcome::Failed { .. }), "{status}"),
        }
    }
}

#[test]
fn a_web_page_is_not_a_delivery() {
    let outcome = outcome(200, ("content-type", "text/html; charset=utf-8"), b"Please log in");
    assert!(matches!(outcome, Outcome::Failed { .. }));
}

#[test]
fn a_partial_success_is_read_in_both_encodings() {
    let expected = Outcome::Accepted { rejected: 2, message: "too old".to_owned() };
    let partial =
        ExportLogsPartialSuccess { rejected_log_records: 2, error_message: "too\nold".to_owned() };
    let binary = ExportLogsServiceResponse { partial_success: Some(partial) }.encode_to_vec();
    assert_eq!(outcome(200, ("content-type", "application/x-protobuf"), &binary), expected);
    for count in ["2", "\"2\""] {
        let text = format!(
            r#"{{"partialSuccess": {{"rejectedLogRecords": {count}, "errorMessage": "too old"}}}}"#
        );
        assert_eq!(outcome(200, ("content-type", "application/json"), text.as_bytes()), expected);
    }
}

#[test]
fn retry_after_has_seconds_or_a_date() {
    for (text, seconds) in [
        ("7", Some(7)),
        ("Fri, 15 Jan 2027 08:00:09 GMT", Some(9)),
        ("Fri, 15 Jan 2027 07:00:00 GMT", None),
        ("soon", None),
    ] {
        let retry_after = seconds.map(Duration::from_secs);
        let expected = Outcome::Failed {
            reason: "status 503".to_owned(),
            message: String::new(),
            retry_after,
        };
        assert_eq!(outcome(503, ("retry-after", text), b""), expected, "{text}");
    }
}

#[test]
fn no_address_and_no_error_repeats_a_secret() {
    let settings_for = |url| HttpSettings::new(url, Format::Otlp, Duration::from_secs(1));
    let mut settings = settings_for("http://siem.example.com:81/s3cret?token=s3cret").unwrap();
    assert_eq!(settings.address(), "http://siem.example.com:81");
    assert!(settings.is_exposed() && !settings_for("http://[::1]:81").unwrap().is_exposed());
    for url in ["https://user:s3cret@siem.example.com", "ftp://s3cret", "s3cret"] {
        assert!(!settings_for(url).unwrap_err().detail().contains("s3cret"));
    }

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("headers");
    settings.headers_file = Some(path.clone());
    assert!(settings.check_files().unwrap_err().detail().contains("does not exist"));
    std::fs::write(&path, "# The token.\r\nBearer s3cret\r\n").unwrap();
    let error = settings.check_files().unwrap_err();
    assert!(error.detail().contains("line 2") && !error.detail().contains("s3cret"), "{error}");
    std::fs::write(&path, "# The token.\r\nAuthorization: Bearer s3cret\r\n").unwrap();
    settings.check_files().unwrap();
}
