//! Two messages at once with the SHA instructions of x86.

use std::arch::x86_64::{
    __m128, __m128i as Vector, _mm_add_epi32 as add, _mm_alignr_epi8, _mm_castps_si128,
    _mm_set_epi32, _mm_shuffle_epi8, _mm_shuffle_epi32, _mm_shuffle_ps, _mm_unpackhi_epi32,
    _mm_unpacklo_epi32,
};
use std::mem::transmute;

// `interleaved_code!` defines `compress`. It calls `split`, `join`, `load_words`, `constants`, `schedule`
// and `four_rounds` of this file.
use crate::interleaved::interleaved_code;
use crate::{Block, States};

/// The compression function that uses the real instructions.
pub(crate) use hardware::compress;

/// The vector operations around the SHA instructions. Sources of the instructions are those of the
/// Intel 64 and IA-32 Architectures Software Developer's Manual, volume 2.
macro_rules! sha_code {
    ($features:literal) => {
        interleaved_code!($features);

        /// Four rounds of a state in the order that the instructions need: words `f e b a` and
        /// `h g d c`, lowest first. Two rounds turn the first vector into the second.
        #[inline]
        #[target_feature(enable = $features)]
        fn four_rounds([abef, cdgh]: [Vector; 2], words: Vector) -> [Vector; 2] {
            let middle = _mm_sha256rnds2_epu32(cdgh, abef, words);
            let upper = _mm_shuffle_epi32::<0b00_00_11_10>(words);
            [_mm_sha256rnds2_epu32(abef, middle, upper), middle]
        }

        // The next four words of the message schedule, from the sixteen before.
        #[inline]
        #[target_feature(enable = $features)]
        fn schedule(w0: Vector, w4: Vector, w8: Vector, w12: Vector) -> Vector {
            let w9 = _mm_alignr_epi8::<4>(w12, w8);
            _mm_sha256msg2_epu32(add(_mm_sha256msg1_epu32(w0, w4), w9), w12)
        }
    };
}

mod hardware {
    use std::arch::x86_64::{_mm_sha256msg1_epu32, _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32};

    use super::*;

    sha_code!("sha,sse2,ssse3,sse4.1");
}

/// The same code on a model of the instructions, for processors that do not have them.
#[cfg(test)]
pub(crate) mod modelled {
    use super::model::{_mm_sha256msg1_epu32, _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32};
    use super::*;

    sha_code!("sse2,ssse3");
}

#[cfg(test)]
mod model;

/// Makes a vector of four round constants.
#[inline]
#[target_feature(enable = "sse2")]
fn constants(constants: &[u32; 4]) -> Vector {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 4], Vector>(*constants) }
}

#[inline]
#[target_feature(enable = "ssse3")]
fn load_words(block: &Block) -> [Vector; 4] {
    let byte_swap_mask = _mm_set_epi32(0x0c0d_0e0f, 0x0809_0a0b, 0x0405_0607, 0x0001_0203);
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let mut words = unsafe { transmute::<Block, [Vector; 4]>(*block) };
    for words in &mut words {
        *words = _mm_shuffle_epi8(*words, byte_swap_mask);
    }
    words
}

/// Words 2 and 0 of both vectors.
#[inline]
#[target_feature(enable = "sse2")]
fn first(x: __m128, y: __m128) -> Vector {
    _mm_castps_si128(_mm_shuffle_ps::<0b00_10_00_10>(x, y))
}

/// Words 3 and 1 of both vectors.
#[inline]
#[target_feature(enable = "sse2")]
fn second(x: __m128, y: __m128) -> Vector {
    _mm_castps_si128(_mm_shuffle_ps::<0b01_11_01_11>(x, y))
}

/// Both states in the order of `four_rounds`.
#[inline]
#[target_feature(enable = "sse2")]
fn split(states: &States<2>) -> [[Vector; 2]; 2] {
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    let [ab, cd, ef, gh] = unsafe { transmute::<States<2>, [__m128; 4]>(*states) };
    [[first(ef, ab), first(gh, cd)], [second(ef, ab), second(gh, cd)]]
}

/// The inverse of `split`.
#[inline]
#[target_feature(enable = "sse2")]
fn join([[abef_0, cdgh_0], [abef_1, cdgh_1]]: [[Vector; 2]; 2]) -> States<2> {
    let mut words = [
        _mm_unpackhi_epi32(abef_0, abef_1),
        _mm_unpackhi_epi32(cdgh_0, cdgh_1),
        _mm_unpacklo_epi32(abef_0, abef_1),
        _mm_unpacklo_epi32(cdgh_0, cdgh_1),
    ];
    for words in &mut words {
        *words = _mm_shuffle_epi32::<0b01_00_11_10>(*words);
    }
    // SAFETY: both types have 64 bytes, and every value of them is valid.
    unsafe { transmute::<[Vector; 4], States<2>>(words) }
}
