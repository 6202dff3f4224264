//! Imports many records as lines of the form `{"key"?, "document"}`. The body can have any length. The connection fills
//! a few bounded pieces, and a thread for blocking work reads lines from them while the engine commits batches.
//!
//! A line that cannot be read is passed to the engine as an item that the engine refuses. So the rule for refused items
//! also decides what happens to the batch of this line.
//!
//! A compressed body can grow to a thousand times its size. So a line is refused as soon as it is too long, and the memory
//! of all long lines is limited.
//!
//! If the next line comes late, the lines before it are committed, although their batch is not full.

use std::sync::Arc;
use std::time::Duration;

use blockdb::api::incoming::{Incoming, Pauses};
use blockdb::document::validate_key;
use blockdb::hosting::limits::BATCH_RECORDS_MAX;
use blockdb::hosting::supervision;
use blockdb::hosting::system::RealClock;
use blockdb::hosting::text::without_mark;
use blockdb::{
    BulkError, BulkResult, BulkStop, Code, Error, InsertMany, Keyed, OnError, Reason, Result, doc,
};
use bytes::{Buf, Bytes};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::records::read_item;
use crate::app::App;
use crate::config::Limits;
use crate::http::answer::told;
use crate::http::call::Call;
use crate::http::route::Answer;
use crate::http::shared::Room;
use crate::requests::front::limits;

/// Size limit of a line, which allows for the largest document as JSON.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Only longer lines count in the memory of all request bodies.
const LINE_BYTES_UNCOUNTED: usize = 1 << 20;
/// Pieces that are buffered between the connection and the thread that reads lines.
const PIECES_WAITING: usize = 8;
/// Bytes that are still read from a body after the import has failed, because many clients read the response only after
/// they have sent everything.
const IGNORED_BYTES_MAX: usize = 64 << 20;
/// Unreadable lines whose error is kept. The engine reports only the number of the others.
const FAULTS_MAX: usize = 100;

/// The schema of `on_error`. It has no default, because generated clients would send it with single records, too.
pub fn on_error() -> Value {
    json!({ "enum": ["stop", "skip"], "type": "string" })
}

/// The schema of `batch`, without a default for the same reason.
pub fn batch() -> Value {
    json!({ "type": "integer", "minimum": 1, "maximum": BATCH_RECORDS_MAX })
}

/// Inserts the lines of the body.
pub async fn run(mut call: Call) -> Answer {
    if call.request_id()?.is_some() {
        let detail = "an import cannot have an Idempotency-Key; give each record a key, so that a \
                      repeated import changes nothing";
        return Err(Error::invalid(detail).into());
    }
    let (name, options) = (call.path("collection"), options(&call)?);
    let chosen = call.query("batch").map(|_| options.batch);
    let place = call.app.place_for_stream()?;
    let (pieces, incoming) = mpsc::channel(PIECES_WAITING);
    let lines = Lines::new(incoming, options.on_error, call.room(), limits::current());
    // If the client disconnects, the batches that have arrived are inserted all the same.
    let inserting = call.app.begin(call.app.share(), place, None, false, move |app| {
        insert(app, &name, options, Items::new(lines, chosen))
    });
    // Pass the body on to the thread that inserts.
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
            break;
        }
    }
    let lost = |_| Error::new(Code::Internal, "the import ended early; see the log");
    told(&inserting.await.map_err(lost)??)
}

fn options(call: &Call) -> Result<InsertMany> {
    let mut options = InsertMany::default();
    if let Some(batch) = call.number("batch")? {
        if batch == 0 || batch > BATCH_RECORDS_MAX as u64 {
            let detail = format!("batch must be 1 to {BATCH_RECORDS_MAX}, found {batch}");
            return Err(Error::invalid(detail));
        }
        options.batch = batch as usize;
    }
    options.on_error = match call.query("on_error").as_deref() {
        None | Some("stop") => OnError::Stop,
        Some("skip") => OnError::Skip,
        Some(other) => {
            return Err(Error::invalid(format!("on_error must be stop or skip, found {other:?}")));
        }
    };
    Ok(options)
}

