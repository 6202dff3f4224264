//! A second verifier for everything in `docs/internals/format/proof.md`. It was written from that document and the RFCs it cites,
//! and shares no code with the engine's module `proof`. Both must reach the same verdict.
//!
//! | file | scope and specification |
//! |---|---|
//! | `tree` | inclusion and consistency proofs, by the recursive definitions of RFC 9162 section 2.1 |
//! | `cbor` | decoding of deterministic CBOR, by the rules of RFC 8949 section 4.2.1; it does not encode items again |
//! | `text` | keys, signed notes, checkpoints and tlog-proofs, line by line |
//! | `record` | leaves and block headers |
//! | `receipt` | receipts in CBOR and JSON, and COSE receipts |
//! | `tile` | tile paths and entry bundles |
//! | `test_vectors` | the test vectors in `tests/vectors` |
//!
//! The two verifiers share only libraries for SHA-256, Ed25519, ML-DSA, base64 and JSON. The auditor is slow and
//! reports no reasons: it returns its findings or rejects the input. It is for tests only.

mod cbor;
mod receipt;
mod record;
mod test_vectors;
mod text;
mod tile;
mod tree;

pub use test_vectors::verify_test_vector;
pub use tile::split_bundle;
pub use tree::{
    ReferenceTree, leaf_hash, root_from_inclusion_path, verify_consistency_path, verify_inclusion,
};

/// A SHA-256 hash.
pub type Hash = [u8; 32];
