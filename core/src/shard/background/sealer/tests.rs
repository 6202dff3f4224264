//! Tests of the order in which the sealer works while writers continue.

use std::sync::Arc;

use bytes::Bytes;

use blockdb_test_support::wait;

use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::cancel::CancelFlag;
use crate::host::simulated::SimClock;
use crate::shard::background::jobs::{NextRun, WorkerKind, run_round};
use crate::shard::replica::consensus::Consensus;
use crate::{Code, CollectionOptions, Db, Error, Options, Result, Tuning, doc};

/// Opens an empty database without worker threads.
fn open(tuning: Tuning) -> Db {
    let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
    Options::new().host(host).tuning(tuning).open("/db").expect("a simulated disk")
}

#[test]
fn blocks_that_are_sealed_while_others_are_written_wait_for_the_next_call() {
    let db = open(Tuning::for_memory(64 << 20));
    let options = CollectionOptions::new().block_records(1);
    let records = db.create_collection("c", options).unwrap();
    let shard = &db.database().shard;
    shard.wait_for_background_work().unwrap();
    let insert = |number: i64| records.insert((format!("{number:04}"), doc! { "n": number }));
    for number in 0..200 {
        insert(number).unwrap();
    }
    let notification_count = shard.env.progress_signal.count();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Wait until the first block is written.
            shard.env.progress_signal.wait(notification_count, Some(wait::TIMEOUT));
            for number in 200..250 {
                insert(number).unwrap();
            }
        });
        assert_eq!(shard.write_sealed_blocks().unwrap(), 200);
    });
    assert_eq!(shard.write_sealed_blocks().unwrap(), 50);
    db.close().unwrap();
}

#[test]
fn the_log_stays_small_although_another_collection_has_an_old_record_in_no_block() {
    let mut tuning = Tuning::for_memory(16 << 20);
    let log_bytes_max = tuning.log_bytes_max;
    // Writers wait for the log, and never for memory.
    tuning.memory_bytes = 256 << 20;
    let db = open(tuning);
    let create = |name, options| db.create_collection(name, options).unwrap();
    let idle = create("idle", CollectionOptions::new().seal_interval_ms(0));
    let busy = create("busy", CollectionOptions::new().block_records(16));
    idle.insert(("a", doc! {})).unwrap();
    for number in 0..1_500 {
        busy.insert((format!("{number:04}"), doc! { "text": "x".repeat(4_000) })).unwrap();
        let log_bytes = db.database().shard.log_bytes();
        assert!(log_bytes <= log_bytes_max, "{log_bytes} bytes after record {number}");
    }
    db.close().unwrap();
}

#[test]
fn a_worker_flushes_while_another_one_syncs_a_ledger() {
    let db = open(Tuning::for_memory(64 << 20));
    let records = db.create_collection("c", CollectionOptions::new()).unwrap();
    let shard = &db.database().shard;
    shard.wait_for_background_work().unwrap();
    records.insert(("a", doc! {})).unwrap();
    db.rotate_memtable("c").unwrap();
    let collection = shard.snapshot().by_name("c").unwrap().collection.clone();
    shard.sealer.early_sync_queue.lock().insert(collection.id);
    let sync_guard = shard.sealer.early_sync_lock.lock();
    assert_eq!(
        run_round(shard, WorkerKind::TableWorker, &CancelFlag::default()).unwrap(),
        NextRun::Immediately
    );
    assert_eq!(collection.tables.load().level(0).len(), 1, "the memtable was flushed");
    drop(sync_guard);
    assert!(
        shard.sealer.sync_ledger_early(shard.context()).unwrap(),
        "the ledger still waits for its sync"
    );
    db.close().unwrap();
}

/// A group whose node has stopped.
struct StoppedConsensus;

impl Consensus for StoppedConsensus {
    fn propose(&self, _: Bytes) -> Result<()> {
        Err(Error::new(Code::NotLeader, "the node has stopped"))
    }

    fn sync_log(&self) -> Result<()> {
        Err(Error::new(Code::Closed, "the log was closed"))
    }
}

#[test]
fn a_database_closes_properly_after_a_health_check_of_its_stopped_node() {
    let db = open(Tuning::for_memory(64 << 20));
    let shard = &db.database().shard;
    shard.join_group(Arc::new(StoppedConsensus)).unwrap();
    assert_eq!(shard.probe_write().unwrap_err().code(), Code::Closed);
    db.close().unwrap();
}
