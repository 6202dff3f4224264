//! The Merkle tree of a ledger: the hashes of its leaves, and the tiles that store the levels above them.

pub(super) mod hashing;
pub(super) mod leaf_hashes;
pub(super) mod levels;
pub(super) mod rebuild;
pub(super) mod tiles;
