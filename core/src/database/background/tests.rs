//! Opening a database while its threads are busy, or when the system refuses further threads.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};

use blockdb_test_support::wait;

use crate::disk::encryption::MasterKey;
use crate::disk::simulated::{DiskOp, SimDisk};
use crate::host::Host;
use crate::host::simulated::{LimitedThreads, SimClock};
use crate::host::sync::Mutex;
use crate::host::sync::thread::JoinHandle;
use crate::host::threads::{RealThreads, ThreadSpawner};
use crate::{Code, CollectionOptions, Db, Durability, Options, doc};

const SEALER: &str = super::WorkerKind::Sealer.name();

#[test]
fn a_database_whose_worker_cannot_start_is_not_opened_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let db = Db::open(&path).unwrap();
    db.create_collection("events", Default::default()).unwrap().insert(("e-1", doc! {})).unwrap();
    db.close().unwrap();
    // With this durability there are a sealer, two table workers, and a worker that syncs.
    for (threads, missing) in ["blockdb-sealer", "blockdb-tables", "blockdb-tables", "blockdb-sync"]
        .into_iter()
        .enumerate()
    {
        let threads = Arc::new(LimitedThreads::new(threads as u64));
        let host = Host { threads, ..Host::real() };
        let options = Options::new().host(host).durability(Durability::Interval(5));
        let error = options.open(&path).unwrap_err();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(
            error.detail().contains(missing) && error.detail().contains("limit of threads"),
            "{error}"
        );
    }
    let db = Db::open(&path).unwrap();
    assert!(db.recovery().unwrap().clean, "the refused openings were closed in order");
    assert_eq!(db.collection("events").count().unwrap(), 1);
    db.close().unwrap();
}

/// Refuses the thread that encrypts files, and counts the others while they run.
#[derive(Debug, Default)]
struct NoEncryptionThread {
    running: Arc<AtomicUsize>,
}

impl ThreadSpawner for NoEncryptionThread {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        if name == "blockdb-encrypt" {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let running = self.running.clone();
        running.fetch_add(1, SeqCst);
        let counting_body = move || {
            body();
            running.fetch_sub(1, SeqCst);
        };
        RealThreads.start(name, Box::new(counting_body))
    }
}

#[test]
fn an_opening_that_cannot_encrypt_the_files_leaves_no_threads() {
    let dir = tempfile::tempdir().unwrap();
    Db::open(dir.path()).unwrap().close().unwrap();
    let threads = Arc::new(NoEncryptionThread::default());
    let host = Host { threads: threads.clone(), ..Host::real() };
    let key = MasterKey::new(&MasterKey::generate());
    let options = Options::new().host(host).master_key(key).encrypts(true);
    let error = options.open(dir.path()).unwrap_err();
    assert!(error.detail().contains("blockdb-encrypt"), "{error}");
    assert_eq!(threads.running.load(SeqCst), 0);
}

/// Continues after the start of a sealer when the sealer writes its first block.
#[derive(Debug)]
struct BusySealer {
    writes: Mutex<mpsc::Receiver<()>>,
}

impl ThreadSpawner for BusySealer {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        let thread = RealThreads.start(name, body)?;
        if name == SEALER {
            self.writes.lock().recv_timeout(wait::TIMEOUT).expect("the sealer writes blocks");
        }
        Ok(thread)
    }
}

#[test]
fn a_database_is_open_before_the_blocks_of_replayed_records_are_written() {
    let disk = SimDisk::new();
    let open = |host| {
        let database = Options::new().host(host).open_database(Path::new("/db")).unwrap();
        Db::of_database(database).unwrap()
    };
    let clock = SimClock::new(1_700_000_000_000_000);
    let crashed = open(Host::simulated(Arc::new(disk.clone()), clock, 0));
    let options = CollectionOptions::new().block_records(10);
    let events = crashed.create_collection("events", options).unwrap();
    for number in 0..25 {
        events.insert((format!("e-{number}"), doc! {})).unwrap();
    }

    let disk = disk.process_crash_image();
    let (writing, writes) = mpsc::channel();
    let (opened, is_open) = mpsc::channel::<()>();
    let is_open = Mutex::new(is_open);
    let in_time = Arc::new(AtomicBool::new(false));
    let has_begun = AtomicBool::new(false);
    let observer_in_time = in_time.clone();
    disk.set_observer(Some(Arc::new(move |_: &SimDisk, op: &DiskOp| {
        let is_block =
            std::thread::current().name() == Some(SEALER) && op.path.starts_with("/db/collections");
        if is_block && !has_begun.swap(true, SeqCst) {
            writing.send(()).unwrap();
            observer_in_time.store(is_open.lock().recv_timeout(wait::TIMEOUT).is_ok(), SeqCst);
        }
    })));
    let threads = Arc::new(BusySealer { writes: Mutex::new(writes) });
    let db = open(Host { vfs: Arc::new(disk.clone()), threads, ..Host::real() });
    opened.send(()).unwrap();
    assert_eq!(db.collection("events").count().unwrap(), 25);
    db.close().unwrap();
    assert!(in_time.load(SeqCst), "the opening waited for the sealer");
}
