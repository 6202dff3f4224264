//! The index of a table. For each data block, it has the position of the block and a separator: a
//! key that is not before the block's last entry, but before the first entry of the next block. All
//! separators start with the common prefix of the table's first and last key. Their next eight
//! bytes are stored as numbers in a separate array, so a lookup is a binary search over numbers and
//! rarely compares whole keys. These numbers are the *key heads*. The *rank* orders the entries of one key,
//! newest first: it is the revision or the sequence number.
//!
//! Layout: first key, last key, then per block: varint suffix length, suffix (the separator without
//! the common prefix), varint rank, varint offset, varint length; then per block the first eight
//! suffix bytes as a number (u64, zero-padded), then per block the u32 offset of its entry; then
//! u32 length of the first key, u32 length of the last key, u32 count of blocks.

use super::block::common_prefix_len;
use super::decode::{get_slice, get_varint, u32_at, u64_at};
use super::{MalformedTable, ParseResult, SeekBoundary};
use crate::disk::varint;

const TRAILER_BYTES: usize = 12;

/// The position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockHandle {
    /// Offset in the file.
    pub offset: u64,
    /// Length including the trailer.
    pub len_bytes: u32,
}

/// A data block in an index that is being built.
#[derive(Clone, Copy, Debug)]
struct IndexedBlock {
    /// The end of its separator in the builder's `separators`.
    separator_end: usize,
    /// The rank of the separator.
    rank: u64,
    handle: BlockHandle,
}

/// Collects separators and encodes the index.
#[derive(Debug, Default)]
pub struct IndexBlockBuilder {
    separators: Vec<u8>,
    blocks: Vec<IndexedBlock>,
}

impl IndexBlockBuilder {
    /// Appends a block with its separator.
    pub fn add(&mut self, separator: &[u8], rank: u64, handle: BlockHandle) {
        self.separators.extend_from_slice(separator);
        let separator_end = self.separators.len();
        self.blocks.push(IndexedBlock { separator_end, rank, handle });
    }

    /// The number of blocks.
    pub fn count(&self) -> usize {
        self.blocks.len()
    }

    /// The approximate length of the index if it were finished now.
    pub fn estimated_bytes(&self) -> usize {
        self.separators.len() + self.blocks.len() * 24 + TRAILER_BYTES
    }

    /// Encodes the index of a table from `first_key` to `last_key`.
    pub fn finish(&self, first_key: &[u8], last_key: &[u8]) -> Vec<u8> {
        let prefix_len = common_prefix_len(first_key, last_key);
        let mut out = Vec::with_capacity(self.estimated_bytes() + first_key.len() + last_key.len());
        out.extend_from_slice(first_key);
        out.extend_from_slice(last_key);
        let mut heads = Vec::new();
        let mut offsets = Vec::new();
        let mut start = 0;
        for &IndexedBlock { separator_end: end, rank, handle } in &self.blocks {
            let suffix = &self.separators[start + prefix_len..end];
            start = end;
            heads.extend_from_slice(&key_head(suffix).to_le_bytes());
            offsets.extend_from_slice(&(out.len() as u32).to_le_bytes());
            varint::encode(&mut out, suffix.len() as u64);
            out.extend_from_slice(suffix);
            varint::encode(&mut out, rank);
            varint::encode(&mut out, handle.offset);
            varint::encode(&mut out, u64::from(handle.len_bytes));
        }
        out.extend_from_slice(&heads);
        out.extend_from_slice(&offsets);
        for number in [first_key.len(), last_key.len(), self.blocks.len()] {
            out.extend_from_slice(&(number as u32).to_le_bytes());
        }
        out
    }
}

/// The first eight bytes, zero-padded, as a number that preserves the order.
pub(crate) fn key_head(suffix: &[u8]) -> u64 {
    if let Some(bytes) = suffix.first_chunk::<8>() {
        return u64::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 8];
    bytes[..suffix.len()].copy_from_slice(suffix);
    u64::from_be_bytes(bytes)
}

/// An index that is read in place.
#[derive(Clone, Copy, Debug)]
pub struct IndexBlock<'a> {
    bytes: &'a [u8],
    first_key: &'a [u8],
    last_key: &'a [u8],
    prefix_len: usize,
    key_heads: &'a [u8],
    offsets: &'a [u8],
    count: usize,
}

/// One entry of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexBlockEntry<'a> {
    /// The separator without the common prefix.
    pub suffix: &'a [u8],
    /// The rank of the separator.
    pub rank: u64,
    /// The position of the block.
    pub handle: BlockHandle,
}

