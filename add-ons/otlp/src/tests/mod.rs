//! Requests in Protobuf are made with the generated messages of OpenTelemetry, so that the numbers of fields come from
//! there.

mod documents;
mod refusals;
mod repeats;
mod schema;
mod trees;

use blockdb::{Db, Document, Result};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use tempfile::TempDir;

use crate::{Encoding, IngestOutcome, OtlpBatch, Signal};

fn wrap_any_value(value: any_value::Value) -> AnyValue {
    AnyValue { value: Some(value) }
}

fn string_value(text: &str) -> AnyValue {
    wrap_any_value(any_value::Value::StringValue(text.to_owned()))
}

fn key_value(key: &str, value: AnyValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(value), ..KeyValue::default() }
}

fn log_record(body: &str) -> LogRecord {
    LogRecord { body: Some(string_value(body)), ..LogRecord::default() }
}

/// A request with the attributes of one resource, and its log records.
fn logs_request(attributes: Vec<KeyValue>, log_records: Vec<LogRecord>) -> Vec<u8> {
    let resource_group = ResourceLogs {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
        ..ResourceLogs::default()
    };
    ExportLogsServiceRequest { resource_logs: vec![resource_group] }.encode_to_vec()
}

/// A request in JSON with these log records, which are separated by commas.
fn json_logs_request(records: &str) -> Vec<u8> {
    format!(r#"{{"resourceLogs": [{{"scopeLogs": [{{"logRecords": [{records}]}}]}}]}}"#)
        .into_bytes()
}

fn parse_single_document(signal: Signal, encoding: Encoding, body: &[u8]) -> Document {
    let mut batch = OtlpBatch::read(signal, encoding, body).unwrap();
    assert_eq!((batch.documents.len(), batch.rejected_count), (1, 0));
    batch.documents.remove(0).1
}

fn open_temp_db() -> (Db, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Db::open(dir.path().join("data")).unwrap(), dir)
}

fn ingest_request(
    db: &Db,
    signal: Signal,
    encoding: Encoding,
    body: &[u8],
) -> Result<IngestOutcome> {
    let batch = OtlpBatch::read(signal, encoding, body)?;
    crate::prepare_collection(db, db.database(), signal.default_collection())?;
    crate::store_batch(&db.collection(signal.default_collection()), db.database(), batch)
}
