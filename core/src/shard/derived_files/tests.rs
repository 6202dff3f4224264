//! What holds for each kind in [`DERIVED_KINDS`]. A new kind must get files in [`open_filled_db`], or these tests fail.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use super::{DERIVED_KINDS, DerivedFiles};
use crate::disk::Vfs;
use crate::disk::simulated::{DiskFault, DiskOp, SimDisk};
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Code, CollectionOptions, Db, EraseOptions, MasterKey, Options, Result, Tuning, doc};

const RECORD_COUNT: i64 = 600;
const SECRET: &str = "name-0123";

fn options(disk: &SimDisk) -> Options {
    let tuning = Tuning { ledger_segment_bytes: 256 * 128, ..Tuning::for_memory(4 << 20) };
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(0), 1)).tuning(tuning)
}

/// Opens a database whose records will be in files of all kinds, without compression, after its background work.
fn open_filled_db(options: &Options) -> Db {
    let db = options.open("/db").unwrap();
    let settings = CollectionOptions::new().set("compression", "none").set("columns", "name");
    let events = db.create_collection("events", settings).unwrap();
    events.create_index("by_name", &["name"], Default::default()).unwrap();
    events.make_provable("by_name", None).unwrap();
    // Tables store only the part of a value that differs from the one before it.
    let name = |n: i64| if n == 123 { SECRET.to_owned() } else { format!("{n:04}") };
    events
        .insert_many((0..RECORD_COUNT).map(|n| (format!("k{n}"), doc! { "name": name(n) })))
        .unwrap();
    // Freezes the memtable, so that background work flushes it to tables.
    db.rotate_memtable("events").unwrap();
    db
}

fn files_of_kind(db: &Db, disk: &SimDisk, kind: &dyn DerivedFiles) -> Vec<PathBuf> {
    let state = db.database().shard.snapshot();
    let view = state.collections.values().find(|view| view.descriptor.name == "events").unwrap();
    disk.files().into_iter().filter(|file| kind.owns_file(&view.collection, file)).collect()
}

/// The kinds with a file that has the text of the secret record.
fn kinds_with_secret(db: &Db, disk: &SimDisk) -> Vec<&'static str> {
    let contains_secret = |file: &PathBuf| {
        disk.read_file(file).windows(SECRET.len()).any(|it| it == SECRET.as_bytes())
    };
    DERIVED_KINDS
        .iter()
        .filter(|kind| files_of_kind(db, disk, **kind).iter().any(contains_secret))
        .map(|kind| kind.folder_name())
        .collect()
}

fn erase_secret_record(db: &Db) -> Result<()> {
    let options = EraseOptions { reason: "asked".into(), ..Default::default() };
    db.collection("events").erase(&["k123"], &options).map(drop)
}

#[track_caller]
fn assert_intact(db: &Db, disk: &SimDisk) {
    // Waits until no background work is left.
    db.wait_until_idle().unwrap();
    let faults = db.verify(&Default::default(), &|_, _| {}).unwrap().faults;
    assert!(faults.is_empty(), "{faults:?}");
    DERIVED_KINDS.iter().for_each(|kind| {
        assert!(!files_of_kind(db, disk, *kind).is_empty(), "{}", kind.folder_name())
    });
}

/// Lets `fault` begin after each operation in the folder of `kind`.
fn inject_fault(disk: &SimDisk, kind: &dyn DerivedFiles, fault: DiskFault) {
    let folder = kind.folder_name();
    disk.set_observer(Some(Arc::new(move |disk: &SimDisk, op: &DiskOp| {
        if op.path.iter().any(|part| part == folder) {
            disk.set_observer(None);
            disk.fail_at_op(disk.op_count(), fault);
        }
    })));
}

