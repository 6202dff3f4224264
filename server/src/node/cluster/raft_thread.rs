//! The thread that runs Raft and the connections between nodes.
//!
//! A write passes through a dozen short tasks on each node: connections, Raft, replication, and the state machine. On
//! one thread, each of them starts the next one without a system call. On several threads, they would wake and wait
//! for each other, which costs more processor time than their work.
//!
//! A follower also syncs its log on this thread, because it has nothing else to do until then. If the disk is slow or
//! the entries are large, another thread syncs, so that the node still answers heartbeats and votes. Syncs of the
//! leader, of a node with several groups, and long requests use other threads, too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use blockdb::unstable::node::raft::RaftRuntime;
use blockdb::{Code, Error, Result};
use futures_util::FutureExt;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::tasks::run_blocking;
use crate::timer_alignment;

/// After a longer sync, the disk counts as slow. This is a fraction of the shortest time until an election.
const INLINE_SYNC_TIME_MAX: Duration = Duration::from_millis(20);
/// Number of syncs on another thread until the disk is tried again.
const OFFLOADED_SYNCS: u32 = 1000;

/// A runtime with one thread, which ends when all clones of this value are dropped.
#[derive(Clone, Debug)]
pub struct RaftThread {
    /// Starts tasks on the thread of Raft, from any thread.
    handle: Handle,
    /// Sends nothing. The thread ends when this is dropped.
    _keep_alive: Arc<oneshot::Sender<()>>,
    /// Number of syncs that another thread still has to make, because the disk was slow.
    syncs_to_offload: Arc<AtomicU32>,
    /// Whether the thread runs several groups. A sync of one would delay the others.
    runs_several_groups: Arc<AtomicBool>,
}

impl RaftThread {
    /// Starts the thread.
    pub fn start() -> Result<RaftThread> {
        let start_error = |error: std::io::Error| {
            let detail = format!("cannot start the thread of the cluster: {error}");
            Error::new(Code::Unavailable, detail)
        };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(start_error)?;
        let handle = runtime.handle().clone();
        let (keep_alive, all_dropped) = oneshot::channel::<()>();
        let thread = std::thread::Builder::new().name("blockdb-raft".to_owned());
        thread
            .spawn(move || {
                // The only possible result is that the sender was dropped.
                let _ = runtime.block_on(all_dropped);
                // Do not wait for threads that are blocked by a disk that does not respond.
                runtime.shutdown_background();
            })
            .map_err(start_error)?;
        Ok(RaftThread {
            handle,
            _keep_alive: Arc::new(keep_alive),
            syncs_to_offload: Arc::default(),
            runs_several_groups: Arc::default(),
        })
    }

    /// Lets other threads make all syncs from now on.
    pub fn mark_runs_several_groups(&self) {
        self.runs_several_groups.store(true, Ordering::Relaxed);
    }

    /// Runs `task` to its end. The connections that it opens and the tasks that it starts belong to this thread.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl AsyncFnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let handle = self.handle.clone();
        run_blocking("starting the cluster", move || handle.block_on(task())).await
    }

    /// Runs `future` on this thread until it ends or `tasks` is dropped.
    pub fn spawn(
        &self,
        tasks: &mut JoinSet<()>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        tasks.spawn_on(future.boxed(), &self.handle);
    }
}

impl RaftRuntime for RaftThread {
    fn block_on_future<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        // Requests should write on other threads than those of the connections. If one does not, a panic here would
        // stop the node.
        tokio::task::block_in_place(|| self.handle.block_on_future(future))
    }

    fn spawn_task(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn_task(future);
    }

    fn spawn_blocking_task(&self, task: impl FnOnce() + Send + 'static) {
        self.handle.spawn_blocking_task(task);
    }

    fn until_next_tick(&self, interval: Duration) -> Duration {
        timer_alignment::time_until_next_tick(interval)
    }

    fn run_follower_sync(&self, sync: impl FnOnce() + Send + 'static) {
        if self.runs_several_groups.load(Ordering::Relaxed) {
            return self.spawn_blocking_task(sync);
        }
        // No other thread changes the counter.
        let remaining = self.syncs_to_offload.load(Ordering::Relaxed);
        if remaining > 0 {
            self.syncs_to_offload.store(remaining - 1, Ordering::Relaxed);
            return self.spawn_blocking_task(sync);
        }
        let started_at = Instant::now();
        sync();
        if started_at.elapsed() > INLINE_SYNC_TIME_MAX {
            self.syncs_to_offload.store(OFFLOADED_SYNCS, Ordering::Relaxed);
        }
    }
}
