//! Scheduled backups, and their state for the alert and the metrics.
//!
//! ```text
//!   schedule ──┐
//!              ├─▶ plan: backup into a folder ─▶ bucket: store its files ─▶ state ─▶ alert, metrics, health
//!   a client ──┘
//! ```
//!
//! Each node of a cluster reads the destination when a backup is due, and makes the backup if it is missing. The
//! followers have different delays, and the leader has the longest one. So one node makes the backup, and another one
//! takes over if it does not. Between backups, `scrubbing.rs` verifies them.

mod destination;
mod plan;
mod schedule;
mod scrubbing;
mod state_file;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb::hosting::Database;
use blockdb::hosting::backups::{BackupSchedule, format_group_names};
use blockdb::hosting::system::Backoff;
use blockdb::{BackupReport, Code, Error, Result, ScheduledBackups, Timestamp};
use blockdb_proto::cluster::StatusResponse;
use serde::Serialize;
use tokio::sync::{Mutex as TurnMutex, mpsc, oneshot, watch};
use tokio::time::sleep;

use crate::config::BackupSettings;
use crate::config::paths::{LOCAL_BACKUPS_WARNING, is_on_same_device};
use crate::context::ServerContext;
use crate::tasks::spawn_blocking;
use plan::{BackupPlan, LocalCopyCache};
use scrubbing::BackupScrubState;

/// How often the schedule is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// How much longer each node of a cluster waits than the node with the rank before it.
const NODE_STAGGER_US: i64 = 120 * 1_000_000;
/// A state that is later than now by more than this was dated by a wrong clock.
const FUTURE_SKEW_US_MAX: i64 = 600 * 1_000_000;

const PER_NODE_WARNING: &str = "Until then, each node has its own backup: the named path is that of the leader, and `backup --now` \
                           renews only the backup of the node that gets the call";

/// The backups of a running server.
#[derive(Debug, Default)]
pub struct BackupScheduler {
    /// `None` without valid settings for backups. `configure` replaces it under the lock of
    /// `state`. A running backup compares the pointer to detect this.
    plan: ArcSwapOption<BackupPlan>,
    /// Held while a backup is made or read.
    run_lock: TurnMutex<LocalCopyCache>,
    /// It is locked after `run_lock`, and never across an `await`. So health checks can read it during
    /// a backup.
    state: Mutex<BackupStatus>,
    /// Set at shutdown. It cancels the running backup.
    is_stopping: watch::Sender<bool>,
    /// Asks the process to reload its configuration file. Empty if no process does this.
    reload_requests: OnceLock<mpsc::UnboundedSender<oneshot::Sender<()>>>,
}

