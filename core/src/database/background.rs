//! The threads of an open database. Each runs its part of the table of jobs (`shard/background/jobs.rs`). They hold a
//! reference to the shard but not to the database, so dropping the last handle still closes the database. Without an
//! archive, no thread wakes up while no work is pending. Databases can also share their sealer and table workers
//! (`worker_pool.rs`).

mod worker_pool;

use std::sync::Arc;
use std::time::Duration;

use crate::database::encrypt::{continue_encryption, is_resumable_error};
use crate::error::{Code, Error, Result};
use crate::host::cancel::CancelFlag;
use crate::host::suspension::ResumableCall;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::thread::JoinHandle;
use crate::host::threads::spawn_error;
use crate::shard::Shard;
use crate::shard::background::jobs::{NextRun, RETRY_DELAY, WorkerKind, handle_failure, run_round};
use crate::shard::environment::Durability;

use worker_pool::PoolMembership;
pub(crate) use worker_pool::WorkerPool;

/// While one syncs a file, the other can work. A database in memory has only one.
const TABLE_WORKERS: usize = 2;
/// Delay before an interrupted encryption continues. It lists all files again, and may run the program with the master
/// key.
const ENCRYPTION_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Interval at which the encryption checks whether the logs have deleted their outdated segments.
const SEGMENT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Running threads.
#[derive(Debug, Default)]
pub struct BackgroundWorkers {
    /// The threads that belong to this database alone. `stop` joins them.
    threads: Vec<JoinHandle<()>>,
    /// The threads that this database shares with others, instead of a sealer and table workers of its own.
    pool_membership: Option<PoolMembership>,
    /// Requests the shutdown of the workers. They check it between rounds, and during long work.
    stop_flag: Arc<CancelFlag>,
    /// The shard that the threads work on. `None` before they are started, and after `stop`.
    shard: Option<Arc<Shard>>,
    /// Starts the threads when it is woken.
    deferred_start: Option<Arc<ResumableCall>>,
    /// Whether the thread that encrypts the files is running.
    is_encrypting: Arc<AtomicBool>,
}

impl BackgroundWorkers {
    /// Starts the threads of a shard, or adds it to `worker_pool`. Returns `unavailable` if the system refuses to
    /// start a thread: without it, later calls would wait for work that no thread does.
    pub(crate) fn start(
        shard: &Arc<Shard>,
        durability: Durability,
        worker_pool: Option<&Arc<WorkerPool>>,
    ) -> Result<BackgroundWorkers> {
        let mut workers =
            BackgroundWorkers { shard: Some(shard.clone()), ..BackgroundWorkers::default() };
        let start_result = match worker_pool {
            Some(worker_pool) => {
                worker_pool.register(shard, &workers.stop_flag).and_then(|membership| {
                    workers.pool_membership = Some(membership);
                    workers.start_syncer(durability)
                })
            }
            None => workers.start_all(durability),
        };
        if start_result.is_err() {
            workers.stop();
        }
        start_result.map(|()| workers)
    }

    /// Starts the threads as soon as there is work for them, unless `workers` are stopped before. If a thread cannot
    /// be started, writes are disabled.
    pub fn start_on_demand(
        workers: &Arc<Mutex<BackgroundWorkers>>,
        shard: &Arc<Shard>,
        durability: Durability,
    ) {
        // Weak references prevent a cycle, because the shard holds the callback.
        let weak_workers = Arc::downgrade(workers);
        let weak_shard = Arc::downgrade(shard);
        let deferred_start = ResumableCall::new(move || {
            let (Some(workers), Some(shard)) = (weak_workers.upgrade(), weak_shard.upgrade())
            else {
                return;
            };
            let mut workers = workers.lock();
            if workers.stop_flag.is_cancelled() {
                return;
            }
            workers.shard = Some(shard.clone());
            // After a failure, the other threads are not joined here. They may wait for a lock of this thread.
            if let Err(error) = workers.start_all(durability) {
                shard.env.poison(&error);
            }
        });
        shard.env.work_signal.wake_on_next_notify(&deferred_start);
        workers.lock().deferred_start = Some(deferred_start);
    }

    fn start_all(&mut self, durability: Durability) -> Result<()> {
        self.start_worker(WorkerKind::Sealer)?;
        let is_in_memory = self.shard.as_ref().is_some_and(|shard| shard.env.is_in_memory);
        let table_workers = if is_in_memory { 1 } else { TABLE_WORKERS };
        for _ in 0..table_workers {
            self.start_worker(WorkerKind::TableWorker)?;
        }
        self.start_syncer(durability)
    }

    /// Starts the thread that syncs the log at intervals, if the durability needs it. It is never shared, because a
    /// delayed sync would break the promise of the durability.
    fn start_syncer(&mut self, durability: Durability) -> Result<()> {
        match durability {
            Durability::Interval(_) => self.start_worker(WorkerKind::Syncer),
            Durability::Sync | Durability::None => Ok(()),
        }
    }

    /// Starts a thread that encrypts the files of the database, and then ends. Does nothing if it is running.
    pub(super) fn start_encryption(&mut self) -> Result<()> {
        if self.is_encrypting.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let is_encrypting = self.is_encrypting.clone();
        let spawn_result = self.spawn("blockdb-encrypt", move |worker| {
            let mut completed_key_number = None;
            while !worker.is_stopped() && !worker.encrypt_files(&mut completed_key_number) {
                worker.sleep_unless_stopped(if completed_key_number.is_some() {
                    SEGMENT_POLL_INTERVAL
                } else {
                    ENCRYPTION_RETRY_DELAY
                });
            }
            is_encrypting.store(false, Ordering::Release);
        });
        spawn_result.inspect_err(|_| self.is_encrypting.store(false, Ordering::Release))
    }

