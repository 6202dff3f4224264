//! Tests of sorting all entries of a collection for a rebuild.

use std::ops::Bound;

use super::*;

#[test]
fn a_sorter_returns_all_entries_on_one_level_and_leaves_no_other_file() {
    let mut fixture = TableFixture::new(0);
    // Enough memory for reading ten tables at once, so that many merges take place.
    let files = fixture.files.clone();
    let cache = fixture.cache.clone();
    let mut sorter = TableSorter::new(files, cache, small_table_options(), 40 << 10);
    let next_number = &mut fixture.next_file_number;
    let mut allocate_number = || {
        *next_number += 1;
        *next_number - 1
    };
    let mut expected = Vec::new();
    for first_seq in (0..5000u64).step_by(50) {
        let memtable = Arc::new(MemTable::new());
        for seq in first_seq..first_seq + 50 {
            // One key gets a new revision in each memtable. The rank of an entry is its revision.
            let (key, rank) = match seq % 50 {
                0 => (b"revised".to_vec(), seq / 50 + 1),
                _ => (seq.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().to_vec(), 1),
            };
            memtable.insert(&key, rank, seq);
            expected.push(TableEntry { key, rank, seq });
        }
        sorter.add(memtable.entries(), &mut allocate_number).unwrap();
        sorter.merge(&mut allocate_number).unwrap();
    }
    let compaction = CompactionOptions { level1_bytes: 1 << 10, ..CompactionOptions::default() };
    let metas = sorter.finish(&compaction, &mut allocate_number).unwrap();

    let level = metas[0].level;
    assert!(level > 2 && metas.iter().all(|meta| meta.level == level), "level {level}");
    assert_eq!(fixture.disk.file_names().len(), metas.len());
    // Merged tables are deleted one after the other. Otherwise the last merge would need all of them
    // twice.
    let file_count_changes =
        fixture.disk.take_recorded_calls().into_iter().map(|call| match call.split(' ').next() {
            Some("create") => 1,
            Some("unlink") => -1,
            _ => 0,
        });
    let file_counts = file_count_changes.scan(0, |count, change| {
        *count += change;
        Some(*count)
    });
    let files_max = file_counts.max().unwrap();
    let table_count = metas.len() as i32;
    assert!(files_max < table_count * 3 / 2, "{files_max} files at once for {table_count} tables");
    expected.sort_by(|a, b| a.key.cmp(&b.key).then(b.rank.cmp(&a.rank)));
    // This fails if tables overlap.
    let set = TableSet::open(&fixture.files, &fixture.cache, &metas).unwrap();
    let scan = set.scan(Bound::Unbounded, Bound::Unbounded, u64::MAX, false);
    assert_eq!(scan.collect::<Result<Vec<_>>>().unwrap(), expected);
}

#[test]
fn a_sorter_writes_growing_keys_once() {
    let mut fixture = TableFixture::new(0);
    let files = fixture.files.clone();
    let cache = fixture.cache.clone();
    let mut sorter = TableSorter::new(files, cache, TableOptions::default(), 0);
    let next_number = &mut fixture.next_file_number;
    let mut allocate_number = || {
        *next_number += 1;
        *next_number - 1
    };
    for first_seq in (0..1000u64).step_by(50) {
        let memtable = Arc::new(MemTable::new());
        (first_seq..first_seq + 50).for_each(|seq| memtable.insert(&seq.to_be_bytes(), 1, seq));
        sorter.add(memtable.entries(), &mut allocate_number).unwrap();
        sorter.merge(&mut allocate_number).unwrap();
    }
    let metas = sorter.finish(&CompactionOptions::default(), &mut allocate_number).unwrap();
    assert_eq!(metas.iter().map(|meta| meta.number).collect::<Vec<_>>(), Vec::from_iter(1..=20));
    assert!(metas.iter().all(|meta| meta.level == 1));
}
