//! The arrangement of the records of a trace.

use super::*;
use crate::trace::{self, parse_trace_id};

const TEST_TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Stores spans, each with its number and that of its parent. They begin in the order of their numbers.
fn send_spans(db: &Db, spans: impl IntoIterator<Item = (u64, u64)>) {
    let span = |(id, parent): (u64, u64)| {
        format!(
            r#"{{"traceId": "{TEST_TRACE_ID}", "spanId": "{id:016x}", "parentSpanId": "{parent:016x}", "name": "{id}", "startTimeUnixNano": {id}0}}"#
        )
    };
    let spans = spans.into_iter().map(span).collect::<Vec<_>>().join(",");
    let request = format!(r#"{{"resourceSpans": [{{"scopeSpans": [{{"spans": [{spans}]}}]}}]}}"#);
    ingest_request(db, Signal::Traces, Encoding::Json, request.as_bytes()).unwrap();
}

#[test]
fn every_record_is_shown_once_also_without_its_parent_and_in_a_cycle() {
    let (db, _dir) = open_temp_db();
    send_spans(&db, [(4, 2), (3, 1), (2, 1), (1, 0), (5, 99), (6, 7), (7, 6), (8, 8)]);
    let log = format!(
        r#"{{"traceId": "{TEST_TRACE_ID}", "spanId": "0000000000000002", "timeUnixNano": 25, "body": {{"stringValue": "log"}}}}"#
    );
    ingest_request(&db, Signal::Logs, Encoding::Json, &json_logs_request(&format!("{log}, {{}}")))
        .unwrap();
    let nodes =
        trace::read_trace(&[db.collection("logs"), db.collection("spans")], TEST_TRACE_ID).unwrap();
    let rendered = nodes.iter().map(|node| {
        let name =
            node.record.document.text(if node.is_span { "name" } else { "body" }).unwrap().unwrap();
        format!("{}{name}{}", ".".repeat(node.depth), if node.lacks_parent { "?" } else { "" })
    });
    assert_eq!(
        rendered.collect::<Vec<_>>(),
        ["1", ".2", "..log", "..4", ".3", "5?", "6?", ".7", "8?"]
    );
}

#[test]
fn a_deep_trace_is_read_through_the_index() {
    let (db, _dir) = open_temp_db();
    send_spans(&db, (1..=11_000).map(|id| (id, id - 1)));
    let spans = db.collection("spans");
    let nodes = trace::read_trace(std::slice::from_ref(&spans), TEST_TRACE_ID).unwrap();
    assert!(nodes.iter().map(|node| node.depth).eq(0..11_000));
    let uses = || spans.indexes().unwrap()[0].uses;
    let before = uses();
    assert!(trace::read_trace(std::slice::from_ref(&spans), &"1".repeat(32)).unwrap().is_empty());
    assert_eq!(uses(), before + 1);
}

#[test]
fn an_id_can_have_capitals_or_be_a_traceparent() {
    for text in [TEST_TRACE_ID.to_uppercase(), format!("00-{TEST_TRACE_ID}-00f067aa0ba902b7-01")] {
        assert_eq!(parse_trace_id(&text).unwrap(), TEST_TRACE_ID);
    }
    assert!(parse_trace_id(&TEST_TRACE_ID[1..]).is_err());
}