/// The results of backups so far. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupStatus {
    /// The settings that this state belongs to. Other ones reset everything except `success_count` and
    /// `failure_count`.
    settings: BackupSettings,
    /// When these settings came into force.
    configured_us: i64,
    /// Whether the destination was read since the start.
    has_read_destination: bool,
    /// Whether the destination is on the disk of the database. `None` until this is checked.
    is_on_database_disk: Option<bool>,
    /// Whether the server is a node of a cluster.
    is_cluster_node: bool,
    /// The time of the newest backup in the destination, by the clock of the log. Any node may have stored it.
    pub last_backup_us: Option<i64>,
    /// The groups that this backup lacks.
    missing_groups: Vec<u32>,
    /// When this server began its last good backup, by the clock of the machine.
    last_started_us: Option<i64>,
    /// When the next one is due.
    pub due_us: i64,
    /// Whether a backup is being made.
    pub is_running: bool,
    /// Why the last attempt failed. `None` after a good backup.
    pub failure: Option<String>,
    /// Backups that this server has made.
    pub success_count: u64,
    /// Attempts that failed.
    pub failure_count: u64,
    /// The schedule makes no attempt before this time.
    retry_at_us: i64,
    /// The last backoff, from which the next one is computed. `None` after a good backup.
    backoff: Option<Duration>,
    /// The results of scrubbing. Only the holder of `run_lock` changes them.
    scrub_state: BackupScrubState,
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
        if state.configured_us > 0 && state.settings == *settings {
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
        let configured_us = now_us.max(1);
        let due_us = now_us;
        *state = BackupStatus {
            settings,
            configured_us,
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
        Ok(self.lock_state().settings.place.clone())
    }

    fn plan(&self) -> Result<Arc<BackupPlan>> {
        let not_configured_error = || {
            Error::new(Code::Unsupported, "the server has no setting `backup.place`; name a folder")
        };
        self.plan.load_full().ok_or_else(not_configured_error)
    }

    /// Ends a backup that is being made.
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Makes a backup now. Waits for one that is being made. A partial backup is stored, and then reported as
    /// `precondition_failed`, so that no caller takes it for a complete one.
    pub async fn back_up_now(&self, database: &Arc<Database>) -> Result<BackupReport> {
        let mut copy_cache = self.run_lock.lock().await;
        let plan = self.plan()?;
        let report = self.run_locked(&plan, database, &mut copy_cache).await?;
        let Some(partial_message) = partial_warning(&plan.skipped_groups) else {
            return Ok(report);
        };
        let detail = format!("{} records were stored, but {partial_message}", report.records);
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    async fn run_locked(
        &self,
        plan: &Arc<BackupPlan>,
        database: &Arc<Database>,
        copy_cache: &mut LocalCopyCache,
    ) -> Result<BackupReport> {
        let clock = &database.host().clock;
        let began_us = clock.wall_us();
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
            plan.run(database, copy_cache).await
        };
        let result = tokio::select! {
            result = work => result,
            () = stopping => Err(Error::new(Code::Unavailable, "the server is stopping")),
        };
        if let Some(warning) = result.as_ref().ok().and_then(|(report, _)| report.warning()) {
            tracing::warn!("{warning}");
        }
        scrub_state
            .record_attempt(plan, database, result.as_ref().ok().map(|(_, time_us)| *time_us))
            .await;
        self.set_scrub_state(plan, scrub_state);
        let now_us = clock.wall_us();
        match self.lock_if_current(plan) {
            Some(mut state) => state.record_result(plan, result, began_us, now_us),
            None => result.map(|(report, _)| report),
        }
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
        let Ok(_guard) = self.run_lock.try_lock() else { return };
        let BackupStatus { mut scrub_state, last_backup_us, .. } = self.lock_state().clone();
        if scrub_state.is_due(database) {
            scrub_state.run_step(&plan, database, last_backup_us).await;
            self.set_scrub_state(&plan, scrub_state);
        }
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

    /// Makes a backup if it is due for this node. `nodes_before` is the number of nodes that try before this one.
    async fn run_if_due(&self, database: &Arc<Database>, nodes_before: i64) {
        let Some(plan) = self.plan.load_full() else { return };
        let Ok(mut copy_cache) = self.run_lock.try_lock() else { return };
        let now_us = database.wall_us();
        if !self.lock_state().is_due(now_us, nodes_before) {
            return;
        }
        // Another node may have made it meanwhile.
        match plan.newest_backup(database).await {
            Ok(newest) => {
                if newest.is_some() {
                    let mut scrub_state = self.lock_state().scrub_state.clone();
                    scrub_state.record_has_backups(database).await;
                    self.set_scrub_state(&plan, scrub_state);
                }
                let Some(mut state) = self.lock_if_current(&plan) else { return };
                let (last_us, missing_groups) = newest.unzip();
                state.record_newest_backup(&plan, last_us, now_us);
                state.missing_groups = missing_groups.unwrap_or_default();
            }
            Err(error) => {
                tracing::warn!(%error, "the destination of the backups cannot be read");
                if let Some(mut state) = self.lock_if_current(&plan) {
                    state.record_failure(&error, now_us);
                }
                return;
            }
        }
        if self.lock_state().is_due(now_us, nodes_before) {
            match self.run_locked(&plan, database, &mut copy_cache).await {
                Ok(BackupReport { blocks, bytes, .. }) => {
                    match partial_warning(&plan.skipped_groups) {
                        None => tracing::info!(blocks, bytes, "a backup was made"),
                        Some(partial) => tracing::warn!(blocks, bytes, "{partial}"),
                    }
                }
                Err(error) => tracing::warn!(%error, "a backup failed"),
            }
        }
    }
}

/// Provides the summary for the statistics of the database, which the clients in all languages read.
impl BackupSchedule for BackupScheduler {
    fn status(&self) -> Option<ScheduledBackups> {
        let BackupSummary { last, due, is_running, failure } = self.summary()?;
        let destination = Some(self.lock_state().settings.place.clone());
        let BackupStatus { is_on_database_disk: is_local, is_cluster_node, .. } =
            *self.lock_state();
        let warning = (is_local == Some(true)).then(|| match is_cluster_node {
            true => format!("{LOCAL_BACKUPS_WARNING}. {PER_NODE_WARNING}"),
            false => LOCAL_BACKUPS_WARNING.to_owned(),
        });
        Some(ScheduledBackups {
            last_at: last,
            next_at: due,
            is_running,
            failure,
            place: destination,
            warning,
        })
    }
}

impl BackupStatus {
    /// Where the backups are stored.
    pub fn destination(&self) -> &str {
        &self.settings.place
    }

    fn is_due(&self, now_us: i64, nodes_before: i64) -> bool {
        // The first check after a start has to find the last backup, so it does not wait.
        let delay_us = if self.has_read_destination { nodes_before * NODE_STAGGER_US } else { 0 };
        let due_us = self.due_us.min(self.scrub_state.repair_due_us.unwrap_or(i64::MAX));
        now_us >= due_us.saturating_add(delay_us).max(self.retry_at_us)
    }

    /// Records the newest backup in the destination, and when the next one is due. After the clock of the machine was
    /// wrong, the log can be ahead of it for years or behind it for days. Then the backups of this server count from
    /// their beginning, so that they neither end nor follow each other without a pause.
    fn record_newest_backup(&mut self, plan: &BackupPlan, last_us: Option<i64>, now_us: i64) {
        self.has_read_destination = true;
        self.last_backup_us = last_us.max(self.last_backup_us);
        let is_plausible = |last_us: &i64| *last_us <= now_us.saturating_add(FUTURE_SKEW_US_MAX);
        if let Some(last_us) = self.last_backup_us.filter(is_plausible).max(self.last_started_us) {
            self.due_us = plan.schedule.next_us(last_us);
        }
    }

    fn record_result(
        &mut self,
        plan: &BackupPlan,
        result: Result<(BackupReport, i64)>,
        began_us: i64,
        now_us: i64,
    ) -> Result<BackupReport> {
        self.is_running = false;
        match result {
            Ok((report, time_us)) => {
                self.last_started_us = Some(began_us);
                self.missing_groups.clone_from(&plan.skipped_groups);
                self.record_newest_backup(plan, Some(time_us), now_us);
                self.failure = None;
                self.retry_at_us = 0;
                self.backoff = None;
                self.success_count += 1;
                Ok(report)
            }
            Err(error) => {
                self.record_failure(&error, now_us);
                Err(error)
            }
        }
    }

    fn record_failure(&mut self, error: &Error, now_us: i64) {
        if error.code() == Code::Locked {
            // Another node is making the backup.
            self.retry_at_us =
                now_us.saturating_add(RETRY_BACKOFF.next_delay(None).as_micros() as i64);
            return;
        }
        if error.code() == Code::Corrupt && self.failure.is_none() {
            self.scrub_state.start_pass_now();
        }
        self.failure_count += 1;
        self.failure = Some(error.to_string());
        let pause = RETRY_BACKOFF.next_delay(self.backoff);
        self.backoff = Some(pause);
        self.retry_at_us = now_us.saturating_add(pause.as_micros() as i64);
    }

    /// Why the last attempt has failed, or else what the last backup lacks. `None` after a complete one.
    pub fn failure_or_partial_warning(&self) -> Option<String> {
        self.failure.clone().or_else(|| partial_warning(&self.missing_groups))
    }

    /// A message for operators if the backups are gone, damaged, partial, or late by more than `minutes_max`.
    pub fn alert_message(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        let scrub_message = self.scrub_state.alert_message(now_us, self.failure.as_deref());
        let messages = self.overdue_message(now_us, minutes_max).into_iter().chain(scrub_message);
        messages.reduce(|first, second| format!("{first}. Also, {second}"))
    }

    /// Why backups, which the database may require as a protection, do not work. Unlike
    /// [`BackupStatus::alert_message`], this ignores damage that is repaired.
    pub fn protection_failure(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        self.scrub_state
            .damage_or_failure_message(self.failure.as_deref())
            .or_else(|| self.overdue_message(now_us, minutes_max))
    }

    /// The message if the next backup is late by more than `minutes_max`, or if the last one is partial.
    fn overdue_message(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        let late_us = now_us.saturating_sub(self.due_us);
        if late_us <= i64::from(minutes_max) * 60_000_000 {
            return partial_warning(&self.missing_groups);
        }
        let last = match self.last_backup_us {
            Some(last_us) => {
                format!("the last good backup is of {}", Timestamp::from_micros(last_us))
            }
            None => "there is no good backup yet".to_owned(),
        };
        let reason = match (self.failure_or_partial_warning(), self.is_running) {
            (Some(failure), _) => format!(": {failure}"),
            (None, true) => "; one is being made".to_owned(),
            (None, false) => String::new(),
        };
        Some(format!("{last}, and the next one is {} minutes late{reason}", late_us / 60_000_000))
    }
}

/// A message for operators if a backup lacks groups.
fn partial_warning(missing_groups: &[u32]) -> Option<String> {
    (!missing_groups.is_empty()).then(|| {
        format!(
            "the last backup is partial: it lacks the collections of {}; clear backup.without_groups when all groups work",
            format_group_names(missing_groups)
        )
    })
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
        let nodes_before =
            server.cluster.as_ref().map_or(0, |cluster| node_rank(&cluster.status()));
        if server.app.backups.lock_state().is_on_database_disk.is_none() {
            server.app.backups.warn_if_local(database).await;
        }
        server.app.backups.scrub_if_due(database).await;
        server.app.backups.run_if_due(database, nodes_before).await;
    }
}

#[cfg(test)]
mod tests;
