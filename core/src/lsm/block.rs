//! A data block contains a few hundred sorted entries. Each key is stored as its difference from
//! the previous key. Every sixteenth entry is a restart, whose key is complete. An array holds four
//! bytes of each restart's key: those after the prefix that all keys of the block share. A lookup
//! is therefore a binary search over a few adjacent numbers, followed by at most sixteen entries.
//! Blocks are read in place. Every bound is checked, so invalid bytes cannot cause a panic.
//!
//! The *rank* orders the entries of one key, newest first. It is the revision in a primary table, and the
//! sequence number in an index table.
//!
//! Entry: varint `shared << 2 | rank_is_seq << 1`, varint suffix length, varint rank (absent if it
//! equals the sequence number), varint zigzag of the difference to the previous sequence number (to
//! 0 at a restart), and the suffix.
//!
//! Repeat: varint `(previous seq - seq) << 1 | 1`. It stands for an entry with the previous key whose rank is its
//! sequence number. Only word indexes have repeats. There, most entries have the key of the one before and need one
//! or two bytes.
//!
//! After the entries: the common prefix, per restart the next four key bytes as a number (u32,
//! zero-padded), per restart the u32 offset of its entry, the u32 length of the prefix, and the u32
//! count of restarts.

use super::decode::{get_slice, get_varint, u32_at};
use super::{EntryRef, MalformedTable, ParseResult, SeekBoundary, TABLE_KEY_BYTES_MAX, TableHit};
use crate::disk::varint;

/// Length of the data after the arrays.
const TRAILER_BYTES: usize = 8;
/// Length of each restart in the arrays.
const RESTART_BYTES: usize = 8;
/// Number of entries per restart.
pub const RESTART_INTERVAL: usize = 16;

/// Builds a block from sorted entries.
#[derive(Debug, Default)]
pub struct DataBlockBuilder {
    bytes: Vec<u8>,
    /// Offset of each restart.
    restart_offsets: Vec<u32>,
    /// The concatenated keys of the restarts, and the end of each.
    restart_keys: Vec<u8>,
    restart_key_ends: Vec<usize>,
    last_key: Vec<u8>,
    last_seq: u64,
    entries_since_restart: usize,
    uses_repeat_encoding: bool,
}

impl DataBlockBuilder {
    /// A builder that writes repeats if `has_repeats` is true.
    pub fn new(has_repeats: bool) -> Self {
        DataBlockBuilder { uses_repeat_encoding: has_repeats, ..DataBlockBuilder::default() }
    }

    /// Appends `entry`. It must follow the previous one in table order.
    pub fn add(&mut self, entry: &EntryRef<'_>) {
        if self.entries_since_restart == RESTART_INTERVAL || self.restart_offsets.is_empty() {
            self.restart_offsets.push(self.bytes.len() as u32);
            self.restart_keys.extend_from_slice(entry.key);
            self.restart_key_ends.push(self.restart_keys.len());
            self.entries_since_restart = 0;
            self.last_seq = 0;
            self.last_key.clear();
        } else if let Some(repeat) = self.encode_repeat(entry) {
            varint::encode(&mut self.bytes, repeat);
            self.last_seq = entry.seq;
            self.entries_since_restart += 1;
            return;
        }
        let shared_len = common_prefix_len(&self.last_key, entry.key);
        let is_rank_seq = entry.rank == entry.seq;
        varint::encode(&mut self.bytes, (shared_len as u64) << 2 | u64::from(is_rank_seq) << 1);
        varint::encode(&mut self.bytes, (entry.key.len() - shared_len) as u64);
        if !is_rank_seq {
            varint::encode(&mut self.bytes, entry.rank);
        }
        varint::encode(
            &mut self.bytes,
            varint::zigzag(entry.seq.wrapping_sub(self.last_seq) as i64),
        );
        self.bytes.extend_from_slice(&entry.key[shared_len..]);
        self.last_key.truncate(shared_len);
        self.last_key.extend_from_slice(&entry.key[shared_len..]);
        self.last_seq = entry.seq;
        self.entries_since_restart += 1;
    }

    /// The encoding of `entry` as a repeat, if it can be one.
    fn encode_repeat(&self, entry: &EntryRef<'_>) -> Option<u64> {
        if !self.uses_repeat_encoding || entry.rank != entry.seq || entry.key != self.last_key {
            return None;
        }
        Some(self.last_seq.checked_sub(entry.seq)?.checked_mul(2)? | 1)
    }

