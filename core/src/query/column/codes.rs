//! The bit-packed codes of a column. A code is the integer that represents the value of a row. Each has as many
//! bits as the highest one needs, and is read with one load.

use bytes::Bytes;

use super::Row;

/// The highest code. A code and the bits before it in its first byte must fit into 64 bits.
pub(super) const CODE_MAX: u64 = (1 << 56) - 1;
/// Bytes after the last code, so that eight bytes can be read at each one.
const PADDING_BYTES: usize = 8;

/// One code for each row, lowest bits first.
#[derive(Clone, Debug)]
pub(super) struct Codes {
    bytes: Bytes,
    bits: usize,
}

impl Codes {
    /// Takes codes from the front of `bytes`. Returns `None` if they are too short.
    pub fn take(bytes: &mut Bytes, rows: usize, highest: u64) -> Option<Self> {
        let (bits, length) = (bits(highest), length(rows, bits(highest)));
        let is_there = highest <= CODE_MAX && length <= bytes.len();
        is_there.then(|| Codes { bytes: bytes.split_to(length), bits })
    }

    /// Appends codes, of which none is above `highest`.
    pub fn put(codes: impl ExactSizeIterator<Item = u64>, highest: u64, out: &mut Vec<u8>) {
        let bits = bits(highest);
        let end = out.len() + length(codes.len(), bits);
        let mut word = 0_u128;
        let mut filled = 0;
        for code in codes {
            (word, filled) = (word | u128::from(code) << filled, filled + bits);
            if filled >= 64 {
                out.extend_from_slice(&(word as u64).to_le_bytes());
                (word, filled) = (word >> 64, filled - 64);
            }
        }
        out.extend_from_slice(&(word as u64).to_le_bytes());
        out.resize(end, 0);
    }

    #[inline(always)]
    pub fn get(&self, row: Row) -> u64 {
        read(&self.bytes, self.bits, row)
    }

    /// Folds the first `rows` codes. Short ones are read eight at a time.
    #[inline]
    pub fn fold<T>(&self, rows: usize, mut all: T, add: impl Fn(T, u64) -> T) -> T {
        let bits = self.bits;
        let eights = if (1..=8).contains(&self.bits) { rows / 8 } else { 0 };
        for start in (0..eights).map(|eight| eight * bits) {
            let word =
                u64::from_le_bytes(self.bytes[start..start + 8].try_into().expect("eight bytes"));
            all = (0..8).fold(all, |all, at| add(all, word >> (at * bits) & ((1 << bits) - 1)));
        }
        (8 * eights..rows).fold(all, |all, row| add(all, self.get(row as Row)))
    }

    #[inline(always)]
    pub fn of<'a>(&'a self, rows: &'a [Row]) -> impl ExactSizeIterator<Item = u64> + Clone + 'a {
        let bytes = &self.bytes[..];
        let bits = self.bits;
        rows.iter().map(move |row| read(bytes, bits, *row))
    }
}

#[inline(always)]
fn read(bytes: &[u8], bits: usize, row: Row) -> u64 {
    let bit = row as usize * bits;
    let word = bytes[bit / 8..bit / 8 + 8].try_into().expect("eight bytes");
    u64::from_le_bytes(word) >> (bit % 8) & ((1 << bits) - 1)
}

fn bits(highest: u64) -> usize {
    (u64::BITS - highest.leading_zeros()) as usize
}

fn length(rows: usize, bits: usize) -> usize {
    (rows * bits).div_ceil(8) + PADDING_BYTES
}
