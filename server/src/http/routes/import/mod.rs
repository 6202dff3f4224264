//! Imports many records: as lines of the form `{"key"?, "document"}`, or as plain documents from a log shipper. The body
//! can have any length. The connection fills a few bounded chunks, and a thread for blocking work reads lines from
//! them while the engine commits batches.

mod array_scanner;
mod lines;
mod shipper;

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::Method;
use blockdb::api::bulk_input::SkipPolicy;
use blockdb::unstable::limits::BATCH_RECORDS_MAX;
use blockdb::unstable::supervision;
use blockdb::unstable::text::strip_bom;
use blockdb::{
    BulkCause, BulkResult, Code, Document, Error, KeyedDocument, OnError, Reason, Result,
};
use bytes::Bytes;
use serde_json::json;
use tokio::sync::mpsc;

use super::records::parse_new_record;
use crate::app::App;
use crate::http::call::{HttpCall, media_type_error};
use crate::http::response::{JSON, NDJSON, OCTET_STREAM, serialize_response};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{binary_schema, bool_schema, schema_ref, text_schema};
use crate::requests::admission::PermitKind;
use crate::requests::import::{ImportDecoder, ImportElement, ImportRequest};
use crate::requests::problem::HttpProblem;

use lines::{LineReader, NextLine};

/// Chunks that are buffered between the connection and the thread that reads lines.
const BUFFERED_CHUNKS: usize = 8;
/// Bytes that are still read from a body after the import has failed, because many clients read the response only
/// after they have sent everything.
const DRAINED_BYTES_MAX: usize = 64 << 20;
const RETRY_ADVICE: &str =
    "give each record a key, because POST …/import passes over those that are stored already";

const PLAIN_ADVICE: &str =
    "POST …/import?plain=true takes plain documents in lines, or as an array with application/json";

const SKIPPED_WARNING: &str =
    "lines of an import were skipped and are not stored; the response names them";
const SUBSTITUTED_WARNING: &str =
    "lines of a shipper were refused; new ones are kept as text in the field `refused`";

/// What a line of the body contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineFormat {
    /// An object with the fields `key` and `document`.
    Record,
    /// A document. The key is that of the collection's `key_field`, or is generated.
    Plain,
}

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let route = collection_route!(
        Method::POST,
        "/import",
        "importRecords",
        "Inserts lines with the fields `key` and `document`. Passes over records that are stored already.",
        import
    );
    let on_error = json!({ "enum": ["stop", "skip"], "type": "string" });
    let batch = json!({ "type": "integer", "minimum": 1, "maximum": BATCH_RECORDS_MAX });
    vec![
        route
            .with_query_param("on_error", on_error, "Stop at a refused line, or skip it. With `plain`, a skipped line is stored as text in the field `refused`.")
            .with_query_param("batch", batch, "The number of records per commit.")
            .with_query_param(
                "plain",
                bool_schema(),
                "The body has plain documents, in lines. As application/json, it can also be an array.",
            )
            // Java's native client can only send a string, and Python's generator knows only the second media type.
            .with_body_media_type(NDJSON, text_schema())
            .with_body_media_type(OCTET_STREAM, binary_schema())
            .with_json_response(
                200,
                "The counts, and the first refused lines.",
                schema_ref("BulkResult"),
            )
            .with_write_errors()
            .with_idempotency_key_refused(RETRY_ADVICE)
            .with_error_codes(&[Code::DuplicateKey, Code::SchemaViolation]),
    ]
}

