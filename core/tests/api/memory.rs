//! Databases in memory, through the public API.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test looks at files, and takes the time.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use blockdb::internals::host::{Host, ThreadSpawner};
use blockdb::proof::VerifierKeys;
use blockdb::{Code, CollectionOptions, Db, EraseOptions, MasterKey, Options, VerifyOptions, doc};

const MEMORY_PATH: &str = ":memory:";

fn assert_verifies_clean(db: &Db) {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:#?}", report.faults);
}

#[test]
fn a_database_in_memory_can_do_what_one_on_a_disk_can() {
    let db = Db::open(MEMORY_PATH).unwrap();
    let events = db.create_collection("events", CollectionOptions::new().revisions(true)).unwrap();
    let mut watch = events.watch(None).unwrap();
    events.insert_many((0..5000).map(|n| (format!("e-{n:04}"), doc! { "n": n }))).unwrap();
    assert_eq!(watch.next().unwrap().unwrap().into_record().unwrap().key, "e-0000");
    events.create_index("by_n", &["n"], Default::default()).unwrap();
    let query = events.find(doc! { "n": { "$gte": 4998 } }).unwrap();
    assert_eq!(query.explain().unwrap().index.as_deref(), Some("by_n"));
    assert_eq!(query.all().unwrap().len(), 2);
    db.transaction(|tx| tx.collection("events").put("e-0000", doc! { "n": -1 }, Some(1))).unwrap();
    assert_eq!(events.history("e-0000").unwrap().len(), 2);

    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let receipt = events.prove("e-0000").unwrap();
    assert_eq!(blockdb::check(&receipt, &keys).unwrap().record.revision, 2);
    let erase_options = EraseOptions { reason: "request 1".to_owned(), ..Default::default() };
    events.erase(&["e-0001"], &erase_options).unwrap();
    assert_eq!(events.get("e-0001").unwrap_err().code(), Code::Erased);
    db.wait_until_idle().unwrap();
    assert_verifies_clean(&db);

    // The disk of a backup is a real one.
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let copy = dir.path().join("copy");
    db.backup(&backup).unwrap();
    let error = db.backup(MEMORY_PATH).unwrap_err();
    assert!(error.detail().contains("ends with the database"), "{error}");
    db.close().unwrap();
    assert_eq!(events.count().unwrap_err().code(), Code::Closed);
    blockdb::restore(&backup, &copy, &[]).unwrap();
    let restored = Db::open(&copy).unwrap();
    assert_eq!(restored.collection("events").count().unwrap(), 4999);
    assert_verifies_clean(&restored);
    assert!(!Path::new(MEMORY_PATH).exists());
}

#[test]
fn a_backup_of_an_encrypted_database_in_memory_is_encrypted() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let options = Options::new().master_key(MasterKey::new(&MasterKey::generate()));
    let db = options.open(MEMORY_PATH).unwrap();
    db.collection("default").insert(("a", doc! { "secret": "b" })).unwrap();
    db.backup(&backup).unwrap();
    assert!(backup.join("encryption").exists());
    options.restore(&backup, dir.path().join("copy"), &[]).unwrap();
}

#[test]
fn each_opening_makes_a_database_of_its_own() {
    let first = Db::open(MEMORY_PATH).unwrap();
    let second = Db::open(MEMORY_PATH).unwrap();
    first.collection("default").insert(("a", doc! {})).unwrap();
    assert_eq!(second.collections("").unwrap().len(), 0);
    drop(first);
    second.collection("default").insert(("a", doc! {})).unwrap();
}

#[test]
fn its_memory_is_free_when_the_last_handle_is_dropped() {
    let db = Db::open(MEMORY_PATH).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..5000).map(|n| doc! { "n": n })).unwrap();
    db.wait_until_idle().unwrap();
    let shard = Arc::downgrade(&db.database().shard);
    drop(db);
    assert_eq!(events.count().unwrap(), 5000);
    drop(events);
    assert_eq!(shard.strong_count(), 0);
}

#[derive(Debug)]
struct NoThreads;

impl ThreadSpawner for NoThreads {
    fn start(&self, _: &str, _: Box<dyn FnOnce() + Send>) -> std::io::Result<JoinHandle<()>> {
        Err(std::io::ErrorKind::WouldBlock.into())
    }
}

#[test]
fn no_thread_is_started_before_the_first_write() {
    let host = Host { threads: Arc::new(NoThreads), ..Host::real() };
    let db = Options::new().host(host).open(MEMORY_PATH).unwrap();
    assert_eq!(db.collection("default").count().unwrap_err().code(), Code::CollectionNotFound);
    // The first write may succeed, because it does not need the threads itself.
    let error = (0..10).find_map(|n| db.collection("default").insert(doc! { "n": n }).err());
    assert!(error.unwrap().detail().contains("limit of threads"));
    db.close().unwrap();
}

#[test]
fn operations_that_need_a_disk_are_refused_in_memory() {
    let open_error = |options: Options| options.open(MEMORY_PATH).unwrap_err();
    let error = open_error(Options::new().read_only(true));
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.detail().contains("cannot be opened read-only"), "{error}");
    assert_eq!(open_error(Options::new().create(false)).code(), Code::NotFound);

    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    for error in
        [db.backup(MEMORY_PATH).unwrap_err(), Db::open("file::memory:?cache=shared").unwrap_err()]
    {
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains("only `open` with the path `:memory:`"), "{error}");
    }
    assert!(!Path::new(MEMORY_PATH).exists());
}

/// Prints how long it takes to open and close databases, in memory and in a folder:
/// `cargo test --release -p blockdb --test api memory:: -- --ignored --nocapture`
#[test]
#[ignore = "measures"]
fn opening_and_closing_takes_less_than_five_milliseconds() {
    let open_and_close = |path: &Path| Db::open(path).unwrap().close().unwrap();
    let open_write_and_close = |path: &Path| {
        let db = Db::open(path).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(("e-1", doc! { "user": "u1" })).unwrap();
        assert_eq!(events.count().unwrap(), 1);
        db.close().unwrap();
    };
    let measure = |name: &str, action: &dyn Fn(&Path), path: &dyn Fn(usize) -> PathBuf| {
        let mut times: Vec<Duration> = (0..200)
            .map(|round| {
                let path = path(round);
                let start = Instant::now();
                action(&path);
                start.elapsed()
            })
            .collect();
        times.sort_unstable();
        println!("{name}: median {:?}, 90 % below {:?}", times[100], times[180]);
        times[100]
    };
    let dir = tempfile::tempdir().unwrap();
    let in_memory = |_: usize| PathBuf::from(MEMORY_PATH);
    let median = measure("open and close in memory", &open_and_close, &in_memory);
    measure("the same with a collection and a record", &open_write_and_close, &in_memory);
    measure("open and close a new folder", &open_and_close, &|round| {
        dir.path().join(format!("a{round}"))
    });
    measure("the same with a collection and a record", &open_write_and_close, &|round| {
        dir.path().join(format!("b{round}"))
    });
    assert!(median < Duration::from_millis(5));
}
