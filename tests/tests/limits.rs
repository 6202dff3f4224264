//! Memory, log size and open files must stay within their limits, with many records and with many collections. CI uses
//! reduced counts. `BLOCKDB_FULL=1`, and therefore `cargo xtask soak limits`, uses the counts from the documentation
//! (2 M and 5 M records).

#![allow(clippy::disallowed_methods)] // The tests measure the process from outside the engine.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use blockdb::{
    CollectionOptions, Db, Durability, IndexOptions, Options, RequestId, Value, VerifyOptions, doc,
};
use blockdb_test_support::wait;

/// The tests print the time that opening takes; `docs/internals/measuring.md` records it. It varies with the load of the
/// machine. A longer time than this indicates a fault in the engine.
const MAX_OPEN_TIME: Duration = Duration::from_secs(20);

/// The tests measure the whole process, so they run one at a time.
static SERIAL_LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());

fn full_or_reduced_count(full: u64, reduced: u64) -> u64 {
    if std::env::var_os("BLOCKDB_FULL").is_some() { full } else { reduced }
}

fn generate_records(count: u64) -> impl Iterator<Item = (String, blockdb::Document)> {
    (0..count).map(|number| {
        let mut body = vec![0u8; 256];
        body[..8].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
        (
            format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            doc! { "v": Value::Binary(body) },
        )
    })
}

/// Returns the resident memory in bytes, or 0 if the system does not report it.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|text| text.trim().split(' ').next()?.parse::<u64>().ok()).unwrap_or(0) << 10
}

fn open_file_count() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

fn wal_bytes(db_dir: &Path) -> u64 {
    let entries = std::fs::read_dir(db_dir.join("log")).expect("the log is a folder");
    entries.flatten().filter_map(|entry| entry.metadata().ok()).map(|data| data.len()).sum()
}

fn assert_verifies_clean(db: &Db) {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn memory_stays_within_the_budget_of_an_import() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = Db::open(folder.path().join("db")).expect("it opens");
    let events = db.create_collection("events", CollectionOptions::new()).expect("it is made");
    let resident_bytes_before = resident_bytes();
    let mut peak_bytes = 0;
    // The next test imports more records and measures the memory too.
    let total = full_or_reduced_count(5_000_000, 50_000);
    let mut on_progress = |imported_count: u64, _: &blockdb::BulkResult| {
        if imported_count.is_multiple_of(10_000) {
            peak_bytes = peak_bytes.max(resident_bytes());
        }
    };
    events
        .insert_many_with(generate_records(total), Default::default(), &mut on_progress)
        .expect("it is imported");
    let used_mib = peak_bytes.saturating_sub(resident_bytes_before) >> 20;
    println!("{total} records, at most {used_mib} MiB more than before");
    assert!(used_mib <= 256, "{used_mib} MiB with a budget of 256");
    assert_eq!(events.count().expect("it can be counted"), total);
    db.close().expect("it closes");
}

#[test]
fn a_closed_database_keeps_only_a_short_log() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let db = Db::open(&path).expect("it opens");
    let events = db.create_collection("events", CollectionOptions::new()).expect("it is made");
    events.insert_many(generate_records(20_000)).expect("they are inserted");
    assert!(wal_bytes(&path) > 1 << 20);
    db.close().expect("it closes");
    assert!(wal_bytes(&path) <= 256 << 10, "{} bytes", wal_bytes(&path));
    let db = Db::open(&path).expect("it opens again");
    assert_eq!(db.collection("events").count().expect("it can be counted"), 20_000);
    assert_verifies_clean(&db);
    db.close().expect("it closes");
}

