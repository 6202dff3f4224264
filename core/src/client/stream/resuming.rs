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
use crate::api::position::{LogBound, LogSpan};
use crate::api::record::Record;
use crate::client::stream::RecordStream;
use crate::client::transport::{ClientTransport, RetryPolicy, grpc_call_fn, is_transient};
use crate::client::wire;
use crate::error::{Error, Reason, Result};
use crate::host::suspension;
use crate::shard::read::KeyRange;

/// The records that a caller has not received yet.
pub enum RemainingRead {
    /// The keys of a scan.
    Scan { range: KeyRange, limit: Option<u64>, as_of: LogBound },
    /// The results of a query that are not in `returned_seqs`. Without a sort, the next execution can have another order. So the
    /// client reads the whole result again, and omits what it knows.
    Find { query: FindQuery, returned_seqs: SeqSet },
    /// A range of the log.
    Changes(LogSpan),
}

impl RemainingRead {
    /// All results of `query`.
    pub fn for_query(query: &FindQuery) -> Self {
        RemainingRead::Find { query: query.clone(), returned_seqs: SeqSet::default() }
    }

    /// Reads the records from the collection `collection`.
    pub fn read(self, transport: &Arc<ClientTransport>, collection: &str) -> Result<Records> {
        let stream = self.open_stream(transport, collection)?;
        if stream.is_complete() {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(ResumingStream {
            transport: transport.clone(),
            collection: collection.to_owned(),
            remainder: self,
            stream: Some(stream),
            has_advanced: false,
        }))
    }

    fn open_stream(
        &self,
        transport: &Arc<ClientTransport>,
        collection: &str,
    ) -> Result<RecordStream> {
        let destination = transport.read_destination(collection);
        match self {
            RemainingRead::Scan { range, limit, as_of } => {
                let (lower, upper) = wire::encode_key_range(range);
                let request = v1::ScanRequest {
                    collection: collection.to_owned(),
                    lower,
                    upper,
                    reverse: range.reverse,
                    limit: *limit,
                    transaction: None,
                    as_of: wire::encode_log_bound(*as_of),
                };
                RecordStream::begin(
                    transport,
                    RetryPolicy::Idempotent,
                    destination,
                    None,
                    grpc_call_fn!(scan, request),
                )
            }
            RemainingRead::Find { query, .. } => {
                let send = grpc_call_fn!(find, wire::query(collection, query, None)?);
                let stream = RecordStream::begin(
                    transport,
                    RetryPolicy::Idempotent,
                    destination,
                    query.limit,
                    send,
                )?;
                Ok(stream.with_warnings(query.warnings.clone(), query.limit))
            }
            RemainingRead::Changes(span) => {
                let request = v1::ChangesRequest {
                    collection: collection.to_owned(),
                    after: wire::encode_log_bound(span.after),
                    until: wire::encode_log_bound(span.until),
                };
                RecordStream::begin(
                    transport,
                    RetryPolicy::Idempotent,
                    destination,
                    None,
                    grpc_call_fn!(changes, request),
                )
            }
        }
    }

    /// Removes `record` from the remainder. Returns false if it does not belong to it.
    fn take_record(&mut self, record: &Record) -> bool {
        match self {
            RemainingRead::Scan { range, limit, .. } => {
                let start = if range.reverse { &mut range.upper } else { &mut range.lower };
                *start = Bound::Excluded(record.key.as_bytes().to_vec());
                *limit = limit.map(|limit| limit.saturating_sub(1));
                true
            }
            RemainingRead::Find { query, returned_seqs } => {
                // Another order or an erasure can put further records within the limit.
                let is_full = query.limit.is_some_and(|limit| returned_seqs.len >= limit);
                !is_full && returned_seqs.insert(record.seq)
            }
            RemainingRead::Changes(span) => {
                span.after = LogBound::from(record);
                true
            }
        }
    }

    /// Lets the next request read the same state as the first one.
    fn pin_snapshot(&mut self, snapshot: LogBound) {
        match self {
            RemainingRead::Scan { as_of, .. } => *as_of = snapshot,
            RemainingRead::Find { query, .. } => query.as_of = snapshot,
            RemainingRead::Changes(span) => span.until = snapshot,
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
struct ResumingStream {
    transport: Arc<ClientTransport>,
    collection: String,
    remainder: RemainingRead,
    /// `None` after an error.
    stream: Option<RecordStream>,
    /// Whether the current stream has returned a new record. Otherwise the next one would probably fail too.
    has_advanced: bool,
}

impl ResumingStream {
    /// Replaces the stream that has ended with `error`. Returns this error if another stream cannot help.
    fn resume(&mut self, error: Error) -> Result<()> {
        let failed_stream = self.stream.take();
        let is_retryable =
            is_transient(&error) && error.reason() != Some(Reason::ArchiveUnavailable);
        let Some(failed_stream) = failed_stream.filter(|_| is_retryable && self.has_advanced)
        else {
            return Err(error);
        };
        self.remainder.pin_snapshot(failed_stream.snapshot()?.ok_or(error)?);
        // The caller may have taken records in this call, so it must not run again because of a wait.
        let stream = suspension::run_blocking(|| {
            self.remainder.open_stream(&self.transport, &self.collection)
        })?;
        self.stream = Some(stream);
        self.has_advanced = false;
        Ok(())
    }
}

impl Iterator for ResumingStream {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.stream.as_mut()?.next()? {
                Ok(record) if self.remainder.take_record(&record) => {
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
