//! Checks that a document is missing only if an erasure in the log names its record. Otherwise an attacker could hide
//! records by removing their documents. Also checks that no erased document is left.

use std::sync::Arc;

use crate::document::Document;
use crate::error::Result;
use crate::ledger::{BodySlot, StoredLeaf, VerifySummary};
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
    in_memory: Arc<Erasures>,
    /// Those in the manifest, and the end of the leaves that it covers.
    in_manifest: Arc<Erasures>,
    watermark_seq: u64,
    /// The same, computed from the leaves.
    computed: Erasures,
    /// The records that any leaf names.
    logged: Positions,
    /// The records without a document.
    missing: Positions,
    /// Records that are erased and have a document.
    still_present: Vec<u64>,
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
    pub fn new(view: &CollectionView, in_manifest: Arc<Erasures>, watermark_seq: u64) -> Self {
        ErasureCheck {
            collection: Arc::clone(&view.collection),
            in_memory: view.collection.erasures.load_full(),
            in_manifest,
            watermark_seq,
            computed: Erasures::default(),
            logged: Positions::default(),
            missing: Positions::default(),
            still_present: Vec::new(),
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
            (LeafKind::Erasure, BodySlot::Live { body, .. }) => {
                match Erasure::from_document(&Document::from_trusted(body.clone()), leaf.seq) {
                    Ok(erasure) => {
                        self.logged.add(&erasure.positions);
                        self.summarize(&erasure, leaf);
                        if is_covered {
                            self.computed.add(leaf.seq, &erasure);
                        }
                    }
                    Err(_) => self.invalid.push(leaf.seq),
                }
            }
            (LeafKind::Erasure, BodySlot::Erased(_)) => self.invalid.push(leaf.seq),
            (_, BodySlot::Erased(_)) => self.missing.push_last(leaf.seq),
            (LeafKind::Record, BodySlot::Live { .. }) if self.in_memory.contains(leaf.seq) => {
                self.still_present.push(leaf.seq);
            }
            (kind, BodySlot::Live { body, .. }) => {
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
        let time_and_actor = (leaf.time_us, leaf.actor.as_deref());
        self.removals.add_erasure(erasure, time_and_actor, Some(self.max_days), time_of);
    }

    /// Compares everything after the last leaf.
    pub fn finish(
        &mut self,
        view: &CollectionView,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
    ) -> Result<()> {
        let collection = &view.collection;
        let is_full_pass = summary.from_seq == 0 && summary.next_block.is_none();
        match is_full_pass {
            // The leaves after the ledger are in the log, and have been applied.
            true => {
                let current = collection.erasures.load_full();
                self.max_days = view.descriptor.settings.retain_max_days;
                for leaf in current.leaves.iter().filter(|leaf| leaf.seq >= summary.leaves) {
                    let erasure = collection.erasure_at(leaf.seq)?;
                    let stored = collection.read_leaf(leaf.seq)?;
                    self.logged.add(&erasure.positions);
                    self.summarize(&erasure, &stored);
                }
            }
            // Leaves that were not read may name the records.
            false => self.logged.add(&collection.erasures.load().positions),
        }
        self.missing.remove(&self.logged);
        let fault = |seq: u64, detail: &str| {
            Fault::in_file(view, collection.dir.clone(), Some(seq), detail.to_owned())
        };
        let missing = self.missing.iter().take(ENTRY_FAULTS_MAX);
        faults.extend(missing.map(|seq| {
            fault(seq, "the document is missing, and no erasure in the log names this record")
        }));
        faults.extend(self.invalid.iter().map(|seq| fault(*seq, "the erasure is not readable")));
        for &seq in self.still_present.iter().take(ENTRY_FAULTS_MAX) {
            // The files may have been rewritten while they were read.
            if matches!(collection.read(seq)?.slot, BodySlot::Live { .. }) {
                faults.push(fault(seq, "the document is erased, but still in the ledger"));
            }
        }
        if is_full_pass && self.invalid.is_empty() && self.computed != *self.in_manifest {
            let detail = "the erasures in the manifest differ from those in the log".to_owned();
            faults.push(Fault::in_file(view, collection.dir.join(MANIFEST_NAME), None, detail));
        }
        Ok(())
    }
}

/// Names the erasures of a collection whose removal is not complete. This is not a fault, because it is the usual
/// state for some seconds after an erasure.
pub(crate) fn describe_pending_removals(view: &CollectionView) -> Option<String> {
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
