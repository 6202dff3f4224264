//! Compares a table set with a sorted map, at every snapshot, during concurrent flushes and
//! compactions.

use crate::host::cancel::CancelFlag;
use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The expected content: (key, descending rank) → seq.
type Map = BTreeMap<(Vec<u8>, std::cmp::Reverse<u64>), u64>;

#[derive(Clone, Debug)]
enum ModelOp {
    /// New revisions of these keys.
    Insert(Vec<Vec<u8>>),
    /// New revisions of these keys, in one batch.
    InsertBatch(Vec<Vec<u8>>),
    /// New keys greater than all existing ones.
    Append(u8),
    /// Start a new memtable.
    Rotate,
    /// Flush the oldest memtable, unless it is the only one.
    Flush,
    /// Start a compaction, if one is due.
    StartCompaction,
    /// Finish the compaction that was started at this position.
    FinishCompaction(usize),
    /// Store the manifest and open the version from it.
    Reopen,
    Check {
        end: u16,
        lower: Option<(Vec<u8>, bool)>,
        upper: Option<(Vec<u8>, bool)>,
    },
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        vec(prop_oneof![Just(b'a'), Just(b'b'), Just(0)], 0..4),
        (0u8..40).prop_map(|number| format!("a-key-with-a-long-prefix-{number}").into_bytes()),
    ]
}

fn bound() -> impl Strategy<Value = Option<(Vec<u8>, bool)>> {
    proptest::option::of((key(), any::<bool>()))
}

fn step() -> impl Strategy<Value = ModelOp> {
    prop_oneof![
        8 => vec(key(), 1..40).prop_map(ModelOp::Insert),
        2 => vec(key(), 30..100).prop_map(ModelOp::InsertBatch),
        2 => any::<u8>().prop_map(ModelOp::Append),
        4 => Just(ModelOp::Rotate),
        5 => Just(ModelOp::Flush),
        6 => Just(ModelOp::StartCompaction),
        4 => any::<usize>().prop_map(ModelOp::FinishCompaction),
        1 => Just(ModelOp::Reopen),
        3 => (any::<u16>(), bound(), bound())
            .prop_map(|(end, lower, upper)| ModelOp::Check { end, lower, upper }),
    ]
}

struct TableSetModel {
    fixture: TableFixture,
    set: TableSet,
    map: Map,
    /// Whether the rank is the sequence number, as in index tables.
    rank_is_seq: bool,
    next_seq: u64,
    running: Vec<(CompactionJob, Vec<TableMeta>)>,
    options: TableOptions,
    compaction: CompactionOptions,
    /// Entries written by compactions.
    rewritten: u64,
}

impl TableSetModel {
    fn new(rank_is_seq: bool) -> Self {
        let set = TableSet::default().with_memtable(Arc::new(MemTable::new()));
        TableSetModel {
            fixture: TableFixture::new(8 << 10),
            set,
            map: Map::new(),
            rank_is_seq,
            next_seq: 1,
            running: Vec::new(),
            options: TableOptions {
                block_bytes: 96,
                table_bytes_max: 400,
                ..TableOptions::default()
            },
            compaction: CompactionOptions {
                level0_tables: 2,
                level_ratio: 2,
                level1_bytes: 1200,
                small_bytes: 350,
                rewrite_ratio_max: 1,
                ..CompactionOptions::default()
            },
            rewritten: 0,
        }
    }

    /// Runs compactions until none is due.
    fn compact_until_idle(&mut self) {
        while self.start_compaction() {
            while !self.running.is_empty() {
                self.finish_compaction(0);
            }
        }
    }

    fn apply(&mut self, step: ModelOp) {
        match step {
            ModelOp::Insert(keys) => keys.iter().for_each(|key| self.insert(key)),
            ModelOp::InsertBatch(keys) => {
                let entries: Vec<_> = keys.iter().map(|key| self.next_entry(key)).collect();
                let entries =
                    keys.iter().zip(entries).map(|(key, (rank, seq))| (&key[..], rank, seq));
                self.set.memtables()[0].insert_all(keys.len(), entries);
            }
            ModelOp::Append(count) => {
                for _ in 0..count {
                    let key = format!("time-{:06}", self.next_seq).into_bytes();
                    self.insert(&key);
                }
            }
            ModelOp::Rotate => self.set = self.set.with_memtable(Arc::new(MemTable::new())),
            ModelOp::Flush => self.flush(),
            ModelOp::StartCompaction => {
                self.start_compaction();
            }
            ModelOp::FinishCompaction(number) if !self.running.is_empty() => {
                self.finish_compaction(number % self.running.len())
            }
            ModelOp::FinishCompaction(_) => {}
            ModelOp::Reopen => self.reopen(),
            ModelOp::Check { end, lower, upper } => self.check(u64::from(end), &lower, &upper),
        }
    }

