//! Reads leaves from the newest to the oldest, and converts a range of commit times to sequence numbers.

use super::leaf_batch::LeafBatch;
use crate::error::Result;
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::query::plan::LedgerRange;
use crate::shard::state::CollectionView;

/// Number of leaves that are read together.
const CHUNK_LEAVES: u64 = 256;

/// An iterator over a range of leaves, in descending order.
pub struct ReverseLeaves {
    view: CollectionView,
    reader: LedgerReader,
    from_seq: u64,
    end_seq: u64,
    batch: LeafBatch,
}

impl ReverseLeaves {
    /// Iterates over the leaves `from_seq..end_seq`.
    pub fn new(view: &CollectionView, from_seq: u64, end_seq: u64) -> Self {
        let reader = view.collection.ledger.reader();
        ReverseLeaves { view: view.clone(), reader, from_seq, end_seq, batch: LeafBatch::default() }
    }

    fn try_next(&mut self) -> Result<Option<StoredLeaf>> {
        // The result is `None` for the header of a block that is not in the ledger yet.
        let mut read = |seq| self.view.collection.try_read_with(&mut self.reader, seq);
        loop {
            let leaf = self.batch.next(&mut read)?;
            if leaf.is_some() || self.from_seq >= self.end_seq {
                return Ok(leaf);
            }
            let first = self.end_seq.saturating_sub(CHUNK_LEAVES).max(self.from_seq);
            let seqs: Vec<u64> = (first..self.end_seq).rev().collect();
            self.batch = LeafBatch::new(&seqs, &mut read)?;
            self.end_seq = first;
        }
    }
}

impl Iterator for ReverseLeaves {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.try_next();
        if step.is_err() {
            self.end_seq = self.from_seq;
            self.batch = LeafBatch::default();
        }
        step.transpose()
    }
}

impl CollectionView {
    /// Returns the first sequence number of a range of the ledger, and the one after its last.
    pub(in crate::shard) fn seq_range(&self, range: &LedgerRange) -> Result<(u64, u64)> {
        let mut from_seq = range.after_seq.map_or(0, |seq| seq.saturating_add(1));
        let mut end_seq = range.until_seq.map_or(u64::MAX, |seq| seq.saturating_add(1));
        end_seq = end_seq.min(self.end_seq);
        if let Some(after_us) = range.after_us {
            from_seq = from_seq.max(self.seq_at_time(after_us.saturating_add(1))?);
        }
        if let Some(until_us) = range.until_us {
            end_seq = end_seq.min(self.seq_at_time(until_us.saturating_add(1))?);
        }
        Ok((from_seq, end_seq.max(from_seq)))
    }

    /// Returns the time of the leaf at `seq`. If this leaf is a block header that is not written yet, returns the time
    /// of the leaf before it.
    pub fn time_at(&self, seq: u64) -> Result<i64> {
        let mut reader = self.collection.ledger.reader();
        for seq in (0..=seq).rev() {
            if let Some(leaf) = self.collection.try_read_with(&mut reader, seq)? {
                return Ok(leaf.time_us);
            }
        }
        Ok(i64::MIN)
    }
}
