//! Proofs for records: signed checkpoints, receipts and consistency proofs. If a record is not in a
//! signed block yet, the call blocks until one is made; concurrent callers share it.
//!
//! Proofs are made from tiles, which have no checksums. Therefore each proof is checked against the
//! signed root before it is returned.
//!
//! This folder also has the signing keys (`keyring.rs`), the additions of witnesses and time stamp authorities to a
//! receipt (`cosignatures.rs`, `timestamps.rs`), proofs of whole ranges and logs (`range.rs`, `export_tlog.rs`), and
//! proofs of completeness (`completeness.rs`, `time_query.rs`, `period.rs`).

pub mod completeness;
pub(super) mod cosignatures;
mod erasure_proof;
pub mod export_tlog;
pub mod keyring;
pub(super) mod log_history;
mod period;
pub mod period_file;
mod period_range;
pub mod range;
mod stored_values;
pub mod time_query;
pub mod timestamps;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::database::Database;
use crate::database::handle::GroupHandle;
use crate::error::{Code, Error, Result};
use crate::host::{BackgroundMode, non_blocking, supervision};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::header::HEADER_SALT;
use crate::proof::history::forked_history_error;
use crate::proof::{
    self, BlockProof, Checkpoint, CoseClaims, CoseProof, CoseReceipt, Hash, LeafKind, LogName,
    Note, Opening, Receipt, TlogProof,
};
use crate::shard::Shard;
use crate::shard::entry::signed::{SignedNote, TreeHead};
use crate::shard::environment::Durability;
use crate::shard::open_collection::checkpoint_file::load_earlier_note;
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

use keyring::KeyManager;
use timestamps::TimestampStore;

/// Minimum time between two blocks of a collection that are sealed early for proofs.
const PROOF_SEAL_INTERVAL_US: u64 = 10_000;

/// Optional parts of a receipt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProveOptions {
    /// A revision of the key; the newest one by default.
    pub revision: Option<u64>,
    /// A checkpoint that the caller already has, as a signed note. The receipt then includes a
    /// consistency proof from it.
    pub since: Option<String>,
    /// Include the header of the record's block, and its proof.
    pub block: bool,
    /// Include a COSE receipt (RFC 9942).
    pub cose: bool,
}

/// A record with its proof, from which a receipt is made.
pub struct LeafInclusion {
    /// The record's leaf.
    pub leaf: StoredLeaf,
    /// The encoded leaf. Its commitment is computed from the salt and the document in `leaf`.
    pub leaf_bytes: Vec<u8>,
    /// The inclusion path from the leaf to the root.
    pub path: Vec<Hash>,
    /// The checkpoint with that root.
    pub checkpoint: Arc<SignedNote>,
    /// The collection at the time of the proof.
    pub(crate) view: CollectionView,
}

impl LeafInclusion {
    /// Reads the path of `leaf` in the tree of `checkpoint`, without verifying it.
    fn new(
        view: CollectionView,
        leaf: StoredLeaf,
        checkpoint: Arc<SignedNote>,
    ) -> Result<LeafInclusion> {
        let leaf_bytes = encode_leaf(&view, &leaf)?;
        let tiles = view.collection.ledger.tiles();
        let path =
            proof::inclusion_path(&tiles.proof_source(), leaf.seq, checkpoint.tree_head.size)?;
        Ok(LeafInclusion { leaf, leaf_bytes, path, checkpoint, view })
    }
}

/// Makes the checkpoints, receipts and other proofs of one group, and stores the cosignatures of its checkpoints.
#[derive(Debug)]
pub struct Prover<'a> {
    handle: GroupHandle<'a>,
    shard: &'a Arc<Shard>,
    keys: KeyManager<'a>,
}

impl Database {
    /// Checkpoints and proofs.
    pub fn prover(&self) -> Prover<'_> {
        Prover { handle: self.group_handle(), shard: &self.shard, keys: self.keys() }
    }
}

