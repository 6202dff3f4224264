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

mod memory;
mod plan;
mod schedule;
mod scrubbing;
mod target;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb::hosting::Database;
use blockdb::hosting::backups::{BackupSchedule, group_names};
use blockdb::hosting::system::Backoff;
use blockdb::{BackupReport, Code, Error, Result, ScheduledBackups, Timestamp};
use blockdb_proto::cluster::StatusResponse;
use serde::Serialize;
use tokio::sync::{Mutex as TurnMutex, mpsc, oneshot, watch};
use tokio::time::sleep;

use crate::config::BackupSettings;
use crate::config::places::{LOCAL_BACKUPS, is_next_to};
use crate::running::Running;
use crate::tasks::spawn_blocking;
use plan::{Plan, Stored};
use scrubbing::Scrubbing;

/// How often the schedule is checked.
const LOOK: Duration = Duration::from_secs(1);
/// The pauses after failures.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// How much longer each node of a cluster waits than the node with the rank before it.
const TURN_US: i64 = 120 * 1_000_000;
/// A state that is later than now by more than this was dated by a wrong clock.
const AHEAD_US_MAX: i64 = 600 * 1_000_000;

const OWN_BACKUPS: &str = "Until then, each node has its own backup: the named path is that of the leader, and `backup --now` \
                           renews only the backup of the node that gets the call";

/// The backups of a running server.
#[derive(Debug, Default)]
pub struct Backups {
    /// `None` without valid settings for backups. `configure` replaces it under the lock of
    /// `state`. A running backup compares the pointer to detect this.
    plan: ArcSwapOption<Plan>,
    /// Held while a backup is made or read.
    turn: TurnMutex<Stored>,
    /// It is locked after `turn`, and never across an `await`. So health checks can read it during
    /// a backup.
    state: Mutex<State>,
    /// Set at shutdown. It cancels the running backup.
    is_stopping: watch::Sender<bool>,
    /// Asks the process to reload its configuration file. Empty if no process does this.
    looks: OnceLock<mpsc::UnboundedSender<oneshot::Sender<()>>>,
}

/// The results of backups so far. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The settings that this state belongs to. Other ones reset everything except `made` and
    /// `failed`.
    settings: BackupSettings,
    /// When these settings came into force.
    since_us: i64,
    /// Whether the destination was read since the start.
    has_looked: bool,
    /// Whether the destination is on the disk of the database. `None` until this is checked.
    is_local: Option<bool>,
    /// Whether the server is a node of a cluster.
    is_node: bool,
    /// The time of the newest backup in the destination, by the clock of the log. Any node may have stored it.
    pub last_us: Option<i64>,
    /// The groups that this backup lacks.
    lacks: Vec<u32>,
    /// When this server began its last good backup, by the clock of the machine.
    began_us: Option<i64>,
    /// When the next one is due.
    pub due_us: i64,
    /// Whether a backup is being made.
    pub is_running: bool,
    /// Why the last attempt failed. `None` after a good backup.
    pub failure: Option<String>,
    /// Backups that this server has made.
    pub made: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// The schedule makes no attempt before this time.
    again_us: i64,
    /// The last backoff, from which the next one is computed. `None` after a good backup.
    pause: Option<Duration>,
    /// The results of scrubbing. Only the holder of `run_lock` changes them.
    scrubbing: Scrubbing,
}

/// The state for `/health/ready`.
#[derive(Debug, Serialize)]
pub struct Summary {
    last: Option<String>,
    due: String,
    is_running: bool,
    failure: Option<String>,
}

/// Refuses settings with which no backup can be made.
pub fn check(settings: &BackupSettings) -> Result<()> {
    Plan::new(settings).map(drop)
}

impl Backups {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Each change is complete, so a panic elsewhere leaves a valid state.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the settings, if they have changed.
    pub fn configure(&self, settings: &BackupSettings, now_us: i64) {
        let mut state = self.lock();
        if state.since_us > 0 && state.settings == *settings {
            return;
        }
        let plan = match Plan::new(settings) {
            Ok(plan) => plan,
            Err(error) => {
                tracing::error!(%error, "no backups are made");
                None
            }
        };
        let settings = settings.clone();
        let made = state.made;
        let failed = state.failed;
        let since_us = now_us.max(1);
        let due_us = now_us;
        *state = State { settings, since_us, due_us, made, failed, ..State::default() };
        self.plan.store(plan.map(Arc::new));
    }

