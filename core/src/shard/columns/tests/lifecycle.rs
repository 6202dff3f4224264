//! When column files are made and deleted, and what happens to them in erasures, damage and crashes.

use std::ops::Range;

use super::{
    STRIPE_ROWS, column_files, erase, faults_found_by_verify, open_db, test_options,
    used_columns_and_read_count,
};
use crate::disk::Vfs;
use crate::disk::header::{HEADER_BYTES, encode_file};
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::cancel::CancelFlag;
use crate::host::simulated::SimClock;
use crate::shard::background::job_scope::JobScope;
use crate::shard::columns::LARGE_LEAVES_MIN;
use crate::{Aggregate, Code, Collection, CollectionOptions, Db, Document, MasterKey, Result, doc};

const RECORD_COUNT: i64 = 600;
/// The name in record `k123`. Tests search the column files for it.
const SECRET: &str = "name-0123";

fn insert_events(events: &Collection, numbers: Range<i64>) -> Result<()> {
    let pseudo_random_hex = |n: i64, factor: i64| format!("{:x}", n.wrapping_mul(factor));
    let event = |n: i64| {
        let name = format!("name-{n:04}");
        let text = pseudo_random_hex(n, 0x2545_f491_4f6c_dd1d).repeat(4);
        doc! { "n": n, "kind": n % 50, "name": name, "text": text }
    };
    events.insert_many(numbers.map(|n| (format!("k{n}"), event(n)))).map(drop)
}

fn create_filled_collection(db: &Db, columns: &str) -> Collection {
    let events =
        db.create_collection("e", CollectionOptions::new().set("columns", columns)).unwrap();
    insert_events(&events, 0..RECORD_COUNT).unwrap();
    db.wait_until_idle().unwrap();
    events
}

fn sum_of_n(events: &Collection) -> String {
    events.aggregate(&Aggregate::new().sum("n")).unwrap()[0].to_json()
}

fn has_secret(disk: &SimDisk) -> bool {
    let contains_secret =
        |file| disk.read_file(file).windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
    column_files(disk).into_iter().any(contains_secret)
}

fn fault_messages(db: &Db) -> Vec<String> {
    faults_found_by_verify(db).into_iter().map(|fault| fault.what).collect()
}

#[test]
fn a_field_gets_columns_after_two_long_scans_and_keeps_them_over_restarts() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = create_filled_collection(&db, "");
    for _ in 0..3 {
        assert!(events.find(doc! { "n": { "$gte": 0 } }).unwrap().first().unwrap().is_some());
    }
    assert!(used_columns_and_read_count(&events, doc! { "kind": 7 }).1 >= RECORD_COUNT as u64);
    db.wait_until_idle().unwrap();
    assert_eq!(column_files(&disk).len(), 0);
    used_columns_and_read_count(&events, doc! { "kind": 7 });
    db.wait_until_idle().unwrap();
    assert_eq!(
        used_columns_and_read_count(&events, doc! { "kind": 7 }),
        (vec!["kind".to_owned()], 12)
    );
    assert_eq!(column_files(&disk).len(), 3);
    db.close().unwrap();

    let db = open_db(&disk);
    insert_events(&db.collection("e"), RECORD_COUNT..2 * RECORD_COUNT).unwrap();
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    let reader = test_options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
    assert_eq!(used_columns_and_read_count(&reader.collection("e"), doc! { "kind": 7 }).1, 24);
}

#[test]
fn the_last_stripe_is_made_again_when_queries_have_lost_as_much_time() {
    let db = open_db(&SimDisk::new());
    let events = create_filled_collection(&db, "kind");
    // The first records pass a multiple of 16 leaves, which makes the last stripe again. The others do not.
    insert_events(&events, RECORD_COUNT..RECORD_COUNT + 6).unwrap();
    db.wait_until_idle().unwrap();
    insert_events(&events, RECORD_COUNT + 6..RECORD_COUNT + 16).unwrap();
    let settle_and_count_reads = || {
        db.wait_until_idle()
            .map(|()| used_columns_and_read_count(&events, doc! { "kind": -1 }).1)
            .unwrap()
    };
    let scan_count = std::iter::repeat_with(settle_and_count_reads)
        .take(100)
        .take_while(|records_read| *records_read > 0)
        .count();
    assert!((8..=11).contains(&scan_count), "{scan_count}");
}

