//! A data block contains a few hundred sorted entries. Each key is stored as its difference from
//! the previous key. Every sixteenth entry is a restart, whose key is complete. An array holds four
//! bytes of each restart's key: those after the prefix that all keys of the block share. A lookup
//! is therefore a binary search over a few adjacent numbers, followed by at most sixteen entries.
//! Blocks are read in place. Every bound is checked, so invalid bytes cannot cause a panic.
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

use super::read::{get_slice, get_varint, u32_at};
use super::{Boundary, EntryRef, Hit, Malformed, Parsed, TABLE_KEY_BYTES_MAX};
use crate::disk::varint;

/// Length of the data after the arrays.
const TAIL_BYTES: usize = 8;
/// Length of each restart in the arrays.
const RESTART_BYTES: usize = 8;
/// Number of entries per restart.
pub const RESTART_INTERVAL: usize = 16;

/// Builds a block from sorted entries.
#[derive(Debug, Default)]
pub struct BlockBuilder {
    bytes: Vec<u8>,
    /// Offset of each restart.
    restarts: Vec<u32>,
    /// The concatenated keys of the restarts, and the end of each.
    restart_keys: Vec<u8>,
    restart_key_ends: Vec<usize>,
    last_key: Vec<u8>,
    last_seq: u64,
    since_restart: usize,
    has_repeats: bool,
}

impl BlockBuilder {
    /// A builder that writes repeats if `has_repeats` is true.
    pub fn new(has_repeats: bool) -> Self {
        BlockBuilder { has_repeats, ..BlockBuilder::default() }
    }

    /// Appends `entry`. It must follow the previous one in table order.
    pub fn add(&mut self, entry: &EntryRef<'_>) {
        if self.since_restart == RESTART_INTERVAL || self.restarts.is_empty() {
            self.restarts.push(self.bytes.len() as u32);
            self.restart_keys.extend_from_slice(entry.key);
            self.restart_key_ends.push(self.restart_keys.len());
            self.since_restart = 0;
            self.last_seq = 0;
            self.last_key.clear();
        } else if let Some(repeat) = self.repeat(entry) {
            varint::put(&mut self.bytes, repeat);
            self.last_seq = entry.seq;
            self.since_restart += 1;
            return;
        }
        let shared = shared_bytes(&self.last_key, entry.key);
        let rank_is_seq = entry.rank == entry.seq;
        varint::put(&mut self.bytes, (shared as u64) << 2 | u64::from(rank_is_seq) << 1);
        varint::put(&mut self.bytes, (entry.key.len() - shared) as u64);
        if !rank_is_seq {
            varint::put(&mut self.bytes, entry.rank);
        }
        varint::put(&mut self.bytes, varint::zigzag(entry.seq.wrapping_sub(self.last_seq) as i64));
        self.bytes.extend_from_slice(&entry.key[shared..]);
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&entry.key[shared..]);
        self.last_seq = entry.seq;
        self.since_restart += 1;
    }

    /// The encoding of `entry` as a repeat, if it can be one.
    fn repeat(&self, entry: &EntryRef<'_>) -> Option<u64> {
        if !self.has_repeats || entry.rank != entry.seq || entry.key != self.last_key {
            return None;
        }
        Some(self.last_seq.checked_sub(entry.seq)?.checked_mul(2)? | 1)
    }

    /// The length of the block if it were finished now.
    pub fn bytes_len(&self) -> usize {
        self.bytes.len() + RESTART_BYTES * self.restarts.len() + TAIL_BYTES
    }

    /// Whether the block has no entries.
    pub fn is_empty(&self) -> bool {
        self.restarts.is_empty()
    }

    /// Passes the finished block to `consume` and starts a new one with the same buffers.
    pub fn finish<T>(&mut self, take: impl FnOnce(&[u8]) -> T) -> T {
        let first_end = self.restart_key_ends.first().copied().unwrap_or(0);
        let common = shared_bytes(&self.restart_keys[..first_end], &self.last_key);
        self.bytes.extend_from_slice(&self.restart_keys[..common]);
        let mut start = 0;
        for &end in &self.restart_key_ends {
            let head = head(&self.restart_keys[start + common..end]);
            self.bytes.extend_from_slice(&head.to_le_bytes());
            start = end;
        }
        for restart in &self.restarts {
            self.bytes.extend_from_slice(&restart.to_le_bytes());
        }
        self.bytes.extend_from_slice(&(common as u32).to_le_bytes());
        self.bytes.extend_from_slice(&(self.restarts.len() as u32).to_le_bytes());
        let taken = take(&self.bytes);
        self.bytes.clear();
        self.restarts.clear();
        self.restart_keys.clear();
        self.restart_key_ends.clear();
        taken
    }
}

