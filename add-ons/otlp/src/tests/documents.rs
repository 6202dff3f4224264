//! The documents of records, also with values that a document cannot contain as they are.

use blockdb::{Value, doc};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value::{
    ArrayValue, BoolValue, BytesValue, DoubleValue, IntValue, KvlistValue,
};
use opentelemetry_proto::tonic::common::v1::{self as common, InstrumentationScope, KeyValueList};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span};

use super::*;
use crate::limits::DEPTH_MAX;

fn log_document(resource_attributes: Vec<KeyValue>, record: LogRecord) -> Document {
    parse_single_document(
        Signal::Logs,
        Encoding::Protobuf,
        &logs_request(resource_attributes, vec![record]),
    )
}

fn json_log_document(record: &str) -> Document {
    parse_single_document(Signal::Logs, Encoding::Json, &json_logs_request(record))
}

fn parse_document(json: &str) -> Document {
    Document::from_json(json).unwrap()
}

#[test]
fn a_log_record_has_the_same_document_in_both_encodings() {
    let list = wrap_any_value(ArrayValue(common::ArrayValue {
        values: vec![wrap_any_value(BoolValue(true)), AnyValue::default()],
    }));
    let map = wrap_any_value(KvlistValue(KeyValueList {
        values: vec![key_value("x", wrap_any_value(DoubleValue(1.5)))],
    }));
    let record = LogRecord {
        time_unix_nano: 1_700_000_000_123_456_789,
        observed_time_unix_nano: 1_700_000_001_000_000_001,
        severity_number: 14,
        severity_text: "Warning".to_owned(),
        body: Some(map),
        attributes: vec![
            key_value("n", wrap_any_value(IntValue(i64::MIN))),
            key_value("b", wrap_any_value(BytesValue(vec![251, 255]))),
            key_value("l", list),
        ],
        dropped_attributes_count: 2,
        flags: 1,
        trace_id: vec![0xab; 16],
        span_id: vec![0xcd; 8],
        event_name: "paid".to_owned(),
    };
    let json = r#"{"timeUnixNano": "1700000000123456789", "observedTimeUnixNano": 1700000001000000001,
        "severityNumber": 14, "severityText": "Warning", "later": {"a": [1]}, "droppedAttributesCount": 2, "flags": 1,
        "body": {"kvlistValue": {"values": [{"key": "x", "value": {"doubleValue": 1.5}}]}}, "eventName": "paid",
        "traceId": "ABABABABABABABABabababababababab", "spanId": "cdcdcdcdcdcdcdcd", "attributes": [
        {"key": "n", "value": {"intValue": "-9223372036854775808"}}, {"key": "b", "value": {"bytesValue": "-_8"}},
        {"key": "l", "value": {"arrayValue": {"values": [{"boolValue": true}, {}]}}}]}"#;
    let expected = parse_document(
        r#"{"time": {"$timestamp": "2023-11-14T22:13:20.123456Z"}, "time_unix_nano": 1700000000123456789,
        "observed_time_unix_nano": 1700000001000000001, "severity": "Warning", "severity_number": 14, "body": {"x": 1.5},
        "n": -9223372036854775808, "b": {"$binary": "+/8="}, "l": [true, null], "otel.dropped_attributes_count": 2, "flags": 1,
        "trace_id": "abababababababababababababababab", "span_id": "cdcdcdcdcdcdcdcd", "event_name": "paid"}"#,
    );
    assert_eq!(log_document(Vec::new(), record), expected);
    assert_eq!(json_log_document(json), expected);
}

