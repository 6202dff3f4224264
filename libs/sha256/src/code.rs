//! The functions that hash messages with one instruction set. Each architecture has a table of these
//! implementations.

use crate::{Block, Hash, States, pair};

#[cfg(target_arch = "aarch64")]
pub(crate) use crate::arm::IMPLEMENTATIONS;
#[cfg(target_arch = "x86_64")]
pub(crate) use crate::x86::IMPLEMENTATIONS;

/// All implementations of other architectures.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(crate) static IMPLEMENTATIONS: [Implementation; 1] = [PORTABLE];

/// The crate `sha2`, one message after the other.
pub(crate) const PORTABLE: Implementation =
    Implementation { name: "portable", is_available: || true, width: Width::One };

/// The implementation of SHA-256 for one instruction set.
pub(crate) struct Implementation {
    pub name: &'static str,
    /// Whether this processor has the instructions.
    pub is_available: fn() -> bool,
    pub width: Width,
}

/// How many messages are hashed at once, and the functions that do it.
#[allow(dead_code, reason = "each architecture has some of these widths")]
pub(crate) enum Width {
    One,
    Two(LaneFunctions<2>),
    Four(LaneFunctions<4>),
    Eight(LaneFunctions<8>),
    Sixteen(LaneFunctions<16>),
}

/// Returns the hash states of `SHA-256(prefix || left || right)` for each pair of hashes.
type HashPairs<const N: usize> = unsafe fn(u8, &[&[Hash; 2]; N]) -> States<N>;

/// The functions for `N` messages at once.
pub(crate) struct LaneFunctions<const N: usize> {
    /// Adds one block to each hash state.
    pub compress: unsafe fn(&mut States<N>, &[&Block; N]),
    /// Hashes pairs; `None` if `compress` on their padded blocks is the fastest way.
    pub hash_pairs: Option<HashPairs<N>>,
    /// With this many messages left or fewer, hashing them one after the other is faster.
    pub sequential_count_max: fn() -> usize,
}

#[expect(unsafe_code, reason = "the compiler cannot know the processor")]
impl<const N: usize> LaneFunctions<N> {
    pub fn compress(&self, states: &mut States<N>, blocks: &[&Block; N]) {
        // SAFETY: functions are reached through a `Backend` only, and that exists only after
        // `is_available` has found their instructions.
        unsafe { (self.compress)(states, blocks) }
    }

    pub fn hash_pairs(&self, prefix: u8, pairs: &[&[Hash; 2]; N]) -> States<N> {
        match self.hash_pairs {
            // SAFETY: as above.
            Some(hash_pairs) => unsafe { hash_pairs(prefix, pairs) },
            None => pair::hash_pairs_via_padded_blocks(self, prefix, pairs),
        }
    }
}