#[test]
fn an_erasure_and_a_purge_leave_the_text_in_no_kind() {
    let purge = |db: &Db| db.database().drop_collection("events", true, &None).map(drop);
    for remove in [erase_secret_record, purge] {
        let disk = SimDisk::new();
        let db = open_filled_db(&options(&disk));
        assert_intact(&db, &disk);
        let folders_except_tiles =
            DERIVED_KINDS.iter().map(|kind| kind.folder_name()).filter(|folder| *folder != "tiles");
        assert_eq!(kinds_with_secret(&db, &disk), folders_except_tiles.collect::<Vec<_>>());
        remove(&db).unwrap();
        assert_eq!(kinds_with_secret(&db, &disk), [""; 0]);
        db.wait_until_idle().unwrap();
        assert_eq!(kinds_with_secret(&db, &disk), [""; 0]);
    }
}

#[test]
fn encryption_covers_each_kind() {
    let disk = SimDisk::new();
    let key = MasterKey::generate();
    let db = open_filled_db(&options(&disk));
    assert_intact(&db, &disk);
    db.close().unwrap();
    let db = options(&disk).master_key(MasterKey::new(&key)).open("/db").unwrap();
    assert_eq!(db.encrypt().unwrap().files_left, 0);
    assert_intact(&db, &disk);
    assert_eq!(kinds_with_secret(&db, &disk), [""; 0]);
}

#[test]
fn a_damaged_file_of_each_kind_is_found_and_replaced() {
    for kind in DERIVED_KINDS {
        let disk = SimDisk::new();
        let db = open_filled_db(&options(&disk));
        assert_intact(&db, &disk);
        let file = files_of_kind(&db, &disk, *kind)
            .into_iter()
            .max_by_key(|file| disk.read_file(file).len())
            .unwrap();
        disk.flip_bits(&file, disk.read_file(&file).len() as u64 / 2, 1);
        let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(
            report.faults.iter().any(|fault| fault.file == file),
            "{file:?}: {:?}",
            report.faults
        );
        db.database().record_damage(&report);
        db.collection("events").insert(doc! {}).unwrap();
        assert_intact(&db, &disk);
    }
}

#[test]
fn each_kind_is_made_when_a_full_disk_has_space_again() {
    for kind in DERIVED_KINDS {
        let disk = SimDisk::new();
        let db = open_filled_db(&options(&disk));
        inject_fault(&disk, *kind, DiskFault::NoSpace);
        assert!(db.wait_until_idle().err().is_none_or(|error| error.code() == Code::StorageFull));
        assert_eq!(disk.free_bytes("/db".as_ref()).unwrap(), Some(0), "{}", kind.folder_name());
        disk.clear_faults();
        db.collection("events").insert_many((0..300).map(|_| doc! {})).unwrap();
        assert_intact(&db, &disk);
    }
}

#[test]
fn each_kind_is_made_on_a_file_system_that_reports_no_free_space() {
    let disk = SimDisk::new();
    disk.set_free_bytes(Some(0));
    assert_intact(&open_filled_db(&options(&disk)), &disk);
}

#[test]
fn a_fault_in_an_optional_file_is_reported_and_stops_no_write() {
    for (kind, is_erasing) in DERIVED_KINDS.iter().flat_map(|kind| [(*kind, false), (*kind, true)])
    {
        let disk = SimDisk::new();
        let db = open_filled_db(&options(&disk));
        let env = &db.database().shard.env;
        if kind.build_queue(env).is_none() {
            continue;
        }
        if is_erasing {
            db.wait_until_idle().unwrap();
        }
        inject_fault(&disk, kind, DiskFault::Once(ErrorKind::Other));
        let erase_result = if is_erasing { erase_secret_record(&db) } else { Ok(()) };
        db.wait_until_idle().unwrap();
        // A run that cannot be written again is deleted, which completes the erasure too.
        let is_complete = is_erasing && erase_result.is_ok();
        let is_reported = env
            .file_pool
            .damage_registry()
            .list()
            .iter()
            .any(|damage| damage.file.ends_with(kind.folder_name()));
        assert!(is_reported || is_complete, "{}", kind.folder_name());
        assert!(erase_result.err().is_none_or(|error| error.code() == Code::Corrupt));
        db.collection("events").insert_many((0..300).map(|_| doc! {})).unwrap();
        erase_secret_record(&db).unwrap();
        assert_intact(&db, &disk);
        assert_eq!(kinds_with_secret(&db, &disk), [""; 0]);
    }
}
