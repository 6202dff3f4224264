//! Test vectors for proof readers in any language: files of JSON lines in this folder, their generator, and the
//! engine's verdict.
//!
//! Every line is one vector, `{"name", "valid", …}`. It contains all input except the keys, which are in `keys.json`
//! under the name that the vector gives. The README of this folder describes the fields of each file. Everything
//! follows from [`SEED`]. The suite `vectors` generates the files again in memory and compares them, so they must not
//! be edited manually.

mod generator;
mod log;
mod verdict;

use std::path::PathBuf;

pub use generator::{VectorFiles, generate_vectors};
pub use log::{ORIGIN, VectorLog, VectorSigners};
pub use verdict::engine_verdict;

/// The seed of all random choices in the files.
pub const SEED: u64 = 0x0b10_cdb5;

/// Returns the folder of the files.
pub fn vectors_folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("vectors")
}

/// Pseudo-random numbers by the generator of Steele, Lea and Flood (SplitMix64, OOPSLA 2014). The sequence must never
/// change, so it does not come from a library.
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Creates the sequence of `seed`.
    pub fn new(seed: u64) -> Self {
        SplitMix64(seed)
    }

    /// Returns any number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, which must not be 0. The bias of about 2^-40 does not matter here.
    pub fn next_below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    /// Returns random bytes.
    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.next_u64() as u8)
    }
}