#[test]
fn a_field_that_exceeds_the_budget_gets_columns_only_if_it_is_named() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = create_filled_collection(&db, "");
    let query = || {
        let columns = used_columns_and_read_count(&events, doc! { "text": "", "kind": 7 }).0;
        db.wait_until_idle().map(|()| columns).unwrap()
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
fn the_name_of_a_common_field_goes_with_its_last_record() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = db.create_collection("e", CollectionOptions::new()).unwrap();
    insert_events(&events, 200..LARGE_LEAVES_MIN as i64 + 200).unwrap();
    let secret_object = |n: i64| crate::Object::from_iter([(SECRET, n)]);
    events
        .insert_many((0..100).map(|n| (format!("s{n}"), doc! { "with": secret_object(n) })))
        .unwrap();
    db.close().unwrap();
    let erase_some = |numbers: Range<i64>| {
        let db = open_db(&disk);
        let keys = Vec::from_iter(numbers.map(|n| format!("s{n}")));
        erase(&db.collection("e"), &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
        db.close().map(|()| has_secret(&disk)).unwrap()
    };
    assert_eq!((has_secret(&disk), erase_some(0..1), erase_some(1..100)), (true, true, false));
    assert_eq!(
        used_columns_and_read_count(&open_db(&disk).collection("e"), doc! { "kind": 7 }).0,
        ["kind"]
    );
}

#[test]
fn the_name_of_a_queried_field_goes_with_its_last_record() {
    for end in [300, LARGE_LEAVES_MIN as i64 + 200] {
        let disk = SimDisk::new();
        let db = open_db(&disk);
        let events = db.create_collection("e", CollectionOptions::new()).unwrap();
        insert_events(&events, 200..end).unwrap();
        let secret_document = |n: i64| doc! { "with": crate::Object::from_iter([(SECRET, n)]) };
        events.insert_many((0..30).map(|n| (format!("s{n}"), secret_document(n)))).unwrap();
        let path = format!("with.{SECRET}");
        let filter = format!(r#"{{"{path}": 29}}"#);
        let query = || {
            let columns =
                used_columns_and_read_count(&events, Document::from_json(&filter).unwrap()).0;
            db.wait_until_idle().map(|()| columns).unwrap()
        };
        assert_eq!(std::iter::repeat_with(query).nth(2).unwrap(), [path.as_str()]);
        let erase_some = |numbers: Range<i64>| {
            let keys = Vec::from_iter(numbers.map(|n| format!("s{n}")));
            erase(&events, &Vec::from_iter(keys.iter().map(String::as_str))).unwrap();
            db.wait_until_idle().map(|()| has_secret(&disk)).unwrap()
        };
        // One value is too rare for a sample.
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
        let db = open_db(&disk);
        let events = db.create_collection("e", CollectionOptions::new()).unwrap();
        insert_events(&events, 200..RECORD_COUNT).unwrap();
        let secret_document =
            |n: i64| Document::from_json(&format!(r#"{{"{SECRET}": {n}}}"#)).unwrap();
        let query = |events: &Collection| used_columns_and_read_count(events, secret_document(7));
        let settle_and_query = || db.wait_until_idle().map(|()| query(&events)).unwrap();
        let (columns, records_read) = std::iter::repeat_with(settle_and_query).nth(3).unwrap();
        assert!(
            columns == [SECRET] && records_read < STRIPE_ROWS / 4,
            "{columns:?}, {records_read}"
        );
        assert_eq!((has_secret(&disk), fault_messages(&db)), (false, vec![]));
        if is_named {
            events.configure(&[("columns".into(), SECRET.into())]).unwrap();
        } else {
            events.insert(("first", secret_document(8))).unwrap();
            insert_events(&events, RECORD_COUNT..RECORD_COUNT + STRIPE_ROWS as i64).unwrap();
        }
        db.wait_until_idle().unwrap();
        db.close().unwrap();
        let reader = test_options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
        let (columns, records_read) = query(&reader.collection("e"));
        assert!(columns == [SECRET] && records_read < STRIPE_ROWS, "{columns:?}, {records_read}");
    }
}

#[test]
fn columns_return_after_their_folder_was_deleted() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = create_filled_collection(&db, "kind");
    let files = column_files(&disk);
    files.iter().for_each(|file| disk.unlink(file).unwrap());
    disk.remove_dir(files[0].parent().unwrap()).unwrap();
    used_columns_and_read_count(&events, doc! { "kind": 7 });
    db.wait_until_idle().unwrap();
    assert_eq!(column_files(&disk).len(), files.len());
}

#[test]
fn a_stripe_without_values_changes_no_extreme_and_hides_no_unread_value() {
    let db = open_db(&SimDisk::new());
    let events = create_filled_collection(&db, "late,$time(at)");
    let time_text = |n: i64| if n == 300 { "noon" } else { "2026-01-31T12:00:00Z" };
    events.insert_many((0..RECORD_COUNT).map(|n| doc! { "late": n, "at": time_text(n) })).unwrap();
    db.wait_until_idle().unwrap();
    let highest = events.aggregate(&Aggregate::new().max("late")).unwrap();
    assert_eq!(highest[0].get("max.late").unwrap(), Some((RECORD_COUNT - 1).into()));
    // The second query knows the ranges of the files.
    for _ in 0..2 {
        let warnings = crate::QueryWarnings::default();
        let early = crate::Timestamp::from_micros(0);
        let find = events.find(doc! { "$time(at)": { "$lt": early } }).unwrap();
        assert_eq!((find.with_warnings(&warnings).count().unwrap(), warnings.take().len()), (0, 1));
    }
}

/// A closed database whose columns of the field `name` have the names of version 1.
fn disk_with_first_version_files() -> SimDisk {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    create_filled_collection(&db, "name");
    db.close().unwrap();
    for file in column_files(&disk) {
        let version1_path = file.to_str().unwrap().replace("_2.col", ".col");
        disk.write_file(std::path::Path::new(&version1_path), disk.read_file(&file));
        disk.unlink(&file).unwrap();
    }
    disk
}

#[test]
fn files_of_the_first_version_are_ignored_by_a_reader_and_replaced_by_a_writer() {
    let disk = disk_with_first_version_files();
    let old_files = column_files(&disk);
    let reader = test_options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
    assert_eq!(reader.collection("e").find(doc! { "name": SECRET }).unwrap().count().unwrap(), 1);
    assert_eq!((column_files(&disk), fault_messages(&reader)), (old_files.clone(), vec![]));
    reader.close().unwrap();

    let db = open_db(&disk);
    let used_columns =
        || used_columns_and_read_count(&db.collection("e"), doc! { "name": SECRET }).0;
    used_columns();
    db.wait_until_idle().unwrap();
    assert_eq!(used_columns(), ["name"]);
    assert!(column_files(&disk).iter().all(|file| !old_files.contains(file)));
}

#[test]
fn an_erasure_deletes_the_files_of_the_first_version() {
    let disk = disk_with_first_version_files();
    assert!(has_secret(&disk));
    let db = open_db(&disk);
    erase(&db.collection("e"), &["k123"]).unwrap();
    assert!(!has_secret(&disk));
}

#[test]
fn a_worker_that_runs_before_a_setting_is_published_does_not_miss_it() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = create_filled_collection(&db, "kind");
    let shard = db.database().shard.clone();
    for (columns, expected_file_count) in [("-*", 0), ("kind", 3)] {
        let worker_shard = shard.clone();
        let run_worker = move || {
            while crate::shard::derived_files::run_optional_build_step(
                &worker_shard,
                JobScope::All,
                &CancelFlag::default(),
            ) {}
        };
        *shard.committer.before_publish_hook.lock() = Some(Box::new(run_worker));
        events.configure(&[("columns".into(), columns.into())]).unwrap();
        db.wait_until_idle().unwrap();
        assert_eq!(column_files(&disk).len(), expected_file_count);
    }
}

#[test]
fn a_named_field_gets_columns_before_the_first_stripe_is_full() {
    let db = open_db(&SimDisk::new());
    let events =
        db.create_collection("e", CollectionOptions::new().set("columns", "kind")).unwrap();
    db.wait_until_idle().unwrap();
    insert_events(&events, 0..STRIPE_ROWS as i64 / 8).unwrap();
    db.wait_until_idle().unwrap();
    assert_eq!(
        used_columns_and_read_count(&events, doc! { "kind": 7 }),
        (vec!["kind".to_owned()], 1)
    );
}

#[test]
fn closing_completes_named_columns_and_a_full_disk_gets_none() {
    for (free_bytes, expected_file_count) in [(None, 3), (Some(1 << 20), 0)] {
        let disk = SimDisk::new();
        let db = open_db(&disk);
        let events = create_filled_collection(&db, "");
        disk.set_free_bytes(free_bytes);
        events.configure(&[("columns".into(), "n".into())]).unwrap();
        db.close().unwrap();
        assert_eq!(column_files(&disk).len(), expected_file_count);
    }
}

#[test]
fn a_crash_at_any_step_leaves_right_answers_and_no_erased_text() {
    let template = SimDisk::new();
    let db = open_db(&template);
    create_filled_collection(&db, "name,n");
    db.close().unwrap();
    assert!(has_secret(&template));
    // A normal run tries every fifth step, and a soak test tries all of them.
    for step in crate::cases::sample_of_cases(5, 0..) {
        let disk = template.process_crash_image();
        let db = open_db(&disk);
        let mut is_erased = false;
        disk.crash_at_op(disk.op_count() + step);
        let mut work = || {
            erase(&db.collection("e"), &["k123"])?;
            is_erased = true;
            insert_events(&db.collection("e"), RECORD_COUNT..RECORD_COUNT + STRIPE_ROWS as i64)?;
            db.wait_until_idle()
        };
        let is_done = work().is_ok();
        let image = disk.crash_image(
            CrashMode::WITH_RELIABLE_SYNC[step as usize % CrashMode::WITH_RELIABLE_SYNC.len()],
            step,
        );
        assert!(!is_erased || !has_secret(&image), "step {step}");
        let db = open_db(&image);
        let events = db.collection("e");
        let numbers = events.scan(..).all().unwrap().into_iter();
        let numbers: Vec<i64> = numbers.map(|it| it.key[1..].parse().unwrap()).collect();
        let expected =
            doc! { "count": numbers.len() as i64, "sum": { "n": numbers.iter().sum::<i64>() } };
        assert_eq!(sum_of_n(&events), expected.to_json(), "step {step}");
        db.wait_until_idle().unwrap();
        assert_eq!(has_secret(&image), numbers.contains(&123), "step {step}");
        assert!(column_files(&image).iter().all(|file| file.extension().unwrap() == "col"));
        assert_eq!(fault_messages(&db), [""; 0], "step {step}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_file_that_has_missed_an_erasure_is_deleted_at_the_next_opening() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let events = create_filled_collection(&db, "name");
    let first_file = column_files(&disk).remove(0);
    let bytes = disk.read_file(&first_file);
    erase(&events, &["k123"]).unwrap();
    db.close().unwrap();
    // The folder gets a file from before the erasure back.
    column_files(&disk).iter().for_each(|file| disk.unlink(file).unwrap());
    disk.write_file(&first_file, bytes);
    let db = open_db(&disk);
    assert_eq!(db.collection("e").find(doc! { "name": SECRET }).unwrap().count().unwrap(), 0);
    db.run_background().unwrap();
    assert!(!has_secret(&disk));
}

#[test]
fn a_purge_deletes_the_columns() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    create_filled_collection(&db, "name");
    db.drop_collection("e", true).unwrap();
    db.wait_until_idle().unwrap();
    assert_eq!(column_files(&disk).len(), 0);
}

#[test]
fn columns_are_encrypted_with_the_other_files() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let expected = sum_of_n(&create_filled_collection(&db, "name,n"));
    db.close().unwrap();
    let key = MasterKey::new(&MasterKey::generate());
    let db = test_options(&disk, &SimClock::new(0)).master_key(key).open("/db").unwrap();
    db.encrypt().unwrap();
    assert!(column_files(&disk).len() == 6 && !has_secret(&disk));
    assert_eq!(used_columns_and_read_count(&db.collection("e"), doc! { "name": SECRET }).1, 1);
    assert_eq!((sum_of_n(&db.collection("e")), fault_messages(&db)), (expected, vec![]));
}

#[test]
fn a_damaged_file_is_reported_and_replaced_and_changes_no_answer() {
    let template = SimDisk::new();
    let db = open_db(&template);
    let expected = sum_of_n(&create_filled_collection(&db, "n"));
    db.close().unwrap();
    let file = column_files(&template).remove(1);
    for offset in (0..template.read_file(&file).len() as u64).step_by(29) {
        let disk = template.process_crash_image();
        disk.flip_bits(&file, offset, 4);
        let reader = test_options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
        let found_faults = faults_found_by_verify(&reader);
        assert!(
            found_faults.len() == 1 && found_faults[0].file == file,
            "{offset}: {found_faults:?}"
        );
        let db = open_db(&disk);
        assert_eq!(sum_of_n(&db.collection("e")), expected);
        db.wait_until_idle().unwrap();
        let damages = db.database().shard.env.file_pool.damage_registry().list();
        assert!(damages.len() == 1 && damages[0].is_repaired, "{damages:?}");
        assert_eq!(disk.read_file(&file), template.read_file(&file));
    }
}

#[test]
fn verify_finds_a_changed_value_with_a_right_checksum_and_repair_removes_it() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    create_filled_collection(&db, "name");
    db.close().unwrap();
    let file = column_files(&disk).remove(0);
    let mut bytes = disk.read_file(&file);
    let offset = bytes.windows(9).position(|it| it == b"name-0000").unwrap();
    bytes[offset] = b'N';
    disk.write_file(
        &file,
        encode_file(*bytes[..].first_chunk().unwrap(), &bytes[HEADER_BYTES + 8..]),
    );
    let options = test_options(&disk, &SimClock::new(0));
    let reader = options.clone().read_only(true).open("/db").unwrap();
    assert_eq!(fault_messages(&reader), ["the column of name differs from the record"]);
    options.repair("/db", None).unwrap();
    let db = open_db(&disk);
    assert_eq!(fault_messages(&db), [""; 0]);
    assert_eq!(used_columns_and_read_count(&db.collection("e"), doc! { "name": "name-0000" }).1, 1);
}

#[test]
fn a_file_of_another_history_of_the_collection_is_not_used() {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    db.create_collection("e", CollectionOptions::new().set("columns", "n")).unwrap();
    db.close().unwrap();
    let fork = disk.process_crash_image();
    let sums = [(&disk, 0), (&fork, 1000)].map(|(disk, first_number)| {
        let db = open_db(disk);
        insert_events(&db.collection("e"), first_number..first_number + RECORD_COUNT).unwrap();
        let sum_json = sum_of_n(&db.collection("e"));
        db.close().map(|()| sum_json).unwrap()
    });
    let file = column_files(&disk).remove(0);
    fork.write_file(&file, disk.read_file(&file));
    assert_eq!(sum_of_n(&open_db(&fork).collection("e")), sums[1]);
}

#[test]
fn a_value_that_cannot_be_added_is_named_with_its_record() {
    let db = open_db(&SimDisk::new());
    let error =
        create_filled_collection(&db, "name").aggregate(&Aggregate::new().sum("name")).unwrap_err();
    assert!(error.code() == Code::InvalidArgument && error.detail().contains("\"k0\""), "{error}");
}