    /// Starts the threads that use the archive. They are never shared, because they wait for the network.
    pub(super) fn start_archiver(&mut self) -> Result<()> {
        self.start_worker(WorkerKind::ArchiveDependentJobs)?;
        self.start_worker(WorkerKind::Archiver)
    }

    fn start_worker(&mut self, kind: WorkerKind) -> Result<()> {
        self.spawn(kind.name(), move |worker| worker.run(kind))
    }

    fn spawn(
        &mut self,
        name: &'static str,
        body: impl FnOnce(&Worker) + Send + 'static,
    ) -> Result<()> {
        let Some(shard) = &self.shard else { return Ok(()) };
        let health_index = shard.env.worker_health.register(name);
        let worker =
            Worker { name, health_index, shard: shard.clone(), stop_flag: self.stop_flag.clone() };
        // If the thread cannot start, `body` is dropped, and with it the worker, which records its
        // end.
        let body = Box::new(move || {
            let _panic_guard = PanicGuard(&worker);
            body(&worker);
        });
        let thread = shard.env.host.threads.start(name, body);
        self.threads.push(thread.map_err(|cause| spawn_error(name, &cause))?);
        Ok(())
    }

    /// Stops and joins the threads. A step that has begun is finished, except for a compaction,
    /// which is aborted.
    pub fn stop(&mut self) {
        self.stop_flag.cancel();
        if let Some(shard) = self.shard.take() {
            shard.env.work_signal.notify();
            shard.env.progress_signal.notify();
            shard.archiver.wake_signal.notify();
        }
        for thread in self.threads.drain(..) {
            // A worker that panicked has already disabled writes in its `drop`.
            let _ = thread.join();
        }
        // This waits until no shared thread works on the shard.
        self.pool_membership = None;
    }
}

/// The state that a worker thread owns.
struct Worker {
    name: &'static str,
    /// Its index in [`WorkerHealth`](crate::shard::environment::worker_health::WorkerHealth).
    health_index: usize,
    shard: Arc<Shard>,
    stop_flag: Arc<CancelFlag>,
}

impl Worker {
    /// Runs the rounds of `kind` whenever they are due, until the workers are stopped.
    fn run(&self, kind: WorkerKind) {
        let signal = kind.signal(&self.shard);
        loop {
            let seen_notifications = signal.count();
            if self.is_stopped() {
                return;
            }
            let wait_time = self.run_round(kind).wait_time(&self.shard);
            if wait_time != Some(Duration::ZERO) {
                signal.wait(seen_notifications, wait_time);
            }
        }
    }

    fn run_round(&self, kind: WorkerKind) -> NextRun {
        let retry_at_us =
            || self.shard.env.host.clock.monotonic_us() + RETRY_DELAY.as_micros() as u64;
        let next_run = self.run_step(|shard| run_round(shard, kind, &*self.stop_flag));
        next_run.unwrap_or_else(|| NextRun::At(retry_at_us()))
    }

    fn is_stopped(&self) -> bool {
        self.stop_flag.is_cancelled()
    }

    /// Waits, also while other work is due, until the workers are stopped.
    fn sleep_unless_stopped(&self, duration: Duration) {
        let env = &self.shard.env;
        let end_us = env.host.clock.monotonic_us() + duration.as_micros() as u64;
        loop {
            let seen_notifications = env.work_signal.count();
            let remaining_us = end_us.saturating_sub(env.host.clock.monotonic_us());
            if remaining_us == 0 || self.is_stopped() {
                return;
            }
            env.work_signal.wait(seen_notifications, Some(Duration::from_micros(remaining_us)));
        }
    }

    /// Encrypts the files of the database. Returns false if this was interrupted and has to continue.
    fn encrypt_files(&self, completed_key_number: &mut Option<u32>) -> bool {
        let is_complete =
            self.run_step(|shard| match continue_encryption(shard, completed_key_number) {
                // For example, the master key cannot be read. Until then, the files stay as they are. The error is not
                // noted as one of a worker: callers that wait for other work would get it.
                Err(error) if is_resumable_error(&error) => {
                    *completed_key_number = None;
                    Ok(false)
                }
                result => result.inspect_err(|error| handle_failure(shard, "encrypting", error)),
            });
        is_complete.unwrap_or(false)
    }

    /// Runs one step, and shows its state to the callers that wait for workers. Returns `None` if it has failed.
    fn run_step<T>(&self, action: impl FnOnce(&Shard) -> Result<T>) -> Option<T> {
        let env = &self.shard.env;
        env.worker_health.mark_busy(self.health_index, env.host.clock.monotonic_us());
        let result = action(&self.shard);
        env.worker_health.mark_idle(self.health_index);
        if let Err(error) = &result
            && error.code() == Code::StorageFull
        {
            env.worker_health.record_failure(
                self.health_index,
                env.host.clock.monotonic_us(),
                error,
            );
        }
        result.ok()
    }

    /// Disables writes, because the panic may have left the state in memory incomplete.
    fn poison_after_panic(&self) {
        let detail = format!("the worker {} ended by a panic", self.name);
        self.shard.env.poison(&Error::new(Code::Internal, detail));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shard.env.worker_health.mark_stopped(self.health_index);
    }
}

/// Disables writes if the thread of a worker panics. The `drop` of the worker cannot do this: if threads are shared,
/// the caller that closes the database drops it, and a panic of the caller concerns no worker.
struct PanicGuard<'w>(&'w Worker);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.poison_after_panic();
        }
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests;
