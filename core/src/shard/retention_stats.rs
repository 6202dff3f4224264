//! Counts the records and collections that retention rules have deleted since the shard was opened, for the log and
//! the metrics of a server.

use std::collections::BTreeMap;

use crate::host::sync::Mutex;

/// Records that have expired, and dropped collections that were purged after their retention time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionCounts {
    /// The number of records.
    pub records: u64,
    /// The number of collections.
    pub collections: u64,
}

/// The deletions that retention rules have caused in a shard.
#[derive(Debug, Default)]
pub struct RetentionStats(Mutex<Deletions>);

#[derive(Debug, Default)]
struct Deletions {
    /// The sums over all collections.
    total: DeletionCounts,
    /// The counts that no caller has fetched yet, by name of the collection.
    unreported: BTreeMap<String, DeletionCounts>,
}

impl RetentionStats {
    pub(super) fn record(&self, name: &str, deleted: DeletionCounts) {
        let mut counts = self.0.lock();
        let Deletions { total, unreported } = &mut *counts;
        for sum in [total, unreported.entry(name.to_owned()).or_default()] {
            sum.records += deleted.records;
            sum.collections += deleted.collections;
        }
    }

    /// The sums over all collections.
    pub fn total(&self) -> DeletionCounts {
        self.0.lock().total
    }

    /// Returns what was destroyed since the last call, by name of the collection.
    pub fn take_unreported(&self) -> BTreeMap<String, DeletionCounts> {
        std::mem::take(&mut self.0.lock().unreported)
    }
}
