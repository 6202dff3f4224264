//! Which fields get columns without a query, and which kind of process makes them.

use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    STRIPE_ROWS, column_bytes, column_files, erase, open_db, test_options,
    used_columns_and_read_count,
};
use crate::archive::memory::MemoryStores;
use crate::database::local_clients::ProcessKind;
use crate::disk::Vfs;
use crate::disk::simulated::{DiskOp, SimDisk};
use crate::host::simulated::SimClock;
use crate::query::Target;
use crate::shard::columns::demand::{
    AverageRecordSize, ColumnDemand, ColumnSize, CommonField, ExistingColumn,
};
use crate::shard::columns::{COLUMNS_FOLDER, LARGE_LEAVES_MIN, field_id};
use crate::{ArchiveSettings, CollectionOptions, Db, Document, Object, Options, doc};

const LARGE: i64 = LARGE_LEAVES_MIN as i64 + 100;
const STRIPE: i64 = STRIPE_ROWS as i64;
/// Multiplying with it gives digits that cannot be compressed.
const ODD_FACTOR: i64 = 0x2545_f491_4f6c_dd1d;

/// The column of `text` is too large for a guess.
fn event(n: i64) -> Document {
    let text = format!("{:x}", n.wrapping_mul(ODD_FACTOR)).repeat(4);
    doc! { "n": n, "kind": n % 50, "text": text }
}

/// 16 digits that look random.
fn random_id(n: i64) -> String {
    format!("{:016x}", xxh3_64(&n.to_le_bytes()))
}

/// This text gets no column, and leaves space for the columns of other fields.
fn long_text(n: i64) -> String {
    (0..16).map(|at| random_id(n * 16 + at)).collect()
}

/// With `$time`, these fields have the maximum number of columns.
fn wide_event(n: i64, extra_fields: Object) -> Document {
    let fields = Object::from_iter((0..31).map(|at| (format!("a{at}"), n % 2)));
    doc! { "in": fields, "text": long_text(n), "with": extra_fields }
}

fn insert(db: &Db, numbers: Range<i64>, document: impl Fn(i64) -> Document) {
    db.collection("e").insert_many(numbers.map(|n| (format!("k{n}"), document(n)))).unwrap();
}

fn create(options: &Options) -> Db {
    let db = options.open("/db").unwrap();
    db.create_collection("e", CollectionOptions::new().block_records(50)).unwrap();
    db
}

fn program(disk: &SimDisk) -> Options {
    test_options(disk, &SimClock::new(0))
}

fn command(disk: &SimDisk) -> Options {
    program(disk).process_kind(ProcessKind::Command)
}

