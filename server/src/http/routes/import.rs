//! Imports many records as lines of the form `{"key"?, "document"}`. The body can have any length. The connection
//! fills a few bounded chunks, and a thread for blocking work reads lines from them while the engine commits batches.
//!
//! A compressed body can grow to a thousand times its size. So a line is refused as soon as it is too long, and the
//! memory of all long lines is limited.

use std::time::Duration;

use axum::http::Method;
use blockdb::api::incoming::Skipping;
use blockdb::hosting::limits::BATCH_RECORDS_MAX;
use blockdb::hosting::supervision;
use blockdb::hosting::text::without_mark;
use blockdb::{Code, Error, Keyed, OnError, Reason, Result};
use bytes::{Buf, Bytes};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::records::read_item;
use crate::config::Limits;
use crate::http::answer::{NDJSON, OCTETS, told};
use crate::http::call::{Call, unknown_media};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{binary, named, text};
use crate::http::shared::Room;
use crate::requests::front::limits;
use crate::requests::import::{Decoded, Decoder, Import};
use crate::requests::problem::Problem;

/// Size limit of a line, which allows for the largest document as JSON.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Only longer lines count in the memory of all request bodies.
const LINE_BYTES_UNCOUNTED: usize = 1 << 20;
/// Chunks that are buffered between the connection and the thread that reads lines.
const PIECES_WAITING: usize = 8;
/// Bytes that are still read from a body after the import has failed, because many clients read the response only
/// after they have sent everything.
const IGNORED_BYTES_MAX: usize = 64 << 20;
const REPEATING: &str =
    "give each record a key, because POST …/import passes over those that are stored already";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let route = on!(
        Method::POST,
        "/import",
        "importRecords",
        "Inserts lines with the fields `key` and `document`. Passes over records that are stored already.",
        import
    );
    vec![
        with_options(route)
            // Java's native client can only send a string, and Python's generator knows only the second media type.
            .takes_as(NDJSON, text())
            .takes_as(OCTETS, binary())
            .gives(200, "The counts, and the first refused lines.", named("BulkResult"))
            .writes()
            .without_key(REPEATING)
            .fails(&[Code::DuplicateKey, Code::SchemaViolation]),
    ]
}

/// Adds the parameters of an import. They have no defaults, because generated clients would send these with single
/// records.
pub fn with_options(route: Route) -> Route {
    let on_error = json!({ "enum": ["stop", "skip"], "type": "string" });
    let batch = json!({ "type": "integer", "minimum": 1, "maximum": BATCH_RECORDS_MAX });
    route.query("on_error", on_error, "For lines: stop at a refused line, or skip it.").query(
        "batch",
        batch,
        "For lines: the number of records per commit.",
    )
}

async fn import(call: Call) -> Answer {
    if ![NDJSON, OCTETS].contains(&&*call.media()) {
        return Err(unknown_media(&call.media(), &[NDJSON]));
    }
    let mut import = options(&call)?;
    import.skipping.identical = true;
    run(call, import).await
}

/// Inserts lines that were sent to the route for one record. There, a record that is stored already is an error.
pub async fn insert_lines(call: Call) -> Answer {
    call.refuse_key(REPEATING)?;
    let import = options(&call)?;
    run(call, import).await
}

async fn run(mut call: Call, import: Import) -> Answer {
    let place = call.app.place_for_stream()?;
    let (pieces, incoming) = mpsc::channel(PIECES_WAITING);
    let lines = Lines::new(incoming, import.skipping.on_error, call.room(), limits::current());
    // If the client disconnects, the batches that have arrived are inserted all the same.
    let inserting = call.app.begin(call.app.share(), place, None, false, move |app| {
        import.run(app, lines, &mut |_, _| {}).map_err(with_advice)
    });
    let received = receive(&mut call, pieces).await;
    let result = inserting.await.map_err(|_| call.app.ended_early())?;
    match received {
        Ok(()) => told(&result?),
        Err(problem) => Err(problem.ending_bulk(result.err().and_then(|error| error.bulk_stop()))),
    }
}

/// Passes the body on to the thread that inserts.
async fn receive(call: &mut Call, pieces: mpsc::Sender<Option<Bytes>>) -> Result<(), Problem> {
    let mut chunks = call.chunks();
    let mut ignored = 0;
    loop {
        let chunk = chunks.next().await?;
        let is_last = chunk.is_none();
        let length = chunk.as_ref().map_or(0, Bytes::len);
        // Sending fails once the import has ended.
        if pieces.send(chunk).await.is_err() {
            ignored += length;
        }
        if is_last || ignored > IGNORED_BYTES_MAX {
            return Ok(());
        }
    }
}

