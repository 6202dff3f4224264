//! Leaves of a ledger that cannot be read when its tables are rebuilt.

use std::ops::Range;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::collection::CollectionDescriptor;
use crate::error::Error;
use crate::ledger::StoredLeaf;
use crate::shard::open_collection::OpenCollection;
use crate::shard::repair::rebuild::RepairedCollection;

/// The maximum number of lost ranges, and of their keys, that a repair lists for each collection.
const LOST_REPORTED_MAX: usize = 1_000;

/// Damaged leaves of a ledger. If only the document of a record is damaged, it has an entry of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostLeaves {
    /// Sequence number of the first leaf.
    pub first_seq: u64,
    /// Number of leaves. Some of them may be block headers or settings.
    pub leaves: u64,
    /// The keys of the records, as far as they are known.
    pub keys: Vec<String>,
    /// The damaged file.
    pub file: PathBuf,
    /// The offset of the damage, if it is known.
    pub offset: Option<u64>,
    /// A readable description.
    pub what: String,
}

impl RepairedCollection {
    /// The result for a collection whose tables could not be rebuilt, because of this damage of its ledger.
    pub(in crate::shard) fn for_unreadable_ledger(
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
        error: &Error,
    ) -> Self {
        let mut unreadable = UnreadableLeaves::default();
        let error = error.duplicate().note("the ledger cannot be read, so nothing was rebuilt");
        unreadable.add_range(0..collection.ledger.position().end_seq, None, error);
        let name = descriptor.name.clone();
        let lost = unreadable.into_lost();
        RepairedCollection { name, records: 0, indexes: 0, corrected: 0, lost }
    }
}

impl LostLeaves {
    fn contains(&self, seq: u64) -> bool {
        (self.first_seq..self.first_seq + self.leaves).contains(&seq)
    }
}

/// Leaves that could not be read.
#[derive(Default)]
pub(in crate::shard) struct UnreadableLeaves {
    /// Leaves without fields and document.
    damaged_leaf_ranges: Vec<Range<u64>>,
    /// Records without a document.
    damaged_document_ranges: Vec<Range<u64>>,
    lost: Vec<LostLeaves>,
    key_count: usize,
    first_error: Option<Error>,
}

impl UnreadableLeaves {
    /// The error of the first of these leaves.
    pub fn first_error(&self) -> Option<Error> {
        self.first_error.as_ref().map(Error::duplicate)
    }

    /// The first sequence number after the last leaf whose entries are missing, or 0.
    pub fn missing_entries_end_seq(&self, has_indexes: bool) -> u64 {
        let last_document_range = self.damaged_document_ranges.last().filter(|_| has_indexes);
        self.damaged_leaf_ranges
            .last()
            .into_iter()
            .chain(last_document_range)
            .map(|range| range.end)
            .max()
            .unwrap_or(0)
    }

    /// Records leaves that cannot be read. `record` is given if only its document is damaged.
    pub fn add_range(&mut self, seqs: Range<u64>, record: Option<&StoredLeaf>, error: Error) {
        if self.lost.len() < LOST_REPORTED_MAX {
            let (file, offset) = error
                .file_and_offset()
                .map_or((PathBuf::new(), None), |(file, offset)| (file.to_owned(), offset));
            self.lost.push(LostLeaves {
                first_seq: seqs.start,
                leaves: seqs.end - seqs.start,
                keys: Vec::new(),
                file,
                offset,
                what: error.detail().to_owned(),
            });
        }
        if let Some(key) = record.and_then(|record| record.key.as_ref()) {
            self.add_key(seqs.start, key);
        }
        let ranges = if record.is_some() {
            &mut self.damaged_document_ranges
        } else {
            &mut self.damaged_leaf_ranges
        };
        match ranges.last_mut() {
            Some(last) if last.end == seqs.start => last.end = seqs.end,
            _ => ranges.push(seqs),
        }
        self.first_error.get_or_insert(error);
    }

    /// Records the key of such a leaf.
    pub fn add_key(&mut self, seq: u64, key: &[u8]) {
        let position = self.lost.partition_point(|lost| lost.first_seq <= seq);
        let lost = position.checked_sub(1).map(|position| &mut self.lost[position]);
        if let Some(lost) =
            lost.filter(|lost| lost.contains(seq) && self.key_count < LOST_REPORTED_MAX)
        {
            lost.keys.push(String::from_utf8_lossy(key).into_owned());
            self.key_count += 1;
        }
    }

    /// Whether the new tables still need the entry of the leaf at `seq`. Index entries follow from the document,
    /// others from the fields of the leaf.
    pub fn needs_entry(&self, seq: u64, is_index: bool) -> bool {
        ranges_contain(&self.damaged_leaf_ranges, seq)
            || (is_index && ranges_contain(&self.damaged_document_ranges, seq))
    }

    /// These leaves for a report.
    pub fn into_lost(self) -> Vec<LostLeaves> {
        self.lost
    }
}

/// Whether one of these ranges, which are in order, contains `seq`.
fn ranges_contain(ranges: &[Range<u64>], seq: u64) -> bool {
    let next_range = ranges.partition_point(|range| range.start <= seq);
    next_range > 0 && seq < ranges[next_range - 1].end
}