async fn import(mut call: HttpCall) -> HttpResult {
    let format = if call.bool_param("plain")? { LineFormat::Plain } else { LineFormat::Record };
    match (&*call.media_type(), format) {
        (NDJSON | OCTET_STREAM, _) | (JSON, LineFormat::Plain) => {}
        (found, LineFormat::Plain) => return Err(media_type_error(found, &[NDJSON, JSON])),
        (found, LineFormat::Record) => {
            return Err(media_type_error(found, &[NDJSON]).with_note(PLAIN_ADVICE));
        }
    }
    let import = parse_import_request(&call)?;
    let permit = call.app.admit_stream(PermitKind::Import).await?;
    let (chunk_sender, chunk_receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let lines = LineReader::new(
        chunk_receiver,
        import.skip_policy.on_error,
        call.app.memory_of(call.app.client.as_ref()),
    );
    // In lines, a bracket is more likely the beginning of a text such as `[INFO]` than that of an array.
    let has_arrays = call.media_type() == JSON;
    let lines = lines.with_arrays(has_arrays);
    let is_shipper = format == LineFormat::Plain && import.skip_policy.on_error == OnError::Skip;
    // If the client disconnects, the batches that have arrived are inserted all the same.
    let task = call.app.spawn_call(call.app.caller_permits(), permit, None, false, move |app| {
        let (result, warning) = if is_shipper {
            (shipper::store_lines(app, &import, lines)?, SUBSTITUTED_WARNING)
        } else {
            let result = import.run(app, LineDecoder { lines, format }, &mut |_, _| {});
            (result.map_err(add_retry_advice)?, SKIPPED_WARNING)
        };
        report_refused_lines(app, &import.collection, &result, warning);
        Ok(result)
    });
    let forward_result = forward_body(&mut call, chunk_sender).await;
    let result = task.await.map_err(|_| call.app.count_panic_and_make_error())?;
    match forward_result {
        Ok(()) => serialize_response(&result?),
        Err(problem) => {
            // The client learns how far the import had come.
            Err(problem.with_bulk_stop(result.err().and_then(|error| error.bulk_stop())))
        }
    }
}

/// Passes the body on to the thread that inserts.
async fn forward_body(
    call: &mut HttpCall,
    chunk_sender: mpsc::Sender<Option<Bytes>>,
) -> Result<(), HttpProblem> {
    let mut chunks = call.take_body_chunks();
    let mut drained_bytes = 0;
    loop {
        let chunk = chunks.next().await?;
        let is_last = chunk.is_none();
        let length = chunk.as_ref().map_or(0, Bytes::len);
        // Sending fails once the import has ended.
        if chunk_sender.send(chunk).await.is_err() {
            drained_bytes += length;
        }
        if is_last || drained_bytes > DRAINED_BYTES_MAX {
            return Ok(());
        }
    }
}

/// Logs and counts the lines that a successful import has refused, because a shipper reads only the status. The log
/// gets only the causes, since an error can quote a document.
fn report_refused_lines(app: &App, collection: &str, result: &BulkResult, warning: &str) {
    let causes = result.causes.iter().filter(|cause| cause.cause != BulkCause::IDENTICAL);
    let skipped: u64 = causes.clone().map(|cause| cause.count).sum();
    if skipped > 0 {
        app.skipped_record_count.fetch_add(skipped, Ordering::Relaxed);
        let causes: Vec<&str> = causes.map(|cause| &*cause.cause).collect();
        tracing::warn!(
            collection,
            user = app.caller_name(),
            skipped,
            inserted = result.inserted,
            causes = causes.join(", "),
            "{warning}"
        );
    }
}

/// Adds advice to the errors that a repeated import can cause.
fn add_retry_advice(error: Error) -> Error {
    match error.reason() {
        Some(Reason::KeyExists) => {
            error.note("on_error=skip keeps the stored record, and continues")
        }
        None if error.code() == Code::DuplicateKey => error.note(
            "a token that may not read the collection needs on_error=skip to repeat an import",
        ),
        _ => error,
    }
}

fn parse_import_request(call: &HttpCall) -> Result<ImportRequest> {
    let batch = call.number_param("batch")?;
    if let Some(batch) = batch.filter(|batch| !(1..=BATCH_RECORDS_MAX as u64).contains(batch)) {
        return Err(Error::invalid(format!(
            "batch must be 1 to {BATCH_RECORDS_MAX}, found {batch}"
        )));
    }
    let on_error = match call.query_param("on_error").as_deref() {
        None | Some("stop") => OnError::Stop,
        Some("skip") => OnError::Skip,
        Some(other) => {
            return Err(Error::invalid(format!("on_error must be stop or skip, found {other:?}")));
        }
    };
    Ok(ImportRequest {
        collection: call.path_param("collection"),
        batch_size: batch.map(|batch| batch as usize),
        skip_policy: SkipPolicy { on_error, should_skip_identical: true },
    })
}

/// Decodes the lines of a body.
struct LineDecoder {
    lines: LineReader,
    format: LineFormat,
}

impl ImportDecoder for LineDecoder {
    fn decode(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Result<Option<ImportElement>> {
        loop {
            match self.lines.next_line(&wait_max) {
                Some(NextLine::Line(Ok(line))) if strip_bom(&line).trim_ascii().is_empty() => {}
                Some(NextLine::Line(line)) => {
                    return Ok(Some(ImportElement::Item(
                        line.and_then(|line| parse_line(&line, self.format)),
                    )));
                }
                Some(NextLine::TimedOut) => return Ok(Some(ImportElement::InputIdle)),
                None => return self.lines.fatal_error.take().map_or(Ok(None), Err),
            }
        }
    }
}

fn parse_line(line: &[u8], format: LineFormat) -> Result<KeyedDocument> {
    // This fails if the result of the call is not needed any more.
    supervision::check_cancelled()?;
    supervision::begin_json_conversion(line.len())?;
    // If the body was joined from several files, any line can begin with a byte-order mark.
    let text = str::from_utf8(strip_bom(line));
    let text = text.map_err(|_| Error::invalid("the line is not UTF-8; send the text as UTF-8"))?;
    match format {
        LineFormat::Record => parse_new_record(text).map_err(|error| match error.code() {
            Code::InvalidArgument if !is_record_line(text) => error.note(PLAIN_ADVICE),
            _ => error,
        }),
        LineFormat::Plain if text.trim_start().starts_with("[{") => {
            Err(Error::invalid(format!("found an array instead of a document; send it as {JSON}")))
        }
        LineFormat::Plain => Ok(KeyedDocument { key: None, document: Document::from_json(text)? }),
    }
}

/// Whether a line names the field `document`. Otherwise its sender probably writes plain documents.
fn is_record_line(line: &str) -> bool {
    line.contains("\"document\"")
}
