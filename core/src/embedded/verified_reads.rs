//! Verified reads. A record is returned only after its proof was checked with the keys in the caller's
//! configuration and with the remembered checkpoint of the log. No other statement of the database is
//! trusted: only the module `proof` decides, and it checks bytes.
//!
//! A log cannot prove that a key does not exist, or that a revision is the newest one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use crate::api::engine::Records;
use crate::api::leaves::{VerifiedLeaf, VerifiedLeaves};
use crate::api::position::{LogBound, LogPosition};
use crate::api::record::Record;
use crate::api::trust::Trust;
use crate::api::trust::missing_documents::{ProvenErasures, check_no_documents_withheld};
use crate::database::Database;
use crate::database::proofs::{LeafInclusion, consistency_proof, to_proof_leaf};
use crate::embedded::collection::CollectionRef;
use crate::embedded::log_positions::validated_first_seq_after;
use crate::error::{Code, Error, Result};
use crate::ledger::{LedgerBodySlot, LedgerIter, StoredLeaf, hash_leaves};
use crate::proof::{self, Checkpoint, LeafKind, Positions};
use crate::shard::entry::signed::SignedNote;
use crate::shard::state::CollectionView;

/// Number of leaves that one range proof covers.
const CHUNK_LEAVES: u64 = 1024;

/// Returns the newest revision of a key, verified.
pub fn get(collection_ref: CollectionRef<'_>, key: &str, trust: &Trust) -> Result<Record> {
    trust.require_key()?;
    let inclusion =
        collection_ref.database.prover().locate_record(collection_ref.name, key, None)?;
    let checkpoint =
        verify_checkpoint(collection_ref.database, trust, &inclusion.view, &inclusion.checkpoint)?;
    verify_record(collection_ref.name, inclusion, key, checkpoint.checkpoint())
}

/// Verifies the note and compares it with the remembered checkpoint of its log.
fn verify_checkpoint(
    database: &Database,
    trust: &Trust,
    view: &CollectionView,
    note: &SignedNote,
) -> Result<Arc<proof::VerifiedCheckpoint>> {
    let origin = database.keys().origin(view)?;
    trust.require_log(&origin, &view.descriptor.name)?;
    let prove_consistency = |trusted_size, received_size: u64| {
        consistency_proof(view, received_size.min(trusted_size), received_size.max(trusted_size))
    };
    Ok(trust.verify_and_remember(&origin, &note.text, prove_consistency)?.checkpoint)
}

/// Verifies a leaf and returns its record. The hashed bytes consist of the same fields, salt and body that
/// are returned, so the inclusion proof covers all of them.
fn verify_record(
    name: &str,
    inclusion: LeafInclusion,
    key: &str,
    checkpoint: &Checkpoint,
) -> Result<Record> {
    let LeafInclusion { leaf, leaf_bytes, path, .. } = inclusion;
    if leaf.kind != LeafKind::Record || leaf.key.as_deref() != Some(key.as_bytes()) {
        return Err(integrity_error(format!("leaf {} is not of key {key:?}", leaf.seq)));
    }
    let hash = proof::hash_leaf(&leaf_bytes);
    proof::verify_inclusion(&hash, leaf.seq, checkpoint.size, &path, &checkpoint.root)?;
    let record = Record::from_leaf(name, leaf)?;
    record.ok_or_else(|| integrity_error(format!("{key:?} is not a record")))
}

