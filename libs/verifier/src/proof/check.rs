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

use super::checkpoint::{Checkpoint, ConsistencyProof, Progress, VerifiedCheckpoint};
use super::cose::CoseReceipt;
use super::header::{BlockHeader, HEADER_SALT};
use super::history::{LogName, compare_in_history, second_history, succession};
use super::keys::VerifierKeys;
use super::leaf::keyed::document_of;
use super::leaf::{Leaf, LeafKind, LeafRef, decode_leaf};
use super::merkle::consistency_length;
use super::receipt::{BlockProof, Receipt};
use super::replacement::Replacement;
use super::tlog_proof::TlogProof;
use super::{Cosigner, Hash, hash_leaf, violation};
use crate::bugs::bug;
use crate::error::{Code, Error, Reason, Result};
use crate::text::refuse_file_name;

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
    pub since: Option<Progress>,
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
    Receipt::refuse_checkpoint(receipt)?;
    if super::answer::is_answer(receipt) {
        return Err(Error::invalid(
            "this is a completeness proof, and not a receipt of one record; use `check_answer`",
        ));
    }
    refuse_file_name("the receipt", receipt)?;
    refuse_file_name("the checkpoint you hold", options.since.unwrap_or_default().as_bytes())?;
    let receipt = Receipt::read(receipt).map_err(|error| part_error("receipt", error))?;
    let verdict = verify_parts(&receipt, keys, options)?;
    let body = receipt.opening.map(|opening| document_of(&verdict.leaf, opening.body));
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
    let body = body.map(|opening| document_of(&verdict.leaf, opening.body.clone()));
    Ok(Verdict { body, ..verdict })
}

/// The verdict without the document, so that callers that own the receipt avoid a copy.
fn verify_parts(
    receipt: &Receipt,
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<Verdict> {
    let proof = read_proof(&receipt.proof).map_err(|error| part_error("proof", error))?;
    let fresh;
    let verified = match options.known {
        Some(known) if known.note() == proof.checkpoint => known,
        _ => {
            fresh = VerifiedCheckpoint::verify(&proof.checkpoint, keys)
                .map_err(|error| part_error("checkpoint", error))?;
            &fresh
        }
    };
    let checkpoint = verified.checkpoint();
    check_origin(checkpoint, options).map_err(|error| part_error("checkpoint", error))?;
    let leaf =
        check_leaf(&receipt.leaf, &proof, options).map_err(|error| part_error("leaf", error))?;
    proof
        .verify(&hash_leaf(&receipt.leaf), checkpoint)
        .map_err(|error| part_error("proof", error))?;
    if let Some(opening) = receipt.opening.as_ref().filter(|_| !bug!("body_not_compared")) {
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
        return Err(violation("unexpected extra line in the proof: it would be unauthenticated"));
    }
    Ok(proof)
}

pub(super) fn check_origin(checkpoint: &Checkpoint, options: CheckOptions<'_>) -> Result<()> {
    let origin = &checkpoint.origin;
    match options.origin.filter(|expected| expected != origin) {
        Some(expected) => {
            Err(violation(format!("expected the log {expected:?}, found {origin:?}")))
        }
        None => Ok(()),
    }
}

/// Missing signatures are not evidence against the log, because witnesses sign a new record some seconds later. This
/// is checked last, so that it hides no invalid part.
pub(super) fn check_witnesses(verified: &VerifiedCheckpoint, required: usize) -> Result<()> {
    let found = verified.witnesses().len();
    if found >= required {
        return Ok(());
    }
    let verb = if required == 1 { "is" } else { "are" };
    let detail = format!(
        "checkpoint: {found} of the configured witnesses cosigned it, but {required} {verb} required; everything else is \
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
        return Err(violation(format!("it is a {:?} leaf and not a record", leaf.kind)));
    }
    if leaf.seq != proof.index {
        let detail = format!("it has seq {}, but the proof is for leaf {}", leaf.seq, proof.index);
        return Err(violation(detail));
    }
    if let Some(key) = leaf.key {
        let key = std::str::from_utf8(key).map_err(|_| violation("its key is not UTF-8"))?;
        expect_key(key, options)?;
    }
    Ok(leaf)
}

fn expect_key(key: &str, options: CheckOptions<'_>) -> Result<()> {
    match options.key.filter(|expected| *expected != key) {
        Some(expected) => Err(violation(format!("expected the key {expected:?}, found {key:?}"))
            .with_reason(Reason::OtherQuestion)),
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
            Some(expected) => Err(violation(format!(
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
    let root = cose.leaf_root(&receipt.leaf, &checkpoint.origin)?;
    if cose.size() != Some(checkpoint.size) || root != checkpoint.root {
        let detail = format!("it is not of the {} leaves of the checkpoint", checkpoint.size);
        return Err(violation(detail));
    }
    let keys = keys.cose(&checkpoint.origin);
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
        return Err(violation("it is not a block header of the record's collection"));
    }
    leaf.check_body(&HEADER_SALT, &block.body)?;
    let header = BlockHeader::decode(&block.body)?;
    let end = header.first_seq.checked_add(header.count);
    if end != Some(leaf.seq) || header.timestamp != leaf.time_us {
        return Err(violation(format!("the header does not match its position, seq {}", leaf.seq)));
    }
    if record.seq < header.first_seq || record.seq >= leaf.seq {
        let detail = format!("block {} does not hold seq {}", header.id, record.seq);
        return Err(violation(detail));
    }
    let proof = read_proof(&block.proof)?;
    if proof.checkpoint != record_proof.checkpoint || proof.index != leaf.seq {
        return Err(violation("its proof is of another checkpoint or leaf"));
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
) -> Result<Option<Progress>> {
    if let Some(since) = proof {
        check_length(since, checkpoint.size)?;
    }
    let Some(held) = options.since else { return Ok(None) };
    let held = VerifiedCheckpoint::verify(held, keys)
        .map_err(|error| part_error("the checkpoint you hold", error))?;
    let held = held.checkpoint();
    if let Some((earlier, later)) = succession(held, checkpoint) {
        if keys.separates(LogName::of(&earlier.origin), LogName::of(&later.origin)) {
            let origin = &checkpoint.origin;
            let other = &held.origin;
            let detail = format!(
                "you have accepted that {origin} and {other} are different histories, so your checkpoint proves \
                 nothing about this receipt; use one of {origin}"
            );
            return Err(Error::new(Code::Unverified, detail));
        }
        if earlier == held
            && replaces.is_some_and(|replacement| !replacement.may_contain(held.size))
        {
            return Err(second_history(held, &checkpoint.origin));
        }
    }
    // Two checkpoints of one size are compared by their roots. The receipt may contain a proof for
    // an earlier checkpoint, which is not needed then.
    let is_needed = |since: &&ConsistencyProof| {
        held.size != checkpoint.size || since.held_size == checkpoint.size
    };
    compare_in_history(held, checkpoint, proof.filter(is_needed)).map(Some)
}

/// Checks that the path has the length that its two sizes require.
fn check_length(since: &ConsistencyProof, size: u64) -> Result<()> {
    let (old, new) = (since.held_size.min(size), since.held_size.max(size));
    let expected_len = consistency_length(old, new);
    let found = since.path.len();
    if since.held_size == 0 || found != expected_len {
        return Err(violation(format!(
            "consistency proof from size {old} to {new} needs {expected_len} hashes, got {found}"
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
    error.within(part).with_code(code)
}

// Programs for version 0.1 use this name.
#[doc(hidden)]
pub use self::CoseStatus as CoseStanding;
