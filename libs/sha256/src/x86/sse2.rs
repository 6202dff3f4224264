//! Four messages at once with SSE2, which every 64-bit x86 processor has.

use std::arch::x86_64::{
    __m128i as Vector, _mm_add_epi32 as add, _mm_and_si128 as and, _mm_or_si128 as or,
    _mm_set1_epi32, _mm_shufflehi_epi16, _mm_shufflelo_epi16, _mm_slli_epi16,
    _mm_slli_epi32 as shift_left, _mm_srli_epi16, _mm_srli_epi32 as shift_right,
    _mm_unpackhi_epi32, _mm_unpackhi_epi64, _mm_unpacklo_epi32, _mm_unpacklo_epi64,
    _mm_xor_si128 as xor,
};
use std::mem::transmute;

use crate::Block;
use crate::rounds::vector_code;

vector_code!(4, "sse2");

#[inline]
#[target_feature(enable = "sse2")]
fn load(words: &[u32; 4]) -> Vector {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 4], Vector>(*words) }
}

#[inline]
#[target_feature(enable = "sse2")]
fn store(vector: Vector) -> [u32; 4] {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<Vector, [u32; 4]>(vector) }
}

#[inline]
#[target_feature(enable = "sse2")]
fn splat(word: u32) -> Vector {
    _mm_set1_epi32(word.cast_signed())
}

#[inline]
#[target_feature(enable = "sse2")]
fn rotate_right<const RIGHT: i32, const LEFT: i32>(x: Vector) -> Vector {
    or(shift_right::<RIGHT>(x), shift_left::<LEFT>(x))
}

#[inline]
#[target_feature(enable = "sse2")]
fn xor3(x: Vector, y: Vector, z: Vector) -> Vector {
    xor(xor(x, y), z)
}

#[inline]
#[target_feature(enable = "sse2")]
fn choose(x: Vector, y: Vector, z: Vector) -> Vector {
    xor(and(xor(y, z), x), z)
}

#[inline]
#[target_feature(enable = "sse2")]
fn majority(x: Vector, y: Vector, z: Vector) -> Vector {
    or(and(or(x, y), z), and(x, y))
}

/// A quarter of the words of a block, still in big-endian byte order.
#[inline]
#[target_feature(enable = "sse2")]
fn words_of_one(block: &Block, quarter: usize) -> Vector {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let quarters = unsafe { transmute::<Block, [Vector; 4]>(*block) };
    quarters[quarter]
}

/// Transposes four blocks of sixteen words.
#[inline]
#[target_feature(enable = "sse2")]
fn load_words(blocks: &[&Block; 4]) -> [Vector; 16] {
    let mut words = [splat(0); 16];
    for quarter in 0..4 {
        let (a, b) = (words_of_one(blocks[0], quarter), words_of_one(blocks[1], quarter));
        let c = words_of_one(blocks[2], quarter);
        let d = words_of_one(blocks[3], quarter);
        let ab = _mm_unpacklo_epi32(a, b);
        let cd = _mm_unpacklo_epi32(c, d);
        words[4 * quarter] = swap_bytes(_mm_unpacklo_epi64(ab, cd));
        words[4 * quarter + 1] = swap_bytes(_mm_unpackhi_epi64(ab, cd));
        let ab = _mm_unpackhi_epi32(a, b);
        let cd = _mm_unpackhi_epi32(c, d);
        words[4 * quarter + 2] = swap_bytes(_mm_unpacklo_epi64(ab, cd));
        words[4 * quarter + 3] = swap_bytes(_mm_unpackhi_epi64(ab, cd));
    }
    words
}

/// Reverses the bytes of each word: first its halves, then the bytes of each half.
#[inline]
#[target_feature(enable = "sse2")]
fn swap_bytes(x: Vector) -> Vector {
    let x = _mm_shufflehi_epi16::<0b10_11_00_01>(_mm_shufflelo_epi16::<0b10_11_00_01>(x));
    or(_mm_slli_epi16::<8>(x), _mm_srli_epi16::<8>(x))
}
