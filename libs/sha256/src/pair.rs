//! Nodes of a Merkle tree: a prefix and two hashes. These 65 bytes fill one block and begin a second,
//! which differs between nodes in its first byte only.

use crate::code::LaneFunctions;
use crate::{Block, Hash, INITIAL_STATE, States, state_to_hash};

/// Length of the hashed message in bits.
pub(crate) const PAIR_BITS: u32 = 8 * 65;

/// `SHA-256(prefix || left || right)`.
///
/// The two blocks are padded in place. This is a fifth faster than a hasher that must expect any
/// length.
pub fn hash_pair(prefix: u8, left: &Hash, right: &Hash) -> Hash {
    let mut state = INITIAL_STATE;
    sha2::block_api::compress256(&mut state, &padded_blocks(prefix, left, right));
    state_to_hash(&state)
}

/// The message and its padding (FIPS 180-4 section 5.1.1).
fn padded_blocks(prefix: u8, left: &Hash, right: &Hash) -> [Block; 2] {
    let mut blocks = [[0; 64]; 2];
    let message = blocks.as_flattened_mut();
    message[0] = prefix;
    message[1..33].copy_from_slice(left);
    message[33..65].copy_from_slice(right);
    message[65] = 0x80;
    message[124..].copy_from_slice(&PAIR_BITS.to_be_bytes());
    blocks
}

/// Hashes `pairs`, `N` at once.
pub(crate) fn hash_pairs<const N: usize>(
    functions: &LaneFunctions<N>,
    prefix: u8,
    pairs: &[[Hash; 2]],
    parents: &mut [Hash],
) {
    let sequential_count_max = (functions.sequential_count_max)();
    for (pairs, parents) in pairs.chunks(N).zip(parents.chunks_mut(N)) {
        if pairs.len() <= sequential_count_max {
            return hash_one_by_one(prefix, pairs, parents);
        }
        // Free lanes repeat the last pair.
        let last = pairs.len() - 1;
        let states =
            functions.hash_pairs(prefix, &std::array::from_fn(|lane| &pairs[lane.min(last)]));
        for (lane, parent) in parents.iter_mut().enumerate() {
            *parent = state_to_hash(&states.each_ref().map(|words| words[lane]));
        }
    }
}

/// Hashes `pairs` without vectors.
pub(crate) fn hash_one_by_one(prefix: u8, pairs: &[[Hash; 2]], parents: &mut [Hash]) {
    for (parent, [left, right]) in parents.iter_mut().zip(pairs) {
        *parent = hash_pair(prefix, left, right);
    }
}

/// The hash states of `N` pairs, by their blocks.
pub(crate) fn hash_pairs_via_padded_blocks<const N: usize>(
    functions: &LaneFunctions<N>,
    prefix: u8,
    pairs: &[&[Hash; 2]; N],
) -> States<N> {
    let blocks = pairs.map(|[left, right]| padded_blocks(prefix, left, right));
    let mut states = INITIAL_STATE.map(|word| [word; N]);
    functions.compress(&mut states, &blocks.each_ref().map(|blocks| &blocks[0]));
    functions.compress(&mut states, &blocks.each_ref().map(|blocks| &blocks[1]));
    states
}
