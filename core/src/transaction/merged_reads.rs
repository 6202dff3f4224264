//! Merges the results of a read within a transaction: committed records and the uncommitted writes
//! of the transaction itself.

use std::collections::{HashSet, VecDeque};

use crate::document::Document;
use crate::error::{Error, Result};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::query::Sort;
use crate::shard::read::find::to_encoded_record;

/// Order of the merged result.
pub(super) enum MergeOrder {
    /// By key.
    Key { is_reverse: bool },
    /// By the sort of a query. Without a sort, the transaction's own writes come last.
    Sort(Sort),
}

impl MergeOrder {
    /// Returns the sort key of a record, as bytes that compare in this order.
    pub fn sort_key(&self, leaf: &StoredLeaf) -> Result<Vec<u8>> {
        match self {
            MergeOrder::Key { is_reverse: false } => Ok(leaf_key(leaf).to_vec()),
            MergeOrder::Key { is_reverse: true } => Ok(descending_key(leaf_key(leaf))),
            MergeOrder::Sort(sort) => {
                let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else {
                    return Err(Error::invalid(
                        "a record of the result was erased during the read",
                    ));
                };
                let document = Document::from_trusted(body.clone());
                sort.sort_key(&to_encoded_record(leaf, &document)?)
            }
        }
    }
}

/// Encodes a key so that ascending bytes give descending keys. Keys are UTF-8, so no byte is 255. That leaves 255 for
/// a terminator, which sorts a key after its extensions.
fn descending_key(key: &[u8]) -> Vec<u8> {
    key.iter().map(|byte| 254u8.saturating_sub(*byte)).chain([u8::MAX]).collect()
}

fn leaf_key(leaf: &StoredLeaf) -> &[u8] {
    leaf.key.as_deref().unwrap_or_default()
}

/// Iterator over committed records and the transaction's own records in one order. An own record
/// replaces the committed record of the same key.
pub struct MergedRecords {
    committed: Box<dyn Iterator<Item = Result<StoredLeaf>> + Send>,
    next_committed: Option<StoredLeaf>,
    uncommitted: VecDeque<(Vec<u8>, StoredLeaf)>,
    /// All keys the transaction has written, including those whose new records do not match the
    /// query. Committed records of these keys are skipped.
    written_keys: HashSet<Vec<u8>>,
    order: MergeOrder,
    /// Records that may still be returned.
    remaining_count: u64,
}

impl MergedRecords {
    /// Merges `uncommitted`, the transaction's records that match the query, into the committed ones.
    /// Returns at most `limit` records.
    pub(super) fn new(
        committed: impl Iterator<Item = Result<StoredLeaf>> + Send + 'static,
        uncommitted: Vec<StoredLeaf>,
        written_keys: HashSet<Vec<u8>>,
        order: MergeOrder,
        limit: Option<u64>,
    ) -> Result<Self> {
        let keyed = uncommitted.into_iter().map(|leaf| Ok((order.sort_key(&leaf)?, leaf)));
        let mut uncommitted: Vec<(Vec<u8>, StoredLeaf)> = keyed.collect::<Result<_>>()?;
        uncommitted.sort_by(|(left, _), (right, _)| left.cmp(right));
        Ok(MergedRecords {
            committed: Box::new(committed),
            next_committed: None,
            uncommitted: uncommitted.into(),
            written_keys,
            order,
            remaining_count: limit.unwrap_or(u64::MAX),
        })
    }

    fn try_next(&mut self) -> Result<Option<StoredLeaf>> {
        if self.remaining_count == 0 {
            return Ok(None);
        }
        while self.next_committed.is_none() {
            let Some(leaf) = self.committed.next().transpose()? else { break };
            if !self.written_keys.contains(leaf_key(&leaf)) {
                self.next_committed = Some(leaf);
            }
        }
        let is_uncommitted_first = match (&self.next_committed, self.uncommitted.front()) {
            (Some(committed), Some((uncommitted_sort_key, _))) => {
                self.order.precedes(uncommitted_sort_key, committed)?
            }
            (None, _) => true,
            (Some(_), None) => false,
        };
        self.remaining_count -= 1;
        Ok(if is_uncommitted_first {
            self.uncommitted.pop_front().map(|(_, leaf)| leaf)
        } else {
            self.next_committed.take()
        })
    }
}

impl MergeOrder {
    /// Whether the record with the sort key `uncommitted_sort_key` comes before a committed record.
    fn precedes(&self, uncommitted_sort_key: &[u8], committed: &StoredLeaf) -> Result<bool> {
        match self {
            // Without a sort, the order is unspecified. Committed records come in the order of their
            // access path.
            MergeOrder::Sort(sort) if sort.is_empty() => Ok(false),
            _ => Ok(uncommitted_sort_key < &self.sort_key(committed)?[..]),
        }
    }
}

impl Iterator for MergedRecords {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.try_next();
        if result.is_err() {
            self.remaining_count = 0;
        }
        result.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::descending_key;

    #[test]
    fn descending_keys_reverse_the_order_of_keys_with_nul_bytes_too() {
        let descending = ["\u{10ffff}", "b", "ab", "a\0\0", "a\0", "a", "\0"];
        assert!(descending.is_sorted_by_key(|key| descending_key(key.as_bytes())));
    }
}
