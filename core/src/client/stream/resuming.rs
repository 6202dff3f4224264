//! Reads of many records that continue after the server has ended their stream.
//!
//! A server disconnects a client that reads nothing for `limits.idle_ms`, so that it does not keep a thread and a
//! snapshot for ever. A program that works on each record for long looks the same to it, because thousands of records
//! wait in buffers. So the client requests the rest of the same snapshot. It does so after a restart of the server
//! too.

use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;

use blockdb_proto::v1;

use crate::api::engine::Records;
use crate::api::find::FindQuery;
use crate::api::place::{LogBound, Span};
use crate::api::record::Record;
use crate::client::stream::RecordStream;
use crate::client::transport::{Repeat, Transport, calling, is_passing};
use crate::client::wire;
use crate::error::{Error, Reason, Result};
use crate::host::suspension;
use crate::shard::read::KeyRange;

/// The records that a caller has not received yet.
pub enum Remainder {
    /// The keys of a scan.
    Scan { range: KeyRange, limit: Option<u64>, as_of: LogBound },
    /// The results of a query that are not in `returned`. Without a sort, the next execution can have another order. So the
    /// client reads the whole result again, and omits what it knows.
    Find { query: FindQuery, returned: SeqSet },
    /// A range of the log.
    Changes(Span),
}

impl Remainder {
    /// All results of `query`.
    pub fn of_query(query: &FindQuery) -> Self {
        Remainder::Find { query: query.clone(), returned: SeqSet::default() }
    }

    /// Reads the records from the collection `name`.
    pub fn read(self, transport: &Arc<Transport>, name: &str) -> Result<Records> {
        let stream = self.request(transport, name)?;
        if stream.is_complete() {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(Resuming {
            transport: transport.clone(),
            name: name.to_owned(),
            remainder: self,
            stream: Some(stream),
            has_advanced: false,
        }))
    }

    fn request(&self, transport: &Arc<Transport>, name: &str) -> Result<RecordStream> {
        let to = transport.reader_of(name);
        match self {
            Remainder::Scan { range, limit, as_of } => {
                let (lower, upper) = wire::range(range);
                let request = v1::ScanRequest {
                    collection: name.to_owned(),
                    lower,
                    upper,
                    reverse: range.reverse,
                    limit: *limit,
                    transaction: None,
                    as_of: wire::place(*as_of),
                };
                RecordStream::begin(transport, Repeat::Safe, to, None, calling!(scan, request))
            }
            Remainder::Find { query, .. } => {
                let ask = calling!(find, wire::query(name, query, None)?);
                let stream = RecordStream::begin(transport, Repeat::Safe, to, query.limit, ask)?;
                stream.check_skipped(query.skip)?;
                Ok(stream.tallying(query.tally.clone(), query.limit))
            }
            Remainder::Changes(span) => {
                let request = v1::ChangesRequest {
                    collection: name.to_owned(),
                    after: wire::place(span.after),
                    until: wire::place(span.until),
                };
                RecordStream::begin(transport, Repeat::Safe, to, None, calling!(changes, request))
            }
        }
    }

    /// Removes `record` from the remainder. Returns false if it does not belong to it.
    fn take(&mut self, record: &Record) -> bool {
        match self {
            Remainder::Scan { range, limit, .. } => {
                let start = if range.reverse { &mut range.upper } else { &mut range.lower };
                *start = Bound::Excluded(record.key.as_bytes().to_vec());
                *limit = limit.map(|limit| limit.saturating_sub(1));
                true
            }
            Remainder::Find { query, returned } => {
                // Another order or an erasure can put further records within the limit.
                let is_full = query.limit.is_some_and(|limit| returned.len >= limit);
                !is_full && returned.insert(record.seq)
            }
            Remainder::Changes(span) => {
                span.after = LogBound::from(record);
                true
            }
        }
    }

    /// Lets the next request read the same state as the first one.
    fn pin(&mut self, snapshot: LogBound) {
        match self {
            Remainder::Scan { as_of, .. } => *as_of = snapshot,
            Remainder::Find { query, .. } => query.as_of = snapshot,
            Remainder::Changes(span) => span.until = snapshot,
        }
    }
}

/// A set of sequence numbers, with one bit for each number in the parts of the log that it touches.
#[derive(Default)]
pub struct SeqSet {
    /// The bits of 64 consecutive numbers, by the first number divided by 64.
    words: HashMap<u64, u64>,
    len: u64,
}

impl SeqSet {
    /// Adds `seq`, and returns whether it is new.
    fn insert(&mut self, seq: u64) -> bool {
        let word = self.words.entry(seq / 64).or_default();
        let bit = 1 << (seq % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        self.len += u64::from(is_new);
        is_new
    }
}

/// Iterates over the records of one or more streams.
struct Resuming {
    transport: Arc<Transport>,
    name: String,
    remainder: Remainder,
    /// `None` after an error.
    stream: Option<RecordStream>,
    /// Whether the current stream has returned a new record. Otherwise the next one would probably fail too.
    has_advanced: bool,
}

impl Resuming {
    /// Replaces the stream that has ended with `error`. Returns this error if another stream cannot help.
    fn resume(&mut self, error: Error) -> Result<()> {
        let ended = self.stream.take();
        let can_pass = is_passing(&error) && error.reason() != Some(Reason::ArchiveUnavailable);
        let Some(ended) = ended.filter(|_| can_pass && self.has_advanced) else {
            return Err(error);
        };
        self.remainder.pin(ended.snapshot()?.ok_or(error)?);
        // The caller may have taken records in this call, so it must not run again because of a wait.
        let stream = suspension::blocking(|| self.remainder.request(&self.transport, &self.name))?;
        self.stream = Some(stream);
        self.has_advanced = false;
        Ok(())
    }
}

impl Iterator for Resuming {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.stream.as_mut()?.next()? {
                Ok(record) if self.remainder.take(&record) => {
                    self.has_advanced = true;
                    return Some(Ok(record));
                }
                Ok(_) => {}
                Err(error) => {
                    if let Err(error) = self.resume(error) {
                        return Some(Err(error));
                    }
                }
            }
        }
    }
}
