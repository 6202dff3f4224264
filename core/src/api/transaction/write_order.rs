//! The order in which a transaction has written to its collections.
//!
//! The log groups the records of a commit by collection, and so does the stored result that answers a repeated commit. Within
//! a collection they keep their order. So the names of the collections are enough to restore the order of all writes.

use std::collections::VecDeque;

use super::{CommitInfo, WrittenInfo};

/// The collection of each write of a transaction.
#[derive(Clone, Debug, Default)]
pub struct WriteOrder {
    /// The collections, in the order of their first writes.
    collection_names: Vec<String>,
    /// For each write, the position of its collection in `collection_names`.
    collection_indexes: Vec<usize>,
}

impl WriteOrder {
    /// Adds a write to `collection`.
    pub(super) fn add(&mut self, collection: &str) {
        let position = self.position_of(collection).unwrap_or_else(|| {
            self.collection_names.push(collection.to_owned());
            self.collection_names.len() - 1
        });
        self.collection_indexes.push(position);
    }

    fn position_of(&self, collection: &str) -> Option<usize> {
        self.collection_names.iter().rposition(|name| name == collection)
    }

    /// The number of writes whose order a stored result can lack. It is 0 if all have the same collection.
    pub fn interleaved_write_count(&self) -> usize {
        if self.collection_names.len() > 1 { self.collection_indexes.len() } else { 0 }
    }

    /// Puts the records of `commit` into the order of the writes.
    pub fn reorder_records(&self, mut commit: CommitInfo) -> CommitInfo {
        if self.interleaved_write_count() != commit.records.len() {
            return commit;
        }
        // The last queue is for records of unknown collections, so that none is lost.
        let mut queues = vec![VecDeque::<WrittenInfo>::new(); self.collection_names.len() + 1];
        for record in commit.records {
            let position =
                self.position_of(&record.collection).unwrap_or(self.collection_names.len());
            queues[position].push_back(record);
        }
        commit.records =
            self.collection_indexes.iter().filter_map(|index| queues[*index].pop_front()).collect();
        commit.records.extend(queues.into_iter().flatten());
        commit
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    #[test]
    fn the_result_of_a_repeated_commit_gets_the_order_of_the_writes() {
        let mut order = WriteOrder::default();
        ["b", "a", "b", "a"].into_iter().for_each(|name| order.add(name));
        let written_info = |(name, seq): (&str, u64)| WrittenInfo {
            collection: name.into(),
            key: "k".into(),
            seq,
            revision: 1,
        };
        let records = [("a", 1), ("a", 2), ("b", 7), ("b", 8)].map(written_info).into();
        let stored = CommitInfo { transaction: "t".into(), timestamp: None, records };
        let restored = order.reorder_records(stored);
        assert!(restored.records.iter().map(|it| it.seq).eq([7, 1, 8, 2]), "{restored:?}");
        assert_eq!(order.reorder_records(restored.clone()), restored);
    }
}
