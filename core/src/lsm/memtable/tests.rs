//! Compares a memtable with a sorted map. Batches have all sizes, so that some entries are in the
//! skip list and others in chunks. The *rank* of an entry is its revision or its sequence number.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::lsm::{TableEntry, TableSet};

/// The expected content: (key, descending rank) → seq.
type ExpectedEntries = BTreeMap<(Vec<u8>, Reverse<u64>), u64>;
type KeyBound = Bound<Vec<u8>>;

/// A memtable that is filled in batches, and the same entries in a map.
#[derive(Default)]
struct MemTableModel {
    table: Arc<MemTable>,
    map: ExpectedEntries,
    next_seq: u64,
}

impl MemTableModel {
    /// Adds the next revision of each key.
    fn add_revisions(&mut self, keys: &[Vec<u8>]) {
        let mut entries = Vec::new();
        for key in keys {
            let newest = self.map.range((key.clone(), Reverse(u64::MAX))..).next();
            let rank = match newest {
                Some(((found, rank), _)) if found == key => rank.0 + 1,
                _ => 1,
            };
            self.map.insert((key.clone(), Reverse(rank)), self.next_seq);
            entries.push((&key[..], rank, self.next_seq));
            self.next_seq += 1;
        }
        self.table.insert_all(entries.len(), entries.into_iter());
    }

    /// The entries below `end_seq` between two bounds.
    fn expected(&self, lower: &KeyBound, upper: &KeyBound, end_seq: u64) -> Vec<TableEntry> {
        let is_above = |key: &Vec<u8>| match lower {
            Bound::Included(low) => key >= low,
            Bound::Excluded(low) => key > low,
            Bound::Unbounded => true,
        };
        let is_below = |key: &Vec<u8>| match upper {
            Bound::Included(high) => key <= high,
            Bound::Excluded(high) => key < high,
            Bound::Unbounded => true,
        };
        let matching_entries = self
            .map
            .iter()
            .filter(|((key, _), seq)| **seq < end_seq && is_above(key) && is_below(key));
        matching_entries
            .map(|((key, rank), seq)| TableEntry { key: key.clone(), rank: rank.0, seq: *seq })
            .collect()
    }

    /// The newest entry of `key` below `end_seq`.
    fn newest(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        let ranks = (key.to_vec(), Reverse(u64::MAX))..=(key.to_vec(), Reverse(0));
        let newest = self.map.range(ranks).find(|(_, seq)| **seq < end_seq);
        newest.map(|((_, rank), seq)| TableHit { rank: rank.0, seq: *seq })
    }

    fn check_lookups(&self, end_seq: u64) {
        for ((key, rank), seq) in &self.map {
            let visible = (*seq < end_seq).then_some(TableHit { rank: rank.0, seq: *seq });
            assert_eq!(self.table.get_exact(key, rank.0, end_seq), visible);
            assert_eq!(self.table.get_newest(key, end_seq), self.newest(key, end_seq));
            let successor_key = [&key[..], b"\0"].concat();
            assert_eq!(
                self.table.get_newest(&successor_key, end_seq),
                self.newest(&successor_key, end_seq)
            );
        }
    }

    fn check_range(&self, lower: &KeyBound, upper: &KeyBound, end_seq: u64) {
        let bounds = (lower.as_ref().map(|key| &key[..]), upper.as_ref().map(|key| &key[..]));
        let set = TableSet::default().with_memtable(self.table.clone());
        let scan = |reverse| {
            let scan = set.scan(bounds.0, bounds.1, end_seq, reverse);
            scan.map(|entry| entry.expect("memory cannot fail")).collect::<Vec<_>>()
        };
        let mut expected = self.expected(lower, upper, end_seq);
        assert_eq!(scan(false), expected);
        expected.reverse();
        assert_eq!(scan(true), expected);
        let entry_count = self.expected(lower, upper, u64::MAX).len();
        assert_eq!(
            set.estimate_entries(bounds.0, bounds.1).expect("memory cannot fail"),
            entry_count as u64
        );
    }
}

