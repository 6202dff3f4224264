//! Tests with entries that wait for a background sync, and with readers on other threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use parking_lot::Mutex;

use super::*;
use crate::disk::simulated::{CrashMode, Fault, OpKind};
use crate::raft::log::flushes::Act;

/// The result of an append, after it was reported.
type Report = futures_util::future::BoxFuture<'static, bool>;

/// A store whose background syncs run only when the test calls [`DeferredSyncStore::sync`].
struct Deferred {
    store: LogStore,
    syncs: Arc<Mutex<Vec<Act>>>,
}

impl Deferred {
    fn of(log: &RaftLog) -> Self {
        let syncs = Arc::new(Mutex::new(Vec::new()));
        let waiting = syncs.clone();
        let syncing = move |_: usize, sync: Act| waiting.lock().push(sync);
        Deferred { store: log.store().unwrap().sync_on(Arc::new(syncing)), syncs }
    }

    fn append(&mut self, index: u64) -> Report {
        let (sender, report) = TypeConfig::oneshot::<std::io::Result<()>>();
        let entries = vec![entry(1, index, 1000)];
        let flushed = IOFlushed::signal(sender);
        now(RaftLogStorage::<TypeConfig>::append(&mut self.store, entries, flushed)).unwrap();
        report.map(|report| report.expect("the completion is reported").is_ok()).boxed()
    }

    fn sync(&self) {
        let syncs = std::mem::take(&mut *self.syncs.lock());
        syncs.into_iter().for_each(|sync| sync());
    }
}

/// The indexes of the entries that a power loss leaves.
fn durable(disk: &SimDisk, seed: u64) -> Vec<u64> {
    let log = open(&small(&disk.crash_image(CrashMode::M3, seed)));
    all(&log.store().unwrap()).unwrap().iter().map(|entry| entry.log_id.index).collect()
}

#[test]
fn waiting_entries_share_one_sync_and_are_reported_only_after_it() {
    let disk = disk();
    let log = open(&options(Arc::new(disk.clone())));
    let mut store = Deferred::of(&log);
    let mut reports: Vec<Report> = (0..5).map(|index| store.append(index)).collect();
    assert!(reports.iter_mut().all(|report| report.now_or_never().is_none()));
    let syncs = Arc::new(AtomicU64::new(0));
    let seen = syncs.clone();
    disk.observe(Some(Arc::new(move |_, op| {
        seen.fetch_add(u64::from(op.kind == OpKind::SyncData), SeqCst);
    })));
    store.sync();
    disk.observe(None);
    assert_eq!(syncs.load(SeqCst), 1);
    assert!(reports.into_iter().all(now));
    (0..8).for_each(|seed| assert_eq!(durable(&disk, seed), [0, 1, 2, 3, 4]));
}

#[test]
fn a_failed_sync_acknowledges_none_of_its_entries() {
    let disk = disk();
    let log = open(&options(Arc::new(disk.clone())));
    let mut store = Deferred::of(&log);
    let mut reports = vec![store.append(0)];
    store.sync();
    reports.extend((1..5).map(|index| store.append(index)));
    disk.fail_at(disk.ops(), Fault::SyncErrorThenClean);
    store.sync();
    let acknowledged: Vec<bool> = reports.into_iter().map(now).collect();
    assert_eq!(acknowledged, [true, false, false, false, false]);
}

#[test]
fn a_purge_keeps_the_later_entries_that_wait_for_a_sync() {
    let disk = disk();
    let log = open(&small(&disk));
    let mut store = Deferred::of(&log);
    let reports: Vec<Report> = (0..20).map(|index| store.append(index)).collect();
    purge(&mut store.store, id(1, 16)).unwrap();
    assert!(log.segments()[0].0 > 1);
    store.sync();
    assert!(reports.into_iter().all(now));
    (0..8).for_each(|seed| assert_eq!(durable(&disk, seed), [17, 18, 19]));
}

#[test]
fn readers_see_whole_entries_while_segments_are_recycled() {
    let disk = disk();
    let log = open(&RaftLogOptions { cache_bytes: 3000, ..small(&disk) });
    let done = &AtomicBool::new(false);
    let read = &AtomicU64::new(0);
    thread::scope(|scope| {
        let mut store = log.store().unwrap();
        let reader = store.reader();
        scope.spawn(move || {
            for index in 0..1500 {
                let bytes = (index % 700) as usize;
                append(&mut store, vec![entry(1, index, bytes)]).unwrap();
                // Before every second purge, wait until the reader is close. The next purge then overtakes it.
                while index % 80 == 39 && read.load(SeqCst) + 60 < index {
                    thread::yield_now();
                }
                if index % 40 == 39 {
                    purge(&mut store, id(1, index - 20)).unwrap();
                }
            }
            done.store(true, SeqCst);
        });
        scope.spawn(move || {
            let mut reader = reader;
            let mut next = 0;
            while !done.load(SeqCst) {
                let part = RaftLogReader::<TypeConfig>::limited_get_log_entries;
                match now(part(&mut reader, next, next + 30)) {
                    Ok(entries) => {
                        for found in entries {
                            let bytes = (next % 700) as usize;
                            assert_eq!(found, entry(1, next, bytes));
                            next += 1;
                        }
                    }
                    Err(error) => {
                        assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
                        next += 10;
                    }
                }
                read.store(next, SeqCst);
            }
        });
    });
    purge(&mut log.store().unwrap(), id(1, 1499)).unwrap();
    // A purge keeps the segment that was the newest one when it began. Its own frame can begin another one.
    assert!(log.segments().len() <= 2, "{:?}", log.segments());
}
