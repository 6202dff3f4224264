//! Tests with entries that wait for a background sync, and with readers on other threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use super::*;
use crate::disk::simulated::{CrashMode, DiskFault, DiskOpKind};
use crate::host::locks::Mutex;
use crate::raft::log::sync_queue::BlockingTask;

/// The result of an append, after it was reported.
type AppendCompletion = futures_util::future::BoxFuture<'static, bool>;

/// A store whose background syncs run only when the test calls [`DeferredSyncStore::run_deferred_syncs`].
struct DeferredSyncStore {
    store: LogStore,
    deferred_syncs: Arc<Mutex<Vec<BlockingTask>>>,
}

impl DeferredSyncStore {
    fn new(log: &RaftLog) -> Self {
        let syncs = Arc::new(Mutex::new(Vec::new()));
        let queue = syncs.clone();
        let scheduler = move |_: usize, sync: BlockingTask| queue.lock().push(sync);
        DeferredSyncStore {
            store: log.store().unwrap().with_sync_scheduler(Arc::new(scheduler)),
            deferred_syncs: syncs,
        }
    }

    fn append(&mut self, index: u64) -> AppendCompletion {
        let (sender, completion) = TypeConfig::oneshot::<std::io::Result<()>>();
        let entries = vec![data_entry(1, index, 1000)];
        let flushed = IOFlushed::signal(sender);
        poll_ready_now(RaftLogStorage::<TypeConfig>::append(&mut self.store, entries, flushed))
            .unwrap();
        completion.map(|completion| completion.expect("the completion is reported").is_ok()).boxed()
    }

    fn run_deferred_syncs(&self) {
        let syncs = std::mem::take(&mut *self.deferred_syncs.lock());
        syncs.into_iter().for_each(|sync| sync());
    }
}

/// The indexes of the entries that a power loss leaves.
fn durable_indexes(disk: &SimDisk, seed: u64) -> Vec<u64> {
    let log = open_log(&small_log_options(&disk.crash_image(CrashMode::LostDirEntries, seed)));
    read_all_entries(&log.store().unwrap())
        .unwrap()
        .iter()
        .map(|entry| entry.log_id.index)
        .collect()
}

#[test]
fn waiting_entries_share_one_sync_and_are_reported_only_after_it() {
    let disk = new_sim_disk();
    let log = open_log(&log_options(Arc::new(disk.clone())));
    let mut store = DeferredSyncStore::new(&log);
    let mut completions: Vec<AppendCompletion> = (0..5).map(|index| store.append(index)).collect();
    assert!(completions.iter_mut().all(|completion| completion.now_or_never().is_none()));
    let sync_count = Arc::new(AtomicU64::new(0));
    let counter = sync_count.clone();
    disk.set_observer(Some(Arc::new(move |_, op| {
        counter.fetch_add(u64::from(op.kind == DiskOpKind::SyncData), SeqCst);
    })));
    store.run_deferred_syncs();
    disk.set_observer(None);
    assert_eq!(sync_count.load(SeqCst), 1);
    assert!(completions.into_iter().all(poll_ready_now));
    (0..8).for_each(|seed| assert_eq!(durable_indexes(&disk, seed), [0, 1, 2, 3, 4]));
}

#[test]
fn a_failed_sync_acknowledges_none_of_its_entries() {
    let disk = new_sim_disk();
    let log = open_log(&log_options(Arc::new(disk.clone())));
    let mut store = DeferredSyncStore::new(&log);
    let mut completions = vec![store.append(0)];
    store.run_deferred_syncs();
    completions.extend((1..5).map(|index| store.append(index)));
    disk.fail_at_op(disk.op_count(), DiskFault::SyncErrorThenDataLoss);
    store.run_deferred_syncs();
    let acknowledged: Vec<bool> = completions.into_iter().map(poll_ready_now).collect();
    assert_eq!(acknowledged, [true, false, false, false, false]);
}

#[test]
fn a_purge_keeps_the_later_entries_that_wait_for_a_sync() {
    let disk = new_sim_disk();
    let log = open_log(&small_log_options(&disk));
    let mut store = DeferredSyncStore::new(&log);
    let completions: Vec<AppendCompletion> = (0..20).map(|index| store.append(index)).collect();
    purge(&mut store.store, log_id(1, 16)).unwrap();
    assert!(log.segments()[0].0 > 1);
    store.run_deferred_syncs();
    assert!(completions.into_iter().all(poll_ready_now));
    (0..8).for_each(|seed| assert_eq!(durable_indexes(&disk, seed), [17, 18, 19]));
}

#[test]
fn readers_see_whole_entries_while_segments_are_recycled() {
    let disk = new_sim_disk();
    let log = open_log(&RaftLogOptions { cache_bytes: 3000, ..small_log_options(&disk) });
    let is_done = &AtomicBool::new(false);
    let reader_position = &AtomicU64::new(0);
    thread::scope(|scope| {
        let mut store = log.store().unwrap();
        let reader = store.reader();
        scope.spawn(move || {
            for index in 0..1500 {
                let bytes = (index % 700) as usize;
                append(&mut store, vec![data_entry(1, index, bytes)]).unwrap();
                // Before every second purge, wait until the reader is close. The next purge then overtakes it.
                while index % 80 == 39 && reader_position.load(SeqCst) + 60 < index {
                    thread::yield_now();
                }
                if index % 40 == 39 {
                    purge(&mut store, log_id(1, index - 20)).unwrap();
                }
            }
            is_done.store(true, SeqCst);
        });
        scope.spawn(move || {
            let mut reader = reader;
            let mut next = 0;
            while !is_done.load(SeqCst) {
                let read_limited = RaftLogReader::<TypeConfig>::limited_get_log_entries;
                match poll_ready_now(read_limited(&mut reader, next, next + 30)) {
                    Ok(entries) => {
                        for actual in entries {
                            let bytes = (next % 700) as usize;
                            assert_eq!(actual, data_entry(1, next, bytes));
                            next += 1;
                        }
                    }
                    Err(error) => {
                        assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
                        next += 10;
                    }
                }
                reader_position.store(next, SeqCst);
            }
        });
    });
    purge(&mut log.store().unwrap(), log_id(1, 1499)).unwrap();
    // A purge keeps the segment that was the newest one when it began. Its own frame can begin another one.
    assert!(log.segments().len() <= 2, "{:?}", log.segments());
}
