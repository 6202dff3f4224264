//! Checks a receipt: proves that a record is in the log, using only the keys that the caller
//! configured.
//!
//! ```text
//!   receipt ─▶ proof ─▶ checkpoint ──signatures──▶ keys of the caller
//!     │          └─path──▶ root ◀───────┘ └─since──▶ earlier checkpoint of the caller
//!     ├─ leaf ──────┘      ▲ ▲
//!     │   └─commitment─ salt, body
//!     └─ cose, block ──────┘ (the same root)
//! ```
//!
//! Every part of the receipt is checked, and the error names the part that failed. The verdict
//! contains only what was proven. It never states that a record is the newest revision of its key
//! or the only one, because the tree cannot prove that.

use super::checkpoint::{Checkpoint, CheckpointRelation, ConsistencyProof, VerifiedCheckpoint};
use super::cose::CoseReceipt;
use super::header::{BlockHeader, HEADER_SALT};
use super::history::{LogName, compare_in_history, forked_history_error, order_by_log_generation};
use super::keys::VerifierKeys;
use super::leaf::keyed_body::strip_key_from_body;
use super::leaf::{Leaf, LeafKind, LeafRef, decode_leaf};
use super::merkle::consistency_length;
use super::receipt::{BlockProof, Receipt};
use super::replacement::Replacement;
use super::tlog_proof::TlogProof;
use super::{Cosigner, Hash, hash_leaf, integrity_error};
use crate::bugs::seeded_bug;
use crate::error::{Code, Error, Reason, Result};
use crate::text::check_not_file_name;

/// Requirements of the caller in addition to a valid receipt.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckOptions<'a> {
    /// A checkpoint that the caller already has, as a signed note. The checkpoint in the receipt
    /// must be the same, or the receipt's `since` must connect both.
    pub since: Option<&'a str>,
    /// The expected log, `<name>/<database>/<collection>`.
    pub origin: Option<&'a str>,
    /// The expected key.
    pub key: Option<&'a str>,
    /// The number of configured witnesses that must have cosigned the checkpoint. The verifier keys can
    /// require more.
    pub witnesses_min: usize,
    /// A checkpoint that was already verified with these keys. If the receipt contains the same
    /// note, its signatures are not verified again.
    pub known: Option<&'a VerifiedCheckpoint>,
}

/// The facts that a receipt proves. A verdict exists only if the record is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The origin of the log in the signed checkpoint.
    pub origin: String,
    /// The collection, which is the last part of the origin. Compare it with the requested one.
    pub collection: String,
    /// The key of the record. Compare it with the requested one. It is empty if only the body contains the key, as in
    /// a collection with personal keys, and the receipt has no body.
    pub key: String,
    /// The fields of the leaf: sequence number, revision, time, schema, transaction, actor,
    /// commitment.
    pub leaf: Leaf,
    /// The document's bytes, if the receipt contains them.
    pub body: Option<Vec<u8>>,
    /// Whether the receipt contains the document. A document that does not match the leaf's
    /// commitment is an error, so false always means that there is none.
    pub body_matches: bool,
    /// The number of leaves in the checkpoint.
    pub size: u64,
    /// The root of the checkpoint.
    pub root: Hash,
    /// The configured witnesses that cosigned the checkpoint.
    pub witnesses: Vec<Cosigner>,
    /// The result for the COSE receipt.
    pub cose: CoseStatus,
    /// The header of the record's block, if the receipt contains and proves it.
    pub block: Option<BlockHeader>,
    /// The relation of the checkpoint to the one in [`CheckOptions::since`].
    pub since: Option<CheckpointRelation>,
    /// How the log began, if it is not the first one of its name.
    pub replaces: Option<Replacement>,
}

/// The result of checking the COSE receipt inside a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoseStatus {
    /// The receipt contains none.
    Absent,
    /// Its path leads to the checkpoint's root, but no key for COSE receipts was configured.
    PathHolds,
    /// Its path leads to the checkpoint's root, and the signature of a configured key is valid.
    Signed,
}

