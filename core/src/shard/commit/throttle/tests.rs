//! Tests of writers while compaction or the sealer is late.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, mpsc};

use blockdb_test_support::wait;

use crate::host::supervision::{self, Supervisor};
use crate::{CollectionOptions, Durability, InsertMany, OnError, Options, Result, Tuning, doc};

/// Counts how often a thread begins to wait. A writer that waits for the workers begins again after each check of
/// their progress.
#[derive(Clone, Default)]
struct WaitCounter(Arc<AtomicU64>);

impl WaitCounter {
    /// Runs `action`, and counts its waits.
    fn count_waits_during<T>(&self, action: impl FnOnce() -> T) -> T {
        supervision::with_supervisor(Rc::new(self.clone()), action)
    }

    /// Returns when the observed thread has begun to wait three more times.
    fn wait_for_three_more_waits(&self) {
        let before = self.0.load(SeqCst);
        wait::until("the writer keeps waiting", || self.0.load(SeqCst) >= before + 3);
    }
}

impl Supervisor for WaitCounter {
    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }

    fn admit_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_still_authorized(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu_permit(&self) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[test]
fn writers_are_slowed_and_stopped_by_late_compaction_and_continue_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut tuning = Tuning::for_memory(16 << 20);
    tuning.flush_bytes_max = 4 << 10;
    tuning.compaction.level0_slow_tables = 6;
    tuning.compaction.level0_stop_tables = 10;
    let options = Options::new().tuning(tuning).durability(Durability::None);
    let db = options.open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    for key in ["a", "z"] {
        events.insert((key, doc! {})).unwrap();
    }
    db.rotate_memtable("events").unwrap();
    db.wait_until_idle().unwrap();

    // Every later table overlaps this one. While it is marked as busy, none of them can be merged.
    let shard = &db.database().shard;
    let collection = shard.snapshot().by_name("events").unwrap().collection.clone();
    let oldest_table_number = collection.tables.load().level(0)[0].meta().number;
    collection.lsm_state.lock().compacting_tables.insert(oldest_table_number);

    let written_count = AtomicU64::new(0);
    let should_stop = AtomicBool::new(false);
    let waits = WaitCounter::default();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !should_stop.load(SeqCst) {
                let number = written_count.load(SeqCst);
                let key = format!("k-{:05}", number * 7919 % 100_003);
                waits
                    .count_waits_during(|| events.insert((key, doc! { "n": number as i64 })))
                    .unwrap();
                written_count.store(number + 1, SeqCst);
            }
        });
        wait::until("the tables have reached the limit", || {
            collection.unmerged_table_count.load(SeqCst) >= 10
                && db.stats().unwrap().level0_tables_max >= 9
        });
        let count_at_limit = written_count.load(SeqCst);
        waits.wait_for_three_more_waits();
        let count_when_stopped = written_count.load(SeqCst);
        // One write may have passed the throttle before.
        assert!(
            count_when_stopped <= count_at_limit + 1,
            "{count_when_stopped} writes, {count_at_limit} at the limit"
        );
        let stats = db.stats().unwrap();
        assert!((9..=11).contains(&stats.level0_tables_max), "{stats:?}");
        assert!(stats.slowdowns.count > 0, "it was stopped without being slowed: {stats:?}");
        assert!(events.get("a").unwrap().is_some(), "readers go on");

        collection.lsm_state.lock().compacting_tables.remove(&oldest_table_number);
        shard.table_workers.queue_compaction(collection.id);
        shard.env.work_signal.notify();
        wait::until("the writer continues", || {
            written_count.load(SeqCst) >= count_when_stopped + 500
        });
        should_stop.store(true, SeqCst);
    });
    db.wait_until_idle().unwrap();
    let stats = db.stats().unwrap();
    assert!(stats.stalls.count > 0 && stats.level0_tables_max < 6, "{stats:?}");
    assert_eq!(events.count().unwrap(), written_count.load(SeqCst) + 2);
    db.close().unwrap();
}

#[test]
fn a_writer_that_waits_for_memory_ends_the_blocks_of_other_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut tuning = Tuning::for_memory(64 << 20);
    // Pending records may use 512 KiB. The log stays so small that it needs no restart point.
    tuning.memory_bytes = 4 << 20;
    let options = Options::new().tuning(tuning).durability(Durability::None);
    let db = options.open(dir.path().join("data")).unwrap();
    let create = |name, options| db.create_collection(name, options).unwrap();
    let small = create("small", CollectionOptions::new().block_records(1));
    let large = create("large", CollectionOptions::new().seal_interval_ms(0));
    db.wait_until_idle().unwrap();

    // No block is written while this lock is held, so the one of this record waits.
    let sealer_guard = db.database().shard.sealer.lock();
    small.insert(("a", doc! {})).unwrap();
    // No timer ends the block of this record.
    large.insert(("a", doc! { "text": "x".repeat(600 << 10) })).unwrap();
    std::thread::scope(|scope| {
        let (sender, result_receiver) = mpsc::channel();
        let large_collection = &large;
        let waits = WaitCounter::default();
        let counter = waits.clone();
        scope.spawn(move || {
            sender
                .send(counter.count_waits_during(|| large_collection.insert(("b", doc! {}))))
                .unwrap()
        });
        waits.wait_for_three_more_waits();
        assert!(result_receiver.try_recv().is_err(), "the writer did not wait for memory");
        drop(sealer_guard);
        let result = result_receiver.recv_timeout(wait::TIMEOUT);
        // If the writer still waits, this lets it go on.
        large.seal().unwrap();
        result.expect("the writer waits for the end of a block").unwrap();
    });
    db.close().unwrap();
}

#[test]
fn a_batch_with_an_existing_key_is_slowed_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut tuning = Tuning::for_memory(16 << 20);
    tuning.compaction.level0_slow_tables = 1;
    let options = Options::new().tuning(tuning).durability(Durability::None);
    let db = options.open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("a", doc! {})).unwrap();
    db.rotate_memtable("events").unwrap();
    db.wait_until_idle().unwrap();

    let slowdowns = || db.stats().unwrap().slowdowns.count;
    let before = slowdowns();
    let items = ["a", "b"].map(|key| (key, doc! {}));
    let options = InsertMany { on_error: OnError::Skip, ..InsertMany::default() };
    let result = events.insert_many_with(items, options, &mut |_, _| {}).unwrap();
    assert_eq!((result.inserted, result.rejected), (1, 1));
    assert_eq!(slowdowns() - before, 1);
    db.close().unwrap();
}
