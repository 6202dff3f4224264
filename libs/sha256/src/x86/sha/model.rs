//! The SHA instructions of x86 in software, after the pseudocode of the Intel 64 and IA-32
//! Architectures Software Developer's Manual, volume 2B. The names are those of the intrinsics.

use std::arch::x86_64::__m128i;
use std::mem::transmute;

/// The words of a vector, lowest first.
fn words(vector: __m128i) -> [u32; 4] {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<__m128i, [u32; 4]>(vector) }
}

fn vector(words: [u32; 4]) -> __m128i {
    // SAFETY: both types have 16 bytes, and every value of them is valid.
    unsafe { transmute::<[u32; 4], __m128i>(words) }
}

fn sigma0(x: u32) -> u32 {
    x.rotate_right(7) ^ x.rotate_right(18) ^ (x >> 3)
}

fn sigma1(x: u32) -> u32 {
    x.rotate_right(17) ^ x.rotate_right(19) ^ (x >> 10)
}

/// SHA256RNDS2: two rounds. `wk` has the sums of their message words and round constants.
pub(crate) fn _mm_sha256rnds2_epu32(source1: __m128i, source2: __m128i, wk: __m128i) -> __m128i {
    let [mut h, mut g, mut d, mut c] = words(source1);
    let [mut f, mut e, mut b, mut a] = words(source2);
    for wk in &words(wk)[..2] {
        let sum1 = e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25);
        let sum0 = a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22);
        let choice = (e & f) ^ (!e & g);
        let majority = (a & b) ^ (a & c) ^ (b & c);
        let temp1 = choice.wrapping_add(sum1).wrapping_add(*wk).wrapping_add(h);
        (h, g, f, e) = (g, f, e, temp1.wrapping_add(d));
        (d, c, b, a) = (c, b, a, temp1.wrapping_add(majority).wrapping_add(sum0));
    }
    vector([f, e, b, a])
}

/// SHA256MSG1: the first half of the next four message words.
pub(crate) fn _mm_sha256msg1_epu32(source1: __m128i, source2: __m128i) -> __m128i {
    let [w0, w1, w2, w3] = words(source1);
    let w4 = words(source2)[0];
    let sums = [(w0, w1), (w1, w2), (w2, w3), (w3, w4)];
    vector(sums.map(|(word, next)| word.wrapping_add(sigma0(next))))
}

/// SHA256MSG2: the second half of the next four message words.
pub(crate) fn _mm_sha256msg2_epu32(source1: __m128i, source2: __m128i) -> __m128i {
    let [_, _, w14, w15] = words(source2);
    let [x0, x1, x2, x3] = words(source1);
    let w16 = x0.wrapping_add(sigma1(w14));
    let w17 = x1.wrapping_add(sigma1(w15));
    vector([w16, w17, x2.wrapping_add(sigma1(w16)), x3.wrapping_add(sigma1(w17))])
}
