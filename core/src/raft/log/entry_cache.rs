//! The newest entries in memory. They are needed soon, because they are sent to followers and applied. Older entries
//! are read from disk.

use std::collections::VecDeque;

use openraft::entry::RaftEntry;

use crate::raft::types::{RaftLogEntry, RaftPayload};

/// Estimated memory of an entry in addition to its content.
const ENTRY_OVERHEAD_BYTES: usize = 160;
/// Above this size, only the last [`ENTRIES_MAX_ABOVE_SOFT_LIMIT`] entries stay. Followers rarely need older ones, and their
/// memory can be reused while it is still in the caches of the processor.
const SOFT_BYTES_MAX: usize = 2 << 20;
const ENTRIES_MAX_ABOVE_SOFT_LIMIT: usize = 16;

/// Returns the approximate memory of an entry, in bytes.
pub(in crate::raft) fn entry_memory_bytes(entry: &RaftLogEntry) -> usize {
    let content_bytes = match &entry.payload {
        RaftPayload::Normal(command) => command.entry_bytes().len(),
        // These entries are rare and small.
        RaftPayload::Blank | RaftPayload::Membership(_) => 0,
    };
    ENTRY_OVERHEAD_BYTES + content_bytes
}

/// The last entries of the log.
#[derive(Debug)]
pub(in crate::raft) struct RaftEntryCache {
    entries: VecDeque<RaftLogEntry>,
    bytes: usize,
    bytes_max: usize,
}

impl RaftEntryCache {
    /// Entries of at most `bytes_max` bytes stay in memory.
    pub fn new(bytes_max: usize) -> Self {
        RaftEntryCache { entries: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Adds the next entry, and removes the oldest ones while there is too little memory.
    pub fn push(&mut self, entry: RaftLogEntry) {
        self.bytes += entry_memory_bytes(&entry);
        self.entries.push_back(entry);
        while self.is_too_large()
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= entry_memory_bytes(&oldest);
        }
    }

    fn is_too_large(&self) -> bool {
        let exceeds_soft_limit =
            self.bytes > SOFT_BYTES_MAX && self.entries.len() > ENTRIES_MAX_ABOVE_SOFT_LIMIT;
        exceeds_soft_limit || self.bytes > self.bytes_max
    }

    /// Removes the entries from `index` on.
    pub fn truncate(&mut self, index: u64) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.index() >= index) {
            self.bytes -= entry_memory_bytes(&entry);
        }
    }

    /// Removes the entries up to `index`.
    pub fn purge(&mut self, index: u64) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index() <= index) {
            self.bytes -= entry_memory_bytes(&entry);
        }
    }

    /// Returns the index of the first entry in memory, or `None` if there is none.
    fn first_index(&self) -> Option<u64> {
        self.entries.front().map(RaftLogEntry::index)
    }

    /// Returns the entry at `index`, if it is in memory.
    pub fn get(&self, index: u64) -> Option<&RaftLogEntry> {
        let offset = index.checked_sub(self.first_index()?)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::raft::types::{LogId, RaftCommand};
    use crate::shard::replica::raft_entry::ENTRY_HEADER;

    #[test]
    fn the_newest_entries_stay_and_removed_ones_free_their_memory() {
        let mut cache = RaftEntryCache::new(10 * ENTRY_OVERHEAD_BYTES);
        let push_and_get_first_index = |cache: &mut RaftEntryCache, indexes: Range<u64>| {
            for index in indexes {
                let log_id = LogId::new_term_index(1, index);
                cache.push(RaftLogEntry { log_id, payload: RaftPayload::Blank });
            }
            cache.first_index()
        };
        assert_eq!(push_and_get_first_index(&mut cache, 1..11), Some(1));
        assert_eq!(push_and_get_first_index(&mut cache, 11..13), Some(3));
        cache.truncate(8);
        assert_eq!(push_and_get_first_index(&mut cache, 8..13), Some(3));
        cache.purge(6);
        assert_eq!(push_and_get_first_index(&mut cache, 13..17), Some(7));
        assert_eq!(push_and_get_first_index(&mut cache, 17..18), Some(8));
    }

    #[test]
    fn only_a_few_large_entries_use_all_the_memory() {
        for (entry_kib, cached_count) in [(32, 64), (512, 16), (4096, 4)] {
            let mut entry = ENTRY_HEADER.to_vec();
            entry.resize((entry_kib << 10) - ENTRY_OVERHEAD_BYTES, 0);
            let command = RaftCommand::new(entry.into()).unwrap();
            let mut cache = RaftEntryCache::new(16 << 20);
            for index in 0..100 {
                let log_id = LogId::new_term_index(1, index);
                cache.push(RaftLogEntry { log_id, payload: RaftPayload::Normal(command.clone()) });
            }
            assert_eq!(cache.entries.len(), cached_count, "{entry_kib} KiB");
        }
    }
}
