//! Tests erasures that a minimum age or a legal hold postpones.

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Db, SubjectOutcome, doc};

use super::{
    ADA, exported_keys, put_revisions, revision_numbers, simulated_options, subject_marked_options,
};

const DAY_US: u64 = 86_400_000_000;

fn expire_and_verify(db: &Db) {
    db.database().shard.run_expiry().unwrap();
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
}

#[test]
fn a_protected_record_is_erased_when_its_minimum_ends() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = simulated_options(&disk, &clock, 1).open("/db").unwrap();
    let invoices = db
        .create_collection("invoices", subject_marked_options().set("retain_min_days", 10))
        .unwrap();
    invoices.insert(("old", doc! { "mail": ADA })).unwrap();
    invoices.insert(("bob", doc! { "mail": "bob@example.org" })).unwrap();
    invoices.insert(("eve", doc! { "mail": "eve@example.org" })).unwrap();
    clock.advance_us(5 * DAY_US);
    invoices.insert(("new", doc! { "mail": ADA })).unwrap();
    let report = db.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((report.outcome, report.retained()), (SubjectOutcome::Retained, 2));
    db.erase_subject("bob@example.org", "request 2").unwrap();
    let log_size = invoices.describe().unwrap().size;
    db.erase_subject(ADA, "request 1").unwrap();
    assert_eq!(invoices.describe().unwrap().size, log_size, "a repetition logs nothing");
    invoices.insert(("after the request", doc! { "mail": ADA })).unwrap();
    db.close().unwrap();

    let db = simulated_options(&disk, &clock, 2).open("/db").unwrap();
    clock.advance_us(4 * DAY_US);
    expire_and_verify(&db);
    assert_eq!(db.collection("invoices").count().unwrap(), 5);
    clock.advance_us(2 * DAY_US);
    expire_and_verify(&db);
    assert_eq!(exported_keys(&db, ADA), ["new", "after the request"]);
    clock.advance_us(30 * DAY_US);
    expire_and_verify(&db);
    assert_eq!(exported_keys(&db, ADA), ["after the request"]);
    assert_eq!(db.collection("invoices").count().unwrap(), 2);
    assert_eq!(db.erase_subject("bob@example.org", "request 2").unwrap().records(), 1);
    let system_records = db.collection("_system").revisions(None, None).unwrap();
    assert!(
        system_records.map(Result::unwrap).all(|record| !record.to_json().contains("example.org"))
    );
}

#[test]
fn a_postponed_erasure_waits_for_all_holds_and_keeps_the_order_of_personal_keys() {
    let clock = SimClock::new(0);
    let db = simulated_options(&SimDisk::new(), &clock, 1).open("/db").unwrap();
    let options = subject_marked_options().revisions(true).personal_keys(true);
    let cars = db.create_collection("cars", options).unwrap();
    put_revisions(&cars, "car", &["bob@example.org", ADA, "eve@example.org"]);
    cars.hold("first", &["car"], None).unwrap();
    assert_eq!(db.erase_subject(ADA, "request 1").unwrap().retained(), 1);
    cars.hold("second", &[], Some(&doc! { "mail": "bob@example.org" })).unwrap();
    cars.release("first").unwrap();
    expire_and_verify(&db);
    assert_eq!(revision_numbers(&cars, "car"), [1, 2, 3]);
    let unconfirmed_error = cars.release("second").unwrap_err();
    assert!(unconfirmed_error.detail().contains("would erase 2 records"), "{unconfirmed_error}");
    cars.release_confirmed("second").unwrap();
    clock.advance_us(DAY_US);
    expire_and_verify(&db);
    assert_eq!(revision_numbers(&cars, "car"), [3]);
}

#[test]
fn a_restore_keeps_the_postponed_erasures_of_the_restored_blocks() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = simulated_options(&disk, &clock, 1).open("/db").unwrap();
    let users = db.create_collection("users", subject_marked_options()).unwrap();
    users.insert_many([ADA, "bob@example.org"].map(|mail| (mail, doc! { "mail": mail }))).unwrap();
    users.hold("case 7", &[], None).unwrap();
    db.erase_subject(ADA, "request 1").unwrap();
    users.seal().unwrap();
    let blocks = users.describe().unwrap().blocks;
    db.erase_subject("bob@example.org", "request 2").unwrap();
    db.backup("backup").unwrap();
    db.close().unwrap();
    let earlier_blocks = [("users", blocks - 1)];
    for (folder, last_blocks, expected_count) in
        [("/whole", &[][..], 0), ("/earlier", &earlier_blocks[..], 1)]
    {
        let options = simulated_options(&disk, &clock, 2 + expected_count);
        options.restore("backup", folder, last_blocks).unwrap();
        let db = options.open(folder).unwrap();
        db.collection("users").release_confirmed("case 7").unwrap();
        expire_and_verify(&db);
        assert_eq!(
            (exported_keys(&db, ADA).len(), db.collection("users").count().unwrap()),
            (0, expected_count)
        );
    }
}

#[test]
fn a_postponed_erasure_does_not_trust_a_clock_that_has_jumped() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = simulated_options(&disk, &clock, 1).open("/db").unwrap();
    let invoices = db
        .create_collection("invoices", subject_marked_options().set("retain_min_days", 900))
        .unwrap();
    invoices.insert(("1", doc! { "mail": ADA })).unwrap();
    db.erase_subject(ADA, "request 1").unwrap();
    db.close().unwrap();
    clock.advance_us(1000 * DAY_US);
    let db = simulated_options(&disk, &clock, 2).open("/db").unwrap();
    expire_and_verify(&db);
    assert_eq!(db.erase_subject(ADA, "request 1").unwrap().outcome, SubjectOutcome::Retained);
    // `expire(false)` only counts. `expire(true)` confirms that the clock is right, and erases.
    assert_eq!((db.expire(false).unwrap().records, exported_keys(&db, ADA).len()), (1, 1));
    assert_eq!((db.expire(true).unwrap().records, exported_keys(&db, ADA).len()), (1, 0));
}
