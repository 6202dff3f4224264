//! The table of all background jobs, and the loop that runs them. The threads of a database (`database/background.rs`)
//! and simulations ([`Shard::run_background`]) both use it.
//!
//! A job is a function that does one step, and returns when it is due again. A *round* runs the jobs of one kind of
//! thread in the order of the table. It ends after the first job that returns [`NextRun::Immediately`], so earlier jobs have
//! priority.
//!
//! Writers wait for the sealer and for the table workers. So these threads never wait for the archive: they leave such
//! steps to the archive worker (`job_scope.rs`).

use std::time::Duration;

use super::job_scope::JobScope;
use super::wal_sync;
use crate::error::{Code, Error, Result};
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::background::move_cleanup::delete_moved_collections;
use crate::shard::environment::EventCount;
use crate::shard::{Shard, derived_files};

use self::WorkerKind::{ArchiveDependentJobs, Archiver, Sealer, Syncer, TableWorker};

/// Delay before a round is repeated after a failure.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);

#[rustfmt::skip]
const JOBS: &[Job] = &[
    job("refilling the disk reserve", Sealer, |s, _, _| s.env.free_space.refill_if_due(&s.env).map(NextRun::from)),
    job("sealing", Sealer, |s, _, _| s.sealer.seal_due_records(s).map(NextRun::from)),
    job("writing blocks", Sealer, |s, _, _| s.write_sealed_blocks().map(|_| NextRun::Idle)),
    job("signing", Sealer, |s, scope, _| s.signer.sign_if_due(s, scope).map(NextRun::from)).with_archive_reads(),
    job("freezing memtables", Sealer, |s, _, _| s.table_workers.rotate_due_memtables(s).map(NextRun::from)),
    job("purging", Sealer, |s, scope, _| s.purger.run_queued_purges(s, scope).map(|()| NextRun::Idle)).with_archive_reads(),
    job("deleting moved collections", Sealer, |s, scope, _| delete_moved_collections(s, scope).map(NextRun::from)).with_archive_reads(),
    job("queueing removals", Sealer, |s, _, _| Ok(s.removal_queue.queue_due_removals(&s.env).into())),
    job("erasing in the log", Sealer, |s, _, _| s.log_cleaner.continue_erasure(s).map(NextRun::from)),
    job("making a restart point", Sealer, |s, _, _| s.sealer.make_due_restart_point(s).map(|()| NextRun::Idle)),
    job("writing TOML files", Sealer, |s, _, _| s.toml_renderer.render_if_due(s.context()).map(NextRun::from)),
    job("expiring records", Sealer, |s, scope, _| s.purger.purge_and_expire_if_due(s, scope).map(NextRun::from)).with_archive_reads(),
    job("ending idle transactions", Sealer, |s, _, _| Ok(s.open_transactions.expire_timed_out(&s.env).into())),
    job("ending rests", Sealer, |s, _, _| Ok(s.env.resume_paced_queues().into())),

    job("replacing damaged files", TableWorker, |s, scope, cancel| s.repair_queue.run_next_repair(s, scope, cancel).map(NextRun::from)).with_archive_reads(),
    job("syncing a ledger", TableWorker, |s, _, _| s.sealer.sync_ledger_early(s.context()).map(NextRun::from)),
    job("flushing", TableWorker, |s, _, _| s.table_workers.flush_oldest_memtables(s).map(NextRun::from)),
    job("building an index", TableWorker, |s, scope, cancel| s.table_workers.run_index_build_step(s, scope, cancel).map(NextRun::from)).with_archive_reads(),
    job("deleting an index", TableWorker, |s, _, _| s.table_workers.delete_dropped_index(s).map(NextRun::from)),
    job("removing documents", TableWorker, |s, scope, cancel| s.removal_queue.run_next_removal(s, scope, cancel).map(NextRun::from)).with_archive_reads(),
    job("compacting", TableWorker, |s, _, cancel| s.table_workers.run_one_compaction(s, cancel).map(NextRun::from)),
    job("making optional files", TableWorker, |s, scope, cancel| Ok(derived_files::run_optional_build_step(s, scope, cancel).into())).with_archive_reads(),

    job("syncing the log", Syncer, |s, _, _| s.jobs.syncer.sync_if_due(s)),
    job("archiving", Archiver, |s, _, cancel| Ok(s.archiver.run_round_if_due(s, cancel))),
];

/// The kinds of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerKind {
    /// Writes blocks and restart points, and runs the timers.
    Sealer,
    /// Flushes, compacts and makes derived files. There can be several.
    TableWorker,
    /// Syncs the log in the durability mode `interval`.
    Syncer,
    /// Runs the steps of the sealer and of the table workers that can wait for the archive.
    ArchiveDependentJobs,
    /// Moves segments to the archive and back.
    Archiver,
}

impl WorkerKind {
    /// Its name in the operating system and in errors.
    pub const fn name(self) -> &'static str {
        match self {
            Sealer => "blockdb-sealer",
            TableWorker => "blockdb-tables",
            Syncer => "blockdb-sync",
            ArchiveDependentJobs => "blockdb-fetch",
            Archiver => "blockdb-archive",
        }
    }

    /// The signal that starts a round before its time.
    pub fn signal(self, shard: &Shard) -> &EventCount {
        if self == Archiver { &shard.archiver.wake_signal } else { &shard.env.work_signal }
    }
}

/// When a job, or a round, is due again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NextRun {
    /// It has done a step, and there may be more work.
    Immediately,
    /// At this time, in monotonic microseconds, or after a notification.
    At(u64),
    /// After a notification.
    Idle,
}

