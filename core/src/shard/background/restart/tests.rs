//! Tests of closing: the syncs that it needs, and what a power loss can destroy afterwards.

use std::sync::Arc;

use crate::disk::simulated::{CrashMode, DiskFault, DiskOp, DiskOpKind, SimDisk};
use crate::host::simulated::SimClock;
use crate::host::{Clock, Host};
use crate::shard::commit::committer::CommitWork;
use crate::{Code, CollectionOptions, Db, Options, VerifyOptions, doc};

fn options(disk: &SimDisk) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(0), 1))
}

/// The files and folders that are synced while `action` runs.
fn synced_paths(disk: &SimDisk, action: impl FnOnce()) -> Vec<String> {
    disk.record_trace(true);
    action();
    let trace = disk.trace();
    disk.record_trace(false);
    trace.iter().filter(|op| is_sync(op)).map(|op| op.path.display().to_string()).collect()
}

fn is_sync(op: &DiskOp) -> bool {
    matches!(op.kind, DiskOpKind::SyncData | DiskOpKind::SyncDir)
}

fn assert_intact(db: &Db, collection_count: usize, records_per_collection: u64) {
    for number in 0..collection_count {
        let record_count = db.collection(&format!("c-{number}")).count().unwrap();
        assert_eq!(record_count, records_per_collection, "records of c-{number}");
    }
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:#?}", report.faults);
}

#[test]
fn a_command_that_inserts_one_record_needs_ten_syncs() {
    let disk = SimDisk::new();
    let insert = || {
        // With `for_one_write`, each write ends its block, which saves a sync.
        let db = options(&disk).for_one_write().open("/db").unwrap();
        db.collection("c-0").insert(doc! { "n": 1 }).unwrap();
        db.close().unwrap();
    };
    let db = options(&disk).open("/db").unwrap();
    db.create_collection("c-0", CollectionOptions::new()).unwrap();
    db.close().unwrap();
    insert();
    let synced = synced_paths(&disk, insert);
    assert_eq!(synced.len(), 10, "{synced:#?}");
    for mode in CrashMode::WITH_RELIABLE_SYNC {
        for seed in 0..8 {
            let crashed = disk.crash_image(mode, seed);
            assert_intact(&options(&crashed).read_only(true).open("/db").unwrap(), 1, 2);
            let db = options(&crashed).open("/db").unwrap();
            assert_intact(&db, 1, 2);
            db.close().unwrap();
        }
    }
}

#[test]
fn closing_many_collections_on_a_slow_disk_takes_about_a_second_and_loses_nothing() {
    const COLLECTIONS: usize = 200;
    const SYNC_US: u64 = 10_000;
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 1);
    let db = Options::new().host(host).open("/db").unwrap();
    for number in 0..COLLECTIONS {
        let records = db.create_collection(&format!("c-{number}"), CollectionOptions::new());
        records.unwrap().insert(("a", doc! { "n": 1 })).unwrap();
    }
    let observer_clock = clock.clone();
    disk.set_observer(Some(Arc::new(move |_: &SimDisk, op: &DiskOp| {
        if is_sync(op) {
            observer_clock.advance_us(SYNC_US);
        }
    })));
    let started_us = clock.monotonic_us();
    db.close().unwrap();
    let elapsed_us = clock.monotonic_us() - started_us;
    assert!((500_000..2_000_000).contains(&elapsed_us), "{elapsed_us} us");
    disk.set_observer(None);

    let images = CrashMode::WITH_RELIABLE_SYNC.map(|mode| disk.crash_image(mode, 1));
    for image in std::iter::once(&disk).chain(&images) {
        let reader = options(image).read_only(true).open("/db").unwrap();
        assert!(reader.recovery().unwrap().clean, "the log was closed");
        assert_intact(&reader, COLLECTIONS, 1);
        let db = options(image).open("/db").unwrap();
        assert_intact(&db, COLLECTIONS, 1);
        db.database().close_with_all_ledgers_synced().unwrap();
        let db = options(image).open("/db").unwrap();
        assert_eq!(db.recovery().unwrap().entries_replayed, 0);
        assert_intact(&db, COLLECTIONS, 1);
    }
}