    fn insert(&mut self, key: &[u8]) {
        let (rank, seq) = self.next_entry(key);
        self.set.memtables()[0].insert(key, rank, seq);
    }

    /// Adds the next revision of `key` to the map. Returns its rank and sequence number.
    fn next_entry(&mut self, key: &[u8]) -> (u64, u64) {
        let seq = self.next_seq;
        self.next_seq += 1;
        let newest = self.map.range((key.to_vec(), std::cmp::Reverse(u64::MAX))..).next();
        let revision = match newest {
            Some(((found, rank), _)) if found == key => rank.0 + 1,
            _ => 1,
        };
        let rank = if self.rank_is_seq { seq } else { revision };
        self.map.insert((key.to_vec(), std::cmp::Reverse(rank)), seq);
        (rank, seq)
    }

    fn flush(&mut self) {
        let [_, .., oldest] = self.set.memtables() else { return };
        let oldest = oldest.clone();
        let tables = self.fixture.write(oldest.entries(), &self.options);
        self.set = self.set.with_flushed(&oldest, tables);
    }

    /// Starts a compaction. Returns false if none is due.
    fn start_compaction(&mut self) -> bool {
        let busy = self.running.iter().flat_map(|(job, _)| job.inputs.iter().copied()).collect();
        let Some(job) = pick(&self.set.levels(), &busy, &self.compaction) else { return false };
        assert!(job.inputs.iter().all(|input| !busy.contains(input)));
        if job.is_trivial_move {
            self.set = self.set.with_compacted(&job, Vec::new()).unwrap();
            self.check_levels();
            return true;
        }
        let is_input = |table: &&Arc<Table>| job.inputs.contains(&table.meta().number);
        let inputs: Vec<_> = self.set.tables().filter(is_input).cloned().collect();
        let next_number = &mut self.fixture.next_number;
        let mut allocate_number = || {
            *next_number += 1;
            *next_number - 1
        };
        let cancel = CancelFlag::default();
        let files = &self.fixture.files;
        let metas =
            compaction::run(&job, &inputs, files, &mut allocate_number, &self.options, &cancel);
        let metas = metas.unwrap();
        self.rewritten += metas.iter().map(|meta| meta.entries).sum::<u64>();
        self.running.push((job, metas));
        true
    }

    fn finish_compaction(&mut self, number: usize) {
        let (job, metas) = self.running.swap_remove(number);
        let outputs = self.fixture.open(metas);
        let next = self.set.with_compacted(&job, outputs).unwrap();
        for table in self.set.tables() {
            if job.inputs.contains(&table.meta().number) {
                table.mark_obsolete();
            }
        }
        self.set = next;
        self.check_levels();
    }

    /// Checks that deeper levels are disjoint, by opening the version from its manifest.
    fn check_levels(&self) {
        TableSet::open(&self.fixture.files, &self.fixture.cache, &self.set.metas().concat())
            .unwrap();
    }

    fn reopen(&mut self) {
        while !self.running.is_empty() {
            self.finish_compaction(0);
        }
        let manifest = TableManifest {
            watermark_seq: self.next_seq,
            next_number: self.fixture.next_number,
            tables: self.set.metas().concat(),
            ..TableManifest::default()
        };
        let vfs = self.fixture.pool.vfs();
        let dir = self.fixture.files.dir();
        manifest.store(vfs, dir, OWNER).unwrap();
        let loaded = TableManifest::load(&self.fixture.pool, dir, OWNER).unwrap();
        assert_eq!(loaded.as_ref(), Some(&manifest));
        let live = manifest.tables.iter().map(|table| table.number).collect();
        let entries = vfs.list(dir).unwrap();
        assert_eq!(self.fixture.files.remove_unlisted(&live, &entries).unwrap(), [0u32; 0]);
        let opened =
            TableSet::open(&self.fixture.files, &self.fixture.cache, &manifest.tables).unwrap();
        let memtables = self.set.memtables().iter().rev();
        self.set = memtables.fold(opened, |set, memtable| set.with_memtable(memtable.clone()));
    }

    fn visible(&self, end_seq: u64) -> Vec<TableEntry> {
        self.map
            .iter()
            .filter(|(_, seq)| **seq < end_seq)
            .map(|((key, rank), seq)| TableEntry { key: key.clone(), rank: rank.0, seq: *seq })
            .collect()
    }

