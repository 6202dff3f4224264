//! The compression function of SHA-256 (FIPS 180-4 section 6.2.2) on vectors, one message per lane.

use crate::{Block, Hash};

/// `K`, FIPS 180-4 section 4.2.2, in groups of sixteen rounds.
pub(crate) const ROUND_CONSTANTS: [[u32; 16]; 4] = [
    [
        0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4,
        0xab1c5ed5, 0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe,
        0x9bdc06a7, 0xc19bf174,
    ],
    [
        0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc,
        0x76f988da, 0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147,
        0x06ca6351, 0x14292967,
    ],
    [
        0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e,
        0x92722c85, 0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624,
        0xf40e3585, 0x106aa070,
    ],
    [
        0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f,
        0x682e6ff3, 0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb,
        0xbef9a3f7, 0xc67178f2,
    ],
];

/// Defines `compress` and `hash_pairs` for `$lanes` messages at once.
///
/// The module that uses it has a type `Vector` of `$lanes` words and these functions on it: `load`,
/// `store`, `splat`, `add`, `xor3`, `rotate_right` (by its first constant; the second is 32 minus the
/// first, for processors that rotate by two shifts), `shift_right`, `shift_left`, `or`, `choose`,
/// `majority`, and `load_words`, which gives word `i` of all blocks as vector `i`.
///
/// It is a macro and not a generic function, because a function with a target feature is inlined only
/// into functions that have the same feature. For the same reason, closures are not
/// passed to functions. The operations are `#[inline]`, because otherwise some end up in another codegen
/// unit than the code that uses them, and calls make it five times as slow.
macro_rules! vector_code {
    ($lanes:literal, $features:literal) => {
        /// Adds one block to each hash state.
        #[target_feature(enable = $features)]
        pub(crate) fn compress(
            states: &mut $crate::States<$lanes>,
            blocks: &[&$crate::Block; $lanes],
        ) {
            let mut state = [splat(0); 8];
            for (vector, words) in state.iter_mut().zip(&*states) {
                *vector = load(words);
            }
            add_block(&mut state, load_words(blocks));
            for (words, vector) in states.iter_mut().zip(state) {
                *words = store(vector);
            }
        }

        /// The hash states of `SHA-256(prefix || left || right)` for each pair of hashes.
        #[target_feature(enable = $features)]
        pub(crate) fn hash_pairs(
            prefix: u8,
            pairs: &[&[$crate::Hash; 2]; $lanes],
        ) -> $crate::States<$lanes> {
            // The prefix moves all bytes of the hashes by one.
            let hashes = load_words(&pairs.map($crate::rounds::block_of));
            let mut first = [splat(u32::from(prefix) << 24); 16];
            first[0] = or(first[0], shift_right::<8>(hashes[0]));
            for word in 1..16 {
                let before = shift_left::<24>(hashes[word - 1]);
                first[word] = or(before, shift_right::<8>(hashes[word]));
            }
            let mut second = [splat(0); 16];
            second[0] = or(shift_left::<24>(hashes[15]), splat(0x0080_0000));
            second[15] = splat($crate::pair::PAIR_BITS);
            let mut state = [splat(0); 8];
            for (vector, word) in state.iter_mut().zip($crate::INITIAL_STATE) {
                *vector = splat(word);
            }
            add_block(&mut state, first);
            add_block(&mut state, second);
            let mut states = [[0; $lanes]; 8];
            for (words, vector) in states.iter_mut().zip(state) {
                *words = store(vector);
            }
            states
        }

        #[target_feature(enable = $features)]
        fn add_block(state: &mut [Vector; 8], mut w: [Vector; 16]) {
            let mut s = *state;
            let [first, others @ ..] = &$crate::rounds::ROUND_CONSTANTS;
            $crate::rounds::sixteen_rounds!(s w first);
            for constants in others {
                $crate::rounds::schedule!(w 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
                $crate::rounds::sixteen_rounds!(s w constants);
            }
            for (word, new) in state.iter_mut().zip(s) {
                *word = add(*word, new);
            }
        }
    };
}

/// Both hashes of a pair as one block.
#[inline]
pub(crate) fn block_of(pair: &[Hash; 2]) -> &Block {
    pair.as_flattened().first_chunk().expect("two hashes are as long as a block")
}

/// The next sixteen message words in place of the last ones. The indexes are literals, so that the words stay
/// in registers.
macro_rules! schedule {
    ($w:ident $($i:literal)*) => {$(
        let (w1, w14) = ($w[($i + 1) % 16], $w[($i + 14) % 16]);
        let sigma0 = xor3(rotate_right::<7, 25>(w1), rotate_right::<18, 14>(w1), shift_right::<3>(w1));
        let sigma1 =
            xor3(rotate_right::<17, 15>(w14), rotate_right::<19, 13>(w14), shift_right::<10>(w14));
        $w[$i] = add(add($w[$i], sigma0), add($w[($i + 9) % 16], sigma1));
    )*};
}

/// Sixteen rounds on the state `$s`. Instead of moving all words of the state by one place, each round
/// uses them one place further.
macro_rules! sixteen_rounds {
    ($s:ident $w:ident $k:ident) => {
        let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = $s;
        $crate::rounds::round!($w $k 0 a b c d e f g h);
        $crate::rounds::round!($w $k 1 h a b c d e f g);
        $crate::rounds::round!($w $k 2 g h a b c d e f);
        $crate::rounds::round!($w $k 3 f g h a b c d e);
        $crate::rounds::round!($w $k 4 e f g h a b c d);
        $crate::rounds::round!($w $k 5 d e f g h a b c);
        $crate::rounds::round!($w $k 6 c d e f g h a b);
        $crate::rounds::round!($w $k 7 b c d e f g h a);
        $crate::rounds::round!($w $k 8 a b c d e f g h);
        $crate::rounds::round!($w $k 9 h a b c d e f g);
        $crate::rounds::round!($w $k 10 g h a b c d e f);
        $crate::rounds::round!($w $k 11 f g h a b c d e);
        $crate::rounds::round!($w $k 12 e f g h a b c d);
        $crate::rounds::round!($w $k 13 d e f g h a b c);
        $crate::rounds::round!($w $k 14 c d e f g h a b);
        $crate::rounds::round!($w $k 15 b c d e f g h a);
        $s = [a, b, c, d, e, f, g, h];
    };
}

macro_rules! round {
    ($w:ident $k:ident $i:literal $a:ident $b:ident $c:ident $d:ident $e:ident $f:ident $g:ident $h:ident) => {
        let sum1 =
            xor3(rotate_right::<6, 26>($e), rotate_right::<11, 21>($e), rotate_right::<25, 7>($e));
        let sum0 =
            xor3(rotate_right::<2, 30>($a), rotate_right::<13, 19>($a), rotate_right::<22, 10>($a));
        let word = add(add($w[$i], splat($k[$i])), $h);
        let first = add(add(word, choose($e, $f, $g)), sum1);
        $d = add($d, first);
        $h = add(add(first, majority($a, $b, $c)), sum0);
    };
}

pub(crate) use {round, schedule, sixteen_rounds, vector_code};
