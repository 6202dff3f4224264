//! What apps do to a database: they cancel, close and open all the time, on phones whose users change the date.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test looks at files, and waits in real time.

use std::sync::Arc;
use std::sync::mpsc::channel;

use blockdb::api::calls::Calls;
use blockdb::internals::disk::simulated::{DiskFault, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Code, Collection, CollectionOptions, Db, MasterKey, Options, VerifyOptions, doc};
use blockdb_test_support::wait;

const START_US: i64 = 1_790_000_000_000_000;
const DAY_US: i64 = 86_400_000_000;

fn notes(db: &Db) -> Collection {
    let options = CollectionOptions::new().revisions(true).if_not_exists(true);
    db.create_collection("notes", options).unwrap()
}

fn simulated(disk: &SimDisk, clock: &SimClock) -> Options {
    Options::new().for_app().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), 1))
}

#[test]
fn a_write_that_is_cancelled_before_it_has_its_lock_cannot_replace_a_later_one() {
    let db = Db::open(":memory:").unwrap();
    for is_transaction in [false, true] {
        let (began, has_begun) = channel();
        let (go, may_go) = channel();
        let (end, has_ended) = channel();
        let own = db.clone();
        let own_notes = notes(&db);
        let write = move || {
            began.send(()).unwrap();
            may_go.recv().unwrap();
            if !is_transaction {
                return own_notes.put("n", doc! { "text": "old" }, None).map(drop);
            }
            let tx = own.begin(Default::default())?;
            tx.collection("notes").put("n", doc! { "text": "old" }, None)?;
            tx.commit_now().map(drop)
        };
        let call = Calls::shared().start(write, move |result| end.send(result).unwrap());
        has_begun.recv().unwrap();
        call.cancel();
        let newer = notes(&db).put("n", doc! { "text": "new" }, None).unwrap();
        go.send(()).unwrap();
        let refusal = if is_transaction { Code::PreconditionFailed } else { Code::Timeout };
        assert_eq!(has_ended.recv().unwrap().unwrap_err().code(), refusal);
        assert_eq!(notes(&db).get("n").unwrap().unwrap().seq, newer.seq);
    }
}

#[test]
fn an_open_waits_for_the_close_of_another_thread() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..5 {
        let db = Db::open(dir.path()).unwrap();
        // Closing has to write all these collections.
        for n in 0..40 {
            let each = db.create_collection(&format!("c{round}-{n}"), Default::default());
            each.unwrap().insert(doc! {}).unwrap();
        }
        let locks = db.database().locks.clone();
        let closing = std::thread::spawn(move || db.close().unwrap());
        wait::until("the close has begun", || locks.is_closing());
        let again = Db::open(dir.path()).unwrap();
        assert_eq!(again.collections("").unwrap().len(), 40 * (round + 1));
        closing.join().unwrap();
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_closed_handle_keeps_no_file_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut closed = Vec::new();
    for read_only in [false, false, true] {
        let db = Options::new().read_only(read_only).open(dir.path()).unwrap();
        if !read_only {
            notes(&db).put("n", doc! {}, None).unwrap();
        }
        db.collection("notes").get("n").unwrap().unwrap();
        db.close().unwrap();
        closed.push(db);
    }
    let links = std::fs::read_dir("/proc/self/fd").unwrap();
    let files = links.filter_map(|link| std::fs::read_link(link.ok()?.path()).ok());
    let open: Vec<_> = files.filter(|file| file.starts_with(dir.path())).collect();
    assert!(open.is_empty(), "{open:?}");
}

#[test]
fn a_date_that_is_wrong_for_one_opening_does_not_date_later_records() {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let write = || {
        clock.advance_us(1_000_000);
        let db = simulated(&disk, &clock).open("/data").unwrap();
        let time_us = notes(&db).put("n", doc! {}, None).unwrap().timestamp.micros();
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

    // A date that the app has confirmed holds from then on.
    clock.advance_wall_us(20 * DAY_US);
    db.expire(true).unwrap();
    drop(db);
    assert!(write().1 > START_US + 20 * DAY_US);
}

#[test]
fn an_app_reads_on_a_full_disk_and_writes_when_it_has_space_again() {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let open = || simulated(&disk, &clock).open("/data").unwrap();
    notes(&open()).put("n", doc! {}, None).unwrap();
    disk.fail_at(disk.ops(), DiskFault::NoSpace);
    let db = open();
    assert!(db.recovery().unwrap().warnings[0].contains("the disk was full"));
    assert_eq!(notes(&db).count().unwrap(), 1);
    assert_eq!(notes(&db).put("n", doc! {}, None).unwrap_err().code(), Code::StorageFull);
    assert_eq!(simulated(&disk, &clock).open("/new").unwrap_err().code(), Code::StorageFull);
    db.close().unwrap();
    disk.clear_faults();
    assert_eq!(notes(&open()).put("n", doc! {}, None).unwrap().revision, 2);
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
    notes(&db).put("n", doc! {}, None).unwrap();
    db.rotate_key().unwrap();
    db.backup(&backup).unwrap();
    blockdb::restore(&backup, &new, &[]).unwrap();
    let foreign = Db::open(&other).unwrap().signing_keys().unwrap();
    let refused = Options::new().store_signing_keys(&new, &foreign).unwrap_err();
    assert!(refused.detail().contains("do not belong"), "{refused}");
    assert_eq!(Db::open(&new).unwrap().signing_keys().unwrap_err().code(), Code::NotFound);

    Options::new().store_signing_keys(&new, &db.signing_keys().unwrap()).unwrap();
    let keys = blockdb::proof::VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let receipt = notes(&Db::open(&new).unwrap()).prove("n").unwrap();
    assert_eq!(blockdb::check(&receipt, &keys).unwrap().record.key, "n");
}
