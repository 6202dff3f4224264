//! Compares the declarations in `schema.rs` with the generated types of OpenTelemetry.

use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::logs::v1::SeverityNumber;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message;

use crate::schema::{ExportResponse, parse_severity_number, parse_span_kind, parse_status_code};

#[test]
fn a_response_with_every_field_set_has_the_bytes_of_the_generated_types() {
    let rejected = 1 << 40;
    let message = "too large";
    let logs = ExportLogsServiceResponse {
        partial_success: Some(ExportLogsPartialSuccess {
            rejected_log_records: rejected,
            error_message: message.to_owned(),
        }),
    };
    let traces = ExportTraceServiceResponse {
        partial_success: Some(ExportTracePartialSuccess {
            rejected_spans: rejected,
            error_message: message.to_owned(),
        }),
    };
    for bytes in [logs.encode_to_vec(), traces.encode_to_vec()] {
        let response = ExportResponse::decode(&bytes[..]).unwrap();
        assert_eq!(response.encode_to_vec(), bytes);
        let partial = response.partial_success.unwrap();
        assert_eq!((partial.rejected, partial.error_message.as_str()), (rejected, message));
    }
}

#[test]
fn each_name_in_an_enumeration_has_the_number_of_the_generated_types() {
    for number in 0..256 {
        if let Ok(severity) = SeverityNumber::try_from(number) {
            assert_eq!(parse_severity_number(severity.as_str_name()), Some(number));
        }
        if let Ok(kind) = SpanKind::try_from(number) {
            assert_eq!(parse_span_kind(kind.as_str_name()), Some(number));
        }
        if let Ok(code) = StatusCode::try_from(number) {
            assert_eq!(parse_status_code(code.as_str_name()), Some(number));
        }
    }
}

#[test]
fn other_names_have_no_number() {
    for name in ["", "ERROR", "SEVERITY_NUMBER_INFO1", "SPAN_KIND_", "STATUS_CODE_ok"] {
        assert_eq!(
            [parse_severity_number(name), parse_span_kind(name), parse_status_code(name)],
            [None; 3],
            "{name}"
        );
    }
}