#[test]
fn a_span_has_the_same_document_in_both_encodings() {
    let one_attribute = |key: &str| vec![key_value(key, string_value("v"))];
    let event = span::Event {
        time_unix_nano: 1500,
        name: "retry".to_owned(),
        attributes: one_attribute("e"),
        dropped_attributes_count: 4,
    };
    let link = span::Link {
        trace_id: vec![4; 16],
        span_id: vec![5; 8],
        trace_state: "c=d".to_owned(),
        attributes: one_attribute("l"),
        dropped_attributes_count: 5,
        flags: 1,
    };
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        trace_state: "a=b".to_owned(),
        parent_span_id: vec![3; 8],
        flags: 257,
        name: "call".to_owned(),
        kind: span::SpanKind::Client.into(),
        start_time_unix_nano: 1001,
        end_time_unix_nano: 3000,
        attributes: one_attribute("gen_ai.tool.name"),
        dropped_attributes_count: 1,
        events: vec![event],
        dropped_events_count: 2,
        links: vec![link],
        dropped_links_count: 3,
        status: Some(Status { message: "no".to_owned(), code: 2 }),
    };
    let scope = InstrumentationScope {
        name: "lib".to_owned(),
        version: "1".to_owned(),
        attributes: one_attribute("s"),
        dropped_attributes_count: 6,
    };
    let resource_group = ResourceSpans {
        resource: Some(Resource {
            attributes: one_attribute("service.name"),
            dropped_attributes_count: 7,
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            scope: Some(scope),
            spans: vec![span],
            schema_url: "su".to_owned(),
        }],
        schema_url: "ru".to_owned(),
    };
    let request =
        ExportTraceServiceRequest { resource_spans: vec![resource_group] }.encode_to_vec();
    let json = r#"{"resourceSpans": [{"scopeSpans": [{"spans": [{"traceId": "01010101010101010101010101010101",
        "spanId": "0202020202020202", "traceState": "a=b", "parentSpanId": "0303030303030303", "flags": 257, "name": "call",
        "kind": 3, "startTimeUnixNano": "1001", "endTimeUnixNano": 3e3, "attributes": [{"key": "gen_ai.tool.name", V}],
        "droppedAttributesCount": 1, "droppedEventsCount": 2, "droppedLinksCount": 3, "status": {"message": "no", "code": 2},
        "events": [{"timeUnixNano": "1500", "name": "retry", "attributes": [{"key": "e", V}], "droppedAttributesCount": 4}],
        "links": [{"traceId": "04040404040404040404040404040404", "spanId": "0505050505050505", "traceState": "c=d",
        "attributes": [{"key": "l", V}], "droppedAttributesCount": 5, "flags": 1}]}], "schemaUrl": "su",
        "scope": {"name": "lib", "version": "1", "attributes": [{"key": "s", V}], "droppedAttributesCount": 6}}],
        "resource": {"attributes": [{"key": "service.name", V}], "droppedAttributesCount": 7}, "schemaUrl": "ru"}]}"#;
    let json = json.replace("V}", r#""value": {"stringValue": "v"}}"#);
    let expected = parse_document(
        r#"{"trace_id": "01010101010101010101010101010101", "span_id": "0202020202020202", "trace_state": "a=b",
        "parent_span_id": "0303030303030303", "flags": 257, "name": "call", "kind": "client", "status": "error",
        "status_message": "no", "time": {"$timestamp": "1970-01-01T00:00:00.000001Z"}, "start_time_unix_nano": 1001,
        "end_time_unix_nano": 3000, "duration_ns": 1999, "gen_ai.tool.name": "v", "service.name": "v", "s": "v",
        "events": [{"name": "retry", "time": {"$timestamp": "1970-01-01T00:00:00.000001Z"}, "time_unix_nano": 1500, "e": "v",
        "otel.dropped_attributes_count": 4}], "links": [{"trace_id": "04040404040404040404040404040404",
        "span_id": "0505050505050505", "trace_state": "c=d", "l": "v", "otel.dropped_attributes_count": 5, "flags": 1}],
        "otel.dropped_attributes_count": 1, "otel.dropped_events_count": 2, "otel.dropped_links_count": 3,
        "otel.scope.name": "lib", "otel.scope.version": "1", "otel.scope.schema_url": "su", "otel.resource.schema_url": "ru",
        "otel.scope.dropped_attributes_count": 6, "otel.resource.dropped_attributes_count": 7}"#,
    );
    assert_eq!(parse_single_document(Signal::Traces, Encoding::Protobuf, &request), expected);
    assert_eq!(parse_single_document(Signal::Traces, Encoding::Json, json.as_bytes()), expected);
}

#[test]
fn attributes_whose_names_are_taken_keep_their_values() {
    let names = ["a", "a", "a", "trace_id", "$binary", "$gt", "", "host.name", "otel.duplicates"];
    let attributes =
        (0..).zip(names).map(|(n, name)| key_value(name, wrap_any_value(IntValue(n)))).collect();
    let actual = log_document(
        vec![key_value("host.name", string_value("h"))],
        LogRecord { attributes, ..LogRecord::default() },
    );
    let expected = r#"{"a": 0, "attributes.a": 1, "otel.duplicates": [{"key": "attributes.a", "value": 2}], "$gt": 5, "": 6,
        "attributes.trace_id": 3, "attributes.$binary": 4, "host.name": 7, "resource.host.name": "h",
        "attributes.otel.duplicates": 8}"#;
    assert_eq!(actual, parse_document(expected));
}

#[test]
fn values_that_no_document_can_contain_get_another_form() {
    let map = |values| wrap_any_value(KvlistValue(KeyValueList { values }));
    let attributes = vec![
        key_value("nan", wrap_any_value(DoubleValue(f64::NAN))),
        key_value("low", wrap_any_value(DoubleValue(f64::NEG_INFINITY))),
        key_value("mark", map(vec![key_value("$timestamp", string_value("x"))])),
        key_value(
            "twice",
            map(vec![key_value("k", string_value("x")), key_value("k", string_value("y"))]),
        ),
    ];
    let record = LogRecord {
        attributes,
        time_unix_nano: u64::MAX,
        trace_id: vec![1, 2],
        span_id: vec![0; 8],
        severity_number: 17,
        ..log_record("caf?")
    };
    let mut request = logs_request(Vec::new(), vec![record]);
    let offset = request.windows(4).position(|window| window == b"caf?").unwrap();
    request[offset + 3] = 0xe9;
    let expected = r#"{"nan": "NaN", "low": "-Infinity", "mark": [{"key": "$timestamp", "value": "x"}], "body": "caf\\xe9",
        "twice": [{"key": "k", "value": "x"}, {"key": "k", "value": "y"}], "otel.invalid.trace_id": "0102", "severity": "ERROR",
        "severity_number": 17, "time_unix_nano": "18446744073709551615", "time": {"$timestamp": "2554-07-21T23:34:33.709551Z"}}"#;
    assert_eq!(
        parse_single_document(Signal::Logs, Encoding::Protobuf, &request),
        parse_document(expected)
    );
}

