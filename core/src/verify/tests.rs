//! Which faults of a verification count as damage.

use std::path::PathBuf;
use std::sync::Arc;

use super::{Fault, VerifyOptions, VerifyReport};
use crate::disk::simulated::SimDisk;
use crate::error::Error;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::shard::background::jobs::{WorkerKind, run_round};
use crate::shard::background::move_cleanup::is_fully_deleted;
use crate::shard::placement::move_steps::{MoveSource, MoveToken};
use crate::{Options, doc};

#[test]
fn the_files_of_a_collection_that_has_moved_away_are_not_listed_as_damaged() {
    let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
    let db = Options::new().host(host).open("/db").unwrap();
    let database = db.database();
    let shard = &db.database().shard;
    let [staying_view, moved_view] = ["kept", "moved"].map(|name| {
        db.create_collection(name, Default::default()).unwrap().insert(doc! {}).unwrap();
        shard.snapshot().by_name(name).unwrap().clone()
    });
    let token = MoveToken { id: moved_view.collection.id, fencing_token: 1 };
    MoveSource(shard).stop_writes(token, &moved_view.descriptor).unwrap();
    MoveSource(shard).mark_moved(token).unwrap();

    let files =
        [staying_view, moved_view].map(|view| view.collection.dir.join("blockchain_000001.dat"));
    let faults = files.iter().map(|file| Fault::new(file, "the file is missing")).collect();
    let report = VerifyReport { faults, ..VerifyReport::default() };
    let damage_registry = shard.env.file_pool.damage_registry();
    let damaged_files =
        || -> Vec<PathBuf> { damage_registry.list().into_iter().map(|it| it.file).collect() };
    let check_only_staying_file_is_listed = || {
        database.record_damage(&report);
        assert_eq!(damaged_files(), files[..1]);
        // Other readers note every damaged file, and a worker removes this one from the list.
        damage_registry.report(&Error::corrupt(&files[1], 0, "the file is missing"));
        run_round(shard, WorkerKind::TableWorker, &crate::host::cancel::CancelFlag::default())
            .unwrap();
        assert_eq!(damaged_files(), files[..1]);
    };
    // At first the collection has the status `moved`. After its deletion, the shard does not know it.
    check_only_staying_file_is_listed();
    shard.run_background().unwrap();
    assert!(is_fully_deleted(shard, token.id));
    check_only_staying_file_is_listed();
}

#[test]
fn a_checkpoint_of_a_lost_collection_is_a_fault_but_no_damage() {
    let disk = SimDisk::new();
    let open = |disk: &SimDisk, seed| {
        let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(0), seed);
        Options::new().host(host).open("/db").unwrap()
    };
    let first = open(&disk, 1);
    first.verifier_key().unwrap();
    first.close().unwrap();
    let older = open(&disk.process_crash_image(), 2);
    let newer = open(&disk, 3);
    let lost = newer.create_collection("lost", Default::default()).unwrap();
    let options = VerifyOptions { against: Some(lost.checkpoint().unwrap()), ..Default::default() };
    let report = older.database().verify(&options, &|_, _| {}).unwrap();
    assert!(
        report.faults.iter().any(|fault| fault.what.contains("which is missing")),
        "{report:?}"
    );
    assert_eq!(older.database().shard.env.file_pool.damage_registry().list(), []);
}

#[test]
fn a_checkpoint_that_contradicts_a_log_is_a_fault_but_no_damage() {
    let disk = SimDisk::new();
    let open = |disk: &SimDisk, seed| {
        let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(0), seed);
        Options::new().host(host).open("/db").unwrap()
    };
    let first = open(&disk, 1);
    first.create_collection("a", Default::default()).unwrap().checkpoint().unwrap();
    first.close().unwrap();
    let older = open(&disk.process_crash_image(), 2);
    let newer = open(&disk, 3);
    newer.collection("a").insert(doc! {}).unwrap();
    let against = Some(newer.collection("a").checkpoint().unwrap());
    let options = VerifyOptions { against, ..Default::default() };
    // At first the log is too short. Then it has other leaves.
    for _ in 0..2 {
        assert!(!older.database().verify(&options, &|_, _| {}).unwrap().is_clean());
        assert_eq!(older.database().shard.env.file_pool.damage_registry().list(), []);
        older.collection("a").insert(doc! {}).unwrap();
        older.collection("a").checkpoint().unwrap();
    }
}
