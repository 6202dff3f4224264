//! Checks that a document is missing only if an erasure in the log names its record. Otherwise an attacker could hide
//! records by removing their documents. Also checks that no erased document is left.

use std::sync::Arc;

use crate::document::Document;
use crate::error::Result;
use crate::ledger::{LedgerBodySlot, StoredLeaf, VerifySummary};
use crate::lsm::manifest::MANIFEST_NAME;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Erasure, Erasures, LeafKind, Positions, Removals};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::verify::Fault;
use crate::verify::tables::ENTRY_FAULTS_MAX;

/// The erasures of one collection, as its leaves are read.
pub(crate) struct ErasureCheck {
    collection: Arc<OpenCollection>,
    /// The erasures that the engine knew when the verification began.
    in_memory_erasures: Arc<Erasures>,
    /// Those in the manifest, and the end of the leaves that it covers.
    manifest_erasures: Arc<Erasures>,
    watermark_seq: u64,
    /// The same, computed from the leaves.
    computed_erasures: Erasures,
    /// The records that any leaf names.
    logged_positions: Positions,
    /// The records without a document.
    missing_positions: Positions,
    /// Records that are erased and have a document.
    still_present_seqs: Vec<u64>,
    /// Erasure leaves with an invalid body.
    invalid_leaf_seqs: Vec<u64>,
    /// The setting `retain_max_days` after the leaves so far.
    retain_max_days: u64,
    /// The summary of the erasure leaves.
    pub removals: Removals,
    /// The number of records without a document.
    pub erased_records: u64,
    /// The bytes that their documents had.
    pub erased_bytes: u64,
}

impl ErasureCheck {
    /// Begins before the leaves are read. `manifest_erasures` are the erasures in the manifest with this watermark.
    pub fn new(
        view: &CollectionView,
        manifest_erasures: Arc<Erasures>,
        watermark_seq: u64,
    ) -> Self {
        ErasureCheck {
            collection: Arc::clone(&view.collection),
            in_memory_erasures: view.collection.erasures.load_full(),
            manifest_erasures,
            watermark_seq,
            computed_erasures: Erasures::default(),
            logged_positions: Positions::default(),
            missing_positions: Positions::default(),
            still_present_seqs: Vec::new(),
            invalid_leaf_seqs: Vec::new(),
            retain_max_days: view.descriptor.settings.retain_max_days,
            removals: Removals::default(),
            erased_records: 0,
            erased_bytes: 0,
        }
    }

    /// Adds the next leaf.
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        let is_below_watermark = leaf.seq < self.watermark_seq;
        match (leaf.kind, &leaf.body_slot) {
            (LeafKind::Erasure, LedgerBodySlot::Live { body, .. }) => {
                match Erasure::from_document(&Document::from_trusted(body.clone()), leaf.seq) {
                    Ok(erasure) => {
                        self.logged_positions.add(&erasure.positions);
                        self.add_to_summary(&erasure, leaf);
                        if is_below_watermark {
                            self.computed_erasures.add(leaf.seq, &erasure);
                        }
                    }
                    Err(_) => self.invalid_leaf_seqs.push(leaf.seq),
                }
            }
            (LeafKind::Erasure, LedgerBodySlot::Erased(_)) => self.invalid_leaf_seqs.push(leaf.seq),
            (_, LedgerBodySlot::Erased(_)) => self.missing_positions.push_last(leaf.seq),
            (LeafKind::Record, LedgerBodySlot::Live { .. })
                if self.in_memory_erasures.contains(leaf.seq) =>
            {
                self.still_present_seqs.push(leaf.seq);
            }
            (kind, LedgerBodySlot::Live { body, .. }) => {
                self.retain_max_days = max_days_of(kind, body).unwrap_or(self.retain_max_days);
            }
            _ => {}
        }
        if leaf.kind == LeafKind::Record && leaf.is_erased() {
            self.erased_records += 1;
            self.erased_bytes += leaf.body_len;
        }
        if let (LeafKind::Record, Some(prev_seq), true) =
            (leaf.kind, leaf.prev_seq, is_below_watermark)
        {
            self.computed_erasures.note_revision(prev_seq);
        }
    }

    fn add_to_summary(&mut self, erasure: &Erasure, leaf: &StoredLeaf) {
        // A leaf that cannot be read is a fault of the ledger.
        let record_time_us =
            |seq| self.collection.read_leaf_without_body(seq).ok().map(|record| record.time_us);
        let time_and_actor = (leaf.time_us, leaf.actor.as_deref());
        self.removals.add_erasure(
            erasure,
            time_and_actor,
            Some(self.retain_max_days),
            record_time_us,
        );
    }

    /// Compares everything after the last leaf.
    pub fn finish(
        &mut self,
        view: &CollectionView,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
    ) -> Result<()> {
        let collection = &view.collection;
        let is_full_pass = summary.from_seq == 0 && summary.resume_block.is_none();
        match is_full_pass {
            // The leaves after the ledger are in the log, and have been applied.
            true => {
                let current_erasures = collection.erasures.load_full();
                self.retain_max_days = view.descriptor.settings.retain_max_days;
                for leaf in
                    current_erasures.leaves.iter().filter(|leaf| leaf.seq >= summary.end_seq)
                {
                    let erasure = collection.erasure_at(leaf.seq)?;
                    let stored = collection.read_leaf_without_body(leaf.seq)?;
                    self.logged_positions.add(&erasure.positions);
                    self.add_to_summary(&erasure, &stored);
                }
            }
            // Leaves that were not read may name the records.
            false => self.logged_positions.add(&collection.erasures.load().positions),
        }
        self.missing_positions.remove(&self.logged_positions);
        let fault = |seq: u64, detail: &str| {
            Fault::in_file(view, collection.dir.clone(), Some(seq), detail.to_owned())
        };
        let missing = self.missing_positions.iter().take(ENTRY_FAULTS_MAX);
        faults.extend(missing.map(|seq| {
            fault(seq, "the document is missing, and no erasure in the log names this record")
        }));
        faults.extend(
            self.invalid_leaf_seqs.iter().map(|seq| fault(*seq, "the erasure is not readable")),
        );
        for &seq in self.still_present_seqs.iter().take(ENTRY_FAULTS_MAX) {
            // The files may have been rewritten while they were read.
            if matches!(collection.read(seq)?.body_slot, LedgerBodySlot::Live { .. }) {
                faults.push(fault(seq, "the document is erased, but still in the ledger"));
            }
        }
        if is_full_pass
            && self.invalid_leaf_seqs.is_empty()
            && self.computed_erasures != *self.manifest_erasures
        {
            let detail = "the erasures in the manifest differ from those in the log".to_owned();
            faults.push(Fault::in_file(view, collection.dir.join(MANIFEST_NAME), None, detail));
        }
        Ok(())
    }
}

/// Names the erasures of a collection whose removal is not complete. This is not a fault, because it is the usual
/// state for some seconds after an erasure.
pub(crate) fn describe_pending_removals(view: &CollectionView) -> Option<String> {
    let erasure_seqs = view.unremoved_erasures();
    let name = &view.descriptor.name;
    let count = erasure_seqs.len();
    let first_seq = erasure_seqs.first()?;
    Some(format!(
        "{name}: erased documents may still be in the files (waiting erasures: {count}, the first at seq {first_seq}). A \
         server removes them within seconds, and so does the next command that writes, such as `blockdb seal {name}`. \
         This needs free disk space and undamaged files"
    ))
}
