//! Tests of databases in which the ledger of one collection is damaged, or whose process was killed.

use std::sync::Arc;

use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::shard::signing::SIGN_INTERVAL_US;
use crate::{Code, CollectionOptions, Options, Value, doc};

fn options(disk: SimDisk, clock: &SimClock, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk), clock.clone(), seed))
}

/// Creates a database whose collection "damaged" has some wrong bytes in the last leaf frame. The collection "other"
/// has the same records. If they are in tables, the keys of the damaged block are known.
fn damaged_disk(clock: &SimClock, are_in_tables: bool, corrupt_byte_count: u64) -> SimDisk {
    let disk = SimDisk::new();
    let db = options(disk.clone(), clock, 1).open("/db").unwrap();
    for name in ["damaged", "other"] {
        let collection = db.create_collection(name, CollectionOptions::new()).unwrap();
        collection.insert(("a", doc! {})).unwrap();
        collection.seal().unwrap();
        collection.insert(("b", doc! {})).unwrap();
        if are_in_tables {
            db.rotate_memtable(name).unwrap();
        }
    }
    db.wait_until_idle().unwrap();
    let dir = db.database().shard.snapshot().by_name("damaged").unwrap().collection.dir.clone();

    // The leaves of a block follow its head, whose length is at byte 8.
    let disk = disk.process_crash_image();
    let ledger = dir.join("blockchain_000001.dat");
    let bytes = disk.read_file(&ledger);
    let head_offset = bytes.windows(4).rposition(|bytes| bytes == b"BLCK").unwrap() - 4;
    let head_bytes =
        u32::from_le_bytes(bytes[head_offset + 8..head_offset + 12].try_into().unwrap());
    let frame_offset = head_offset as u64 + u64::from(head_bytes);
    (frame_offset..frame_offset + corrupt_byte_count)
        .for_each(|offset| disk.flip_bits(&ledger, offset, 1));
    disk
}

#[test]
fn a_ledger_with_a_damaged_end_does_not_prevent_writes_to_other_collections() {
    let clock = SimClock::new(0);
    let db = options(damaged_disk(&clock, true, 9), &clock, 2).open("/db").unwrap();
    let damaged = db.collection("damaged");
    let other = db.collection("other");
    let error = damaged.insert(("c", doc! {})).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt, "{error}");
    assert!(error.to_string().contains("blockchain_000001.dat"), "{error}");
    let changes = [("description".to_owned(), Value::String("x".to_owned()))];
    assert_eq!(damaged.configure(&changes).unwrap_err().code(), Code::Corrupt);
    assert!(damaged.get("a").unwrap().is_some(), "other blocks are readable");
    other.insert(("c", doc! {})).unwrap();
    // Both logs have blocks that are not signed yet.
    clock.advance_us(SIGN_INTERVAL_US);
    db.run_background().unwrap();
    other.insert(("d", doc! {})).unwrap();
    db.close().unwrap();
}

#[test]
fn if_the_newest_keys_of_a_collection_are_lost_only_this_one_is_read_only() {
    let clock = SimClock::new(0);
    for is_read_only in [true, false] {
        let disk = damaged_disk(&clock, false, 9);
        let db = options(disk, &clock, 2).read_only(is_read_only).open("/db").unwrap();
        let warnings = db.database().recovery.warnings.join("\n");
        assert!(warnings.contains("blockchain_000001.dat"), "{warnings}");
        let damaged = db.collection("damaged");
        let other = db.collection("other");
        assert!(other.get("b").unwrap().is_some());
        assert!(damaged.get("a").unwrap().is_some(), "other blocks are readable");
        // The key may be the lost one, so no result would be certain.
        let mut errors = vec![damaged.get("c").unwrap_err()];
        errors.extend(damaged.scan(..).into_iter().find_map(Result::err));
        if !is_read_only {
            errors.push(damaged.insert(("c", doc! {})).unwrap_err());
            other.insert(("c", doc! {})).unwrap();
            clock.advance_us(SIGN_INTERVAL_US);
            db.wait_until_idle().unwrap();
        }
        assert_eq!(errors.len(), if is_read_only { 2 } else { 3 });
        for error in errors {
            assert_eq!(error.code(), Code::Corrupt, "{error}");
            assert!(error.to_string().contains("blockchain_000001.dat"), "{error}");
        }
        let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.faults.iter().any(|fault| fault.file.ends_with("blockchain_000001.dat")));
        db.close().unwrap();
    }
}

#[test]
fn one_wrong_byte_that_prevents_writes_is_corrected_and_reported() {
    let clock = SimClock::new(0);
    for are_in_tables in [true, false] {
        let disk = damaged_disk(&clock, are_in_tables, 1);
        let db = options(disk.clone(), &clock, 2).open("/db").unwrap();
        let damaged = db.collection("damaged");
        damaged.insert(("c", doc! {})).unwrap();
        assert!(damaged.get("b").unwrap().is_some());
        let damages = db.database().shard.env.file_pool.damage_registry().list();
        assert!(
            !damages.is_empty() && damages.iter().all(|damage| damage.is_repaired),
            "{damages:?}"
        );
        db.wait_until_idle().unwrap();
        assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
        db.close().unwrap();
    }
}

#[test]
fn a_process_that_is_killed_again_and_again_signs_its_blocks() {
    let clock = SimClock::new(0);
    let mut disk = SimDisk::new();
    for seed in 0..30 {
        let db = options(disk.clone(), &clock, seed).open("/db").unwrap();
        let collection = db.create_collection("c", CollectionOptions::new().if_not_exists(true));
        let collection = collection.unwrap();
        for _ in 0..3 {
            collection.insert(doc! {}).unwrap();
            collection.seal().unwrap();
            clock.advance_us(SIGN_INTERVAL_US / 12);
            db.run_background().unwrap();
        }
        disk = disk.process_crash_image();
    }
    let db = options(disk, &clock, 30).read_only(true).open("/db").unwrap();
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.faults.is_empty(), "{:?}", report.faults);
}

#[test]
fn the_first_signature_is_early_after_a_crash_but_not_in_a_new_database() {
    let clock = SimClock::new(0);
    let mut disk = SimDisk::new();
    for has_crashed in [false, true] {
        let db = options(disk.clone(), &clock, u64::from(has_crashed)).open("/db").unwrap();
        let collection = db.create_collection("c", CollectionOptions::new().if_not_exists(true));
        let collection = collection.unwrap();
        collection.insert(doc! {}).unwrap();
        collection.seal().unwrap();
        clock.advance_us(SIGN_INTERVAL_US / 12);
        db.run_background().unwrap();
        let state = db.database().shard.snapshot();
        assert_eq!(state.by_name("c").unwrap().last_signed_checkpoint.is_some(), has_crashed);
        disk = disk.process_crash_image();
    }
}
