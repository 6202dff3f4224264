//! Reading the index entries of a plan, range by range. Entries with equal leading fields are sorted here if the
//! requested order differs from the order of the index only among them.

use std::collections::{HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use crate::collection::added_defaults::fill_object;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::memory::MemoryReservation;
use crate::host::supervision;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::limits::DEDUPLICATED_RECORDS_MAX;
use crate::lsm::{TableSet, TableSetScan};
use crate::proof::Erasures;
use crate::query::plan::ByteRange;
use crate::query::{Filter, IndexEntry, PartialSort, QueryPlan, RunGrouping};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// Memory of an entry of [`SeqSet`].
const SEQ_SET_ENTRY_BYTES: u64 = 32;

/// A set of sequence numbers, with one bit for each number of a group of 64. A query holds it until the client has
/// read the whole response, so it should rarely need a permit for much memory.
#[derive(Default)]
struct SeqSet {
    bitmap_words: HashMap<u64, u64>,
    count: usize,
}

impl SeqSet {
    /// Adds `seq`. Returns false if it was there.
    fn insert(&mut self, seq: u64) -> bool {
        let word = self.bitmap_words.entry(seq / 64).or_default();
        let bit = 1 << (seq % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        self.count += usize::from(is_new);
        is_new
    }

    fn bytes(&self) -> u64 {
        self.bitmap_words.len() as u64 * SEQ_SET_ENTRY_BYTES
    }
}

/// The encoded key of an index entry, and the sequence number of its record.
pub(super) struct EncodedEntry {
    pub seq: u64,
    key: Vec<u8>,
}

/// Entries that agree in this many leading fields form a run, which is sorted by sequence number.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexRunGrouping {
    prefix_field_count: usize,
    newest_first: bool,
}

impl IndexRunGrouping {
    /// Returns the runs of `plan` that are sorted while they are read. `None` if the whole result is one run, or if
    /// runs have equal commit times. Then the general sort is used, which keeps only as many records as the limit
    /// allows.
    pub fn from_plan(plan: &QueryPlan) -> Option<Self> {
        match plan.partial_sort {
            Some(PartialSort {
                grouping: RunGrouping::Fields(prefix_field_count),
                newest_first,
            }) if !plan.is_sorted => Some(IndexRunGrouping { prefix_field_count, newest_first }),
            _ => None,
        }
    }
}

/// Iterates over the entries of some ranges of an index, in order. If requested, it returns each record only once.
pub(super) struct IndexScan {
    view: CollectionView,
    index: Arc<SecondaryIndex>,
    tables: Arc<TableSet>,
    ranges: VecDeque<ByteRange>,
    is_reverse: bool,
    scan: Option<TableSetScan>,
    /// The records returned so far, if each may be returned only once.
    seen: Option<SeqSet>,
    field_runs: Option<IndexRunGrouping>,
    sorted_run: VecDeque<EncodedEntry>,
    lookahead: Option<EncodedEntry>,
    memory: MemoryReservation,
    /// The erased records. Their entries may still be in tables.
    erasures: Arc<Erasures>,
}

impl IndexScan {
    pub fn new(
        view: &CollectionView,
        index: Arc<SecondaryIndex>,
        ranges: &[ByteRange],
        is_reverse: bool,
        is_distinct: bool,
        field_runs: Option<IndexRunGrouping>,
    ) -> Self {
        IndexScan {
            tables: index.tables.load_full(),
            index,
            ranges: ranges.to_vec().into(),
            is_reverse,
            view: view.clone(),
            scan: None,
            seen: is_distinct.then(SeqSet::default),
            field_runs,
            sorted_run: VecDeque::new(),
            lookahead: None,
            memory: MemoryReservation::default(),
            erasures: view.collection.erasures.load_full(),
        }
    }

    /// Skips all entries before that of `leaf`. If runs are sorted, skips only to the beginning of its run.
    pub fn seek_to(&mut self, leaf: &StoredLeaf) -> Result<()> {
        let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else { return Ok(()) };
        let fields = &self.index.fields;
        let mut document = Document::from_trusted(body.clone()).try_to_object()?;
        fill_object(&self.index.added_defaults, leaf.seq, &mut document);
        // A document that exceeds the limits cannot be sorted by the index.
        let Ok(keys) = fields.keys_with_actor(&document, leaf.actor.as_deref()) else {
            return Ok(());
        };
        let [key] = &keys.keys[..] else { return Ok(()) };
        let prefix_len = match self.field_runs {
            None => key.len(),
            Some(runs) => fields.prefix_len(key, runs.prefix_field_count).unwrap_or(0),
        };
        // No encoded value begins with 255, so this byte sorts after all keys with the same prefix.
        let (from, to) = (&key[..prefix_len], [&key[..prefix_len], &[u8::MAX]].concat());
        for range in self.ranges.iter_mut() {
            match self.is_reverse {
                false if range.from[..] < *from => range.from = from.to_vec(),
                true if range.to > to => range.to.clone_from(&to),
                _ => {}
            }
        }
        self.ranges.retain(|range| !range.is_empty());
        Ok(())
    }

    fn next_unsorted(&mut self) -> Result<Option<EncodedEntry>> {
        loop {
            supervision::check_cancelled()?;
            if self.scan.is_none() {
                let range = match self.is_reverse {
                    false => self.ranges.pop_front(),
                    true => self.ranges.pop_back(),
                };
                let Some(range) = range else { return Ok(None) };
                let (from, to) = (Bound::Included(&range.from[..]), Bound::Excluded(&range.to[..]));
                self.scan = Some(self.tables.scan(from, to, self.view.end_seq, self.is_reverse));
            }
            let Some(entry) = self.scan.as_mut().and_then(Iterator::next) else {
                self.scan = None;
                continue;
            };
            let entry = entry?;
            if self.erasures.contains(entry.seq) || self.view.is_expired(entry.seq)? {
                continue;
            }
            if let Some(seen) = &mut self.seen {
                if seen.count >= DEDUPLICATED_RECORDS_MAX {
                    let max = DEDUPLICATED_RECORDS_MAX as u64;
                    return Err(Error::too_large(
                        "the number of records in a query over an index with arrays",
                        max + 1,
                        max,
                    ));
                }
                if !seen.insert(entry.seq) {
                    continue;
                }
                self.memory.grow_to(seen.bytes())?;
            }
            return Ok(Some(EncodedEntry { seq: entry.seq, key: entry.key }));
        }
    }

    /// Returns the next entry, with runs sorted.
    pub fn next(&mut self) -> Result<Option<EncodedEntry>> {
        let Some(runs) = self.field_runs else { return self.next_unsorted() };
        if let Some(entry) = self.sorted_run.pop_front() {
            return Ok(Some(entry));
        }
        let Some(first) =
            self.lookahead.take().map_or_else(|| self.next_unsorted(), |entry| Ok(Some(entry)))?
        else {
            return Ok(None);
        };
        // The last run was returned. Other queries can use its memory while the client reads short runs.
        self.sorted_run = VecDeque::new();
        if self.seen.is_none() {
            self.memory = MemoryReservation::default();
        }
        let prefix = self.run_prefix(runs.prefix_field_count, &first.key).to_vec();
        let mut run = vec![first];
        let mut bytes = 0;
        while let Some(entry) = self.next_unsorted()? {
            if self.run_prefix(runs.prefix_field_count, &entry.key) != prefix {
                self.lookahead = Some(entry);
                break;
            }
            if run.len() >= DEDUPLICATED_RECORDS_MAX {
                let limit_name = "the number of records with equal sort fields";
                let max = DEDUPLICATED_RECORDS_MAX as u64;
                return Err(Error::too_large(limit_name, max + 1, max));
            }
            bytes += (entry.key.len() + size_of::<EncodedEntry>()) as u64;
            self.memory.grow_to(bytes)?;
            run.push(entry);
        }
        run.sort_by_key(|entry| if runs.newest_first { !entry.seq } else { entry.seq });
        self.sorted_run = run.into();
        Ok(self.sorted_run.pop_front())
    }

    /// Returns the part of a key that all entries of a run share.
    fn run_prefix<'k>(&self, field_count: usize, key: &'k [u8]) -> &'k [u8] {
        let prefix_len = self.index.fields.prefix_len(key, field_count).unwrap_or(key.len());
        &key[..prefix_len.min(key.len())]
    }

    /// Whether the index entry matches the remaining filter.
    pub fn entry_matches(&self, filter: &Filter, entry: &EncodedEntry) -> Result<bool> {
        if filter.matches_everything() {
            return Ok(true);
        }
        super::TypeMismatchTracker::check_filter(
            self.view.mismatch_tracker.as_deref(),
            filter,
            &self.decode(entry)?,
        )
    }

    fn decode(&self, entry: &EncodedEntry) -> Result<IndexEntry<'_>> {
        let index = &self.index;
        IndexEntry::decode(&index.fields, &entry.key, entry.seq).ok_or_else(|| {
            let detail = format!("index {:?} has an entry that cannot be decoded", index.name);
            Error::new(Code::Corrupt, detail)
        })
    }

    /// Calls `visit` for the entries that match `filter`: once for successive entries with equal values, with their
    /// number.
    pub fn for_each_value(
        &mut self,
        filter: &Filter,
        mut visit: impl FnMut(&IndexEntry<'_>, u64) -> Result<()>,
    ) -> Result<()> {
        let mut current_group: Option<(EncodedEntry, u64)> = None;
        while let Some(entry) = self.next()? {
            if !self.entry_matches(filter, &entry)? {
                continue;
            }
            if let Some((first, count)) = &mut current_group
                && first.key == entry.key
            {
                *count += 1;
                continue;
            }
            if let Some((first, count)) = current_group.replace((entry, 1)) {
                visit(&self.decode(&first)?, count)?;
            }
        }
        match current_group {
            Some((first, count)) => visit(&self.decode(&first)?, count),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_finds_neighbouring_records_remembers_them_in_little_memory() {
        let mut seen = SeqSet::default();
        assert!((0..100_000).all(|seq| seen.insert(seq) && !seen.insert(seq)));
        assert!(seen.insert(u64::MAX) && !seen.insert(99_999));
        assert_eq!(seen.count, 100_001);
        assert!(seen.bytes() < 100_000, "{}", seen.bytes());
    }
}
