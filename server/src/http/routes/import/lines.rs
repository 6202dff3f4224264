//! Splits the body of an import into its lines, or into the elements of its array.
//!
//! A compressed body can grow to a thousand times its size. So a line is refused as soon as it is too long, and the
//! memory of all long lines is limited.

use std::time::Duration;

use blockdb::unstable::supervision;
use blockdb::{Code, Error, OnError, Reason, Result};
use bytes::{Buf, Bytes};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::array_scanner::ArrayScanner;
use crate::requests::admission::memory::{BodyMemory, MemoryAccount};

/// Size limit of a line, which allows for the largest document as JSON.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Only longer lines count in the memory of all request bodies.
const LINE_BYTES_UNCOUNTED: usize = 1 << 20;

/// Splits chunks into lines, without their newlines.
pub struct LineReader {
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
    /// The beginning of the last line that was too long.
    pub long_line_beginning: Vec<u8>,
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
    pub fatal_error: Option<Error>,
    /// Present if the body may have arrays. Each of their elements counts as a line.
    array_scanner: Option<ArrayScanner>,
}

/// The next line of a body.
#[derive(Debug)]
pub enum NextLine {
    Line(Result<Vec<u8>>),
    /// The next chunk has not come in time.
    TimedOut,
}

impl LineReader {
    pub fn new(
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
            long_line_beginning: Vec::new(),
            has_ended: false,
            on_error,
            line_bytes_max: LINE_BYTES_MAX,
            line_memory: account.begin_body(),
            account,
            fatal_error: None,
            array_scanner: None,
        }
    }

    /// Also splits arrays into their elements if `has_arrays` is true.
    pub fn with_arrays(self, has_arrays: bool) -> Self {
        LineReader { array_scanner: has_arrays.then(ArrayScanner::default), ..self }
    }

    /// Returns the next line, or `None` at the end. `wait_max` returns how long the next chunk may take. It is only
    /// called if a chunk is needed.
    pub fn next_line(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Option<NextLine> {
        while !self.has_ended {
            let end = self.chunk.iter().position(|byte| match &mut self.array_scanner {
                Some(scanner) => scanner.is_separator(*byte),
                None => *byte == b'\n',
            });
            let part = self.chunk.split_to(end.unwrap_or(self.chunk.len()));
            self.append(&part);
            if let Some(fault) = self.line_error.as_ref().filter(|fault| !self.can_skip(fault)) {
                self.fatal_error = Some(fault.duplicate());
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
                Ok(Some(None))
                    if self.array_scanner.as_ref().is_some_and(ArrayScanner::is_in_array) =>
                {
                    // The number of documents in the rest is unknown, so it cannot be skipped like one line.
                    self.has_ended = true;
                    let error = Error::invalid(
                        "the array has no end, or a quote or bracket in it is not closed",
                    );
                    self.fatal_error = Some(error.duplicate());
                    return Some(NextLine::Line(Err(error)));
                }
                Ok(Some(None)) => {
                    self.has_ended = true;
                    return (self.line_bytes > 0).then(|| NextLine::Line(self.finish_line()));
                }
                Ok(None) => {
                    self.has_ended = true;
                    let error = Error::because(Reason::BodyIncomplete, "the body ended early");
                    self.fatal_error = Some(error.duplicate());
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
            let limit = "the length of a line in bytes";
            self.line_error =
                Some(Error::too_large(limit, self.line_bytes as u64, self.line_bytes_max as u64));
        } else if self.line_bytes > LINE_BYTES_UNCOUNTED {
            let counted_bytes = (self.line_bytes - LINE_BYTES_UNCOUNTED) as u64;
            self.line_error = self.line_memory.grow_to(counted_bytes).err();
        }
        if self.line_error.is_none() {
            return self.line.extend_from_slice(part);
        }
        // Free the memory while the rest of the line is skipped.
        let line = std::mem::take(&mut self.line);
        self.long_line_beginning =
            line.iter().chain(part).take(LINE_BYTES_UNCOUNTED).copied().collect();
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
