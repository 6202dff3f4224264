//! Sixteen messages at once with AVX-512.

use std::arch::x86_64::{
    __m512i as Vector, _mm512_add_epi32 as add, _mm512_or_si512 as or, _mm512_ror_epi32,
    _mm512_set1_epi32, _mm512_set4_epi32, _mm512_shuffle_epi8, _mm512_shuffle_i32x4,
    _mm512_slli_epi32 as shift_left, _mm512_srli_epi32 as shift_right, _mm512_ternarylogic_epi32,
    _mm512_unpackhi_epi32, _mm512_unpackhi_epi64, _mm512_unpacklo_epi32, _mm512_unpacklo_epi64,
};
use std::mem::transmute;

use crate::Block;
use crate::rounds::vector_code;

vector_code!(16, "avx512f,avx512bw");

#[inline]
#[target_feature(enable = "avx512f")]
fn load(words: &[u32; 16]) -> Vector {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 16], Vector>(*words) }
}

#[inline]
#[target_feature(enable = "avx512f")]
fn store(vector: Vector) -> [u32; 16] {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    unsafe { transmute::<Vector, [u32; 16]>(vector) }
}

#[inline]
#[target_feature(enable = "avx512f")]
fn splat(word: u32) -> Vector {
    _mm512_set1_epi32(word.cast_signed())
}

#[inline]
#[target_feature(enable = "avx512f")]
fn rotate_right<const RIGHT: i32, const LEFT: i32>(x: Vector) -> Vector {
    _mm512_ror_epi32::<RIGHT>(x)
}

// The constants below are truth tables: bit `4 * x + 2 * y + z` is the result for these three bits.

#[inline]
#[target_feature(enable = "avx512f")]
fn xor3(x: Vector, y: Vector, z: Vector) -> Vector {
    _mm512_ternarylogic_epi32::<0b1001_0110>(x, y, z)
}

#[inline]
#[target_feature(enable = "avx512f")]
fn choose(x: Vector, y: Vector, z: Vector) -> Vector {
    _mm512_ternarylogic_epi32::<0b1100_1010>(x, y, z)
}

#[inline]
#[target_feature(enable = "avx512f")]
fn majority(x: Vector, y: Vector, z: Vector) -> Vector {
    _mm512_ternarylogic_epi32::<0b1110_1000>(x, y, z)
}

/// The words of a block.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn words_of_one(block: &Block) -> Vector {
    let swap = _mm512_set4_epi32(0x0c0d_0e0f, 0x0809_0a0b, 0x0405_0607, 0x0001_0203);
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    _mm512_shuffle_epi8(unsafe { transmute::<Block, Vector>(*block) }, swap)
}

/// Transposes sixteen blocks of sixteen words.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn load_words(blocks: &[&Block; 16]) -> [Vector; 16] {
    let mut words = [splat(0); 16];
    // Groups of four blocks: quarter `q` of vector `4 * group + i` gets word `4 * q + i` of each.
    for group in 0..4 {
        let first = 4 * group;
        let (a, b) = (words_of_one(blocks[first]), words_of_one(blocks[first + 1]));
        let c = words_of_one(blocks[first + 2]);
        let d = words_of_one(blocks[first + 3]);
        let ab = _mm512_unpacklo_epi32(a, b);
        let cd = _mm512_unpacklo_epi32(c, d);
        words[first] = _mm512_unpacklo_epi64(ab, cd);
        words[first + 1] = _mm512_unpackhi_epi64(ab, cd);
        let ab = _mm512_unpackhi_epi32(a, b);
        let cd = _mm512_unpackhi_epi32(c, d);
        words[first + 2] = _mm512_unpacklo_epi64(ab, cd);
        words[first + 3] = _mm512_unpackhi_epi64(ab, cd);
    }
    // Then the quarters are transposed: those of one word come together.
    for i in 0..4 {
        let [a, b, c, d] = [words[i], words[4 + i], words[8 + i], words[12 + i]];
        let ab = even(a, b);
        let cd = even(c, d);
        (words[i], words[8 + i]) = (even(ab, cd), odd(ab, cd));
        let ab = odd(a, b);
        let cd = odd(c, d);
        (words[4 + i], words[12 + i]) = (even(ab, cd), odd(ab, cd));
    }
    words
}

/// Quarters 0 and 2 of both vectors.
#[inline]
#[target_feature(enable = "avx512f")]
fn even(x: Vector, y: Vector) -> Vector {
    _mm512_shuffle_i32x4::<0b10_00_10_00>(x, y)
}

/// Quarters 1 and 3 of both vectors.
#[inline]
#[target_feature(enable = "avx512f")]
fn odd(x: Vector, y: Vector) -> Vector {
    _mm512_shuffle_i32x4::<0b11_01_11_01>(x, y)
}
