//! The bit-packed codes of a column. A code is the integer that represents the value of a row. Each has as many
//! bits as the highest one needs, and is read with one load.

use bytes::Bytes;

use super::RowIndex;

/// The highest code. A code and the bits before it in its first byte must fit into 64 bits.
pub(super) const CODE_MAX: u64 = (1 << 56) - 1;
/// Bytes after the last code, so that eight bytes can be read at each one.
const PADDING_BYTES: usize = 8;

/// One code for each row, lowest bits first.
#[derive(Clone, Debug)]
pub(super) struct PackedCodes {
    bytes: Bytes,
    bits_per_code: usize,
}

impl PackedCodes {
    /// Takes codes from the front of `bytes`. Returns `None` if they are too short.
    pub fn take_from_front(bytes: &mut Bytes, row_count: usize, max_code: u64) -> Option<Self> {
        let (bits, packed_bytes) =
            (bits_per_code(max_code), packed_len(row_count, bits_per_code(max_code)));
        let is_complete = max_code <= CODE_MAX && packed_bytes <= bytes.len();
        is_complete
            .then(|| PackedCodes { bytes: bytes.split_to(packed_bytes), bits_per_code: bits })
    }

    /// Appends codes, of which none is above `max_code`.
    pub fn encode(codes: impl ExactSizeIterator<Item = u64>, max_code: u64, out: &mut Vec<u8>) {
        let bits = bits_per_code(max_code);
        let end = out.len() + packed_len(codes.len(), bits);
        let mut word = 0_u128;
        let mut filled_bits = 0;
        for code in codes {
            (word, filled_bits) = (word | u128::from(code) << filled_bits, filled_bits + bits);
            if filled_bits >= 64 {
                out.extend_from_slice(&(word as u64).to_le_bytes());
                (word, filled_bits) = (word >> 64, filled_bits - 64);
            }
        }
        out.extend_from_slice(&(word as u64).to_le_bytes());
        out.resize(end, 0);
    }

    #[inline(always)]
    pub fn get(&self, row: RowIndex) -> u64 {
        read_code(&self.bytes, self.bits_per_code, row)
    }

    /// Counts those of the first `row_count` codes that are at least `lowest`, which must be above 0.
    ///
    /// The first use of a file checks all of its codes. So this compares all codes in a word at once: adding
    /// `2^bits - lowest` to such a code gives a carry out of its highest bit.
    pub fn count_at_least(&self, row_count: usize, lowest: u64) -> usize {
        let (bytes, bits) = (&self.bytes[..], self.bits_per_code);
        if lowest >> bits > 0 {
            return 0;
        }
        let codes_per_word = CODE_MAX.count_ones() as usize / bits;
        let repeated = |code: u64| (0..codes_per_word).fold(0, |word, _| word << bits | code);
        let high_bits = repeated(1 << (bits - 1));
        let low_bits = repeated((1 << (bits - 1)) - 1);
        let addend = repeated((1 << bits) - lowest);
        let count_in_word = |word_index: usize| {
            let word = read_word(bytes, word_index * codes_per_word * bits);
            let low_sums = (word & low_bits) + (addend & low_bits);
            let carries = (word & addend | (word | addend) & low_sums) & high_bits;
            // In most columns, either all codes of a word count, or none.
            match carries {
                0 => 0,
                _ if carries == high_bits => codes_per_word,
                _ => carries.count_ones() as usize,
            }
        };
        let word_count = row_count / codes_per_word;
        let last_rows = word_count * codes_per_word..row_count;
        (0..word_count).map(count_in_word).sum::<usize>()
            + last_rows.filter(|row| self.get(*row as RowIndex) >= lowest).count()
    }

    #[inline(always)]
    pub fn codes_for_rows<'a>(
        &'a self,
        rows: &'a [RowIndex],
    ) -> impl ExactSizeIterator<Item = u64> + Clone + 'a {
        let bytes = &self.bytes[..];
        let bits = self.bits_per_code;
        rows.iter().map(move |row| read_code(bytes, bits, *row))
    }
}

#[inline(always)]
fn read_code(bytes: &[u8], bits: usize, row: RowIndex) -> u64 {
    read_word(bytes, row as usize * bits) & ((1 << bits) - 1)
}

/// At least 56 bits, from the position `bit` on.
#[inline(always)]
fn read_word(bytes: &[u8], bit: usize) -> u64 {
    let word = bytes[bit / 8..bit / 8 + 8].try_into().expect("eight bytes");
    u64::from_le_bytes(word) >> (bit % 8)
}

fn bits_per_code(max_code: u64) -> usize {
    (u64::BITS - max_code.leading_zeros()) as usize
}

fn packed_len(row_count: usize, bits: usize) -> usize {
    (row_count * bits).div_ceil(8) + PADDING_BYTES
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn counting_whole_words_agrees_with_comparing_each_code() {
        let mut random = StdRng::seed_from_u64(1);
        for bits in (1..=56).cycle().take(56 * 20) {
            let max_code: u64 = (1 << bits) - 1;
            let codes: Vec<u64> = (0..random.random_range(0..200))
                .map(|_| random.random_range(0..=max_code) >> random.random_range(0..bits))
                .collect();
            let mut bytes = Vec::new();
            PackedCodes::encode(codes.iter().copied(), max_code, &mut bytes);
            let packed = PackedCodes::take_from_front(&mut bytes.into(), codes.len(), max_code);
            let packed = packed.unwrap();
            let near_codes = codes.iter().take(5).flat_map(|code| [*code.max(&1), code + 1]);
            for lowest in near_codes.chain([1, 2, max_code, max_code + 1]) {
                let expected = codes.iter().filter(|code| **code >= lowest).count();
                assert_eq!(packed.count_at_least(codes.len(), lowest), expected, "{bits} bits");
            }
        }
    }
}
