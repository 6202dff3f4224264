//! Compares a table set with a sorted map, at every snapshot, during concurrent flushes and
//! compactions.

use crate::host::cancel::CancelFlag;
use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The expected content: (key, descending rank) → seq. The rank is the revision or the sequence number.
type ExpectedEntries = BTreeMap<(Vec<u8>, std::cmp::Reverse<u64>), u64>;

#[derive(Clone, Debug)]
enum ModelOp {
    /// New revisions of these keys.
    Insert(Vec<Vec<u8>>),
    /// New revisions of these keys, in one batch.
    InsertBatch(Vec<Vec<u8>>),
    /// New keys greater than all existing ones.
    AppendGreaterKeys(u8),
    /// Start a new memtable.
    RotateMemTable,
    /// Flush the oldest memtable, unless it is the only one.
    Flush,
    /// Start a compaction, if one is due.
    StartCompaction,
    /// Finish the compaction that was started at this position.
    FinishCompaction(usize),
    /// Store the manifest and open the version from it.
    Reopen,
    /// Compare scans and lookups with the map. An even `snapshot_choice` reads the newest snapshot, and an odd
    /// one an earlier one. The flag of a bound says whether it is inclusive.
    Check { snapshot_choice: u16, lower: Option<(Vec<u8>, bool)>, upper: Option<(Vec<u8>, bool)> },
}

fn key_strategy() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        vec(prop_oneof![Just(b'a'), Just(b'b'), Just(0)], 0..4),
        (0u8..40).prop_map(|number| format!("a-key-with-a-long-prefix-{number}").into_bytes()),
    ]
}

fn bound_strategy() -> impl Strategy<Value = Option<(Vec<u8>, bool)>> {
    proptest::option::of((key_strategy(), any::<bool>()))
}

fn op_strategy() -> impl Strategy<Value = ModelOp> {
    prop_oneof![
        8 => vec(key_strategy(), 1..40).prop_map(ModelOp::Insert),
        2 => vec(key_strategy(), 30..100).prop_map(ModelOp::InsertBatch),
        2 => any::<u8>().prop_map(ModelOp::AppendGreaterKeys),
        4 => Just(ModelOp::RotateMemTable),
        5 => Just(ModelOp::Flush),
        6 => Just(ModelOp::StartCompaction),
        4 => any::<usize>().prop_map(ModelOp::FinishCompaction),
        1 => Just(ModelOp::Reopen),
        3 => (any::<u16>(), bound_strategy(), bound_strategy())
            .prop_map(|(snapshot_choice, lower, upper)| ModelOp::Check { snapshot_choice, lower, upper }),
    ]
}

struct TableSetModel {
    fixture: TableFixture,
    set: TableSet,
    expected_entries: ExpectedEntries,
    /// Whether the rank is the sequence number, as in index tables.
    rank_is_seq: bool,
    next_seq: u64,
    running_compactions: Vec<(CompactionJob, Vec<TableMeta>)>,
    table_options: TableOptions,
    compaction_options: CompactionOptions,
    /// Entries written by compactions.
    rewritten_entry_count: u64,
}

impl TableSetModel {
    fn new(rank_is_seq: bool) -> Self {
        let set = TableSet::default().with_memtable(Arc::new(MemTable::new()));
        TableSetModel {
            fixture: TableFixture::new(8 << 10),
            set,
            expected_entries: ExpectedEntries::new(),
            rank_is_seq,
            next_seq: 1,
            running_compactions: Vec::new(),
            table_options: TableOptions {
                block_bytes: 96,
                table_bytes_max: 400,
                ..TableOptions::default()
            },
            compaction_options: CompactionOptions {
                level0_trigger_tables: 2,
                level_ratio: 2,
                level1_bytes: 1200,
                small_table_bytes: 350,
                rewrite_ratio_max: 1,
                ..CompactionOptions::default()
            },
            rewritten_entry_count: 0,
        }
    }

    /// Runs compactions until none is due.
    fn compact_until_idle(&mut self) {
        while self.start_compaction() {
            while !self.running_compactions.is_empty() {
                self.finish_compaction(0);
            }
        }
    }

