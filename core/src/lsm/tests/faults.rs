//! Tests of durability: the order of syncs, and the remaining files after a full disk, a cancelled
//! compaction, or an obsolete table.

use crate::host::cancel::CancelFlag;
use std::ops::Bound;

use super::*;
use crate::error::Code;

#[test]
fn tables_and_their_folder_are_synced_before_the_write_returns() {
    // The argument is the size of the cache in bytes.
    let mut fixture = TableFixture::new(0);
    let tables = fixture.write_tables(ascending_entries(600), &small_table_options());
    assert!(tables.len() > 2);
    let calls = fixture.disk.take_recorded_calls();
    for table in &tables {
        let name = format!("sync sstable_{:06}.sst", table.meta().number);
        assert!(calls.contains(&name));
    }
    assert_eq!(calls.last().map(String::as_str), Some("sync_dir c"));
}

#[test]
fn a_manifest_is_replaced_in_four_durable_steps() {
    let fixture = TableFixture::new(0);
    let manifest = TableManifest::default();
    for _ in 0..2 {
        manifest.store(fixture.pool.vfs(), Path::new("c"), COLLECTION_ID).unwrap();
        let calls = fixture.disk.take_recorded_calls();
        let expected = [
            "create MANIFEST.tmp",
            "sync MANIFEST.tmp",
            "rename MANIFEST.tmp MANIFEST",
            "sync_dir c",
        ];
        assert_eq!(calls, expected);
    }
}

#[test]
fn a_temporary_manifest_left_by_a_crash_does_not_block_the_next_one() {
    let fixture = TableFixture::new(0);
    fixture.disk.create(Path::new("c/MANIFEST.tmp"), false).unwrap();
    TableManifest::default().store(fixture.pool.vfs(), Path::new("c"), COLLECTION_ID).unwrap();
    assert_eq!(fixture.disk.file_names(), ["MANIFEST"]);
}

#[test]
fn a_full_disk_leaves_no_partial_table() {
    for successful_write_count in 0..6 {
        let fixture = TableFixture::new(0);
        fixture.disk.fail_after_writes(successful_write_count);
        let dir = fixture.files.dir();
        let result = write_primary_tables(
            &fixture.pool,
            dir,
            COLLECTION_ID,
            1,
            0,
            ascending_entries(600),
            &small_table_options(),
        );
        assert_eq!(result.unwrap_err().code(), Code::StorageFull);
        assert_eq!(fixture.disk.file_names(), [""; 0]);
    }
}

#[test]
fn a_cancelled_compaction_gives_up_and_leaves_nothing() {
    let mut fixture = TableFixture::new(0);
    let tables = fixture.write_tables(ascending_entries(600), &small_table_options());
    let names_before = fixture.disk.file_names();
    let inputs = tables.iter().map(|table| table.meta().number).collect();
    let job = CompactionJob { input_level: 0, output_level: 1, inputs, is_trivial_move: false };
    let options = small_table_options();
    let cancel = CancelFlag::default();
    cancel.cancel();
    let mut last_table_number = 100;
    let mut allocate_number = || {
        last_table_number += 1;
        last_table_number
    };
    let result = compaction::run_compaction(
        &job,
        &tables,
        &fixture.files,
        &mut allocate_number,
        &options,
        &cancel,
    );
    assert_eq!(result.unwrap_err().code(), Code::Closed);
    assert_eq!(fixture.disk.file_names(), names_before);
}

#[test]
fn an_obsolete_table_lives_as_long_as_a_scan_reads_it() {
    let mut fixture = TableFixture::new(0);
    let tables = fixture.write_tables(ascending_entries(600), &small_table_options());
    let table_set = TableSet::new(Vec::new(), vec![Vec::new(), tables.clone()]);
    let mut scan = table_set.scan(Bound::Unbounded, Bound::Unbounded, u64::MAX, false);
    scan.next().unwrap().unwrap();
    tables.iter().for_each(|table| table.mark_obsolete());
    drop((table_set, tables));
    // The rank of an entry is its revision, which is 1 for all of these.
    assert_eq!(scan.map(|entry| entry.unwrap().rank).sum::<u64>(), 599);
    assert_eq!(fixture.disk.file_names(), [""; 0]);
}

#[test]
fn files_that_no_manifest_names_are_removed_on_open() {
    let mut fixture = TableFixture::new(0);
    let tables = fixture.write_tables(ascending_entries(600), &small_table_options());
    fixture.disk.create(Path::new("c/other.txt"), false).unwrap();
    let live = BTreeSet::from([1, 2]);
    let entries = fixture.disk.list(fixture.files.dir()).unwrap();
    let removed = fixture.files.remove_unlisted(&live, &entries).unwrap();
    assert_eq!(removed, (3..=tables.len() as u32).collect::<Vec<_>>());
    let names = ["other.txt", "sstable_000001.sst", "sstable_000002.sst"];
    assert_eq!(fixture.disk.file_names(), names);
}

#[test]
fn a_missing_table_file_is_an_error_and_not_an_absent_key() {
    let mut fixture = TableFixture::new(0);
    let table = fixture.write_tables(ascending_entries(10), &TableOptions::default()).remove(0);
    fixture.close_file(&table);
    fixture.disk.unlink(&table.path()).unwrap();
    assert_eq!(table.get_newest(b"user:00000000003", 99).unwrap_err().code(), Code::Corrupt);
}

#[test]
fn a_warm_lookup_reads_no_file() {
    let mut fixture = TableFixture::new(1 << 20);
    let table = fixture.write_tables(ascending_entries(2000), &TableOptions::default()).remove(0);
    let key = b"user:00000000777";
    assert_eq!(table.get_newest(key, u64::MAX).unwrap(), Some(TableHit { rank: 1, seq: 2331 }));
    fixture.close_file(&table);
    fixture.disk.unlink(&table.path()).unwrap();
    assert_eq!(table.get_newest(key, u64::MAX).unwrap(), Some(TableHit { rank: 1, seq: 2331 }));
}

#[test]
fn readers_see_a_steady_snapshot_while_a_writer_inserts() {
    let memtable = Arc::new(MemTable::new());
    (0..500u64).for_each(|seq| memtable.insert(&seq.to_be_bytes(), 1, seq));
    let table_set = TableSet::default().with_memtable(memtable.clone());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (500..20_000u64).for_each(|seq| memtable.insert(&(seq % 500).to_be_bytes(), seq, seq));
        });
        for _ in 0..crate::cases::reduced_case_count(3, 20) {
            let scan = table_set.scan(Bound::Unbounded, Bound::Unbounded, 500, false);
            assert_eq!(
                scan.map(|entry| entry.unwrap().seq).collect::<Vec<_>>(),
                Vec::from_iter(0..500)
            );
            let scan =
                table_set.scan(Bound::Unbounded, Bound::Unbounded, 500, true).newest_only(500);
            assert_eq!(scan.count(), 500);
        }
    });
}
