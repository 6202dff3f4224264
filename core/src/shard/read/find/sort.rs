//! Sorting matches when no index provides the order. Only sort keys and sequence numbers are kept in memory, at most
//! as many as the query's limit, and within `SORT_BYTES_MAX`. The records are read again when they are returned.

use std::collections::BinaryHeap;

use super::column_scan::{ColumnReads, MatchChunk};
use super::leaf_record::read_record;
use super::matches::MatchIter;
use super::{BATCH_RECORDS_MAX, ReadCounts, TypeMismatchTracker};
use crate::collection::added_defaults::AddedDefault;
use crate::error::{Error, Result};
use crate::host::memory::MemoryReservation;
use crate::ledger::{LedgerBodySlot, LedgerReader, StoredLeaf};
use crate::limits::SORT_BYTES_MAX;
use crate::query::Sort;
use crate::query::column::{RowIndex, Stripe};
use crate::shard::read::leaf_batch::LeafBatch;
use crate::shard::state::CollectionView;

/// Estimated memory of a sort entry in addition to its key.
const SORT_ENTRY_BYTES: u64 = 48;

/// Encodes the position of a record in the order of `sort`, so that comparing the bytes compares the positions.
pub(super) fn sort_key(
    sort: &Sort,
    defaults: &[AddedDefault],
    leaf: &StoredLeaf,
) -> Result<Vec<u8>> {
    if !matches!(leaf.body_slot, LedgerBodySlot::Live { .. }) {
        return Err(Error::invalid("the cursor's record was erased; repeat without a cursor"));
    }
    read_record(&leaf.as_borrowed(), defaults, |record| sort.sort_key(record))
}

/// Passes the sort fields of a record to `tracker`, if it needs another sample.
pub(super) fn sample_sort_field_mismatches(
    tracker: &TypeMismatchTracker,
    sort: &Sort,
    leaf: &StoredLeaf,
) -> Result<()> {
    match &leaf.body_slot {
        LedgerBodySlot::Live { .. } if tracker.claim_sample(sort) => {
            read_record(&leaf.as_borrowed(), &[], |record| tracker.sample_sort_fields(sort, record))
        }
        _ => Ok(()),
    }
}

/// Returns the sequence numbers of the matches in the order of `sort`, at most `limit` of them. Fails with `too_large`
/// if the sort keys need more than `SORT_BYTES_MAX`.
fn sort_seqs(
    matches: &mut MatchIter,
    view: &CollectionView,
    sort: &Sort,
    limit: Option<u64>,
    after_key: Option<&[u8]>,
) -> Result<Vec<u64>> {
    let tracker = view.mismatch_tracker.as_deref();
    let max_results =
        limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let mut top_k = TopK { max_results, after_key, ..TopK::default() };
    matches.set_sort_bound(sort, None);
    loop {
        // The first matches are examined, also if the result does not need them.
        let last_key =
            top_k.cutoff_key().filter(|_| !tracker.is_some_and(|it| it.needs_samples(sort)));
        let cutoff = last_key.map(|last_key| SortCutoff {
            sort,
            max_results,
            after_key,
            cutoff_key: last_key,
        });
        let Some(chunk) = matches.next_admitted_by(cutoff)? else { break };
        match chunk {
            MatchChunk::Leaf(leaf) => {
                tracker
                    .map(|tracker| sample_sort_field_mismatches(tracker, sort, &leaf))
                    .transpose()?;
                top_k.add(sort_key(sort, view.added_defaults(), &leaf)?, leaf.seq)?;
            }
            MatchChunk::Rows(stripe, mut rows) => {
                matches.requeue_as_records(
                    &stripe,
                    &stripe.take_array_rows(&sort.targets(), &mut rows),
                );
                if let Some(tracker) = tracker {
                    let mut sampled_rows = rows.iter().take_while(|_| tracker.claim_sample(sort));
                    sampled_rows.try_for_each(|row| {
                        tracker.sample_sort_fields(sort, &stripe.row_as_record(*row))
                    })?;
                }
                sort.prune_rows(&stripe, &mut rows, max_results, (after_key, top_k.cutoff_key()))?;
                for row in rows {
                    top_k.add(sort.sort_key(&stripe.row_as_record(row))?, stripe.seq(row))?;
                }
                top_k
                    .cutoff_key()
                    .into_iter()
                    .for_each(|last_key| matches.set_sort_bound(sort, Some(last_key)));
            }
        }
    }
    Ok(top_k.heap.into_sorted_vec().into_iter().map(|(_, seq)| seq).collect())
}

