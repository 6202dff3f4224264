//! When column files are made and deleted, and what happens to them in erasures, damage and crashes.

use std::ops::Range;

use super::{ROWS, column_files, erase, explain_columns, open, options, verify};
use crate::disk::Vfs;
use crate::disk::header::{HEADER_BYTES, encode_file};
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::cancel::CancelFlag;
use crate::host::simulated::SimClock;
use crate::shard::background::scope::JobScope;
use crate::{Aggregate, Code, Collection, CollectionOptions, Db, Document, MasterKey, Result, doc};

const RECORDS: i64 = 600;
const SECRET: &str = "name-0123";

fn insert(events: &Collection, numbers: Range<i64>) -> Result<()> {
    let noise = |n: i64, factor: i64| format!("{:x}", n.wrapping_mul(factor));
    let event = |n: i64| {
        let name = format!("name-{n:04}");
        let text = noise(n, 0x2545_f491_4f6c_dd1d).repeat(4);
        doc! { "n": n, "kind": n % 50, "name": name, "text": text }
    };
    events.insert_many(numbers.map(|n| (format!("k{n}"), event(n)))).map(drop)
}

fn create_filled(db: &Db, columns: &str) -> Collection {
    let events =
        db.create_collection("e", CollectionOptions::new().set("columns", columns)).unwrap();
    insert(&events, 0..RECORDS).unwrap();
    db.settle().unwrap();
    events
}

fn sum(events: &Collection) -> String {
    events.aggregate(&Aggregate::new().sum("n")).unwrap()[0].to_json()
}

fn has_secret(disk: &SimDisk) -> bool {
    let has = |file| disk.read_file(file).windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
    column_files(disk).into_iter().any(has)
}

fn faults(db: &Db) -> Vec<String> {
    verify(db).into_iter().map(|fault| fault.what).collect()
}

#[test]
fn a_field_gets_columns_after_two_long_scans_and_keeps_them_over_restarts() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = create_filled(&db, "");
    for _ in 0..3 {
        assert!(events.find(doc! { "n": { "$gte": 0 } }).unwrap().first().unwrap().is_some());
    }
    assert!(explain_columns(&events, doc! { "kind": 7 }).1 >= RECORDS as u64);
    db.settle().unwrap();
    assert_eq!(column_files(&disk).len(), 0);
    explain_columns(&events, doc! { "kind": 7 });
    db.settle().unwrap();
    assert_eq!(explain_columns(&events, doc! { "kind": 7 }), (vec!["kind".to_owned()], 12));
    assert_eq!(column_files(&disk).len(), 3);
    db.close().unwrap();

    let db = open(&disk);
    insert(&db.collection("e"), RECORDS..2 * RECORDS).unwrap();
    db.settle().unwrap();
    db.close().unwrap();
    let reader = options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
    assert_eq!(explain_columns(&reader.collection("e"), doc! { "kind": 7 }).1, 24);
}

#[test]
fn the_last_stripe_is_made_again_when_queries_have_lost_as_much_time() {
    let db = open(&SimDisk::new());
    let events = create_filled(&db, "kind");
    insert(&events, RECORDS..RECORDS + 10).unwrap();
    let read = || db.settle().map(|()| explain_columns(&events, doc! { "kind": -1 }).1).unwrap();
    let scans = std::iter::repeat_with(read).take(100).take_while(|read| *read > 0).count();
    assert!((8..=11).contains(&scans), "{scans}");
}

#[test]
fn a_field_that_exceeds_the_budget_gets_columns_only_if_it_is_named() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = create_filled(&db, "");
    let query = || {
        let columns = explain_columns(&events, doc! { "text": "", "kind": 7 }).0;
        db.settle().map(|()| columns).unwrap()
    };
    assert_eq!(std::iter::repeat_with(query).nth(5).unwrap(), ["kind"]);
    assert_eq!(column_files(&disk).len(), 3);
    events.configure(&[("columns".into(), "text,-kind".into())]).unwrap();
    assert_eq!(std::iter::repeat_with(query).nth(5).unwrap(), ["text"]);
    events.configure(&[("columns".into(), "-*".into())]).unwrap();
    assert_eq!(std::iter::repeat_with(query).nth(5).unwrap(), [""; 0]);
    assert_eq!(column_files(&disk).len(), 0);
}