impl NextRun {
    /// How long to wait for a notification. `None` means without a limit.
    pub fn wait_time(self, shard: &Shard) -> Option<Duration> {
        let remaining_us = |at_us: u64| at_us.saturating_sub(shard.env.host.clock.monotonic_us());
        match self {
            NextRun::Immediately => Some(Duration::ZERO),
            NextRun::At(at_us) => Some(Duration::from_micros(remaining_us(at_us))),
            NextRun::Idle => None,
        }
    }
}

impl From<Option<u64>> for NextRun {
    fn from(at_us: Option<u64>) -> NextRun {
        at_us.map_or(NextRun::Idle, NextRun::At)
    }
}

impl From<bool> for NextRun {
    fn from(has_worked: bool) -> NextRun {
        if has_worked { NextRun::Immediately } else { NextRun::Idle }
    }
}

/// One step of a job. [`handle_failure`] is the rule for its errors. A job whose failure must not disable writes keeps
/// the error for health checks, and does not return it.
type JobStepFn = fn(&Shard, JobScope, &dyn Cancellation) -> Result<NextRun>;

struct Job {
    /// Completes the words "while …" in errors.
    name: &'static str,
    worker_kind: WorkerKind,
    /// Whether a step can wait for the archive. Then the job does only the steps of its [`JobScope`].
    reads_archive: bool,
    step: JobStepFn,
}

const fn job(name: &'static str, worker_kind: WorkerKind, step: JobStepFn) -> Job {
    Job { name, worker_kind, reads_archive: false, step }
}

impl Job {
    const fn with_archive_reads(self) -> Job {
        Job { reads_archive: true, ..self }
    }
}

/// The state of the jobs that have no other owner.
#[derive(Debug, Default)]
pub(crate) struct JobsState {
    /// Whether the archiver and the archive worker run.
    uses_archive: AtomicBool,
    /// Decides when the log is synced in the durability mode `interval`.
    syncer: wal_sync::WalSyncTimer,
}

impl JobsState {
    /// Adds the archiver and the archive worker. Call this before any job runs.
    pub fn enable_archive_jobs(&self, shard: &Shard) {
        shard.archiver.start(shard);
        self.uses_archive.store(true, Ordering::Release);
    }

    /// Whether [`JobsState::enable_archive_jobs`] was called.
    pub fn uses_archive(&self) -> bool {
        self.uses_archive.load(Ordering::Acquire)
    }
}

/// Runs one round of `worker_kind`. After an error, the round is due again in [`RETRY_DELAY`].
pub fn run_round(
    shard: &Shard,
    worker_kind: WorkerKind,
    cancel: &dyn Cancellation,
) -> Result<NextRun> {
    let env = &shard.env;
    let scope = match (shard.jobs.uses_archive(), worker_kind) {
        (false, ArchiveDependentJobs | Archiver) => return Ok(NextRun::Idle),
        (false, _) => JobScope::All,
        (true, ArchiveDependentJobs) => JobScope::NeedsArchive,
        (true, _) => JobScope::WithoutArchive,
    };
    let runs_here = |job: &&Job| {
        job.worker_kind == worker_kind || job.reads_archive && worker_kind == ArchiveDependentJobs
    };
    let mut next_run = NextRun::Idle;
    let mut disk_full_error = None;
    for job in JOBS.iter().filter(runs_here) {
        // While writes are disabled, readers still need the table workers to replace damaged files.
        if job.worker_kind != TableWorker && env.check_healthy().is_err() {
            continue;
        }
        match (job.step)(shard, scope, cancel) {
            Ok(NextRun::Immediately) => {
                env.worker_health.record_progress();
                return Ok(NextRun::Immediately);
            }
            Ok(job_next_run) => next_run = next_run.min(job_next_run),
            // The other jobs must not wait until the archive is back.
            Err(error) if env.archive.is_likely_cause_of(&error) => {}
            // A later job may free space, or remove erased documents.
            Err(error) if error.code() == Code::StorageFull => {
                disk_full_error.get_or_insert(error);
            }
            Err(error) => {
                handle_failure(shard, job.name, &error);
                return Err(error);
            }
        }
    }
    disk_full_error.map_or(Ok(next_run.min(env.archive.backoff_deadline_us().into())), Err)
}

/// Handles an error of background work. A step is retried after a full disk, while the archive is unreachable, and in
/// a replica while its group is unreachable. Any other failure disables writes, because it leaves the state of a file
/// unknown.
pub fn handle_failure(shard: &Shard, job: &str, error: &Error) {
    match error.code() {
        Code::StorageFull | Code::Closed => {}
        _ if shard.env.archive.is_likely_cause_of(error) => {}
        Code::NotLeader | Code::Unavailable | Code::Timeout if shard.is_replica() => {}
        _ => shard.env.poison(&error.duplicate().note(format!("while {job}"))),
    }
}

impl Shard {
    /// Runs all jobs on the caller's thread, until none is due. Returns the first error.
    pub fn run_background(&self) -> Result<()> {
        let cancel = CancelFlag::default();
        let mut has_worked = !self.env.read_only;
        while std::mem::take(&mut has_worked) {
            for worker_kind in [Sealer, Syncer, TableWorker, ArchiveDependentJobs, Archiver] {
                while run_round(self, worker_kind, &cancel)?.wait_time(self) == Some(Duration::ZERO)
                {
                    has_worked = true;
                }
            }
        }
        self.env.check_healthy()
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests;
