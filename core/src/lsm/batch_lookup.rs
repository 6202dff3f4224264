//! Looks up the keys of a batch together. Most keys of an insert are new, and the filters tell this
//! without a search. The keys are tried in the order of their hashes, which is also the order of
//! the bits in every filter. So each filter is read from front to back, and each of its pages is
//! taken from the cache only once.

use bytes::Bytes;

use super::{TableSet, bloom_filter};
use crate::error::Result;

impl TableSet {
    /// For each of `keys`, whether it may be stored. False is always correct.
    pub fn may_contain_each(&self, keys: &[&[u8]]) -> Result<Vec<bool>> {
        let mut may_contain = vec![false; keys.len()];
        if keys.iter().min().is_none_or(|smallest| self.are_all_keys_below(smallest)) {
            return Ok(may_contain);
        }
        let mut by_hash: Vec<(u64, usize)> =
            keys.iter().map(|key| bloom_filter::hash(key)).zip(0..).collect();
        by_hash.sort_unstable();
        for memtable in self.memtables() {
            for &(hash, index) in &by_hash {
                may_contain[index] = may_contain[index] || memtable.may_contain(keys[index], hash);
            }
        }
        for level_number in 0..self.level_count() {
            let level = self.level(level_number);
            let mut cached_filter_pages: Vec<Option<(u32, Bytes)>> = vec![None; level.len()];
            for &(hash, index) in &by_hash {
                if may_contain[index] {
                    continue;
                }
                let key = keys[index];
                // Tables of level 0 overlap. In deeper levels, only one table can contain the key.
                let candidate_indexes = match level_number {
                    0 => 0..level.len(),
                    _ => {
                        let first = level.partition_point(|table| table.meta().last_key[..] < *key);
                        first..level.len().min(first + 1)
                    }
                };
                for table_index in candidate_indexes {
                    if !may_contain[index] && level[table_index].is_in_key_range(key) {
                        may_contain[index] = level[table_index]
                            .may_contain_hash(hash, &mut cached_filter_pages[table_index])?;
                    }
                }
            }
        }
        Ok(may_contain)
    }

    /// Whether all stored keys are less than `key`.
    fn are_all_keys_below(&self, key: &[u8]) -> bool {
        self.max_table_key().is_none_or(|last| last < key)
            && self
                .memtables()
                .iter()
                .all(|memtable| memtable.last_key().is_none_or(|last| last[..] < *key))
    }
}
