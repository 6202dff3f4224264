//! Simulated time. It advances only while a thread of the engine waits for its group.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb_tests::runtime::SimRuntime;
use openraft::AsyncRuntime;
use openraft::type_config::TypeConfigExt;

use super::network::Types;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The time that a disk needs to make data durable.
const SYNC_LATENCY: Duration = Duration::from_micros(500);

/// A runtime on virtual time. Dropping it drops the tasks of all nodes.
pub struct ClusterRuntime {
    runtime: Arc<Mutex<SimRuntime>>,
    /// Tasks that are spawned at the next call of `block_on_future`.
    pending_tasks: Arc<Mutex<Vec<Task>>>,
}

impl ClusterRuntime {
    pub fn new(seed: u64) -> Self {
        let runtime = Arc::new(Mutex::new(SimRuntime::with_seed(seed)));
        ClusterRuntime { runtime, pending_tasks: Arc::default() }
    }

    pub fn handle(&self) -> RuntimeHandle {
        RuntimeHandle {
            runtime: Arc::downgrade(&self.runtime),
            pending_tasks: self.pending_tasks.clone(),
        }
    }

    /// Returns the microseconds since the start.
    pub fn now_us(&self) -> u64 {
        self.handle()
            .block_on_future(async { Types::now().elapsed_since_start().as_micros() as u64 })
    }

    /// Advances the time.
    pub fn advance_ms(&self, ms: u64) {
        self.handle().block_on_future(async move { Types::sleep(Duration::from_millis(ms)).await });
    }
}

/// A node's access to the runtime. The reference is weak, because the runtime holds the tasks of the node, and these
/// hold the handle. A strong one would keep all nodes in memory after the end of the simulation.
#[derive(Clone)]
pub struct RuntimeHandle {
    runtime: Weak<Mutex<SimRuntime>>,
    /// Tasks that are spawned at the next call of `block_on_future`.
    pending_tasks: Arc<Mutex<Vec<Task>>>,
}

impl RaftRuntime for RuntimeHandle {
    fn block_on_future<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        let pending_tasks =
            std::mem::take(&mut *self.pending_tasks.lock().unwrap_or_else(PoisonError::into_inner));
        let runtime = self.runtime.upgrade().expect("the runtime is dropped after all databases");
        let mut runtime = runtime.lock().unwrap_or_else(PoisonError::into_inner);
        runtime.block_on(async {
            pending_tasks.into_iter().for_each(|task| drop(Types::spawn(task)));
            future.await
        })
    }

    fn spawn_task(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.pending_tasks.lock().unwrap_or_else(PoisonError::into_inner).push(Box::pin(future));
    }

    /// Runs `work` after a short virtual delay, during which the power can fail.
    fn spawn_blocking_task(&self, work: impl FnOnce() + Send + 'static) {
        drop(Types::spawn(async move {
            Types::sleep(SYNC_LATENCY).await;
            work();
        }));
    }
}