/// The result of a lookup in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The newest matching entry.
    Hit(Hit),
    /// A greater key follows, so no block contains a matching entry.
    Absent,
    /// The block ended before a greater key, so the next block may contain a match.
    Exhausted,
}

/// A block that is read in place.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    entries: &'a [u8],
    /// The common prefix of all keys.
    prefix: &'a [u8],
    /// For each restart, the four bytes of its key that follow `prefix`.
    heads: &'a [u8],
    restarts: &'a [u8],
}

/// The number of shared bytes of a repeat, which shares the whole previous key.
const WHOLE_KEY: usize = usize::MAX;

struct Raw<'a> {
    shared: usize,
    suffix: &'a [u8],
    rank: u64,
    seq: u64,
}

impl<'a> Block<'a> {
    /// Validates the arrays of a block.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Parsed<Self> {
        let wrong = Malformed("a block is too short for its restarts");
        let tail = bytes.len().checked_sub(TAIL_BYTES).ok_or(wrong)?;
        let prefix_bytes = u32_at(bytes, tail)? as usize;
        let count = u32_at(bytes, tail + 4)? as usize;
        let arrays = count
            .checked_mul(RESTART_BYTES)
            .and_then(|size| tail.checked_sub(size))
            .ok_or(wrong)?;
        let prefix = arrays.checked_sub(prefix_bytes).ok_or(wrong)?;
        if count == 0 {
            return Err(wrong);
        }
        let (heads, restarts) = bytes[arrays..tail].split_at(count * 4);
        Ok(Block { entries: &bytes[..prefix], prefix: &bytes[prefix..arrays], heads, restarts })
    }

    /// The number of restarts, at least one.
    pub fn restart_count(&self) -> usize {
        self.restarts.len() / 4
    }

    fn restart(&self, number: usize) -> Parsed<usize> {
        Ok(u32_at(self.restarts, number * 4)? as usize)
    }

    /// The end of the interval of restart `number`.
    fn interval_end(&self, number: usize) -> Parsed<usize> {
        if number + 1 < self.restart_count() {
            self.restart(number + 1)
        } else {
            Ok(self.entries.len())
        }
    }

    /// Decodes the entry at `*offset` and advances `*offset` past it.
    #[inline(always)]
    fn decode(&self, at: &mut usize, last_seq: u64) -> Parsed<Raw<'a>> {
        let bytes = self.entries;
        let head = get_varint(bytes, at)?;
        if head & 1 != 0 {
            let seq = last_seq.checked_sub(head >> 1).filter(|seq| *seq < last_seq);
            let seq = seq.ok_or(Malformed("a repeat is not below the previous entry"))?;
            return Ok(Raw { shared: WHOLE_KEY, suffix: &[], rank: seq, seq });
        }
        let suffix_bytes = get_varint(bytes, at)?;
        let rank = if head & 2 == 0 { Some(get_varint(bytes, at)?) } else { None };
        let seq = last_seq.wrapping_add_signed(varint::unzigzag(get_varint(bytes, at)?));
        let suffix = get_slice(bytes, at, suffix_bytes)?;
        let shared = usize::try_from(head >> 2).map_err(|_| TOO_LONG)?;
        Ok(Raw { shared, suffix, rank: rank.unwrap_or(seq), seq })
    }

    /// The number of restarts whose entry is before `boundary`.
    pub(crate) fn restarts_before(&self, boundary: &Boundary<'_>) -> Parsed<usize> {
        let Some(rest) = boundary.key.strip_prefix(self.prefix) else {
            return Ok(if boundary.key < self.prefix { 0 } else { self.restart_count() });
        };
        let wanted = head(rest);
        let (mut low, mut high) = (0, self.restart_count());
        while low < high {
            let middle = low + (high - low) / 2;
            let found = u32_at(self.heads, middle * 4)?;
            let before = found < wanted
                || found == wanted && {
                    let entry = self.decode(&mut self.restart(middle)?, 0)?;
                    boundary.follows(entry.suffix, entry.rank)
                };
            if before {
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
    pub(crate) fn take_seqs(
        &self,
        number: usize,
        end_seq: u64,
        seqs: &mut Vec<u64>,
    ) -> Parsed<bool> {
        let mut at = self.restart(number)?;
        let end = self.interval_end(number)?;
        let before = seqs.len();
        let mut seq = 0;
        while at < end {
            let entry = self.decode(&mut at, seq)?;
            seq = entry.seq;
            if entry.rank != 1 {
                seqs.truncate(before);
                return Ok(false);
            }
            if seq < end_seq {
                seqs.push(seq);
            }
        }
        if at == end { Ok(true) } else { Err(WRONG_END) }
    }

    /// The first entry of `key` with a rank of at most `rank_max` and a sequence number below
    /// `end_seq`.
    ///
    /// Keys are not reconstructed. `matched` is the number of leading bytes that the previous entry
    /// has in common with `key`. While the previous entry is smaller than `key`, an entry that
    /// shares more than `matched` bytes with it is smaller too, and an entry that shares fewer
    /// bytes is greater.
    pub fn newest(&self, key: &[u8], rank_max: u64, end_seq: u64) -> Parsed<Lookup> {
        let mut interval = self.restarts_before(&Boundary::at(key, rank_max))?.saturating_sub(1);
        let mut at = self.restart(interval)?;
        let mut end = self.interval_end(interval)?;
        let mut matched = 0;
        let mut seq = 0;
        let mut restart = true;
        // Whether the previous entry has `key`.
        let mut is_key = false;
        while at < self.entries.len() {
            if at >= end {
                interval += 1;
                end = self.interval_end(interval)?;
                matched = 0;
                seq = 0;
                restart = true;
            }
            let entry = self.decode(&mut at, seq)?;
            seq = entry.seq;
            let shared = if restart { 0 } else { entry.shared };
            restart = false;
            if shared > matched {
                is_key &= shared == WHOLE_KEY;
                if is_key && entry.rank <= rank_max && seq < end_seq {
                    return Ok(Lookup::Hit(Hit { rank: entry.rank, seq }));
                }
                continue;
            }
            if shared < matched {
                return Ok(Lookup::Absent);
            }
            let rest = &key[matched..];
            let common = shared_bytes(entry.suffix, rest);
            match (entry.suffix.get(common), rest.get(common)) {
                (None, None) if entry.rank <= rank_max && seq < end_seq => {
                    return Ok(Lookup::Hit(Hit { rank: entry.rank, seq }));
                }
                (Some(_), None) => return Ok(Lookup::Absent),
                (Some(found), Some(wanted)) if found > wanted => return Ok(Lookup::Absent),
                rests => (matched, is_key) = (matched + common, rests == (None, None)),
            }
        }
        Ok(Lookup::Exhausted)
    }
}

const TOO_LONG: Malformed = Malformed("an entry shares more bytes than the previous key has");
const WRONG_END: Malformed = Malformed("an interval does not end at the next restart");

/// The first four bytes, zero-padded, as a number that preserves the order.
#[inline]
fn head(suffix: &[u8]) -> u32 {
    if let Some(bytes) = suffix.first_chunk::<4>() {
        return u32::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 4];
    bytes[..suffix.len()].copy_from_slice(suffix);
    u32::from_be_bytes(bytes)
}

/// The length of the common prefix.
#[inline(always)]
pub(crate) fn shared_bytes(a: &[u8], b: &[u8]) -> usize {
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
pub struct Interval {
    keys: Vec<u8>,
    slots: Vec<Slot>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    key_start: usize,
    key_end: usize,
    rank: u64,
    seq: u64,
}

impl Interval {
    /// Loads interval `number` of `block`, replacing the previous one.
    pub fn load(&mut self, block: &Block<'_>, number: usize) -> Parsed<()> {
        self.keys.clear();
        self.slots.clear();
        self.slots.reserve(RESTART_INTERVAL);
        let mut at = block.restart(number)?;
        let end = block.interval_end(number)?;
        let mut key_start = 0;
        let mut key_end = 0;
        let mut seq = 0;
        while at < end {
            if self.slots.len() == RESTART_INTERVAL {
                return Err(Malformed("an interval holds too many entries"));
            }
            let entry = block.decode(&mut at, seq)?;
            seq = entry.seq;
            if entry.shared == WHOLE_KEY {
                self.slots.push(Slot { key_start, key_end, rank: entry.rank, seq });
                continue;
            }
            if entry.shared > key_end - key_start {
                return Err(TOO_LONG);
            }
            if entry.shared + entry.suffix.len() > TABLE_KEY_BYTES_MAX {
                return Err(Malformed("a key exceeds the maximum length"));
            }
            let start = self.keys.len();
            self.keys.extend_from_within(key_start..key_start + entry.shared);
            self.keys.extend_from_slice(entry.suffix);
            key_start = start;
            key_end = self.keys.len();
            self.slots.push(Slot { key_start, key_end, rank: entry.rank, seq });
        }
        if at != end || self.slots.is_empty() {
            return Err(WRONG_END);
        }
        Ok(())
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// Entry `number`.
    pub fn entry(&self, number: usize) -> Option<EntryRef<'_>> {
        let slot = self.slots.get(number)?;
        let key = &self.keys[slot.key_start..slot.key_end];
        Some(EntryRef { key, rank: slot.rank, seq: slot.seq })
    }

    /// The number of entries before `boundary`.
    pub(crate) fn before(&self, boundary: &Boundary<'_>) -> usize {
        let key = |slot: &Slot| &self.keys[slot.key_start..slot.key_end];
        self.slots.partition_point(|slot| boundary.follows(key(slot), slot.rank))
    }
}
