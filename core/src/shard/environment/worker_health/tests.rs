//! Tests of callers that wait for workers which make no progress.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb_test_support::wait;

use crate::disk::simulated::{DiskFault, SimDisk};
use crate::host::simulated::SimClock;
use crate::host::{BackgroundMode, Host};
use crate::{Code, Collection, Db, Error, Options, Result, doc};

/// Opens a database with worker threads, a simulated disk and a simulated clock.
fn open() -> (Arc<SimDisk>, SimClock, Db, Collection) {
    let disk = Arc::new(SimDisk::new());
    let clock = SimClock::new(1_000_000);
    let host = Host {
        background_mode: BackgroundMode::Threads,
        ..Host::simulated(disk.clone(), clock.clone(), 1)
    };
    let db = Options::new().host(host).open(Path::new("/db")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    (disk, clock, db, events)
}

/// Returns the error of `call`. Advances the clock by `step_us` every few milliseconds meanwhile.
fn wait_for_error<T: Send>(
    clock: &SimClock,
    step_us: u64,
    call: impl FnOnce() -> Result<T> + Send,
) -> Error {
    std::thread::scope(|scope| {
        let call = scope.spawn(call);
        while !call.is_finished() {
            clock.advance_monotonic_us(step_us);
            // This sets how fast the simulated clock runs.
            wait::let_time_pass(Duration::from_millis(5));
        }
        call.join().unwrap().err().expect("the worker does not get on")
    })
}

#[test]
fn a_call_that_waits_for_a_stuck_worker_ends_with_its_name() {
    let (_, clock, db, events) = open();
    let sealer_guard = db.database().shard.sealer.lock();
    let error = wait_for_error(&clock, 2_000_000, || events.seal());
    assert_eq!(error.code(), Code::Timeout, "{error}");
    assert!(error.detail().contains("blockdb-sealer has been busy"), "{error}");
    drop(sealer_guard);
    assert!(events.seal().unwrap().is_some());
    db.close().unwrap();
}

#[test]
fn a_call_that_waits_on_a_full_disk_gets_an_error_and_succeeds_when_there_is_space() {
    let (disk, clock, db, events) = open();
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    let error = wait_for_error(&clock, 100_000, || events.seal());
    assert_eq!(error.code(), Code::StorageFull, "{error}");
    assert!(error.detail().contains("blockdb-sealer"), "{error}");
    disk.clear_faults();
    assert!(events.seal().unwrap().is_some());
    db.close().unwrap();
}

#[test]
fn a_call_that_waits_for_stopped_workers_fails_with_closed() {
    let (_, clock, db, events) = open();
    db.database().workers.lock().stop();
    let error = wait_for_error(&clock, 100_000, || events.seal());
    assert_eq!(error.code(), Code::Closed, "{error}");
    db.close().unwrap();
}

#[test]
fn a_worker_that_panics_ends_writing_with_its_name() {
    let (disk, clock, db, events) = open();
    disk.set_observer(Some(Arc::new(|_, _| {
        let thread = std::thread::current();
        assert_ne!(thread.name(), Some("blockdb-sealer"), "a defect made by the test");
    })));
    let error = wait_for_error(&clock, 100_000, || events.seal());
    disk.set_observer(None);
    assert_eq!(error.code(), Code::StorageFailed, "{error}");
    assert!(error.detail().contains("the worker blockdb-sealer ended by a panic"), "{error}");
    assert!(events.insert(doc! {}).is_err());
    assert!(db.close().is_err());
}

#[test]
fn a_worker_that_fails_again_and_again_pauses_in_between() {
    let (_, _, db, _) = open();
    db.database().workers.lock().stop();
    let env = &db.database().shard.env;
    let poison = || env.poison(&Error::new(Code::StorageFailed, "a fault made by the test"));
    let count_before = env.work_signal.count();
    poison();
    let count_after_first = env.work_signal.count();
    assert_ne!(count_after_first, count_before, "the first failure wakes everyone who waits");
    poison();
    assert_eq!(env.work_signal.count(), count_after_first);
    assert!(db.close().is_err());
}
