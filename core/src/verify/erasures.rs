//! Checks that a document is missing only if an erasure in the log names its record. Otherwise an attacker could hide
//! records by removing their documents. Also checks that no erased document is left.

use std::sync::Arc;

use crate::document::Document;
use crate::error::Result;
use crate::ledger::{Slot, StoredLeaf, VerifySummary};
use crate::lsm::manifest::MANIFEST_NAME;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Erasure, Erasures, LeafKind, Positions, Removals};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;
use crate::verify::Fault;
use crate::verify::tables::ENTRY_FAULTS_MAX;

/// The erasures of one collection, as its leaves are read.
pub(crate) struct ErasureCheck {
    collection: Arc<OpenCollection>,
    /// The erasures that the engine knew when the verification began.
    known: Arc<Erasures>,
    /// Those in the manifest, and the end of the leaves that it covers.
    stored: Arc<Erasures>,
    watermark_seq: u64,
    /// The same, computed from the leaves.
    computed: Erasures,
    /// The records that any leaf names.
    named: Positions,
    /// The records without a document.
    missing: Positions,
    /// Records that are erased and have a document.
    left: Vec<u64>,
    /// Erasure leaves with an invalid body.
    invalid: Vec<u64>,
    /// The setting `retain_max_days` after the leaves so far.
    max_days: u64,
    /// The summary of the erasure leaves.
    pub removals: Removals,
    /// The number of records without a document.
    pub erased_records: u64,
    /// The bytes that their documents had.
    pub erased_bytes: u64,
}

impl ErasureCheck {
    /// Begins before the leaves are read. `in_manifest` are the erasures in the manifest with this watermark.
    pub fn new(view: &View, stored: Arc<Erasures>, watermark_seq: u64) -> Self {
        ErasureCheck {
            collection: Arc::clone(&view.collection),
            known: view.collection.erasures.load_full(),
            stored,
            watermark_seq,
            computed: Erasures::default(),
            named: Positions::default(),
            missing: Positions::default(),
            left: Vec::new(),
            invalid: Vec::new(),
            max_days: view.descriptor.settings.retain_max_days,
            removals: Removals::default(),
            erased_records: 0,
            erased_bytes: 0,
        }
    }

    /// Adds the next leaf.
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        let is_covered = leaf.seq < self.watermark_seq;
        match (leaf.kind, &leaf.slot) {
            (LeafKind::Erasure, Slot::Live { body, .. }) => {
                match Erasure::from_document(&Document::from_trusted(body.clone()), leaf.seq) {
                    Ok(erasure) => {
                        self.named.add(&erasure.positions);
                        self.summarize(&erasure, leaf);
                        if is_covered {
                            self.computed.add(leaf.seq, &erasure);
                        }
                    }
                    Err(_) => self.invalid.push(leaf.seq),
                }
            }
            (LeafKind::Erasure, Slot::Erased(_)) => self.invalid.push(leaf.seq),
            (_, Slot::Erased(_)) => self.missing.push_last(leaf.seq),
            (LeafKind::Record, Slot::Live { .. }) if self.known.contains(leaf.seq) => {
                self.left.push(leaf.seq);
            }
            (kind, Slot::Live { body, .. }) => {
                self.max_days = max_days_of(kind, body).unwrap_or(self.max_days);
            }
            _ => {}
        }
        if leaf.kind == LeafKind::Record && leaf.is_erased() {
            self.erased_records += 1;
            self.erased_bytes += leaf.body_len;
        }
        if let (LeafKind::Record, Some(prev_seq), true) = (leaf.kind, leaf.prev_seq, is_covered) {
            self.computed.note_revision(prev_seq);
        }
    }

    fn summarize(&mut self, erasure: &Erasure, leaf: &StoredLeaf) {
        // A leaf that cannot be read is a fault of the ledger.
        let time_of = |seq| self.collection.read_leaf(seq).ok().map(|record| record.time_us);
        let act = (leaf.time_us, leaf.actor.as_deref());
        self.removals.add_erasure(erasure, act, Some(self.max_days), time_of);
    }

    /// Compares everything after the last leaf.
    pub fn finish(
        &mut self,
        view: &View,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
    ) -> Result<()> {
        let collection = &view.collection;
        let is_whole = summary.from_seq == 0 && summary.next_block.is_none();
        match is_whole {
            // The leaves after the ledger are in the log, and have been applied.
            true => {
                let now = collection.erasures.load_full();
                self.max_days = view.descriptor.settings.retain_max_days;
                for leaf in now.leaves.iter().filter(|leaf| leaf.seq >= summary.leaves) {
                    let erasure = collection.erasure_at(leaf.seq)?;
                    let stored = collection.read_leaf(leaf.seq)?;
                    self.named.add(&erasure.positions);
                    self.summarize(&erasure, &stored);
                }
            }
            // Leaves that were not read may name the records.
            false => self.named.add(&collection.erasures.load().positions),
        }
        self.missing.remove(&self.named);
        let fault = |seq: u64, what: &str| {
            Fault::of_file(view, collection.dir.clone(), Some(seq), what.to_owned())
        };
        let missing = self.missing.iter().take(ENTRY_FAULTS_MAX);
        faults.extend(missing.map(|seq| {
            fault(seq, "the document is missing, and no erasure in the log names this record")
        }));
        faults.extend(self.invalid.iter().map(|seq| fault(*seq, "the erasure is not readable")));
        for &seq in self.left.iter().take(ENTRY_FAULTS_MAX) {
            // The files may have been rewritten while they were read.
            if matches!(collection.read(seq)?.slot, Slot::Live { .. }) {
                faults.push(fault(seq, "the document is erased, but still in the ledger"));
            }
        }
        if is_whole && self.invalid.is_empty() && self.computed != *self.stored {
            let what = "the erasures in the manifest differ from those in the log".to_owned();
            faults.push(Fault::of_file(view, collection.dir.join(MANIFEST_NAME), None, what));
        }
        Ok(())
    }
}

/// Names the erasures of a collection whose removal is not complete. This is not a fault, because it is the usual
/// state for some seconds after an erasure.
pub(crate) fn unremoved(view: &View) -> Option<String> {
    let leaves = view.unremoved_erasures();
    let name = &view.descriptor.name;
    let count = leaves.len();
    let first = leaves.first()?;
    Some(format!(
        "{name}: erased documents may still be in the files (waiting erasures: {count}, the first at seq {first}). A \
         server removes them within seconds, and so does the next command that writes, such as `blockdb seal {name}`. \
         This needs free disk space and undamaged files"
    ))
}