    /// Returns the requests of [`Backups::await_settings`]. The caller applies a changed configuration file, and then
    /// drops the request. Only the first caller gets any.
    pub fn requests_for_settings(&self) -> mpsc::UnboundedReceiver<oneshot::Sender<()>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.looks.get_or_init(|| sender);
        receiver
    }

    /// Waits until the changes that were made to the configuration file before this call are in force.
    pub async fn await_settings(&self) {
        let (request, dropped) = oneshot::channel();
        if self.looks.get().is_some_and(|looks| looks.send(request).is_ok()) {
            // The process responds by dropping the request.
            let _ = dropped.await;
        }
    }

    /// The state, if backups are configured.
    pub fn state(&self) -> Option<State> {
        self.plan.load().is_some().then(|| self.lock().clone())
    }

    /// The state for operators, if backups are configured.
    pub fn summary(&self) -> Option<Summary> {
        let text = |time_us| Timestamp::from_micros(time_us).to_string();
        self.state().map(|state| Summary {
            last: state.last_us.map(text),
            due: text(state.due_us),
            is_running: state.is_running,
            failure: state.problem(),
        })
    }

    /// Whether scheduled backups are in the folder `dir`.
    pub fn uses(&self, dir: &Path) -> bool {
        self.plan.load_full().is_some_and(|plan| plan.uses(dir))
    }

    /// The destination of the backups; `unsupported` if none is configured.
    pub fn place(&self) -> Result<String> {
        self.plan()?;
        Ok(self.lock().settings.place.clone())
    }

    fn plan(&self) -> Result<Arc<Plan>> {
        let missing = || {
            Error::new(Code::Unsupported, "the server has no setting `backup.place`; name a folder")
        };
        self.plan.load_full().ok_or_else(missing)
    }

    /// Ends a backup that is being made.
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Makes a backup now. Waits for one that is being made. A partial backup is stored, and then reported as
    /// `precondition_failed`, so that no caller takes it for a complete one.
    pub async fn run(&self, database: &Arc<Database>) -> Result<BackupReport> {
        let mut stored = self.turn.lock().await;
        let plan = self.plan()?;
        let report = self.run_in_turn(&plan, database, &mut stored).await?;
        let Some(partial) = partial(&plan.without) else { return Ok(report) };
        let detail = format!("{} records were stored, but {partial}", report.records);
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    async fn run_in_turn(
        &self,
        plan: &Arc<Plan>,
        database: &Arc<Database>,
        stored: &mut Stored,
    ) -> Result<BackupReport> {
        let clock = &database.host().clock;
        let began_us = clock.wall_us();
        self.lock().is_running = true;
        let mut is_stopping = self.is_stopping.subscribe();
        let stopping = async {
            // This fails only if the sender was dropped. Then the server has ended.
            let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
        };
        let mut scrubbing = self.lock().scrubbing.clone();
        let work = async {
            scrubbing.inspect(plan, database).await?;
            self.warn_if_local(database).await;
            plan.run(database, stored).await
        };
        let done = tokio::select! {
            done = work => done,
            () = stopping => Err(Error::new(Code::Unavailable, "the server is stopping")),
        };
        if let Some(warning) = done.as_ref().ok().and_then(|(report, _)| report.warning()) {
            tracing::warn!("{warning}");
        }
        scrubbing
            .note_attempt(plan, database, done.as_ref().ok().map(|(_, time_us)| *time_us))
            .await;
        self.set_scrubbing(plan, scrubbing);
        let now_us = clock.wall_us();
        match self.state_of(plan) {
            Some(mut state) => state.note(plan, done, began_us, now_us),
            None => done.map(|(report, _)| report),
        }
    }

    /// Locks the state. Returns `None` if new settings have replaced `plan`, because the state then describes another
    /// destination.
    fn state_of(&self, plan: &Arc<Plan>) -> Option<MutexGuard<'_, State>> {
        let state = self.lock();
        self.plan.load_full().is_some_and(|current| Arc::ptr_eq(&current, plan)).then_some(state)
    }

    /// Stores the scrub results for the destination of `plan`, unless the settings have changed meanwhile.
    fn set_scrubbing(&self, plan: &Arc<Plan>, scrubbing: Scrubbing) {
        if let Some(mut state) = self.state_of(plan) {
            state.scrubbing = scrubbing;
        }
    }

    /// Inspects the destination and reads a slice of its backup, if this is due.
    async fn scrub_if_due(&self, database: &Arc<Database>) {
        let Some(plan) = self.plan.load_full() else { return };
        let Ok(_turn) = self.turn.try_lock() else { return };
        let State { mut scrubbing, last_us, .. } = self.lock().clone();
        if scrubbing.is_due(database) {
            scrubbing.look(&plan, database, last_us).await;
            self.set_scrubbing(&plan, scrubbing);
        }
    }

    /// Warns when the destination is first found on the disk of the database, for example after a mount was lost. A
    /// mounted folder can hang, so the start does not wait for this.
    async fn warn_if_local(&self, database: &Database) {
        let Some(State { settings, .. }) = self.state() else { return };
        let place = settings.place.clone();
        let dir = database.dir().to_owned();
        let is_local = spawn_blocking(move || is_next_to(&place, &dir)).await.ok();
        let mut state = self.lock();
        if is_local == Some(true) && state.is_local != is_local {
            tracing::warn!(place = %settings.place, "{LOCAL_BACKUPS}");
        }
        state.is_node = database.is_replica();
        state.is_local = is_local.filter(|_| state.settings == settings);
    }

    /// Makes a backup if it is due for this node. `rank` is the number of nodes that try before this one.
    async fn run_if_due(&self, database: &Arc<Database>, rank: i64) {
        let Some(plan) = self.plan.load_full() else { return };
        let Ok(mut stored) = self.turn.try_lock() else { return };
        let now_us = database.wall_us();
        if !self.lock().is_turn(now_us, rank) {
            return;
        }
        // Another node may have made it meanwhile.
        match plan.newest(database).await {
            Ok(newest) => {
                if newest.is_some() {
                    let mut scrubbing = self.lock().scrubbing.clone();
                    scrubbing.note_backups(database).await;
                    self.set_scrubbing(&plan, scrubbing);
                }
                let Some(mut state) = self.state_of(&plan) else { return };
                let (last_us, lacks) = newest.unzip();
                state.note_last(&plan, last_us, now_us);
                state.lacks = lacks.unwrap_or_default();
            }
            Err(error) => {
                tracing::warn!(%error, "the destination of the backups cannot be read");
                if let Some(mut state) = self.state_of(&plan) {
                    state.note_failure(&error, now_us);
                }
                return;
            }
        }
        if self.lock().is_turn(now_us, rank) {
            match self.run_in_turn(&plan, database, &mut stored).await {
                Ok(BackupReport { blocks, bytes, .. }) => match partial(&plan.without) {
                    None => tracing::info!(blocks, bytes, "a backup was made"),
                    Some(partial) => tracing::warn!(blocks, bytes, "{partial}"),
                },
                Err(error) => tracing::warn!(%error, "a backup failed"),
            }
        }
    }
}

