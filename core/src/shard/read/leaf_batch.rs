//! Reads several leaves in ascending position, so that each ledger frame is decompressed only once, and returns them in
//! the caller's order. The memory of a batch is limited. The leaves that do not fit are read when they are needed.

use crate::error::Result;
use crate::ledger::StoredLeaf;

/// A batch reads no further ahead. Documents that exceed this together fill about a frame each, so their order matters
/// little.
const READ_AHEAD_BYTES: u64 = 512 << 10;

#[allow(
    clippy::large_enum_variant,
    reason = "most slots hold a leaf, and a box would cost an allocation for each"
)]
enum Slot {
    Read(StoredLeaf),
    Unread(u64),
    Unwanted,
}

/// The rest of a batch. Each method takes a function that reads a leaf, and returns `None` for an unwanted one.
#[derive(Default)]
pub(super) struct LeafBatch(std::vec::IntoIter<Slot>);

impl LeafBatch {
    /// Begins the batch of the leaves at `seqs`.
    pub fn new(
        seqs: &[u64],
        mut read: impl FnMut(u64) -> Result<Option<StoredLeaf>>,
    ) -> Result<Self> {
        let mut order: Vec<usize> = (0..seqs.len()).collect();
        order.sort_unstable_by_key(|index| seqs[*index]);
        let mut slots: Vec<Slot> = seqs.iter().copied().map(Slot::Unread).collect();
        let mut held_bytes = 0;
        for index in order {
            let leaf = read(seqs[index])?;
            held_bytes += leaf.as_ref().map_or(0, |leaf| leaf.body_len);
            slots[index] = leaf.map_or(Slot::Unwanted, Slot::Read);
            if held_bytes >= READ_AHEAD_BYTES {
                break;
            }
        }
        Ok(LeafBatch(slots.into_iter()))
    }

    /// Whether [`LeafBatch::next`] has nothing left to look at.
    pub fn is_empty(&self) -> bool {
        self.0.as_slice().is_empty()
    }

    /// Returns the next wanted leaf.
    #[inline]
    pub fn next(
        &mut self,
        mut read: impl FnMut(u64) -> Result<Option<StoredLeaf>>,
    ) -> Result<Option<StoredLeaf>> {
        for slot in &mut self.0 {
            let leaf = match slot {
                Slot::Read(leaf) => Some(leaf),
                Slot::Unread(seq) => read(seq)?,
                Slot::Unwanted => None,
            };
            if leaf.is_some() {
                return Ok(leaf);
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::{Db, Record, Result, doc};

    #[test]
    fn large_documents_keep_their_order_on_each_access_path() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let files = db.create_collection("files", Default::default()).unwrap();
        files.create_index("by_rank", &["rank"], Default::default()).unwrap();
        let ranks: Vec<i64> = (0..40).map(|number| number * 17 % 40).collect();
        for rank in &ranks {
            let document = doc! { "rank": *rank, "size": *rank, "text": "x".repeat(100 << 10) };
            files.insert((format!("{rank:02}"), document)).unwrap();
        }
        let rank_of = |record: Result<Record>| record.unwrap().key.parse::<i64>().unwrap();
        let sorted_by = |field: &str| -> Vec<i64> {
            let filter = doc! { "size": { "$ne": 7 } };
            files.find(filter).unwrap().sort(field).unwrap().iter().unwrap().map(rank_of).collect()
        };
        let ascending: Vec<i64> = (0..40).filter(|rank| *rank != 7).collect();
        for field in ["$key", "rank", "size"] {
            assert_eq!(sorted_by(field), ascending, "{field}");
        }
        let newest_first: Vec<i64> = ranks.into_iter().rev().filter(|rank| *rank != 7).collect();
        assert_eq!(sorted_by("-$seq"), newest_first);
    }
}
