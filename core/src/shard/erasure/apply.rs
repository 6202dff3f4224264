//! The erasures of a collection in memory: what an erasure leaf changes when it is applied or loaded.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::{Erasure, Erasures, LeafKind, Positions};
use crate::shard::open_collection::OpenCollection;

impl OpenCollection {
    /// Applies an erasure leaf: from now on, readers do not find the documents that it names.
    pub(in crate::shard) fn apply_erasure(&self, seq: u64, body: Bytes) -> Result<()> {
        let erasure = Erasure::from_document(&Document::from_canonical(body)?, seq)?;
        // A table worker waits for this lock, so it cannot miss an erasure that a new block already contains.
        let mut removals = self.pending_removals.lock();
        // The order matters, because a concurrent restart point must not name this erasure as complete.
        self.ledger.hide_records(&erasure.positions);
        removals.push_back((seq, erasure.positions.clone()));
        self.add_erasure(seq, &erasure);
        Ok(())
    }

    /// Returns the erasures that a new table has to leave out: at least those of records whose documents are missing
    /// in the ledger. Nothing could find the entries of such a record later.
    pub(crate) fn erasures_including_pending(&self) -> Arc<Erasures> {
        let _removals_guard = self.pending_removals.lock();
        self.erasures.load_full()
    }

    /// Whether a leaf after those in `copied_seqs` may have erased one of them.
    pub fn may_be_erased_by_later_leaf(&self, copied_seqs: Range<u64>) -> bool {
        let erasures = self.erasures_including_pending();
        let mut later_erasures =
            erasures.leaves.iter().rev().take_while(|leaf| leaf.seq >= copied_seqs.end);
        later_erasures
            .any(|leaf| leaf.first.max(copied_seqs.start) < copied_seqs.end.min(leaf.last + 1))
    }

    fn add_erasure(&self, seq: u64, erasure: &Erasure) {
        let mut erasures = Erasures::clone(&self.erasures.load());
        erasures.add(seq, erasure);
        self.erasures.store(Arc::new(erasures));
    }

    fn hide_and_queue_removal(&self, seq: u64, positions: Positions) {
        self.ledger.hide_records(&positions);
        self.pending_removals.lock().push_back((seq, positions));
    }

    /// Records a new revision of a key whose previous one is at `prev_seq`.
    pub(in crate::shard) fn track_revision_after_erasure(&self, prev_seq: u64) {
        let erasures = self.erasures.load();
        if erasures.contains(prev_seq) {
            let mut erasures = Erasures::clone(&erasures);
            // The key has a readable revision again, so it no longer counts as erased.
            erasures.note_revision(prev_seq);
            self.erasures.store(Arc::new(erasures));
        }
    }

    /// Whether the record at `seq` is erased.
    pub fn is_erased(&self, seq: u64) -> bool {
        self.erasures.load().contains(seq)
    }

    /// Begins with the erasures that a manifest contains, when the collection is loaded. The documents of those from
    /// `first_unremoved_seq` on may still be in files.
    pub(in crate::shard) fn load_erasures(
        &self,
        stored_erasures: Arc<Erasures>,
        first_unremoved_seq: u64,
    ) -> Result<()> {
        self.pending_removals.lock().clear();
        for leaf in stored_erasures.leaves.iter().filter(|leaf| leaf.seq >= first_unremoved_seq) {
            let positions = match self.erasure_at(leaf.seq) {
                // These include the records that the lost leaf names, and all of them are erased.
                Err(error) if error.code() == Code::Corrupt => {
                    stored_erasures.positions.restricted_to(leaf.first, leaf.last + 1)
                }
                erasure => erasure?.positions,
            };
            self.hide_and_queue_removal(leaf.seq, positions);
        }
        self.erasures.store(stored_erasures);
        Ok(())
    }

    /// Applies a leaf of the ledger while the collection is loaded, as [`OpenCollection::apply_erasure`] and
    /// [`OpenCollection::track_revision_after_erasure`] do.
    pub(in crate::shard) fn apply_loaded_leaf(
        &self,
        leaf: &StoredLeaf,
        first_unremoved_seq: u64,
    ) -> Result<()> {
        match (leaf.kind, leaf.prev_seq) {
            (LeafKind::Erasure, _) => {
                let erasure = self.erasure_at(leaf.seq)?;
                self.add_erasure(leaf.seq, &erasure);
                if leaf.seq >= first_unremoved_seq {
                    self.hide_and_queue_removal(leaf.seq, erasure.positions);
                }
            }
            (LeafKind::Record, Some(prev_seq)) => self.track_revision_after_erasure(prev_seq),
            _ => {}
        }
        Ok(())
    }

    /// Reads the erasure leaf `seq`.
    pub fn erasure_at(&self, seq: u64) -> Result<Erasure> {
        match self.read(seq)? {
            StoredLeaf {
                kind: LeafKind::Erasure,
                body_slot: LedgerBodySlot::Live { body, .. },
                ..
            } => Erasure::from_document(&Document::from_trusted(body), seq),
            _ => Err(Error::corrupt(&self.dir, 0, format!("leaf {seq} is not an erasure"))),
        }
    }

    /// Returns the first erasure leaf whose documents may still be in files, for the restart point. `None` if the
    /// collection has no erased records.
    pub(in crate::shard) fn first_unremoved_erasure_seq(&self) -> Option<u64> {
        let last_erasure_seq = self.erasures.load().leaves.last()?.seq;
        Some(self.pending_removals.lock().front().map_or(last_erasure_seq + 1, |(seq, _)| *seq))
    }
}