/// Adds advice to the errors that a repeated import can cause.
fn with_advice(error: Error) -> Error {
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

fn options(call: &Call) -> Result<Import> {
    let batch = call.number("batch")?;
    if let Some(batch) = batch.filter(|batch| !(1..=BATCH_RECORDS_MAX as u64).contains(batch)) {
        return Err(Error::invalid(format!(
            "batch must be 1 to {BATCH_RECORDS_MAX}, found {batch}"
        )));
    }
    let on_error = match call.query("on_error").as_deref() {
        None | Some("stop") => OnError::Stop,
        Some("skip") => OnError::Skip,
        Some(other) => {
            return Err(Error::invalid(format!("on_error must be stop or skip, found {other:?}")));
        }
    };
    Ok(Import {
        collection: call.path("collection"),
        batch: batch.map(|batch| batch as usize),
        skipping: Skipping { on_error, identical: false },
    })
}

impl Decoder for Lines {
    fn decode(&mut self, patience: impl Fn() -> Option<Duration>) -> Result<Option<Decoded>> {
        loop {
            match self.next(&patience) {
                Some(Next::Line(Ok(line))) if without_mark(&line).trim_ascii().is_empty() => {}
                Some(Next::Line(line)) => {
                    return Ok(Some(Decoded::Item(line.and_then(|line| item(&line)))));
                }
                Some(Next::Late) => return Ok(Some(Decoded::Pause)),
                None => return self.failure.take().map_or(Ok(None), Err),
            }
        }
    }
}

fn item(line: &[u8]) -> Result<Keyed> {
    supervision::check()?;
    supervision::begin_conversion(line.len())?;
    // If the body was joined from several files, any line can begin with a byte-order mark.
    let text = str::from_utf8(without_mark(line));
    let text = text.map_err(|_| Error::invalid("the line is not UTF-8; send the text as UTF-8"))?;
    read_item(text)
}

/// Splits chunks into lines, without their newlines.
struct Lines {
    /// `None` marks the end of the body. If the channel closes without it, the body ended early.
    pieces: mpsc::Receiver<Option<Bytes>>,
    /// The unread part of the current chunk.
    piece: Bytes,
    /// The beginning of the current line, from earlier chunks.
    line: Vec<u8>,
    /// Length of that beginning, which is not kept if it is too long.
    length: usize,
    /// Why the current line is refused.
    fault: Option<Error>,
    /// Set at the end of the body, or after a fault that ends the import.
    has_ended: bool,
    /// Decides whether a line that is too long is skipped, or ends the import.
    on_error: OnError,
    /// Size limit of a line.
    bytes_max: usize,
    /// The memory of the current line.
    room: Room,
    /// The limits at the start of the request, against which `room` is checked.
    limits: Limits,
    /// Why the rest of the body was not read.
    failure: Option<Error>,
}

/// The next line of a body.
#[derive(Debug)]
enum Next {
    Line(Result<Vec<u8>>),
    /// The next chunk has not come in time.
    Late,
}

impl Lines {
    fn new(
        pieces: mpsc::Receiver<Option<Bytes>>,
        on_error: OnError,
        room: Room,
        limits: Limits,
    ) -> Self {
        Lines {
            pieces,
            piece: Bytes::new(),
            line: Vec::new(),
            length: 0,
            fault: None,
            has_ended: false,
            on_error,
            bytes_max: LINE_BYTES_MAX,
            room,
            limits,
            failure: None,
        }
    }

    /// Returns the next line, or `None` at the end. `patience` returns how long the next chunk may take. It is only
    /// called if a chunk is needed.
    fn next(&mut self, patience: impl Fn() -> Option<Duration>) -> Option<Next> {
        while !self.has_ended {
            let end = self.piece.iter().position(|byte| *byte == b'\n');
            let part = self.piece.split_to(end.unwrap_or(self.piece.len()));
            self.keep(&part);
            if let Some(fault) = self.fault.as_ref().filter(|fault| !self.skips(fault)) {
                self.failure = Some(fault.again());
                self.has_ended = true;
                return Some(Next::Line(self.take()));
            }
            if end.is_some() {
                self.piece.advance(1);
                return Some(Next::Line(self.take()));
            }
            match self.receive(patience()) {
                Err(_) => return Some(Next::Late),
                Ok(Some(Some(piece))) => self.piece = piece,
                Ok(Some(None)) => {
                    self.has_ended = true;
                    return (self.length > 0).then(|| Next::Line(self.take()));
                }
                Ok(None) => {
                    self.has_ended = true;
                    let error = Error::because(Reason::BodyIncomplete, "the body ended early");
                    self.failure = Some(error.again());
                    return Some(Next::Line(Err(error)));
                }
            }
        }
        None
    }

    /// Whether the import continues after a line with this fault. An import that skips refused lines reads to the end
    /// of a long line, but not for ever.
    fn skips(&self, fault: &Error) -> bool {
        self.on_error == OnError::Skip
            && fault.code() == Code::TooLarge
            && self.length <= 2 * self.bytes_max
    }

    /// Waits for the next message of the channel, at most for the time `patience`.
    fn receive(&mut self, patience: Option<Duration>) -> Result<Option<Option<Bytes>>, Elapsed> {
        match self.pieces.try_recv() {
            Ok(piece) => return Ok(Some(piece)),
            Err(TryRecvError::Disconnected) => return Ok(None),
            Err(TryRecvError::Empty) => supervision::rest(),
        }
        match patience {
            None => Ok(self.pieces.blocking_recv()),
            Some(patience) => {
                Handle::current().block_on(async { timeout(patience, self.pieces.recv()).await })
            }
        }
    }

    /// Adds `part` to the current line, unless the line becomes too long. Counts the length in any case.
    fn keep(&mut self, part: &[u8]) {
        self.length += part.len();
        if self.fault.is_some() {
            return;
        }
        if self.length > self.bytes_max {
            // Free the memory while the rest of the line is skipped.
            self.line = Vec::new();
            let limit = "the length of a line in bytes";
            self.fault = Some(Error::too_large(limit, self.length as u64, self.bytes_max as u64));
            return;
        }
        if self.length > LINE_BYTES_UNCOUNTED
            && let Err(fault) = self.room.take(part.len() as u64, &self.limits)
        {
            self.fault = Some(fault);
            return;
        }
        self.line.extend_from_slice(part);
    }

    /// Ends the current line.
    fn take(&mut self) -> Result<Vec<u8>> {
        if std::mem::take(&mut self.length) > LINE_BYTES_UNCOUNTED {
            self.room = self.room.another();
        }
        let line = std::mem::take(&mut self.line);
        self.fault.take().map_or(Ok(line), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::requests::sharing::{BodyForm, Shares};

    fn reader(pieces: mpsc::Receiver<Option<Bytes>>, on_error: OnError) -> Lines {
        let limits = Limits::default();
        let tenant = Shares::new(&limits).body(None, BodyForm::Decompressed);
        Lines::new(pieces, on_error, Room::new(Arc::default(), tenant), limits)
    }

    /// Reads all lines, however long the chunks take.
    fn all(lines: &mut Lines) -> impl Iterator<Item = Result<Vec<u8>>> {
        std::iter::from_fn(|| match lines.next(|| None)? {
            Next::Line(line) => Some(line),
            Next::Late => panic!("nothing limits the time"),
        })
    }

    fn lines(pieces: &[Option<&'static str>]) -> Vec<Result<String, &'static str>> {
        let (send, receive) = mpsc::channel(pieces.len().max(1));
        for piece in pieces {
            send.try_send(piece.map(|text| Bytes::from_static(text.as_bytes()))).unwrap();
        }
        drop(send);
        all(&mut reader(receive, OnError::Stop))
            .map(|line| line.map(|line| String::from_utf8(line).unwrap()).map_err(|_| "!"))
            .collect()
    }

    #[test]
    fn lines_are_the_same_however_they_are_cut() {
        let whole = ["a", "", "bc"].map(|line| Ok(line.to_owned()));
        assert_eq!(lines(&[Some("a\n\nbc"), None]), whole);
        assert_eq!(lines(&[Some("a"), Some("\n"), Some("\nb"), Some("c\n"), None]), whole);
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
        let begin: String = lengths.iter().map(|length| "x".repeat(*length) + "\n").collect();
        let sending = std::thread::spawn(move || {
            send.blocking_send(Some(begin.into())).unwrap();
            let piece = || Some(Bytes::from_static(&[b'x'; 100]));
            std::iter::from_fn(|| send.blocking_send(piece()).ok()).count() * 100
        });
        let mut lines = Lines { bytes_max: 1000, ..reader(receive, on_error) };
        let errors = all(&mut lines).filter_map(|line| Some(line.err()?.code())).collect();
        assert_eq!(lines.failure.as_ref().map(Error::code), Some(Code::TooLarge));
        drop(lines);
        (errors, sending.join().unwrap())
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