/// The leaves that a first query on `field` reads in a closed folder.
fn uncovered_count(disk: &SimDisk, field: &str) -> i64 {
    let reader = program(disk).read_only(true).open("/db").unwrap();
    let filter = Document::from_json(&format!(r#"{{"{field}": -1}}"#)).unwrap();
    used_columns_and_read_count(&reader.collection("e"), filter).1 as i64
}

/// A large collection without columns, as an earlier release has left it.
fn disk_without_columns() -> SimDisk {
    let disk = SimDisk::new();
    let db = create(&program(&disk));
    insert(&db, 0..LARGE, event);
    db.close().unwrap();
    let files = column_files(&disk);
    files.iter().for_each(|file| disk.unlink(file).unwrap());
    disk.remove_dir(files[0].parent().unwrap()).unwrap();
    disk
}

#[test]
fn closing_completes_the_columns_of_new_records_within_half_of_the_ledger() {
    let disk = SimDisk::new();
    let db = create(&program(&disk));
    insert(&db, 0..LARGE, event);
    db.close().unwrap();
    assert_eq!([uncovered_count(&disk, "n"), uncovered_count(&disk, "kind")], [0, 0]);
    assert!(uncovered_count(&disk, "text") > LARGE);
    let db = open_db(&disk);
    let state = db.database().shard.snapshot();
    let ledger_bytes = state.by_name("e").unwrap().collection.ledger.bytes_on_disk();
    assert!(column_bytes(&disk) <= ledger_bytes / 2);
}

#[test]
fn a_restart_writes_no_column_although_a_common_field_does_not_fit() {
    let disk = disk_without_columns();
    open_db(&disk).wait_until_idle().unwrap();
    assert_eq!(uncovered_count(&disk, "kind"), 0);
    disk.set_observer(Some(Arc::new(|_: &SimDisk, op: &DiskOp| {
        let is_column = op.path.parent().is_some_and(|dir| dir.ends_with(COLUMNS_FOLDER));
        assert!(!is_column || op.path.extension().is_some_and(|it| it == "col"), "{op:?}");
    })));
    let files = column_files(&disk);
    open_db(&disk).wait_until_idle().unwrap();
    assert_eq!(column_files(&disk), files);
}

#[test]
fn closing_commands_and_phones_do_not_catch_up() {
    let disk = disk_without_columns();
    open_db(&disk).close().unwrap();
    assert_eq!(column_files(&disk).len(), 0);
    for options in [command(&disk), program(&disk).for_app()] {
        options.open("/db").unwrap().wait_until_idle().unwrap();
        assert_eq!(column_files(&disk).len(), 0);
    }
    let db = program(&disk).for_app().open("/db").unwrap();
    insert(&db, LARGE..LARGE + STRIPE, event);
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    assert_eq!(uncovered_count(&disk, "kind"), LARGE_LEAVES_MIN as i64);
}

#[test]
fn commands_that_each_write_a_few_records_keep_the_columns_current() {
    let disk = SimDisk::new();
    let db = create(&command(&disk));
    insert(&db, 0..LARGE, event);
    db.close().unwrap();
    for first in (LARGE..LARGE + STRIPE).step_by(7) {
        let db = command(&disk).open("/db").unwrap();
        insert(&db, first..first + 7, event);
        db.close().unwrap();
        assert!(uncovered_count(&disk, "kind") < STRIPE / 16);
    }
}

#[test]
fn an_erasure_and_a_repair_replace_the_files_that_they_delete() {
    let disk = disk_without_columns();
    open_db(&disk).wait_until_idle().unwrap();
    let db = command(&disk).open("/db").unwrap();
    let keys = Vec::from_iter((0..LARGE).step_by(100).map(|n| format!("k{n}")));
    erase(&db.collection("e"), &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
    db.close().unwrap();
    assert!(uncovered_count(&disk, "kind") < STRIPE / 16);
    command(&disk).repair("/db", None).unwrap();
    assert!(uncovered_count(&disk, "kind") < STRIPE / 16);
}

#[test]
fn vanished_fields_lose_their_columns_to_new_ones() {
    let wide = |prefix: &'static str| {
        move |n: i64| {
            let fields = Object::from_iter((0..20).map(|at| (format!("{prefix}{at}"), n % 2)));
            doc! { "in": fields, "text": long_text(n) }
        }
    };
    let disk = SimDisk::new();
    let db = create(&program(&disk));
    insert(&db, 0..LARGE, wide("old"));
    db.wait_until_idle().unwrap();
    insert(&db, LARGE..LARGE + 2 * STRIPE, wide("new"));
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    let count_columns = |prefix: &str| {
        (0..20).filter(|at| uncovered_count(&disk, &format!("in.{prefix}{at}")) == 0).count()
    };
    // `$time` is the 32nd.
    assert_eq!([count_columns("new"), count_columns("old")], [20, 11]);
}

#[test]
fn of_many_equally_common_fields_the_small_ones_get_columns() {
    let disk = SimDisk::new();
    let db = create(&program(&disk));
    insert(&db, 0..LARGE, |n| {
        let ids = Object::from_iter((0..32).map(|at| (format!("a{at}"), random_id(n * 32 + at))));
        // A user is longer than an id, but repeats.
        doc! { "ids": ids, "status": n % 400, "user": random_id(n % 20).repeat(2) }
    });
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    assert_eq!([uncovered_count(&disk, "status"), uncovered_count(&disk, "user")], [0, 0]);
}

#[test]
fn a_new_field_replaces_an_unused_column_once() {
    let disk = SimDisk::new();
    let mut db = create(&program(&disk));
    insert(&db, 0..LARGE, |n| wide_event(n, Object::default()));
    db.wait_until_idle().unwrap();
    // In the second round, all recent records have the field.
    for numbers in [LARGE..LARGE + STRIPE / 2, LARGE + STRIPE / 2..LARGE + 2 * STRIPE] {
        insert(&db, numbers, |n| wide_event(n, Object::from_iter([("new", n)])));
        db.wait_until_idle().unwrap();
        db.close().unwrap();
        assert_eq!(uncovered_count(&disk, "with.new"), 0);
        let old_fields = (0..31).filter(|at| uncovered_count(&disk, &format!("in.a{at}")) == 0);
        assert_eq!(old_fields.count(), 30);
        let files = column_files(&disk);
        db = open_db(&disk);
        db.wait_until_idle().unwrap();
        assert_eq!(column_files(&disk), files);
    }
}

#[test]
fn a_new_field_replaces_no_column_until_it_is_known_to_fit() {
    let field = |name: &str| Target::parse(name).unwrap();
    let size = |bytes_per_row| ColumnSize { bytes_per_row, end_seq: 1 };
    let column = |target, bytes_per_row| ExistingColumn {
        target,
        size: Some(size(bytes_per_row)),
        has_vanished: false,
    };
    let mut columns = Vec::from_iter((0..31).map(|at| column(field(&format!("a{at}")), 1.0)));
    columns.push(column(Target::Time, 4.0));
    let record_size = AverageRecordSize { stored_bytes: 100.0, document_bytes: 100.0 };
    for (new_bytes_per_row, omitted) in [(2.0, "a30"), (60.0, "new")] {
        let mut demand = ColumnDemand::default();
        demand.set_existing_columns(&columns, 1);
        demand.set_common_fields(&[CommonField { target: field("new"), is_new: true }]);
        assert_eq!(demand.choose_fields(|_| true, record_size, 0).len(), 33);
        demand.record_first_size(field_id("new"), size(new_bytes_per_row));
        let chosen = demand.choose_fields(|_| true, record_size, 0);
        assert!(chosen.len() == 32 && !chosen.contains(&field(omitted)), "{chosen:?}");
    }
}

#[test]
fn sentences_get_a_column_only_if_they_repeat() {
    let disk = SimDisk::new();
    let db = create(&program(&disk));
    insert(&db, 0..LARGE, |n| {
        let agent = format!("Mozilla/5.0 (X11; Linux) {}", xxh3_64(&n.to_le_bytes()) % 1500);
        doc! { "agent": agent, "message": format!("job {n} has ended"), "text": long_text(n) }
    });
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    assert_eq!(uncovered_count(&disk, "agent"), 0);
    assert!(uncovered_count(&disk, "message") > LARGE);
}

#[test]
fn archived_stripes_keep_their_columns_until_the_disk_is_nearly_full() {
    let disk = SimDisk::new();
    let clock = SimClock::new(1_700_000_000_000_000);
    let archive =
        ArchiveSettings { place: "s3://old".into(), after: "1d".into(), ..Default::default() };
    let options = test_options(&disk, &clock).archive_stores(Arc::new(MemoryStores::default()));
    let db = create(&options.archive(archive));
    insert(&db, 0..LARGE, event);
    db.wait_until_idle().unwrap();
    let first_file = column_files(&disk).remove(0);
    clock.advance_us(2 * 86_400_000_000);
    db.database().archive().move_due_segments(&mut || {}).unwrap();
    let write_and_check_file = |numbers: Range<i64>| {
        insert(&db, numbers, event);
        db.wait_until_idle().map(|()| column_files(&disk).contains(&first_file)).unwrap()
    };
    assert!(write_and_check_file(LARGE..LARGE + 50));
    disk.set_free_bytes(Some(7 << 20));
    assert!(!write_and_check_file(LARGE + 50..LARGE + 100));
}
