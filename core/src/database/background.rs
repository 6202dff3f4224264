//! The threads of an open database: one sealer, which also runs the timers and writes restart
//! points, and table workers for flushing and compaction. They hold a reference to the shard but
//! not to the database, so dropping the last handle still closes the database. No thread wakes up
//! while no work is pending. Databases can also share their threads (`crew.rs`).

mod crew;

use std::sync::Arc;
use std::time::Duration;

use crate::database::encrypt::{continue_encryption, is_interruption};
use crate::error::{Code, Error, Result};
use crate::host::suspension::Resumable;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::thread::JoinHandle;
use crate::host::threads::not_started;
use crate::shard::environment::Durability;
use crate::shard::placement::departed::delete_departed;
use crate::shard::{Shard, archive};

pub(crate) use crew::Crew;
use crew::Membership;

/// Names of the threads.
const SEALER: &str = "blockdb-sealer";
const TABLES: &str = "blockdb-tables";
/// While one syncs a file, the other can work. A database in memory has only one.
const TABLE_WORKERS: usize = 2;
/// Delay before work is repeated that failed because the disk was full.
const RETRY: Duration = Duration::from_millis(500);
/// Delay before an interrupted encryption continues. It lists all files again, and may run the program with the master key.
const ENCRYPTION_RETRY: Duration = Duration::from_secs(10);
/// Interval at which the encryption checks whether the logs have deleted their outdated segments.
const SEGMENTS_LOOK: Duration = Duration::from_secs(1);

/// Interval at which due segments are looked for. A command ends before the first look.
const ARCHIVE_LOOK: Duration = Duration::from_secs(1);
/// Delay before the next look while a segment waits for a flush or for another replica.
const ARCHIVE_WAIT: Duration = Duration::from_millis(250);
/// Delay after a failure.
const ARCHIVE_RETRY: Duration = Duration::from_secs(3);

/// Running threads.
#[derive(Debug, Default)]
pub struct Workers {
    threads: Vec<JoinHandle<()>>,
    /// The threads that this database shares with others, instead of a sealer and table workers of its own.
    shared: Option<Membership>,
    stop: Arc<AtomicBool>,
    shard: Option<Arc<Shard>>,
    /// Starts the threads when it is woken.
    start: Option<Arc<Resumable>>,
    /// Whether the thread that encrypts the files is running.
    is_encrypting: Arc<AtomicBool>,
}

impl Workers {
    /// Starts the threads of a shard, or gives it to the threads of `crew`. Returns `unavailable` if the system refuses to
    /// start one: without it, later calls would wait for work that no thread does.
    pub(crate) fn start(
        shard: &Arc<Shard>,
        durability: Durability,
        crew: Option<&Arc<Crew>>,
    ) -> Result<Workers> {
        let mut workers = Workers { shard: Some(shard.clone()), ..Workers::default() };
        let started = match crew {
            Some(crew) => crew.join(shard, &workers.stop).and_then(|membership| {
                workers.shared = Some(membership);
                workers.start_syncer(durability)
            }),
            None => workers.start_all(durability),
        };
        if started.is_err() {
            workers.stop();
        }
        started.map(|()| workers)
    }

    /// Starts the threads as soon as there is work for them, unless `workers` are stopped before. If a thread cannot be
    /// started, writes are disabled.
    pub fn start_later(workers: &Arc<Mutex<Workers>>, shard: &Arc<Shard>, durability: Durability) {
        // The shard must not keep itself.
        let (later, of) = (Arc::downgrade(workers), Arc::downgrade(shard));
        let start = Resumable::new(move || {
            let (Some(workers), Some(shard)) = (later.upgrade(), of.upgrade()) else { return };
            let mut workers = workers.lock();
            if workers.stop.load(Ordering::Acquire) {
                return;
            }
            workers.shard = Some(shard.clone());
            // After a failure, the other threads are not joined here. They may wait for a lock of this thread.
            if let Err(error) = workers.start_all(durability) {
                shard.env.poison(&error);
            }
        });
        shard.env.work.wake_next(&start);
        workers.lock().start = Some(start);
    }

    fn start_all(&mut self, durability: Durability) -> Result<()> {
        self.start_one(SEALER, |worker| worker.run(seal))?;
        let is_in_memory = self.shard.as_ref().is_some_and(|shard| shard.env.is_in_memory);
        let table_workers = if is_in_memory { 1 } else { TABLE_WORKERS };
        for _ in 0..table_workers {
            self.start_one(TABLES, |worker| worker.run(work_on_tables))?;
        }
        self.start_syncer(durability)
    }

    /// Starts the thread that syncs the log at intervals, if the durability needs it. It is never shared, because a delayed
    /// sync would break the promise of the durability.
    fn start_syncer(&mut self, durability: Durability) -> Result<()> {
        if let Durability::Interval(interval_ms) = durability {
            let interval = Duration::from_millis(interval_ms);
            self.start_one("blockdb-sync", move |worker| syncer(worker, interval))?;
        }
        Ok(())
    }