    fn check(&self, end: u64, lower: &Option<(Vec<u8>, bool)>, upper: &Option<(Vec<u8>, bool)>) {
        let end_seq =
            if end.is_multiple_of(2) { self.next_seq } else { end % self.next_seq.max(1) };
        let (lower, upper) = (as_bound(lower), as_bound(upper));
        let is_in_range = |key: &[u8]| {
            let above = match lower {
                Bound::Included(low) => key >= low,
                Bound::Excluded(low) => key > low,
                Bound::Unbounded => true,
            };
            above
                && match upper {
                    Bound::Included(high) => key <= high,
                    Bound::Excluded(high) => key < high,
                    Bound::Unbounded => true,
                }
        };
        let mut all = self.visible(end_seq);
        all.retain(|entry| is_in_range(&entry.key));
        let mut newest = all.clone();
        newest.dedup_by(|later, first| later.key == first.key);

        let scan = |reverse| self.set.scan(lower, upper, end_seq, reverse);
        let scan_all = |reverse| scan(reverse).collect::<Result<Vec<_>>>().unwrap();
        let scan_newest = |reverse: bool| {
            // The snapshot may be restricted after the scan has started.
            let scan = self.set.scan(lower, upper, u64::MAX, reverse);
            scan.newest_only(end_seq).collect::<Result<Vec<_>>>().unwrap()
        };
        assert_eq!(scan_all(false), all);
        assert_eq!(scan_newest(false), newest);
        let seqs = |reverse: bool| {
            let mut scan = self.set.scan(lower, upper, u64::MAX, reverse).newest_only(end_seq);
            let batches = (1..).map(|count| scan.next_seqs(count).unwrap());
            batches.take_while(|batch| !batch.is_empty()).flatten().collect::<Vec<_>>()
        };
        let newest_seqs =
            |newest: &[TableEntry]| newest.iter().map(|entry| entry.seq).collect::<Vec<_>>();
        assert_eq!(seqs(false), newest_seqs(&newest));
        all.reverse();
        newest.reverse();
        assert_eq!(scan_all(true), all);
        assert_eq!(scan_newest(true), newest);
        assert_eq!(seqs(true), newest_seqs(&newest));
        self.check_keys(end_seq);
    }

    fn check_keys(&self, end_seq: u64) {
        let keys: BTreeSet<&[u8]> = self.map.keys().map(|(key, _)| &key[..]).collect();
        let others = keys.iter().map(|key| [*key, b"\0"].concat());
        for absent in others.filter(|key| !keys.contains(&key[..])) {
            assert_eq!(self.set.get_newest(&absent, u64::MAX).unwrap(), None);
        }
        let stored: Vec<&[u8]> = keys.iter().copied().collect();
        let found = self.set.may_contain_each(&stored).unwrap();
        assert!(found.iter().all(|found| *found), "a stored key is missing in a filter");
        let greater = [b"~1".as_slice(), b"~2"];
        assert_eq!(self.set.may_contain_each(&greater).unwrap(), [false; 2]);
        let visible = self.visible(end_seq);
        for (position, entry) in visible.iter().enumerate() {
            let hit = Some(TableHit { rank: entry.rank, seq: entry.seq });
            assert_eq!(self.set.get_exact(&entry.key, entry.rank, end_seq).unwrap(), hit);
            assert_eq!(self.set.get_exact(&entry.key, entry.rank, entry.seq).unwrap(), None);
            for (reverse, neighbour) in [(false, position + 1), (true, position.wrapping_sub(1))] {
                let scan = self.set.scan_ranks(&entry.key, entry.rank, end_seq, reverse);
                let next = visible.get(neighbour).filter(|next| next.key == entry.key);
                let expected: Vec<TableEntry> = [entry].into_iter().chain(next).cloned().collect();
                assert_eq!(scan.take(2).collect::<Result<Vec<_>>>().unwrap(), expected);
            }
            let is_newest = position == 0 || visible[position - 1].key != entry.key;
            if is_newest {
                assert_eq!(self.set.get_newest(&entry.key, end_seq).unwrap(), hit);
            }
        }
        let greatest = self.set.tables().map(|table| table.meta().last_key.clone()).max();
        assert_eq!(self.set.tables_last_key(), greatest.as_deref());
        let end_seq = self.set.tables().map(|table| table.meta().max_seq + 1).max();
        assert_eq!(self.set.tables_end_seq(), end_seq.unwrap_or(0));
    }
}

