//! Proofs for records: signed checkpoints, receipts and consistency proofs. If a record is not in a
//! signed block yet, the call blocks until one is made; concurrent callers share it.
//!
//! Proofs are made from tiles, which have no checksums. Therefore each proof is checked against the
//! signed root before it is returned.
//!
//! This folder also has the signing keys (`keyring.rs`), the additions of witnesses and time stamp authorities to a
//! receipt (`cosignatures.rs`, `timestamps.rs`), proofs of whole ranges and logs (`range.rs`, `export_tlog.rs`), and
//! proofs of completeness (`completeness.rs`, `period.rs`).

pub mod answers;
pub(super) mod cosigned;
mod erased;
pub mod export_tlog;
pub mod keyring;
mod period;
pub mod period_file;
mod period_range;
pub mod range;
pub(super) mod replacement;
pub mod timestamps;

use std::sync::Arc;
use std::time::Duration;

use crate::database::Database;
use crate::database::scope::Scope;
use crate::error::{Code, Error, Result};
use crate::host::{Background, supervision};
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::header::HEADER_SALT;
use crate::proof::history::second_history;
use crate::proof::{
    self, BlockProof, Checkpoint, CoseClaims, CoseProof, CoseReceipt, Hash, LeafKind, LogName,
    Note, Opening, Receipt, TlogProof,
};
use crate::shard::Shard;
use crate::shard::entry::signed::{Signed, SignedNote};
use crate::shard::environment::Durability;
use crate::shard::state::View;
use crate::shard::two_phase::Reach;

use keyring::KeyManager;
use timestamps::Timestamps;

/// Minimum time between two blocks of a collection that are sealed early for proofs.
const PROOF_SEAL_US: u64 = 10_000;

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
pub struct Proven {
    /// The record's leaf.
    pub leaf: StoredLeaf,
    /// The encoded leaf. Its commitment is computed from the salt and the document in `leaf`.
    pub leaf_bytes: Vec<u8>,
    /// The inclusion path from the leaf to the root.
    pub path: Vec<Hash>,
    /// The checkpoint with that root.
    pub note: Arc<SignedNote>,
    /// The collection at the time of the proof.
    pub(crate) view: View,
}

impl Proven {
    /// Reads the path of `leaf` in the tree of `note`, without verifying it.
    fn new(view: View, leaf: StoredLeaf, note: Arc<SignedNote>) -> Result<Proven> {
        let leaf_bytes = encoded(&view, &leaf)?;
        let tiles = view.collection.ledger.tiles();
        let path = proof::inclusion_path(&tiles.path(), leaf.seq, note.signed.size)?;
        Ok(Proven { leaf, leaf_bytes, path, note, view })
    }
}

/// Makes the checkpoints, receipts and other proofs of one group, and stores the cosignatures of its checkpoints.
#[derive(Debug)]
pub struct Prover<'a> {
    scope: Scope<'a>,
    shard: &'a Arc<Shard>,
    keys: KeyManager<'a>,
}

impl Database {
    /// Checkpoints and proofs.
    pub fn prover(&self) -> Prover<'_> {
        Prover { scope: self.scope(), shard: &self.shard, keys: self.keys() }
    }
}

