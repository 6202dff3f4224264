//! The compression function for processors with SHA instructions, two messages at once. Each of these
//! instructions waits for the result of the one before. A second message fills the time.

/// Defines `compress` for two messages.
///
/// The module that uses it has a type `Vector` of four words and these functions: `split` gives
/// both hash states as two vectors each, `join` is its inverse, `load_words` gives the sixteen
/// words of a block, `add` adds vectors, `constants` makes a vector of four round constants,
/// `schedule` makes the next four message words of the sixteen before, and `four_rounds` does four
/// rounds.
macro_rules! interleaved_code {
    ($features:literal) => {
        /// Adds one block to each hash state.
        #[target_feature(enable = $features)]
        pub(crate) fn compress(states: &mut $crate::States<2>, blocks: &[&$crate::Block; 2]) {
            let start = split(states);
            let mut s = start;
            let mut w = [load_words(blocks[0]), load_words(blocks[1])];
            let [first, others @ ..] = &$crate::rounds::ROUND_CONSTANTS;
            $crate::interleaved::four_rounds!(s w first 0 1 2 3);
            for constants in others {
                $crate::interleaved::schedule!(w 0 1 2 3);
                $crate::interleaved::four_rounds!(s w constants 0 1 2 3);
            }
            for (s, start) in s.iter_mut().zip(start) {
                *s = [add(s[0], start[0]), add(s[1], start[1])];
            }
            *states = join(s);
        }
    };
}

/// Four rounds on both states for each `$i`. The indexes are literals, so that the words stay in registers.
macro_rules! four_rounds {
    ($s:ident $w:ident $k:ident $($i:literal)*) => {$(
        let k = constants(&$k.as_chunks().0[$i]);
        $s = [four_rounds($s[0], add($w[0][$i], k)), four_rounds($s[1], add($w[1][$i], k))];
    )*};
}

/// The next four message words of both messages in place of the last ones, for each `$i`.
macro_rules! schedule {
    ($w:ident $($i:literal)*) => {$(
        for w in &mut $w {
            w[$i] = schedule(w[$i], w[($i + 1) % 4], w[($i + 2) % 4], w[($i + 3) % 4]);
        }
    )*};
}

pub(crate) use {four_rounds, interleaved_code, schedule};