fn as_bound(bound: &Option<(Vec<u8>, bool)>) -> Bound<&[u8]> {
    match bound {
        None => Bound::Unbounded,
        Some((key, true)) => Bound::Included(key),
        Some((key, false)) => Bound::Excluded(key),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::cases::cases(96), ..ProptestConfig::default() })]

    #[test]
    fn a_table_set_answers_like_one_sorted_map(
        rank_is_seq in any::<bool>(),
        has_repeats in any::<bool>(),
        steps in vec(step(), 1..80),
    ) {
        let mut model = TableSetModel::new(rank_is_seq);
        model.fixture.files = Arc::new(TableFiles::clone(&model.fixture.files).with_repeats(has_repeats));
        for step in steps {
            model.apply(step);
        }
        model.check(0, &None, &None);
        while !model.running.is_empty() {
            model.finish_compaction(0);
        }
        model.check(0, &None, &None);
        for table in model.set.tables() {
            verified_entries(table).unwrap();
        }
        let live: BTreeSet<u32> = model.set.tables().map(|table| table.meta().number).collect();
        let entries = model.fixture.pool.vfs().list(model.fixture.files.dir()).unwrap();
        let orphans = model.fixture.files.remove_unlisted(&live, &entries).unwrap();
        prop_assert_eq!(orphans, Vec::<u32>::new(), "obsolete tables leave no file");
    }
}

#[test]
fn keys_in_order_are_written_once_and_leave_level_zero() {
    let mut model = TableSetModel::new(false);
    // Larger tables than these are not merged with their neighbours.
    model.compaction.small_bytes = 0;
    for _ in 0..20 {
        model.apply(ModelOp::Append(100));
        model.apply(ModelOp::Rotate);
        model.apply(ModelOp::Flush);
        let written = model.fixture.next_number;
        (0..10).for_each(|_| model.apply(ModelOp::StartCompaction));
        assert_eq!(model.fixture.next_number, written, "a compaction rewrote ordered keys");
    }
    assert!(model.running.is_empty());
    assert!(model.set.level(0).is_empty());
    assert!(model.set.level_count() > 3);
    model.check(0, &None, &None);
}

#[test]
fn a_key_with_more_revisions_than_a_table_holds_stays_in_one_table() {
    let mut model = TableSetModel::new(false);
    model.insert(b"a");
    (0..1000).for_each(|_| model.insert(b"hot"));
    model.insert(b"z");
    model.apply(ModelOp::Rotate);
    model.apply(ModelOp::Flush);
    assert!(model.set.tables().count() > 1);
    for end in [1, 501, 777] {
        model.check(end, &None, &None);
    }
}

/// Flushes many memtables of 20 records, and compacts their tables as in normal operation. Returns
/// the model, and how often an entry was rewritten on average.
fn with_many_small_flushes(key: impl Fn(u64) -> String) -> (TableSetModel, f64) {
    let mut model = TableSetModel::new(false);
    model.options = TableOptions::default();
    model.compaction = CompactionOptions { small_bytes: 16 << 10, ..CompactionOptions::default() };
    for flush in 0..u64::from(crate::cases::reduced_cases(4, 1000)) {
        (0..20).for_each(|number| model.insert(key(20 * flush + number).as_bytes()));
        model.apply(ModelOp::Rotate);
        model.apply(ModelOp::Flush);
        model.compact_until_idle();
    }
    model.check(0, &None, &None);
    let rewrites = model.rewritten as f64 / model.set.entry_count() as f64;
    (model, rewrites)
}

/// The number of tables if all of them are large, except for a few on level 0.
fn tables_max(model: &TableSetModel) -> usize {
    let bytes: u64 = model.set.tables().map(|table| table.meta().file_bytes).sum();
    8 + (bytes / model.compaction.small_bytes) as usize
}

#[test]
fn many_small_flushes_of_growing_keys_leave_few_tables_and_few_rewrites() {
    let (model, rewrites) = with_many_small_flushes(|number| format!("time-{number:08}"));
    let tables = model.set.tables().count();
    let tables_max = tables_max(&model);
    assert!(tables <= tables_max, "{tables} tables, not up to {tables_max}");
    let rewrites_max = 2.0 * (model.set.entry_count() as f64).log2();
    assert!(rewrites <= rewrites_max, "{rewrites} rewrites of an entry, not up to {rewrites_max}");
}

#[test]
fn many_small_flushes_of_unordered_keys_leave_few_tables_and_few_rewrites() {
    let unordered = |number: u64| format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (model, rewrites) = with_many_small_flushes(unordered);
    let tables = model.set.tables().count();
    let tables_max = tables_max(&model);
    assert!(tables <= tables_max, "{tables} tables, not up to {tables_max}");
    // Merges on level 0 are logarithmic. A merge into level 1 rewrites a limited multiple.
    let on_level0 = 2.0 * (model.set.entry_count() as f64).log2();
    let into_level1 = model.compaction.rewrite_ratio_max as f64 + 1.0;
    let rewrites_max = on_level0 + into_level1;
    assert!(rewrites <= rewrites_max, "{rewrites} rewrites of an entry, not up to {rewrites_max}");
}
