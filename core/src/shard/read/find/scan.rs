//! Reads a range of the ledger in order. In a long range, workers prefilter the next leaves in pieces: they drop those
//! that the query does not need, and count them. The reader gets the same leaves and the same counts as if it had read
//! alone.
//!
//! A worker stops at anything unusual: an error, a value that the filter cannot compare, or too many matches. The
//! reader reads the rest of that piece itself. So it meets errors and such values in order, and only if it gets that
//! far.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::matches::{Leaves, Wanted, between};
use super::sorted::{Cutoff, sort_key};
use crate::error::Result;
use crate::host::supervision;
use crate::ledger::{Slot, StoredLeaf};
use crate::shard::state::View;

/// A scan reads this many pieces alone before workers help, because many queries end early.
const PIECES_MIN: u64 = 4;
/// The maximum number of pieces that are prefiltered at a time.
const PIECES_MAX: u64 = 16;
/// The memory for the matches of one piece.
const KEPT_BYTES_MAX: usize = 256 << 10;
/// Tests make stripes so short that a part of one is not worth a task.
const PIECE_LEAVES_MIN: u64 = 16;

/// The next step of a scan.
pub(super) enum Scanned {
    /// A leaf that may match.
    Candidate(StoredLeaf),
    /// A record that matches.
    Match(StoredLeaf),
    /// This many leaves were skipped, because the query does not need them.
    Passed(u64),
}

/// Decides which leaves a query needs.
#[derive(Clone, Copy)]
pub(super) struct Sieve<'a> {
    pub view: &'a View,
    pub wanted: &'a Wanted,
    pub cutoff: Option<Cutoff<'a>>,
    /// Whether further threads may help. Not so if this query is itself one of several workers.
    pub is_shared: bool,
}

/// The result of a worker for one piece.
struct Sifted {
    steps: std::vec::IntoIter<Scanned>,
    /// The leaves after these steps.
    unread: Range<u64>,
}

/// Iterates over the leaves of a range, and then over those of the next one.
pub(super) struct Scan {
    reverse: bool,
    /// The leaves that the reader reads itself. They come first.
    own: Option<Leaves>,
    /// The pieces that workers have filtered. They come next.
    sifted: VecDeque<Sifted>,
    /// The leaves that no thread has started to read.
    left: Range<u64>,
    /// The number of leaves that were started, in all ranges.
    begun: u64,
}

/// The number of leaves that one task reads. This takes a few milliseconds.
pub(super) fn piece_leaves(view: &View) -> u64 {
    view.collection.columns.rows_min().max(PIECE_LEAVES_MIN)
}

/// Whether the leaves from `seq` on are on this machine. Small pieces of archived ones would need further requests.
pub(super) fn is_local(view: &View, seq: u64) -> bool {
    // If this lookup fails, reading the leaves returns the error.
    view.collection.ledger.archived_end().is_ok_and(|archived_end| archived_end <= seq)
}

/// Removes and returns up to `count` leaves from the start of `seqs`, or with `reverse` from its end.
pub(super) fn take_leaves(seqs: &mut Range<u64>, count: u64, reverse: bool) -> Range<u64> {
    let count = count.min(seqs.end.saturating_sub(seqs.start));
    if reverse {
        seqs.end -= count;
        seqs.end..seqs.end + count
    } else {
        seqs.start += count;
        seqs.start - count..seqs.start
    }
}

impl Scan {
    pub fn new(seqs: Range<u64>, reverse: bool) -> Self {
        Scan { reverse, own: None, sifted: VecDeque::new(), left: seqs, begun: 0 }
    }

    /// The leaves that were not begun, if they are read in ascending order.
    pub fn left_ascending(&self) -> Option<Range<u64>> {
        (!self.reverse).then(|| self.left.clone())
    }

    /// Continues with `seqs`, after `next` has returned `None`.
    pub fn continue_with(&mut self, seqs: Range<u64>) {
        self.left = seqs;
    }