impl Prover<'_> {
    /// Seals the current block of a collection, signs its log, and returns the note.
    pub fn checkpoint(&self, name: &str) -> Result<Arc<SignedNote>> {
        self.scope.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        if !self.shard.env.read_only {
            if self.shard.env.durability == Durability::None {
                return Err(unsigned_mode());
            }
            self.shard.seal(view.collection.id)?;
            self.shard.sealer.wait_for_ledger(self.shard, view.collection.id)?;
            self.shard.signing.sign(self.shard, &[view.collection.id])?;
        }
        self.last_checkpoint(name)?.ok_or_else(|| unsigned(name))
    }

    /// The newest signed checkpoint of a collection. Does not create one. If witnesses have cosigned it, the note
    /// contains their signatures.
    pub fn last_checkpoint(&self, name: &str) -> Result<Option<Arc<SignedNote>>> {
        self.scope.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let Some(note) = self.shard.signing.note_of(self.shard, &view)? else { return Ok(None) };
        let cosigned = self.cosigned_like(&view, &note)?;
        Ok(cosigned.filter(|cosigned| cosigned.signed == note.signed).or(Some(note)))
    }

    /// The consistency proof between two sizes of a collection's log.
    pub fn consistency(&self, name: &str, from_size: u64, to_size: u64) -> Result<Vec<Hash>> {
        self.scope.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        consistency_of(&view, from_size, to_size)
    }

    /// A record with its inclusion proof, which the caller must check. Blocks until the record is in a signed block.
    /// Returns `not_found` if the key or revision does not exist.
    pub fn locate_record(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Proven> {
        let (view, leaf) = self.leaf_to_prove(name, key, revision)?;
        let (view, note) = self.signed_beyond(&view, leaf.seq)?;
        Proven::new(view, leaf, note)
    }

    /// Verifies the path, because tiles have no checksums.
    fn checked(&self, proven: Proven) -> Result<Proven> {
        let Proven { leaf, leaf_bytes, path, note, view } = &proven;
        let hash = proof::hash_leaf(leaf_bytes);
        let root = proof::inclusion_root(&hash, leaf.seq, note.signed.size, path);
        if root.ok() == Some(note.signed.root) {
            return Ok(proven);
        }
        Err(damaged(view, leaf.seq)).inspect_err(|error| self.shard.env.pool.damages().note(error))
    }

    fn leaf_to_prove(
        &self,
        name: &str,
        key: &str,
        revision: Option<u64>,
    ) -> Result<(View, StoredLeaf)> {
        self.scope.check_open()?;
        let view = self.shard.readers().settled_view(name, Reach::Key(key.as_bytes()))?;
        view.check_live()?;
        let found = view.get(key.as_bytes(), revision)?;
        let leaf = found.ok_or_else(|| {
            let which = revision.map(|number| format!("revision {number} of ")).unwrap_or_default();
            Error::new(Code::NotFound, format!("collection {name:?} has no {which}key {key:?}"))
        })?;
        Ok((view, leaf))
    }

    /// The newest checkpoint that contains leaf `seq`. Creates one if there is none.
    pub fn signed_beyond(&self, view: &View, seq: u64) -> Result<(View, Arc<SignedNote>)> {
        let newest = |view: &View| -> Result<Option<Arc<SignedNote>>> {
            let note = self.shard.signing.note_of(self.shard, view)?;
            Ok(note.filter(|note| note.signed.size > seq))
        };
        if let Some(note) = newest(view)? {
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
            return Err(unsigned_mode());
        }
        let collection = &view.collection;
        let clock = &self.shard.env.host.clock;
        // Several proofs wait for one signature.
        supervision::rest();
        let mut last_us = collection.proof_turn.lock();
        loop {
            // The previous holder of this lock may already have signed this leaf.
            let state = self.shard.snapshot();
            let now = state.view_of(collection, name)?.clone();
            if let Some(note) = newest(&now)? {
                return Ok((now, note));
            }
            if collection.ledger.position().end_seq <= seq {
                let wait_us = (*last_us + PROOF_SEAL_US).saturating_sub(clock.monotonic_us());
                let threads = self.shard.env.host.background == Background::Threads;
                if *last_us > 0 && wait_us > 0 && threads {
                    let seen = self.shard.env.progress.seen();
                    self.shard.env.progress.wait(seen, Some(Duration::from_micros(wait_us)));
                    continue;
                }
                self.shard.seal(collection.id)?;
                *last_us = clock.monotonic_us().max(1);
                self.shard.sealer.wait_for_ledger(self.shard, collection.id)?;
            }
            self.shard.signing.sign(self.shard, &[collection.id])?;
        }
    }

    /// The receipt of a record. It contains the last checkpoint that witnesses have cosigned, if the record is in it.
    pub fn prove(&self, name: &str, key: &str, options: &ProveOptions) -> Result<Receipt> {
        let held = options.since.as_deref().map(held_size).transpose()?;
        self.receipt(self.locate_record(name, key, options.revision)?, held, options)
    }

    /// Like [`Prover::prove`], but never waits for a signature. Returns `None` unless the record is in the checkpoint
    /// that is in memory.
    pub fn prove_if_signed(
        &self,
        name: &str,
        key: &str,
        options: &ProveOptions,
    ) -> Result<Option<Receipt>> {
        let held = options.since.as_deref().map(held_size).transpose()?;
        let (view, leaf) = self.leaf_to_prove(name, key, options.revision)?;
        let note = view.collection.note.load_full().filter(|note| note.signed.size > leaf.seq);
        // The erasure of a record can need a new signature.
        let Some(note) = note.filter(|_| !leaf.is_erased()) else { return Ok(None) };
        self.receipt(Proven::new(view, leaf, note)?, held, options).map(Some)
    }

    fn receipt(
        &self,
        proven: Proven,
        held: Option<Checkpoint>,
        options: &ProveOptions,
    ) -> Result<Receipt> {
        let proven = match self.with_erasure(&proven)? {
            Some(erased) => self.checked(erased)?,
            None => self.below_cosigned(self.checked(proven)?)?,
        };
        let proven = self.with_replacement(proven)?;
        let proven = &Timestamps { scope: self.scope, shard: self.shard }.add_to(proven)?;
        let Proven { leaf, leaf_bytes, path, note, view } = proven;
        let text = TlogProof::new(leaf.seq, path.clone(), note.text.clone())?;
        let mut receipt = Receipt::new(leaf_bytes.clone(), &text);
        if let (Slot::Live { salt, .. }, Some(body)) = (&leaf.slot, leaf.body()) {
            receipt.opening = Some(Opening { salt: *salt, body: body.into() });
        }
        if let Some(held) = held {
            receipt.since = Some(self.since(view, &note.signed, &held)?);
        }
        if options.block {
            receipt.block = Some(self.block_proof(view, leaf.seq, note)?);
        }
        if options.cose {
            receipt.cose = Some(self.cose_receipt(proven)?);
        }
        Ok(receipt)
    }

    /// The consistency proof from a checkpoint that the caller holds. Returns an error if the log
    /// never had this checkpoint.
    fn since(
        &self,
        view: &View,
        signed: &Signed,
        held: &Checkpoint,
    ) -> Result<proof::ConsistencyProof> {
        let origin = self.keys.origin(view)?;
        let held_log = LogName::of(&held.origin);
        let own_log = LogName::of(&origin);
        if held_log.name != own_log.name {
            let detail =
                format!("the checkpoint in `since` is of {:?}, not of {origin:?}", held.origin);
            return Err(Error::invalid(detail));
        }
        if held.size == 0 {
            return Err(Error::invalid(
                "the checkpoint in `since` has no leaves; a consistency proof needs at least one",
            ));
        }
        if held_log.number > own_log.number {
            let detail = format!(
                "the checkpoint in `since` is of {held_log}, which has replaced {origin}: this is an older copy"
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let end = view.collection.ledger.tiles().size();
        if held_log != own_log && (held.size > end || !has_had(view, held)?) {
            return Err(second_history(held, &origin));
        }
        if held.size > end {
            let detail = format!(
                "the checkpoint in `since` has {} entries of {origin}, but the log has only {end}: \
                 it was rolled back",
                held.size
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let (from, to) = (held.size.min(signed.size), held.size.max(signed.size));
        let path = consistency_of(view, from, to)?;
        let old = if held.size <= signed.size { held.root } else { signed.root };
        let new = if held.size <= signed.size { signed.root } else { held.root };
        proof::verify_consistency(from, &old, to, &new, &path).map_err(|_| {
            Error::new(
                Code::IntegrityViolation,
                format!(
                    "the checkpoint in `since`, of {} entries of {origin}, is of another history",
                    held.size
                ),
            )
        })?;
        Ok(proof::ConsistencyProof { held_size: held.size, path })
    }

    fn block_proof(&self, view: &View, seq: u64, note: &SignedNote) -> Result<BlockProof> {
        let ledger = &view.collection.ledger;
        let Some((header, _)) = ledger.header_of_seq(seq)? else {
            return Err(damaged(view, seq));
        };
        let at = header.first_seq + header.count;
        if at >= note.signed.size {
            return Err(Error::new(
                Code::Unavailable,
                format!("the block of leaf {seq} ends beyond the newest checkpoint"),
            ));
        }
        let leaf = ledger.read(at)?.ok_or_else(|| damaged(view, at))?;
        let bytes = encoded(view, &leaf)?;
        let path = proof::inclusion_path(&ledger.tiles(), at, note.signed.size)?;
        let hash = proof::hash_leaf(&bytes);
        if proof::inclusion_root(&hash, at, note.signed.size, &path).ok() != Some(note.signed.root)
        {
            return Err(damaged(view, at));
        }
        let text = TlogProof::new(at, path, note.text.clone())?;
        debug_assert!(leaf.kind == LeafKind::BlockHeader && HEADER_SALT == [0; 16]);
        Ok(BlockProof { leaf: bytes, proof: text.to_string(), body: header.body() })
    }

    fn cose_receipt(&self, proven: &Proven) -> Result<Vec<u8>> {
        let signer = self.keys.keyring.get().and_then(|keyring| keyring.cose_signer());
        let signer = signer.ok_or_else(|| {
            let detail = "cannot sign a COSE receipt; open the database for writing, with the key \
                          for COSE receipts";
            Error::invalid(detail)
        })?;
        let issuer = self.keys.origin(&proven.view)?;
        // The leaf of a personal key does not contain it. Others can read the claims, so they do not contain it
        // either.
        let key = proven.leaf.key.as_deref().filter(|_| !proven.leaf.is_key_in_body);
        let subject = key.map_or_else(|| issuer.clone(), |key| String::from_utf8_lossy(key).into());
        let claims = CoseClaims { issuer, subject };
        let signed = &proven.note.signed;
        let size = signed.size;
        let index = proven.leaf.seq;
        let path = proven.path.clone();
        let way = CoseProof::Inclusion { size, index, path };
        Ok(CoseReceipt::sign(&*signer, Some(claims), way, &signed.root)?.encode())
    }
}

/// The encoded leaf, as it is hashed.
fn encoded(view: &View, leaf: &StoredLeaf) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(192);
    leaf.encode(view.collection.id.0, &mut bytes)?;
    Ok(bytes)
}

/// A stored leaf of the collection `id`, with the fields that are hashed.
pub(crate) fn as_hashed(leaf: &StoredLeaf, id: [u8; 16]) -> Result<proof::Leaf> {
    let mut bytes = Vec::with_capacity(192);
    leaf.encode(id, &mut bytes)?;
    proof::Leaf::decode(&bytes)
}

/// The consistency proof between two sizes of the ledger.
pub fn consistency_of(view: &View, from_size: u64, to_size: u64) -> Result<Vec<Hash>> {
    let tiles = view.collection.ledger.tiles();
    if to_size > tiles.size() {
        let detail = format!("the log has {} leaves in its ledger, not {to_size}", tiles.size());
        return Err(Error::invalid(detail));
    }
    proof::consistency_path(&tiles, from_size, to_size)
}

/// Whether the log has had this checkpoint. After the restore of earlier blocks, it lacks some that were stamped.
fn has_had(view: &View, checkpoint: &Checkpoint) -> Result<bool> {
    let tiles = view.collection.ledger.tiles();
    Ok(checkpoint.size <= tiles.size()
        && proof::root_at(&tiles, checkpoint.size)? == checkpoint.root)
}

/// The checkpoint in a note. The signature is not verified.
fn held_size(note: &str) -> Result<Checkpoint> {
    let read = Note::parse(note).and_then(|note| Checkpoint::parse_text(note.text()));
    read.map_err(|error| Error::invalid(format!("since: {}", error.detail())))
}

fn damaged(view: &View, seq: u64) -> Error {
    let name = &view.descriptor.name;
    let detail = format!(
        "collection {name:?}: tiles or leaf {seq} do not match the signed root; `blockdb verify` \
         names the location"
    );
    Error::corrupt(&view.collection.dir.join("tiles"), 0, detail)
}

fn unsigned(name: &str) -> Error {
    Error::new(Code::NotFound, format!("collection {name:?} has no signed checkpoint yet"))
}

fn unsigned_mode() -> Error {
    let detail =
        "nothing is signed with the durability none, because signed records must be durable";
    Error::new(Code::Unsupported, detail)
}
