//! The results of scheduled backups so far: when the next one is due, and what operators have to know.

use std::time::Duration;

use blockdb::unstable::backups::format_group_names;
use blockdb::unstable::system::Backoff;
use blockdb::{Code, Error, Timestamp};

use super::destination::NewestBackup;
use super::following::FollowingStatus;
use super::plan::BackupPlan;
use super::scrubbing::BackupScrubState;
use crate::config::BackupSettings;
use crate::config::paths::LOCAL_BACKUPS_WARNING;

/// The pauses after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// The longest pause until the destination was read. The backup cannot follow the log before.
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A longer lag raises the alert.
const LAG_MAX: Duration = Duration::from_secs(10);
/// How much longer each node of a cluster waits than the node with the rank before it.
pub(super) const NODE_STAGGER_US: i64 = 120 * 1_000_000;
/// A state that is later than now by more than this was dated by a wrong clock.
const FUTURE_SKEW_US_MAX: i64 = 600 * 1_000_000;

/// The results of backups so far. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupStatus {
    /// The settings that this state belongs to. Other ones reset everything except `success_count` and
    /// `failure_count`.
    pub(super) settings: BackupSettings,
    /// When these settings came into force.
    pub(super) settings_applied_us: i64,
    /// The successor of the destination in the settings, if the backups continue in one.
    pub(super) successor: Option<String>,
    /// Why this database must not use the destination.
    pub(super) ownership_refusal: Option<String>,
    /// When the owner's token is renewed next, in monotonic microseconds.
    pub(super) renewal_due_us: u64,
    /// Whether the destination has passed its test since these settings came into force.
    pub(super) is_tested: bool,
    /// Why the destination has failed this test, although it has backups.
    pub(super) defect: Option<String>,
    /// The newest backup that another node has reported. A newer one makes this node read the destination again.
    pub(super) peer_backup_us: Option<i64>,
    /// Set when `peer_backup_us` advances.
    pub(super) must_reread_destination: bool,
    /// Whether the destination was read since the start.
    pub(super) has_read_destination: bool,
    /// Whether the destination is on the disk of the database. `None` until this is checked.
    pub(super) is_on_database_disk: Option<bool>,
    /// Whether the server is a node of a cluster.
    pub(super) is_cluster_node: bool,
    /// The time of the newest state that the destination keeps, by the clock of the log. Any node may have stored it.
    pub last_backup_us: Option<i64>,
    /// The groups that this backup lacks.
    pub(super) missing_groups: Vec<u32>,
    /// When this server began its last good backup, by the clock of the machine.
    pub(super) last_started_us: Option<i64>,
    /// When the next one is due.
    pub due_us: i64,
    /// When a run has to remove the next erased documents.
    pub(super) removal_us: Option<i64>,
    /// How far the backup follows the log.
    pub following: FollowingStatus,
    /// Whether a backup is being made.
    pub is_running: bool,
    /// Why the last attempt failed. `None` after a good backup.
    pub failure: Option<String>,
    /// The code of `failure`.
    pub(super) failure_code: Option<Code>,
    /// Backups that this server has made.
    pub success_count: u64,
    /// Attempts that failed.
    pub failure_count: u64,
    /// The schedule makes no attempt before this time.
    pub(super) retry_at_us: i64,
    /// The last backoff, from which the next one is computed. `None` after a good backup.
    pub(super) backoff: Option<Duration>,
    /// The results of scrubbing. Only the holder of `run_lock` changes them.
    pub(super) scrub_state: BackupScrubState,
}

impl BackupStatus {
    /// Where the backups are stored.
    pub fn destination(&self) -> &str {
        self.successor.as_ref().unwrap_or(&self.settings.place)
    }

    /// Whether this node should begin a run. `rank` is the number of nodes that try before this one.
    pub(super) fn is_due(&self, now_us: i64, rank: i64) -> bool {
        // The first check after a start has to find the last backup, so it does not wait.
        let delay_us = if self.has_read_destination { rank * NODE_STAGGER_US } else { 0 };
        let due_us = self.state_due_us().min(self.removal_us.unwrap_or(i64::MAX));
        let is_wanted = self.following.wants_run || now_us >= due_us.saturating_add(delay_us);
        is_wanted && now_us >= self.retry_at_us
    }

    /// Whether a run that begins now keeps its state. The one after a partial backup does, because the drill judges the last state.
    pub(super) fn should_keep_state(&self, now_us: i64) -> bool {
        now_us >= self.state_due_us() || !self.missing_groups.is_empty()
    }

    /// When a run is due that keeps its state.
    fn state_due_us(&self) -> i64 {
        self.due_us.min(self.scrub_state.repair_due_us.unwrap_or(i64::MAX))
    }

    /// Why this database must not write to the destination.
    pub(super) fn refusal(&self) -> Option<String> {
        self.ownership_refusal.clone().or_else(|| self.scrub_state.write_refusal_reason.clone())
    }

    /// The reason why no backup is made, if it lasts until the user acts.
    pub(super) fn lasting_failure(&self) -> Option<Error> {
        let is_lasting = |code: &Code| {
            matches!(
                code,
                Code::InvalidArgument
                    | Code::PermissionDenied
                    | Code::Unsupported
                    | Code::PreconditionFailed
                    | Code::IntegrityViolation
            )
        };
        let failure = self.failure_code.filter(is_lasting).zip(self.failure.clone());
        let (code, detail) = self.refusal().map(|it| (Code::PreconditionFailed, it)).or(failure)?;
        Some(Error::new(code, format!("the backup cannot be used: {detail}")))
    }

