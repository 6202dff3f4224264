//! A hash table of groups and their accumulators, for one partition or for the pending records of one worker.

use super::accumulators::Accumulators;
use crate::query::aggregate::Aggregation;
use crate::query::byte_set::ByteStringSet;

/// The position of a group's key is also that of its values.
pub(super) struct GroupTable {
    /// The encoded key of each group.
    pub keys: ByteStringSet,
    /// The number of records.
    pub counts: Vec<u64>,
    /// One for each aggregate function, in the order of `Aggregation::measures`.
    pub accumulators: Vec<Accumulators>,
    /// The memory of `accumulators`.
    pub accumulator_bytes: u64,
}

impl GroupTable {
    /// No groups.
    pub fn new(aggregation: &Aggregation) -> Self {
        GroupTable {
            keys: ByteStringSet::default(),
            counts: Vec::new(),
            accumulators: aggregation.measures.iter().map(Accumulators::new).collect(),
            accumulator_bytes: 0,
        }
    }

    /// The estimated memory.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.keys.memory_bytes() + size_of_val(&*self.counts) as u64 + self.accumulator_bytes
    }

    /// The position of the group with this key, which is created if necessary.
    #[inline]
    pub fn find_or_insert(&mut self, key: &[u8]) -> usize {
        if key.is_empty() && !self.counts.is_empty() {
            return 0;
        }
        let (group_index, is_new) = self.keys.insert(key);
        if is_new {
            self.init_new_groups();
        }
        group_index
    }

    /// Creates the groups of the keys that were inserted since the last call.
    pub fn init_new_groups(&mut self) {
        let count = self.keys.strings.len() - self.counts.len();
        self.counts.resize(self.keys.strings.len(), 0);
        self.accumulator_bytes +=
            self.accumulators.iter_mut().map(|it| it.add_groups(count)).sum::<u64>();
    }
}