    #[inline]
    pub fn next(&mut self, sieve: &Sieve<'_>) -> Result<Option<Scanned>> {
        loop {
            if let Some(leaf) = self.own.as_mut().and_then(Iterator::next) {
                return leaf.map(|leaf| Some(Scanned::Candidate(leaf)));
            }
            self.own = None;
            let Some(sifted) = self.sifted.front_mut() else {
                if self.left.is_empty() {
                    return Ok(None);
                }
                self.begin(sieve)?;
                continue;
            };
            match sifted.steps.next() {
                // The reader can pause for long, and must not return what was erased meanwhile.
                Some(Scanned::Match(leaf))
                    if sieve.view.collection.erasures.load().positions.contains(leaf.seq) =>
                {
                    return Ok(Some(Scanned::Passed(1)));
                }
                Some(step) => return Ok(Some(step)),
                None => {
                    self.own = Some(between(sieve.view, sifted.unread.clone(), self.reverse));
                    self.sifted.pop_front();
                }
            }
        }
    }

    /// Starts the next leaves. Workers prefilter at most as many as were read before, so a query that ends early does
    /// at most twice its work.
    fn begin(&mut self, sieve: &Sieve<'_>) -> Result<()> {
        let view = sieve.view;
        let workers = view.collection.columns.workers();
        let piece = piece_leaves(view);
        let reverse = self.reverse;
        let is_alone = !sieve.is_shared
            || workers.count() == 1
            || self.left.end - self.left.start < PIECES_MIN * piece
            || !is_local(view, self.left.start);
        let count = self.begun.clamp(PIECES_MIN * piece, PIECES_MAX * piece);
        let mut seqs =
            take_leaves(&mut self.left, if is_alone { u64::MAX } else { count }, reverse);
        let is_early = self.begun < PIECES_MIN * piece;
        self.begun += seqs.end - seqs.start;
        if is_alone || is_early || (sieve.wanted.filter.is_all() && sieve.cutoff.is_none()) {
            self.own = Some(between(view, seqs, reverse));
            return Ok(());
        }
        let mut pieces = Vec::new();
        while !seqs.is_empty() {
            pieces.push(take_leaves(&mut seqs, piece, reverse));
        }
        let workers = workers.at_most(pieces.len() / 2);
        self.sifted = workers.map_each(pieces, |seqs| sieve.sift(seqs, reverse))?.into();
        Ok(())
    }
}

impl Sieve<'_> {
    /// Filters one piece on a worker. Fails only if the query has to end.
    fn sift(&self, seqs: Range<u64>, reverse: bool) -> Result<Sifted> {
        // Use a separate tracker, because that of the query covers only the leaves that its reader has reached.
        let has_doubts = self.view.doubts.as_ref().is_some_and(|doubts| !doubts.is_raised());
        let view = self.view.clone().with_doubts(has_doubts);
        let mut unread = seqs.clone();
        let mut steps = Vec::new();
        let mut passed = 0;
        let mut kept_bytes = 0;
        for leaf in between(&view, seqs, reverse) {
            supervision::check()?;
            let Ok(leaf) = leaf else { break };
            let Ok(is_needed) = self.needs(&view, &leaf) else { break };
            if is_needed {
                kept_bytes += 2 * size_of::<Scanned>() + leaf.body_len as usize;
            }
            if kept_bytes > KEPT_BYTES_MAX || view.doubts.as_ref().is_some_and(|it| it.is_raised())
            {
                break;
            }
            unread = if reverse { unread.start..leaf.seq } else { leaf.seq + 1..unread.end };
            if is_needed {
                steps.push(Scanned::Passed(std::mem::take(&mut passed)));
                steps.push(Scanned::Match(detached(leaf)));
            } else {
                passed += 1;
            }
        }
        steps.push(Scanned::Passed(passed));
        Ok(Sifted { steps: steps.into_iter(), unread })
    }

    fn needs(&self, view: &View, leaf: &StoredLeaf) -> Result<bool> {
        if !self.wanted.accepts(view, leaf, false)? {
            return Ok(false);
        }
        let Some(cutoff) = self.cutoff else { return Ok(true) };
        Ok(cutoff.admits(&sort_key(cutoff.sort, leaf)?))
    }
}

/// Copies the bytes of a leaf, which would keep its whole frames in memory.
fn detached(mut leaf: StoredLeaf) -> StoredLeaf {
    let body = if let Slot::Live { body, .. } = &mut leaf.slot { Some(body) } else { None };
    for bytes in [body, leaf.key.as_mut(), leaf.txn.as_mut()].into_iter().flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    leaf
}
