//! Eight messages at once with AVX2.

use std::arch::x86_64::{
    __m256i as Vector, _mm_set_epi32, _mm256_add_epi32 as add, _mm256_and_si256 as and,
    _mm256_broadcastsi128_si256, _mm256_or_si256 as or, _mm256_permute2x128_si256,
    _mm256_set1_epi32, _mm256_shuffle_epi8, _mm256_slli_epi32 as shift_left,
    _mm256_srli_epi32 as shift_right, _mm256_unpackhi_epi32, _mm256_unpackhi_epi64,
    _mm256_unpacklo_epi32, _mm256_unpacklo_epi64, _mm256_xor_si256 as xor,
};
use std::mem::transmute;

use crate::Block;
use crate::rounds::vector_code;

vector_code!(8, "avx2");

#[inline]
#[target_feature(enable = "avx2")]
fn load(words: &[u32; 8]) -> Vector {
    // SAFETY: both types have 32 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 8], Vector>(*words) }
}

#[inline]
#[target_feature(enable = "avx2")]
fn store(vector: Vector) -> [u32; 8] {
    // SAFETY: both types have 32 bytes, and every value of them is valid.
    unsafe { transmute::<Vector, [u32; 8]>(vector) }
}

#[inline]
#[target_feature(enable = "avx2")]
fn splat(word: u32) -> Vector {
    _mm256_set1_epi32(word.cast_signed())
}

#[inline]
#[target_feature(enable = "avx2")]
fn rotate_right<const RIGHT: i32, const LEFT: i32>(x: Vector) -> Vector {
    or(shift_right::<RIGHT>(x), shift_left::<LEFT>(x))
}

#[inline]
#[target_feature(enable = "avx2")]
fn xor3(x: Vector, y: Vector, z: Vector) -> Vector {
    xor(xor(x, y), z)
}

#[inline]
#[target_feature(enable = "avx2")]
fn choose(x: Vector, y: Vector, z: Vector) -> Vector {
    xor(and(xor(y, z), x), z)
}

#[inline]
#[target_feature(enable = "avx2")]
fn majority(x: Vector, y: Vector, z: Vector) -> Vector {
    or(and(or(x, y), z), and(x, y))
}

/// The words of half a block.
#[inline]
#[target_feature(enable = "avx2")]
fn words_of_one(block: &Block, half: usize) -> Vector {
    let byte_swap_mask = _mm256_broadcastsi128_si256(_mm_set_epi32(
        0x0c0d_0e0f,
        0x0809_0a0b,
        0x0405_0607,
        0x0001_0203,
    ));
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let halves = unsafe { transmute::<Block, [Vector; 2]>(*block) };
    _mm256_shuffle_epi8(halves[half], byte_swap_mask)
}

/// Transposes eight blocks of sixteen words.
#[inline]
#[target_feature(enable = "avx2")]
fn load_words(blocks: &[&Block; 8]) -> [Vector; 16] {
    let mut words = [splat(0); 16];
    for half in 0..2 {
        // Groups of four blocks: the lower half of vector `4 * group + i` gets word `i` of each, the
        // upper half word `4 + i`.
        let mut groups = [splat(0); 8];
        for group in 0..2 {
            let first = 4 * group;
            let (a, b) = (words_of_one(blocks[first], half), words_of_one(blocks[first + 1], half));
            let c = words_of_one(blocks[first + 2], half);
            let d = words_of_one(blocks[first + 3], half);
            let ab = _mm256_unpacklo_epi32(a, b);
            let cd = _mm256_unpacklo_epi32(c, d);
            groups[first] = _mm256_unpacklo_epi64(ab, cd);
            groups[first + 1] = _mm256_unpackhi_epi64(ab, cd);
            let ab = _mm256_unpackhi_epi32(a, b);
            let cd = _mm256_unpackhi_epi32(c, d);
            groups[first + 2] = _mm256_unpacklo_epi64(ab, cd);
            groups[first + 3] = _mm256_unpackhi_epi64(ab, cd);
        }
        for i in 0..4 {
            let first = groups[i];
            let second = groups[4 + i];
            words[8 * half + i] = _mm256_permute2x128_si256::<0x20>(first, second);
            words[8 * half + 4 + i] = _mm256_permute2x128_si256::<0x31>(first, second);
        }
    }
    words
}
