//! The filter of a table: a split-block Bloom filter over its keys. Most lookups of absent keys
//! need no data block.
//!
//! The method is that of the Apache Parquet format (specification "Parquet Bloom Filter", after
//! Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters", 2007). A hash
//! selects one block of 256 bits and sets one bit in each of its eight words, so a lookup reads 32
//! adjacent bytes. Unlike Parquet, it uses XXH3 (64 bits, seed 0) instead of XXH64.
//!
//! The blocks are stored in pages of [`PAGE_BYTES`], which are cached individually. So a filter of
//! several megabytes is never read or held in memory as a whole.

use xxhash_rust::xxh3::xxh3_64;

/// Length of one block: eight words of 32 bits.
pub const BLOCK_BYTES: usize = 32;
/// Length of a page, except for the last one.
pub const PAGE_BYTES: usize = 4096;
const PAGE_BLOCKS: u32 = (PAGE_BYTES / BLOCK_BYTES) as u32;

/// Odd multipliers from the Parquet specification.
const SALTS: [u32; 8] = [
    0x47b6_137b,
    0x4497_4d91,
    0x8824_ad5b,
    0xa2b7_289d,
    0x7054_95c7,
    0x2df1_424b,
    0x9efc_4947,
    0x5c6b_fb31,
];

/// The hash of a key in the filter.
#[inline]
pub fn hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// The bit of word `word_index` that `hash` selects.
#[inline]
fn word_mask(hash: u64, word_index: usize) -> u32 {
    1 << ((hash as u32).wrapping_mul(SALTS[word_index]) >> 27)
}

/// The block of `hash` among `block_count`.
#[inline]
fn block_index(hash: u64, block_count: u32) -> u32 {
    (((hash >> 32) * u64::from(block_count)) >> 32) as u32
}

/// The position of a hash in the filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterProbe {
    /// The number of the page.
    pub page: u32,
    offset_in_page: usize,
    hash: u64,
}

impl FilterProbe {
    /// The probe for `hash` in a filter of `block_count` blocks.
    #[inline]
    pub fn new(hash: u64, block_count: u32) -> Self {
        let block = block_index(hash, block_count);
        let offset = (block % PAGE_BLOCKS) as usize * BLOCK_BYTES;
        FilterProbe { page: block / PAGE_BLOCKS, offset_in_page: offset, hash }
    }

    /// Whether the table may contain the key; `None` if the page is too short.
    #[inline]
    pub fn may_contain(&self, page: &[u8]) -> Option<bool> {
        let block = page.get(self.offset_in_page..self.offset_in_page + BLOCK_BYTES)?;
        let mut missing_bits = 0;
        for (word_index, bytes) in block.as_chunks::<4>().0.iter().enumerate() {
            let bits = u32::from_le_bytes(*bytes);
            missing_bits |= word_mask(self.hash, word_index) & !bits;
        }
        Some(missing_bits == 0)
    }
}

/// Length of page `page` in a filter of `block_count` blocks; 0 after the last.
pub fn page_bytes(page: u32, block_count: u32) -> usize {
    let remaining_blocks = block_count.saturating_sub(page.saturating_mul(PAGE_BLOCKS));
    remaining_blocks.min(PAGE_BLOCKS) as usize * BLOCK_BYTES
}

/// The number of pages in a filter of `block_count` blocks.
pub fn page_count(block_count: u32) -> u32 {
    block_count.div_ceil(PAGE_BLOCKS)
}

/// Collects the hashes of a table's keys. The size of the filter depends on their number.
#[derive(Debug, Default)]
pub struct FilterBuilder {
    hashes: Vec<u64>,
}

impl FilterBuilder {
    /// Adds one distinct key.
    pub fn add(&mut self, key: &[u8]) {
        self.hashes.push(hash(key));
    }

    /// The number of keys added.
    pub fn count(&self) -> usize {
        self.hashes.len()
    }

    /// The encoded filter with `bits_per_key`, at least one block.
    pub fn finish(&self, bits_per_key: u32) -> Vec<u8> {
        let bits = self.hashes.len() as u64 * u64::from(bits_per_key);
        let block_count =
            bits.div_ceil(8 * BLOCK_BYTES as u64).clamp(1, u64::from(u32::MAX)) as u32;
        let mut bytes = vec![0; block_count as usize * BLOCK_BYTES];
        for &hash in &self.hashes {
            let start = block_index(hash, block_count) as usize * BLOCK_BYTES;
            for (word_index, word_bytes) in
                bytes[start..start + BLOCK_BYTES].as_chunks_mut::<4>().0.iter_mut().enumerate()
            {
                let bits = u32::from_le_bytes(*word_bytes);
                *word_bytes = (bits | word_mask(hash, word_index)).to_le_bytes();
            }
        }
        bytes
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn may_contain(filter: &[u8], key: &[u8]) -> bool {
        let block_count = (filter.len() / BLOCK_BYTES) as u32;
        let probe = FilterProbe::new(hash(key), block_count);
        let start = probe.page as usize * PAGE_BYTES;
        let page = &filter[start..start + page_bytes(probe.page, block_count)];
        probe.may_contain(page).expect("the page is whole")
    }

    #[test]
    fn every_added_key_is_found_and_few_others_are() {
        // Slightly more than expected according to the Parquet specification.
        for (bits_per_key, false_positives_max) in [(8, 4000), (10, 1600), (12, 800)] {
            let mut builder = FilterBuilder::default();
            for number in 0u32..20_000 {
                builder.add(&number.to_be_bytes());
            }
            let filter = builder.finish(bits_per_key);
            assert!((0u32..20_000).all(|number| may_contain(&filter, &number.to_be_bytes())));
            let false_positives = (20_000u32..120_000)
                .filter(|number| may_contain(&filter, &number.to_be_bytes()))
                .count();
            assert!(
                false_positives < false_positives_max,
                "{false_positives} of 100000 absent keys pass at {bits_per_key} bits"
            );
        }
    }

    #[test]
    fn an_empty_filter_knows_nothing_and_a_short_page_is_not_trusted() {
        let filter = FilterBuilder::default().finish(10);
        assert_eq!(filter.len(), BLOCK_BYTES);
        assert!(!may_contain(&filter, b"a"));
        assert_eq!(FilterProbe::new(hash(b"a"), 1).may_contain(&filter[..31]), None);
        assert_eq!(page_bytes(1, 129), BLOCK_BYTES);
        assert_eq!(page_bytes(2, 129), 0);
        assert_eq!(page_count(129), 2);
    }
}