/// Returns all records of a range of the log, verified.
pub fn scan(
    collection_ref: CollectionRef<'_>,
    after: Option<u64>,
    until: Option<u64>,
    trust: &Arc<Trust>,
) -> Result<Records> {
    trust.require_key()?;
    let view = collection_ref.database.shard.current_state().by_name(collection_ref.name)?.clone();
    let after = after.map_or(LogBound::Open, |seq| LogBound::Place(LogPosition::Seq(seq)));
    let first_seq = validated_first_seq_after(collection_ref.database, &view, after, 0)?;
    let end_seq = until.map_or(view.end_seq, |until| until.saturating_add(1)).min(view.end_seq);
    let scan = VerifiedScan::begin(collection_ref, &view, first_seq..end_seq, trust)?;
    let name = collection_ref.name.to_owned();
    let chunks = scan.into_iter().flatten();
    Ok(Box::new(chunks.flat_map(move |chunk| {
        let (leaves, error) = match chunk {
            Ok(leaves) => (leaves, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let name = name.clone();
        let leaves = leaves.into_iter().filter(|leaf| !leaf.is_erased());
        let records = leaves.filter_map(move |leaf| Record::from_leaf(&name, leaf).transpose());
        records.chain(error.map(Err))
    })))
}

/// Returns the leaves of a range of the log, verified.
pub fn leaves(
    collection_ref: CollectionRef<'_>,
    seqs: Range<u64>,
    trust: &Arc<Trust>,
) -> Result<VerifiedLeaves> {
    let view = collection_ref.database.shard.current_state().by_name(collection_ref.name)?.clone();
    if seqs.end > view.end_seq {
        return Err(integrity_error(format!("the leaves from {} on are missing", view.end_seq)));
    }
    let id = view.collection.id.0;
    let to_verified_leaf = move |stored: &StoredLeaf| {
        // The opening of a commitment is the salt and the body from which it can be computed again.
        let opening = match &stored.body_slot {
            LedgerBodySlot::Live { salt, .. } if stored.kind != LeafKind::BlockHeader => {
                stored.body().map(|body| (*salt, body))
            }
            _ => None,
        };
        Ok(VerifiedLeaf { leaf: to_proof_leaf(stored, id)?, opening })
    };
    let chunks = VerifiedScan::begin(collection_ref, &view, seqs, trust)?.into_iter().flatten();
    Ok(Box::new(chunks.map(move |chunk| chunk?.iter().map(to_verified_leaf).collect())))
}

/// Iterates over verified leaves in chunks.
struct VerifiedScan {
    database: Arc<Database>,
    trust: Arc<Trust>,
    view: CollectionView,
    checkpoint: Checkpoint,
    leaves: LedgerIter,
    next_seq: u64,
    end_seq: u64,
    erasures: ProvenErasures,
    /// The leaves in `erasures`.
    proven_seqs: BTreeSet<u64>,
}

impl VerifiedScan {
    /// Returns `None` for an empty range.
    fn begin(
        collection_ref: CollectionRef<'_>,
        view: &CollectionView,
        seqs: Range<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Option<VerifiedScan>> {
        if seqs.is_empty() {
            return Ok(None);
        }
        let prover = collection_ref.database.prover();
        prover.erase_expired(view, seqs.clone())?;
        let (view, note) = prover.checkpoint_covering(view, seqs.end - 1)?;
        Ok(Some(VerifiedScan {
            database: collection_ref.database.clone(),
            trust: trust.clone(),
            checkpoint: verify_checkpoint(collection_ref.database, trust, &view, &note)?
                .checkpoint()
                .clone(),
            leaves: view.collection.ledger.iter(seqs.start),
            view,
            next_seq: seqs.start,
            end_seq: seqs.end,
            erasures: ProvenErasures::default(),
            proven_seqs: BTreeSet::new(),
        }))
    }

    fn next_chunk(&mut self) -> Result<Vec<StoredLeaf>> {
        let count = CHUNK_LEAVES.min(self.end_seq - self.next_seq);
        let mut leaves = Vec::with_capacity(count as usize);
        for seq in self.next_seq..self.next_seq + count {
            let leaf = self.leaves.next().transpose()?.filter(|leaf| leaf.seq == seq);
            let leaf = leaf.ok_or_else(|| integrity_error(format!("leaf {seq} is missing")))?;
            leaves.push(leaf);
        }
        let hashes = hash_leaves(self.view.collection.id.0, &leaves)?;
        let size = self.checkpoint.size;
        let root = &self.checkpoint.root;
        let tiles = self.view.collection.ledger.tiles();
        let range =
            proof::range_proof(&tiles.proof_source(), self.next_seq, self.next_seq + count, size)?;
        proof::verify_range(self.next_seq, &hashes, size, &range, root)?;
        self.next_seq += count;
        let missing = leaves.iter().filter(|leaf| leaf.is_erased());
        self.check_missing_documents(Positions::from_runs(
            missing.map(|leaf| (leaf.seq, leaf.seq)),
        ))?;
        Ok(leaves)
    }

    /// Verifies an erasure leaf for each of the `missing` documents. The engine's list of erasures only shows where
    /// these leaves are.
    fn check_missing_documents(&mut self, mut missing: Positions) -> Result<()> {
        self.erasures.remove_erased(&mut missing);
        if missing.is_empty() {
            return Ok(());
        }
        let collection = self.view.collection.clone();
        let descriptor = self.view.descriptor.clone();
        for leaf in &collection.erasures_including_pending().leaves {
            if missing.overlaps(leaf.first, leaf.last + 1) && self.proven_seqs.insert(leaf.seq) {
                let erased_positions = collection.erasure_at(leaf.seq)?.positions;
                match self.prove_erasure(leaf.seq) {
                    // A read-only handle cannot sign the newest erasures.
                    Err(error) if error.code() == Code::ReadOnly => {
                        self.proven_seqs.remove(&leaf.seq);
                        if missing.iter().any(|seq| erased_positions.contains(seq)) {
                            return Err(error);
                        }
                    }
                    result => result?,
                }
                self.erasures.remove_erased(&mut missing);
            }
        }
        if !missing.is_empty() {
            // The collection may have been purged meanwhile, or another process has erased records.
            self.database.shard.snapshot().live_view_of(&collection, &descriptor.name)?;
            let newest_state = self.database.current()?.shard.snapshot();
            let view = newest_state.by_name(&descriptor.name)?;
            let erased = view.collection.erasures_including_pending();
            if self.database.shard.env.read_only
                && view.end_seq > self.view.end_seq
                && missing.iter().all(|seq| erased.contains(seq))
            {
                let detail = "another process has erased records since this read began; repeat it";
                return Err(Error::new(Code::Unavailable, detail));
            }
        }
        check_no_documents_withheld(&descriptor.name, &missing)
    }

    /// Verifies that the leaf `seq` is in a signed checkpoint, and adds its erasure.
    fn prove_erasure(&mut self, seq: u64) -> Result<()> {
        let (view, note) = self.database.prover().checkpoint_covering(&self.view, seq)?;
        let verified = verify_checkpoint(&self.database, &self.trust, &view, &note)?;
        let Checkpoint { size, root, .. } = verified.checkpoint();
        let leaf = view.collection.read(seq)?;
        let hashes = hash_leaves(view.collection.id.0, std::slice::from_ref(&leaf))?;
        let path =
            proof::inclusion_path(&view.collection.ledger.tiles().proof_source(), seq, *size)?;
        proof::verify_inclusion(&hashes[0], seq, *size, &path, root)?;
        match (leaf.kind, leaf.body_slot) {
            (LeafKind::Erasure, LedgerBodySlot::Live { body, .. }) => self.erasures.add(seq, body),
            _ => Err(integrity_error(format!("leaf {seq} is not an erasure"))),
        }
    }
}

impl Iterator for VerifiedScan {
    type Item = Result<Vec<StoredLeaf>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next_seq >= self.end_seq {
            return None;
        }
        let chunk = self.next_chunk();
        if chunk.is_err() {
            self.next_seq = self.end_seq;
        }
        Some(chunk)
    }
}

fn integrity_error(detail: String) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
