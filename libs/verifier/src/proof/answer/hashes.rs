//! The hashes of entries, runs and maps. A *map* is an index from which completeness proofs (answers) are
//! made, and a *run* is one of its sorted parts. Entries of an index map have running *totals*, a count and a
//! sum, which secret *masks* hide.
//!
//! The hash of an entry is a chain over the bytes of its value, from the last to the first. So a proof can show the
//! beginning of a neighbour, and replace the rest by one hash. A secret *blind* at the end of the chain prevents
//! guesses of that rest.

use std::ops::Range;

use sha2::{Digest, Sha256};

use super::{MapDefinition, Sum, Totals};
use crate::proof::Hash;

/// A secret of 16 bytes: the key of a map, the blind of an entry, or the mask of its totals.
pub type Secret = [u8; 16];

// The first byte of each hashed message separates its domain from the others.
const BLIND_PREFIX: u8 = 0x10;
const CHAIN_END_PREFIX: u8 = 0x11;
const CHAIN_LINK_PREFIX: u8 = 0x12;
const FIRST_COUNT_PREFIX: u8 = 0x13;
const MASK_PREFIX: u8 = 0x14;
const TOTALS_PREFIX: u8 = 0x15;
const INDEX_ENTRY_PREFIX: u8 = 0x16;
const FIRST_SUM_PREFIX: u8 = 0x17;

/// The values of the two entries that each run has at its ends.
pub const SENTINELS: [[u8; 1]; 2] = [[0x00], [0xff]];

fn prefixed_message<const N: usize>(prefix: u8, parts: &[&[u8]]) -> [u8; N] {
    let mut message = [prefix; N];
    let mut offset = 1;
    for part in parts {
        message[offset..offset + part.len()].copy_from_slice(part);
        offset += part.len();
    }
    debug_assert_eq!(offset, N);
    message
}

/// The first half of a hash.
pub fn truncate_to_secret(hash: &Hash) -> Secret {
    hash.as_chunks().0[0]
}

/// Hashes many messages of one length side by side.
pub fn hash_all<const N: usize>(messages: impl Iterator<Item = [u8; N]>) -> Vec<Hash> {
    let messages: Vec<[u8; N]> = messages.collect();
    let mut hashes = vec![[0; 32]; messages.len()];
    blockdb_sha256::hash_arrays(&messages, &mut hashes);
    hashes
}

/// Hashes one message.
pub fn hash(message: &[u8]) -> Hash {
    Sha256::digest(message).into()
}

/// The key of a map. No answer contains it, or the salt of the log's first leaf.
pub fn map_key(genesis_salt: &[u8; 16], definition: &MapDefinition) -> Secret {
    truncate_to_secret(&hash(
        &[b"blockdb/map-key/v1\n", &genesis_salt[..], &definition.encode()].concat(),
    ))
}

/// The message whose hash begins with the blind of an entry.
pub fn blinding_message(key: &Secret, salt: &[u8; 16], seq: u64, superseded_by: u64) -> [u8; 49] {
    prefixed_message(BLIND_PREFIX, &[key, salt, &seq.to_be_bytes(), &superseded_by.to_be_bytes()])
}

/// The message of the chain's hash after the last byte of the value.
pub fn chain_end_message(blind: &Secret, seq: u64, superseded_by: u64) -> [u8; 33] {
    prefixed_message(CHAIN_END_PREFIX, &[blind, &seq.to_be_bytes(), &superseded_by.to_be_bytes()])
}

/// The message of the chain's hash at `byte`, if `rest` is the one after it.
pub fn chain_link_message(byte: u8, rest: &Hash) -> [u8; 34] {
    prefixed_message(CHAIN_LINK_PREFIX, &[&[byte], rest])
}

/// The chain's hash before `bytes`, if `rest` is the one after them.
pub fn chain(bytes: &[u8], rest: Hash) -> Hash {
    bytes.iter().rev().fold(rest, |rest, byte| hash(&chain_link_message(*byte, &rest)))
}

/// The message whose hash hides the running totals of an entry. The secret `mask` is its salt.
pub fn masked_totals_message(mask: &Secret, totals: &Totals) -> [u8; 57] {
    prefixed_message(TOTALS_PREFIX, &[mask, &totals.count.to_be_bytes(), &totals.sum.to_bytes()])
}

/// The message of an entry's hash in an index map.
pub fn index_entry_message(chain: &Hash, totals: &Hash) -> [u8; 65] {
    prefixed_message(INDEX_ENTRY_PREFIX, &[chain, totals])
}

/// The seed of the masks of one run: the key of its map, its range of leaves, and its number of entries.
#[derive(Clone, Copy, Debug)]
pub struct Masks([u8; 40]);

impl Masks {
    /// The masks of the run of the leaves `seqs`, which has `count` entries.
    pub fn new(key: &Secret, seqs: &Range<u64>, count: u64) -> Masks {
        let numbers = [seqs.start, seqs.end, count].map(u64::to_be_bytes);
        let mut bytes = [0; 40];
        bytes[..16].copy_from_slice(key);
        bytes[16..].copy_from_slice(numbers.as_flattened());
        Masks(bytes)
    }

    /// The totals before the first entry. They are secret, so only differences have a meaning.
    pub fn initial_totals(&self) -> Totals {
        let [count, sum] = [FIRST_COUNT_PREFIX, FIRST_SUM_PREFIX]
            .map(|it| hash(&prefixed_message::<41>(it, &[&self.0])));
        Totals { count: u64::from_be_bytes(count.as_chunks().0[0]), sum: Sum::from_bytes(&sum) }
    }

    /// The message whose hash begins with the mask of the entry at `position`.
    pub fn mask_message(&self, position: u64) -> [u8; 49] {
        prefixed_message(MASK_PREFIX, &[&self.0, &position.to_be_bytes()])
    }
}

/// The root of a map. Each run is given by its end, its number of entries, and the root of its tree.
pub fn map_root(runs: impl IntoIterator<Item = (u64, u64, Hash)>) -> Hash {
    let mut hasher = Sha256::new().chain_update(b"blockdb/map/v1\n");
    for (end_seq, entry_count, tree_root) in runs {
        hasher.update(end_seq.to_be_bytes());
        hasher.update(entry_count.to_be_bytes());
        hasher.update(tree_root);
    }
    hasher.finalize().into()
}