    fn apply(&mut self, op: ModelOp) {
        match op {
            ModelOp::Insert(keys) => keys.iter().for_each(|key| self.insert(key)),
            ModelOp::InsertBatch(keys) => {
                let entries: Vec<_> = keys.iter().map(|key| self.add_expected_entry(key)).collect();
                let entries =
                    keys.iter().zip(entries).map(|(key, (rank, seq))| (&key[..], rank, seq));
                self.set.memtables()[0].insert_all(keys.len(), entries);
            }
            ModelOp::AppendGreaterKeys(count) => {
                for _ in 0..count {
                    let key = format!("time-{:06}", self.next_seq).into_bytes();
                    self.insert(&key);
                }
            }
            ModelOp::RotateMemTable => self.set = self.set.with_memtable(Arc::new(MemTable::new())),
            ModelOp::Flush => self.flush(),
            ModelOp::StartCompaction => {
                self.start_compaction();
            }
            ModelOp::FinishCompaction(compaction_choice)
                if !self.running_compactions.is_empty() =>
            {
                self.finish_compaction(compaction_choice % self.running_compactions.len())
            }
            ModelOp::FinishCompaction(_) => {}
            ModelOp::Reopen => self.reopen(),
            ModelOp::Check { snapshot_choice, lower, upper } => {
                self.check(u64::from(snapshot_choice), &lower, &upper)
            }
        }
    }

    fn insert(&mut self, key: &[u8]) {
        let (rank, seq) = self.add_expected_entry(key);
        self.set.memtables()[0].insert(key, rank, seq);
    }

    /// Adds the next revision of `key` to the map. Returns its rank and sequence number.
    fn add_expected_entry(&mut self, key: &[u8]) -> (u64, u64) {
        let seq = self.next_seq;
        self.next_seq += 1;
        let newest =
            self.expected_entries.range((key.to_vec(), std::cmp::Reverse(u64::MAX))..).next();
        let revision = match newest {
            Some(((found, rank), _)) if found == key => rank.0 + 1,
            _ => 1,
        };
        let rank = if self.rank_is_seq { seq } else { revision };
        self.expected_entries.insert((key.to_vec(), std::cmp::Reverse(rank)), seq);
        (rank, seq)
    }

    fn flush(&mut self) {
        let [_, .., oldest] = self.set.memtables() else { return };
        let oldest = oldest.clone();
        let tables = self.fixture.write_tables(oldest.entries(), &self.table_options);
        self.set = self.set.with_flushed(&oldest, tables);
    }

    /// Starts a compaction. Returns false if none is due.
    fn start_compaction(&mut self) -> bool {
        let being_compacted = self
            .running_compactions
            .iter()
            .flat_map(|(job, _)| job.inputs.iter().copied())
            .collect();
        let Some(job) = pick_compaction(
            &self.set.borrowed_metas_by_level(),
            &being_compacted,
            &self.compaction_options,
        ) else {
            return false;
        };
        assert!(job.inputs.iter().all(|input| !being_compacted.contains(input)));
        if job.is_trivial_move {
            self.set = self.set.with_compacted(&job, Vec::new()).unwrap();
            self.check_levels();
            return true;
        }
        let is_input = |table: &&Arc<Table>| job.inputs.contains(&table.meta().number);
        let inputs: Vec<_> = self.set.tables().filter(is_input).cloned().collect();
        let next_number = &mut self.fixture.next_file_number;
        let mut allocate_number = || {
            *next_number += 1;
            *next_number - 1
        };
        let cancel = CancelFlag::default();
        let files = &self.fixture.files;
        let metas = compaction::run_compaction(
            &job,
            &inputs,
            files,
            &mut allocate_number,
            &self.table_options,
            &cancel,
        );
        let metas = metas.unwrap();
        self.rewritten_entry_count += metas.iter().map(|meta| meta.entry_count).sum::<u64>();
        self.running_compactions.push((job, metas));
        true
    }

    fn finish_compaction(&mut self, compaction_index: usize) {
        let (job, metas) = self.running_compactions.swap_remove(compaction_index);
        let outputs = self.fixture.open_tables(metas);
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
        TableSet::open(
            &self.fixture.files,
            &self.fixture.cache,
            &self.set.table_metas_by_level().concat(),
        )
        .unwrap();
    }

