//! Hashes messages of one length that fit into one SHA-256 block. Each SIMD lane hashes one message. All
//! lanes end together, and their padding is written once.

use sha2::{Digest, Sha256};

use crate::code::LaneFunctions;
use crate::{Block, Hash, INITIAL_STATE, States};

/// A block also has the byte 0x80, and the length of the message in 8 bytes.
pub(crate) const BYTES_MAX: usize = 55;

/// Hashes `N` messages at a time. `L` is at most [`BYTES_MAX`].
pub(crate) fn hash_each<const N: usize, const L: usize>(
    functions: &LaneFunctions<N>,
    messages: &[[u8; L]],
    hashes: &mut [Hash],
) {
    let mut padded: Block = [0; 64];
    padded[L.min(BYTES_MAX)] = 0x80;
    padded[56..].copy_from_slice(&(8 * L as u64).to_be_bytes());
    let mut blocks = [padded; N];
    let sequential_count_max = (functions.sequential_count_max)();
    for (messages, hashes) in messages.chunks(N).zip(hashes.chunks_mut(N)) {
        if messages.len() <= sequential_count_max {
            return hash_one_by_one(messages, hashes);
        }
        for (block, message) in blocks.iter_mut().zip(messages) {
            block[..L].copy_from_slice(message);
        }
        let mut states: States<N> = INITIAL_STATE.map(|word| [word; N]);
        functions.compress(&mut states, &blocks.each_ref());
        for (lane, hash) in (0..N).zip(hashes) {
            for (bytes, words) in hash.as_chunks_mut().0.iter_mut().zip(&states) {
                *bytes = words[lane].to_be_bytes();
            }
        }
    }
}

/// Hashes the messages one after the other.
pub(crate) fn hash_one_by_one<const L: usize>(messages: &[[u8; L]], hashes: &mut [Hash]) {
    for (hash, message) in hashes.iter_mut().zip(messages) {
        *hash = Sha256::digest(message).into();
    }
}
