//! The Merkle tree of a ledger: the hashes of its leaves, and the tiles that store the levels above them.

pub(super) mod hashing;
pub(super) mod leaf_hashes;
pub(super) mod rebuild;
pub(super) mod stored_levels;
pub(super) mod tiles;
