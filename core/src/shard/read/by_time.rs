//! Times in a collection's log: finding a position by time, and the time of the last change. Commit times never
//! decrease with the sequence number, so a binary search over the leaves gives the exact result and needs no
//! additional index.

use std::ops::Range;

use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::proof::LeafKind;
use crate::proof::answer::{LogFacts, MapCommitment};
use crate::shard::state::CollectionView;

impl CollectionView {
    /// Returns the sequence number of the first leaf at or after `time_us`, in microseconds since the epoch. Returns
    /// the end of the view if there is none. Reads about log2(leaves) leaves.
    pub fn seq_at_time(&self, time_us: i64) -> Result<u64> {
        let mut reader = self.collection.ledger.reader();
        let candidate_seqs = self.seqs_around(time_us)?;
        let (mut low, mut high) =
            (candidate_seqs.start.min(self.end_seq), candidate_seqs.end.min(self.end_seq));
        while low < high {
            let middle = low + (high - low) / 2;
            // The header of a block that is not in the ledger yet cannot be read. Use the leaf before it instead. The
            // header is not older than that leaf, and two headers are never adjacent.
            let leaf = match self.collection.try_read_with(&mut reader, middle)? {
                Some(leaf) => leaf,
                None => self.collection.read_leaf_without_body(middle.saturating_sub(1))?,
            };
            if leaf.time_us < time_us { low = middle + 1 } else { high = middle }
        }
        Ok(low)
    }

    /// Like [`CollectionView::seq_at_time`], but without the archive. Among archived leaves, it returns the first one of the chunk.
    pub fn approximate_seq_at(&self, time_us: i64) -> Result<u64> {
        match self.seqs_around(time_us)? {
            candidate_seqs if candidate_seqs.end == u64::MAX => self.seq_at_time(time_us),
            candidate_seqs => Ok(candidate_seqs.start.min(self.end_seq)),
        }
    }

    /// The positions among which the first leaf at or after `time_us` is, as far as the metadata of the ledger shows
    /// them. The range ends at `u64::MAX` if the metadata gives no upper bound.
    pub(super) fn seqs_around(&self, time_us: i64) -> Result<Range<u64>> {
        // The search may not need a damaged segment.
        Ok(none_if_corrupt(self.collection.ledger.seqs_around_time(time_us))?
            .unwrap_or(0..u64::MAX))
    }

    /// Returns the first end at or after `end_seq` that does not divide a transaction or a batch. Their records have
    /// the same commit time, and no block ends between them. Records of one commit time become visible together.
    pub fn end_of_commit(&self, end_seq: u64) -> Result<u64> {
        let Some(last_seq) = end_seq.checked_sub(1).filter(|_| end_seq < self.end_seq) else {
            return Ok(end_seq);
        };
        let record_time = |seq: u64| -> Result<Option<i64>> {
            let leaf = self.collection.try_read_leaf_without_body(seq)?;
            Ok(leaf.filter(|leaf| leaf.kind == LeafKind::Record).map(|leaf| leaf.time_us))
        };
        match (record_time(last_seq)?, record_time(end_seq)?) {
            (Some(last_us), Some(next_us)) if last_us == next_us => {
                self.seq_at_time(last_us.saturating_add(1))
            }
            _ => Ok(end_seq),
        }
    }

    /// Returns when a record or a change of settings was last written, in microseconds since the epoch. `None` if
    /// nothing was written since the collection was created. Map commitments and their metadata are not changes.
    /// Reads no documents of records.
    pub fn last_changed_us(&self) -> Result<Option<i64>> {
        for seq in (0..self.end_seq).rev() {
            let leaf = self.collection.try_read_leaf_without_body(seq)?;
            // The header of a block that is not in the ledger yet cannot be read.
            let Some(leaf) = leaf else { continue };
            match leaf.kind {
                LeafKind::BlockHeader | LeafKind::Incarnation => {}
                LeafKind::Settings if self.is_map_commitment(seq)? => {}
                LeafKind::Genesis => return Ok(None),
                LeafKind::Record | LeafKind::Erasure | LeafKind::Settings => {
                    return Ok(Some(leaf.time_us));
                }
            }
        }
        Ok(None)
    }

    fn is_map_commitment(&self, seq: u64) -> Result<bool> {
        let leaf = self.collection.read(seq)?;
        let is_commitment_body = |body| {
            MapCommitment::is_marked_in_leaf(leaf.kind, &body)
                || LogFacts::is_marked_in_leaf(leaf.kind, &body)
        };
        Ok(leaf.body().is_some_and(is_commitment_body))
    }
}
