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

    /// Folds the first `row_count` codes. Short ones are read eight at a time.
    #[inline]
    pub fn fold<T>(
        &self,
        row_count: usize,
        mut accumulator: T,
        combine: impl Fn(T, u64) -> T,
    ) -> T {
        let bits = self.bits_per_code;
        let eight_code_chunk_count =
            if (1..=8).contains(&self.bits_per_code) { row_count / 8 } else { 0 };
        for start in (0..eight_code_chunk_count).map(|chunk| chunk * bits) {
            let word =
                u64::from_le_bytes(self.bytes[start..start + 8].try_into().expect("eight bytes"));
            accumulator = (0..8).fold(accumulator, |accumulator, index| {
                combine(accumulator, word >> (index * bits) & ((1 << bits) - 1))
            });
        }
        (8 * eight_code_chunk_count..row_count)
            .fold(accumulator, |accumulator, row| combine(accumulator, self.get(row as RowIndex)))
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
    let bit = row as usize * bits;
    let word = bytes[bit / 8..bit / 8 + 8].try_into().expect("eight bytes");
    u64::from_le_bytes(word) >> (bit % 8) & ((1 << bits) - 1)
}

fn bits_per_code(max_code: u64) -> usize {
    (u64::BITS - max_code.leading_zeros()) as usize
}

fn packed_len(row_count: usize, bits: usize) -> usize {
    (row_count * bits).div_ceil(8) + PADDING_BYTES
}
