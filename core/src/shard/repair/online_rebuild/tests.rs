//! Tests of damaged files: they do not affect other collections, they are reported, and those that follow from the
//! ledger are rebuilt.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::FileAccess;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::shard::signing::SIGN_INTERVAL_US;
use crate::{
    Code, CollectionOptions, Db, Durability, IndexOptions, Options, Tuning, VerifyOptions, doc,
};

const RECORD_COUNT: u64 = 600;

/// Keys in an order in which every table has keys of the whole range.
fn scattered_key(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Opens a database with small files, so that a few records fill several of each kind.
fn open(disk: &SimDisk, clock: &SimClock, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    let tuning = Tuning {
        ledger_segment_bytes: 24 << 10,
        table_bytes_max: 4 << 10,
        flush_bytes_max: 16 << 10,
        close_flush_entries_min: 24,
        ..Tuning::for_memory(4 << 20)
    };
    Options::new().host(host).tuning(tuning).open("/db").unwrap()
}

/// Creates the collections `damaged` and `other`. Returns the folder of the first one.
fn populate_collections(disk: &SimDisk, clock: &SimClock) -> PathBuf {
    let db = open(disk, clock, 1);
    for name in ["damaged", "other"] {
        let collection = db.create_collection(name, CollectionOptions::new()).unwrap();
        collection.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
        for first in (0..RECORD_COUNT).step_by(100) {
            let items = (first..first + 100).map(|n| (scattered_key(n), doc! { "n": n as i64 }));
            collection.insert_many(items).unwrap();
            // Freezes the memtables, so that background work flushes them to tables.
            db.rotate_memtable(name).unwrap();
            db.run_background().unwrap();
        }
        collection.checkpoint().unwrap();
    }
    let dir = db.database().shard.snapshot().by_name("damaged").unwrap().collection.dir.clone();
    db.close().unwrap();
    dir
}

/// Uses `other` in all ways that the damage of another collection could prevent.
fn assert_other_collection_works(db: &Db, clock: &SimClock, round: u64) {
    let other = db.collection("other");
    assert!(other.get(&scattered_key(7)).unwrap().is_some());
    other.insert((format!("new-{round}"), doc! { "n": -1 })).unwrap();
    assert_eq!(other.find(doc! { "n": -1 }).unwrap().count().unwrap(), round);
    assert_eq!(
        other.scan(..).into_iter().filter(Result::is_ok).count() as u64,
        RECORD_COUNT + round
    );
    clock.advance_us(SIGN_INTERVAL_US);
    // Waits until no background work is left.
    db.wait_until_idle().unwrap();
    other.prove(&scattered_key(7)).unwrap();
}

#[test]
fn a_flipped_bit_in_any_file_of_a_collection_is_reported_and_leaves_the_others_in_use() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let dir = populate_collections(&disk, &clock);
    let files: Vec<PathBuf> =
        disk.files().into_iter().filter(|file| file.starts_with(&dir)).collect();
    for part in [
        "blockchain_000002.dat",
        "tiles",
        ".sst",
        ".idx",
        "MANIFEST",
        "checkpoint",
        "metadata.toml",
    ] {
        let has_part = |file: &PathBuf| file.to_string_lossy().contains(part);
        assert!(files.iter().any(has_part), "there is no {part}: {files:?}");
    }
    for (seed, file) in (2..).zip(&files) {
        let file_len = disk.read_file(file).len() as u64;
        let offsets = [9, file_len / 3, file_len / 2, file_len - 1];
        let offset = offsets[seed as usize % offsets.len()];
        let disk = disk.process_crash_image();
        disk.flip_bits(file, offset, 1 << (seed % 8));
        let db = open(&disk, &clock, seed);
        assert_other_collection_works(&db, &clock, 1);
        // Whatever can be read from the damaged collection is right.
        let damaged = db.collection("damaged");
        for number in 0..RECORD_COUNT {
            match damaged.get(&scattered_key(number)) {
                Ok(record) => assert_eq!(record.unwrap().document, doc! { "n": number as i64 }),
                Err(error) => assert_eq!(error.code(), Code::Corrupt, "{error}"),
            }
        }
        assert_other_collection_works(&db, &clock, 2);
        db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        let damages = db.database().shard.env.file_pool.damage_registry().list();
        let location = format!("{} at {offset} of {file_len}", file.display());
        // Files for people are compared and written again at each opening.
        let is_generated_toml = file.ends_with("metadata.toml");
        let is_reported = damages.iter().any(|damage| damage.file == *file);
        assert!(is_reported || is_generated_toml, "{location}: {damages:?}");
        db.wait_until_idle().unwrap();
        assert_other_collection_works(&db, &clock, 3);

        // The ledger is evidence, so it is not changed while the collection can be used. Everything else is rebuilt.
        let is_ledger = file.to_string_lossy().contains("blockchain_");
        let damages = db.database().shard.env.file_pool.damage_registry().list();
        assert!(
            is_ledger || damages.iter().all(|damage| damage.is_repaired),
            "{location}: {damages:?}"
        );
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(is_ledger || report.is_clean(), "{location}: {:?}", report.faults);
        damaged.insert(("new", doc! {})).unwrap();
        db.close().unwrap();
    }
}

#[test]
fn damaged_statistics_do_not_prevent_the_opening() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    populate_collections(&disk, &clock);
    disk.flip_bits("/db/shard/0/statistics", 80, 1);
    let db = open(&disk, &clock, 2);
    let warnings = &db.recovery().unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("statistics")), "{warnings:?}");
    assert_other_collection_works(&db, &clock, 1);
    db.close().unwrap();
    assert!(open(&disk, &clock, 3).recovery().unwrap().warnings.is_empty());
}