    /// Starts a thread that encrypts the files of the database, and then ends. Does nothing if it is running.
    pub(super) fn encrypt(&mut self) -> Result<()> {
        if self.is_encrypting.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let is_encrypting = self.is_encrypting.clone();
        let started = self.start_one("blockdb-encrypt", move |worker| {
            let mut done = None;
            while !worker.is_stopped() && !worker.encrypt_files(&mut done) {
                worker.pause(if done.is_some() { SEGMENTS_LOOK } else { ENCRYPTION_RETRY });
            }
            is_encrypting.store(false, Ordering::Release);
        });
        started.inspect_err(|_| self.is_encrypting.store(false, Ordering::Release))
    }

    /// Starts the thread that moves segments to the archive. It is never shared, because it waits for the network.
    pub(super) fn archive(&mut self) -> Result<()> {
        self.start_one("blockdb-archive", archiver)
    }

    fn start_one(
        &mut self,
        name: &'static str,
        body: impl FnOnce(&Worker) + Send + 'static,
    ) -> Result<()> {
        let Some(shard) = &self.shard else { return Ok(()) };
        let number = shard.env.workers.add(name);
        let worker = Worker { name, number, shard: shard.clone(), stop: self.stop.clone() };
        // If the thread cannot start, `body` is dropped, and with it the worker, which records its
        // end.
        let body = Box::new(move || {
            let _noted = NotedPanic(&worker);
            body(&worker);
        });
        let thread = shard.env.host.threads.start(name, body);
        self.threads.push(thread.map_err(|cause| not_started(name, &cause))?);
        Ok(())
    }

    /// Stops and joins the threads. A step that has begun is finished, except for a compaction,
    /// which is aborted.
    pub fn stop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(shard) = self.shard.take() {
            shard.env.work.notify();
            shard.env.progress.notify();
            shard.archiving.wake.notify();
        }
        for thread in self.threads.drain(..) {
            // A worker that panicked has already disabled writes in its `drop`.
            let _ = thread.join();
        }
        // This waits until no shared thread works on the shard.
        self.shared = None;
    }
}

/// The state that a worker thread owns.
struct Worker {
    name: &'static str,
    /// Its index in [`WorkerHealth`](crate::shard::background::workers::WorkerHealth).
    number: usize,
    shard: Arc<Shard>,
    stop: Arc<AtomicBool>,
}

impl Worker {
    /// Calls `round` whenever it is due, until the workers are stopped.
    fn run(&self, round: Round) {
        let env = &self.shard.env;
        while !self.is_stopped() {
            let seen = env.work.seen();
            let next_us = round(self);
            if next_us != Some(AT_ONCE) && !self.is_stopped() {
                let left = |at_us: u64| at_us.saturating_sub(env.host.clock.monotonic_us());
                env.work.wait(seen, next_us.map(|at_us| Duration::from_micros(left(at_us))));
            }
        }
    }

    /// Returns when a step that has failed is repeated.
    fn retry_us(&self) -> u64 {
        self.shard.env.host.clock.monotonic_us() + RETRY.as_micros() as u64
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Waits, also while other work is due, until the workers are stopped.
    fn pause(&self, length: Duration) {
        let env = &self.shard.env;
        let end_us = env.host.clock.monotonic_us() + length.as_micros() as u64;
        loop {
            let seen = env.work.seen();
            let left_us = end_us.saturating_sub(env.host.clock.monotonic_us());
            if left_us == 0 || self.is_stopped() {
                return;
            }
            env.work.wait(seen, Some(Duration::from_micros(left_us)));
        }
    }

    /// Encrypts the files of the database. Returns false if this was interrupted and has to continue.
    fn encrypt_files(&self, done: &mut Option<u32>) -> bool {
        let ended = self.step(|shard| match continue_encryption(shard, done) {
            // For example, the master key cannot be read. Until then, the files stay as they are. The error is not noted as
            // one of a worker: callers that wait for other work would get it.
            Err(error) if is_interruption(&error) => {
                *done = None;
                Ok(false)
            }
            encrypted => encrypted,
        });
        ended.unwrap_or(false)
    }

    /// Runs one step. Returns `None` if the step must be repeated: after a full disk, while the archive is away, or in a
    /// replica while the group cannot be reached. Any other failure disables writes.
    fn step<T>(&self, act: impl FnOnce(&Shard) -> Result<T>) -> Option<T> {
        let env = &self.shard.env;
        env.workers.begin(self.number, env.host.clock.monotonic_us());
        let result = act(&self.shard);
        env.workers.end(self.number);
        result
            .inspect_err(|error| match error.code() {
                Code::StorageFull => {
                    env.workers.failed(self.number, env.host.clock.monotonic_us(), error);
                }
                Code::Closed => {}
                _ if env.archive.has_caused(error) => {}
                Code::NotLeader | Code::Unavailable | Code::Timeout if self.shard.is_replica() => {}
                _ => env.poison(error),
            })
            .ok()
    }
}

impl Worker {
    /// Disables writes, because the panic may have left the state in memory incomplete.
    fn note_panic(&self) {
        let detail = format!("the worker {} ended by a panic", self.name);
        self.shard.env.poison(&Error::new(Code::Internal, detail));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shard.env.workers.ended(self.number);
    }
}

/// Notes a panic of the thread of a worker. The worker itself does not: if threads are shared, the caller that closes the
/// database drops it, and a panic of the caller concerns no worker.
struct NotedPanic<'w>(&'w Worker);