/// Provides the summary for the statistics of the database, which the clients in all languages read.
impl BackupSchedule for Backups {
    fn scheduled(&self) -> Option<ScheduledBackups> {
        let Summary { last, due, is_running, failure } = self.summary()?;
        let place = Some(self.lock().settings.place.clone());
        let State { is_local, is_node, .. } = *self.lock();
        let warning = (is_local == Some(true)).then(|| match is_node {
            true => format!("{LOCAL_BACKUPS}. {OWN_BACKUPS}"),
            false => LOCAL_BACKUPS.to_owned(),
        });
        Some(ScheduledBackups { last_at: last, next_at: due, is_running, failure, place, warning })
    }
}

impl State {
    /// Where the backups are stored.
    pub fn place(&self) -> &str {
        &self.settings.place
    }

    fn is_turn(&self, now_us: i64, rank: i64) -> bool {
        // The first check after a start has to find the last backup, so it does not wait.
        let delay_us = if self.has_looked { rank * TURN_US } else { 0 };
        let due_us = self.due_us.min(self.scrubbing.repair_due_us.unwrap_or(i64::MAX));
        now_us >= due_us.saturating_add(delay_us).max(self.again_us)
    }

    /// Records the newest backup in the destination, and when the next one is due. After the clock of the machine was
    /// wrong, the log can be ahead of it for years or behind it for days. Then the backups of this server count from
    /// their beginning, so that they neither end nor follow each other without a pause.
    fn note_last(&mut self, plan: &Plan, last_us: Option<i64>, now_us: i64) {
        self.has_looked = true;
        self.last_us = last_us.max(self.last_us);
        let is_possible = |last_us: &i64| *last_us <= now_us.saturating_add(AHEAD_US_MAX);
        if let Some(last_us) = self.last_us.filter(is_possible).max(self.began_us) {
            self.due_us = plan.schedule.next_us(last_us);
        }
    }