    /// The backup has all writes until this time.
    pub fn covered_us(&self, now_us: i64) -> Option<i64> {
        let lag = self.following.lag().filter(|_| self.following.cause().is_none());
        self.last_backup_us
            .map(|last_us| lag.map_or(last_us, |lag| last_us.max(now_us - lag.as_micros() as i64)))
    }

    /// Records the newest backup in the destination, and when the next one is due. After the clock of the machine was
    /// wrong, the log can be ahead of it for years or behind it for days. Then the backups of this server count from
    /// their beginning, so that they neither end nor follow each other without a pause.
    pub(super) fn record_newest_backup(
        &mut self,
        plan: &BackupPlan,
        newest: Option<NewestBackup>,
        now_us: i64,
    ) {
        let last_us = newest.as_ref().map(|it| it.kept_us);
        NewestBackup { removal_us: self.removal_us, missing_groups: self.missing_groups, .. } =
            newest.unwrap_or_default();
        self.has_read_destination = true;
        if last_us > self.last_backup_us && self.last_backup_us.is_some() {
            // Another node has succeeded since the last attempt of this one.
            self.failure = None;
        }
        self.last_backup_us = last_us.max(self.last_backup_us);
        let is_plausible = |last_us: &i64| *last_us <= now_us.saturating_add(FUTURE_SKEW_US_MAX);
        if let Some(last_us) =
            self.last_backup_us.filter(is_plausible).max(self.last_started_us.filter(is_plausible))
        {
            self.due_us = plan.schedule.next_us(last_us);
        }
    }

    /// Records a good run. `began_us` is its beginning, if it has kept its state.
    pub(super) fn record_success(
        &mut self,
        plan: &BackupPlan,
        newest: NewestBackup,
        began_us: Option<i64>,
        now_us: i64,
    ) {
        self.last_started_us = began_us.or(self.last_started_us);
        self.success_count += u64::from(began_us.is_some());
        self.record_newest_backup(plan, Some(newest), now_us);
        self.failure = None;
        self.retry_at_us = 0;
        self.backoff = None;
    }

    pub(super) fn record_failure(&mut self, error: &Error, now_us: i64) {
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
        self.failure_code = Some(error.code());
        let pause = RETRY_BACKOFF.next_delay(self.backoff);
        self.backoff = Some(pause);
        let pause = if self.has_read_destination { pause } else { pause.min(OUTAGE_PAUSE_MAX) };
        self.retry_at_us = now_us.saturating_add(pause.as_micros() as i64);
    }

    /// Why the last attempt has failed, or else what the last backup lacks. `None` after a complete one.
    pub fn failure_or_partial_warning(&self) -> Option<String> {
        self.failure.clone().or_else(|| partial_warning(&self.missing_groups))
    }

    /// A message for operators if the backups are gone, damaged, partial, behind the log, late by more than `minutes_max`, or on the
    /// disk of the database.
    pub fn alert_message(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        if self.ownership_refusal.is_some() {
            return self.ownership_refusal.clone();
        }
        // After a recovery, the server cannot claim a destination that it has never reached.
        let unreached = self.failure.as_ref().filter(|_| !self.has_read_destination);
        let unreached =
            unreached.map(|failure| format!("the destination cannot be read: {failure}"));
        let is_lag_unexplained = unreached.is_none() && self.refusal().is_none();
        let scrub_message = self.scrub_state.alert_message(now_us, self.failure.as_deref());
        let messages = self
            .overdue_message(now_us, minutes_max)
            .or(unreached)
            .into_iter()
            .chain(self.lag_message(LAG_MAX).filter(|_| is_lag_unexplained))
            .chain(self.defect.clone())
            .chain(scrub_message)
            .chain(
                (self.is_on_database_disk == Some(true)).then(|| LOCAL_BACKUPS_WARNING.to_owned()),
            );
        messages.reduce(|first, second| format!("{first}. Also, {second}"))
    }

    /// Why backups, which the database may require as a protection, do not work. Unlike
    /// [`BackupStatus::alert_message`], this ignores damage that is repaired.
    pub fn protection_failure(&self, now_us: i64, minutes_max: u32) -> Option<String> {
        self.ownership_refusal
            .clone()
            .or_else(|| self.scrub_state.damage_or_failure_message(self.failure.as_deref()))
            .or_else(|| self.overdue_message(now_us, minutes_max))
            .or_else(|| self.defect.clone())
            .or_else(|| self.lag_message(Duration::from_mins(minutes_max.into()).max(LAG_MAX)))
    }

    fn lag_message(&self, lag_max: Duration) -> Option<String> {
        let seconds = self.following.lag().filter(|lag| *lag > lag_max)?.as_secs();
        Some(format!(
            "the backup lacks the writes of the last {seconds} seconds: {}",
            self.following.cause()?
        ))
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
pub(super) fn partial_warning(missing_groups: &[u32]) -> Option<String> {
    (!missing_groups.is_empty()).then(|| {
        format!(
            "the last backup is partial: it lacks the collections of {}; clear backup.without_groups when all groups work",
            format_group_names(missing_groups)
        )
    })
}
