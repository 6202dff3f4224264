//! Compares a memtable with a sorted map. Batches have all sizes, so that some entries are in the
//! skip list and others in chunks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::lsm::{TableEntry, TableSet};

/// The expected content: (key, descending rank) → seq.
type Map = BTreeMap<(Vec<u8>, Reverse<u64>), u64>;
type KeyBound = Bound<Vec<u8>>;

/// A memtable that is filled in batches, and the same entries in a map.
#[derive(Default)]
struct MemTableModel {
    table: Arc<MemTable>,
    map: Map,
    next_seq: u64,
}

impl MemTableModel {
    /// Adds the next revision of each key.
    fn add(&mut self, keys: &[Vec<u8>]) {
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
        let all = self
            .map
            .iter()
            .filter(|((key, _), seq)| **seq < end_seq && is_above(key) && is_below(key));
        all.map(|((key, rank), seq)| TableEntry { key: key.clone(), rank: rank.0, seq: *seq })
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
            let other = [&key[..], b"\0"].concat();
            assert_eq!(self.table.get_newest(&other, end_seq), self.newest(&other, end_seq));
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
        let all = self.expected(lower, upper, u64::MAX).len();
        assert_eq!(
            set.estimate_entries(bounds.0, bounds.1).expect("memory cannot fail"),
            all as u64
        );
    }
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        vec(prop_oneof![Just(b'a'), Just(b'b'), Just(0)], 0..5),
        (0u8..200).prop_map(|number| format!("key-{number}").into_bytes()),
        (0u8..200).prop_map(|number| format!("a-key-with-a-long-prefix-{number}").into_bytes()),
    ]
}

fn bound() -> impl Strategy<Value = KeyBound> {
    prop_oneof![
        Just(Bound::Unbounded),
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::cases::cases(128), ..ProptestConfig::default() })]

    #[test]
    fn a_memtable_answers_like_a_sorted_map(
        batches in vec(vec(key(), 1..120), 1..12),
        ends in vec(any::<prop::sample::Index>(), 2),
        ranges in vec((bound(), bound()), 3),
    ) {
        let mut filled = MemTableModel::default();
        for keys in &batches {
            filled.add(keys);
        }
        prop_assert_eq!(filled.table.len(), filled.map.len());
        let first_key = filled.map.keys().next().map(|(key, _)| key.clone());
        prop_assert_eq!(filled.table.first_key(), first_key);
        let last_key = filled.map.keys().next_back().map(|(key, _)| key.clone());
        prop_assert_eq!(filled.table.last_key(), last_key);
        let ends = ends.iter().map(|end| end.index(filled.next_seq as usize) as u64);
        for end_seq in ends.chain([u64::MAX]) {
            filled.check_lookups(end_seq);
            filled.check_range(&Bound::Unbounded, &Bound::Unbounded, end_seq);
            for (lower, upper) in &ranges {
                filled.check_range(lower, upper, end_seq);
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
    let load = |seqs: std::ops::Range<u64>| {
        let keys: Vec<[u8; 8]> = seqs.clone().map(|seq| (seq % 500).to_be_bytes()).collect();
        let entries = keys.iter().zip(seqs).map(|(key, seq)| (&key[..], seq, seq));
        table.insert_all(keys.len(), entries);
    };
    load(0..500);
    let set = TableSet::default().with_memtable(table.clone());
    std::thread::scope(|scope| {
        scope.spawn(|| (500..20_000).step_by(100).for_each(|first| load(first..first + 100)));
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
    assert!(table.bytes() < 50_000 * NODE_BYTES, "a chunk needs less memory than the skip list");
}

#[test]
fn a_chunk_keeps_no_memory_for_entries_that_were_expected_and_did_not_come() {
    let table = MemTable::new();
    table.insert_all(100_000, std::iter::once((&b"a key of a sparse index"[..], 1, 1)));
    let runs = table.runs.load();
    let chunk = &runs[0].chunks()[0];
    assert_eq!(chunk.allocated_bytes(), chunk.bytes());
}

#[test]
fn batches_with_growing_keys_are_found_before_and_after_they_are_merged() {
    let key = |number: usize| format!("{number:08}").into_bytes();
    let check = |filled: &MemTableModel| {
        filled.check_lookups(u64::MAX);
        for first in [0, 7_998, 7_999, 8_000, 15_999, 16_000, 19_999] {
            let (lower, upper) = (Bound::Included(key(first)), Bound::Excluded(key(first + 3)));
            filled.check_range(&lower, &upper, u64::MAX);
            filled.check_range(&Bound::Excluded(key(first)), &Bound::Unbounded, 18_000);
            filled.check_range(&Bound::Unbounded, &Bound::Included(key(first)), 18_000);
        }
    };
    let mut filled = MemTableModel::default();
    for first in (0..20_000).step_by(1_000) {
        filled.add(&(first..first + 1_000).map(key).collect::<Vec<_>>());
    }
    let chunks = |filled: &MemTableModel| filled.table.runs.load()[0].chunks().len();
    assert_eq!(chunks(&filled), 2, "chunks of 8,000 entries are not copied again");
    check(&filled);
    filled.add(&(0..20_000).step_by(3).map(key).collect::<Vec<_>>());
    assert_eq!(chunks(&filled), 1, "chunks with overlapping keys are merged");
    check(&filled);
}

#[test]
fn eight_small_chunks_of_growing_keys_are_copied_into_one() {
    let table = MemTable::new();
    let keys: Vec<[u8; 8]> = (0..800u64).map(u64::to_be_bytes).collect();
    let mut chunks = Vec::new();
    for (number, batch) in keys.chunks(100).enumerate() {
        let seqs = number as u64 * 100..;
        table.insert_all(batch.len(), batch.iter().zip(seqs).map(|(key, seq)| (&key[..], 1, seq)));
        chunks.push(table.runs.load().iter().map(|run| run.chunks().len()).sum::<usize>());
    }
    assert_eq!(chunks, [1, 2, 3, 4, 5, 6, 7, 1]);
}

#[test]
fn a_filter_that_begins_with_a_large_batch_still_rejects_absent_keys() {
    let table = MemTable::new();
    let keys: Vec<[u8; 8]> = (0..100_000u64).map(u64::to_be_bytes).collect();
    table.insert_all(keys.len(), keys.iter().zip(0..).map(|(key, seq)| (&key[..], 1, seq)));
    assert!(keys.iter().all(|key| table.bloom.may_contain(key)));
    let absent = (100_000..110_000u64).map(u64::to_be_bytes);
    let passed = absent.filter(|key| table.bloom.may_contain(key)).count();
    assert!(passed < 600, "{passed} of 10,000 absent keys pass");
}

#[test]
fn the_size_of_a_node_matches_the_estimate() {
    assert_eq!(size_of::<MemKey>() + size_of::<u64>(), 56);
}