fn insert(app: &App, name: &str, options: InsertMany, mut items: Items) -> Result<BulkResult> {
    let collection = app.db.collection(name);
    let result = collection.insert_incoming(&mut items, options, &mut |_, _| {});
    let faults = items.faults;
    match result {
        Ok(mut result) => {
            if let Some(failure) = items.lines.failure {
                return Err(failure.ending_bulk(BulkStop { item: None, inserted: result.inserted }));
            }
            for refused in &mut result.errors {
                if let Some((_, fault)) = faults.iter().find(|(index, _)| *index == refused.index) {
                    *refused = BulkError::new(refused.index, fault);
                }
            }
            let (counted, right) = (Code::InvalidArgument.as_str(), Code::TooLarge.as_str());
            result.change_cause(counted, right, items.too_large);
            Ok(result)
        }
        // Batches are committed in order, so no later unreadable line can have ended the call.
        Err(error) => match (error.bulk_stop(), faults.into_iter().next()) {
            (Some(stop), Some((index, fault))) if stop.item == Some(index) => {
                Err(fault.ending_bulk(stop))
            }
            _ => Err(error),
        },
    }
}

/// Reads items from the pieces of a body. If the body ends early, the last item is one that the engine refuses.
struct Items {
    lines: Lines,
    pauses: Pauses,
    /// Number of items so far.
    count: u64,
    /// The errors of the first unreadable lines, each with the index of its item.
    faults: Vec<(u64, Error)>,
    /// Number of lines that are unreadable because they exceed a limit.
    too_large: u64,
}

impl Items {
    /// `batch` is the batch size, if the client has chosen one.
    fn new(lines: Lines, batch: Option<usize>) -> Self {
        let pauses = Pauses::new(Arc::new(RealClock::new()), batch);
        Items { lines, pauses, count: 0, faults: Vec::new(), too_large: 0 }
    }
}

impl Iterator for Items {
    type Item = Incoming;

    fn next(&mut self) -> Option<Incoming> {
        let item = loop {
            match self.lines.next(|| self.pauses.patience())? {
                Next::Line(Ok(line)) if without_mark(&line).trim_ascii().is_empty() => {}
                Next::Line(line) => break line.and_then(|line| item(&line)),
                Next::Late => {
                    self.pauses.note_pause();
                    return Some(Incoming::Pause);
                }
            }
        };
        self.pauses.note_item();
        let index = self.count;
        self.count += 1;
        Some(Incoming::Item(item.unwrap_or_else(|fault| {
            self.too_large += u64::from(fault.code() == Code::TooLarge);
            if self.faults.len() < FAULTS_MAX {
                self.faults.push((index, fault));
            }
            Keyed { key: Some(String::new()), document: doc! {} }
        })))
    }
}

fn item(line: &[u8]) -> Result<Keyed> {
    supervision::check()?;
    supervision::begin_conversion(line.len())?;
    // If the body was joined from several files, any line can begin with a byte-order mark.
    let text = str::from_utf8(without_mark(line));
    let text = text.map_err(|_| Error::invalid("the line is not UTF-8; send the text as UTF-8"))?;
    let item = read_item(text)?;
    // The key is checked here, so that the engine reports an empty key only for unreadable lines.
    item.key.as_deref().map_or(Ok(()), validate_key)?;
    Ok(item)
}

/// Splits pieces into lines, without their newlines.
struct Lines {
    /// `None` marks the end of the body. If the channel closes without it, the body ended early.
    pieces: mpsc::Receiver<Option<Bytes>>,
    /// The unread part of the current piece.
    piece: Bytes,
    /// The beginning of the current line, from earlier pieces.
    line: Vec<u8>,
    /// Length of that beginning, which is not kept if it is too long.
    length: usize,
    /// Why the current line is refused.
    fault: Option<Error>,
    has_ended: bool,
    on_error: OnError,
    /// Size limit of a line.
    bytes_max: usize,
    /// The memory of the current line.
    room: Room,
    limits: Limits,
    /// Why the rest of the body was not read.
    failure: Option<Error>,
}

/// The next line of a body.
#[derive(Debug)]
enum Next {
    Line(Result<Vec<u8>>),
    /// The next piece has not come in time.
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

    /// Returns the next line, or `None` at the end. `patience` returns how long the next piece may take. It is only
    /// called if a piece is needed.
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
                    return Some(Next::Line(Err(Error::because(
                        Reason::BodyIncomplete,
                        "the body ended early",
                    ))));
                }
            }
        }
        None
    }

    /// Whether the import continues after a line with this fault. An import that skips refused lines reads to the end of
    /// a long line, but not for ever.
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

    /// Reads all lines, however long the pieces take.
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

    /// Sends lines of these lengths, and then one without an end. Returns the errors, and how many bytes were read after
    /// the beginning of the last line.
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
