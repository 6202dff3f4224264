//! Imports many records as lines of the form `{"key"?, "document"}`. The body can have any length. The connection
//! fills a few bounded chunks, and a thread for blocking work reads lines from them while the engine commits batches.
//!
//! A compressed body can grow to a thousand times its size. So a line is refused as soon as it is too long, and the
//! memory of all long lines is limited.

use std::time::Duration;

use axum::http::Method;
use blockdb::api::bulk_input::SkipPolicy;
use blockdb::hosting::limits::BATCH_RECORDS_MAX;
use blockdb::hosting::supervision;
use blockdb::hosting::text::strip_bom;
use blockdb::{Code, Error, Keyed, OnError, Reason, Result};
use bytes::{Buf, Bytes};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::records::parse_new_record;
use crate::http::call::{HttpCall, media_type_error};
use crate::http::response::{NDJSON, OCTET_STREAM, serialize_response};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{binary_schema, schema_ref, text_schema};
use crate::requests::admission::memory::{BodyMemory, MemoryAccount, MemoryUse};
use crate::requests::import::{ImportDecoder, ImportElement, ImportRequest};
use crate::requests::problem::HttpProblem;

/// Size limit of a line, which allows for the largest document as JSON.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Only longer lines count in the memory of all request bodies.
const LINE_BYTES_UNCOUNTED: usize = 1 << 20;
/// Chunks that are buffered between the connection and the thread that reads lines.
const BUFFERED_CHUNKS: usize = 8;
/// Bytes that are still read from a body after the import has failed, because many clients read the response only
/// after they have sent everything.
const DRAINED_BYTES_MAX: usize = 64 << 20;
const RETRY_ADVICE: &str =
    "give each record a key, because POST …/import passes over those that are stored already";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let route = collection_route!(
        Method::POST,
        "/import",
        "importRecords",
        "Inserts lines with the fields `key` and `document`. Passes over records that are stored already.",
        import
    );
    vec![
        with_import_params(route)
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

/// Adds the parameters of an import. They have no defaults, because generated clients would send these with single
/// records.
pub fn with_import_params(route: Route) -> Route {
    let on_error = json!({ "enum": ["stop", "skip"], "type": "string" });
    let batch = json!({ "type": "integer", "minimum": 1, "maximum": BATCH_RECORDS_MAX });
    route
        .with_query_param("on_error", on_error, "For lines: stop at a refused line, or skip it.")
        .with_query_param("batch", batch, "For lines: the number of records per commit.")
}

async fn import(call: HttpCall) -> HttpResult {
    if ![NDJSON, OCTET_STREAM].contains(&&*call.media_type()) {
        return Err(media_type_error(&call.media_type(), &[NDJSON]));
    }
    let mut import = parse_import_request(&call)?;
    import.skip_policy.should_skip_identical = true;
    run_import(call, import).await
}

/// Inserts lines that were sent to the route for one record. There, a record that is stored already is an error.
pub async fn insert_lines(call: HttpCall) -> HttpResult {
    call.refuse_idempotency_key(RETRY_ADVICE)?;
    let import = parse_import_request(&call)?;
    run_import(call, import).await
}

async fn run_import(mut call: HttpCall, import: ImportRequest) -> HttpResult {
    let permit = call.app.admit_stream(MemoryUse::Import).await?;
    let (chunk_sender, chunk_receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let lines = LineReader::new(
        chunk_receiver,
        import.skip_policy.on_error,
        call.app.caller_permits().memory().clone(),
    );
    // If the client disconnects, the batches that have arrived are inserted all the same.
    let task = call.app.spawn_call(call.app.caller_permits(), permit, None, false, move |app| {
        import.run(app, lines, &mut |_, _| {}).map_err(add_retry_advice)
    });
    let forward_result = forward_body(&mut call, chunk_sender).await;
    let result = task.await.map_err(|_| call.app.count_panic_and_make_error())?;
    match forward_result {
        Ok(()) => serialize_response(&result?),
        Err(problem) => {
            // `bulk_stop` tells the client how far the import had come.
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

/// Adds advice to the errors that a repeated import can cause.
fn add_retry_advice(error: Error) -> Error {
    match error.reason() {
        Some(Reason::IdenticalDocument) => error.note(
            "POST …/import passes over such records, and on_error=skip over all refused lines",
        ),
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
        skip_policy: SkipPolicy { on_error, should_skip_identical: false },
    })
}

impl ImportDecoder for LineReader {
    fn decode(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Result<Option<ImportElement>> {
        loop {
            match self.next_line(&wait_max) {
                Some(NextLine::Line(Ok(line))) if strip_bom(&line).trim_ascii().is_empty() => {}
                Some(NextLine::Line(line)) => {
                    return Ok(Some(ImportElement::Item(
                        line.and_then(|line| parse_record_line(&line)),
                    )));
                }
                Some(NextLine::TimedOut) => return Ok(Some(ImportElement::InputIdle)),
                None => return self.fatal_error.take().map_or(Ok(None), Err),
            }
        }
    }
}

fn parse_record_line(line: &[u8]) -> Result<Keyed> {
    // This fails if the result of the call is not needed any more.
    supervision::check_cancelled()?;
    supervision::begin_json_conversion(line.len())?;
    // If the body was joined from several files, any line can begin with a byte-order mark.
    let text = str::from_utf8(strip_bom(line));
    let text = text.map_err(|_| Error::invalid("the line is not UTF-8; send the text as UTF-8"))?;
    parse_new_record(text)
}

/// Splits chunks into lines, without their newlines.
struct LineReader {
    /// `None` marks the end of the body. If the channel closes without it, the body ended early.
    chunks: mpsc::Receiver<Option<Bytes>>,
    /// The unread part of the current chunk.
    chunk: Bytes,
    /// The beginning of the current line, from earlier chunks.
    line: Vec<u8>,
    /// Length of that beginning, which is not kept if it is too long.
    line_bytes: usize,
    /// Why the current line is refused.
    line_error: Option<Error>,
    /// Set at the end of the body, or after a fault that ends the import.
    has_ended: bool,
    /// Decides whether a line that is too long is skipped, or ends the import.
    on_error: OnError,
    /// Size limit of a line.
    line_bytes_max: usize,
    /// The memory of the current line.
    line_memory: BodyMemory,
    /// Reserves the memory of each long line.
    account: MemoryAccount,
    /// Why the rest of the body was not read.
    fatal_error: Option<Error>,
}

/// The next line of a body.
#[derive(Debug)]
enum NextLine {
    Line(Result<Vec<u8>>),
    /// The next chunk has not come in time.
    TimedOut,
}

impl LineReader {
    fn new(
        chunks: mpsc::Receiver<Option<Bytes>>,
        on_error: OnError,
        account: MemoryAccount,
    ) -> Self {
        LineReader {
            chunks,
            chunk: Bytes::new(),
            line: Vec::new(),
            line_bytes: 0,
            line_error: None,
            has_ended: false,
            on_error,
            line_bytes_max: LINE_BYTES_MAX,
            line_memory: account.begin_body(),
            account,
            fatal_error: None,
        }
    }

    /// Returns the next line, or `None` at the end. `wait_max` returns how long the next chunk may take. It is only
    /// called if a chunk is needed.
    fn next_line(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Option<NextLine> {
        while !self.has_ended {
            let end = self.chunk.iter().position(|byte| *byte == b'\n');
            let part = self.chunk.split_to(end.unwrap_or(self.chunk.len()));
            self.append(&part);
            if let Some(fault) = self.line_error.as_ref().filter(|fault| !self.can_skip(fault)) {
                // `again` clones the error.
                self.fatal_error = Some(fault.again());
                self.has_ended = true;
                return Some(NextLine::Line(self.finish_line()));
            }
            if end.is_some() {
                self.chunk.advance(1);
                return Some(NextLine::Line(self.finish_line()));
            }
            match self.receive(wait_max()) {
                Err(_) => return Some(NextLine::TimedOut),
                Ok(Some(Some(chunk))) => self.chunk = chunk,
                Ok(Some(None)) => {
                    self.has_ended = true;
                    return (self.line_bytes > 0).then(|| NextLine::Line(self.finish_line()));
                }
                Ok(None) => {
                    self.has_ended = true;
                    let error = Error::because(Reason::BodyIncomplete, "the body ended early");
                    self.fatal_error = Some(error.again());
                    return Some(NextLine::Line(Err(error)));
                }
            }
        }
        None
    }

    /// Whether the import continues after a line with this fault. An import that skips refused lines reads to the end
    /// of a long line, but not for ever.
    fn can_skip(&self, fault: &Error) -> bool {
        self.on_error == OnError::Skip
            && fault.code() == Code::TooLarge
            && self.line_bytes <= 2 * self.line_bytes_max
    }

    /// Waits for the next message of the channel, at most for the time `wait_max`.
    fn receive(&mut self, wait_max: Option<Duration>) -> Result<Option<Option<Bytes>>, Elapsed> {
        match self.chunks.try_recv() {
            Ok(chunk) => return Ok(Some(chunk)),
            Err(TryRecvError::Disconnected) => return Ok(None),
            Err(TryRecvError::Empty) => supervision::release_cpu_permit(),
        }
        match wait_max {
            None => Ok(self.chunks.blocking_recv()),
            Some(wait_max) => {
                Handle::current().block_on(async { timeout(wait_max, self.chunks.recv()).await })
            }
        }
    }

    /// Adds `part` to the current line, unless the line becomes too long. Counts the length in any case.
    fn append(&mut self, part: &[u8]) {
        self.line_bytes += part.len();
        if self.line_error.is_some() {
            return;
        }
        if self.line_bytes > self.line_bytes_max {
            // Free the memory while the rest of the line is skipped.
            self.line = Vec::new();
            let limit = "the length of a line in bytes";
            self.line_error =
                Some(Error::too_large(limit, self.line_bytes as u64, self.line_bytes_max as u64));
            return;
        }
        if self.line_bytes > LINE_BYTES_UNCOUNTED
            && let Err(fault) =
                self.line_memory.grow_to((self.line_bytes - LINE_BYTES_UNCOUNTED) as u64)
        {
            self.line_error = Some(fault);
            return;
        }
        self.line.extend_from_slice(part);
    }

    /// Ends the current line.
    fn finish_line(&mut self) -> Result<Vec<u8>> {
        if std::mem::take(&mut self.line_bytes) > LINE_BYTES_UNCOUNTED {
            self.line_memory = self.account.begin_body();
        }
        let line = std::mem::take(&mut self.line);
        self.line_error.take().map_or(Ok(line), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Limits;
    use crate::requests::admission::memory::MemoryBudget;

    fn reader(chunks: mpsc::Receiver<Option<Bytes>>, on_error: OnError) -> LineReader {
        LineReader::new(chunks, on_error, MemoryBudget::new(&Limits::default(), 0).account(None))
    }

    /// Reads all lines, however long the chunks take.
    fn read_all(lines: &mut LineReader) -> impl Iterator<Item = Result<Vec<u8>>> {
        std::iter::from_fn(|| match lines.next_line(|| None)? {
            NextLine::Line(line) => Some(line),
            NextLine::TimedOut => panic!("nothing limits the time"),
        })
    }

    fn lines(chunks: &[Option<&'static str>]) -> Vec<Result<String, &'static str>> {
        let (send, receive) = mpsc::channel(chunks.len().max(1));
        for chunk in chunks {
            send.try_send(chunk.map(|text| Bytes::from_static(text.as_bytes()))).unwrap();
        }
        drop(send);
        read_all(&mut reader(receive, OnError::Stop))
            .map(|line| line.map(|line| String::from_utf8(line).unwrap()).map_err(|_| "!"))
            .collect()
    }

    #[test]
    fn lines_are_the_same_however_they_are_cut() {
        let expected = ["a", "", "bc"].map(|line| Ok(line.to_owned()));
        assert_eq!(lines(&[Some("a\n\nbc"), None]), expected);
        assert_eq!(lines(&[Some("a"), Some("\n"), Some("\nb"), Some("c\n"), None]), expected);
        assert_eq!(lines(&[None]), []);
    }

    #[test]
    fn a_body_that_breaks_off_ends_in_an_error() {
        assert_eq!(lines(&[Some("a\nb")]), [Ok("a".to_owned()), Err("!")]);
    }

    /// Sends lines of these lengths, and then one without an end. Returns the errors, and how many bytes were read
    /// after the beginning of the last line.
    fn read_to_a_line_without_end(on_error: OnError, lengths: &[usize]) -> (Vec<Code>, usize) {
        let (send, receive) = mpsc::channel(1);
        let leading_lines: String =
            lengths.iter().map(|length| "x".repeat(*length) + "\n").collect();
        let sender_thread = std::thread::spawn(move || {
            send.blocking_send(Some(leading_lines.into())).unwrap();
            let chunk = || Some(Bytes::from_static(&[b'x'; 100]));
            std::iter::from_fn(|| send.blocking_send(chunk()).ok()).count() * 100
        });
        let mut lines = LineReader { line_bytes_max: 1000, ..reader(receive, on_error) };
        let errors = read_all(&mut lines).filter_map(|line| Some(line.err()?.code())).collect();
        assert_eq!(lines.fatal_error.as_ref().map(Error::code), Some(Code::TooLarge));
        drop(lines);
        (errors, sender_thread.join().unwrap())
    }

    #[test]
    fn a_line_without_an_end_is_read_to_the_limit_and_not_further() {
        let (errors, bytes) = read_to_a_line_without_end(OnError::Stop, &[1000]);
        assert_eq!(errors, [Code::TooLarge]);
        assert!((1000..1500).contains(&bytes), "{bytes}");
        // Lines that end soon after the limit are skipped.
        let (errors, bytes) = read_to_a_line_without_end(OnError::Skip, &[1500, 3, 1001]);
        assert_eq!(errors, [Code::TooLarge; 3]);
        assert!((2000..2500).contains(&bytes), "{bytes}");
    }
}