    fn reopen(&mut self) {
        while !self.running_compactions.is_empty() {
            self.finish_compaction(0);
        }
        let manifest = TableManifest {
            watermark_seq: self.next_seq,
            next_file_number: self.fixture.next_file_number,
            tables: self.set.table_metas_by_level().concat(),
            ..TableManifest::default()
        };
        let vfs = self.fixture.pool.vfs();
        let dir = self.fixture.files.dir();
        manifest.store(vfs, dir, COLLECTION_ID).unwrap();
        let loaded = TableManifest::load(&self.fixture.pool, dir, COLLECTION_ID).unwrap();
        assert_eq!(loaded.as_ref(), Some(&manifest));
        let live = manifest.tables.iter().map(|table| table.number).collect();
        let entries = vfs.list(dir).unwrap();
        assert_eq!(self.fixture.files.remove_unlisted(&live, &entries).unwrap(), [0u32; 0]);
        let opened =
            TableSet::open(&self.fixture.files, &self.fixture.cache, &manifest.tables).unwrap();
        let memtables = self.set.memtables().iter().rev();
        self.set = memtables.fold(opened, |set, memtable| set.with_memtable(memtable.clone()));
    }

    fn visible_entries(&self, end_seq: u64) -> Vec<TableEntry> {
        self.expected_entries
            .iter()
            .filter(|(_, seq)| **seq < end_seq)
            .map(|((key, rank), seq)| TableEntry { key: key.clone(), rank: rank.0, seq: *seq })
            .collect()
    }

    fn check(
        &self,
        snapshot_choice: u64,
        lower: &Option<(Vec<u8>, bool)>,
        upper: &Option<(Vec<u8>, bool)>,
    ) {
        let end_seq = if snapshot_choice.is_multiple_of(2) {
            self.next_seq
        } else {
            snapshot_choice % self.next_seq.max(1)
        };
        let (lower, upper) = (as_bound(lower), as_bound(upper));
        let is_in_range = |key: &[u8]| {
            let is_above_lower = match lower {
                Bound::Included(low) => key >= low,
                Bound::Excluded(low) => key > low,
                Bound::Unbounded => true,
            };
            is_above_lower
                && match upper {
                    Bound::Included(high) => key <= high,
                    Bound::Excluded(high) => key < high,
                    Bound::Unbounded => true,
                }
        };
        let mut expected_entries = self.visible_entries(end_seq);
        expected_entries.retain(|entry| is_in_range(&entry.key));
        let mut newest = expected_entries.clone();
        newest.dedup_by(|later, first| later.key == first.key);

        let scan = |reverse| self.set.scan(lower, upper, end_seq, reverse);
        let scan_all = |reverse| scan(reverse).collect::<Result<Vec<_>>>().unwrap();
        let scan_newest = |reverse: bool| {
            // The snapshot may be restricted after the scan has started.
            let scan = self.set.scan(lower, upper, u64::MAX, reverse);
            scan.newest_only(end_seq).collect::<Result<Vec<_>>>().unwrap()
        };
        assert_eq!(scan_all(false), expected_entries);
        assert_eq!(scan_newest(false), newest);
        let seqs = |reverse: bool| {
            let mut scan = self.set.scan(lower, upper, u64::MAX, reverse).newest_only(end_seq);
            let batches = (1..).map(|count| scan.next_seqs(count).unwrap());
            batches.take_while(|batch| !batch.is_empty()).flatten().collect::<Vec<_>>()
        };
        let newest_seqs =
            |newest: &[TableEntry]| newest.iter().map(|entry| entry.seq).collect::<Vec<_>>();
        assert_eq!(seqs(false), newest_seqs(&newest));
        expected_entries.reverse();
        newest.reverse();
        assert_eq!(scan_all(true), expected_entries);
        assert_eq!(scan_newest(true), newest);
        assert_eq!(seqs(true), newest_seqs(&newest));
        self.check_keys(end_seq);
    }