#[test]
fn a_thousand_collections_share_one_log_few_files_and_one_budget() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let copy = folder.path().join("copy");
    let collection_count = full_or_reduced_count(1000, 300);
    let db = Db::open(&path).expect("it opens");
    let files_before = open_file_count();
    for number in 0..collection_count {
        let collection = db.create_collection(&format!("c{number:04}"), CollectionOptions::new());
        collection
            .expect("it is made")
            .insert(("k", doc! { "n": number as i64 }))
            .expect("it is inserted");
    }
    let busy = db.create_collection("busy", CollectionOptions::new()).expect("it is made");
    let idle_bytes = resident_bytes();
    let mut peak_files = 0;
    let mut peak_wal_bytes = 0;
    let mut peak_bytes = 0;
    let mut on_progress = |imported_count: u64, _: &blockdb::BulkResult| {
        if imported_count.is_multiple_of(10_000) {
            peak_files = peak_files.max(open_file_count());
            peak_wal_bytes = peak_wal_bytes.max(wal_bytes(&path));
            peak_bytes = peak_bytes.max(resident_bytes());
        }
    };
    let total = full_or_reduced_count(2_000_000, 200_000);
    busy.insert_many_with(generate_records(total), Default::default(), &mut on_progress)
        .expect("it is imported");
    let used_mib = peak_bytes.saturating_sub(idle_bytes) >> 20;
    println!(
        "{collection_count} collections, {total} records: {peak_files} files, log {} MiB",
        peak_wal_bytes >> 20
    );
    println!("at most {used_mib} MiB more than before the import");
    assert!(used_mib <= 256, "{used_mib} MiB with a budget of 256");
    assert!(peak_files.saturating_sub(files_before) <= 256, "{peak_files} open files");
    assert!(peak_wal_bytes <= 64 << 20, "the log grew to {peak_wal_bytes} bytes");

    // A copy of the folder in use equals the state after a kill.
    copy_consistently(&path, &copy);
    let started = Instant::now();
    let reopened = Options::new().create(false).open(&copy).expect("it opens unaided");
    let elapsed = started.elapsed();
    println!("reopening after a kill took {elapsed:?}: {:?}", reopened.recovery());
    assert!(elapsed < MAX_OPEN_TIME, "{elapsed:?}");
    for number in 0..collection_count {
        let collection = reopened.collection(&format!("c{number:04}"));
        assert_eq!(collection.count().expect("it can be counted"), 1);
    }
    assert_eq!(reopened.collection("busy").count().expect("it can be counted"), total);
    assert_verifies_clean(&reopened);
    db.close().expect("it closes");
}

#[test]
fn thousands_of_collections_with_three_indexes_each_open_fast_and_stay_small() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let collection_count = full_or_reduced_count(5000, 200);
    let db = Db::open(&path).expect("it opens");
    let resident_bytes_before = resident_bytes();
    let files_before = open_file_count();
    let mut peak_files = 0;
    for number in 0..collection_count {
        let name = format!("c{number:05}");
        let collection = db.create_collection(&name, CollectionOptions::new()).expect("it is made");
        for (index, fields) in [("a", ["n", "-m"]), ("b", ["m", "n"]), ("c", ["t", "n"])] {
            // Created before the first record, so that there is nothing to build.
            let options = IndexOptions { background: true, ..IndexOptions::default() };
            collection.create_index(index, &fields, options).expect("it is asked for");
        }
        let document = doc! { "n": number as i64, "m": 1, "t": ["x", "y"] };
        collection.insert(("k", document)).expect("it is inserted");
        if number % 100 == 0 {
            peak_files = peak_files.max(open_file_count());
        }
    }
    // Waits until no background work is left.
    db.wait_until_idle().expect("all of it is built");
    let used_mib = resident_bytes().saturating_sub(resident_bytes_before) >> 20;
    peak_files = peak_files.max(open_file_count()).saturating_sub(files_before);
    println!(
        "{collection_count} collections with 3 indexes each: {used_mib} MiB, {peak_files} files"
    );
    assert!(used_mib <= 256, "{used_mib} MiB with a budget of 256");
    assert!(peak_files <= 512, "{peak_files} open files");
    db.close().expect("it closes");

    let started = Instant::now();
    let db = Db::open(&path).expect("it opens again");
    let elapsed = started.elapsed();
    println!("opening took {elapsed:?}");
    assert!(elapsed < MAX_OPEN_TIME, "{elapsed:?}");
    for number in [0, collection_count / 2, collection_count - 1] {
        let collection = db.collection(&format!("c{number:05}"));
        let found = collection.find(doc! { "n": number as i64, "m": 1 }).expect("a query");
        assert_eq!(found.count().expect("it can be counted"), 1);
        assert!(collection.indexes().expect("indexes").iter().all(|index| index.state == "ready"));
    }
    db.close().expect("it closes");
}