/// The sort keys that can still be among the first `max_results` ones. Workers use it to drop other matches early.
#[derive(Clone, Copy)]
pub(super) struct SortCutoff<'a> {
    pub sort: &'a Sort,
    max_results: usize,
    after_key: Option<&'a [u8]>,
    cutoff_key: &'a [u8],
}

impl SortCutoff<'_> {
    /// Whether a match with this sort key may be needed.
    pub fn admits(&self, key: &[u8]) -> bool {
        key < self.cutoff_key && self.after_key.is_none_or(|after| key > after)
    }

    /// Removes rows that are not needed. Those with arrays stay, because only their records have the sort keys.
    pub fn prune_rows(&self, stripe: &Stripe, rows: &mut Vec<RowIndex>) -> Result<()> {
        let mut array_rows = stripe.take_array_rows(&self.sort.targets(), rows);
        self.sort.prune_rows(
            stripe,
            rows,
            self.max_results,
            (self.after_key, Some(self.cutoff_key)),
        )?;
        rows.append(&mut array_rows);
        rows.sort_unstable();
        Ok(())
    }
}

/// The first `max_results` sort keys after `after_key`, each with its sequence number.
#[derive(Default)]
struct TopK<'a> {
    max_results: usize,
    after_key: Option<&'a [u8]>,
    heap: BinaryHeap<(Vec<u8>, u64)>,
    used_bytes: u64,
    memory: MemoryReservation,
}

impl TopK<'_> {
    /// The key before which further ones must be. `None` while there are too few.
    fn cutoff_key(&self) -> Option<&[u8]> {
        self.heap.peek().filter(|_| self.heap.len() >= self.max_results).map(|(key, _)| &key[..])
    }

    fn add(&mut self, key: Vec<u8>, seq: u64) -> Result<()> {
        if self.after_key.is_some_and(|after| &key[..] <= after) {
            return Ok(());
        }
        if self.heap.len() >= self.max_results {
            if self.cutoff_key().is_none_or(|last| last <= &key[..]) {
                return Ok(());
            }
            if let Some((last, _)) = self.heap.pop() {
                self.used_bytes -= last.len() as u64 + SORT_ENTRY_BYTES;
            }
        }
        self.used_bytes += key.len() as u64 + SORT_ENTRY_BYTES;
        if self.used_bytes > SORT_BYTES_MAX {
            let error =
                Error::too_large("the memory of a sort in bytes", self.used_bytes, SORT_BYTES_MAX);
            return Err(error.note("use a limit, or an index that has the order of the sort"));
        }
        self.memory.grow_to(self.used_bytes)?;
        self.heap.push((key, seq));
        Ok(())
    }
}

/// Iterates over records in an order that was computed before.
pub(super) struct SortedRecords {
    view: CollectionView,
    reader: LedgerReader,
    seqs: std::vec::IntoIter<u64>,
    batch: LeafBatch,
    pub read_counts: ReadCounts,
    pub column_reads: ColumnReads,
}

impl SortedRecords {
    /// Sorts those of `matches` that come after `after_key`, at most `limit` of them.
    pub fn new(
        view: &CollectionView,
        mut matches: MatchIter,
        sort: &Sort,
        limit: Option<u64>,
        after_key: Option<&[u8]>,
    ) -> Result<Self> {
        let seqs = sort_seqs(&mut matches, view, sort, limit, after_key)?;
        Ok(SortedRecords {
            view: view.clone(),
            reader: view.collection.ledger.reader(),
            seqs: seqs.into_iter(),
            batch: LeafBatch::default(),
            read_counts: matches.read_counts,
            column_reads: matches.column_reads(),
        })
    }

    /// Returns the next record.
    pub fn next(&mut self) -> Result<Option<StoredLeaf>> {
        let mut read = |seq| {
            let leaf = self.view.collection.read_leaf_with(&mut self.reader, seq)?;
            // Records may have been erased since they were sorted.
            Ok(Some(leaf).filter(|leaf| !leaf.is_erased()))
        };
        loop {
            if let Some(leaf) = self.batch.next(&mut read)? {
                return Ok(Some(leaf));
            }
            self.view.check_not_dropped()?;
            let seqs: Vec<u64> = self.seqs.by_ref().take(BATCH_RECORDS_MAX).collect();
            if seqs.is_empty() {
                return Ok(None);
            }
            self.batch = LeafBatch::new(&seqs, &mut read)?;
        }
    }
}