    fn check_keys(&self, end_seq: u64) {
        let keys: BTreeSet<&[u8]> = self.expected_entries.keys().map(|(key, _)| &key[..]).collect();
        let successor_keys = keys.iter().map(|key| [*key, b"\0"].concat());
        for absent in successor_keys.filter(|key| !keys.contains(&key[..])) {
            assert_eq!(self.set.get_newest(&absent, u64::MAX).unwrap(), None);
        }
        let stored: Vec<&[u8]> = keys.iter().copied().collect();
        let found = self.set.may_contain_each(&stored).unwrap();
        assert!(found.iter().all(|found| *found), "a stored key is missing in a filter");
        let greater_keys = [b"~1".as_slice(), b"~2"];
        assert_eq!(self.set.may_contain_each(&greater_keys).unwrap(), [false; 2]);
        let visible = self.visible_entries(end_seq);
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
        assert_eq!(self.set.max_table_key(), greatest.as_deref());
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
    #![proptest_config(ProptestConfig { cases: crate::cases::case_count(96), ..ProptestConfig::default() })]

    #[test]
    fn a_table_set_answers_like_one_sorted_map(
        rank_is_seq in any::<bool>(),
        has_repeats in any::<bool>(),
        steps in vec(op_strategy(), 1..80),
    ) {
        let mut model = TableSetModel::new(rank_is_seq);
        model.fixture.files = Arc::new(TableFiles::clone(&model.fixture.files).with_repeat_encoding(has_repeats));
        for step in steps {
            model.apply(step);
        }
        model.check(0, &None, &None);
        while !model.running_compactions.is_empty() {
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
    model.compaction_options.small_table_bytes = 0;
    for _ in 0..20 {
        model.apply(ModelOp::AppendGreaterKeys(100));
        model.apply(ModelOp::RotateMemTable);
        model.apply(ModelOp::Flush);
        let file_number_before = model.fixture.next_file_number;
        (0..10).for_each(|_| model.apply(ModelOp::StartCompaction));
        assert_eq!(
            model.fixture.next_file_number, file_number_before,
            "a compaction rewrote ordered keys"
        );
    }
    assert!(model.running_compactions.is_empty());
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
    model.apply(ModelOp::RotateMemTable);
    model.apply(ModelOp::Flush);
    assert!(model.set.tables().count() > 1);
    for snapshot_choice in [1, 501, 777] {
        model.check(snapshot_choice, &None, &None);
    }
}

/// Flushes many memtables of 20 records, and compacts their tables as in normal operation. Returns
/// the model, and how often an entry was rewritten on average.
fn run_many_small_flushes(key: impl Fn(u64) -> String) -> (TableSetModel, f64) {
    let mut model = TableSetModel::new(false);
    model.table_options = TableOptions::default();
    model.compaction_options =
        CompactionOptions { small_table_bytes: 16 << 10, ..CompactionOptions::default() };
    for flush in 0..u64::from(crate::cases::reduced_case_count(4, 1000)) {
        (0..20).for_each(|number| model.insert(key(20 * flush + number).as_bytes()));
        model.apply(ModelOp::RotateMemTable);
        model.apply(ModelOp::Flush);
        model.compact_until_idle();
    }
    model.check(0, &None, &None);
    let rewrites_per_entry = model.rewritten_entry_count as f64 / model.set.entry_count() as f64;
    (model, rewrites_per_entry)
}

/// The number of tables if all of them are large, except for a few on level 0.
fn table_count_limit(model: &TableSetModel) -> usize {
    let bytes: u64 = model.set.tables().map(|table| table.meta().file_bytes).sum();
    8 + (bytes / model.compaction_options.small_table_bytes) as usize
}

#[test]
fn many_small_flushes_of_growing_keys_leave_few_tables_and_few_rewrites() {
    let (model, rewrites) = run_many_small_flushes(|number| format!("time-{number:08}"));
    let tables = model.set.tables().count();
    let tables_max = table_count_limit(&model);
    assert!(tables <= tables_max, "{tables} tables, not up to {tables_max}");
    let rewrites_max = 2.0 * (model.set.entry_count() as f64).log2();
    assert!(rewrites <= rewrites_max, "{rewrites} rewrites of an entry, not up to {rewrites_max}");
}

#[test]
fn many_small_flushes_of_unordered_keys_leave_few_tables_and_few_rewrites() {
    let unordered = |number: u64| format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (model, rewrites) = run_many_small_flushes(unordered);
    let tables = model.set.tables().count();
    let tables_max = table_count_limit(&model);
    assert!(tables <= tables_max, "{tables} tables, not up to {tables_max}");
    // Merges on level 0 are logarithmic. A merge into level 1 rewrites a limited multiple.
    let level0_rewrites_max = 2.0 * (model.set.entry_count() as f64).log2();
    let level1_rewrites_max = model.compaction_options.rewrite_ratio_max as f64 + 1.0;
    let rewrites_max = level0_rewrites_max + level1_rewrites_max;
    assert!(rewrites <= rewrites_max, "{rewrites} rewrites of an entry, not up to {rewrites_max}");
}
