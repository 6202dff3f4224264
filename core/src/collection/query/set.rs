//! A set of byte strings that numbers them in the order of their arrival: the keys of groups, or the values of a column. A
//! query can fill it with millions, so they share one buffer, and the memory for several of them is fetched at once.

use std::hash::{BuildHasher, RandomState};
use std::hint::{black_box, select_unpredictable};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The strings that are worth fetching together.
pub(super) const BATCH: usize = 64;
/// So many slots and their strings stay in the processor's cache.
const CACHED_SLOTS: usize = 1 << 14;

/// Byte strings in one buffer, of less than 4 GiB together.
#[derive(Clone, Debug, Default)]
pub(super) struct ByteList {
    /// The strings. The bytes after the last one belong to the next.
    pub bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl ByteList {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub fn get(&self, at: usize) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start as usize..self.ends[at] as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Ends the string that was appended to `bytes`. Drops it unless `is_wanted` accepts it. Returns whether it stays.
    #[inline]
    pub fn end_if(&mut self, is_wanted: impl FnOnce(&[u8]) -> bool) -> bool {
        let start = self.ends.last().map_or(0, |end| *end as usize);
        let stays = is_wanted(&self.bytes[start..]);
        if stays {
            self.ends.push(self.bytes.len() as u32)
        } else {
            self.bytes.truncate(start)
        }
        stays
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// Different byte strings.
#[derive(Clone, Debug)]
pub(super) struct ByteSet {
    pub list: ByteList,
    /// A table with linear probing. A slot is 0, or has 32 bits of a hash and the position of its string plus 1.
    slots: Vec<u64>,
    /// Random, because users choose the strings. It decides only the slots, so it need not repeat from a seed.
    seed: u64,
}

impl Default for ByteSet {
    fn default() -> Self {
        ByteSet::for_count(1)
    }
}

impl ByteSet {
    /// An empty set with slots for `count` strings.
    pub fn for_count(count: usize) -> Self {
        let slots = vec![0; (2 * count).next_power_of_two()];
        ByteSet { list: ByteList::default(), slots, seed: RandomState::new().hash_one(0_u8) }
    }

    /// The memory in use.
    pub fn bytes(&self) -> u64 {
        (self.list.bytes.len() + size_of_val(&*self.list.ends) + size_of_val(&*self.slots)) as u64
    }

    /// The position of a string.
    pub fn position(&self, string: &[u8]) -> Option<usize> {
        self.find(string, self.hash(string)).ok()
    }

    /// The position of a string, and whether it is new.
    #[inline]
    pub fn insert(&mut self, string: &[u8]) -> (usize, bool) {
        if 4 * (self.list.len() + 1) > 3 * self.slots.len() {
            self.grow();
        }
        let hash = self.hash(string);
        match self.find(string, hash) {
            Ok(at) => (at, false),
            Err(free) => {
                self.list.bytes.extend_from_slice(string);
                self.list.end_if(|_| true);
                self.slots[free] = hash << 32 | self.list.len() as u64;
                (self.list.len() - 1, true)
            }
        }
    }

    /// Reads the memory that inserting the first of `strings` will need. In these short loops, no read waits for another one.
    pub fn prefetch(&self, strings: &ByteList) {
        if self.slots.len() <= CACHED_SLOTS || self.list.len() == 0 || strings.len() < 2 {
            return;
        }
        let mut all = [0; BATCH];
        let all = &mut all[..strings.len().min(BATCH)];
        all.iter_mut().zip(strings.iter()).for_each(|(own, string)| *own = self.hash(string));
        for own in all.iter_mut() {
            let slot = self.slots[*own as usize & (self.slots.len() - 1)];
            *own = u64::from(select_unpredictable(slot >> 32 == *own, slot as u32, 0).max(1) - 1);
        }
        all.iter_mut().for_each(|own| *own = self.list.ends[*own as usize].into());
        let byte = |end: &u64| self.list.bytes.get(end.saturating_sub(1) as usize).unwrap_or(&0);
        black_box(all.iter().fold(0, |read, end| read ^ byte(end)));
    }

    #[inline]
    fn hash(&self, string: &[u8]) -> u64 {
        xxh3_64_with_seed(string, self.seed) >> 32
    }

    /// The position of a string, or else the free slot for it.
    #[inline]
    fn find(&self, string: &[u8], hash: u64) -> Result<usize, usize> {
        let mut at = hash as usize;
        loop {
            at &= self.slots.len() - 1;
            let slot = self.slots[at];
            let position = (slot as u32 as usize).checked_sub(1).ok_or(at)?;
            if slot >> 32 == hash && self.list.get(position) == string {
                return Ok(position);
            }
            at += 1;
        }
    }

    #[cold]
    fn grow(&mut self) {
        let mut slots = vec![0; 2 * self.slots.len()];
        let mask = slots.len() - 1;
        for slot in self.slots.iter().filter(|slot| **slot != 0) {
            let mut at = (slot >> 32) as usize & mask;
            while slots[at] != 0 {
                at = (at + 1) & mask;
            }
            slots[at] = *slot;
        }
        self.slots = slots;
    }
}
