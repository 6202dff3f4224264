//! SHA-256 (FIPS 180-4) of many messages at once.
//!
//! One SHA-256 is a chain of dependent steps, which leaves most of a processor idle. Messages of a
//! batch do not depend on each other. So their hashes are computed side by side: each lane of a
//! vector register belongs to one message.
//!
//! ```
//! let messages = [["Hello", ", world"], ["", "Hello, world"]].map(|parts| parts.map(str::as_bytes));
//! let mut hashes = [[0; 32]; 2];
//! blockdb_sha256::hash_each(&messages, &mut hashes);
//! assert_eq!(hashes[0], hashes[1]);
//! ```
//!
//! # Which backend runs
//! [`Backend::in_use`] chooses the first of these that the processor can run, but `avx512` only if there are SHA
//! instructions, too: on a processor without them AVX2 loaded records faster.
//!
//! | name | at once | needs | |
//! |---|---|---|---|
//! | `avx512` | 16 | AVX-512 F and BW | rotates and three-operand logic are single instructions |
//! | `sha` | 2 | SHA instructions of x86 or ARM | two messages hide the latency of these instructions |
//! | `avx2` | 8 | AVX2 | |
//! | `neon` | 4 | any 64-bit ARM | |
//! | `sse2` | 4 | any 64-bit x86 | |
//! | `portable` | 1 | nothing | the crate `sha2`, one message after the other |
//!
//! The order follows published measurements. On an Ice Lake server, AVX-512 hashes 2.7 times as fast
//! as SHA instructions (firedancer, pull request 778). On Tiger Lake it needs 0.8 cycles per byte,
//! SHA instructions 1.8 and AVX2 2.4 (Botan, pull request 4878). On Zen 2, AVX2 is slower than SHA
//! instructions for every number of messages (firedancer, pull request 1071).
//!
//! The environment variable `BLOCKDB_SHA256` chooses another backend by its name, for tests and measurements.
//! Results are the same with every backend. [`description`] names the one in use.
//!
//! # Structure
//! `code` defines the functions for an instruction set, and `backend` chooses one of these sets.
//! `message` cuts messages into padded blocks. `lanes` distributes them over lanes. A lane that has
//! finished its message takes the next one. `rounds` has the compression function for vectors of any
//! width, with one file of operations per instruction set. `interleaved` has the compression function
//! for processors with SHA instructions. `pair` hashes the nodes of Merkle trees, and `single_block` messages
//! of up to 55 bytes.

mod backend;
mod code;
mod lanes;
mod message;
mod pair;
mod single_block;
#[cfg(test)]
mod tests;

#[cfg(target_arch = "x86_64")]
mod x86;

#[cfg(target_arch = "aarch64")]
mod arm;

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod interleaved;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod rounds;

pub use backend::{Backend, description};
pub use pair::hash_pair;

/// A SHA-256 hash.
pub type Hash = [u8; 32];

/// One block of a padded message.
type Block = [u8; 64];

/// The hash states of `N` messages, word by word: all first words, then all second words.
type States<const N: usize> = [[u32; N]; 8];

/// The initial hash state, FIPS 180-4 section 5.3.3.
const INITIAL_STATE: [u32; 8] = [
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
];

/// Writes the SHA-256 of `messages[i]` to `hashes[i]`. A message is its parts, one after the other;
/// they are not copied together. Messages may have different lengths.
///
/// # Panics
/// If `messages` and `hashes` have different lengths.
pub fn hash_each<const PARTS: usize>(messages: &[[&[u8]; PARTS]], hashes: &mut [Hash]) {
    Backend::in_use().hash_each(messages, hashes);
}

/// [`hash_each`] for messages of one length. It is faster for up to 55 bytes.
///
/// # Panics
/// If `messages` and `hashes` have different lengths.
pub fn hash_arrays<const L: usize>(messages: &[[u8; L]], hashes: &mut [Hash]) {
    Backend::in_use().hash_arrays(messages, hashes);
}

/// Writes `SHA-256(prefix || pairs[i][0] || pairs[i][1])` to `parents[i]`: one level of a Merkle tree.
/// Faster than [`hash_each`], because all messages have the same two blocks and padding.
///
/// # Panics
/// If `pairs` and `parents` have different lengths.
pub fn hash_pairs(prefix: u8, pairs: &[[Hash; 2]], parents: &mut [Hash]) {
    Backend::in_use().hash_pairs(prefix, pairs, parents);
}

/// The bytes of a hash state.
fn state_to_hash(state: &[u32; 8]) -> Hash {
    let mut hash = [0; 32];
    for (bytes, word) in hash.as_chunks_mut().0.iter_mut().zip(state) {
        *bytes = word.to_be_bytes();
    }
    hash
}
