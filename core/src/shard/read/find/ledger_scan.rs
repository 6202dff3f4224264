//! Reads a range of the ledger in order. In a long range, workers prefilter the next leaves in chunks: they
//! drop those that the query does not need, and count them. The reader gets the same leaves and the same
//! counts as if it had read alone.
//!
//! Most leaves are only borrowed from their frames: those that the query does not need, and the matches that a count
//! or an aggregation consumes at once.
//!
//! A worker stops at anything unusual: an error, a value that the filter cannot compare, or too many matches.
//! The reader reads the rest of that chunk itself. So it meets errors and such values in order, and only if
//! it gets that far.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::leaf_record::read_record;
use super::residual_filter::ResidualFilter;
use super::sort::SortCutoff;
use super::superseded_revisions::SupersededSet;
use crate::error::Result;
use crate::host::supervision;
use crate::ledger::{BorrowedLeaf, LedgerBodySlot, StoredLeaf};
use crate::shard::read::ViewLeaves;
use crate::shard::read::backward::ReverseLeaves;
use crate::shard::state::CollectionView;

/// A scan reads this many chunks alone before workers help, because many queries end early.
const SEQUENTIAL_CHUNKS_MIN: u64 = 4;
/// The maximum number of chunks that are prefiltered at a time.
const PREFILTER_CHUNKS_MAX: u64 = 16;
/// The memory for the matches of one chunk.
const CHUNK_MATCH_BYTES_MAX: usize = 256 << 10;
/// Tests make stripes so short that a part of one is not worth a task.
const CHUNK_LEAVES_MIN: u64 = 16;

/// Takes a match, so that the scan need not return it.
pub(super) type MatchConsumer<'a> = &'a mut dyn FnMut(&BorrowedLeaf<'_>) -> Result<()>;

/// The next step of a scan.
pub(super) enum ScanStep {
    /// A leaf that may match.
    Candidate(StoredLeaf),
    /// A record that matches.
    Match(StoredLeaf),
    /// This many leaves were skipped, because the query does not need them or has consumed them.
    Skipped(u64),
}

/// Decides which leaves a query needs.
#[derive(Clone, Copy)]
pub(super) struct ScanFilter<'a> {
    pub view: &'a CollectionView,
    pub residual: &'a ResidualFilter,
    pub sort_cutoff: Option<SortCutoff<'a>>,
    /// Whether further threads may help. Not so if this query is itself one of several workers.
    pub may_parallelize: bool,
    /// Whether the filter or the wanted values need more than the metadata of a record.
    pub needs_documents: bool,
}

/// The leaves of a range, in one of the two directions.
enum RangeLeaves {
    Ascending(Box<ViewLeaves>),
    Descending(Box<ReverseLeaves>),
}

impl RangeLeaves {
    fn new(view: &CollectionView, seqs: Range<u64>, is_reverse: bool) -> Self {
        if is_reverse {
            RangeLeaves::Descending(Box::new(ReverseLeaves::new(view, seqs.start, seqs.end)))
        } else {
            RangeLeaves::Ascending(Box::new(view.leaves_from(seqs.start).ending_at(seqs.end)))
        }
    }

    fn next(&mut self) -> Option<Result<StoredLeaf>> {
        match self {
            RangeLeaves::Ascending(leaves) => leaves.next(),
            RangeLeaves::Descending(leaves) => leaves.next(),
        }
    }
}

/// The result of a worker for one chunk.
struct FilteredChunk {
    steps: std::vec::IntoIter<ScanStep>,
    /// The leaves after these steps.
    unread: Range<u64>,
}

/// Iterates over the leaves of a range, and then over those of the next one.
pub(super) struct LedgerScan {
    is_reverse: bool,
    /// The leaves that the reader reads itself. They come first.
    unfiltered_leaves: Option<RangeLeaves>,
    /// Whether the last step has skipped leaves, so that the next one of `unfiltered_leaves` must be returned.
    has_skipped: bool,
    /// The chunks that workers have filtered. They come next.
    prefiltered: VecDeque<FilteredChunk>,
    /// The leaves that no thread has started to read.
    remaining: Range<u64>,
    /// The number of leaves that were started, in all ranges.
    started_leaves: u64,
}

/// The number of leaves that one task reads. This takes a few milliseconds.
pub(super) fn leaves_per_chunk(view: &CollectionView) -> u64 {
    view.collection.columns.min_leaves_for_columns().max(CHUNK_LEAVES_MIN)
}

