//! Sorting matches when no index provides the order. Only sort keys and sequence numbers are kept in memory, at most
//! as many as the query's limit, and within `SORT_BYTES_MAX`. The records are read again when they are returned.

use std::collections::{BinaryHeap, VecDeque};

use super::matches::{Matches, encoded};
use super::sweep::{ColumnReads, Part};
use super::{BATCH_MAX, Doubts, Reads};
use crate::document::Document;
use crate::error::{Error, Result};
use crate::host::supervision::LargeMemory;
use crate::ledger::{LedgerReader, Slot, StoredLeaf};
use crate::limits::SORT_BYTES_MAX;
use crate::query::Sort;
use crate::query::column::{Row, Stripe};
use crate::shard::state::View;

/// Estimated memory of a sort entry in addition to its key.
const SORT_ENTRY_BYTES: u64 = 48;

/// Encodes the position of a record in the order of `sort`, so that comparing the bytes compares the positions.
pub(super) fn sort_key(sort: &Sort, leaf: &StoredLeaf) -> Result<Vec<u8>> {
    let body = match &leaf.slot {
        Slot::Live { body, .. } => body.clone(),
        _ => return Err(Error::invalid("the cursor's record was erased; repeat without a cursor")),
    };
    let document = Document::from_trusted(body);
    sort.key_of(&encoded(leaf, &document)?)
}

/// Passes the sort fields of a record to `tracker`, if it needs another sample.
pub(super) fn examine(doubts: &Doubts, sort: &Sort, leaf: &StoredLeaf) -> Result<()> {
    match &leaf.slot {
        Slot::Live { body, .. } if doubts.examines(sort) => {
            doubts.examine(sort, &encoded(leaf, &Document::from_trusted(body.clone()))?)
        }
        _ => Ok(()),
    }
}

/// Returns the sequence numbers of the matches in the order of `sort`, at most `limit` of them. Fails with `too_large`
/// if the sort keys need more than `SORT_BYTES_MAX`.
fn sort_seqs(
    matches: &mut Matches,
    doubts: Option<&Doubts>,
    sort: &Sort,
    limit: Option<u64>,
    after_key: Option<&[u8]>,
) -> Result<Vec<u64>> {
    let count = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let mut first = First { count, after_key, ..First::default() };
    matches.note_sort(sort, None);
    loop {
        // The first matches are examined, also if the result does not need them.
        let last = first.last_key().filter(|_| !doubts.is_some_and(|it| it.is_examining(sort)));
        let cutoff = last.map(|last| Cutoff { sort, count, after: after_key, last });
        let Some(part) = matches.next_within(cutoff)? else { break };
        match part {
            Part::Leaf(leaf) => {
                doubts.map(|doubts| examine(doubts, sort, &leaf)).transpose()?;
                first.add(sort_key(sort, &leaf)?, leaf.seq)?;
            }
            Part::Rows(stripe, mut rows) => {
                matches.read_records(&stripe, &stripe.take_arrays(&sort.targets(), &mut rows));
                if let Some(doubts) = doubts {
                    let mut examined = rows.iter().take_while(|_| doubts.examines(sort));
                    examined.try_for_each(|row| doubts.examine(sort, &stripe.source(*row)))?;
                }
                sort.narrow(&stripe, &mut rows, count, (after_key, first.last_key()))?;
                for row in rows {
                    first.add(sort.key_of(&stripe.source(row))?, stripe.seq(row))?;
                }
                first.last_key().into_iter().for_each(|last| matches.note_sort(sort, Some(last)));
            }
        }
    }
    Ok(first.kept.into_sorted_vec().into_iter().map(|(_, seq)| seq).collect())
}

/// The sort keys that can still be among the first `count` ones. Workers use it to drop other matches early.
#[derive(Clone, Copy)]
pub(super) struct Cutoff<'a> {
    pub sort: &'a Sort,
    count: usize,
    after: Option<&'a [u8]>,
    last: &'a [u8],
}