    /// The length of the block if it were finished now.
    pub fn encoded_len(&self) -> usize {
        self.bytes.len() + RESTART_BYTES * self.restart_offsets.len() + TRAILER_BYTES
    }

    /// Whether the block has no entries.
    pub fn is_empty(&self) -> bool {
        self.restart_offsets.is_empty()
    }

    /// Passes the finished block to `consume` and starts a new one with the same buffers.
    pub fn finish<T>(&mut self, consume: impl FnOnce(&[u8]) -> T) -> T {
        let first_end = self.restart_key_ends.first().copied().unwrap_or(0);
        let common_bytes = common_prefix_len(&self.restart_keys[..first_end], &self.last_key);
        self.bytes.extend_from_slice(&self.restart_keys[..common_bytes]);
        let mut start = 0;
        for &end in &self.restart_key_ends {
            let head = key_head(&self.restart_keys[start + common_bytes..end]);
            self.bytes.extend_from_slice(&head.to_le_bytes());
            start = end;
        }
        for restart in &self.restart_offsets {
            self.bytes.extend_from_slice(&restart.to_le_bytes());
        }
        self.bytes.extend_from_slice(&(common_bytes as u32).to_le_bytes());
        self.bytes.extend_from_slice(&(self.restart_offsets.len() as u32).to_le_bytes());
        let result = consume(&self.bytes);
        self.bytes.clear();
        self.restart_offsets.clear();
        self.restart_keys.clear();
        self.restart_key_ends.clear();
        result
    }
}

/// The result of a lookup in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockLookup {
    /// The newest matching entry.
    Hit(TableHit),
    /// A greater key follows, so no block contains a matching entry.
    Absent,
    /// The block ended before a greater key, so the next block may contain a match.
    EndOfBlock,
}

/// A block that is read in place.
#[derive(Clone, Copy, Debug)]
pub struct DataBlock<'a> {
    entries: &'a [u8],
    /// The common prefix of all keys.
    prefix: &'a [u8],
    /// For each restart, the four bytes of its key that follow `prefix`.
    key_heads: &'a [u8],
    restart_offsets: &'a [u8],
}

/// The number of shared bytes of a repeat, which shares the whole previous key.
const SHARED_WHOLE_KEY: usize = usize::MAX;

struct DeltaEntry<'a> {
    shared_len: usize,
    suffix: &'a [u8],
    rank: u64,
    seq: u64,
}

