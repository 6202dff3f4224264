//! The records that a view hides, because a later revision replaces them. Each revision names the one before it, so a
//! pass over one column finds them all, without a lookup of keys.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ledger_scan::is_stored_locally;
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::host::locks::Mutex;
use crate::host::memory::MemoryReservation;
use crate::host::supervision;
use crate::ledger::BorrowedLeaf;
use crate::proof::LeafKind;
use crate::shard::columns::{REPLACED_DISTANCE_COLUMN, field_id};
use crate::shard::state::CollectionView;

/// A scan examines all later leaves once it has looked up one key for so many of them. Both take about as long.
const LEAVES_PER_LOOKUP: u64 = 128;

/// Finds the replaced records for all workers of one query.
#[derive(Default)]
pub(super) struct SupersededRecords {
    /// The range of the ledger that the query scans. It is empty for other access paths.
    seqs: Range<u64>,
    /// The first worker that needs the set computes it under this lock.
    set: Mutex<Option<Arc<SupersededSet>>>,
    lookup_count: AtomicU64,
    /// The leaves that were read, because no column has them.
    scanned_leaf_count: AtomicU64,
}

impl SupersededRecords {
    /// For a query that scans the leaves `seqs`.
    pub fn new(seqs: Range<u64>) -> Self {
        SupersededRecords { seqs, ..SupersededRecords::default() }
    }

    /// Whether the record at `seq` is the newest revision of `key`.
    pub fn is_newest_by_lookup(&self, view: &CollectionView, key: &[u8], seq: u64) -> Result<bool> {
        self.lookup_count.fetch_add(1, Ordering::Relaxed);
        view.collection.is_newest_revision_of(key, seq, view.end_seq)
    }

    /// The replaced records among at least `seqs`. They are found again only if the worker of later leaves was first.
    pub fn among(&self, view: &CollectionView, seqs: &Range<u64>) -> Result<Arc<SupersededSet>> {
        self.cover(&mut self.set.lock(), view, seqs)
    }

    /// The set for a scan of documents. It is computed only after many lookups, because the query may end early. Until
    /// then, and while another worker computes it, it is missing or covers only some leaves.
    pub fn for_scan(&self, view: &CollectionView) -> Result<Option<Arc<SupersededSet>>> {
        let Some(mut cached) = self.set.try_lock() else { return Ok(None) };
        let lookups_max = view.end_seq.saturating_sub(self.seqs.start) / LEAVES_PER_LOOKUP;
        if self.lookup_count.load(Ordering::Relaxed) > lookups_max
            && is_stored_locally(view, self.seqs.start)
        {
            // Damage in leaves that the query does not read must not fail it. Lookups give the same result.
            none_if_corrupt(self.cover(&mut cached, view, &self.seqs))?;
        }
        Ok(cached.clone())
    }

    fn cover(
        &self,
        cached: &mut Option<Arc<SupersededSet>>,
        view: &CollectionView,
        seqs: &Range<u64>,
    ) -> Result<Arc<SupersededSet>> {
        // After an error, a scan must not try again at once.
        self.lookup_count.store(0, Ordering::Relaxed);
        if let Some(set) = cached.as_ref().filter(|set| set.covers(seqs)) {
            return Ok(set.clone());
        }
        let set = SupersededSet::find(view, seqs.clone())?;
        self.scanned_leaf_count.fetch_add(set.scanned_leaf_count, Ordering::Relaxed);
        Ok(cached.insert(Arc::new(set)).clone())
    }

    /// The number of leaves that were read, because no column has them.
    pub fn scanned_leaf_count(&self) -> u64 {
        self.scanned_leaf_count.load(Ordering::Relaxed)
    }
}

/// One bit for each leaf of a range.
pub(super) struct SupersededSet {
    /// The range that was examined. Bit 0 belongs to its first leaf.
    seqs: Range<u64>,
    /// Empty while no bit is set.
    bits: Vec<u64>,
    /// Reserves the memory of `bits` until the set is dropped.
    _memory: MemoryReservation,
    /// The leaves that were read, because no column has them.
    scanned_leaf_count: u64,
}

impl SupersededSet {
    /// Finds the replaced records among `seqs`.
    fn find(view: &CollectionView, seqs: Range<u64>) -> Result<Self> {
        let files = view.collection.column_files()?;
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
        self.scanned_leaf_count += seqs.end.saturating_sub(seqs.start);
        let mut add = |leaf: &BorrowedLeaf<'_>| {
            if let (LeafKind::Record, Some(prev_seq)) = (leaf.kind, leaf.prev_seq) {
                self.insert(prev_seq);
            }
            supervision::check_cancelled().map(|()| true)
        };
        let mut leaves = view.leaves_from(seqs.start).ending_at(seqs.end);
        while let Some(leaf) = leaves.next() {
            add(&leaf?.as_borrowed())?;
            // `false` leaves out the documents.
            leaves.skip_borrowed(false, &mut add)?;
        }
        Ok(())
    }

    #[inline]
    fn insert(&mut self, seq: u64) {
        if self.seqs.contains(&seq) {
            if self.bits.is_empty() {
                self.bits = vec![0; (self.seqs.end - self.seqs.start).div_ceil(64) as usize];
            }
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