impl Cutoff<'_> {
    /// Whether a match with this sort key may be needed.
    pub fn admits(&self, key: &[u8]) -> bool {
        key < self.last && self.after.is_none_or(|after| key > after)
    }

    /// Removes rows that are not needed. Those with arrays stay, because only their records have the sort keys.
    pub fn narrow(&self, stripe: &Stripe, rows: &mut Vec<Row>) -> Result<()> {
        let mut arrays = stripe.take_arrays(&self.sort.targets(), rows);
        self.sort.narrow(stripe, rows, self.count, (self.after, Some(self.last)))?;
        rows.append(&mut arrays);
        rows.sort_unstable();
        Ok(())
    }
}

/// The first `count` sort keys after `after_key`, each with its sequence number.
#[derive(Default)]
struct First<'a> {
    count: usize,
    after_key: Option<&'a [u8]>,
    kept: BinaryHeap<(Vec<u8>, u64)>,
    bytes: u64,
    memory: LargeMemory,
}

impl First<'_> {
    /// The key before which further ones must be. `None` while there are too few.
    fn last_key(&self) -> Option<&[u8]> {
        self.kept.peek().filter(|_| self.kept.len() >= self.count).map(|(key, _)| &key[..])
    }

    fn add(&mut self, key: Vec<u8>, seq: u64) -> Result<()> {
        if self.after_key.is_some_and(|after| &key[..] <= after) {
            return Ok(());
        }
        if self.kept.len() >= self.count {
            if self.last_key().is_none_or(|last| last <= &key[..]) {
                return Ok(());
            }
            if let Some((last, _)) = self.kept.pop() {
                self.bytes -= last.len() as u64 + SORT_ENTRY_BYTES;
            }
        }
        self.bytes += key.len() as u64 + SORT_ENTRY_BYTES;
        if self.bytes > SORT_BYTES_MAX {
            let error =
                Error::too_large("the memory of a sort in bytes", self.bytes, SORT_BYTES_MAX);
            return Err(error.note("use a limit, or an index that has the order of the sort"));
        }
        self.memory.grow_to(self.bytes)?;
        self.kept.push((key, seq));
        Ok(())
    }
}

/// Iterates over records in an order that was computed before.
pub(super) struct Sorted {
    view: View,
    reader: LedgerReader,
    seqs: std::vec::IntoIter<u64>,
    ready: VecDeque<StoredLeaf>,
    pub reads: Reads,
    pub column_reads: ColumnReads,
}

impl Sorted {
    /// Sorts those of `matches` that come after `after_key`, at most `limit` of them.
    pub fn new(
        view: &View,
        mut matches: Matches,
        sort: &Sort,
        limit: Option<u64>,
        after_key: Option<&[u8]>,
    ) -> Result<Self> {
        let seqs = sort_seqs(&mut matches, view.doubts.as_deref(), sort, limit, after_key)?;
        Ok(Sorted {
            view: view.clone(),
            reader: view.collection.ledger.reader(),
            seqs: seqs.into_iter(),
            ready: VecDeque::new(),
            reads: matches.reads,
            column_reads: matches.column_reads(),
        })
    }

    /// Returns the next record.
    pub fn next(&mut self) -> Result<Option<StoredLeaf>> {
        if self.ready.is_empty() {
            self.view.check_live()?;
        }
        while self.ready.is_empty() && !self.seqs.as_slice().is_empty() {
            let seqs: Vec<u64> = self.seqs.by_ref().take(BATCH_MAX).collect();
            // Records may have been erased since they were sorted.
            let is_kept = |leaf: &StoredLeaf| Ok(!leaf.is_erased());
            let leaves = self.view.collection.read_batch(&mut self.reader, &seqs, is_kept)?;
            self.ready.extend(leaves);
        }
        Ok(self.ready.pop_front())
    }
}
