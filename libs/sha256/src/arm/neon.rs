//! Four messages at once with NEON, which every 64-bit ARM processor has.

use std::arch::aarch64::{
    uint32x4_t as Vector, vaddq_u32 as add, vbslq_u32 as choose, vdupq_n_u32 as splat, veorq_u32,
    vorrq_u32 as or, vreinterpretq_u8_u32, vreinterpretq_u32_u8, vreinterpretq_u32_u64,
    vreinterpretq_u64_u32, vrev32q_u8, vshlq_n_u32 as shift_left, vshrq_n_u32 as shift_right,
    vsliq_n_u32, vtrn1q_u32, vtrn1q_u64, vtrn2q_u32, vtrn2q_u64,
};
use std::mem::transmute;

use crate::Block;
use crate::rounds::vector_code;

vector_code!(4, "neon");

#[inline]
#[target_feature(enable = "neon")]
fn load(words: &[u32; 4]) -> Vector {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 4], Vector>(*words) }
}

#[inline]
#[target_feature(enable = "neon")]
fn store(vector: Vector) -> [u32; 4] {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<Vector, [u32; 4]>(vector) }
}

/// One shift, and one that keeps the bits it does not fill.
#[inline]
#[target_feature(enable = "neon")]
fn rotate_right<const RIGHT: i32, const LEFT: i32>(x: Vector) -> Vector {
    vsliq_n_u32::<LEFT>(shift_right::<RIGHT>(x), x)
}

#[inline]
#[target_feature(enable = "neon")]
fn xor3(x: Vector, y: Vector, z: Vector) -> Vector {
    veorq_u32(veorq_u32(x, y), z)
}

/// Where `x` and `y` differ, `z` decides.
#[inline]
#[target_feature(enable = "neon")]
fn majority(x: Vector, y: Vector, z: Vector) -> Vector {
    choose(veorq_u32(x, y), z, y)
}

/// A quarter of the words of a block.
#[inline]
#[target_feature(enable = "neon")]
fn words_of_one(block: &Block, quarter: usize) -> Vector {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let quarters = unsafe { transmute::<Block, [Vector; 4]>(*block) };
    vreinterpretq_u32_u8(vrev32q_u8(vreinterpretq_u8_u32(quarters[quarter])))
}

/// The lower halves of two vectors.
#[inline]
#[target_feature(enable = "neon")]
fn lower(x: Vector, y: Vector) -> Vector {
    vreinterpretq_u32_u64(vtrn1q_u64(vreinterpretq_u64_u32(x), vreinterpretq_u64_u32(y)))
}

/// The upper halves of two vectors.
#[inline]
#[target_feature(enable = "neon")]
fn upper(x: Vector, y: Vector) -> Vector {
    vreinterpretq_u32_u64(vtrn2q_u64(vreinterpretq_u64_u32(x), vreinterpretq_u64_u32(y)))
}

/// Transposes four blocks of sixteen words.
#[inline]
#[target_feature(enable = "neon")]
fn load_words(blocks: &[&Block; 4]) -> [Vector; 16] {
    let mut words = [splat(0); 16];
    for quarter in 0..4 {
        let (a, b) = (words_of_one(blocks[0], quarter), words_of_one(blocks[1], quarter));
        let c = words_of_one(blocks[2], quarter);
        let d = words_of_one(blocks[3], quarter);
        let ab = vtrn1q_u32(a, b);
        let cd = vtrn1q_u32(c, d);
        words[4 * quarter] = lower(ab, cd);
        words[4 * quarter + 2] = upper(ab, cd);
        let ab = vtrn2q_u32(a, b);
        let cd = vtrn2q_u32(c, d);
        words[4 * quarter + 1] = lower(ab, cd);
        words[4 * quarter + 3] = upper(ab, cd);
    }
    words
}