#[test]
fn of_thousands_of_collections_only_the_active_ones_cost_memory() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let collection_count = full_or_reduced_count(10_000, 500);
    let active_count = full_or_reduced_count(100, 20);
    let resident_bytes_before = resident_bytes();
    let db = Db::open(&path).expect("it opens");
    let name = |number: u64| format!("c{number:05}");
    for number in 0..collection_count {
        let collection = db.create_collection(&name(number), CollectionOptions::new());
        collection.expect("it is made").insert(("k", doc! {})).expect("it is inserted");
    }
    db.close().expect("it closes");
    let started = Instant::now();
    let db = Db::open(&path).expect("it opens again");
    let elapsed = started.elapsed();
    let records_per_collection = full_or_reduced_count(10_000, 1000);
    for number in 0..active_count {
        db.collection(&name(number))
            .insert_many(generate_records(records_per_collection))
            .expect("they are inserted");
    }
    let used_mib = resident_bytes().saturating_sub(resident_bytes_before) >> 20;
    println!(
        "{collection_count} collections open in {elapsed:?}; {active_count} active: {used_mib} MiB"
    );
    assert!(elapsed < MAX_OPEN_TIME, "{elapsed:?}");
    assert!(used_mib <= 256, "{used_mib} MiB with a budget of 256");
    for number in [0, active_count, collection_count - 1] {
        let expected = if number < active_count { records_per_collection + 1 } else { 1 };
        assert_eq!(db.collection(&name(number)).count().expect("it can be counted"), expected);
    }
    db.close().expect("it closes");
}

/// Copies a folder in use while none of its files changes. Otherwise the copy could have an old restart point without the
/// segments of its log, which no crash leaves behind.
fn copy_consistently(from: &Path, to: &Path) {
    let try_copy = || -> io::Result<bool> {
        if to.exists() {
            std::fs::remove_dir_all(to)?;
        }
        let before = file_stamps(from)?;
        copy_dir(from, to)?;
        Ok(file_stamps(from)? == before)
    };
    wait::until("the folder does not change during a copy", || match try_copy() {
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        copied => copied.expect("the folder can be copied"),
    });
}

/// The length and the time of the last change of everything in a folder.
fn file_stamps(folder: &Path) -> io::Result<BTreeMap<PathBuf, (u64, SystemTime)>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let metadata = path.metadata()?;
        if metadata.is_dir() {
            all.extend(file_stamps(&path)?);
        }
        all.insert(path, (metadata.len(), metadata.modified()?));
    }
    Ok(all)
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else if kind.is_file() {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[test]
fn names_need_no_memory_and_the_first_one_outlasts_all_others() {
    let _serial_guard = SERIAL_LOCK.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = Options::new().durability(Durability::None);
    let db = options.open(folder.path().join("db")).expect("it opens");
    let payments = db.create_collection("payments", CollectionOptions::new()).expect("it is made");
    let pay = |number: u64| {
        let id = RequestId::from_name(&number.to_string()).expect("a valid name");
        payments.insert_once(doc! {}, &id).expect("it is inserted or repeated")
    };
    let resident_bytes_before = resident_bytes();
    let first = pay(0);
    let total = full_or_reduced_count(1_000_000, 2_000);
    (1..total).for_each(|number| drop(pay(number)));
    let used_mib = resident_bytes().saturating_sub(resident_bytes_before) >> 20;
    println!("{total} names, {used_mib} MiB more than before");
    assert!(used_mib <= 256, "{used_mib} MiB with a budget of 256");
    assert!(db.database().shard.snapshot().request_results.is_empty());
    assert_eq!((pay(0), payments.count().expect("it can be counted")), (first, total));
    db.close().expect("it closes");
}
