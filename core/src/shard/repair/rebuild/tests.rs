//! Tests of rebuilding a database that is larger than the memory budget.

use std::path::Path;
use std::sync::Arc;

use crate::disk::FileAccess;
use crate::shard::open_collection::OpenCollection;
use crate::{Code, Db, Durability, IndexOptions, Options, Tuning, VerifyOptions, doc};

const RECORD_COUNT: u64 = 20_000;

/// Options with a memory budget that is too small for the memtables of all records.
fn low_memory_options(memory_bytes: u64) -> Options {
    let mut tuning = Tuning::for_memory(4 << 20);
    tuning.memory_bytes = memory_bytes;
    Options::new().tuning(tuning)
}

/// Creates a database with keys and indexed values in random order.
fn create_populated_db(path: &Path) {
    let db = Options::new().durability(Durability::None).open(path).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.create_index("by_number", &["number"], IndexOptions::default()).unwrap();
    let scattered = (0..RECORD_COUNT).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let items =
        scattered.map(|number| (format!("{number:016x}"), doc! { "number": number as i64 }));
    events.insert_many(items).unwrap();
    db.close().unwrap();
}

fn events_collection(db: &Db) -> Arc<OpenCollection> {
    db.database().shard.snapshot().by_name("events").unwrap().collection.clone()
}

/// Checks that all records are in tables, and that the tables of the collection and of its index are merged.
fn assert_tables_merged(path: &Path) {
    let db = Db::open(path).unwrap();
    let collection = events_collection(&db);
    let index = collection.indexes.load()[0].clone();
    for tables in [collection.tables.load_full(), index.tables.load_full()] {
        assert!(tables.memtables().iter().all(|memtable| memtable.is_empty()));
        assert_eq!(tables.entry_count(), RECORD_COUNT);
        let non_empty_levels =
            (0..tables.level_count()).filter(|level| !tables.level(*level).is_empty());
        assert_eq!(non_empty_levels.collect::<Vec<_>>(), [1]);
    }
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    db.close().unwrap();
}

#[test]
fn a_repair_with_little_memory_merges_all_tables() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    create_populated_db(&path);
    // The rebuild writes many tables, and merges them in several steps.
    let report = low_memory_options(256 << 10).repair(&path, None).unwrap();
    let events = report.collections.iter().find(|repaired| repaired.name == "events").unwrap();
    assert_eq!((events.records, events.indexes), (RECORD_COUNT, 1));
    assert_tables_merged(&path);
}

#[test]
fn an_interrupted_repair_is_completed_by_the_next_opening() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    create_populated_db(&path);
    // With 4 MiB, the memtable of the collection would fit in memory, but not that of the index, too.
    for memory_bytes in [256 << 10, 4 << 20] {
        // A repair removes the manifest first. It stores a new one when all tables are written.
        let db = Db::open(&path).unwrap();
        let vfs = db.database().shard.env.host.vfs.clone();
        let folder = events_collection(&db).dir.clone();
        db.close().unwrap();
        vfs.unlink(&folder.join("MANIFEST")).unwrap();

        low_memory_options(memory_bytes).open(&path).unwrap().close().unwrap();
        assert_tables_merged(&path);
    }
}

#[test]
fn a_repair_keeps_the_keys_and_index_entries_of_damaged_documents() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    create_populated_db(&path);
    let db = Db::open(&path).unwrap();
    let vfs = db.database().shard.env.host.vfs.clone();
    let folder = events_collection(&db).dir.clone();
    db.close().unwrap();
    // The ledger ends with documents.
    let ledger = vfs.open(&folder.join("blockchain_000001.dat"), FileAccess::ReadWrite).unwrap();
    let tail_offset = ledger.size().unwrap() - 9;
    let mut bytes = [0; 9];
    ledger.read_exact_at(&mut bytes, tail_offset).unwrap();
    ledger.write_all_at(&bytes.map(|byte| !byte), tail_offset).unwrap();

    let report = Options::new().repair(&path, None).unwrap();
    let events = report.collections.iter().find(|repaired| repaired.name == "events").unwrap();
    assert_eq!(events.records, RECORD_COUNT);
    let lost: Vec<&String> = events.lost.iter().flat_map(|lost| &lost.keys).collect();
    assert_eq!(lost.len(), events.lost.len(), "each is one record with a known key");
    let db = Db::open(&path).unwrap();
    assert_eq!(events_collection(&db).tables.load().entry_count(), RECORD_COUNT);
    assert_eq!(events_collection(&db).indexes.load()[0].tables.load().entry_count(), RECORD_COUNT);
    let error = db.collection("events").get(lost[0]).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt, "{error}");
    let tiles = vfs.list(&folder.join("tiles")).unwrap();
    assert!(tiles.iter().all(|entry| entry.name.ends_with(".dat")), "the new tiles are removed");
    db.close().unwrap();
}
