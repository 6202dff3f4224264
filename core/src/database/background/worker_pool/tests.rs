//! Databases that share memory and worker threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use blockdb_test_support::wait;

use super::WorkerSlot;
use crate::database::background::Worker;
use crate::disk::simulated::SimDisk;
use crate::error::Error;
use crate::host::Host;
use crate::host::simulated::LimitedThreads;
use crate::{Code, Db, Durability, Options, Tuning, doc};

const MEMORY_BYTES: u64 = 4 << 20;

/// Options for databases that share 4 MiB and at most `threads` threads. Memtables are only flushed because of the
/// budget.
fn pooled_options(threads: u64) -> Options {
    let mut tuning = Tuning::for_memory(64 << 20);
    tuning.memory_bytes = MEMORY_BYTES;
    let host = Host { threads: Arc::new(LimitedThreads::new(threads)), ..Host::real() };
    Options::new().host(host).tuning(tuning).durability(Durability::None).share_resources()
}

fn fill_collection(db: &Db, name: &str, count: usize) {
    let events = db.create_collection(name, Default::default()).unwrap();
    for first in (0..count).step_by(50) {
        let record = |number| (format!("{}-{number:06}", "k".repeat(100)), doc! { "n": 1 });
        events.insert_many((first..count.min(first + 50)).map(record)).unwrap();
    }
}

#[test]
fn ten_databases_stay_within_one_budget_and_use_three_threads() {
    let dir = tempfile::tempdir().unwrap();
    let options = pooled_options(3);
    let open = |number| options.open(dir.path().join(format!("{number}"))).unwrap();
    let databases: Vec<Db> = (0..10).map(open).collect();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let env = &databases[0].database().shard.env;
            let mut peak_bytes = 0;
            while !is_done.load(SeqCst) {
                let write_buffer_bytes =
                    env.memtable_memory.total_bytes() + env.pending_record_memory.total_bytes();
                peak_bytes = peak_bytes.max(write_buffer_bytes + env.cache.bytes());
                // This is the interval between two samples.
                wait::let_time_pass(Duration::from_millis(1));
            }
            peak_bytes
        });
        let writers: Vec<_> = databases
            .iter()
            .map(|db| scope.spawn(|| fill_collection(db, "events", 1000)))
            .collect();
        let writer_results: Vec<_> = writers.into_iter().map(|writer| writer.join()).collect();
        is_done.store(true, SeqCst);
        assert!(writer_results.iter().all(Result::is_ok));
        let peak_bytes = watcher.join().unwrap();
        assert!(peak_bytes <= MEMORY_BYTES, "{peak_bytes}");
    });
    for db in databases {
        db.wait_until_idle().unwrap();
        assert_eq!(db.collection("events").count().unwrap(), 1000);
        db.close().unwrap();
    }
    // The threads remain for databases that are opened later.
    assert_eq!(open(0).collection("events").count().unwrap(), 1000);
}

#[test]
fn an_idle_database_frees_memory_for_the_writes_of_another_one() {
    let dir = tempfile::tempdir().unwrap();
    let options = pooled_options(3);
    let idle = options.open(dir.path().join("idle")).unwrap();
    let busy = options.open(dir.path().join("busy")).unwrap();
    let env = &idle.database().shard.env;
    let budget_bytes = env.tuning.memtable_bytes_max();
    for number in 0.. {
        fill_collection(&idle, &format!("events-{number}"), 200);
        if env.memtable_memory.shard_bytes() > budget_bytes * 7 / 10 {
            break;
        }
    }
    let flushes = || idle.stats().unwrap().flushes.count;
    assert_eq!(flushes(), 0, "it can use most of the budget while the other database is empty");
    for round in 0..20 {
        fill_collection(&busy, &format!("events-{round}"), 500);
    }
    let poll = || Ok((flushes() > 0).then_some(()));
    env.wait_for_workers("a flush", poll, || Ok(())).unwrap();
    idle.close().unwrap();
    busy.close().unwrap();
}

#[test]
fn a_database_with_a_failure_does_not_stop_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let options = pooled_options(3);
    let failed = options.open(dir.path().join("failed")).unwrap();
    let other = options.open(dir.path().join("other")).unwrap();
    let shard = failed.database().shard.clone();
    let name = "blockdb-test";
    let worker = Worker {
        name,
        health_index: shard.env.worker_health.register(name),
        shard: shard.clone(),
        stop_flag: Arc::default(),
    };
    let mut slot = WorkerSlot {
        worker,
        seen_wakeup_counts: None,
        next_round: super::NextRun::Idle,
        has_panicked: false,
    };
    slot.run_round(|_| panic!("a defect"), 0);
    assert_eq!(slot.time_until_due(&shard.env, 1), None);
    let error = failed.create_collection("events", Default::default()).unwrap_err();
    assert!(error.detail().contains("blockdb-test ended by a panic"), "{error}");

    // Its memory is never freed.
    shard.env.memtable_memory.add(MEMORY_BYTES);
    fill_collection(&other, "events", 2000);
    other.wait_until_idle().unwrap();
    other.close().unwrap();
    shard.env.memtable_memory.remove(MEMORY_BYTES);
    assert!(failed.close().is_err());
}

#[test]
fn a_database_is_closed_in_order_when_the_caller_panics() {
    // Closing gives up syncs that take long, which a simulated disk does not.
    let host = Host { vfs: Arc::new(SimDisk::new()), ..Host::real() };
    let options = pooled_options(3).host(host).durability(Durability::Sync);
    let caller = || {
        let db = options.open("/db").unwrap();
        fill_collection(&db, "events", 100);
        db.collection("missing").count().unwrap();
    };
    assert!(catch_unwind(AssertUnwindSafe(caller)).is_err());
    let db = options.open("/db").unwrap();
    assert!(db.recovery().unwrap().clean);
    assert_eq!(db.collection("events").count().unwrap(), 100);
    db.close().unwrap();
}

#[test]
fn databases_are_refused_if_a_shared_thread_cannot_start() {
    let dir = tempfile::tempdir().unwrap();
    let error: Error = pooled_options(2).open(dir.path().join("data")).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(error.detail().contains("blockdb-tables"), "{error}");
}
