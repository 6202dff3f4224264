//! The test environment of a schedule, which is one interleaving of threads: a simulated disk, a clock that
//! advances whenever it is read, and threads.

use std::sync::Arc;

use crate::disk::simulated::{CrashMode, SimDisk};
use crate::document::Document;
use crate::error::{Code, Result};
use crate::host::simulated::SimRandom;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{Mutex, thread};
use crate::host::threads::RealThreads;
use crate::host::{BackgroundMode, Clock, Host};
use crate::{Collection, CollectionOptions, Db, Options, doc};

/// The advance of the clock per read. Timers of a millisecond fire many times in a schedule,
/// timeouts of seconds never.
const CLOCK_STEP_US: u64 = 20;
const DIR: &str = "/db";

#[derive(Debug, Default)]
struct TickingClock(AtomicU64);

impl Clock for TickingClock {
    fn wall_us(&self) -> i64 {
        self.monotonic_us() as i64
    }

    fn monotonic_us(&self) -> u64 {
        self.0.fetch_add(CLOCK_STEP_US, Ordering::Relaxed)
    }
}

/// A database and the threads that use it.
pub struct ScheduleHarness {
    /// The disk of `db`, from which the crash images are taken.
    pub disk: Arc<SimDisk>,
    /// This thread's handle of the database under test.
    pub db: Db,
    /// Keys of acknowledged writes, with their collections.
    acknowledged: Arc<Mutex<Vec<(&'static str, String)>>>,
}

impl ScheduleHarness {
    /// An empty database with these collections and blocks of `block_records`.
    pub fn new(collections: &[&str], block_records: u64) -> ScheduleHarness {
        let disk = Arc::new(SimDisk::new());
        let db = open_db(&disk);
        for name in collections {
            let options = CollectionOptions::new().block_records(block_records);
            db.create_collection(name, options).expect("a new collection");
        }
        ScheduleHarness { disk, db, acknowledged: Arc::default() }
    }

    /// A handle for another thread.
    pub fn clone_handle(&self) -> ScheduleHarness {
        ScheduleHarness {
            disk: self.disk.clone(),
            db: self.db.clone(),
            acknowledged: self.acknowledged.clone(),
        }
    }

    /// Inserts a record and records the acknowledgement. The writer must immediately see its own write.
    pub fn insert(&self, collection: &'static str, key: &str) -> Result<()> {
        let records: Collection = self.db.collection(collection);
        records.insert((key, document_for_key(key)))?;
        let read = records.get(key)?.expect("an acknowledged write is visible to its writer");
        assert_eq!(read.document, document_for_key(key));
        self.record_acknowledged(collection, key);
        Ok(())
    }

    /// Records that a write was acknowledged.
    pub fn record_acknowledged(&self, collection: &'static str, key: &str) {
        self.acknowledged.lock().push((collection, key.to_owned()));
    }

    /// Checks that every write acknowledged so far can be read, by key and by scan.
    pub fn check_acknowledged(&self, db: &Db) {
        let acknowledged_keys = self.acknowledged.lock().clone();
        for (collection, key) in &acknowledged_keys {
            let found = db.collection(collection).get(key).expect("reading does not fail");
            let found = found.unwrap_or_else(|| panic!("{collection}/{key} was acknowledged"));
            assert_eq!(found.document, document_for_key(key), "{collection}/{key}");
        }
        for (collection, key) in &acknowledged_keys {
            let mut scan = db.collection(collection).scan_prefix("").into_iter();
            let found = scan.any(|record| record.expect("reading does not fail").key == *key);
            assert!(found, "{collection}/{key} was acknowledged, and a scan passes it over");
        }
    }

    /// Checks that everything acknowledged so far survives a power loss at this moment.
    pub fn check_after_power_loss(&self, seed: u64) {
        let acknowledged_keys = self.acknowledged.lock().clone();
        let disk = Arc::new(self.disk.crash_image(CrashMode::LostDirEntries, seed));
        let acknowledged = Arc::new(Mutex::new(acknowledged_keys));
        let harness = ScheduleHarness { db: open_db(&disk), disk, acknowledged };
        harness.check_acknowledged(&harness.db);
        harness.db.close().expect("nothing fails");
    }

    /// Runs these threads to their ends.
    pub fn run_threads(&self, threads: Vec<Box<dyn FnOnce(ScheduleHarness) + Send>>) {
        let handles: Vec<_> = threads
            .into_iter()
            .map(|work| {
                let harness = self.clone_handle();
                thread::spawn(move || work(harness))
            })
            .collect();
        for thread in handles {
            thread.join().expect("no panic");
        }
    }

    /// Checks all records, closes the database, opens it again, and repeats the check.
    pub fn close_and_verify(self) {
        self.check_acknowledged(&self.db);
        self.db.close().expect("nothing fails");
        let db = open_db(&self.disk);
        self.check_acknowledged(&db);
        db.close().expect("nothing fails");
    }
}

/// Opens the database with the engine's background threads.
pub fn open_db(disk: &Arc<SimDisk>) -> Db {
    let host = Host {
        vfs: disk.clone(),
        clock: Arc::new(TickingClock::default()),
        random: Arc::new(SimRandom::new(7)),
        background_mode: BackgroundMode::Threads,
        threads: Arc::new(RealThreads),
    };
    Options::new().host(host).memory_mb(16).open(DIR).expect("opens")
}

/// The document stored under `key`.
pub fn document_for_key(key: &str) -> Document {
    doc! { "is": key }
}

/// Returns `None` for an error with one of `codes`. Panics on other errors.
pub fn allow_errors<T>(result: Result<T>, codes: &[Code]) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            assert!(codes.contains(&error.code()), "{error}");
            None
        }
    }
}

/// Boxes the work of one thread for `ScheduleHarness::run_threads`. It does not start a thread.
pub fn thread_body(
    work: impl FnOnce(ScheduleHarness) + Send + 'static,
) -> Box<dyn FnOnce(ScheduleHarness) + Send> {
    Box::new(work)
}
