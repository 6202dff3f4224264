//! Tests of flushes and compactions while the disk is full, and of the order of compactions.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::simulated::{DiskFault, SimDisk};
use crate::host::Host;
use crate::host::cancel::CancelFlag;
use crate::host::simulated::SimClock;
use crate::proof::{Erasure, Erasures, Positions};
use crate::shard::background::jobs::{NextRun, WorkerKind, run_round};
use crate::shard::open_collection::OpenCollection;
use crate::{Code, CollectionOptions, Db, IndexOptions, Options, Result, Tuning, doc};

/// Opens an empty database without worker threads. Two tables on level 0 are merged.
fn open_db(disk: &Arc<SimDisk>) -> Db {
    let mut tuning = Tuning::for_memory(16 << 20);
    tuning.compaction.level0_trigger_tables = 2;
    let host = Host::simulated(disk.clone(), SimClock::new(0), 1);
    Options::new().host(host).tuning(tuning).open("/db").unwrap()
}

fn collection(db: &Db, name: &str) -> Arc<OpenCollection> {
    db.database().shard.snapshot().by_name(name).unwrap().collection.clone()
}

/// Fills `count` memtables of a collection, which then wait to be flushed. Their keys overlap.
fn fill_memtables(db: &Db, name: &str, count: usize) {
    let records = db.collection(name);
    for memtable in 0..count {
        for number in 0..2i64 {
            records.insert((format!("{number}-{memtable}"), doc! { "number": number })).unwrap();
        }
        db.rotate_memtable(name).unwrap();
    }
    // The flushes then need no further restart point.
    db.make_restart_point().unwrap();
}

/// Creates collections with these numbers of overlapping tables on level 0.
fn open_db_with_tables(disk: &Arc<SimDisk>, counts: [(&str, usize); 2]) -> Db {
    let db = open_db(disk);
    for (name, _) in counts {
        db.create_collection(name, Default::default()).unwrap();
    }
    counts.iter().for_each(|(name, count)| fill_memtables(&db, name, *count));
    while db.database().shard.table_workers.flush_oldest_memtables(&db.database().shard).unwrap() {}
    db
}

fn level0_table_count(db: &Db, name: &str) -> usize {
    collection(db, name).tables.load().level(0).len()
}

/// The files of all tables that the collection uses.
fn live_table_files(collection: &OpenCollection) -> BTreeSet<PathBuf> {
    let mut sets = vec![collection.tables.load_full()];
    sets.extend(collection.indexes.load().iter().map(|index| index.tables.load_full()));
    sets.iter().flat_map(|set| set.tables()).map(|table| table.path()).collect()
}

/// All table files of the collection.
fn table_files_on_disk(disk: &SimDisk, collection: &OpenCollection) -> BTreeSet<PathBuf> {
    let is_table = |path: &PathBuf| {
        path.starts_with(&collection.dir)
            && path.extension().is_some_and(|ending| ending == "sst" || ending == "idx")
    };
    disk.files().into_iter().filter(is_table).collect()
}

#[test]
fn a_disk_that_is_full_at_any_step_contains_only_tables_in_use() {
    for step in 0.. {
        let disk = Arc::new(SimDisk::new());
        let db = open_db(&disk);
        let events = db.create_collection("events", Default::default()).unwrap();
        events.create_index("by_number", &["number"], IndexOptions::default()).unwrap();
        fill_memtables(&db, "events", 2);
        let shard = &db.database().shard;
        let collection = collection(&db, "events");
        let run_table_jobs = || -> Result<()> {
            while run_round(shard, WorkerKind::TableWorker, &CancelFlag::default())?
                == NextRun::Immediately
            {}
            Ok(())
        };

        disk.fail_at_op(disk.op_count() + step, DiskFault::NoSpace);
        let result = run_table_jobs();
        disk.clear_faults();
        assert_eq!(
            table_files_on_disk(&disk, &collection),
            live_table_files(&collection),
            "step {step}: {result:?}"
        );

        run_table_jobs().unwrap();
        assert_eq!(
            table_files_on_disk(&disk, &collection),
            live_table_files(&collection),
            "after step {step}"
        );
        assert_eq!(live_table_files(&collection).len(), 2, "the tables of each map were merged");
        db.close().unwrap();
        let Err(error) = result else {
            assert!(step > 20, "only {step} steps need space");
            break;
        };
        assert_eq!(error.code(), Code::StorageFull, "{error}");
    }
}

