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
    for (thread_limit, missing_thread) in
        ["blockdb-sealer", "blockdb-tables", "blockdb-tables", "blockdb-sync"]
            .into_iter()
            .enumerate()
    {
        let threads = Arc::new(LimitedThreads::new(thread_limit as u64));
        let host = Host { threads, ..Host::real() };
        let options = Options::new().host(host).durability(Durability::Interval(5));
        let error = options.open(&path).unwrap_err();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(
            error.detail().contains(missing_thread) && error.detail().contains("limit of threads"),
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
struct EncryptionRefusingSpawner {
    running_count: Arc<AtomicUsize>,
}

impl ThreadSpawner for EncryptionRefusingSpawner {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        if name == "blockdb-encrypt" {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let running = self.running_count.clone();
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
    let threads = Arc::new(EncryptionRefusingSpawner::default());
    let host = Host { threads: threads.clone(), ..Host::real() };
    let key = MasterKey::new(&MasterKey::generate());
    let options = Options::new().host(host).master_key(key).encrypts(true);
    let error = options.open(dir.path()).unwrap_err();
    assert!(error.detail().contains("blockdb-encrypt"), "{error}");
    assert_eq!(threads.running_count.load(SeqCst), 0);
}

/// After it has started the sealer, waits until the sealer writes its first block.
#[derive(Debug)]
struct SealerAwaitingSpawner {
    write_receiver: Mutex<mpsc::Receiver<()>>,
}

impl ThreadSpawner for SealerAwaitingSpawner {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        let thread = RealThreads.start(name, body)?;
        if name == SEALER {
            self.write_receiver
                .lock()
                .recv_timeout(wait::TIMEOUT)
                .expect("the sealer writes blocks");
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
    let crashed_db = open(Host::simulated(Arc::new(disk.clone()), clock, 0));
    let options = CollectionOptions::new().block_records(10);
    let events = crashed_db.create_collection("events", options).unwrap();
    for number in 0..25 {
        events.insert((format!("e-{number}"), doc! {})).unwrap();
    }

    let disk = disk.process_crash_image();
    let (write_sender, write_receiver) = mpsc::channel();
    let (opened_sender, opened_receiver) = mpsc::channel::<()>();
    let opened_receiver = Mutex::new(opened_receiver);
    let was_opened_in_time = Arc::new(AtomicBool::new(false));
    let has_begun = AtomicBool::new(false);
    let observer_flag = was_opened_in_time.clone();
    disk.set_observer(Some(Arc::new(move |_: &SimDisk, op: &DiskOp| {
        let is_block_write =
            std::thread::current().name() == Some(SEALER) && op.path.starts_with("/db/collections");
        if is_block_write && !has_begun.swap(true, SeqCst) {
            write_sender.send(()).unwrap();
            observer_flag.store(opened_receiver.lock().recv_timeout(wait::TIMEOUT).is_ok(), SeqCst);
        }
    })));
    let threads = Arc::new(SealerAwaitingSpawner { write_receiver: Mutex::new(write_receiver) });
    let db = open(Host { vfs: Arc::new(disk.clone()), threads, ..Host::real() });
    opened_sender.send(()).unwrap();
    assert_eq!(db.collection("events").count().unwrap(), 25);
    db.close().unwrap();
    assert!(was_opened_in_time.load(SeqCst), "the opening waited for the sealer");
}