#[test]
fn a_replica_without_time_to_sync_its_ledgers_keeps_the_earlier_restart_point() {
    for has_time in [true, false] {
        let disk = SimDisk::new();
        let db = options(&disk).open("/db").unwrap();
        let records = db.create_collection("c-0", CollectionOptions::new()).unwrap();
        records.insert(("a", doc! {})).unwrap();
        let shard = &db.database().shard;
        shard.seal_all().unwrap();
        let applied_before = shard.restart_point().applied_index;
        shard.sealer.close_replica(shard, if has_time { u64::MAX } else { 0 }).unwrap();
        assert_eq!(shard.restart_point().applied_index > applied_before, has_time);
    }
}

#[test]
fn long_work_is_cancelled_during_shutdown() {
    let disk = SimDisk::new();
    let db = options(&disk).open("/db").unwrap();
    let records = db.create_collection("c-0", CollectionOptions::new()).unwrap();
    records.insert(("a", doc! {})).unwrap();
    let shard = &db.database().shard;
    shard.seal_all().unwrap();
    shard.env.stop_flag.cancel();
    assert_eq!(shard.make_restart_point().unwrap_err().code(), Code::Closed);
    assert_eq!(shard.signer.sign_unsigned(shard, u64::MAX).unwrap_err().code(), Code::Closed);
    shard.env.stop_flag.reset();
    records.insert(("b", doc! {})).unwrap();
    db.close().unwrap();
    let db = options(&disk).read_only(true).open("/db").unwrap();
    assert_intact(&db, 1, 2);
    let signed = db.collection("c-0").last_checkpoint().unwrap();
    assert!(signed.is_some(), "closing signs what is left");
}

#[test]
fn a_running_call_cannot_write_after_a_close_that_has_failed() {
    let disk = SimDisk::new();
    let db = options(&disk).open("/db").unwrap();
    let records = db.create_collection("c-0", CollectionOptions::new()).unwrap();
    records.insert(("a", doc! {})).unwrap();
    let shard = db.database().shard.clone();
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    db.close().unwrap_err();
    disk.clear_faults();
    // Another process can open the folder now.
    shard.commit(CommitWork::Seal(Vec::new())).unwrap_err();
    assert_intact(&options(&disk).open("/db").unwrap(), 1, 1);
}

#[test]
fn damage_after_a_quick_close_is_corrected_and_the_correction_survives_a_power_loss() {
    const COLLECTIONS: usize = 100;
    let disk = SimDisk::new();
    let name = |number: usize| format!("c-{number}");
    let db = options(&disk).open("/db").unwrap();
    for number in 0..COLLECTIONS {
        let records = db.create_collection(&name(number), CollectionOptions::new()).unwrap();
        records.insert(("a", doc! { "n": 1 })).unwrap();
    }
    // Ledgers are synced in the order of their ids, so the quick close does not reach this one.
    let state = db.database().shard.snapshot();
    let collection_of = |name: &str| state.by_name(name).unwrap().collection.clone();
    let last_name = (0..COLLECTIONS).map(name).max_by_key(|name| collection_of(name).id).unwrap();
    let dir = collection_of(&last_name).dir.clone();
    db.rotate_memtable(&last_name).unwrap();
    db.wait_until_idle().unwrap();
    db.close().unwrap();

    let clock = SimClock::new(0);
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 2);
    let db = Options::new().host(host).open("/db").unwrap();
    for number in 0..COLLECTIONS {
        db.collection(&name(number)).insert(("b", doc! { "n": 2 })).unwrap();
    }
    disk.set_observer(Some(Arc::new(move |_: &SimDisk, op: &DiskOp| {
        if is_sync(op) {
            clock.advance_us(10_000);
        }
    })));
    db.close().unwrap();
    disk.set_observer(None);

    for (file, offset) in [("MANIFEST", 80), ("blockchain_000001.dat", 164)] {
        let damaged = disk.process_crash_image();
        damaged.flip_bits(dir.join(file), offset, 1);
        let db = options(&damaged).open("/db").unwrap();
        assert_intact(&db, COLLECTIONS, 2);
        for mode in CrashMode::WITH_RELIABLE_SYNC {
            let crashed = options(&damaged.crash_image(mode, 1)).open("/db").unwrap();
            assert_eq!(crashed.collection(&last_name).count().unwrap(), 2, "{file}, {mode:?}");
        }
        db.close().unwrap();
    }
}