fn key_strategy() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        vec(prop_oneof![Just(b'a'), Just(b'b'), Just(0)], 0..5),
        (0u8..200).prop_map(|number| format!("key-{number}").into_bytes()),
        (0u8..200).prop_map(|number| format!("a-key-with-a-long-prefix-{number}").into_bytes()),
    ]
}

fn bound_strategy() -> impl Strategy<Value = KeyBound> {
    prop_oneof![
        Just(Bound::Unbounded),
        key_strategy().prop_map(Bound::Included),
        key_strategy().prop_map(Bound::Excluded),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::cases::case_count(128), ..ProptestConfig::default() })]

    #[test]
    fn a_memtable_answers_like_a_sorted_map(
        batches in vec(vec(key_strategy(), 1..120), 1..12),
        end_seqs in vec(any::<prop::sample::Index>(), 2),
        ranges in vec((bound_strategy(), bound_strategy()), 3),
    ) {
        let mut model = MemTableModel::default();
        for keys in &batches {
            model.add_revisions(keys);
        }
        prop_assert_eq!(model.table.len(), model.map.len());
        let first_key = model.map.keys().next().map(|(key, _)| key.clone());
        prop_assert_eq!(model.table.first_key(), first_key);
        let last_key = model.map.keys().next_back().map(|(key, _)| key.clone());
        prop_assert_eq!(model.table.last_key(), last_key);
        let end_seqs = end_seqs.iter().map(|end| end.index(model.next_seq as usize) as u64);
        for end_seq in end_seqs.chain([u64::MAX]) {
            model.check_lookups(end_seq);
            model.check_range(&Bound::Unbounded, &Bound::Unbounded, end_seq);
            for (lower, upper) in &ranges {
                model.check_range(lower, upper, end_seq);
            }
        }
    }
}

proptest! {
    #[test]
    fn memory_keys_order_as_their_bytes_do(
        a in vec(0u8..3, 0..20), rank_a in 0u64..3,
        b in vec(0u8..3, 0..20), rank_b in 0u64..3,
    ) {
        let expected = a.cmp(&b).then(rank_b.cmp(&rank_a));
        prop_assert_eq!(MemKey::new(&a, rank_a).cmp(&MemKey::new(&b, rank_b)), expected);
        prop_assert_eq!(key_bytes(&MemKey::new(&a, 0)), a);
    }
}

#[test]
fn a_snapshot_sees_the_newest_revision_below_it() {
    let table = MemTable::new();
    for revision in 1..=5 {
        table.insert(b"key", revision, revision * 10);
    }
    table.insert(b"key2", 1, 60);
    assert_eq!(table.get_newest(b"key", u64::MAX), Some(TableHit { rank: 5, seq: 50 }));
    assert_eq!(table.get_newest(b"key", 50), Some(TableHit { rank: 4, seq: 40 }));
    assert_eq!(table.get_newest(b"key", 10), None);
    assert_eq!(table.get_newest(b"ke", u64::MAX), None);
    assert_eq!(table.get_exact(b"key", 3, u64::MAX), Some(TableHit { rank: 3, seq: 30 }));
    assert_eq!(table.get_exact(b"key", 3, 30), None);
    assert_eq!(table.last_key(), Some(b"key2".to_vec()));
    assert_eq!(table.first_key(), Some(b"key".to_vec()));
    assert_eq!(table.len(), 6);
}

#[test]
fn readers_see_a_steady_snapshot_while_batches_are_merged() {
    let table = Arc::new(MemTable::new());
    let insert_batch = |seqs: std::ops::Range<u64>| {
        let keys: Vec<[u8; 8]> = seqs.clone().map(|seq| (seq % 500).to_be_bytes()).collect();
        let entries = keys.iter().zip(seqs).map(|(key, seq)| (&key[..], seq, seq));
        table.insert_all(keys.len(), entries);
    };
    insert_batch(0..500);
    let set = TableSet::default().with_memtable(table.clone());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (500..20_000).step_by(100).for_each(|first| insert_batch(first..first + 100))
        });
        for reverse in [false, true, false, true] {
            let scan = set.scan(Bound::Unbounded, Bound::Unbounded, 500, reverse);
            let mut seqs: Vec<u64> = scan.map(|entry| entry.expect("in memory").seq).collect();
            seqs.sort_unstable();
            assert_eq!(seqs, Vec::from_iter(0..500));
        }
    });
}