/// Checks a receipt, CBOR or JSON, with the keys that the caller trusts.
///
/// Errors: `integrity_violation` names the part that failed; `unverified` means that `keys` is
/// empty, or that only signatures of witnesses are missing; `unsupported` means that the receipt has a newer version.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::proof::{CheckOptions, VerifierKeys, check};
///
/// # let receipt = b"\xa0";
/// let keys = VerifierKeys::parse(
///     "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4",
/// )?;
/// match check(receipt, &keys, CheckOptions { key: Some("e-1"), ..Default::default() }) {
///     Ok(verdict) => println!("{} is in {}", verdict.key, verdict.collection),
///     Err(error) => println!("refused: {error}"),
/// }
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn check(receipt: &[u8], keys: &VerifierKeys, options: CheckOptions<'_>) -> Result<Verdict> {
    Receipt::check_is_not_checkpoint(receipt)?;
    if super::answer::is_answer(receipt) {
        return Err(Error::invalid(
            "this is a completeness proof, and not a receipt of one record; use `check_answer`",
        ));
    }
    check_not_file_name("the receipt", receipt)?;
    check_not_file_name("the checkpoint you hold", options.since.unwrap_or_default().as_bytes())?;
    let receipt = Receipt::read(receipt).map_err(|error| part_error("receipt", error))?;
    let verdict = verify_parts(&receipt, keys, options)?;
    let body = receipt.opening.map(|opening| strip_key_from_body(&verdict.leaf, opening.body));
    Ok(Verdict { body, ..verdict })
}

/// Like [`check`], for a receipt that is already parsed.
pub fn check_receipt(
    receipt: &Receipt,
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<Verdict> {
    let verdict = verify_parts(receipt, keys, options)?;
    let body = receipt.opening.as_ref();
    let body = body.map(|opening| strip_key_from_body(&verdict.leaf, opening.body.clone()));
    Ok(Verdict { body, ..verdict })
}

/// The verdict without the document, so that callers that own the receipt avoid a copy.
fn verify_parts(
    receipt: &Receipt,
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<Verdict> {
    let proof = read_proof(&receipt.proof).map_err(|error| part_error("proof", error))?;
    let newly_verified;
    let verified = match options.known {
        Some(known) if known.note() == proof.checkpoint => known,
        _ => {
            newly_verified = VerifiedCheckpoint::verify(&proof.checkpoint, keys)
                .map_err(|error| part_error("checkpoint", error))?;
            &newly_verified
        }
    };
    let checkpoint = verified.checkpoint();
    check_origin(checkpoint, options).map_err(|error| part_error("checkpoint", error))?;
    let leaf =
        check_leaf(&receipt.leaf, &proof, options).map_err(|error| part_error("leaf", error))?;
    proof
        .verify(&hash_leaf(&receipt.leaf), checkpoint)
        .map_err(|error| part_error("proof", error))?;
    if let Some(opening) = receipt.opening.as_ref().filter(|_| !seeded_bug!("body_not_compared")) {
        leaf.check_body(&opening.salt, &opening.body).map_err(|error| part_error("body", error))?;
    }
    let key = disclosed_key(&leaf, receipt, options).map_err(|error| part_error("body", error))?;
    let cose = check_cose(receipt, checkpoint, keys).map_err(|error| part_error("cose", error))?;
    let block = receipt.block.as_ref().map(|block| check_block(block, &leaf, &proof, checkpoint));
    let block = block.transpose().map_err(|error| part_error("block", error))?;
    let replaces = Replacement::from_note(&proof.checkpoint, checkpoint);
    let replaces = replaces.map_err(|error| part_error("checkpoint", error))?;
    let since = check_since(options, receipt.since.as_ref(), checkpoint, replaces.as_ref(), keys);
    let since = since.map_err(|error| part_error("since", error))?;
    check_witnesses(verified, options.witnesses_min.max(keys.witnesses_min()))?;
    Ok(Verdict {
        origin: checkpoint.origin.clone(),
        collection: collection_of(&checkpoint.origin).to_owned(),
        key: key.to_owned(),
        leaf: leaf.to_owned(),
        body: None,
        body_matches: receipt.opening.is_some(),
        size: checkpoint.size,
        root: checkpoint.root,
        witnesses: verified.witnesses().to_vec(),
        cose,
        block,
        since,
        replaces,
    })
}

/// The collection in an origin, which is its last part.
pub fn collection_of(origin: &str) -> &str {
    origin.rsplit('/').next().unwrap_or(origin)
}

/// Parses a proof and refuses an extra line, because nothing in a receipt may be unauthenticated.
fn read_proof(text: &str) -> Result<TlogProof> {
    let proof = TlogProof::parse(text)?;
    if proof.extra.is_some() {
        return Err(integrity_error(
            "unexpected extra line in the proof: it would be unauthenticated",
        ));
    }
    Ok(proof)
}

pub(super) fn check_origin(checkpoint: &Checkpoint, options: CheckOptions<'_>) -> Result<()> {
    let origin = &checkpoint.origin;
    match options.origin.filter(|expected| expected != origin) {
        Some(expected) => {
            Err(integrity_error(format!("expected the log {expected:?}, found {origin:?}")))
        }
        None => Ok(()),
    }
}

/// Missing signatures are not evidence against the log, because witnesses sign a new record some seconds later. This
/// is checked last, so that it hides no invalid part.
pub(super) fn check_witnesses(verified: &VerifiedCheckpoint, required: usize) -> Result<()> {
    let witness_count = verified.witnesses().len();
    if witness_count >= required {
        return Ok(());
    }
    let verb = if required == 1 { "is" } else { "are" };
    let detail = format!(
        "checkpoint: {witness_count} of the configured witnesses cosigned it, but {required} {verb} required; everything else is \
         valid; witnesses sign new records within seconds, so request another receipt; if that lacks them too, they are \
         not asked or they refuse this history"
    );
    Err(Error::new(Code::Unverified, detail))
}

/// Decodes the leaf. The sequence number in the leaf must equal the index in the proof.
fn check_leaf<'a>(
    bytes: &'a [u8],
    proof: &TlogProof,
    options: CheckOptions<'_>,
) -> Result<LeafRef<'a>> {
    let leaf = decode_leaf(bytes)?;
    if leaf.kind != LeafKind::Record {
        return Err(integrity_error(format!("it is a {:?} leaf and not a record", leaf.kind)));
    }
    if leaf.seq != proof.index {
        let detail = format!("it has seq {}, but the proof is for leaf {}", leaf.seq, proof.index);
        return Err(integrity_error(detail));
    }
    if let Some(key) = leaf.key {
        let key = std::str::from_utf8(key).map_err(|_| integrity_error("its key is not UTF-8"))?;
        expect_key(key, options)?;
    }
    Ok(leaf)
}