#[test]
fn an_import_of_most_records_leaves_columns_for_its_fields() {
    let disk = SimDisk::new();
    let import = |name: &str, before: i64| {
        let db = open(&disk);
        let events = db.create_collection(name, CollectionOptions::new()).unwrap();
        insert(&events, 0..before).unwrap();
        db.settle().unwrap();
        events.note_import();
        insert(&events, before..RECORDS).unwrap();
        db.close().unwrap();
        let reader = options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
        explain_columns(&reader.collection(name), doc! { "n": 7, "kind": 7, "other": "" }).0
    };
    assert_eq!(import("few", 400), [""; 0]);
    assert_eq!(import("most", 100), ["n", "kind"]);

    // Both the erasure and the repair delete the files of all stripes.
    let db = open(&disk);
    erase(&db.collection("most"), &["k1", "k300", "k599"]).unwrap();
    db.close().unwrap();
    options(&disk, &SimClock::new(0)).repair("/db", None).unwrap();
    assert_eq!(
        explain_columns(&open(&disk).collection("most"), doc! { "kind": 7 }),
        (vec!["kind".to_owned()], 12)
    );
}

#[test]
fn the_name_of_an_imported_field_goes_with_its_last_record() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = db.create_collection("e", CollectionOptions::new()).unwrap();
    events.note_import();
    let shared = |n: i64| crate::Object::from_iter([(SECRET, n)]);
    events.insert_many((0..100).map(|n| (format!("s{n}"), doc! { "with": shared(n) }))).unwrap();
    insert(&events, 200..RECORDS).unwrap();
    db.close().unwrap();
    let erase_some = |numbers: Range<i64>| {
        let db = open(&disk);
        let keys = Vec::from_iter(numbers.map(|n| format!("s{n}")));
        erase(&db.collection("e"), &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
        db.close().map(|()| has_secret(&disk)).unwrap()
    };
    assert_eq!((has_secret(&disk), erase_some(0..1), erase_some(1..100)), (true, true, false));
    assert_eq!(explain_columns(&open(&disk).collection("e"), doc! { "kind": 7 }).0, ["kind"]);
}

