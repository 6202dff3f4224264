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
//! | `judge` | the test vectors in `tests/vectors` |
//!
//! The two verifiers share only libraries for SHA-256, Ed25519, ML-DSA, base64 and JSON. The auditor is slow and
//! reports no reasons: it returns its findings or rejects the input. It is for tests only.

mod cbor;
mod judge;
mod receipt;
mod record;
mod text;
mod tile;
mod tree;

pub use judge::judge;
pub use tile::bundle;
pub use tree::{Tree, continues, includes, leads_to, leaf_hash};

/// A SHA-256 hash.
pub type Hash = [u8; 32];
