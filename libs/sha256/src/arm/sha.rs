//! Two messages at once with the SHA instructions of ARM.

use std::arch::aarch64::{
    uint32x4_t as Vector, vaddq_u32 as add, vreinterpretq_u8_u32, vreinterpretq_u32_u8, vrev32q_u8,
    vsha256h2q_u32, vsha256hq_u32, vsha256su0q_u32, vsha256su1q_u32, vuzp1q_u32, vuzp2q_u32,
    vzip1q_u32, vzip2q_u32,
};
use std::mem::transmute;

use crate::interleaved::interleaved_code;
use crate::{Block, States};

interleaved_code!("neon,sha2");

/// Four rounds of a state in two halves.
#[inline]
#[target_feature(enable = "neon,sha2")]
fn four_rounds([abcd, efgh]: [Vector; 2], words: Vector) -> [Vector; 2] {
    [vsha256hq_u32(abcd, efgh, words), vsha256h2q_u32(efgh, abcd, words)]
}

/// Computes the next four message words from the sixteen before them.
#[inline]
#[target_feature(enable = "neon,sha2")]
fn schedule(w0: Vector, w4: Vector, w8: Vector, w12: Vector) -> Vector {
    vsha256su1q_u32(vsha256su0q_u32(w0, w4), w8, w12)
}

/// Makes a vector of four round constants.
#[inline]
#[target_feature(enable = "neon")]
fn constants(constants: &[u32; 4]) -> Vector {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 4], Vector>(*constants) }
}

#[inline]
#[target_feature(enable = "neon")]
fn load_words(block: &Block) -> [Vector; 4] {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let mut words = unsafe { transmute::<Block, [Vector; 4]>(*block) };
    for words in &mut words {
        *words = vreinterpretq_u32_u8(vrev32q_u8(vreinterpretq_u8_u32(*words)));
    }
    words
}

/// Both states in two halves each.
#[inline]
#[target_feature(enable = "neon")]
fn split(states: &States<2>) -> [[Vector; 2]; 2] {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let [ab, cd, ef, gh] = unsafe { transmute::<States<2>, [Vector; 4]>(*states) };
    [[vuzp1q_u32(ab, cd), vuzp1q_u32(ef, gh)], [vuzp2q_u32(ab, cd), vuzp2q_u32(ef, gh)]]
}

/// The inverse of `split`.
#[inline]
#[target_feature(enable = "neon")]
fn join([[abcd_0, efgh_0], [abcd_1, efgh_1]]: [[Vector; 2]; 2]) -> States<2> {
    let words = [
        vzip1q_u32(abcd_0, abcd_1),
        vzip2q_u32(abcd_0, abcd_1),
        vzip1q_u32(efgh_0, efgh_1),
        vzip2q_u32(efgh_0, efgh_1),
    ];
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    unsafe { transmute::<[Vector; 4], States<2>>(words) }
}