impl Drop for NotedPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.note_panic();
        }
    }
}

/// Does due work. Returns when to call this again, in monotonic microseconds, or [`AT_ONCE`]. `None` if there is nothing to do
/// until the next notification.
type Round = fn(&Worker) -> Option<u64>;

/// There may be more work already.
const AT_ONCE: u64 = 0;

/// A round of a sealer.
fn seal(worker: &Worker) -> Option<u64> {
    worker.step(sealer_step).unwrap_or_else(|| Some(worker.retry_us()))
}

/// A round of a table worker.
fn work_on_tables(worker: &Worker) -> Option<u64> {
    match worker.step(|shard| shard.work_on_tables(&worker.stop)) {
        Some(true) => {
            worker.shard.env.workers.advance();
            Some(AT_ONCE)
        }
        Some(false) => worker.shard.env.archive.rests_until_us(),
        None => Some(worker.retry_us()),
    }
}

/// Runs all due work of the sealer once. Returns the next deadline, if there is one.
fn sealer_step(shard: &Shard) -> Result<Option<u64>> {
    if shard.env.check_healthy().is_err() {
        return Ok(None);
    }
    let seal_us = shard.sealer.seal_due(shard)?;
    shard.write_blocks()?;
    let sign_us = match shard.signing.sign_due(shard) {
        // The last checkpoint is so old that its leaves are archived. The other work must not wait for them.
        Err(error) if shard.env.archive.has_caused(&error) => shard.env.archive.rests_until_us(),
        sign_us => sign_us?,
    };
    let rotate_us = shard.tables.rotate_due(shard)?;
    shard.purges.purge_agreed(shard)?;
    let delete_us = delete_departed(shard)?;
    let remove_us = shard.removals.queue_due(&shard.env);
    let erase_us = shard.erasure.continue_erasure(shard)?;
    shard.sealer.make_due_restart_point(shard)?;
    let render_us = shard.rendering.render_due(shard.context())?;
    let purge_us = shard.purges.purge_due(shard)?;
    let expire_us = shard.sessions.expire_due(&shard.env);
    let due_us = [seal_us, sign_us, rotate_us, remove_us, erase_us, render_us, purge_us, expire_us];
    Ok(due_us.into_iter().chain([delete_us, shard.env.end_rests()]).flatten().min())
}

/// Moves due segments. A failure changes no file, so it does not disable writes. The shard keeps it for health checks.
fn archiver(worker: &Worker) {
    let (shard, mut pause) = (&*worker.shard, ARCHIVE_LOOK);
    let proceed = || match worker.is_stopped() {
        true => Err(Error::new(Code::Closed, "the database is being closed")),
        false => Ok(()),
    };
    loop {
        let seen = shard.archiving.wake.seen();
        if !worker.is_stopped() && !pause.is_zero() {
            shard.archiving.wake.wait(seen, Some(pause));
        }
        if worker.is_stopped() {
            return;
        }
        pause = match shard.archive_round(&proceed) {
            Ok(archive::Round::Moved) => Duration::ZERO,
            Ok(archive::Round::Waiting) => ARCHIVE_WAIT,
            Ok(archive::Round::Idle) => ARCHIVE_LOOK,
            Err(_) => ARCHIVE_RETRY,
        };
    }
}

/// For durability `interval`: syncs the log at most `interval` after a write, and sleeps while
/// there are no writes.
fn syncer(worker: &Worker, interval: Duration) {
    let shard = &*worker.shard;
    let clock = &shard.env.host.clock;
    while !worker.is_stopped() {
        let seen = shard.env.work.seen();
        if !shard.env.unsynced.load(Ordering::Acquire) {
            shard.env.work.wait(seen, None);
            continue;
        }
        let deadline_us = clock.monotonic_us() + interval.as_micros() as u64;
        while !worker.is_stopped() {
            let seen = shard.env.work.seen();
            let left_us = deadline_us.saturating_sub(clock.monotonic_us());
            if left_us == 0 {
                break;
            }
            shard.env.work.wait(seen, Some(Duration::from_micros(left_us)));
        }
        if shard.env.check_healthy().is_err() {
            return;
        }
        shard.env.unsynced.store(false, Ordering::Release);
        worker.step(|shard| shard.sealer.sync_log_now(shard.context()));
    }
}

#[cfg(all(test, not(explored)))]
mod tests;