impl<'a> IndexBlock<'a> {
    /// Validates the arrays of an index.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> ParseResult<Self> {
        let too_short_error = MalformedTable("the index is shorter than its stated length");
        let trailer_offset = bytes.len().checked_sub(TRAILER_BYTES).ok_or(too_short_error)?;
        let first_key_len = u32_at(bytes, trailer_offset)? as usize;
        let last_key_len = u32_at(bytes, trailer_offset + 4)? as usize;
        let count = u32_at(bytes, trailer_offset + 8)? as usize;
        let offsets_start = count
            .checked_mul(4)
            .and_then(|size| trailer_offset.checked_sub(size))
            .ok_or(too_short_error)?;
        let heads_start = count
            .checked_mul(8)
            .and_then(|size| offsets_start.checked_sub(size))
            .ok_or(too_short_error)?;
        let keys_end = first_key_len
            .checked_add(last_key_len)
            .filter(|end| *end <= heads_start)
            .ok_or(too_short_error)?;
        if count == 0 {
            return Err(MalformedTable("the index contains no block"));
        }
        let first_key = &bytes[..first_key_len];
        let last_key = &bytes[first_key_len..keys_end];
        Ok(IndexBlock {
            bytes: &bytes[..heads_start],
            first_key,
            last_key,
            prefix_len: common_prefix_len(first_key, last_key),
            key_heads: &bytes[heads_start..offsets_start],
            offsets: &bytes[offsets_start..trailer_offset],
            count,
        })
    }

    /// The number of data blocks, at least one.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The smallest key of the table.
    pub fn first_key(&self) -> &'a [u8] {
        self.first_key
    }

    /// The greatest key of the table.
    pub fn last_key(&self) -> &'a [u8] {
        self.last_key
    }

    /// The length of the common prefix of all separators.
    pub fn prefix_len(&self) -> usize {
        self.prefix_len
    }

    /// Entry `number`.
    #[inline]
    pub fn entry(&self, number: usize) -> ParseResult<IndexBlockEntry<'a>> {
        let mut position = u32_at(self.offsets, number.saturating_mul(4))? as usize;
        let suffix_bytes = get_varint(self.bytes, &mut position)?;
        let suffix = get_slice(self.bytes, &mut position, suffix_bytes)?;
        let rank = get_varint(self.bytes, &mut position)?;
        let offset = get_varint(self.bytes, &mut position)?;
        let bytes = u32::try_from(get_varint(self.bytes, &mut position)?)
            .map_err(|_| MalformedTable("a block exceeds the maximum length"))?;
        Ok(IndexBlockEntry { suffix, rank, handle: BlockHandle { offset, len_bytes: bytes } })
    }

    /// The first eight bytes of separator `number`, as stored in the array.
    pub(crate) fn key_head(&self, number: usize) -> ParseResult<u64> {
        u64_at(self.key_heads, number.saturating_mul(8))
    }

    /// The first block whose separator is not before `boundary`; `count` if all are. The boundary
    /// is in this block, or at the start of the next one.
    #[inline]
    pub(crate) fn seek(&self, boundary: &SeekBoundary<'_>) -> ParseResult<usize> {
        let prefix = &self.first_key[..self.prefix_len];
        let Some(rest) = boundary.key.strip_prefix(prefix) else {
            return Ok(if boundary.key < prefix { 0 } else { self.count });
        };
        let suffix_boundary = SeekBoundary { key: rest, ..*boundary };
        let target_head = key_head(suffix_boundary.key);
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low + (high - low) / 2;
            let separator_head = self.key_head(middle)?;
            let is_before = separator_head < target_head
                || separator_head == target_head && {
                    let entry = self.entry(middle)?;
                    suffix_boundary.is_after_entry(entry.suffix, entry.rank)
                };
            if is_before {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// Computes a short key that is at least `last` and less than `next`. `last` must be less than
/// `next`.
pub(crate) fn shortest_separator(last: &[u8], next: &[u8], out: &mut Vec<u8>) {
    out.clear();
    let prefix_len = common_prefix_len(last, next);
    match (last.get(prefix_len), next.get(prefix_len)) {
        (Some(_), Some(_)) if next.len() > prefix_len + 1 => {
            out.extend_from_slice(&next[..=prefix_len]);
        }
        (Some(low), Some(high)) if high - low > 1 => {
            out.extend_from_slice(&last[..prefix_len]);
            out.push(low + 1);
        }
        _ => out.extend_from_slice(last),
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn separators_lie_between_and_are_short() {
        let cases: [(&[u8], &[u8], &[u8]); 5] = [
            (b"apple", b"banana", b"b"),
            (b"abc", b"abcd", b"abc"),
            (b"abcdef", b"abx", b"abd"),
            (b"abcdef", b"abd", b"abcdef"),
            (b"", b"a", b""),
        ];
        for (last, next, expected) in cases {
            let mut out = Vec::new();
            shortest_separator(last, next, &mut out);
            assert_eq!(out, expected);
            assert!(last <= out.as_slice() && out.as_slice() < next);
        }
    }

    #[test]
    fn seek_finds_the_block_of_every_key() {
        let mut builder = IndexBlockBuilder::default();
        let key = |number: u32| format!("user:{:06}", number).into_bytes();
        for number in 0..500u32 {
            builder.add(
                &key(number * 10 + 9),
                0,
                BlockHandle { offset: u64::from(number), len_bytes: 1 },
            );
        }
        let bytes = builder.finish(&key(0), &key(4999));
        let index = IndexBlock::new(&bytes).unwrap();
        for number in 0..5000u32 {
            let block = index.seek(&SeekBoundary::before(&key(number))).unwrap();
            assert_eq!(block as u32, number / 10);
            assert_eq!(index.entry(block).unwrap().handle.offset, u64::from(number / 10));
        }
        assert_eq!(index.seek(&SeekBoundary::after(&key(4999))).unwrap(), 500);
        assert_eq!(index.seek(&SeekBoundary::before(b"a")).unwrap(), 0);
        assert_eq!(index.seek(&SeekBoundary::before(b"z")).unwrap(), 500);
    }
}