/// Whether the leaves from `seq` on are on this machine. Small pieces of archived ones would need further requests.
pub(super) fn is_stored_locally(view: &CollectionView, seq: u64) -> bool {
    // If this lookup fails, reading the leaves returns the error.
    view.collection.ledger.archived_end_seq().is_ok_and(|archived_end| archived_end <= seq)
}

/// Removes and returns up to `count` leaves from the start of `seqs`, or with `is_reverse` from its end.
pub(super) fn take_leaves(seqs: &mut Range<u64>, count: u64, is_reverse: bool) -> Range<u64> {
    let count = count.min(seqs.end.saturating_sub(seqs.start));
    if is_reverse {
        seqs.end -= count;
        seqs.end..seqs.end + count
    } else {
        seqs.start += count;
        seqs.start - count..seqs.start
    }
}

impl LedgerScan {
    pub fn new(seqs: Range<u64>, is_reverse: bool) -> Self {
        LedgerScan {
            is_reverse,
            unfiltered_leaves: None,
            has_skipped: false,
            prefiltered: VecDeque::new(),
            remaining: seqs,
            started_leaves: 0,
        }
    }

    /// The leaves that were not begun, if they are read in ascending order.
    pub fn remaining_ascending(&self) -> Option<Range<u64>> {
        (!self.is_reverse).then(|| self.remaining.clone())
    }

    /// Continues with `seqs`, after `next` has returned `None`.
    pub fn continue_with(&mut self, seqs: Range<u64>) {
        self.remaining = seqs;
    }

    #[inline]
    pub fn next(
        &mut self,
        scan_filter: &ScanFilter<'_>,
        consume: &mut Option<MatchConsumer<'_>>,
    ) -> Result<Option<ScanStep>> {
        loop {
            if let Some(leaves) = &mut self.unfiltered_leaves {
                if !std::mem::take(&mut self.has_skipped) {
                    let count = scan_filter.skip_unneeded(scan_filter.view, leaves, consume)?;
                    if count > 0 {
                        self.has_skipped = true;
                        return Ok(Some(ScanStep::Skipped(count)));
                    }
                }
                if let Some(leaf) = leaves.next() {
                    return leaf.map(|leaf| Some(ScanStep::Candidate(leaf)));
                }
            }
            self.unfiltered_leaves = None;
            let Some(chunk) = self.prefiltered.front_mut() else {
                if self.remaining.is_empty() {
                    return Ok(None);
                }
                self.start_next_range(scan_filter)?;
                continue;
            };
            match chunk.steps.next() {
                // The reader can pause for long, and must not return what was erased meanwhile.
                Some(ScanStep::Match(leaf))
                    if scan_filter.view.collection.erasures.load().positions.contains(leaf.seq) =>
                {
                    return Ok(Some(ScanStep::Skipped(1)));
                }
                Some(step) => return Ok(Some(step)),
                None => {
                    self.unfiltered_leaves = Some(RangeLeaves::new(
                        scan_filter.view,
                        chunk.unread.clone(),
                        self.is_reverse,
                    ));
                    self.prefiltered.pop_front();
                }
            }
        }
    }

    /// Starts the next leaves. Workers prefilter at most as many as were read before, so a query that ends early does
    /// at most twice its work.
    fn start_next_range(&mut self, scan_filter: &ScanFilter<'_>) -> Result<()> {
        let view = scan_filter.view;
        let workers = view.collection.columns.workers();
        let chunk_len = leaves_per_chunk(view);
        let is_reverse = self.is_reverse;
        let count_max = view.jump_over_removed(&mut self.remaining, is_reverse);
        let is_sequential = !scan_filter.may_parallelize
            || workers.count() == 1
            || count_max < SEQUENTIAL_CHUNKS_MIN * chunk_len
            || !is_stored_locally(view, self.remaining.start);
        let count = self
            .started_leaves
            .clamp(SEQUENTIAL_CHUNKS_MIN * chunk_len, PREFILTER_CHUNKS_MAX * chunk_len);
        let mut seqs = take_leaves(
            &mut self.remaining,
            if is_sequential { count_max } else { count.min(count_max) },
            is_reverse,
        );
        let is_early = self.started_leaves < SEQUENTIAL_CHUNKS_MIN * chunk_len;
        self.started_leaves += seqs.end - seqs.start;
        if is_sequential || is_early || scan_filter.needs_all_records() {
            self.unfiltered_leaves = Some(RangeLeaves::new(view, seqs, is_reverse));
            return Ok(());
        }
        let mut chunks = Vec::new();
        while !seqs.is_empty() {
            chunks.push(take_leaves(&mut seqs, chunk_len, is_reverse));
        }
        let workers = workers.at_most(chunks.len() / 2);
        self.prefiltered =
            workers.map_owned(chunks, |seqs| scan_filter.prefilter(seqs, is_reverse))?.into();
        Ok(())
    }
}

