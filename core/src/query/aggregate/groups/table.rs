//! A hash table of groups and their accumulators, for one partition or for the pending records of one worker.

use super::measured::Measured;
use crate::query::aggregate::Aggregation;
use crate::query::set::ByteSet;

/// The position of a group's key is also that of its values.
pub(super) struct Table {
    /// The encoded key of each group.
    pub keys: ByteSet,
    /// The number of records.
    pub counts: Vec<u64>,
    /// In the order of the functions.
    pub measured: Vec<Measured>,
    /// The memory of `measured`.
    pub measured_bytes: u64,
}

impl Table {
    /// No groups.
    pub fn new(aggregation: &Aggregation) -> Self {
        Table {
            keys: ByteSet::default(),
            counts: Vec::new(),
            measured: aggregation.measures.iter().map(Measured::new).collect(),
            measured_bytes: 0,
        }
    }

    /// The estimated memory.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.keys.bytes() + size_of_val(&*self.counts) as u64 + self.measured_bytes
    }

    /// The position of the group with this key, which is created if necessary.
    #[inline]
    pub fn position_of(&mut self, key: &[u8]) -> usize {
        if key.is_empty() && !self.counts.is_empty() {
            return 0;
        }
        let (at, is_new) = self.keys.insert(key);
        if is_new {
            self.begin_groups();
        }
        at
    }

    /// Creates the groups of the keys that were inserted since the last call.
    pub fn begin_groups(&mut self) {
        let count = self.keys.list.len() - self.counts.len();
        self.counts.resize(self.keys.list.len(), 0);
        self.measured_bytes += self.measured.iter_mut().map(|it| it.begin(count)).sum::<u64>();
    }
}