fn expect_key(key: &str, options: CheckOptions<'_>) -> Result<()> {
    match options.key.filter(|expected| *expected != key) {
        Some(expected) => {
            Err(integrity_error(format!("expected the key {expected:?}, found {key:?}"))
                .with_reason(Reason::OtherQuestion))
        }
        None => Ok(()),
    }
}

/// The key of the record, from the leaf or from the body, which were checked. It is empty if only a body that the
/// receipt does not have contains the key.
fn disclosed_key<'a>(
    leaf: &'a LeafRef<'_>,
    receipt: &'a Receipt,
    options: CheckOptions<'_>,
) -> Result<&'a str> {
    let body = receipt.opening.as_ref().map_or(&[][..], |opening| &opening.body);
    if leaf.key.is_none() && receipt.opening.is_none() {
        return match options.key {
            Some(expected) => Err(integrity_error(format!(
                "it is missing, and only the body contains the key, so the key cannot be compared with {expected:?}"
            ))),
            None => Ok(""),
        };
    }
    let (key, _) = leaf.key_and_document(body)?;
    expect_key(key, options)?;
    Ok(key)
}

/// Checks the COSE receipt. It must prove the same leaf, index, size and root as the tlog-proof.
fn check_cose(
    receipt: &Receipt,
    checkpoint: &Checkpoint,
    keys: &VerifierKeys,
) -> Result<CoseStatus> {
    let Some(bytes) = &receipt.cose else { return Ok(CoseStatus::Absent) };
    let (cose, algorithm) = CoseReceipt::decode_with_algorithm(bytes)?;
    let root = cose.compute_root_from_leaf(&receipt.leaf, &checkpoint.origin)?;
    if cose.size() != Some(checkpoint.size) || root != checkpoint.root {
        let detail = format!("it is not of the {} leaves of the checkpoint", checkpoint.size);
        return Err(integrity_error(detail));
    }
    // These are the keys that may sign COSE receipts of this origin.
    let keys = keys.cose_keys_for(&checkpoint.origin);
    if keys.is_empty() {
        return Ok(CoseStatus::PathHolds);
    }
    cose.verify_root(&root, Some(checkpoint.size), &keys, &[algorithm])?;
    Ok(CoseStatus::Signed)
}