impl ScanFilter<'_> {
    /// Filters one chunk on a worker. Fails only if the query has to end.
    fn prefilter(&self, seqs: Range<u64>, is_reverse: bool) -> Result<FilteredChunk> {
        // Use a separate tracker, because that of the query covers only the leaves that its reader has reached.
        let tracks_mismatches =
            self.view.mismatch_tracker.as_ref().is_some_and(|tracker| !tracker.has_mismatch());
        let view = self.view.clone().with_mismatch_tracking(tracks_mismatches);
        let mut unread = seqs.clone();
        let mut steps = Vec::new();
        let mut skipped_count = 0;
        let mut match_bytes = 0;
        let has_mismatch = || view.mismatch_tracker.as_ref().is_some_and(|it| it.has_mismatch());
        let mut leaves = RangeLeaves::new(&view, seqs, is_reverse);
        loop {
            supervision::check_cancelled()?;
            let Ok(count) = self.skip_unneeded(&view, &mut leaves, &mut None) else { break };
            if has_mismatch() {
                break;
            }
            unread.start += count;
            skipped_count += count;
            let Some(Ok(leaf)) = leaves.next() else { break };
            let Ok(is_needed) = self.needs_leaf(&view, &leaf.as_borrowed(), None) else { break };
            if is_needed {
                match_bytes += 2 * size_of::<ScanStep>() + leaf.body_len as usize;
            }
            if match_bytes > CHUNK_MATCH_BYTES_MAX || has_mismatch() {
                break;
            }
            unread = if is_reverse { unread.start..leaf.seq } else { leaf.seq + 1..unread.end };
            if is_needed {
                steps.push(ScanStep::Skipped(std::mem::take(&mut skipped_count)));
                steps.push(ScanStep::Match(detach_from_frames(leaf)));
            } else {
                skipped_count += 1;
            }
        }
        steps.push(ScanStep::Skipped(skipped_count));
        Ok(FilteredChunk { steps: steps.into_iter(), unread })
    }

    /// Skips the next leaves while the query does not need them, or `consume` takes them. Returns their number. It can
    /// stop at any leaf, and so at most saves work.
    fn skip_unneeded(
        &self,
        view: &CollectionView,
        leaves: &mut RangeLeaves,
        consume: &mut Option<MatchConsumer<'_>>,
    ) -> Result<u64> {
        let RangeLeaves::Ascending(leaves) = leaves else { return Ok(0) };
        if self.needs_all_records() && consume.is_none() {
            return Ok(0);
        }
        let superseded = match &self.residual.superseded {
            Some(superseded) => superseded.for_scan(view)?,
            None => None,
        };
        // Only the frame of a document shows that it is erased.
        let erasures = view.collection.erasures.load_full();
        leaves.skip_borrowed(self.needs_documents, |leaf| {
            supervision::check_cancelled()?;
            let is_erased = !self.needs_documents && erasures.contains(leaf.seq);
            if is_erased || !self.needs_leaf(view, leaf, superseded.as_deref())? {
                return Ok(true);
            }
            consume.as_mut().map_or(Ok(false), |consume| consume(leaf).map(|()| true))
        })
    }

    fn needs_all_records(&self) -> bool {
        self.residual.filter.matches_everything() && self.sort_cutoff.is_none()
    }

    #[inline]
    fn needs_leaf(
        &self,
        view: &CollectionView,
        leaf: &BorrowedLeaf<'_>,
        superseded: Option<&SupersededSet>,
    ) -> Result<bool> {
        if !self.residual.accepts(view, leaf, superseded)? {
            return Ok(false);
        }
        let Some(cutoff) = self.sort_cutoff else { return Ok(true) };
        let key = read_record(leaf, view.added_defaults(), |record| cutoff.sort.sort_key(record))?;
        Ok(cutoff.admits(&key))
    }
}

/// Copies the bytes of a leaf, which would keep its whole frames in memory.
fn detach_from_frames(mut leaf: StoredLeaf) -> StoredLeaf {
    let body =
        if let LedgerBodySlot::Live { body, .. } = &mut leaf.body_slot { Some(body) } else { None };
    for bytes in [body, leaf.key.as_mut(), leaf.txn.as_mut()].into_iter().flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    leaf
}