#[test]
fn json_keeps_invalid_bytes_as_text_and_must_not_be_utf_16() {
    let mut request = json_logs_request(r#"{"body": {"stringValue": "caf?"}}"#);
    *request.iter_mut().find(|byte| **byte == b'?').unwrap() = 0xE9;
    assert_eq!(
        parse_single_document(Signal::Logs, Encoding::Json, &request),
        json_log_document(r#"{"body": {"stringValue": "caf\\xe9"}}"#)
    );
    let error = OtlpBatch::read(Signal::Logs, Encoding::Json, b"{\0}\0").err().unwrap();
    assert!(error.detail().contains("UTF-16"), "{error}");
}

#[test]
fn malformed_values_in_json_are_kept_and_reported() {
    let record = r#"{"timeUnixNano": -5, "traceId": "q6ur+w==", "severity_number": "SEVERITY_NUMBER_INFO", "flags": null,
        "body": {"stringValue": "cut \ud83d"}, "attributes": [{"key": "big", "value": {"intValue": 100000000000000000000}},
        {"key": "nan", "value": {"doubleValue": "NaN"}}, {"key": "none", "value": null}]}"#;
    let expected = r#"{"otel.invalid.timeUnixNano": "-5", "otel.invalid.traceId": "q6ur+w==", "severity": "INFO",
        "severity_number": 9, "body": "cut \\xed\\xa0\\xbd", "big": "100000000000000000000", "nan": "NaN", "none": null}"#;
    assert_eq!(json_log_document(record), parse_document(expected));
    let warning =
        OtlpBatch::read(Signal::Logs, Encoding::Json, &json_logs_request(record)).unwrap().warning;
    assert!(warning.unwrap().contains("malformed timeUnixNano"));
}

#[test]
fn the_deep_part_of_a_value_is_stored_as_it_was_sent() {
    let nested_value = |levels| {
        let wrap = |inner, _| {
            wrap_any_value(KvlistValue(KeyValueList { values: vec![key_value("k", inner)] }))
        };
        (0..levels).fold(string_value("end"), wrap)
    };
    let path = format!("body{}", ".k".repeat(DEPTH_MAX));
    let actual = log_document(
        Vec::new(),
        LogRecord { body: Some(nested_value(DEPTH_MAX + 110)), ..LogRecord::default() },
    );
    let rest = KeyValueList { values: vec![key_value("k", nested_value(109))] };
    assert_eq!(actual.get(&path).unwrap(), Some(Value::Binary(rest.encode_to_vec())));

    // The attribute of an event is the deepest position in a request.
    let open = r#"{"kvlistValue":{"values":[{"key":"k","value":"#.repeat(10_000);
    let close = "}]}}".repeat(10_000);
    let span = format!(
        r#"{{"events": [{{"attributes": [{{"key": "body", "value": {open}{{"stringValue":"end"}}{close}}}]}}]}}"#
    );
    let request = format!(r#"{{"resourceSpans": [{{"scopeSpans": [{{"spans": [{span}]}}]}}]}}"#);
    let actual =
        parse_single_document(Signal::Traces, Encoding::Json, request.as_bytes()).to_object();
    let event = actual.get("events").unwrap().as_array().unwrap()[0].as_object().unwrap();
    let event = Document::from_value(event).unwrap();
    assert!(event.text(&path).unwrap().unwrap().contains(r#"{"stringValue":"end"}"#));
}

#[test]
fn attributes_are_found_and_indexed_by_their_names() {
    let (db, _dir) = open_temp_db();
    let tool_call_record = |tool| LogRecord {
        attributes: vec![
            key_value("gen_ai.tool.name", string_value(tool)),
            key_value("service", string_value("x")),
        ],
        ..log_record("")
    };
    let request = logs_request(
        vec![key_value("service.name", string_value("agent"))],
        ["search", "pay", "pay"].map(tool_call_record).into(),
    );
    ingest_request(&db, Signal::Logs, Encoding::Protobuf, &request).unwrap();
    let logs = db.collection("logs");
    let count = || {
        logs.find(doc! { "gen_ai.tool.name": "pay", "service.name": "agent" })
            .unwrap()
            .count()
            .unwrap()
    };
    assert_eq!(count(), 2);
    let index = logs.create_index("by_tool", &["gen_ai.tool.name"], Default::default()).unwrap();
    assert_eq!((index.entries, count()), (3, 2));
}
