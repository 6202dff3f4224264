//! The records that a view hides, because a later revision replaces them. Each revision names the one before it, so a
//! pass over one column finds them all, without a lookup of keys.

use std::ops::Range;

use crate::error::Result;
use crate::host::supervision::{self, MemoryReservation};
use crate::proof::LeafKind;
use crate::shard::columns::{ColumnFileMap, REPLACED_DISTANCE_COLUMN, field_id};
use crate::shard::state::CollectionView;

/// One bit for each leaf of a range.
pub(super) struct SupersededSet {
    /// The range that was examined. Bit 0 belongs to its first leaf.
    seqs: Range<u64>,
    /// Empty while no bit is set.
    bits: Vec<u64>,
    /// Reserves the memory of `bits` until the set is dropped.
    _memory: MemoryReservation,
    /// The leaves that were read, because no column has them.
    pub scanned_leaf_count: u64,
}

impl SupersededSet {
    /// Finds the replaced records among `seqs`.
    pub fn find(view: &CollectionView, files: &ColumnFileMap, seqs: Range<u64>) -> Result<Self> {
        let mut memory = MemoryReservation::default();
        memory.grow_to((seqs.end - seqs.start) / 8)?;
        let stripe_rows = view.collection.columns.stripe_rows();
        let stripes =
            (seqs.start / stripe_rows * stripe_rows..view.end_seq).step_by(stripe_rows as usize);
        let mut superseded =
            SupersededSet { seqs, bits: Vec::new(), _memory: memory, scanned_leaf_count: 0 };
        for first_seq in stripes {
            supervision::check_cancelled_now()?;
            let mut next_seq = first_seq;
            let end_seq = view.end_seq.min(first_seq + stripe_rows);
            if let Some(file) = files.get(&(field_id(REPLACED_DISTANCE_COLUMN), first_seq))
                && let Some(column) = view.collection.column(file)?
            {
                column.for_each_integer(|row, distance| {
                    let seq = first_seq + u64::from(row);
                    if seq < end_seq {
                        superseded.insert(seq.wrapping_sub(distance.cast_unsigned()));
                    }
                })?;
                next_seq = file.seqs.end;
            }
            superseded.scan_leaves(view, next_seq.max(superseded.seqs.start)..end_seq)?;
        }
        Ok(superseded)
    }

    fn scan_leaves(&mut self, view: &CollectionView, seqs: Range<u64>) -> Result<()> {
        // `false` reads in ascending order.
        for leaf in super::matches::leaves_in(view, seqs, false) {
            supervision::check_cancelled()?;
            let leaf = leaf?;
            self.scanned_leaf_count += 1;
            if let (LeafKind::Record, Some(prev_seq)) = (leaf.kind, leaf.prev_seq) {
                self.insert(prev_seq);
            }
        }
        Ok(())
    }

    fn insert(&mut self, seq: u64) {
        if self.seqs.contains(&seq) {
            self.bits.resize((self.seqs.end - self.seqs.start).div_ceil(64) as usize, 0);
            let bit_index = seq - self.seqs.start;
            self.bits[bit_index as usize / 64] |= 1 << (bit_index % 64);
        }
    }

    /// Whether all of `seqs` were examined.
    pub fn covers(&self, seqs: &Range<u64>) -> bool {
        self.seqs.start <= seqs.start && seqs.end <= self.seqs.end
    }

    /// Whether no record is replaced.
    pub fn is_empty(&self) -> bool {
        self.bits.is_empty()
    }

    /// Whether the record at `seq` is replaced. It must be in the range, and the set must not be empty.
    pub fn contains(&self, seq: u64) -> bool {
        let bit_index = seq - self.seqs.start;
        self.bits[bit_index as usize / 64] & 1 << (bit_index % 64) != 0
    }
}
