//! State of the worker threads (`database/background.rs`), as callers see it. All callers that wait for workers use
//! [`ShardEnv::wait_for_workers`].
//!
//! A caller never waits forever. It gets an error that names the worker if all workers have ended, if a worker keeps
//! failing, or if no worker finishes anything for [`WORKER_STALL_MS_MAX`].

use std::time::Duration;

use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::{BackgroundMode, supervision};
use crate::limits::{WORKER_RETRY_WAIT_MS_MAX, WORKER_STALL_MS_MAX};
use crate::shard::environment::ShardEnv;

/// Interval between two checks of the workers. A worker that retries after a full disk sends no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a caller still waits after all workers have ended, because closing the database does their remaining work.
const SHUTDOWN_GRACE_US: u64 = 1_000_000;
/// A worker repeats a failed step within this time.
const RECENT_FAILURE_US: u64 = 1_000_000;

/// State of all worker threads.
#[derive(Debug, Default)]
pub struct WorkerHealth {
    /// Indexed by the number that `register` returns. Each worker updates its own element, and waiting
    /// callers read all.
    workers: Mutex<Vec<Worker>>,
    /// Number of finished pieces of work. Long work is counted in several pieces.
    progress_count: AtomicU64,
}

/// The state of one worker, guarded by `WorkerHealth::workers`.
#[derive(Debug)]
struct Worker {
    /// The name of its thread, for errors.
    name: &'static str,
    /// True from `register` until `mark_stopped`, also while the worker is idle.
    is_running: bool,
    /// When the worker began its current work, in monotonic microseconds. `None` if it is idle.
    busy_since_us: Option<u64>,
    /// Time and error of its last failure. The worker retries after such a failure.
    last_failure: Option<(u64, Error)>,
}

impl WorkerHealth {
    /// Registers a worker that is about to start. Returns its number.
    pub fn register(&self, name: &'static str) -> usize {
        let mut workers = self.workers.lock();
        workers.push(Worker { name, is_running: true, busy_since_us: None, last_failure: None });
        workers.len() - 1
    }

    /// Records that a worker starts looking for work.
    pub fn mark_busy(&self, worker: usize, now_us: u64) {
        self.workers.lock()[worker].busy_since_us = Some(now_us);
    }

    /// Records that a worker has finished its current work.
    pub fn mark_idle(&self, worker: usize) {
        self.workers.lock()[worker].busy_since_us = None;
    }

    /// Records a failure after which the worker retries.
    pub fn record_failure(&self, worker: usize, now_us: u64, error: &Error) {
        let failure = (now_us, error.duplicate());
        self.workers.lock()[worker].last_failure = Some(failure);
    }

    /// The error of a worker that has met a full disk a moment ago.
    pub fn recent_disk_full_error(&self, now_us: u64) -> Option<Error> {
        let workers = self.workers.lock();
        let mut failures = workers.iter().filter_map(|worker| worker.last_failure.as_ref());
        let found = failures.find(|(failed_at_us, error)| {
            error.code() == Code::StorageFull && now_us < failed_at_us + RECENT_FAILURE_US
        });
        found.map(|(_, error)| error.duplicate())
    }

    /// Records that the thread of a worker has ended.
    pub fn mark_stopped(&self, worker: usize) {
        self.workers.lock()[worker].is_running = false;
    }

    /// Records a finished piece of work, such as a table, a block, or some thousand index entries.
    pub fn record_progress(&self) {
        self.progress_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Checks the workers for a caller that waits for `wait_description`. Nothing was finished since `since_us`.
    fn check_progress(&self, wait_description: &str, since_us: u64, now_us: u64) -> Result<()> {
        let stalled_us = now_us.saturating_sub(since_us);
        if stalled_us < SHUTDOWN_GRACE_US {
            return Ok(());
        }
        let workers = self.workers.lock();
        if !workers.iter().any(|worker| worker.is_running) {
            let detail =
                format!("the database was closed while a call waited for {wait_description}");
            return Err(Error::new(Code::Closed, detail));
        }
        if stalled_us >= WORKER_RETRY_WAIT_MS_MAX * 1000 {
            for Worker { name, last_failure: failure, .. } in workers.iter() {
                let Some((failed_at_us, error)) = failure else { continue };
                if *failed_at_us >= since_us {
                    let detail = format!(
                        "{} (worker {name}, while a call waited for {wait_description})",
                        error.detail()
                    );
                    return Err(error.with_detail(detail));
                }
            }
        }
        if stalled_us < WORKER_STALL_MS_MAX * 1000 {
            return Ok(());
        }
        let states: Vec<String> = workers.iter().map(|worker| worker.describe(now_us)).collect();
        Err(Error::new(
            Code::Timeout,
            format!(
                "no worker finished anything for {} s while a call waited for {wait_description}: {}; check \
                 whether the disk responds",
                stalled_us / 1_000_000,
                states.join(", ")
            ),
        ))
    }
}

impl Worker {
    fn describe(&self, now_us: u64) -> String {
        let name = self.name;
        match self.busy_since_us {
            _ if !self.is_running => format!("{name} has ended"),
            None => format!("{name} is idle"),
            Some(since_us) => {
                format!(
                    "{name} has been busy for {} s",
                    now_us.saturating_sub(since_us) / 1_000_000
                )
            }
        }
    }
}

impl ShardEnv {
    /// Blocks until `poll` returns a value. `poll` is called again after each progress of a worker, and must not wait
    /// for a worker itself. If the database has no worker threads, `run_work_inline` is called to do the background work.
    ///
    /// `wait_description` completes the phrase "a call waited for …" in error messages. Possible errors:
    /// - the error that has disabled all writes;
    /// - `closed`;
    /// - the error of a worker that keeps failing, such as `storage_full`;
    /// - `timeout`.
    pub fn wait_for_workers<T>(
        &self,
        wait_description: &str,
        mut poll: impl FnMut() -> Result<Option<T>>,
        mut run_work_inline: impl FnMut() -> Result<()>,
    ) -> Result<T> {
        let progress_count = || self.worker_health.progress_count.load(Ordering::Relaxed);
        let mut last_progress_count = progress_count();
        let mut last_progress_us = self.host.clock.monotonic_us();
        loop {
            self.check_healthy()?;
            let seen_notification_count = self.progress_signal.count();
            if let Some(value) = poll()? {
                return Ok(value);
            }
            if self.host.background_mode == BackgroundMode::Manual {
                run_work_inline()?;
                continue;
            }
            self.work_signal.notify();
            supervision::release_cpu_permit();
            self.progress_signal.wait(seen_notification_count, Some(POLL_INTERVAL));
            let now_us = self.host.clock.monotonic_us();
            if progress_count() != last_progress_count {
                last_progress_count = progress_count();
                last_progress_us = now_us;
            }
            self.worker_health.check_progress(wait_description, last_progress_us, now_us)?;
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
