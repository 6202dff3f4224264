//! Lets the backup follow the log. Each second, the leader of group 0 appends the new writes to the destination. Another
//! node does so when one of its calls waits for the backup.
//!
//! This task never takes a destination, and does not wait for a run. It only continues a backup that the scheduler has
//! found, and asks for the runs that it needs.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use blockdb::unstable::Database;
use blockdb::unstable::backups::TailStep;
use blockdb::{BackupDelivery, Code, Error, Result};
use blockdb_storage::backup::BackupTail;
use blockdb_storage::runtime::{block_on, run_blocking};
use tokio::time::{Instant, timeout};

use super::plan::BackupPlan;
use super::recovery_needs::{KeyIds, RecoveryNeeds};
use super::{BackupScheduler, ownership, server_files};
use crate::timer_alignment::wait_for_next_tick;

const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a call or the end of the server waits for the backup.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);
/// While there are writes, the owner of the destination is checked at this interval.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(60);

const RUN_CAUSE: &str = "they wait for a full run of the backup";
const UNCONVERTED_CAUSE: &str =
    "it is converted, and follows the log, when backup.without_groups is empty";
const SLOW_CAUSE: &str = "the destination or a group responds slowly, or not at all";

/// How far the backup follows the log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FollowingStatus {
    /// Since when this node leads, if it does.
    leading_since: Option<Instant>,
    /// The backup has all writes before this moment.
    covered_until: Option<Instant>,
    /// Why the last step has not sent the writes.
    cause: Option<String>,
    /// When that step began, if waiting longer is unlikely to help.
    failed_at: Option<Instant>,
    /// Whether the last step has ended with an error.
    is_interrupted: bool,
    may_keep_versions: bool,
    /// Grows when the manifest may have changed.
    backup_number: u64,
    /// Whether the tail needs a run.
    pub(super) wants_run: bool,
    /// Whether the last run has left a backup without a tail, although all nodes could read one.
    pub(super) is_run_useless: bool,
}

impl FollowingStatus {
    /// The backup has all writes that are older than this. `None` on a node that does not lead.
    pub fn lag(&self) -> Option<Duration> {
        self.leading_since
            .map(|since| self.covered_until.map_or(since, |it| it.max(since)).elapsed())
    }

    /// Why the backup does not get new writes now.
    pub fn cause(&self) -> Option<&str> {
        let is_slow = self.lag().is_some_and(|lag| lag > WAIT_MAX);
        self.cause.as_deref().or(is_slow.then_some(SLOW_CAUSE))
    }

    /// Why the backup may lack writes from before `time`. `None` if it has them.
    pub(super) fn cause_if_behind(&self, time: Instant) -> Option<String> {
        (self.covered_until < Some(time)).then(|| self.cause().unwrap_or(SLOW_CAUSE).to_owned())
    }

    /// Whether a step that began after `time` has failed.
    pub(super) fn has_failed_since(&self, time: Instant) -> bool {
        self.failed_at >= Some(time)
    }

    /// Must be called when a run of any node has ended.
    pub(super) fn forget_backup(&mut self) {
        self.backup_number += 1;
        self.wants_run = false;
    }

    /// Records that the backup has all writes before `time`.
    pub(super) fn record_covered(&mut self, time: Instant) {
        self.covered_until = self.covered_until.max(Some(time));
        (self.cause, self.failed_at) = (None, None);
    }
}

/// The keys of a database, and when the files of its server were last changed.
type ServerSetup = (KeyIds, Option<SystemTime>);

/// What the steps remember about the destination of one plan.
#[derive(Debug)]
pub(super) struct TailFollower {
    plan: Arc<BackupPlan>,
    tail: BackupTail,
    /// The [`FollowingStatus::backup_number`] that `tail` knows.
    backup_number: u64,
    /// When the owner and the keys of the destination were checked.
    last_check: Option<Instant>,
    /// Whether it has appended since this check.
    has_appended: bool,
    /// The keys and the files of the server at the last step.
    setup: Option<ServerSetup>,
    /// Whether they are new, and no run was asked for since.
    has_new_setup: bool,
}