impl<'a> DataBlock<'a> {
    /// Validates the arrays of a block.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> ParseResult<Self> {
        let too_short_error = MalformedTable("a block is too short for its restarts");
        let trailer_offset = bytes.len().checked_sub(TRAILER_BYTES).ok_or(too_short_error)?;
        let prefix_bytes = u32_at(bytes, trailer_offset)? as usize;
        let count = u32_at(bytes, trailer_offset + 4)? as usize;
        let arrays_offset = count
            .checked_mul(RESTART_BYTES)
            .and_then(|size| trailer_offset.checked_sub(size))
            .ok_or(too_short_error)?;
        let prefix_offset = arrays_offset.checked_sub(prefix_bytes).ok_or(too_short_error)?;
        if count == 0 {
            return Err(too_short_error);
        }
        let (key_heads, restarts) = bytes[arrays_offset..trailer_offset].split_at(count * 4);
        Ok(DataBlock {
            entries: &bytes[..prefix_offset],
            prefix: &bytes[prefix_offset..arrays_offset],
            key_heads,
            restart_offsets: restarts,
        })
    }

    /// The number of restarts, at least one.
    pub fn restart_count(&self) -> usize {
        self.restart_offsets.len() / 4
    }

    fn restart_offset(&self, number: usize) -> ParseResult<usize> {
        Ok(u32_at(self.restart_offsets, number * 4)? as usize)
    }

    /// The end of the interval of restart `number`.
    fn interval_end(&self, number: usize) -> ParseResult<usize> {
        if number + 1 < self.restart_count() {
            self.restart_offset(number + 1)
        } else {
            Ok(self.entries.len())
        }
    }

    /// Decodes the entry at `*offset` and advances `*offset` past it.
    #[inline(always)]
    fn decode(&self, offset: &mut usize, last_seq: u64) -> ParseResult<DeltaEntry<'a>> {
        let bytes = self.entries;
        let first_varint = get_varint(bytes, offset)?;
        if first_varint & 1 != 0 {
            let seq = last_seq.checked_sub(first_varint >> 1).filter(|seq| *seq < last_seq);
            let seq = seq.ok_or(MalformedTable("a repeat is not below the previous entry"))?;
            return Ok(DeltaEntry { shared_len: SHARED_WHOLE_KEY, suffix: &[], rank: seq, seq });
        }
        let suffix_bytes = get_varint(bytes, offset)?;
        let rank = if first_varint & 2 == 0 { Some(get_varint(bytes, offset)?) } else { None };
        let seq = last_seq.wrapping_add_signed(varint::unzigzag(get_varint(bytes, offset)?));
        let suffix = get_slice(bytes, offset, suffix_bytes)?;
        let shared_len =
            usize::try_from(first_varint >> 2).map_err(|_| SHARED_PREFIX_TOO_LONG_ERROR)?;
        Ok(DeltaEntry { shared_len, suffix, rank: rank.unwrap_or(seq), seq })
    }

    /// The number of restarts whose entry is before `boundary`.
    pub(crate) fn restarts_before(&self, boundary: &SeekBoundary<'_>) -> ParseResult<usize> {
        let Some(rest) = boundary.key.strip_prefix(self.prefix) else {
            return Ok(if boundary.key < self.prefix { 0 } else { self.restart_count() });
        };
        let target_head = key_head(rest);
        let (mut low, mut high) = (0, self.restart_count());
        while low < high {
            let middle = low + (high - low) / 2;
            let restart_head = u32_at(self.key_heads, middle * 4)?;
            let is_before = restart_head < target_head
                || restart_head == target_head && {
                    let entry = self.decode(&mut self.restart_offset(middle)?, 0)?;
                    boundary.is_after_entry(entry.suffix, entry.rank)
                };
            if is_before {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Appends the sequence numbers below `end_seq` of the entries in interval `number`, without
    /// reading their keys. Returns false and appends nothing if an entry has another rank than 1. Its
    /// key can have further entries.
    pub(crate) fn collect_first_revision_seqs(
        &self,
        number: usize,
        end_seq: u64,
        seqs: &mut Vec<u64>,
    ) -> ParseResult<bool> {
        let mut offset = self.restart_offset(number)?;
        let end = self.interval_end(number)?;
        let len_before = seqs.len();
        let mut seq = 0;
        while offset < end {
            let entry = self.decode(&mut offset, seq)?;
            seq = entry.seq;
            if entry.rank != 1 {
                seqs.truncate(len_before);
                return Ok(false);
            }
            if seq < end_seq {
                seqs.push(seq);
            }
        }
        if offset == end { Ok(true) } else { Err(BAD_INTERVAL_END_ERROR) }
    }

    /// The first entry of `key` with a rank of at most `rank_max` and a sequence number below
    /// `end_seq`.
    ///
    /// Keys are not reconstructed. `matched_len` is the number of leading bytes that the previous entry
    /// has in common with `key`. While the previous entry is smaller than `key`, an entry that
    /// shares more than `matched_len` bytes with it is smaller too, and an entry that shares fewer
    /// bytes is greater.
    pub fn find_newest(&self, key: &[u8], rank_max: u64, end_seq: u64) -> ParseResult<BlockLookup> {
        let mut interval =
            self.restarts_before(&SeekBoundary::before_entry(key, rank_max))?.saturating_sub(1);
        let mut offset = self.restart_offset(interval)?;
        let mut end = self.interval_end(interval)?;
        let mut matched_len = 0;
        let mut seq = 0;
        let mut is_restart = true;
        // Whether the previous entry has `key`.
        let mut is_same_key = false;
        while offset < self.entries.len() {
            if offset >= end {
                interval += 1;
                end = self.interval_end(interval)?;
                matched_len = 0;
                seq = 0;
                is_restart = true;
            }
            let entry = self.decode(&mut offset, seq)?;
            seq = entry.seq;
            let shared_len = if is_restart { 0 } else { entry.shared_len };
            is_restart = false;
            if shared_len > matched_len {
                is_same_key &= shared_len == SHARED_WHOLE_KEY;
                if is_same_key && entry.rank <= rank_max && seq < end_seq {
                    return Ok(BlockLookup::Hit(TableHit { rank: entry.rank, seq }));
                }
                continue;
            }
            if shared_len < matched_len {
                return Ok(BlockLookup::Absent);
            }
            let rest = &key[matched_len..];
            let common_bytes = common_prefix_len(entry.suffix, rest);
            match (entry.suffix.get(common_bytes), rest.get(common_bytes)) {
                (None, None) if entry.rank <= rank_max && seq < end_seq => {
                    return Ok(BlockLookup::Hit(TableHit { rank: entry.rank, seq }));
                }
                (Some(_), None) => return Ok(BlockLookup::Absent),
                (Some(entry_byte), Some(key_byte)) if entry_byte > key_byte => {
                    return Ok(BlockLookup::Absent);
                }
                next_bytes => {
                    (matched_len, is_same_key) =
                        (matched_len + common_bytes, next_bytes == (None, None))
                }
            }
        }
        Ok(BlockLookup::EndOfBlock)
    }
}

const SHARED_PREFIX_TOO_LONG_ERROR: MalformedTable =
    MalformedTable("an entry shares more bytes than the previous key has");
const BAD_INTERVAL_END_ERROR: MalformedTable =
    MalformedTable("an interval does not end at the next restart");

/// The first four bytes, zero-padded, as a number that preserves the order.
#[inline]
fn key_head(suffix: &[u8]) -> u32 {
    if let Some(bytes) = suffix.first_chunk::<4>() {
        return u32::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 4];
    bytes[..suffix.len()].copy_from_slice(suffix);
    u32::from_be_bytes(bytes)
}

/// The length of the common prefix.
#[inline(always)]
pub(crate) fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let bytes_max = a.len().min(b.len());
    let mut count = 0;
    // Compare eight bytes at a time. Single bytes would dominate a lookup with long common
    // prefixes.
    while count + 8 <= bytes_max {
        let left = u64::from_le_bytes(a[count..count + 8].try_into().expect("eight bytes"));
        let right = u64::from_le_bytes(b[count..count + 8].try_into().expect("eight bytes"));
        if left != right {
            return count + ((left ^ right).trailing_zeros() / 8) as usize;
        }
        count += 8;
    }
    while count < bytes_max && a[count] == b[count] {
        count += 1;
    }
    count
}

/// The entries of one restart interval with complete keys, for cursors.
#[derive(Debug, Default)]
pub struct RestartInterval {
    keys: Vec<u8>,
    entries: Vec<IntervalEntry>,
}

#[derive(Clone, Copy, Debug)]
struct IntervalEntry {
    key_start: usize,
    key_end: usize,
    rank: u64,
    seq: u64,
}

impl RestartInterval {
    /// Loads interval `number` of `block`, replacing the previous one.
    pub fn load(&mut self, block: &DataBlock<'_>, number: usize) -> ParseResult<()> {
        self.keys.clear();
        self.entries.clear();
        self.entries.reserve(RESTART_INTERVAL);
        let mut offset = block.restart_offset(number)?;
        let end = block.interval_end(number)?;
        let mut key_start = 0;
        let mut key_end = 0;
        let mut seq = 0;
        while offset < end {
            if self.entries.len() == RESTART_INTERVAL {
                return Err(MalformedTable("an interval holds too many entries"));
            }
            let entry = block.decode(&mut offset, seq)?;
            seq = entry.seq;
            if entry.shared_len == SHARED_WHOLE_KEY {
                self.entries.push(IntervalEntry { key_start, key_end, rank: entry.rank, seq });
                continue;
            }
            if entry.shared_len > key_end - key_start {
                return Err(SHARED_PREFIX_TOO_LONG_ERROR);
            }
            if entry.shared_len + entry.suffix.len() > TABLE_KEY_BYTES_MAX {
                return Err(MalformedTable("a key exceeds the maximum length"));
            }
            let start = self.keys.len();
            self.keys.extend_from_within(key_start..key_start + entry.shared_len);
            self.keys.extend_from_slice(entry.suffix);
            key_start = start;
            key_end = self.keys.len();
            self.entries.push(IntervalEntry { key_start, key_end, rank: entry.rank, seq });
        }
        if offset != end || self.entries.is_empty() {
            return Err(BAD_INTERVAL_END_ERROR);
        }
        Ok(())
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Entry `number`.
    pub fn entry(&self, number: usize) -> Option<EntryRef<'_>> {
        let entry = self.entries.get(number)?;
        let key = &self.keys[entry.key_start..entry.key_end];
        Some(EntryRef { key, rank: entry.rank, seq: entry.seq })
    }

    /// The number of entries before `boundary`.
    pub(crate) fn count_before(&self, boundary: &SeekBoundary<'_>) -> usize {
        let key = |entry: &IntervalEntry| &self.keys[entry.key_start..entry.key_end];
        self.entries.partition_point(|entry| boundary.is_after_entry(key(entry), entry.rank))
    }
}
