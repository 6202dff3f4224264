//! Scheduled backups, and their state for the alert and the metrics.
//!
//! ```text
//!   each second ─▶ following: append the new writes ──┐ asks for a run when the tail is long
//!   the schedule, a client ───────────────────────────┴─▶ plan: a run ─▶ status ─▶ alert, metrics, health
//! ```
//!
//! Each node of a cluster reads the destination when a backup is due, and makes the backup if it is missing. The
//! followers have different delays, and the leader has the longest one. So one node makes the backup, and another one
//! takes over if it does not. Between backups, `scrubbing.rs` verifies them. `ownership.rs` decides whether this
//! database may use the destination.

mod acquisition;
mod completion;
pub(crate) mod destination;
mod following;
pub(crate) mod in_program;
pub(crate) mod ownership;
mod plan;
pub(crate) mod recovery_key;
pub(crate) mod recovery_needs;
mod schedule;
mod scrubbing;
pub(crate) mod server_files;
pub(crate) mod state_file;
mod status;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb::unstable::Database;
use blockdb::unstable::backups::BackupSchedule;
use blockdb::{BackupDelivery, BackupReport, Code, Error, Result, ScheduledBackups, Timestamp};
use blockdb_proto::cluster::StatusResponse;
use blockdb_storage::runtime::run_blocking;
use serde::Serialize;
use tokio::sync::{Mutex as TurnMutex, Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::config::BackupSettings;
use crate::config::paths::{LOCAL_BACKUPS_WARNING, is_on_same_device};
use crate::context::ServerContext;
use crate::tasks::spawn_blocking;
use completion::complete_backup;
use following::TailFollower;
pub use following::follow_log;
use plan::{BackupPlan, RunKind};
use recovery_needs::RecoveryNeeds;
use scrubbing::BackupScrubState;
pub use status::BackupStatus;
use status::partial_warning;

/// How often the schedule is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client waits for the run of another node.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(10);

const PER_NODE_WARNING: &str = "Until then, each node has its own backup: the named path is that of the leader, and `blockdb backup --now` \
                           renews only the backup of the node that gets the call";

/// The backups of a running server.
#[derive(Debug, Default)]
pub struct BackupScheduler {
    /// `None` without valid settings for backups. `configure` replaces it under the lock of
    /// `state`. A running backup compares the pointer to detect this.
    plan: ArcSwapOption<BackupPlan>,
    /// Held while a backup is made or read.
    run_lock: TurnMutex<()>,
    /// Held while new writes are appended to the backup.
    follower: TurnMutex<Option<TailFollower>>,
    /// Asks for the next of these steps at once.
    step_request: Notify,
    /// Changes after each step.
    progress: watch::Sender<()>,
    /// It is locked after these two locks, and never across an `await`. So health checks can read it during
    /// a backup.
    state: Mutex<BackupStatus>,
    /// Set at shutdown. It cancels the running backup.
    is_stopping: watch::Sender<bool>,
    /// Asks the process to reload its configuration file. Empty if no process does this.
    reload_requests: OnceLock<mpsc::UnboundedSender<oneshot::Sender<()>>>,
}

/// The state for `/health/ready`.
#[derive(Debug, Serialize)]
pub struct BackupSummary {
    last: Option<String>,
    due: String,
    is_running: bool,
    failure: Option<String>,
}

/// Refuses settings with which no backup can be made.
pub fn check(settings: &BackupSettings) -> Result<()> {
    BackupPlan::new(settings).map(drop)
}

impl BackupScheduler {
    fn lock_state(&self) -> MutexGuard<'_, BackupStatus> {
        // Each change is complete, so a panic elsewhere leaves a valid state.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the settings, if they have changed.
    pub fn configure(&self, settings: &BackupSettings, now_us: i64) {
        let mut state = self.lock_state();
        if state.settings_applied_us > 0 && state.settings == *settings {
            return;
        }
        let plan = match BackupPlan::new(settings) {
            Ok(plan) => plan,
            Err(error) => {
                tracing::error!(%error, "no backups are made");
                None
            }
        };
        let settings = settings.clone();
        let success_count = state.success_count;
        let failure_count = state.failure_count;
        let settings_applied_us = now_us.max(1);
        let due_us = now_us;
        *state = BackupStatus {
            settings,
            settings_applied_us,
            due_us,
            success_count,
            failure_count,
            ..BackupStatus::default()
        };
        self.plan.store(plan.map(Arc::new));
    }

    /// Returns the requests of [`BackupScheduler::wait_for_config_reload`]. The caller applies a changed configuration file, and then
    /// drops the request. Only the first caller gets any.
    pub fn take_reload_requests(&self) -> mpsc::UnboundedReceiver<oneshot::Sender<()>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.reload_requests.get_or_init(|| sender);
        receiver
    }

    /// Waits until the changes that were made to the configuration file before this call are in force.
    pub async fn wait_for_config_reload(&self) {
        let (request, request_dropped) = oneshot::channel();
        if self.reload_requests.get().is_some_and(|requests| requests.send(request).is_ok()) {
            // The process responds by dropping the request.
            let _ = request_dropped.await;
        }
    }

    /// The state, if backups are configured.
    pub fn state(&self) -> Option<BackupStatus> {
        self.plan.load().is_some().then(|| self.lock_state().clone())
    }

    /// The state for operators, if backups are configured.
    pub fn summary(&self) -> Option<BackupSummary> {
        let text = |time_us| Timestamp::from_micros(time_us).to_string();
        self.state().map(|state| BackupSummary {
            last: state.last_backup_us.map(text),
            due: text(state.due_us),
            is_running: state.is_running,
            failure: state.failure_or_partial_warning(),
        })
    }

    /// Whether scheduled backups are in the folder `dir`.
    pub fn writes_to(&self, dir: &Path) -> bool {
        self.plan.load_full().is_some_and(|plan| plan.writes_to(dir))
    }

    /// The destination of the backups; `unsupported` if none is configured.
    pub fn destination(&self) -> Result<String> {
        self.plan()?;
        Ok(self.lock_state().destination().to_owned())
    }

    /// Waits a moment if this is a node without a destination. One that has just joined inherits it within a few seconds.
    pub async fn await_inherited_plan(&self, database: &Database) {
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        const POLLS_MAX: u32 = 30;
        let is_node = database.restart_point_member_state().is_some();
        for _ in 0..POLLS_MAX {
            if !is_node || self.plan.load().is_some() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn plan(&self) -> Result<Arc<BackupPlan>> {
        let not_configured_error = || {
            Error::new(Code::Unsupported, "the server has no setting `backup.place`; name a folder")
        };
        self.plan.load_full().ok_or_else(not_configured_error)
    }

    /// Must be called after a backup into the folder `dir` outside of the schedule, so that it has the keys and settings too.
    pub fn describe_server_in(&self, database: &Database, dir: &Path) -> Result<()> {
        RecoveryNeeds::record_in_folder(database, dir)
    }

    /// Ends a backup that is being made.
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Makes a backup now. Waits for one that is being made. A partial backup is stored, and then reported as
    /// `precondition_failed`, so that no caller takes it for a complete one.
    pub async fn back_up_now(&self, database: &Arc<Database>) -> Result<BackupReport> {
        let _turn = self.run_lock.lock().await;
        let plan = self.plan()?;
        let plan = self
            .acquire_destination(&plan, database)
            .await
            .inspect_err(|error| self.record_failure(&plan, error, database.wall_us()))?;
        let give_up_at = Instant::now() + CLAIM_WAIT_MAX;
        let report = loop {
            match self.run_locked(&plan, database, true).await {
                Err(error) if error.code() == Code::Locked && Instant::now() < give_up_at => {
                    sleep(POLL_INTERVAL).await
                }
                result => break result?,
            }
        };
        let Some(partial_message) = partial_warning(&plan.skipped_groups) else {
            return Ok(report);
        };
        let detail = format!("{} records were stored, but {partial_message}", report.records);
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    fn record_failure(&self, plan: &Arc<BackupPlan>, error: &Error, now_us: i64) {
        if let Some(mut state) = self.lock_if_current(plan) {
            state.record_failure(error, now_us);
        }
    }

    /// Notes that another node has a backup of this time. It may have its own folder, so this is only a hint.
    pub fn note_backup_of_peer(&self, time_us: i64) {
        let mut state = self.lock_state();
        if Some(time_us) > state.peer_backup_us.max(state.last_backup_us) {
            state.peer_backup_us = Some(time_us);
            state.must_reread_destination = true;
            state.following.forget_backup();
        }
    }

    async fn run_locked(
        &self,
        plan: &Arc<BackupPlan>,
        database: &Arc<Database>,
        keeps_state: bool,
    ) -> Result<BackupReport> {
        let clock = &database.host().clock;
        let (began_us, began) = (clock.wall_us(), Instant::now());
        let may_follow = database.backups().may_follow();
        self.lock_state().is_running = true;
        let mut is_stopping = self.is_stopping.subscribe();
        let stopping = async {
            // This fails only if the sender was dropped. Then the server has ended.
            let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
        };
        let mut scrub_state = self.lock_state().scrub_state.clone();
        let work = async {
            scrub_state.inspect_destination(plan, database).await?;
            self.warn_if_local(database).await;
            let (destination, task_database) = (plan.destination.clone(), database.clone());
            run_blocking(move || {
                let options = destination.store_options();
                RecoveryNeeds::add_new_keys(&task_database, &destination.to_string(), &options)
            })
            .await?;
            let continues_backup =
                scrub_state.had_backups() && self.lock_state().last_backup_us.is_some();
            let (report, newest) =
                plan.run(database, RunKind { continues_backup, keeps_state }).await?;
            let (plan, database, time_us) = (plan.clone(), database.clone(), newest.time_us);
            run_blocking(move || complete_backup(&plan, &database, time_us)).await?;
            Ok((report, newest))
        };
        let result = tokio::select! {
            result = work => result,
            () = stopping => Err(Error::new(Code::Unavailable, "the server is stopping")),
        };
        if let Some(warning) = result.as_ref().ok().and_then(|(report, _)| report.warning()) {
            tracing::warn!("{warning}");
        }
        // In a cluster, the node that has stored the last kept state verifies the backup.
        let own_backup = result.as_ref().ok().filter(|_| keeps_state || !database.is_replica());
        scrub_state
            .record_attempt(plan, database, own_backup.map(|(_, newest)| newest.time_us))
            .await;
        if let Some(mut state) = self.lock_if_current(plan) {
            state.scrub_state = scrub_state;
            state.is_running = false;
            state.following.forget_backup();
            match &result {
                Ok((_, newest)) => {
                    state.following.record_covered(began);
                    state.following.is_run_useless = may_follow && !newest.has_tail;
                    state.record_success(
                        plan,
                        newest.clone(),
                        keeps_state.then_some(began_us),
                        clock.wall_us(),
                    );
                }
                Err(error) => state.record_failure(error, clock.wall_us()),
            }
        }
        self.step_request.notify_one();
        result.map(|(report, _)| report)
    }

    /// Locks the state. Returns `None` if new settings have replaced `plan`, because the state then describes another
    /// destination.
    fn lock_if_current(&self, plan: &Arc<BackupPlan>) -> Option<MutexGuard<'_, BackupStatus>> {
        let state = self.lock_state();
        self.plan.load_full().is_some_and(|current| Arc::ptr_eq(&current, plan)).then_some(state)
    }

    /// Stores the scrub results for the destination of `plan`, unless the settings have changed meanwhile.
    fn set_scrub_state(&self, plan: &Arc<BackupPlan>, scrub_state: BackupScrubState) {
        if let Some(mut state) = self.lock_if_current(plan) {
            state.scrub_state = scrub_state;
        }
    }

    /// Inspects the destination and reads a slice of its backup, if this is due.
    async fn scrub_if_due(&self, database: &Arc<Database>) {
        let Some(plan) = self.plan.load_full() else { return };
        let Ok(_turn) = self.run_lock.try_lock() else { return };
        if !self.lock_state().scrub_state.is_due(database) {
            return;
        }
        // This also raises the alert between two backups, if another copy has taken the destination.
        let plan = match self.acquire_destination(&plan, database).await {
            Ok(plan) => plan,
            Err(error) if error.code() == Code::PreconditionFailed => {
                return self.lock_state().scrub_state.postpone(database);
            }
            // The step meets the same fault, and counts it.
            Err(_) => plan,
        };
        let BackupStatus { mut scrub_state, last_backup_us, .. } = self.lock_state().clone();
        scrub_state.run_step(&plan, database, last_backup_us).await;
        self.set_scrub_state(&plan, scrub_state);
    }

    /// Warns when the destination is first found on the disk of the database, for example after a mount was lost. A
    /// mounted folder can hang, so the start does not wait for this.
    async fn warn_if_local(&self, database: &Database) {
        let Some(BackupStatus { settings, .. }) = self.state() else { return };
        let place = settings.place.clone();
        let dir = database.dir().to_owned();
        let is_local = spawn_blocking(move || is_on_same_device(&place, &dir)).await.ok();
        let mut state = self.lock_state();
        if is_local == Some(true) && state.is_on_database_disk != is_local {
            tracing::warn!(place = %settings.place, "{LOCAL_BACKUPS_WARNING}");
        }
        state.is_cluster_node = database.is_replica();
        state.is_on_database_disk = is_local.filter(|_| state.settings == settings);
    }

    /// Does the checks and the run that are due.
    async fn run_round(&self, database: &Arc<Database>, rank: i64) {
        if self.lock_state().is_on_database_disk.is_none() {
            self.warn_if_local(database).await;
        }
        self.scrub_if_due(database).await;
        self.run_if_due(database, rank).await;
    }

    /// Makes a backup if it is due for this node. `rank` is the number of nodes that try before this one.
    async fn run_if_due(&self, database: &Arc<Database>, rank: i64) {
        let Some(plan) = self.plan.load_full() else { return };
        let Ok(_turn) = self.run_lock.try_lock() else { return };
        let now_us = database.wall_us();
        let must_reread_destination = {
            let mut state = self.lock_state();
            // The clock may have been far ahead.
            state.due_us = state.due_us.min(plan.schedule.next_us(now_us));
            std::mem::take(&mut state.must_reread_destination)
        };
        if !must_reread_destination && !self.lock_state().is_due(now_us, rank) {
            return;
        }
        let plan = match self.acquire_destination(&plan, database).await {
            Ok(plan) => plan,
            Err(error) => {
                tracing::warn!(%error, "the destination of the backups cannot be used");
                return self.record_failure(&plan, &error, now_us);
            }
        };
        let now_us = database.wall_us();
        // Another node may have made it meanwhile.
        match plan.newest_backup(database).await {
            Ok(newest) => {
                if newest.is_some() {
                    let mut scrub_state = self.lock_state().scrub_state.clone();
                    scrub_state.record_has_backups(&plan, database).await;
                    self.set_scrub_state(&plan, scrub_state);
                }
                let Some(mut state) = self.lock_if_current(&plan) else { return };
                state.record_newest_backup(&plan, newest, now_us);
                self.step_request.notify_one();
            }
            Err(error) => {
                tracing::warn!(%error, "the destination of the backups cannot be read");
                return self.record_failure(&plan, &error, now_us);
            }
        }
        if !self.lock_state().is_due(now_us, rank) {
            return;
        }
        let keeps_state = self.lock_state().should_keep_state(now_us);
        match self.run_locked(&plan, database, keeps_state).await {
            Ok(BackupReport { blocks, bytes, .. }) => match partial_warning(&plan.skipped_groups) {
                _ if !keeps_state => {
                    tracing::debug!(blocks, bytes, "the increments of the backup were merged")
                }
                None => tracing::info!(blocks, bytes, "a backup was made"),
                Some(partial) => tracing::warn!(blocks, bytes, "{partial}"),
            },
            Err(error) => tracing::warn!(%error, "a backup failed"),
        }
    }
}

/// Provides the summary for the statistics of the database, which the clients in all languages read.
impl BackupSchedule for BackupScheduler {
    fn status(&self) -> Option<ScheduledBackups> {
        let BackupSummary { last, due, is_running, failure } = self.summary()?;
        let destination = Some(self.lock_state().destination().to_owned());
        let BackupStatus { is_on_database_disk: is_local, is_cluster_node, .. } =
            *self.lock_state();
        let warning = (is_local == Some(true)).then(|| match is_cluster_node {
            true => format!("{LOCAL_BACKUPS_WARNING}. {PER_NODE_WARNING}"),
            false => LOCAL_BACKUPS_WARNING.to_owned(),
        });
        let following = self.lock_state().following.clone();
        Some(ScheduledBackups {
            last_at: last,
            next_at: due,
            is_running,
            failure,
            place: destination,
            warning,
            lag_ms: following.lag().map(|lag| lag.as_millis() as u64),
            lag_cause: following.cause().map(str::to_owned),
        })
    }

    fn wait_for_delivery(&self) -> Option<BackupDelivery> {
        self.wait_until_covered()
    }
}

/// The position of this node in the order in which nodes try: first the followers by their number, then the leader.
fn node_rank(status: &StatusResponse) -> i64 {
    let is_before =
        |node: u64| (node == status.leader, node) < (status.node == status.leader, status.node);
    status.nodes.iter().filter(|node| is_before(node.node)).count() as i64
}

/// Makes backups by the schedule, until the future is dropped.
pub async fn run_schedule(server: Arc<ServerContext>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let database = server.database();
        let rank = server.cluster.as_ref().map_or(0, |cluster| node_rank(&cluster.status()));
        server.app.backups.run_round(database, rank).await;
    }
}

#[cfg(test)]
mod tests;