impl TailFollower {
    fn new(plan: Arc<BackupPlan>) -> Result<TailFollower> {
        let destination = &plan.destination;
        let tail = BackupTail::new(
            &destination.to_string(),
            &destination.store_options(),
            &plan.skipped_groups,
        )?;
        Ok(TailFollower {
            plan,
            tail,
            backup_number: 0,
            last_check: None,
            has_appended: false,
            setup: None,
            has_new_setup: false,
        })
    }

    /// Appends the new writes. This blocks.
    fn step(&mut self, database: &Database, backup_number: u64) -> Result<TailStep> {
        if std::mem::replace(&mut self.backup_number, backup_number) != backup_number {
            self.tail.forget_position();
            self.last_check = None;
        }
        self.check_destination(database)?;
        let step = self.tail.append(database).inspect_err(|_| self.tail.forget_position())?;
        self.has_appended |= step == TailStep::Appended;
        Ok(step)
    }

    /// Makes sure that a restore finds the destination, and that it has the current keys.
    fn check_destination(&mut self, database: &Database) -> Result<()> {
        let setup = (KeyIds::of(database)?, server_files::last_change(database)?);
        if self.setup.as_ref() != Some(&setup) {
            // A run stores the settings, and puts the backup under the current master key.
            self.has_new_setup = setup.0.master.is_some() || setup.1.is_some();
            (self.setup, self.last_check) = (Some(setup), None);
        }
        if self
            .last_check
            .is_some_and(|time| !self.has_appended || time.elapsed() < OWNER_CHECK_INTERVAL)
        {
            return Ok(());
        }
        let BackupPlan { first_destination, destination, .. } = &*self.plan;
        let address = destination.to_string();
        if ownership::owned_by(first_destination, database)?
            .is_none_or(|it| it.to_string() != address)
        {
            let detail = format!(
                "the backups in {address} are gone, or another copy of this database has taken them"
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        RecoveryNeeds::add_new_keys(database, &address, &destination.store_options())?;
        (self.last_check, self.has_appended) = (Some(Instant::now()), false);
        Ok(())
    }
}

impl BackupScheduler {
    /// Appends the new writes to the backup, and records the result.
    pub(super) async fn follow_once(&self, database: &Arc<Database>) {
        let mut follower = self.follower.lock().await;
        let Some(plan) = self.plan.load_full() else { return *follower = None };
        let began = Instant::now();
        let (obstacle, has_backup, backup_number) = {
            let state = self.lock_state();
            (state.refusal(), state.last_backup_us.is_some(), state.following.backup_number)
        };
        let known = follower.take().filter(|it| Arc::ptr_eq(&it.plan, &plan));
        let (task_plan, task_database) = (plan.clone(), database.clone());
        let step = move || {
            let mut follower = known.map_or_else(|| TailFollower::new(task_plan), Ok)?;
            Ok((follower.step(&task_database, backup_number), follower))
        };
        let result = match obstacle {
            Some(refusal) => Err(Error::new(Code::PreconditionFailed, refusal)),
            None if !has_backup => Ok(TailStep::NeedsRun),
            None => run_blocking(step).await.and_then(|(result, used)| {
                *follower = Some(used);
                result
            }),
        };

        let Some(mut state) = self.lock_if_current(&plan) else { return };
        // A run that has failed during an outage need not wait any longer.
        if std::mem::replace(&mut state.following.is_interrupted, result.is_err()) && result.is_ok()
        {
            state.retry_at_us = 0;
        }
        let run_failure = state.failure.clone();
        // A run that has begun already may have the earlier setup.
        let may_ask =
            !state.is_running && state.following.backup_number == backup_number && result.is_ok();
        let has_new_setup =
            may_ask && follower.as_mut().is_some_and(|it| std::mem::take(&mut it.has_new_setup));
        let status = &mut state.following;
        let tail = follower.as_ref().map(|it| &it.tail);
        status.may_keep_versions = tail.is_some_and(BackupTail::may_keep_versions);
        let mut wants_run = has_new_setup && database.is_leader()
            || tail.is_some_and(|it| it.is_run_due(database.wall_us()));
        let (cause, is_failure) = match result {
            Ok(TailStep::Unchanged | TailStep::Appended) => (None, false),
            Ok(TailStep::NeedsRun) if !database.backups().may_follow() => {
                (Some("it follows the log when all nodes are upgraded".to_owned()), true)
            }
            Ok(TailStep::NeedsRun) if status.is_run_useless => {
                (Some(UNCONVERTED_CAUSE.to_owned()), true)
            }
            Ok(TailStep::NeedsRun) => {
                // Another node may be about to make the first backup.
                wants_run |= has_backup || status.lag() > Some(WAIT_MAX);
                (
                    Some(run_failure.clone().unwrap_or_else(|| RUN_CAUSE.to_owned())),
                    run_failure.is_some(),
                )
            }
            Err(error) => (Some(error.detail_with_place()), true),
        };
        status.wants_run |= wants_run && status.backup_number == backup_number;
        match cause {
            None => status.record_covered(began),
            cause => (status.cause, status.failed_at) = (cause, is_failure.then_some(began)),
        }
        drop(state);
        self.progress.send_replace(());
    }

    /// Waits until the backup has all writes so far, or a step has failed. This blocks.
    pub(super) fn wait_until_covered(&self) -> Option<BackupDelivery> {
        self.plan.load_full()?;
        let asked_at = Instant::now();
        let has_ended = || {
            let status = &self.lock_state().following;
            // A call must not wait for a destination that is known to be away.
            let is_far_behind = status.lag().is_some_and(|lag| lag > WAIT_MAX);
            status.cause_if_behind(asked_at).is_none()
                || status.has_failed_since(asked_at)
                || is_far_behind
        };
        let mut progress = self.progress.subscribe();
        self.step_request.notify_one();
        let wait = async move { while !has_ended() && progress.changed().await.is_ok() {} };
        // The caller's thread may belong to any runtime.
        let failure = block_on(|| async { Ok(timeout(WAIT_MAX, wait).await) }).err();
        let status = &self.lock_state().following;
        Some(BackupDelivery {
            pending: status
                .cause_if_behind(asked_at)
                .map(|cause| failure.map_or(cause, |it| it.to_string())),
            removed_at: None,
            may_keep_versions: status.may_keep_versions,
        })
    }

    /// Sends all writes with their signatures.
    pub(super) async fn sign_and_follow(&self, database: &Arc<Database>) {
        let signing_database = database.clone();
        if let Err(error) = run_blocking(move || signing_database.backups().sign_logs()).await {
            tracing::warn!(%error, "the last writes are not signed");
        }
        self.follow_once(database).await;
    }

    /// Must be called when a server stops, after its last call.
    pub async fn send_last_writes(&self, database: &Arc<Database>) {
        if self.plan.load().is_none() || !database.is_leader() {
            return;
        }
        let asked_at = Instant::now();
        // After a timeout, the backup is behind.
        let _ = timeout(WAIT_MAX, self.sign_and_follow(database)).await;
        if let Some(cause) = self.lock_state().following.cause_if_behind(asked_at) {
            tracing::warn!(cause, "the backup may lack the last writes until a server runs again");
        }
    }
}

/// Lets the backup follow the log, until the future is dropped.
pub async fn follow_log(backups: Arc<BackupScheduler>, database: Arc<Database>) {
    loop {
        let is_requested = tokio::select! {
            () = wait_for_next_tick(STEP_INTERVAL) => false,
            () = backups.step_request.notified() => true,
        };
        let is_leader = database.is_leader();
        {
            let status = &mut backups.lock_state().following;
            status.leading_since =
                status.leading_since.or(Some(Instant::now())).filter(|_| is_leader);
        }
        if is_leader || is_requested {
            backups.follow_once(&database).await;
        } else {
            // What it knows about the tail would soon be outdated.
            *backups.follower.lock().await = None;
            backups.lock_state().following.cause = None;
        }
    }
}
