//! What apps do to a database: they cancel, close and open all the time, on phones whose users change the date.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test looks at files, and waits in real time.

use std::sync::Arc;
use std::sync::mpsc::channel;

use blockdb::api::calls::CallExecutor;
use blockdb::internals::disk::simulated::{DiskFault, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Code, Collection, CollectionOptions, Db, MasterKey, Options, VerifyOptions, doc};
use blockdb_test_support::wait;

const START_US: i64 = 1_790_000_000_000_000;
const DAY_US: i64 = 86_400_000_000;

fn notes_collection(db: &Db) -> Collection {
    let options = CollectionOptions::new().revisions(true).if_not_exists(true);
    db.create_collection("notes", options).unwrap()
}

fn simulated_options(disk: &SimDisk, clock: &SimClock) -> Options {
    // With `for_app`, a full disk opens read-only, and commit times ignore date changes between openings.
    Options::new().for_app().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), 1))
}

#[test]
fn a_write_that_is_cancelled_before_it_has_its_lock_cannot_replace_a_later_one() {
    let db = Db::open(":memory:").unwrap();
    for is_transaction in [false, true] {
        let (started_tx, started_rx) = channel();
        let (proceed_tx, proceed_rx) = channel();
        let (result_tx, result_rx) = channel();
        let worker_db = db.clone();
        let worker_notes = notes_collection(&db);
        let write = move || {
            started_tx.send(()).unwrap();
            proceed_rx.recv().unwrap();
            if !is_transaction {
                return worker_notes.put("n", doc! { "text": "old" }, None).map(drop);
            }
            let tx = worker_db.begin(Default::default())?;
            tx.collection("notes").put("n", doc! { "text": "old" }, None)?;
            tx.commit_by_ref().map(drop)
        };
        let call_handle =
            CallExecutor::shared().start(write, move |result| result_tx.send(result).unwrap());
        started_rx.recv().unwrap();
        call_handle.cancel();
        let newer = notes_collection(&db).put("n", doc! { "text": "new" }, None).unwrap();
        proceed_tx.send(()).unwrap();
        let expected_code = if is_transaction { Code::PreconditionFailed } else { Code::Timeout };
        assert_eq!(result_rx.recv().unwrap().unwrap_err().code(), expected_code);
        assert_eq!(notes_collection(&db).get("n").unwrap().unwrap().seq, newer.seq);
    }
}

#[test]
fn an_open_waits_for_the_close_of_another_thread() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..5 {
        let db = Db::open(dir.path()).unwrap();
        // Closing has to write all these collections.
        for n in 0..40 {
            let collection = db.create_collection(&format!("c{round}-{n}"), Default::default());
            collection.unwrap().insert(doc! {}).unwrap();
        }
        let locks = db.database().locks.clone();
        let closing = std::thread::spawn(move || db.close().unwrap());
        wait::until("the close has begun", || locks.is_closing());
        let reopened = Db::open(dir.path()).unwrap();
        assert_eq!(reopened.collections("").unwrap().len(), 40 * (round + 1));
        closing.join().unwrap();
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_closed_handle_keeps_no_file_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut closed_handles = Vec::new();
    for read_only in [false, false, true] {
        let db = Options::new().read_only(read_only).open(dir.path()).unwrap();
        if !read_only {
            notes_collection(&db).put("n", doc! {}, None).unwrap();
        }
        db.collection("notes").get("n").unwrap().unwrap();
        db.close().unwrap();
        closed_handles.push(db);
    }
    let links = std::fs::read_dir("/proc/self/fd").unwrap();
    let files = links.filter_map(|link| std::fs::read_link(link.ok()?.path()).ok());
    let open_files: Vec<_> = files.filter(|file| file.starts_with(dir.path())).collect();
    assert!(open_files.is_empty(), "{open_files:?}");
}

#[test]
fn a_date_that_is_wrong_for_one_opening_does_not_date_later_records() {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let write = || {
        clock.advance_us(1_000_000);
        let db = simulated_options(&disk, &clock).open("/data").unwrap();
        let time_us = notes_collection(&db).put("n", doc! {}, None).unwrap().timestamp.micros();
        (db, time_us)
    };
    write();
    clock.advance_wall_us(20 * DAY_US);
    let (db, time_us) = write();
    assert!(db.recovery().unwrap().warnings[0].contains("the clock was changed by 19 days"));
    assert!(time_us < START_US + 10_000_000);
    drop(db);
    clock.advance_wall_us(-20 * DAY_US);
    let (db, time_us) = write();
    assert!(time_us.abs_diff(START_US) < 10_000_000);
    assert_eq!(db.recovery().unwrap().warnings, [""; 0]);
    assert!(db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean());

    // `expire(true)` confirms the clock. A date that the app has confirmed holds from then on.
    clock.advance_wall_us(20 * DAY_US);
    db.expire(true).unwrap();
    drop(db);
    assert!(write().1 > START_US + 20 * DAY_US);
}

#[test]
fn an_app_reads_on_a_full_disk_and_writes_when_it_has_space_again() {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let open = || simulated_options(&disk, &clock).open("/data").unwrap();
    notes_collection(&open()).put("n", doc! {}, None).unwrap();
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    let db = open();
    assert!(db.recovery().unwrap().warnings[0].contains("the disk was full"));
    assert_eq!(notes_collection(&db).count().unwrap(), 1);
    assert_eq!(
        notes_collection(&db).put("n", doc! {}, None).unwrap_err().code(),
        Code::StorageFull
    );
    assert_eq!(
        simulated_options(&disk, &clock).open("/new").unwrap_err().code(),
        Code::StorageFull
    );
    db.close().unwrap();
    disk.clear_faults();
    assert_eq!(notes_collection(&open()).put("n", doc! {}, None).unwrap().revision, 2);
}

#[test]
fn a_master_key_for_a_database_without_encryption_gives_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    Db::open(dir.path()).unwrap();
    let options = Options::new().master_key(MasterKey::new(&MasterKey::generate()));
    let db = options.open(dir.path()).unwrap();
    assert!(db.recovery().unwrap().warnings[0].contains("call `encrypt`"));
    db.encrypt().unwrap();
    db.close().unwrap();
    assert_eq!(options.open(dir.path()).unwrap().recovery().unwrap().warnings, [""; 0]);
}

#[test]
fn a_restored_database_takes_only_its_own_signing_keys() {
    let dir = tempfile::tempdir().unwrap();
    let [old, other, backup, new] = ["a", "b", "c", "d"].map(|name| dir.path().join(name));
    let db = Db::open(&old).unwrap();
    notes_collection(&db).put("n", doc! {}, None).unwrap();
    db.rotate_key().unwrap();
    db.backup(&backup).unwrap();
    blockdb::restore(&backup, &new, &[]).unwrap();
    let foreign_keys = Db::open(&other).unwrap().signing_keys().unwrap();
    let error = Options::new().store_signing_keys(&new, &foreign_keys).unwrap_err();
    assert!(error.detail().contains("do not belong"), "{error}");
    assert_eq!(Db::open(&new).unwrap().signing_keys().unwrap_err().code(), Code::NotFound);

    Options::new().store_signing_keys(&new, &db.signing_keys().unwrap()).unwrap();
    let keys = blockdb::proof::VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let receipt = notes_collection(&Db::open(&new).unwrap()).prove("n").unwrap();
    assert_eq!(blockdb::check(&receipt, &keys).unwrap().record.key, "n");
}
