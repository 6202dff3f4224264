//! Reads the changes of a collection past damaged records, and reports each of them.

use std::collections::VecDeque;

use blockdb::{Code, Collection, Error, LogBound, LogPosition, Record, Records, Result};

use crate::advice::{AFTER, SKIP_DAMAGED};
use crate::observer::Messages;

/// Leaves that are read one by one after an error, until the damaged one is found. A server sends several records at
/// once, so an error may come before the last readable record.
const SINGLE_MAX: usize = 10_000;

/// The changes of a collection without its damaged records.
pub struct Salvage<'a> {
    collection: &'a Collection,
    until: LogBound,
    records: Records,
    /// Records that were read one by one.
    single: VecDeque<Record>,
    /// The last sequence number that was read or reported.
    last: Option<u64>,
    messages: &'a Messages,
    /// Number of damaged records so far.
    pub lost: u64,
}

impl<'a> Salvage<'a> {
    /// Reads the changes after `after`, which must contain a sequence number.
    pub fn new(
        collection: &'a Collection,
        after: LogBound,
        until: LogBound,
        messages: &'a Messages,
    ) -> Result<Self> {
        let last = match after {
            LogBound::Open => None,
            LogBound::Place(LogPosition::Seq(seq)) | LogBound::Record { seq, .. } => Some(seq),
            _ => {
                let detail = format!("{SKIP_DAMAGED} needs a sequence number in {AFTER}");
                return Err(Error::invalid(detail));
            }
        };
        let records = collection.changes(after, until)?;
        let single = VecDeque::new();
        Ok(Salvage { collection, until, records, single, last, messages, lost: 0 })
    }

    /// Continues after the first leaf that cannot be read.
    fn pass_damage(&mut self) -> Result<()> {
        for _ in 0..SINGLE_MAX {
            let seq = self.last.map_or(0, |last| last + 1);
            let one = self
                .collection
                .changes(self.last.map(LogPosition::Seq), Some(LogPosition::Seq(seq)));
            let one = one.and_then(|records| records.collect::<Result<Vec<_>>>());
            self.last = Some(seq);
            match one {
                Ok(records) => self.single.extend(records),
                Err(error) if error.code() == Code::Corrupt => {
                    self.lost += 1;
                    self.messages.note(&format!("record {seq} is damaged: {error}"));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        self.records = self.collection.changes(self.last.map(LogPosition::Seq), self.until)?;
        Ok(())
    }
}

impl Iterator for Salvage<'_> {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.single.pop_front() {
                return Some(Ok(record));
            }
            match self.records.next() {
                Some(Err(error)) if error.code() == Code::Corrupt => {
                    if let Err(error) = self.pass_damage() {
                        return Some(Err(error));
                    }
                }
                Some(Ok(record)) => {
                    self.last = Some(record.seq);
                    return Some(Ok(record));
                }
                end => return end,
            }
        }
    }
}