/// Checks that the header is a leaf of the same collection under the same checkpoint, and that its
/// block contains the record.
fn check_block(
    block: &BlockProof,
    record: &LeafRef<'_>,
    record_proof: &TlogProof,
    checkpoint: &Checkpoint,
) -> Result<BlockHeader> {
    let leaf = decode_leaf(&block.leaf)?;
    if leaf.kind != LeafKind::BlockHeader || leaf.collection != record.collection {
        return Err(integrity_error("it is not a block header of the record's collection"));
    }
    leaf.check_body(&HEADER_SALT, &block.body)?;
    let header = BlockHeader::decode(&block.body)?;
    let end_seq = header.first_seq.checked_add(header.count);
    if end_seq != Some(leaf.seq) || header.timestamp != leaf.time_us {
        return Err(integrity_error(format!(
            "the header does not match its position, seq {}",
            leaf.seq
        )));
    }
    if record.seq < header.first_seq || record.seq >= leaf.seq {
        let detail = format!("block {} does not hold seq {}", header.id, record.seq);
        return Err(integrity_error(detail));
    }
    let proof = read_proof(&block.proof)?;
    if proof.checkpoint != record_proof.checkpoint || proof.index != leaf.seq {
        return Err(integrity_error("its proof is of another checkpoint or leaf"));
    }
    proof.verify(&hash_leaf(&block.leaf), checkpoint)?;
    Ok(header)
}

/// Compares the receipt with the checkpoint that the caller holds. That checkpoint is verified as
/// strictly as the one in the receipt, because its file may have been changed. Without one, only
/// the length of the `since` path can be checked, and the verdict does not mention it.
pub(super) fn check_since(
    options: CheckOptions<'_>,
    proof: Option<&ConsistencyProof>,
    checkpoint: &Checkpoint,
    replaces: Option<&Replacement>,
    keys: &VerifierKeys,
) -> Result<Option<CheckpointRelation>> {
    if let Some(consistency_proof) = proof {
        check_consistency_path_len(consistency_proof, checkpoint.size)?;
    }
    let Some(trusted_checkpoint) = options.since else { return Ok(None) };
    let trusted_checkpoint = VerifiedCheckpoint::verify(trusted_checkpoint, keys)
        .map_err(|error| part_error("the checkpoint you hold", error))?;
    let trusted_checkpoint = trusted_checkpoint.checkpoint();
    if let Some((earlier, later)) = order_by_log_generation(trusted_checkpoint, checkpoint) {
        if keys
            .accepts_as_separate_histories(LogName::of(&earlier.origin), LogName::of(&later.origin))
        {
            let origin = &checkpoint.origin;
            let trusted_origin = &trusted_checkpoint.origin;
            let detail = format!(
                "you have accepted that {origin} and {trusted_origin} are different histories, so your checkpoint proves \
                 nothing about this receipt; use one of {origin}"
            );
            return Err(Error::new(Code::Unverified, detail));
        }
        if earlier == trusted_checkpoint
            && replaces.is_some_and(|replacement| !replacement.may_contain(trusted_checkpoint.size))
        {
            return Err(forked_history_error(trusted_checkpoint, &checkpoint.origin));
        }
    }
    // Two checkpoints of one size are compared by their roots. The receipt may contain a proof for
    // an earlier checkpoint, which is not needed then.
    let is_needed = |consistency_proof: &&ConsistencyProof| {
        trusted_checkpoint.size != checkpoint.size || consistency_proof.held_size == checkpoint.size
    };
    compare_in_history(trusted_checkpoint, checkpoint, proof.filter(is_needed)).map(Some)
}

/// Checks that the path has the length that its two sizes require.
fn check_consistency_path_len(consistency_proof: &ConsistencyProof, size: u64) -> Result<()> {
    let (old, new) = (consistency_proof.held_size.min(size), consistency_proof.held_size.max(size));
    let expected_len = consistency_length(old, new);
    let actual_len = consistency_proof.path.len();
    if consistency_proof.held_size == 0 || actual_len != expected_len {
        return Err(integrity_error(format!(
            "consistency proof from size {old} to {new} needs {expected_len} hashes, got {actual_len}"
        )));
    }
    Ok(())
}

/// Adds the name of the failed part of the receipt to the error. All codes become
/// `integrity_violation`, except `unverified`, and `unsupported`, because a newer version may
/// accept the receipt.
pub(super) fn part_error(part: &str, error: Error) -> Error {
    let code = match error.code() {
        Code::Unsupported => Code::Unsupported,
        Code::Unverified => Code::Unverified,
        _ => Code::IntegrityViolation,
    };
    error.with_context(part).with_code(code)
}
