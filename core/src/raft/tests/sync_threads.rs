//! Tests which thread syncs new entries.

use super::*;
use crate::host::locks::Mutex;
use crate::raft::consensus::{RaftRuntime, sync_scheduler};

/// Records the chosen threads. All work runs at once.
#[derive(Clone, Default)]
struct RecordingRuntime(Arc<Mutex<Vec<&'static str>>>);

impl RaftRuntime for RecordingRuntime {
    fn block_on_future<F: Future<Output: Send> + Send>(&self, _: F) -> F::Output {
        unreachable!("a log waits for no future")
    }

    fn spawn_task(&self, _: impl Future<Output = ()> + Send + 'static) {
        unreachable!("a log runs no future")
    }

    fn spawn_blocking_task(&self, task: impl FnOnce() + Send + 'static) {
        self.0.lock().push("another thread");
        task();
    }

    fn run_follower_sync(&self, sync: impl FnOnce() + Send + 'static) {
        self.0.lock().push("the thread of Raft");
        sync();
    }
}

#[test]
fn a_follower_syncs_only_small_entries_on_the_thread_of_raft() {
    let runtime = RecordingRuntime::default();
    let log = open_log(&log_options(Arc::new(new_sim_disk())));
    // The closure tells the scheduler that this node does not lead.
    let mut store =
        log.store().unwrap().with_sync_scheduler(sync_scheduler(runtime.clone(), || false));
    append(&mut store, vec![data_entry(1, 1, 100)]).unwrap();
    append(&mut store, vec![data_entry(1, 2, 3 << 20)]).unwrap();
    assert_eq!(*runtime.0.lock(), ["the thread of Raft", "another thread"]);
}
