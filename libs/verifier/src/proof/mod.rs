//! Everything that makes a response verifiable by third parties: the Merkle tree, the leaf, the
//! block header, and the standard formats of their proofs.
//!
//! ```text
//!   salt, body ──commitment──┐
//!                            ▼
//!   seq, key, time … ───▶  leaf  ──hash_leaf──▶ tree of SHA-256 ──▶ root (signed with its size)
//!                            ▲                        │
//!   block header (a body) ───┘          inclusion and consistency paths
//!
//!   root, size, origin ── checkpoint ── note (signed by the log, cosigned by witnesses)
//!                             │
//!   leaf, index, path ── tlog-proof ──┬── receipt ── check(receipt, keys) ──▶ verdict
//!   leaf, index, path ── COSE receipt ┘      │
//!                                        salt, body
//!   leaves of a range, hashes on both sides ── range proof ──▶ root
//! ```
//!
//! In a collection with personal keys, the body contains the key and the document, and the leaf has no key
//! (`leaf/keyed_body.rs`).
//!
//! All functions are pure: they take bytes and return bytes or a verdict. Only
//! [`VerifierKeys::from_file`] reads a file.
//! Invariants:
//! - The tree is exactly that of RFC 6962 section 2.1 and RFC 9162 section 2.1.
//! - Verification is exact. A path with a missing, additional or swapped hash is refused. A leaf or
//!   header has exactly one valid encoding.
//! - The chain of headers is not used for proofs. A header is an ordinary leaf.
//! - Verification hashes the stored bytes. Re-encoded data is only compared with them, to ensure
//!   the canonical encoding.
//! - Only the caller's [`VerifierKeys`] are trusted, and the verdict about a receipt never claims that a record is
//!   the latest. That needs a completeness proof ([`answer`]).
//! - Random bytes, times and earlier checkpoints are passed as arguments. Secrets are wiped when
//!   dropped.
//!
//! `docs/internals/format/proof.md` describes every byte, with examples that the tests check.

pub mod answer;
pub mod assessment;
#[doc(hidden)]
pub mod batch;
pub mod check;
pub mod checkpoint;
pub mod cose;
mod cosignature;
pub mod erasure;
pub mod frontier;
pub mod header;
pub mod history;
pub mod keys;
pub mod leaf;
pub mod merkle;
pub mod multi;
pub mod note;
pub mod positions;
pub mod range;
pub mod receipt;
pub mod replacement;
pub mod source;
mod text_encoding;
pub mod tile;
pub mod timestamp;
pub mod tlog_proof;
pub mod tlog_tiles;
pub mod witness;

use sha2::{Digest, Sha256};

use crate::error::{Code, Error};

pub use answer::period;
pub use assessment::removals::{Removal, RemovalKind, Removals};
pub use assessment::{Assessment, CheckStatus, Reader, Requirement};
pub use check::{CheckOptions, CoseStatus, Verdict, check, check_receipt};
pub use checkpoint::{
    Checkpoint, CheckpointRelation, ConsistencyProof, Cosigner, VerifiedCheckpoint, compare,
};
pub use cose::{CoseClaims, CoseHeaders, CoseProof, CoseReceipt};
pub use erasure::{Erasure, ErasureLeaf, Erasures};
pub use frontier::Frontier;
pub use header::BlockHeader;
pub use history::{Acceptance, LogName};
pub use keys::{
    KeptCheckpoint, KeyKind, Signer, SigningKey, VerifierKey, VerifierKeys, WitnessKey,
};
#[doc(hidden)]
pub use leaf::keyed_body::{keyed_body_prefix, keyed_commitment, split_keyed_body};
pub use leaf::{COMMITMENT_SHA256, Leaf, LeafKind, LeafRef, decode_leaf, encode_leaf};
pub use merkle::{inclusion_root, verify_consistency, verify_inclusion};
pub use note::{Note, NoteSignature};
pub use positions::{Positions, Run};
pub use range::{RangeProof, range_proof, verify_range};
pub use receipt::{BlockProof, Opening, RECEIPT_MEDIA_TYPE, Receipt};
pub use replacement::Replacement;
pub use source::{HashSource, consistency_path, inclusion_path, root_at};
pub use tlog_proof::TlogProof;
pub use witness::{AddCheckpoint, Refusal, Submission};

/// A SHA-256 hash.
pub type Hash = [u8; 32];

/// Separates commitments from all other hashes of salted bytes.
const BODY_DOMAIN: &[u8] = b"blockdb/body/v1\n";
/// Prefix of a hashed leaf, RFC 9162 section 2.1.1.
const LEAF_PREFIX: u8 = 0;
/// Prefix of a hashed inner node, RFC 9162 section 2.1.1.
const NODE_PREFIX: u8 = 1;

/// The hash of a leaf: `SHA-256(0x00 || leaf)`.
pub fn hash_leaf(leaf: &[u8]) -> Hash {
    Sha256::new().chain_update([LEAF_PREFIX]).chain_update(leaf).finalize().into()
}

/// The hash of an inner node: `SHA-256(0x01 || left || right)`.
pub fn hash_node(left: &Hash, right: &Hash) -> Hash {
    blockdb_sha256::hash_pair(NODE_PREFIX, left, right)
}

/// The root of the empty tree: the hash of the empty string.
pub fn empty_root() -> Hash {
    Sha256::digest(b"").into()
}

/// The commitment to a document in its leaf: `SHA-256("blockdb/body/v1\n" || salt || body)`. After
/// salt and document are erased, the commitment reveals nothing, and all proofs remain valid.
pub fn commitment(salt: &[u8; 16], body: &[u8]) -> Hash {
    Sha256::new().chain_update(BODY_DOMAIN).chain_update(salt).chain_update(body).finalize().into()
}

/// Creates an `integrity_violation` error.
fn integrity_error(detail: impl Into<String>) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}

#[cfg(test)]
mod tests;