#[test]
fn damaged_tables_are_rebuilt_while_their_collection_is_written_to() {
    let folder = tempfile::tempdir().unwrap();
    let tuning = Tuning { flush_bytes_max: 64 << 10, ..Tuning::for_memory(8 << 20) };
    let options = Options::new().durability(Durability::None).tuning(tuning);
    let db = options.open(folder.path()).unwrap();
    let records = db.create_collection("damaged", CollectionOptions::new()).unwrap();
    records.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
    let insert = |numbers: std::ops::Range<u64>| {
        let items = numbers.map(|n| (scattered_key(n), doc! { "n": n as i64 }));
        records.insert_many(items).unwrap();
    };
    (0..10).for_each(|round| insert(round * 1_000..(round + 1) * 1_000));
    db.wait_until_idle().unwrap();
    db.close().unwrap();

    let db = options.open(folder.path()).unwrap();
    let records = db.collection("damaged");
    let collection = db.database().shard.snapshot().by_name("damaged").unwrap().collection.clone();
    let vfs = db.database().shard.env.host.vfs.clone();
    for file in collection
        .tables
        .load()
        .tables()
        .map(|table| collection.table_files.path(table.meta().number))
    {
        let handle = vfs.open(&file, FileAccess::ReadWrite).unwrap();
        let mut byte = [0];
        let middle = handle.size().unwrap() / 2;
        handle.read_exact_at(&mut byte, middle).unwrap();
        handle.write_all_at(&[byte[0] ^ 1], middle).unwrap();
    }
    let mut next_round = 10;
    let is_repaired = || {
        let damages = db.database().shard.env.file_pool.damage_registry().list();
        !damages.is_empty() && damages.iter().all(|damage| damage.is_repaired)
    };
    while !is_repaired() {
        assert!(next_round < 2_000, "the tables are not rebuilt");
        // Until the tables are rebuilt, it may be unknown whether a key exists.
        let items = (0..100).map(|n| (scattered_key(next_round * 1_000 + n), doc! { "n": -1 }));
        if let Err(error) = records.insert_many(items) {
            assert_eq!(error.code(), Code::Corrupt, "{error}");
        }
        next_round += 1;
        let _ =
            (0..10_000).step_by(97).find(|number| records.get(&scattered_key(*number)).is_err());
    }
    db.wait_until_idle().unwrap();
    for number in 0..10_000 {
        assert!(records.get(&scattered_key(number)).unwrap().is_some());
    }
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    db.close().unwrap();
}

/// Overwrites ten bytes, which cannot be corrected.
fn corrupt_beyond_repair(disk: &SimDisk, file: &Path, offset: u64) {
    (offset..offset + 10).for_each(|byte_offset| disk.flip_bits(file, byte_offset, 0x55));
}

#[test]
fn a_repair_keeps_the_readable_records_and_names_the_others() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let dir = populate_collections(&disk, &clock);
    let ledger = dir.join("blockchain_000001.dat");
    corrupt_beyond_repair(&disk, &ledger, disk.read_file(&ledger).len() as u64 / 2);
    for are_tables_damaged in [false, true] {
        let disk = disk.process_crash_image();
        if are_tables_damaged {
            let tables = disk.files().into_iter().filter(|file| file.starts_with(&dir));
            let tables =
                tables.filter(|file| file.extension().is_some_and(|extension| extension == "sst"));
            tables.for_each(|table| corrupt_beyond_repair(&disk, &table, 100));
        }
        let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 2);
        let report = Options::new().host(host).repair("/db", None).unwrap();
        let lost_leaves_of = |name| {
            let repaired =
                report.collections.iter().find(|repaired| repaired.name == name).unwrap();
            repaired.lost.clone()
        };
        assert_eq!(lost_leaves_of("other"), []);
        let lost = lost_leaves_of("damaged");
        assert!(!lost.is_empty() && lost.iter().all(|lost| lost.file == ledger), "{lost:?}");

        let db = open(&disk, &clock, 3);
        let damaged = db.collection("damaged");
        let unreadable: Vec<String> = (0..RECORD_COUNT)
            .map(scattered_key)
            .filter(|key| !matches!(damaged.get(key), Ok(Some(_))))
            .collect();
        let lost_leaf_count: u64 = lost.iter().map(|lost| lost.leaves).sum();
        assert!(
            (1..=lost_leaf_count).contains(&(unreadable.len() as u64)),
            "{unreadable:?} {lost:?}"
        );
        if !are_tables_damaged {
            let reported_keys: Vec<&String> = lost.iter().flat_map(|lost| &lost.keys).collect();
            assert!(
                unreadable.iter().all(|key| reported_keys.contains(&key)),
                "{unreadable:?} {lost:?}"
            );
        }
        damaged.insert(("new", doc! {})).unwrap();
        assert_other_collection_works(&db, &clock, 1);
        db.close().unwrap();
    }
}

#[test]
fn rebuilt_tables_keep_the_entries_of_records_between_the_last_flush_and_a_new_index() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    populate_collections(&disk, &clock);
    let db = open(&disk, &clock, 2);
    let records = db.collection("damaged");
    records.insert(("new", doc! { "m": 1 })).unwrap();
    records.create_index("by_m", &["m"], IndexOptions::default()).unwrap();
    db.wait_until_idle().unwrap();
    let shard = &db.database().shard;
    shard
        .repair_queue
        .queue_table_rebuild(&shard.env, &shard.snapshot().by_name("damaged").unwrap().collection);
    db.wait_until_idle().unwrap();
    let explanation = records.find(doc! { "m": 1 }).unwrap().explain().unwrap();
    assert_eq!((explanation.index.as_deref(), explanation.records_found), (Some("by_m"), 1));
    assert!(db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean());
}