impl Prover<'_> {
    /// Seals the current block of a collection, signs its log, and returns the note.
    pub fn checkpoint(&self, name: &str) -> Result<Arc<SignedNote>> {
        self.handle.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        if !self.shard.env.read_only {
            if self.shard.env.durability == Durability::None {
                return Err(signing_disabled_error());
            }
            self.shard.seal(view.collection.id)?;
            self.shard.sealer.wait_for_ledger(self.shard, view.collection.id)?;
            self.shard.signer.sign(self.shard, &[view.collection.id])?;
        }
        self.last_checkpoint(name)?.ok_or_else(|| no_checkpoint_error(name))
    }

    /// The newest signed checkpoint of a collection. Does not create one. If witnesses have cosigned it, the note
    /// contains their signatures.
    pub fn last_checkpoint(&self, name: &str) -> Result<Option<Arc<SignedNote>>> {
        self.handle.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let Some(note) = self.shard.signer.latest_signed_note(self.shard, &view)? else {
            return Ok(None);
        };
        let cosigned = self.cosigned_with_same_keys(&view, &note)?;
        Ok(cosigned.filter(|cosigned| cosigned.tree_head == note.tree_head).or(Some(note)))
    }

    /// The consistency proof between two sizes of a collection's log.
    pub fn consistency_proof(&self, name: &str, from_size: u64, to_size: u64) -> Result<Vec<Hash>> {
        self.handle.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        consistency_proof(&view, from_size, to_size)
    }

    /// A record with its inclusion proof, which the caller must check. Blocks until the record is in a signed block.
    /// Returns `not_found` if the key or revision does not exist.
    pub fn locate_record(
        &self,
        name: &str,
        key: &str,
        revision: Option<u64>,
    ) -> Result<LeafInclusion> {
        let (mut view, mut leaf) = self.leaf_to_prove(name, key, revision)?;
        if self.erase_expired(&view, leaf.seq..leaf.seq + 1)? {
            (view, leaf) = self.leaf_to_prove(name, key, revision)?;
        }
        let (view, note) = self.checkpoint_covering(&view, leaf.seq)?;
        LeafInclusion::new(view, leaf, note)
    }

    /// Erases the expired records of a collection if any of them is among `seqs`, and returns whether it did. A proof cannot
    /// just hide such a record, because it must show the erasure of each document that it lacks.
    pub(crate) fn erase_expired(&self, view: &CollectionView, seqs: Range<u64>) -> Result<bool> {
        if !self.shard.has_expired_among(view, seqs)? {
            return Ok(false);
        }
        if self.shard.env.read_only {
            let detail = "the proof would contain expired records, and a database that was opened read-only cannot erase \
                          them; open it for writing";
            return Err(Error::new(Code::ReadOnly, detail));
        }
        non_blocking::check_may_block()?;
        self.shard.erase_expired_now(view.collection.id).map(|()| true)
    }

    /// Verifies the path, because tiles have no checksums.
    fn verify_inclusion(&self, inclusion: LeafInclusion) -> Result<LeafInclusion> {
        let LeafInclusion { leaf, leaf_bytes, path, checkpoint, view } = &inclusion;
        let hash = proof::hash_leaf(leaf_bytes);
        let root = proof::inclusion_root(&hash, leaf.seq, checkpoint.tree_head.size, path);
        if root.ok() == Some(checkpoint.tree_head.root) {
            return Ok(inclusion);
        }
        Err(root_mismatch_error(view, leaf.seq))
            .inspect_err(|error| self.shard.env.file_pool.damage_registry().report(error))
    }

    fn leaf_to_prove(
        &self,
        name: &str,
        key: &str,
        revision: Option<u64>,
    ) -> Result<(CollectionView, StoredLeaf)> {
        self.handle.check_open()?;
        // The barrier waits until prepared transactions over several groups that write this key are resolved.
        let view = self
            .shard
            .prepared_txn_barrier()
            .view_after_prepared_resolved(name, ReadScope::Key(key.as_bytes()))?;
        view.check_not_dropped()?;
        let record = view.get(key.as_bytes(), revision)?;
        let leaf = record.ok_or_else(|| {
            let revision_text =
                revision.map(|number| format!("revision {number} of ")).unwrap_or_default();
            Error::new(
                Code::NotFound,
                format!("collection {name:?} has no {revision_text}key {key:?}"),
            )
        })?;
        Ok((view, leaf))
    }

    /// The newest checkpoint that contains leaf `seq`. Creates one if there is none.
    pub fn checkpoint_covering(
        &self,
        view: &CollectionView,
        seq: u64,
    ) -> Result<(CollectionView, Arc<SignedNote>)> {
        let covering_checkpoint = |view: &CollectionView| -> Result<Option<Arc<SignedNote>>> {
            let note = self.shard.signer.latest_signed_note(self.shard, view)?;
            Ok(note.filter(|note| note.tree_head.size > seq))
        };
        if let Some(note) = covering_checkpoint(view)? {
            return Ok((view.clone(), note));
        }
        // A restored database without its signing key still proves what its original has signed.
        if self.shard.signer.signer().is_none()
            && view.last_signed_checkpoint.is_none()
            && !self.shard.env.read_only
            && let Some(note) = load_earlier_note(&*self.shard.env.host.vfs, view)?
            && note.tree_head.size > seq
        {
            return Ok((view.clone(), note));
        }
        let name = &view.descriptor.name;
        if self.shard.env.read_only {
            let detail = format!(
                "leaf {seq} of collection {name:?} is not covered by a checkpoint yet; a database \
                 opened read-only cannot sign one"
            );
            return Err(Error::new(Code::ReadOnly, detail));
        }
        if self.shard.env.durability == Durability::None {
            return Err(signing_disabled_error());
        }
        let collection = &view.collection;
        let clock = &self.shard.env.host.clock;
        // Several proofs wait for one signature.
        supervision::release_cpu_permit();
        let mut last_seal_us = collection.last_proof_seal_us.lock();
        loop {
            // The previous holder of this lock may already have signed this leaf.
            let state = self.shard.snapshot();
            let current_view = state.live_view_of(collection, name)?.clone();
            if let Some(note) = covering_checkpoint(&current_view)? {
                return Ok((current_view, note));
            }
            if collection.ledger.position().end_seq <= seq {
                let wait_us =
                    (*last_seal_us + PROOF_SEAL_INTERVAL_US).saturating_sub(clock.monotonic_us());
                let has_threads = self.shard.env.host.background_mode == BackgroundMode::Threads;
                if *last_seal_us > 0 && wait_us > 0 && has_threads {
                    let seen_notifications = self.shard.env.progress_signal.count();
                    self.shard
                        .env
                        .progress_signal
                        .wait(seen_notifications, Some(Duration::from_micros(wait_us)));
                    continue;
                }
                self.shard.seal(collection.id)?;
                *last_seal_us = clock.monotonic_us().max(1);
                self.shard.sealer.wait_for_ledger(self.shard, collection.id)?;
            }
            self.shard.signer.sign(self.shard, &[collection.id])?;
        }
    }

    /// The receipt of a record. It contains the last checkpoint that witnesses have cosigned, if the record is in it.
    pub fn prove(&self, name: &str, key: &str, options: &ProveOptions) -> Result<Receipt> {
        let caller_checkpoint =
            options.since.as_deref().map(parse_caller_checkpoint).transpose()?;
        self.build_receipt(
            self.locate_record(name, key, options.revision)?,
            caller_checkpoint,
            options,
        )
    }

    /// Like [`Prover::prove`], but never waits for a signature. Returns `None` unless the record is in the checkpoint
    /// that is in memory.
    pub fn prove_if_signed(
        &self,
        name: &str,
        key: &str,
        options: &ProveOptions,
    ) -> Result<Option<Receipt>> {
        let caller_checkpoint =
            options.since.as_deref().map(parse_caller_checkpoint).transpose()?;
        let (view, leaf) = self.leaf_to_prove(name, key, options.revision)?;
        let note =
            view.collection.signed_note.load_full().filter(|note| note.tree_head.size > leaf.seq);
        // The erasure of a record can need a new signature.
        let is_gone =
            leaf.is_erased() || self.shard.has_expired_among(&view, leaf.seq..leaf.seq + 1)?;
        let Some(note) = note.filter(|_| !is_gone) else { return Ok(None) };
        self.build_receipt(LeafInclusion::new(view, leaf, note)?, caller_checkpoint, options)
            .map(Some)
    }

    fn build_receipt(
        &self,
        inclusion: LeafInclusion,
        caller_checkpoint: Option<Checkpoint>,
        options: &ProveOptions,
    ) -> Result<Receipt> {
        let inclusion = match self.with_erasure_proof(&inclusion)? {
            Some(inclusion_with_erasure) => self.verify_inclusion(inclusion_with_erasure)?,
            None => self.prefer_cosigned(self.verify_inclusion(inclusion)?)?,
        };
        let inclusion = self.with_replaced_log_note(inclusion)?;
        let inclusion = &TimestampStore { handle: self.handle, shard: self.shard }
            .attach_timestamp(inclusion)?;
        let LeafInclusion { leaf, leaf_bytes, path, checkpoint, view } = inclusion;
        let tlog_proof = TlogProof::new(leaf.seq, path.clone(), checkpoint.text.clone())?;
        let mut receipt = Receipt::new(leaf_bytes.clone(), &tlog_proof);
        if let (LedgerBodySlot::Live { salt, .. }, Some(body)) = (&leaf.body_slot, leaf.body()) {
            receipt.opening = Some(Opening { salt: *salt, body: body.into() });
        }
        if let Some(caller_checkpoint) = caller_checkpoint {
            receipt.since =
                Some(self.consistency_since(view, &checkpoint.tree_head, &caller_checkpoint)?);
        }
        if options.block {
            receipt.block = Some(self.block_proof(view, leaf.seq, checkpoint)?);
        }
        if options.cose {
            receipt.cose = Some(self.cose_receipt(inclusion)?);
        }
        Ok(receipt)
    }

    /// The consistency proof from a checkpoint that the caller holds. Returns an error if the log
    /// never had this checkpoint.
    fn consistency_since(
        &self,
        view: &CollectionView,
        signed_head: &TreeHead,
        caller_checkpoint: &Checkpoint,
    ) -> Result<proof::ConsistencyProof> {
        let origin = self.keys.origin(view)?;
        let caller_log = LogName::of(&caller_checkpoint.origin);
        let current_log = LogName::of(&origin);
        if caller_log.name != current_log.name {
            let detail = format!(
                "the checkpoint in `since` is of {:?}, not of {origin:?}",
                caller_checkpoint.origin
            );
            return Err(Error::invalid(detail));
        }
        if caller_checkpoint.size == 0 {
            return Err(Error::invalid(
                "the checkpoint in `since` has no leaves; a consistency proof needs at least one",
            ));
        }
        if caller_log.number > current_log.number {
            let detail = format!(
                "the checkpoint in `since` is of {caller_log}, which has replaced {origin}: this is an older copy"
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let log_size = view.collection.ledger.tiles().size();
        if caller_log != current_log
            && (caller_checkpoint.size > log_size
                || !is_checkpoint_of_log(view, caller_checkpoint)?)
        {
            return Err(forked_history_error(caller_checkpoint, &origin));
        }
        if caller_checkpoint.size > log_size {
            let detail = format!(
                "the checkpoint in `since` has {} entries of {origin}, but the log has only {log_size}: \
                 it was rolled back",
                caller_checkpoint.size
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let (from_size, to_size) = (
            caller_checkpoint.size.min(signed_head.size),
            caller_checkpoint.size.max(signed_head.size),
        );
        let path = consistency_proof(view, from_size, to_size)?;
        let old_root = if caller_checkpoint.size <= signed_head.size {
            caller_checkpoint.root
        } else {
            signed_head.root
        };
        let new_root = if caller_checkpoint.size <= signed_head.size {
            signed_head.root
        } else {
            caller_checkpoint.root
        };
        proof::verify_consistency(from_size, &old_root, to_size, &new_root, &path).map_err(|_| {
            Error::new(
                Code::IntegrityViolation,
                format!(
                    "the checkpoint in `since`, of {} entries of {origin}, is of another history",
                    caller_checkpoint.size
                ),
            )
        })?;
        Ok(proof::ConsistencyProof { held_size: caller_checkpoint.size, path })
    }

    fn block_proof(
        &self,
        view: &CollectionView,
        seq: u64,
        note: &SignedNote,
    ) -> Result<BlockProof> {
        let ledger = &view.collection.ledger;
        let Some((header, _)) = ledger.block_header_containing(seq)? else {
            return Err(root_mismatch_error(view, seq));
        };
        let header_seq = header.first_seq + header.count;
        if header_seq >= note.tree_head.size {
            return Err(Error::new(
                Code::Unavailable,
                format!("the block of leaf {seq} ends beyond the newest checkpoint"),
            ));
        }
        let leaf = ledger.read(header_seq)?.ok_or_else(|| root_mismatch_error(view, header_seq))?;
        let bytes = encode_leaf(view, &leaf)?;
        let path = proof::inclusion_path(&ledger.tiles(), header_seq, note.tree_head.size)?;
        let hash = proof::hash_leaf(&bytes);
        if proof::inclusion_root(&hash, header_seq, note.tree_head.size, &path).ok()
            != Some(note.tree_head.root)
        {
            return Err(root_mismatch_error(view, header_seq));
        }
        let tlog_proof = TlogProof::new(header_seq, path, note.text.clone())?;
        debug_assert!(leaf.kind == LeafKind::BlockHeader && HEADER_SALT == [0; 16]);
        Ok(BlockProof { leaf: bytes, proof: tlog_proof.to_string(), body: header.body() })
    }

    fn cose_receipt(&self, inclusion: &LeafInclusion) -> Result<Vec<u8>> {
        let signer = self.keys.keyring.get().and_then(|keyring| keyring.cose_signer());
        let signer = signer.ok_or_else(|| {
            let detail = "cannot sign a COSE receipt; open the database for writing, with the key \
                          for COSE receipts";
            Error::invalid(detail)
        })?;
        let issuer = self.keys.origin(&inclusion.view)?;
        // The leaf of a personal key does not contain it. Others can read the claims, so they do not contain it
        // either.
        let key = inclusion.leaf.key.as_deref().filter(|_| !inclusion.leaf.is_key_in_body);
        let subject = key.map_or_else(|| issuer.clone(), |key| String::from_utf8_lossy(key).into());
        let claims = CoseClaims { issuer, subject };
        let signed_head = &inclusion.checkpoint.tree_head;
        let size = signed_head.size;
        let index = inclusion.leaf.seq;
        let path = inclusion.path.clone();
        let cose_proof = CoseProof::Inclusion { size, index, path };
        Ok(CoseReceipt::sign(&*signer, Some(claims), cose_proof, &signed_head.root)?.encode())
    }
}

/// The encoded leaf, as it is hashed.
fn encode_leaf(view: &CollectionView, leaf: &StoredLeaf) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(192);
    leaf.encode(view.collection.id.0, &mut bytes)?;
    Ok(bytes)
}

/// A stored leaf of the collection `id`, with the fields that are hashed.
pub(crate) fn to_proof_leaf(leaf: &StoredLeaf, id: [u8; 16]) -> Result<proof::Leaf> {
    let mut bytes = Vec::with_capacity(192);
    leaf.encode(id, &mut bytes)?;
    proof::Leaf::decode(&bytes)
}

/// The consistency proof between two sizes of the ledger.
pub fn consistency_proof(view: &CollectionView, from_size: u64, to_size: u64) -> Result<Vec<Hash>> {
    let tiles = view.collection.ledger.tiles();
    if to_size > tiles.size() {
        let detail = format!("the log has {} leaves in its ledger, not {to_size}", tiles.size());
        return Err(Error::invalid(detail));
    }
    proof::consistency_path(&tiles, from_size, to_size)
}

/// Whether the log has had this checkpoint. After the restore of earlier blocks, it lacks some that were stamped.
fn is_checkpoint_of_log(view: &CollectionView, checkpoint: &Checkpoint) -> Result<bool> {
    let tiles = view.collection.ledger.tiles();
    Ok(checkpoint.size <= tiles.size()
        && proof::root_at(&tiles, checkpoint.size)? == checkpoint.root)
}

/// The checkpoint in a note. The signature is not verified.
fn parse_caller_checkpoint(note: &str) -> Result<Checkpoint> {
    let parsed = Note::parse(note).and_then(|note| Checkpoint::parse_text(note.text()));
    parsed.map_err(|error| Error::invalid(format!("since: {}", error.detail())))
}

fn root_mismatch_error(view: &CollectionView, seq: u64) -> Error {
    let name = &view.descriptor.name;
    let detail = format!(
        "collection {name:?}: tiles or leaf {seq} do not match the signed root; `blockdb verify` \
         names the location"
    );
    Error::corrupt(&view.collection.dir.join("tiles"), 0, detail)
}

fn no_checkpoint_error(name: &str) -> Error {
    Error::new(Code::NotFound, format!("collection {name:?} has no signed checkpoint yet"))
}

fn signing_disabled_error() -> Error {
    let detail =
        "nothing is signed with the durability none, because signed records must be durable";
    Error::new(Code::Unsupported, detail)
}