#[test]
fn the_name_of_a_queried_field_goes_with_its_last_record() {
    for is_imported in [false, true] {
        let disk = SimDisk::new();
        let db = open(&disk);
        let events = db.create_collection("e", CollectionOptions::new()).unwrap();
        is_imported.then(|| events.note_import());
        insert(&events, 200..300).unwrap();
        let shared = |n: i64| doc! { "with": crate::Object::from_iter([(SECRET, n)]) };
        events.insert_many((0..30).map(|n| (format!("s{n}"), shared(n)))).unwrap();
        let path = format!("with.{SECRET}");
        let filter = format!(r#"{{"{path}": 29}}"#);
        let query = || {
            let columns = explain_columns(&events, Document::from_json(&filter).unwrap()).0;
            db.settle().map(|()| columns).unwrap()
        };
        assert_eq!(std::iter::repeat_with(query).nth(2).unwrap(), [path.as_str()]);
        let erase_some = |numbers: Range<i64>| {
            let keys = Vec::from_iter(numbers.map(|n| format!("s{n}")));
            erase(&events, &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
            db.settle().map(|()| has_secret(&disk)).unwrap()
        };
        // One value is too rare for the sample of an import.
        assert!(erase_some(0..29));
        assert_eq!(query(), [path.as_str()]);
        assert!(!erase_some(29..30));
        assert_eq!(std::iter::repeat_with(query).nth(2).unwrap(), [path.as_str()]);
        db.close().unwrap();
        assert!(!has_secret(&disk));
    }
}

#[test]
fn the_name_of_a_field_is_stored_only_with_a_value_or_a_setting() {
    for is_named in [false, true] {
        let disk = SimDisk::new();
        let db = open(&disk);
        let events = db.create_collection("e", CollectionOptions::new()).unwrap();
        insert(&events, 200..RECORDS).unwrap();
        let with = |n: i64| Document::from_json(&format!(r#"{{"{SECRET}": {n}}}"#)).unwrap();
        let query = |events: &Collection| explain_columns(events, with(7));
        let settle_and_query = || db.settle().map(|()| query(&events)).unwrap();
        let (columns, read) = std::iter::repeat_with(settle_and_query).nth(3).unwrap();
        assert!(columns == [SECRET] && read < ROWS / 4, "{columns:?}, {read}");
        assert_eq!((has_secret(&disk), faults(&db)), (false, vec![]));
        if is_named {
            events.configure(&[("columns".into(), SECRET.into())]).unwrap();
        } else {
            events.insert(("first", with(8))).unwrap();
            insert(&events, RECORDS..RECORDS + ROWS as i64).unwrap();
        }
        db.settle().unwrap();
        db.close().unwrap();
        let reader = options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
        let (columns, read) = query(&reader.collection("e"));
        assert!(columns == [SECRET] && read < ROWS, "{columns:?}, {read}");
    }
}

#[test]
fn columns_return_after_their_folder_was_deleted() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = create_filled(&db, "kind");
    let files = column_files(&disk);
    files.iter().for_each(|file| disk.unlink(file).unwrap());
    disk.remove_dir(files[0].parent().unwrap()).unwrap();
    explain_columns(&events, doc! { "kind": 7 });
    db.settle().unwrap();
    assert_eq!(column_files(&disk).len(), files.len());
}

#[test]
fn a_stripe_without_values_changes_no_extreme_and_hides_no_unread_value() {
    let db = open(&SimDisk::new());
    let events = create_filled(&db, "late,$time(at)");
    let at = |n: i64| if n == 300 { "noon" } else { "2026-01-31T12:00:00Z" };
    events.insert_many((0..RECORDS).map(|n| doc! { "late": n, "at": at(n) })).unwrap();
    db.settle().unwrap();
    let highest = events.aggregate(&Aggregate::new().max("late")).unwrap();
    assert_eq!(highest[0].get("max.late").unwrap(), Some((RECORDS - 1).into()));
    // The second query knows the ranges of the files.
    for _ in 0..2 {
        let tally = crate::QueryWarnings::default();
        let early = crate::Timestamp::from_micros(0);
        let find = events.find(doc! { "$time(at)": { "$lt": early } }).unwrap();
        assert_eq!((find.tallying(&tally).count().unwrap(), tally.take().len()), (0, 1));
    }
}

#[test]
fn a_file_of_the_first_version_is_used() {
    let disk = SimDisk::new();
    let db = open(&disk);
    create_filled(&db, "kind");
    db.close().unwrap();
    for file in column_files(&disk) {
        let earlier = file.to_str().unwrap().replace("_2.col", ".col");
        disk.write_file(std::path::Path::new(&earlier), disk.read_file(&file));
        crate::disk::Vfs::unlink(&disk, &file).unwrap();
    }
    let db = open(&disk);
    let files = column_files(&disk);
    db.settle().unwrap();
    assert_eq!(
        explain_columns(&db.collection("e"), doc! { "kind": 7 }),
        (vec!["kind".to_owned()], 12)
    );
    assert_eq!((column_files(&disk), faults(&db)), (files, vec![]));
}

#[test]
fn a_worker_that_runs_before_a_setting_is_published_does_not_miss_it() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = create_filled(&db, "kind");
    let shard = db.database().shard.clone();
    for (columns, files) in [("-*", 0), ("kind", 3)] {
        let worker = shard.clone();
        let run_worker = move || {
            while crate::shard::derived::build_one(&worker, JobScope::All, &CancelFlag::default()) {
            }
        };
        *shard.committer.before_publish.lock() = Some(Box::new(run_worker));
        events.configure(&[("columns".into(), columns.into())]).unwrap();
        db.settle().unwrap();
        assert_eq!(column_files(&disk).len(), files);
    }
}

#[test]
fn a_named_field_gets_columns_before_the_first_stripe_is_full() {
    let db = open(&SimDisk::new());
    let events =
        db.create_collection("e", CollectionOptions::new().set("columns", "kind")).unwrap();
    db.settle().unwrap();
    insert(&events, 0..ROWS as i64 / 8).unwrap();
    db.settle().unwrap();
    assert_eq!(explain_columns(&events, doc! { "kind": 7 }), (vec!["kind".to_owned()], 1));
}

#[test]
fn closing_completes_named_columns_and_a_full_disk_gets_none() {
    for (free_bytes, files) in [(None, 3), (Some(1 << 20), 0)] {
        let disk = SimDisk::new();
        let db = open(&disk);
        let events = create_filled(&db, "");
        disk.set_free_bytes(free_bytes);
        events.configure(&[("columns".into(), "n".into())]).unwrap();
        db.close().unwrap();
        assert_eq!(column_files(&disk).len(), files);
    }
}

#[test]
fn a_crash_at_any_step_leaves_right_answers_and_no_erased_text() {
    let template = SimDisk::new();
    let db = open(&template);
    create_filled(&db, "name,n");
    db.close().unwrap();
    assert!(has_secret(&template));
    for step in crate::cases::sample(5, 0..) {
        let disk = template.process_crash_image();
        let db = open(&disk);
        let mut is_erased = false;
        disk.crash_at(disk.ops() + step);
        let mut work = || {
            erase(&db.collection("e"), &["k123"])?;
            is_erased = true;
            insert(&db.collection("e"), RECORDS..RECORDS + ROWS as i64)?;
            db.settle()
        };
        let is_done = work().is_ok();
        let image =
            disk.crash_image(CrashMode::HONEST[step as usize % CrashMode::HONEST.len()], step);
        assert!(!is_erased || !has_secret(&image), "step {step}");
        let db = open(&image);
        let events = db.collection("e");
        let numbers = events.scan(..).all().unwrap().into_iter();
        let numbers: Vec<i64> = numbers.map(|it| it.key[1..].parse().unwrap()).collect();
        let expected =
            doc! { "count": numbers.len() as i64, "sum": { "n": numbers.iter().sum::<i64>() } };
        assert_eq!(sum(&events), expected.to_json(), "step {step}");
        db.settle().unwrap();
        assert_eq!(has_secret(&image), numbers.contains(&123), "step {step}");
        assert!(column_files(&image).iter().all(|file| file.extension().unwrap() == "col"));
        assert_eq!(faults(&db), [""; 0], "step {step}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_file_that_has_missed_an_erasure_is_deleted_at_the_next_opening() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let events = create_filled(&db, "name");
    let first = column_files(&disk).remove(0);
    let bytes = disk.read_file(&first);
    erase(&events, &["k123"]).unwrap();
    db.close().unwrap();
    // A release that does not know columns leaves them alone.
    column_files(&disk).iter().for_each(|file| disk.unlink(file).unwrap());
    disk.write_file(&first, bytes);
    let db = open(&disk);
    assert_eq!(db.collection("e").find(doc! { "name": SECRET }).unwrap().count().unwrap(), 0);
    db.run_background().unwrap();
    assert!(!has_secret(&disk));
}

#[test]
fn a_purge_deletes_the_columns() {
    let disk = SimDisk::new();
    let db = open(&disk);
    create_filled(&db, "name");
    db.drop_collection("e", true).unwrap();
    db.settle().unwrap();
    assert_eq!(column_files(&disk).len(), 0);
}

#[test]
fn columns_are_encrypted_with_the_other_files() {
    let disk = SimDisk::new();
    let db = open(&disk);
    let expected = sum(&create_filled(&db, "name,n"));
    db.close().unwrap();
    let key = MasterKey::new(&MasterKey::generate());
    let db = options(&disk, &SimClock::new(0)).master_key(key).open("/db").unwrap();
    db.encrypt().unwrap();
    assert!(column_files(&disk).len() == 6 && !has_secret(&disk));
    assert_eq!(explain_columns(&db.collection("e"), doc! { "name": SECRET }).1, 1);
    assert_eq!((sum(&db.collection("e")), faults(&db)), (expected, vec![]));
}

#[test]
fn a_damaged_file_is_reported_and_replaced_and_changes_no_answer() {
    let template = SimDisk::new();
    let db = open(&template);
    let expected = sum(&create_filled(&db, "n"));
    db.close().unwrap();
    let file = column_files(&template).remove(1);
    for offset in (0..template.read_file(&file).len() as u64).step_by(29) {
        let disk = template.process_crash_image();
        disk.flip_bits(&file, offset, 4);
        let reader = options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
        let found = verify(&reader);
        assert!(found.len() == 1 && found[0].file == file, "{offset}: {found:?}");
        let db = open(&disk);
        assert_eq!(sum(&db.collection("e")), expected);
        db.settle().unwrap();
        let damages = db.database().shard.env.pool.damages().list();
        assert!(damages.len() == 1 && damages[0].is_repaired, "{damages:?}");
        assert_eq!(disk.read_file(&file), template.read_file(&file));
    }
}

#[test]
fn verify_finds_a_changed_value_with_a_right_checksum_and_repair_removes_it() {
    let disk = SimDisk::new();
    let db = open(&disk);
    create_filled(&db, "name");
    db.close().unwrap();
    let file = column_files(&disk).remove(0);
    let mut bytes = disk.read_file(&file);
    let at = bytes.windows(9).position(|it| it == b"name-0000").unwrap();
    bytes[at] = b'N';
    disk.write_file(
        &file,
        encode_file(*bytes[..].first_chunk().unwrap(), &bytes[HEADER_BYTES + 8..]),
    );
    let options = options(&disk, &SimClock::new(0));
    let reader = options.clone().read_only(true).open("/db").unwrap();
    assert_eq!(faults(&reader), ["the column of name differs from the record"]);
    options.repair("/db", None).unwrap();
    let db = open(&disk);
    assert_eq!(faults(&db), [""; 0]);
    assert_eq!(explain_columns(&db.collection("e"), doc! { "name": "name-0000" }).1, 1);
}

#[test]
fn a_file_of_another_history_of_the_collection_is_not_used() {
    let disk = SimDisk::new();
    let db = open(&disk);
    db.create_collection("e", CollectionOptions::new().set("columns", "n")).unwrap();
    db.close().unwrap();
    let fork = disk.process_crash_image();
    let sums = [(&disk, 0), (&fork, 1000)].map(|(disk, first)| {
        let db = open(disk);
        insert(&db.collection("e"), first..first + RECORDS).unwrap();
        let found = sum(&db.collection("e"));
        db.close().map(|()| found).unwrap()
    });
    let file = column_files(&disk).remove(0);
    fork.write_file(&file, disk.read_file(&file));
    assert_eq!(sum(&open(&fork).collection("e")), sums[1]);
}

#[test]
fn a_value_that_cannot_be_added_is_named_with_its_record() {
    let db = open(&SimDisk::new());
    let error = create_filled(&db, "name").aggregate(&Aggregate::new().sum("name")).unwrap_err();
    assert!(error.code() == Code::InvalidArgument && error.detail().contains("\"k0\""), "{error}");
}
