//! Tests which thread syncs new entries.

use parking_lot::Mutex;

use super::*;
use crate::raft::consensus::{RaftRuntime, sync_scheduler};

/// Records the chosen threads. All work runs at once.
#[derive(Clone, Default)]
struct RecordingRuntime(Arc<Mutex<Vec<&'static str>>>);

impl RaftRuntime for RecordingRuntime {
    fn wait<F: Future<Output: Send> + Send>(&self, _: F) -> F::Output {
        unreachable!("a log waits for no future")
    }

    fn spawn_task(&self, _: impl Future<Output = ()> + Send + 'static) {
        unreachable!("a log runs no future")
    }

    fn spawn_blocking_task(&self, task: impl FnOnce() + Send + 'static) {
        self.0.lock().push("another thread");
        task();
    }

    fn sync_follower(&self, sync: impl FnOnce() + Send + 'static) {
        self.0.lock().push("the thread of Raft");
        sync();
    }
}

#[test]
fn a_follower_syncs_only_small_entries_on_the_thread_of_raft() {
    let threads = RecordingRuntime::default();
    let log = open(&options(Arc::new(disk())));
    let mut store =
        log.store().unwrap().with_sync_scheduler(sync_scheduler(threads.clone(), || false));
    append(&mut store, vec![entry(1, 1, 100)]).unwrap();
    append(&mut store, vec![entry(1, 2, 3 << 20)]).unwrap();
    assert_eq!(*threads.0.lock(), ["the thread of Raft", "another thread"]);
}
