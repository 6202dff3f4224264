//! Memory, log size and open files must stay within their limits, with many records and with many collections. CI uses
//! reduced counts. `BLOCKDB_FULL=1`, and therefore `cargo xtask soak limits`, uses the counts from the documentation
//! (2 M and 5 M records).

#![allow(clippy::disallowed_methods)] // The tests measure the process from outside the engine.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use blockdb::{CollectionOptions, Db, IndexOptions, Options, Value, VerifyOptions, doc};
use blockdb_test_support::wait;

/// The tests print the time that opening takes; `docs/internals/measuring.md` records it. It varies with the load of the
/// machine. A longer time than this indicates a fault in the engine.
const FAR_TOO_LONG: Duration = Duration::from_secs(20);

/// The tests measure the whole process, so they run one at a time.
static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());

fn count(full: u64, cut: u64) -> u64 {
    if std::env::var_os("BLOCKDB_FULL").is_some() { full } else { cut }
}

fn items(count: u64) -> impl Iterator<Item = (String, blockdb::Document)> {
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

fn open_files() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

fn log_bytes(db: &Path) -> u64 {
    let entries = std::fs::read_dir(db.join("log")).expect("the log is a folder");
    entries.flatten().filter_map(|entry| entry.metadata().ok()).map(|data| data.len()).sum()
}

fn clean(db: &Db) {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn memory_stays_within_the_budget_of_an_import() {
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = Db::open(folder.path().join("db")).expect("it opens");
    let events = db.create_collection("events", CollectionOptions::new()).expect("it is made");
    let before = resident_bytes();
    let mut most = 0;
    // The next test imports more records and measures the memory too.
    let total = count(5_000_000, 50_000);
    let mut watch = |done: u64, _: &blockdb::BulkResult| {
        if done.is_multiple_of(10_000) {
            most = most.max(resident_bytes());
        }
    };
    events.insert_many_with(items(total), Default::default(), &mut watch).expect("it is imported");
    let used = most.saturating_sub(before) >> 20;
    println!("{total} records, at most {used} MiB more than before");
    assert!(used <= 256, "{used} MiB with a budget of 256");
    assert_eq!(events.count().expect("it can be counted"), total);
    db.close().expect("it closes");
}

#[test]
fn a_closed_database_keeps_only_a_short_log() {
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let db = Db::open(&path).expect("it opens");
    let events = db.create_collection("events", CollectionOptions::new()).expect("it is made");
    events.insert_many(items(20_000)).expect("they are inserted");
    assert!(log_bytes(&path) > 1 << 20);
    db.close().expect("it closes");
    assert!(log_bytes(&path) <= 256 << 10, "{} bytes", log_bytes(&path));
    let db = Db::open(&path).expect("it opens again");
    assert_eq!(db.collection("events").count().expect("it can be counted"), 20_000);
    clean(&db);
    db.close().expect("it closes");
}

#[test]
fn a_thousand_collections_share_one_log_few_files_and_one_budget() {
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let copy = folder.path().join("copy");
    let collections = count(1000, 300);
    let db = Db::open(&path).expect("it opens");
    let before = open_files();
    for number in 0..collections {
        let one = db.create_collection(&format!("c{number:04}"), CollectionOptions::new());
        one.expect("it is made")
            .insert(("k", doc! { "n": number as i64 }))
            .expect("it is inserted");
    }
    let busy = db.create_collection("busy", CollectionOptions::new()).expect("it is made");
    let resting = resident_bytes();
    let mut files = 0;
    let mut log = 0;
    let mut most = 0;
    let mut watch = |done: u64, _: &blockdb::BulkResult| {
        if done.is_multiple_of(10_000) {
            files = files.max(open_files());
            log = log.max(log_bytes(&path));
            most = most.max(resident_bytes());
        }
    };
    let total = count(2_000_000, 200_000);
    busy.insert_many_with(items(total), Default::default(), &mut watch).expect("it is imported");
    let used = most.saturating_sub(resting) >> 20;
    println!("{collections} collections, {total} records: {files} files, log {} MiB", log >> 20);
    println!("at most {used} MiB more than before the import");
    assert!(used <= 256, "{used} MiB with a budget of 256");
    assert!(files.saturating_sub(before) <= 256, "{files} open files");
    assert!(log <= 64 << 20, "the log grew to {log} bytes");

    // A copy of the folder in use equals the state after a kill.
    copy_at_one_moment(&path, &copy);
    let begun = Instant::now();
    let reopened = Options::new().create(false).open(&copy).expect("it opens unaided");
    let took = begun.elapsed();
    println!("reopening after a kill took {took:?}: {:?}", reopened.recovery());
    assert!(took < FAR_TOO_LONG, "{took:?}");
    for number in 0..collections {
        let one = reopened.collection(&format!("c{number:04}"));
        assert_eq!(one.count().expect("it can be counted"), 1);
    }
    assert_eq!(reopened.collection("busy").count().expect("it can be counted"), total);
    clean(&reopened);
    db.close().expect("it closes");
}

#[test]
fn thousands_of_collections_with_three_indexes_each_open_fast_and_stay_small() {
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let collections = count(5000, 200);
    let db = Db::open(&path).expect("it opens");
    let before = resident_bytes();
    let files_before = open_files();
    let mut files = 0;
    for number in 0..collections {
        let name = format!("c{number:05}");
        let one = db.create_collection(&name, CollectionOptions::new()).expect("it is made");
        for (index, fields) in [("a", ["n", "-m"]), ("b", ["m", "n"]), ("c", ["t", "n"])] {
            // Created before the first record, so that there is nothing to build.
            let options = IndexOptions { background: true, ..IndexOptions::default() };
            one.create_index(index, &fields, options).expect("it is asked for");
        }
        let document = doc! { "n": number as i64, "m": 1, "t": ["x", "y"] };
        one.insert(("k", document)).expect("it is inserted");
        if number % 100 == 0 {
            files = files.max(open_files());
        }
    }
    db.settle().expect("all of it is built");
    let used = resident_bytes().saturating_sub(before) >> 20;
    files = files.max(open_files()).saturating_sub(files_before);
    println!("{collections} collections with 3 indexes each: {used} MiB, {files} files");
    assert!(used <= 256, "{used} MiB with a budget of 256");
    assert!(files <= 512, "{files} open files");
    db.close().expect("it closes");

    let begun = Instant::now();
    let db = Db::open(&path).expect("it opens again");
    let took = begun.elapsed();
    println!("opening took {took:?}");
    assert!(took < FAR_TOO_LONG, "{took:?}");
    for number in [0, collections / 2, collections - 1] {
        let one = db.collection(&format!("c{number:05}"));
        let found = one.find(doc! { "n": number as i64, "m": 1 }).expect("a query");
        assert_eq!(found.count().expect("it can be counted"), 1);
        assert!(one.indexes().expect("indexes").iter().all(|index| index.state == "ready"));
    }
    db.close().expect("it closes");
}

#[test]
fn of_thousands_of_collections_only_the_active_ones_cost_memory() {
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("db");
    let collections = count(10_000, 500);
    let active = count(100, 20);
    let before = resident_bytes();
    let db = Db::open(&path).expect("it opens");
    let name = |number: u64| format!("c{number:05}");
    for number in 0..collections {
        let one = db.create_collection(&name(number), CollectionOptions::new());
        one.expect("it is made").insert(("k", doc! {})).expect("it is inserted");
    }
    db.close().expect("it closes");
    let begun = Instant::now();
    let db = Db::open(&path).expect("it opens again");
    let took = begun.elapsed();
    let each = count(10_000, 1000);
    for number in 0..active {
        db.collection(&name(number)).insert_many(items(each)).expect("they are inserted");
    }
    let used = resident_bytes().saturating_sub(before) >> 20;
    println!("{collections} collections open in {took:?}; {active} active: {used} MiB");
    assert!(took < FAR_TOO_LONG, "{took:?}");
    assert!(used <= 256, "{used} MiB with a budget of 256");
    for number in [0, active, collections - 1] {
        let expected = if number < active { each + 1 } else { 1 };
        assert_eq!(db.collection(&name(number)).count().expect("it can be counted"), expected);
    }
    db.close().expect("it closes");
}

/// Copies a folder in use while none of its files changes. Otherwise the copy could have an old restart point without the
/// segments of its log, which no crash leaves behind.
fn copy_at_one_moment(from: &Path, to: &Path) {
    let try_copy = || -> io::Result<bool> {
        if to.exists() {
            std::fs::remove_dir_all(to)?;
        }
        let before = stamps(from)?;
        copy_dir(from, to)?;
        Ok(stamps(from)? == before)
    };
    wait::until("the folder does not change during a copy", || match try_copy() {
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        copied => copied.expect("the folder can be copied"),
    });
}

/// The length and the time of the last change of everything in a folder.
fn stamps(folder: &Path) -> io::Result<BTreeMap<PathBuf, (u64, SystemTime)>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let metadata = path.metadata()?;
        if metadata.is_dir() {
            all.extend(stamps(&path)?);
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
