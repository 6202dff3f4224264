//! Erased records whose documents are still in files. From the moment of the erasure, every reader gets
//! [`LedgerBodySlot::Erased`](crate::ledger::format::leaf::LedgerBodySlot::Erased) for them, as if the files had been rewritten
//! already.
//!
//! ```text
//!   hide ──▶ readers see no document ──▶ `rewrite.rs` rewrites the segments ──▶ unhide
//! ```
//!
//! A reader may read a document from the old file, and check only after `unhide` whether it is hidden. So after this
//! check, every reader also checks that no file was replaced since it began. `unhide` runs after the new files are
//! visible.

use crate::error::{Error, Result};
use crate::host::sync::RwLock;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::ledger::files::LedgerFiles;
use crate::proof::Positions;

/// The records of one ledger whose documents must not be returned.
#[derive(Debug, Default)]
pub(in crate::ledger) struct HiddenRecords {
    /// Whether records are hidden or lost. Usually there are none, and reads need only this flag.
    has_any: AtomicBool,
    /// The sequence numbers of the hidden records. `update` writes them, `lost_positions` and `has_any` under
    /// both locks.
    positions: RwLock<Positions>,
    /// Records whose documents are missing in an archived segment, although they were not erased
    /// (`archive/refresh.rs`). Lock it after `positions`.
    lost_positions: RwLock<Positions>,
}

impl HiddenRecords {
    /// Whether a record is hidden or lost.
    pub fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Whether the record at `seq` is hidden.
    #[inline]
    pub fn contains(&self, seq: u64) -> bool {
        self.has_any() && self.positions.read().contains(seq)
    }

    /// Whether a record from `first_seq` up to, but not including, `end_seq` is hidden.
    pub fn overlaps(&self, first_seq: u64, end_seq: u64) -> bool {
        self.has_any() && self.positions.read().overlaps(first_seq, end_seq)
    }

    /// The hidden records.
    pub fn all(&self) -> Positions {
        self.positions.read().clone()
    }

    /// The first lost record from `first_seq` up to, but not including, `end_seq`.
    #[inline]
    pub fn first_lost(&self, first_seq: u64, end_seq: u64) -> Option<u64> {
        self.has_any()
            .then(|| self.lost_positions.read().first_from(first_seq))?
            .filter(|seq| *seq < end_seq)
    }

    /// Hides more records.
    pub fn hide(&self, positions: &Positions) {
        self.update(|hidden, _| hidden.add(positions));
    }

    /// Ends the hiding of records whose documents are in no file any more.
    pub fn unhide(&self, positions: &Positions) {
        self.update(|hidden, _| hidden.remove(positions));
    }

    /// Marks these records as lost, unless they are hidden.
    pub fn mark_lost(&self, positions: &Positions) {
        self.update(|_, lost| lost.add(positions));
    }

    /// Accepts that the documents of all lost records are missing.
    pub fn clear_lost(&self) {
        self.update(|_, lost| *lost = Positions::default());
    }

    fn update(&self, change: impl FnOnce(&mut Positions, &mut Positions)) {
        let mut hidden = self.positions.write();
        let mut lost = self.lost_positions.write();
        change(&mut hidden, &mut lost);
        lost.remove(&hidden);
        self.has_any.store(!hidden.is_empty() || !lost.is_empty(), Ordering::Release);
    }
}

impl LedgerFiles {
    /// Whether the document at `seq`, which was read with a view of `replacement_count`, is hidden. Returns `corrupt` if files
    /// were replaced since. The caller then reads again, as after any other error for this reason.
    #[inline]
    pub fn is_hidden(&self, seq: u64, replacement_count: u64) -> Result<bool> {
        if self.hidden_records.has_any() {
            if self.hidden_records.contains(seq) {
                return Ok(true);
            }
            self.archived_segments().check_no_document_lost(seq, seq + 1)?;
        }
        // A new view is visible a moment before its count is stored, so the caller's view can be the newer one.
        if self.file_replacement_count() > replacement_count {
            Err(self.file_replaced_error())
        } else {
            Ok(false)
        }
    }

    /// The error for data from a file that was replaced.
    #[cold]
    pub fn file_replaced_error(&self) -> Error {
        Error::corrupt(self.dir(), 0, "the files were replaced while they were read")
    }
}
