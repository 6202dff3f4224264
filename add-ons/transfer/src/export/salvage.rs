//! Reads the changes of a collection past damaged records, and reports each of them.

use std::collections::VecDeque;

use blockdb::{Code, Collection, Error, LogBound, LogPosition, Record, Records, Result};

use crate::observer::MessageSink;
use crate::option_names::{AFTER, SKIP_DAMAGED};

/// Leaves that are read one by one after an error, until the damaged one is found. A server sends several records at
/// once, so an error may come before the last readable record.
const SINGLE_READS_MAX: usize = 10_000;

/// The changes of a collection without its damaged records.
pub struct SalvageReader<'a> {
    collection: &'a Collection,
    until: LogBound,
    records: Records,
    /// Records that were read one by one.
    buffered_records: VecDeque<Record>,
    /// The last sequence number that was read or reported.
    last_seq: Option<u64>,
    messages: &'a MessageSink,
    /// Number of damaged records so far.
    pub damaged_count: u64,
}

impl<'a> SalvageReader<'a> {
    /// Reads the changes after `after`, which must contain a sequence number.
    pub fn new(
        collection: &'a Collection,
        after: LogBound,
        until: LogBound,
        messages: &'a MessageSink,
    ) -> Result<Self> {
        let last_seq = match after {
            LogBound::Open => None,
            LogBound::Place(LogPosition::Seq(seq)) | LogBound::Record { seq, .. } => Some(seq),
            _ => {
                let detail = format!("{SKIP_DAMAGED} needs a sequence number in {AFTER}");
                return Err(Error::invalid(detail));
            }
        };
        let records = collection.revisions(after, until)?;
        let buffered_records = VecDeque::new();
        Ok(SalvageReader {
            collection,
            until,
            records,
            buffered_records,
            last_seq,
            messages,
            damaged_count: 0,
        })
    }

    /// Continues after the first leaf that cannot be read.
    fn skip_damaged_leaf(&mut self) -> Result<()> {
        for _ in 0..SINGLE_READS_MAX {
            let seq = self.last_seq.map_or(0, |last| last + 1);
            let leaf_records = self
                .collection
                .revisions(self.last_seq.map(LogPosition::Seq), Some(LogPosition::Seq(seq)));
            let leaf_records = leaf_records.and_then(|records| records.collect::<Result<Vec<_>>>());
            self.last_seq = Some(seq);
            match leaf_records {
                Ok(records) => self.buffered_records.extend(records),
                Err(error) if error.code() == Code::Corrupt => {
                    self.damaged_count += 1;
                    self.messages.note(&format!("record {seq} is damaged: {error}"));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        self.records =
            self.collection.revisions(self.last_seq.map(LogPosition::Seq), self.until)?;
        Ok(())
    }
}

impl Iterator for SalvageReader<'_> {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.buffered_records.pop_front() {
                return Some(Ok(record));
            }
            match self.records.next() {
                Some(Err(error)) if error.code() == Code::Corrupt => {
                    if let Err(error) = self.skip_damaged_leaf() {
                        return Some(Err(error));
                    }
                }
                Some(Ok(record)) => {
                    self.last_seq = Some(record.seq);
                    return Some(Ok(record));
                }
                end_or_error => return end_or_error,
            }
        }
    }
}
