//! The scheduled backups of a program that has opened a folder itself. A program has no alerts. So opening fails if the
//! destination is refused, and closing fails if the backup lacks writes.

use std::sync::{Arc, mpsc};

use blockdb::unstable::Database;
use blockdb::unstable::backups::{BackupSchedule, BackupStarter, RunningBackups};
use blockdb::unstable::system::check_runtime_fds_not_closed;
use blockdb::{Code, Error, Options, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::following::{WAIT_MAX, follow_log};
use super::{BackupScheduler, POLL_INTERVAL};
use crate::config::BackupSettings;
use crate::tasks::{Task, spawn_on};

/// Lets a database that is opened with `options` keep a backup in `place`, as a server does: in a folder, or in
/// `s3://bucket/prefix`. Each write is there within seconds. `take_over` is the setting `backup.take_over`, and is usually empty.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let place = dir.path().join("backup").display().to_string();
/// let options = blockdb_server::with_backup(blockdb::Options::new(), &place, "")?;
/// let db = options.open(dir.path().join("data"))?;
/// db.collection("default").insert(blockdb::doc! { "hello": "world" })?;
/// db.close()?;
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn with_backup(options: Options, place: &str, take_over: &str) -> Result<Options> {
    let place = match std::path::absolute(place) {
        _ if place.contains("://") => place.to_owned(),
        Ok(path) if !place.starts_with("s3:") => path.to_string_lossy().into_owned(),
        _ => {
            return Err(Error::invalid(format!(
                "invalid backup {place:?}; name a folder, or s3://bucket/prefix as text"
            )));
        }
    };
    let settings =
        BackupSettings { place, take_over: take_over.to_owned(), ..BackupSettings::default() };
    super::check(&settings)?;
    Ok(options.backed_up_by(Arc::new(Starter(settings))))
}

#[derive(Debug)]
struct Starter(BackupSettings);

#[derive(Debug)]
struct ProgramBackups {
    runtime: Runtime,
    backups: Arc<BackupScheduler>,
    database: Arc<Database>,
    /// Makes the runs that are due, until `keeps_running` is dropped.
    rounds: Task<()>,
    keeps_running: oneshot::Sender<()>,
}

impl BackupStarter for Starter {
    fn start(&self, database: Arc<Database>) -> Result<Box<dyn RunningBackups>> {
        let build_runtime = || {
            Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("blockdb-backup")
                .enable_all()
                .build()
        };
        let runtime = check_runtime_fds_not_closed().and_then(|()| build_runtime());
        let runtime = runtime.map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot start the backups: {error}"))
        })?;
        let backups = Arc::new(BackupScheduler::default());
        backups.configure(&self.0, database.wall_us());
        database.backups().set_schedule(&(backups.clone() as Arc<dyn BackupSchedule>));

        let (first_round, first_round_end) = mpsc::channel::<()>();
        let (keeps_running, mut end) = oneshot::channel();
        let (task_backups, task_database) = (backups.clone(), database.clone());
        let rounds = spawn_on(runtime.handle(), async move {
            task_backups.run_round(&task_database, 0).await;
            drop(first_round);
            while tokio::select! { () = sleep(POLL_INTERVAL) => true, _ = &mut end => false } {
                task_backups.run_round(&task_database, 0).await;
            }
        });
        spawn_on(runtime.handle(), follow_log(backups.clone(), database.clone()));
        // Nothing is sent. A destination that is slow or away must not keep the program from starting.
        let _ = first_round_end.recv_timeout(WAIT_MAX);
        let refusal = backups.lock_state().lasting_failure();
        if let Some(error) = refusal {
            runtime.shutdown_background();
            return Err(error);
        }
        Ok(Box::new(ProgramBackups { runtime, backups, database, rounds, keeps_running }))
    }
}

impl RunningBackups for ProgramBackups {
    fn finish(self: Box<Self>) -> Result<()> {
        let ProgramBackups { runtime, backups, database, rounds, keeps_running } = *self;
        drop(keeps_running);
        let asked_at = Instant::now();
        let (sender, receiver) = mpsc::channel();
        spawn_on(runtime.handle(), async move {
            // A short program would otherwise never complete a run. It does not wait for a destination that is away.
            let has_responded = timeout(WAIT_MAX, backups.sign_and_follow(&database)).await.is_ok();
            if has_responded
                && !backups.lock_state().following.has_failed_since(asked_at)
                && rounds.await.is_ok()
            {
                backups.follow_once(&database).await;
                backups.run_if_due(&database, 0).await;
            }
            let state = backups.lock_state();
            sender.send(
                state
                    .following
                    .cause_if_behind(asked_at)
                    .map(|cause| state.failure.clone().unwrap_or(cause)),
            )
        });
        // This thread may belong to another runtime, so it cannot wait for a future.
        let cause = receiver.recv().unwrap_or_else(|_| Some("its task has failed".to_owned()));
        runtime.shutdown_background();
        cause.map_or(Ok(()), |cause| {
            let detail = format!("the database is closed and has all writes, but its backup lacks some until it is opened again: {cause}");
            Err(Error::new(Code::Unavailable, detail))
        })
    }
}