    fn note(
        &mut self,
        plan: &Plan,
        done: Result<(BackupReport, i64)>,
        began_us: i64,
        now_us: i64,
    ) -> Result<BackupReport> {
        self.is_running = false;
        match done {
            Ok((report, time_us)) => {
                self.began_us = Some(began_us);
                self.lacks.clone_from(&plan.without);
                self.note_last(plan, Some(time_us), now_us);
                self.failure = None;
                self.again_us = 0;
                self.pause = None;
                self.made += 1;
                Ok(report)
            }
            Err(error) => {
                self.note_failure(&error, now_us);
                Err(error)
            }
        }
    }

    fn note_failure(&mut self, error: &Error, now_us: i64) {
        if error.code() == Code::Locked {
            // Another node is making the backup.
            self.again_us = now_us.saturating_add(PAUSES.after(None).as_micros() as i64);
            return;
        }
        if error.code() == Code::Corrupt && self.failure.is_none() {
            self.scrubbing.hasten();
        }
        self.failed += 1;
        self.failure = Some(error.to_string());
        let pause = PAUSES.after(self.pause);
        self.pause = Some(pause);
        self.again_us = now_us.saturating_add(pause.as_micros() as i64);
    }

    /// Why the last attempt has failed, or else what the last backup lacks. `None` after a complete one.
    pub fn problem(&self) -> Option<String> {
        self.failure.clone().or_else(|| partial(&self.lacks))
    }

    /// A message for operators if the backups are gone, damaged, partial, or late by more than `minutes_max`.
    pub fn complaint(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        let found = self.scrubbing.complaint(now_us, self.failure.as_deref());
        let all = self.lateness(now_us, minutes_max).into_iter().chain(found);
        all.reduce(|first, second| format!("{first}. Also, {second}"))
    }

    /// Like [`State::complaint`], without damage that is repaired.
    pub fn shortfall(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        self.scrubbing
            .problem(self.failure.as_deref())
            .or_else(|| self.lateness(now_us, minutes_max))
    }

    /// The message if the next backup is late by more than `minutes_max`, or if the last one is partial.
    fn lateness(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        let late_us = now_us.saturating_sub(self.due_us);
        if late_us <= i64::from(minutes_max) * 60_000_000 {
            return partial(&self.lacks);
        }
        let last = match self.last_us {
            Some(last_us) => {
                format!("the last good backup is of {}", Timestamp::from_micros(last_us))
            }
            None => "there is no good backup yet".to_owned(),
        };
        let why = match (self.problem(), self.is_running) {
            (Some(failure), _) => format!(": {failure}"),
            (None, true) => "; one is being made".to_owned(),
            (None, false) => String::new(),
        };
        Some(format!("{last}, and the next one is {} minutes late{why}", late_us / 60_000_000))
    }
}

/// A message for operators if a backup lacks groups.
fn partial(lacks: &[u32]) -> Option<String> {
    (!lacks.is_empty()).then(|| {
        format!(
            "the last backup is partial: it lacks the collections of {}; clear backup.without_groups when all groups work",
            group_names(lacks)
        )
    })
}

/// The position of this node in the order in which nodes try: first the followers by their number, then the leader.
fn rank(status: &StatusResponse) -> i64 {
    let is_before =
        |node: u64| (node == status.leader, node) < (status.node == status.leader, status.node);
    status.nodes.iter().filter(|node| is_before(node.node)).count() as i64
}

/// Makes backups by the schedule, until the future is dropped.
pub async fn run(running: Arc<Running>) {
    loop {
        sleep(LOOK).await;
        let database = running.database();
        let rank = running.cluster.as_ref().map_or(0, |cluster| rank(&cluster.status()));
        if running.app.backups.lock().is_local.is_none() {
            running.app.backups.warn_if_local(database).await;
        }
        running.app.backups.scrub_if_due(database).await;
        running.app.backups.run_if_due(database, rank).await;
    }
}

#[cfg(test)]
mod tests;
