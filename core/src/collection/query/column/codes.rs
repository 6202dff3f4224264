//! The codes of a column. Each has as many bits as the highest one needs, and is read with one load.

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
    /// Returns `None` if `bytes` have another length than these codes need.
    pub fn new(bytes: Bytes, rows: usize, highest: u64) -> Option<Self> {
        let bits = bits(highest);
        (highest <= CODE_MAX && bytes.len() == length(rows, bits)).then_some(Codes { bytes, bits })
    }

    /// Appends codes, of which none is above `highest`.
    pub fn put(codes: impl ExactSizeIterator<Item = u64>, highest: u64, out: &mut Vec<u8>) {
        let (start, bits) = (out.len(), bits(highest));
        out.resize(start + length(codes.len(), bits), 0);
        for (row, code) in codes.enumerate() {
            let bit = row * bits;
            let word = out[start + bit / 8..].first_chunk_mut().expect("the end is padded");
            *word = (u64::from_le_bytes(*word) | code << (bit % 8)).to_le_bytes();
        }
    }

    #[inline(always)]
    pub fn get(&self, row: Row) -> u64 {
        read(&self.bytes, self.bits, row)
    }

    #[inline(always)]
    pub fn of<'a>(&'a self, rows: &'a [Row]) -> impl ExactSizeIterator<Item = u64> + 'a {
        let (bytes, bits) = (&self.bytes[..], self.bits);
        rows.iter().map(move |row| read(bytes, bits, *row))
    }
}

#[inline(always)]
fn read(bytes: &[u8], bits: usize, row: Row) -> u64 {
    let bit = usize::from(row) * bits;
    let word = bytes[bit / 8..bit / 8 + 8].try_into().expect("eight bytes");
    u64::from_le_bytes(word) >> (bit % 8) & ((1 << bits) - 1)
}

fn bits(highest: u64) -> usize {
    (u64::BITS - highest.leading_zeros()) as usize
}

fn length(rows: usize, bits: usize) -> usize {
    (rows * bits).div_ceil(8) + PADDING_BYTES
}