#[test]
fn a_merge_that_needs_too_much_space_writes_nothing_and_does_not_delay_a_smaller_one() {
    let disk = Arc::new(SimDisk::new());
    let db = open_db_with_tables(&disk, [("large", 3), ("small", 2)]);
    let shard = &db.database().shard;
    let cancel = CancelFlag::default();
    let small = collection(&db, "small").tables.load_full();
    let small_bytes = small.tables().map(|table| table.meta().file_bytes).sum();
    disk.set_free_bytes(Some(small_bytes));
    assert!(shard.table_workers.run_one_compaction(shard, &cancel).unwrap());
    assert_eq!((level0_table_count(&db, "large"), level0_table_count(&db, "small")), (3, 0));

    let op_count_before = disk.op_count();
    let error = shard.table_workers.run_one_compaction(shard, &cancel).unwrap_err();
    assert_eq!((error.code(), disk.op_count()), (Code::StorageFull, op_count_before), "{error}");
    disk.set_free_bytes(None);
    assert!(shard.table_workers.run_one_compaction(shard, &cancel).unwrap());
    assert_eq!(level0_table_count(&db, "large"), 0);
    db.close().unwrap();
}

#[test]
fn the_collection_with_the_most_tables_is_compacted_first() {
    // Their ids have the opposite order in one of the two databases.
    for counts in [[("a", 3), ("b", 2)], [("a", 2), ("b", 3)]] {
        let db = open_db_with_tables(&Arc::new(SimDisk::new()), counts);
        assert!(
            db.database()
                .shard
                .table_workers
                .run_one_compaction(&db.database().shard, &CancelFlag::default())
                .unwrap()
        );
        let remaining_counts = counts.map(|(name, _)| level0_table_count(&db, name));
        assert_eq!(remaining_counts, counts.map(|(_, count)| if count == 3 { 0 } else { count }));
        db.close().unwrap();
    }
}

#[test]
fn a_flush_in_the_middle_of_an_erasure_writes_no_entry_of_the_record() {
    let disk = Arc::new(SimDisk::new());
    let db = open_db(&disk);
    let options = CollectionOptions::new().personal_keys(true);
    let people = db.create_collection("people", options).unwrap();
    people.insert(("a", doc! {})).unwrap();
    let seq = people.insert(("ada", doc! {})).unwrap().seq;
    db.rotate_memtable("people").unwrap();
    let shard = &db.database().shard;
    let collection = collection(&db, "people");
    let positions = Positions::from_runs([(seq, seq)]);
    let erasure = Erasure { positions, records: 1, keys: 1, reason: String::new() };

    let mut removals = collection.pending_removals.lock();
    collection.ledger.hide_records(&erasure.positions);
    std::thread::scope(|scope| {
        let flush = scope.spawn(|| shard.table_workers.flush_oldest_memtables(shard).unwrap());
        // A flush that does not wait for the erasure ends during this loop.
        for _ in 0..100_000 {
            std::thread::yield_now();
        }
        let mut erasures = Erasures::default();
        erasures.add(seq + 2, &erasure);
        removals.push_back((seq + 2, erasure.positions.clone()));
        collection.erasures.store(Arc::new(erasures));
        drop(removals);
        assert!(flush.join().unwrap());
    });
    let tables = collection.tables.load_full();
    let tables: Vec<_> = tables.tables().collect();
    assert_eq!(tables.len(), 1);
    assert!(!tables[0].has_entry(b"ada", seq).unwrap());
}
