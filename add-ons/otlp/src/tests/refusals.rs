//! Requests that are malformed or too large.

use std::io::Write;

use blockdb::Code;
use flate2::Compression;
use flate2::write::GzEncoder;
use opentelemetry_proto::tonic::common::v1::ArrayValue;
use proptest::prelude::{ProptestConfig, proptest};

use super::*;
use crate::framing::{self, decompress, frame, unframe};
use crate::limits::{RECORDS_MAX, VALUES_MAX};

fn read_error(encoding: Encoding, body: &[u8]) -> blockdb::Error {
    OtlpBatch::read(Signal::Logs, encoding, body).map(drop).unwrap_err()
}

#[test]
fn a_request_that_is_cut_anywhere_is_refused() {
    let protobuf = logs_request(
        vec![key_value("a", string_value("b"))],
        vec![log_record("one"), log_record("two")],
    );
    let json = json_logs_request(r#"{"body": {"stringValue": "one"}}"#);
    for (encoding, body) in [(Encoding::Protobuf, protobuf), (Encoding::Json, json)] {
        for end in 1..body.len() {
            assert_eq!(read_error(encoding, &body[..end]).code(), Code::InvalidArgument, "{end}");
        }
    }
}

#[test]
fn json_of_the_wrong_shape_is_refused_with_its_position() {
    for record in [r#"{"body": "text"}"#, r#"{"attributes": {"a": 1}}"#, r#"{"body": []}"#, "7"] {
        let error = read_error(Encoding::Json, &json_logs_request(record));
        assert!(
            error.detail().contains("expected an") && error.detail().contains("column"),
            "{error}"
        );
    }
    let spans =
        OtlpBatch::read(Signal::Logs, Encoding::Json, br#"{"resourceSpans": [{}]}"#).unwrap();
    assert!(spans.warning.unwrap().contains("no records"));
    assert_eq!(OtlpBatch::read(Signal::Logs, Encoding::Json, b"{}").unwrap().warning, None);
}

#[test]
fn too_many_records_are_refused() {
    let count = RECORDS_MAX as usize + 1;
    let protobuf = logs_request(Vec::new(), vec![LogRecord::default(); count]);
    let json = json_logs_request(&vec!["{}"; count].join(","));
    for error in [read_error(Encoding::Protobuf, &protobuf), read_error(Encoding::Json, &json)] {
        assert_eq!(error.code(), Code::TooLarge);
        assert!(error.detail().contains("number of records"), "{error}");
    }
}

#[test]
fn a_large_resource_is_refused_before_it_is_copied_into_each_record() {
    let resource = vec![key_value("a", string_value(&"x".repeat(1 << 20)))];
    let error =
        read_error(Encoding::Protobuf, &logs_request(resource, vec![LogRecord::default(); 10_000]));
    // The size of all records is known, so they were counted and not built.
    assert!(error.code() == Code::TooLarge && error.detail().contains("at least 10485"), "{error}");
}

#[test]
fn a_record_that_is_too_large_is_rejected_alone() {
    let values = vec![AnyValue::default(); VALUES_MAX as usize];
    let record_with_too_many_values = LogRecord {
        body: Some(wrap_any_value(any_value::Value::ArrayValue(ArrayValue { values }))),
        ..log_record("")
    };
    let request = logs_request(
        Vec::new(),
        vec![record_with_too_many_values, log_record("small"), log_record(&"x".repeat(16 << 20))],
    );
    let (db, _dir) = open_temp_db();
    let outcome = ingest_request(&db, Signal::Logs, Encoding::Protobuf, &request).unwrap();
    assert_eq!((outcome.rejected, db.collection("logs").count().unwrap()), (2, 1));
    assert!(outcome.message.unwrap().contains("number of values"));
}

#[test]
fn decompression_ends_at_the_limit() {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&[0; 1 << 20]).unwrap();
    let gzip_member = encoder.finish().unwrap();
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), Compression::fast());
    zlib.write_all(&vec![0; 8 << 20]).unwrap();
    for (compression, body) in [
        (framing::Compression::Gzip, gzip_member.repeat(8)),
        (framing::Compression::Deflate, zlib.finish().unwrap()),
        (framing::Compression::Zstd, zstd::encode_all(&*vec![0; 8 << 20], 1).unwrap()),
    ] {
        assert_eq!(decompress(compression, &body, 8 << 20, |_| Ok(())).unwrap().len(), 8 << 20);
        let mut reserved_bytes = 0;
        let reserve = |bytes| {
            reserved_bytes += bytes;
            Ok(())
        };
        let too_large_result = decompress(compression, &body, 2 << 20, reserve);
        assert_eq!(
            (too_large_result.unwrap_err().code(), reserved_bytes),
            (Code::TooLarge, 2 << 20)
        );
        let truncated_result =
            decompress(compression, &body[..body.len() - 1], 8 << 20, |_| Ok(()));
        assert_eq!(truncated_result.unwrap_err().code(), Code::InvalidArgument);
    }
}

#[test]
fn a_byte_that_is_not_utf8_in_json_is_stored_as_an_escape() {
    let mut body = json_logs_request(r#"{"body": {"stringValue": "caf?"}}"#);
    *body.iter_mut().find(|byte| **byte == b'?').unwrap() = 0xe9;
    let document = parse_single_document(Signal::Logs, Encoding::Json, &body);
    assert_eq!(document.text("body").unwrap(), Some(r"caf\xe9"));
}

#[test]
fn a_grpc_body_has_exactly_one_message() {
    let body = frame(b"abc");
    assert_eq!(unframe(&body).unwrap(), (&b"abc"[..], false));
    for wrong in [&body[..3], &body[..7], &body.repeat(2), &[2, 0, 0, 0, 0]] {
        assert!(unframe(wrong).is_err(), "{wrong:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_changed_request_that_the_generated_decoder_accepts_keeps_all_records(at in 0..1000_usize, byte: u8) {
        let record = LogRecord { attributes: vec![key_value("k", string_value("v"))], time_unix_nano: 5, trace_id: vec![1; 16], ..log_record("x") };
        let mut request = logs_request(vec![key_value("a", string_value("b"))], vec![record; 2]);
        let at = at % request.len();
        request[at] = byte;
        let read = OtlpBatch::read(Signal::Logs, Encoding::Protobuf, &request);
        match (ExportLogsServiceRequest::decode(&request[..]), read) {
            (Ok(decoded), Ok(batch)) => {
                let scopes = decoded.resource_logs.iter().flat_map(|it| &it.scope_logs);
                assert_eq!(batch.documents.len(), scopes.map(|it| it.log_records.len()).sum::<usize>());
            }
            // Only proto2 has groups.
            (Ok(_), Err(error)) => assert!(error.detail().contains("wire type 3"), "{error}"),
            (Err(_), _) => {}
        }
    }
}