#[test]
fn many_batches_leave_few_runs() {
    let table = MemTable::new();
    let keys: Vec<[u8; 8]> = (0..50_000u64).map(u64::to_be_bytes).collect();
    for (number, batch) in keys.chunks(100).enumerate() {
        let seqs = number as u64 * 100..;
        table.insert_all(batch.len(), batch.iter().zip(seqs).map(|(key, seq)| (&key[..], 1, seq)));
        assert!(table.runs.load().len() <= 10, "batch {number}");
    }
    assert!(
        table.bytes() < 50_000 * SKIP_LIST_NODE_BYTES,
        "a chunk needs less memory than the skip list"
    );
}

#[test]
fn a_chunk_keeps_no_memory_for_entries_that_were_expected_and_did_not_come() {
    let table = MemTable::new();
    table.insert_all(100_000, std::iter::once((&b"a key of a sparse index"[..], 1, 1)));
    let runs = table.runs.load();
    let chunk = &runs[0].chunks()[0];
    assert_eq!(chunk.allocated_bytes(), chunk.used_bytes());
}

#[test]
fn batches_with_growing_keys_are_found_before_and_after_they_are_merged() {
    let key = |number: usize| format!("{number:08}").into_bytes();
    let check = |model: &MemTableModel| {
        model.check_lookups(u64::MAX);
        for first in [0, 7_998, 7_999, 8_000, 15_999, 16_000, 19_999] {
            let (lower, upper) = (Bound::Included(key(first)), Bound::Excluded(key(first + 3)));
            model.check_range(&lower, &upper, u64::MAX);
            model.check_range(&Bound::Excluded(key(first)), &Bound::Unbounded, 18_000);
            model.check_range(&Bound::Unbounded, &Bound::Included(key(first)), 18_000);
        }
    };
    let mut model = MemTableModel::default();
    for first in (0..20_000).step_by(1_000) {
        model.add_revisions(&(first..first + 1_000).map(key).collect::<Vec<_>>());
    }
    let chunk_count = |model: &MemTableModel| model.table.runs.load()[0].chunks().len();
    assert_eq!(chunk_count(&model), 2, "chunks of 8,000 entries are not copied again");
    check(&model);
    model.add_revisions(&(0..20_000).step_by(3).map(key).collect::<Vec<_>>());
    assert_eq!(chunk_count(&model), 1, "chunks with overlapping keys are merged");
    check(&model);
}

#[test]
fn eight_small_chunks_of_growing_keys_are_copied_into_one() {
    let table = MemTable::new();
    let keys: Vec<[u8; 8]> = (0..800u64).map(u64::to_be_bytes).collect();
    let mut chunk_counts = Vec::new();
    for (number, batch) in keys.chunks(100).enumerate() {
        let seqs = number as u64 * 100..;
        table.insert_all(batch.len(), batch.iter().zip(seqs).map(|(key, seq)| (&key[..], 1, seq)));
        chunk_counts.push(table.runs.load().iter().map(|run| run.chunks().len()).sum::<usize>());
    }
    assert_eq!(chunk_counts, [1, 2, 3, 4, 5, 6, 7, 1]);
}

#[test]
fn a_filter_that_begins_with_a_large_batch_still_rejects_absent_keys() {
    let table = MemTable::new();
    let keys: Vec<[u8; 8]> = (0..100_000u64).map(u64::to_be_bytes).collect();
    table.insert_all(keys.len(), keys.iter().zip(0..).map(|(key, seq)| (&key[..], 1, seq)));
    assert!(keys.iter().all(|key| table.bloom.may_contain(key)));
    let absent = (100_000..110_000u64).map(u64::to_be_bytes);
    let false_positives = absent.filter(|key| table.bloom.may_contain(key)).count();
    assert!(false_positives < 600, "{false_positives} of 10,000 absent keys pass");
}

#[test]
fn the_size_of_a_node_matches_the_estimate() {
    assert_eq!(size_of::<MemKey>() + size_of::<u64>(), 56);
}
