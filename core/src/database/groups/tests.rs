//! Databases with several groups.

#![allow(clippy::disallowed_methods)] // Reads and deletes real files.

use std::path::Path;
use std::sync::Arc;

use crate::VerifyOptions;
use crate::database::Database;
use crate::disk::header::HEADER_BYTES;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::host::sync::Mutex;
use crate::proof::VerifierKeys;
use crate::{Code, Db, Options, Tuning, check, doc};

const NOW_US: i64 = 1_700_000_000_000_000;

fn open(dir: &Path) -> Db {
    Options::new().share_resources().open(dir).unwrap()
}

fn open_group(db: &Db, number: u32) -> Db {
    Db::of_database(db.database().create_group(number).unwrap()).unwrap()
}

fn verified_names(database: &Arc<Database>) -> Vec<String> {
    let report = database.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
    let mut names: Vec<String> =
        report.collections.into_iter().map(|collection| collection.name).collect();
    names.sort();
    names
}

#[test]
fn a_receipt_of_another_group_is_valid_under_the_key_of_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    db.create_collection("orders", Default::default()).unwrap().insert(("o-1", doc! {})).unwrap();
    let group_3 = open_group(&db, 3);
    let events = group_3.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();

    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let receipt = events.prove("e-1").unwrap();
    check(&receipt, &keys).unwrap();
    let orders_origin = db.collection("orders").origin().unwrap();
    assert_eq!(events.origin().unwrap(), orders_origin.replace("orders", "events"));
    let verify_options = VerifyOptions { expect: Some(receipt), ..VerifyOptions::default() };
    let report = db.database().verify(&verify_options, &|_, _| {}).unwrap();
    assert!(
        report.is_clean() && report.collections.iter().any(|it| it.name == "events"),
        "{report:?}"
    );
    group_3.close().unwrap();
    db.close().unwrap();

    // The next opening needs no option.
    let db = Db::open(dir.path()).unwrap();
    let group_3 = open_group(&db, 3);
    assert_eq!(group_3.collection("events").count().unwrap(), 1);
    assert_eq!(verified_names(db.database()), ["_system", "_system.3", "events", "orders"]);
    db.rotate_key().unwrap();
    let newest_key = db.verifier_key().unwrap().lines().next().unwrap().to_owned();
    let keys = VerifierKeys::parse(&newest_key).unwrap();
    group_3.collection("events").insert(("e-2", doc! {})).unwrap();
    check(&group_3.collection("events").prove("e-2").unwrap(), &keys).unwrap();
    group_3.close().unwrap();
    db.close().unwrap();
    let read_only = Options::new().read_only(true).open(dir.path()).unwrap();
    assert_eq!(verified_names(read_only.database()).len(), 4);
}

#[test]
fn no_two_logs_of_a_database_have_one_origin() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    let group_3 = open_group(&db, 3);
    let group_4 = open_group(&db, 4);
    let origin = |db: &Db, name: &str| db.collection(name).origin().unwrap();
    let system_origins =
        [origin(&db, "_system"), origin(&group_3, "_system.3"), origin(&group_4, "_system.4")];
    assert!(
        system_origins[0] != system_origins[1] && system_origins[1] != system_origins[2],
        "{system_origins:?}"
    );

    let first_origin =
        group_3.create_collection("events", Default::default()).unwrap().origin().unwrap();
    for other in [&db, &group_4] {
        let error = other.create_collection("events", Default::default()).unwrap_err();
        assert_eq!(error.code(), Code::CollectionExists, "{error}");
        assert!(error.detail().contains("exists in group 3"), "{error}");
    }
    group_3.drop_collection("events", false).unwrap();
    let second_origin =
        db.create_collection("events", Default::default()).unwrap().origin().unwrap();
    assert_eq!(second_origin, format!("{first_origin}~2"));
}

#[test]
fn the_folder_of_a_group_cannot_be_opened_as_a_database() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    drop(open_group(&db, 3));
    db.close().unwrap();
    let error = Db::open(dir.path().join("groups/3")).unwrap_err();
    assert!(error.detail().contains("only group 3 of a database"), "{error}");

    // An earlier program refuses the database because of an incompatible feature of its restart point.
    let restart_point_bytes = std::fs::read(dir.path().join("shard/0/restart")).unwrap();
    let header = &restart_point_bytes[..HEADER_BYTES];
    assert_eq!(u32::from_le_bytes(header[20..24].try_into().unwrap()) & 64, 64);

    std::fs::remove_dir_all(dir.path().join("groups")).unwrap();
    let error = Db::open(dir.path()).unwrap_err();
    assert_eq!(
        error.code(),
        Code::NotFound,
        "a lost group is not replaced by an empty one: {error}"
    );
}

#[test]
fn operations_that_would_leave_out_a_group_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let error = db.database().create_group(3).unwrap_err();
    assert!(error.detail().contains("share_resources"), "{error}");
    db.close().unwrap();
    let db = open(&dir.path().join("data"));
    db.backup(dir.path().join("before")).unwrap();
    drop(open_group(&db, 3));
    let error = db.backup(dir.path().join("after")).unwrap_err();
    assert_eq!(error.code(), Code::Unsupported, "{error}");
    let error = db.database().group(4).unwrap_err();
    assert_eq!(error.code(), Code::NotFound, "{error}");
}

fn open_simulated(disk: &SimDisk, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(NOW_US), seed);
    let options = Options::new().host(host).tuning(Tuning::for_memory(4 << 20)).share_resources();
    Db::of_database(options.open_database(Path::new("/db")).unwrap()).unwrap()
}

#[test]
fn a_power_loss_while_a_group_is_created_damages_nothing() {
    let disk = SimDisk::new();
    let db = open_simulated(&disk, 0);
    db.create_collection("orders", Default::default()).unwrap().insert(("o-1", doc! {})).unwrap();
    let images: Arc<Mutex<Vec<SimDisk>>> = Arc::default();
    let captured_images = images.clone();
    disk.set_observer(Some(Arc::new(move |disk, _| {
        let mut captured_images = captured_images.lock();
        let seed = captured_images.len() as u64;
        captured_images.push(disk.crash_image(CrashMode::LostDirEntries, seed));
    })));
    let group_3 = open_group(&db, 3);
    disk.set_observer(None);
    let events = group_3.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! {})).unwrap();
    images.lock().push(disk.crash_image(CrashMode::LostDirEntries, 0));

    let images = std::mem::take(&mut *images.lock());
    assert!(images.len() > 10, "{}", images.len());
    let last = images.len() - 1;
    for (number, image) in images.iter().enumerate() {
        let db = open_simulated(image, 1 + number as u64);
        assert_eq!(db.collection("orders").count().unwrap(), 1, "image {number}");
        let group_3 = open_group(&db, 3);
        if number == last {
            assert_eq!(group_3.collection("events").count().unwrap(), 1);
        }
        let new_collection = group_3.create_collection("more", Default::default()).unwrap();
        new_collection.insert(("m-1", doc! {})).unwrap();
        assert!(verified_names(db.database()).contains(&"more".to_owned()), "image {number}");
        group_3.close().unwrap();
        db.close().unwrap();
    }
}
