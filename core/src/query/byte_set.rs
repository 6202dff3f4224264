//! A set of byte strings that numbers them in the order of their arrival: the keys of groups, or the values of a
//! column. A query can fill it with millions, so they share one buffer, and the memory for several of them is
//! fetched at once.

use std::hash::{BuildHasher, RandomState};
use std::hint::{black_box, select_unpredictable};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of strings whose memory is prefetched together.
const PREFETCH_BATCH: usize = 64;
/// Smaller sets stay in the processor's cache, even if a query fills dozens in turn.
const UNPREFETCHED_SLOTS_MAX: usize = 1 << 9;
/// A set with more strings or bytes may not have room for another batch of a few million.
const NEAR_FULL_STRINGS: usize = 8 << 20;
const NEAR_FULL_BYTES: usize = 2 << 30;
/// The bits of a slot that have a position.
const POSITION_MASK: u32 = (1 << 24) - 1;

/// Byte strings in one buffer, of less than 4 GiB together.
#[derive(Clone, Debug, Default)]
pub(super) struct ByteStringList {
    /// The strings. The bytes after the last one belong to the next.
    pub bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl ByteStringList {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start as usize..self.ends[index] as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Ends the string that was appended to `bytes`. Drops it unless `should_keep` accepts it. Returns whether it stays.
    #[inline]
    pub fn finish_string_if(&mut self, should_keep: impl FnOnce(&[u8]) -> bool) -> bool {
        let start = self.ends.last().map_or(0, |end| *end as usize);
        let is_kept = should_keep(&self.bytes[start..]);
        if is_kept {
            self.ends.push(self.bytes.len() as u32)
        } else {
            self.bytes.truncate(start)
        }
        is_kept
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// Different byte strings, fewer than 16 million.
#[derive(Clone, Debug)]
pub(super) struct ByteStringSet {
    pub strings: ByteStringList,
    /// A table with linear probing. A slot is 0, or has 8 bits of a hash and the position of its string plus 1.
    slots: Vec<u32>,
    /// Random, because users choose the strings. It decides only the slots, so it need not repeat from a seed.
    seed: u64,
}

impl Default for ByteStringSet {
    fn default() -> Self {
        ByteStringSet::with_capacity(1)
    }
}

impl ByteStringSet {
    /// An empty set with slots for `count` strings.
    pub fn with_capacity(count: usize) -> Self {
        let slots = vec![0; (2 * count).next_power_of_two()];
        ByteStringSet {
            strings: ByteStringList::default(),
            slots,
            seed: RandomState::new().hash_one(0_u8),
        }
    }

    /// The memory in use.
    pub fn memory_bytes(&self) -> u64 {
        (self.strings.bytes.len() + size_of_val(&*self.strings.ends) + size_of_val(&*self.slots))
            as u64
    }

    /// Whether the set is close to its limits.
    pub fn is_near_full(&self) -> bool {
        self.strings.len() > NEAR_FULL_STRINGS || self.strings.bytes.len() > NEAR_FULL_BYTES
    }

    /// The position of a string.
    pub fn position(&self, string: &[u8]) -> Option<usize> {
        self.find(string, self.hash(string)).ok()
    }

    /// The position of a string, and whether it is new.
    #[inline]
    pub fn insert(&mut self, string: &[u8]) -> (usize, bool) {
        self.insert_hashed(string, self.hash(string))
    }

    /// Inserts the strings at the positions `positions`. Calls `visit` for each one: with its position in `strings`, its
    /// position in the set, and whether it is new.
    #[inline]
    pub fn insert_each(
        &mut self,
        strings: &ByteStringList,
        positions: &[u32],
        mut visit: impl FnMut(usize, usize, bool),
    ) {
        let mut hashes = [0; PREFETCH_BATCH];
        for batch in positions.chunks(PREFETCH_BATCH) {
            for (hash, string_index) in hashes.iter_mut().zip(batch) {
                *hash = self.hash(strings.get(*string_index as usize));
            }
            self.prefetch(&hashes[..batch.len()]);
            for (hash, string_index) in hashes.iter().zip(batch) {
                let (position, is_new) =
                    self.insert_hashed(strings.get(*string_index as usize), *hash);
                visit(*string_index as usize, position, is_new);
            }
        }
    }

    #[inline]
    fn insert_hashed(&mut self, string: &[u8], hash: u64) -> (usize, bool) {
        if 4 * (self.strings.len() + 1) > 3 * self.slots.len() {
            self.grow();
        }
        match self.find(string, hash) {
            Ok(position) => (position, false),
            Err(free_slot) => {
                self.strings.bytes.extend_from_slice(string);
                self.strings.finish_string_if(|_| true);
                self.slots[free_slot] = hash_tag(hash) | self.strings.len() as u32;
                (self.strings.len() - 1, true)
            }
        }
    }

    /// Reads the memory that inserting strings with these hashes will need. In these short loops, no read waits for
    /// another one.
    fn prefetch(&self, hashes: &[u64]) {
        if self.slots.len() <= UNPREFETCHED_SLOTS_MAX || self.strings.len() == 0 {
            return;
        }
        let mut scratch = [0; PREFETCH_BATCH];
        let mask = self.slots.len() - 1;
        let scratch = &mut scratch[..hashes.len()];
        scratch.copy_from_slice(hashes);
        // Each item is first a hash, then the likely position of its string, and then the end of this string.
        for item in scratch.iter_mut() {
            let [first, second] = [0, 1].map(|step| self.slots[(*item as usize + step) & mask]);
            let slot =
                select_unpredictable(first & !POSITION_MASK == hash_tag(*item), first, second);
            let slot = select_unpredictable(slot & !POSITION_MASK == hash_tag(*item), slot, 0);
            *item = (slot & POSITION_MASK).saturating_sub(1).into();
        }
        scratch.iter_mut().for_each(|item| *item = self.strings.ends[*item as usize].into());
        let byte = |end: &u64| self.strings.bytes.get(end.saturating_sub(1) as usize).unwrap_or(&0);
        black_box(scratch.iter().fold(0, |xor, end| xor ^ byte(end)));
    }

    #[inline]
    fn hash(&self, string: &[u8]) -> u64 {
        xxh3_64_with_seed(string, self.seed)
    }

    /// The position of a string, or else the free slot for it.
    #[inline]
    fn find(&self, string: &[u8], hash: u64) -> Result<usize, usize> {
        let mut slot_index = hash as usize;
        loop {
            slot_index &= self.slots.len() - 1;
            let slot = self.slots[slot_index];
            let position = ((slot & POSITION_MASK) as usize).checked_sub(1).ok_or(slot_index)?;
            if slot & !POSITION_MASK == hash_tag(hash)
                && bytes_equal(self.strings.get(position), string)
            {
                return Ok(position);
            }
            slot_index += 1;
        }
    }

    #[cold]
    fn grow(&mut self) {
        assert!(self.slots.len() <= POSITION_MASK as usize / 2 + 1, "a set has too many strings");
        let mask = 2 * self.slots.len() - 1;
        let mut hashes = Vec::with_capacity(PREFETCH_BATCH);
        // The old slots are freed first.
        self.slots = Vec::new();
        self.slots = vec![0; mask + 1];
        for first in (0..self.strings.len()).step_by(PREFETCH_BATCH) {
            let positions = first..self.strings.len().min(first + PREFETCH_BATCH);
            hashes.extend(positions.map(|string_index| {
                (self.hash(self.strings.get(string_index)), string_index as u32 + 1)
            }));
            black_box(
                hashes.iter().fold(0, |xor, (hash, _)| xor ^ self.slots[*hash as usize & mask]),
            );
            for (hash, position) in hashes.drain(..) {
                let mut slot_index = hash as usize & mask;
                while self.slots[slot_index] != 0 {
                    slot_index = (slot_index + 1) & mask;
                }
                self.slots[slot_index] = hash_tag(hash) | position;
            }
        }
    }
}

/// The bits of a hash that its slot has.
#[inline]
fn hash_tag(hash: u64) -> u32 {
    (hash >> 32) as u32 & !POSITION_MASK
}

/// Compares short strings, such as the encodings of numbers, without a call to `memcmp`.
#[inline]
fn bytes_equal(a: &[u8], b: &[u8]) -> bool {
    match a.len() {
        8..=16 if a.len() == b.len() => {
            a.first_chunk::<8>() == b.first_chunk() && a.last_chunk::<8>() == b.last_chunk()
        }
        _ => a == b,
    }
}
