//! A filter that recognises most keys that are not in a memtable. Every insert first checks whether
//! its key exists. With random keys, a search in a large skip list causes a dozen cache misses;
//! this filter causes one or two.
//!
//! It is a Bloom filter whose four bits per key are in one 64-bit word (Putze, Sanders, Singler,
//! "Cache-, Hash- and Space-Efficient Bloom Filters", 2007), with sixteen bits of memory per key.
//! It grows with the memtable by adding further filters, so that small memtables need little
//! memory.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::bloom_filter;

/// Number of keys from which a filter is used. With fewer keys, a search is cheap.
pub(super) const FILTER_KEYS_MIN: usize = 1024;
/// Keys per filter. A memtable of 32 MiB has 300,000 to 700,000 keys.
const FILTER_KEY_CAPACITIES: [usize; 5] = [1 << 14, 1 << 18, 1 << 20, 1 << 23, 1 << 26];
const KEYS_PER_WORD: usize = 4;
const BITS_SET_PER_KEY: u32 = 4;

/// The keys that may be in a memtable.
#[derive(Debug, Default)]
pub(super) struct MemTableFilter {
    /// One filter for each of `FILTER_KEY_CAPACITIES`, allocated when it is needed. Only the writer of the
    /// memtable sets bits, and readers take no lock.
    filters: [OnceLock<Box<[AtomicU64]>>; FILTER_KEY_CAPACITIES.len()],
}

impl MemTableFilter {
    /// Whether there is no filter yet, so that every key may exist.
    pub fn is_unbuilt(&self) -> bool {
        self.filters[0].get().is_none()
    }

    /// Creates the first filter from `keys`, which must be all existing ones. If they are too many
    /// for one filter, creates further ones. Returns the allocated memory. Readers use the filters
    /// when the first one is complete, which is after all others.
    pub fn build(&self, keys: impl Iterator<Item = impl AsRef<[u8]>>) -> u64 {
        let words = new_filter_words(0);
        let mut bytes = words.len() as u64 * 8;
        for (count, key) in keys.enumerate() {
            let hash = bloom_filter::hash(key.as_ref());
            match count < FILTER_KEY_CAPACITIES[0] {
                true => set_bits(&words, hash),
                false => bytes += self.add_all(&[hash], count),
            }
        }
        // Only one thread at a time writes to a memtable, so the filter is not set yet.
        let _ = self.filters[0].set(words);
        bytes
    }

    /// Adds the keys with these [`bloom_filter::hash`] values. `preceding_key_count` is the number of keys before them.
    /// Returns the additional memory. [`MemTableFilter::build`] must have been called before.
    ///
    /// Each key causes a cache miss. The processor waits for many of them at once if the keys of a
    /// batch are added together.
    pub fn add_all(&self, mut hashes: &[u64], mut preceding_key_count: usize) -> u64 {
        let mut bytes = 0;
        while !hashes.is_empty() {
            let (index, free_key_count) = filter_index_and_free_keys(preceding_key_count);
            let (first, rest) = hashes.split_at(hashes.len().min(free_key_count));
            let words = self.filters[index].get_or_init(|| {
                let words = new_filter_words(index);
                bytes += words.len() as u64 * 8;
                words
            });
            first.iter().for_each(|hash| set_bits(words, *hash));
            (hashes, preceding_key_count) = (rest, preceding_key_count + first.len());
        }
        bytes
    }

    /// Whether the key may exist. False is always correct.
    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.is_unbuilt() || self.may_contain_hash(bloom_filter::hash(key))
    }

    /// [`MemTableFilter::may_contain`] for a key with this [`bloom_filter::hash`], if there is a filter.
    pub fn may_contain_hash(&self, hash: u64) -> bool {
        let mask = mask(hash);
        let filters = self.filters.iter().map_while(OnceLock::get);
        filters
            .into_iter()
            .any(|words| words[word_index(hash, words.len())].load(Relaxed) & mask == mask)
    }
}

/// The filter for the next key after `count` others, and the number of keys that fit into it.
fn filter_index_and_free_keys(count: usize) -> (usize, usize) {
    let mut end = 0;
    for (index, capacity) in FILTER_KEY_CAPACITIES.iter().enumerate() {
        end += capacity;
        if count < end {
            return (index, end - count);
        }
    }
    (FILTER_KEY_CAPACITIES.len() - 1, usize::MAX)
}

fn new_filter_words(index: usize) -> Box<[AtomicU64]> {
    (0..FILTER_KEY_CAPACITIES[index] / KEYS_PER_WORD).map(|_| AtomicU64::new(0)).collect()
}

/// Sets the bits of a hash. Only one thread writes, so this needs no atomic read-modify-write, which
/// would wait for the cache miss of each key before the next one.
fn set_bits(words: &[AtomicU64], hash: u64) {
    let word = &words[word_index(hash, words.len())];
    word.store(word.load(Relaxed) | mask(hash), Relaxed);
}

/// The word of a hash, selected by its upper half.
fn word_index(hash: u64, word_count: usize) -> usize {
    (((hash >> 32) * word_count as u64) >> 32) as usize
}

/// The bits of a hash: four times six bits of its lower half.
fn mask(hash: u64) -> u64 {
    (0..BITS_SET_PER_KEY).fold(0, |mask, index| mask | 1 << (hash >> (6 * index) & 63))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn present_keys_always_pass_and_most_absent_keys_are_rejected() {
        let bloom = MemTableFilter::default();
        assert!(bloom.may_contain(b"anything"), "nothing is known at first");
        let key = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let count = FILTER_KEY_CAPACITIES[0] + 50_000;
        let first: Vec<[u8; 8]> = (0..FILTER_KEYS_MIN as u64).map(key).collect();
        let mut bytes = bloom.build(first.iter().map(|key| &key[..]));
        let hash = |index: usize| bloom_filter::hash(&key(index as u64));
        bytes += bloom.add_all(&[hash(FILTER_KEYS_MIN)], FILTER_KEYS_MIN);
        let rest: Vec<u64> = (FILTER_KEYS_MIN + 1..count).map(hash).collect();
        bytes += bloom.add_all(&rest, FILTER_KEYS_MIN + 1);
        assert_eq!(bytes, (FILTER_KEY_CAPACITIES[0] + FILTER_KEY_CAPACITIES[1]) as u64 * 2);
        assert!((0..count as u64).all(|number| bloom.may_contain(&key(number))));
        let absent = 1_000_000..1_100_000u64;
        let false_positives = absent.filter(|number| bloom.may_contain(&key(*number))).count();
        assert!(false_positives < 3_000, "{false_positives} of 100,000 absent keys pass");
    }
}
