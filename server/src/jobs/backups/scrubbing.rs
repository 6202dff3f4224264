//! Watches the destination between backups: whether its backups are still there, and whether they are intact.
//!
//! The node that has made the last backup reads one slice of it each minute, and begins a pass over the whole
//! backup each week. Damage that any scrub has marked, also that of `blockdb backup --verify`, makes the next
//! backup due at once. This backup repairs it.

use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::unstable::backups::{ScrubCursor, ScrubSlice};
use blockdb::{Code, Error, Result, Timestamp};
use blockdb_storage::runtime::run_blocking;

use super::plan::BackupPlan;
use super::state_file::DestinationState;

const MINUTE_US: i64 = 60_000_000;
/// The time between the beginnings of two passes. Each one downloads the whole backup.
const PASS_INTERVAL_US: i64 = 7 * 24 * 60 * MINUTE_US;
/// The pause after a slice.
const SLICE_PAUSE_US: i64 = MINUTE_US;
/// About 1 MiB in a second. Slices are longer if a pass would not end in time.
const SLICE_BYTES: u64 = 64 << 20;
/// The pause between two checks of the destination while no pass runs, and after a failure.
const IDLE_PAUSE_US: i64 = 15 * MINUTE_US;
/// The same while the backups are gone, because the backup follows the log again only after a check.
const REFUSAL_PAUSE_US: i64 = MINUTE_US / 12;
/// So many failed checks in sequence raise the alert. Fewer can be a short outage.
const ALERT_FAILURES_MIN: u32 = 4;
/// The alert stays for this time after a repair, because the storage may be failing.
const REPAIR_ALERT_US: i64 = 24 * 60 * MINUTE_US;

/// What this node knows about the backups in the destination.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupScrubState {
    /// The current state, which may be newer than the file.
    state: DestinationState,
    /// The content of the file. `None` until it is read.
    persisted: Option<DestinationState>,
    /// Why this node must not write there.
    pub write_refusal_reason: Option<String>,
    /// Why the last failed check has failed.
    last_error: Option<String>,
    consecutive_failures: u32,
    /// When the next check is due, in monotonic microseconds.
    next_check_us: u64,
    /// When damage was noticed, if no backup has tried to repair it yet.
    pub repair_due_us: Option<i64>,
}

impl BackupScrubState {
    /// Whether the destination has ever had a backup of this database.
    pub fn had_backups(&self) -> bool {
        self.state.had_backups
    }

    /// Whether [`BackupScrubState::run_step`] is due.
    pub fn is_due(&self, database: &Database) -> bool {
        database.host().clock.monotonic_us() >= self.next_check_us
    }

    /// Inspects the destination, and reads the next slice. `newest_backup_us` is the newest backup that this node has seen
    /// there.
    pub async fn run_step(
        &mut self,
        plan: &BackupPlan,
        database: &Arc<Database>,
        newest_backup_us: Option<i64>,
    ) {
        let mut pause_us = IDLE_PAUSE_US;
        let step = async {
            let has_more = self.scrub_next_slice(plan, database, newest_backup_us).await?;
            // Until a restored cluster has made a backup, its groups may still need a state of the earlier one.
            if self.state.last_backup_us.is_some() {
                plan.remove_from_abandoned_backups(database).await?;
            }
            Ok::<_, Error>(has_more)
        };
        match step.await {
            Ok(has_more) => {
                self.consecutive_failures = 0;
                pause_us = if has_more { SLICE_PAUSE_US } else { IDLE_PAUSE_US };
            }
            // Another node is making a backup.
            Err(error) if error.code() == Code::Locked => {}
            Err(error) => {
                let earlier_error = self.last_error.replace(error.to_string());
                if earlier_error != self.last_error || self.consecutive_failures == 0 {
                    tracing::warn!(%error, "the backup cannot be verified");
                }
                self.consecutive_failures += 1;
                if self.write_refusal_reason.is_some() {
                    pause_us = REFUSAL_PAUSE_US;
                }
            }
        }
        self.next_check_us = database.host().clock.monotonic_us() + pause_us.unsigned_abs();
        self.persist(database).await;
    }

    /// Returns whether the pass has more slices.
    async fn scrub_next_slice(
        &mut self,
        plan: &BackupPlan,
        database: &Arc<Database>,
        newest_backup_us: Option<i64>,
    ) -> Result<bool> {
        self.inspect_destination(plan, database).await?;
        let now_us = database.wall_us();
        let Some(start) = next_slice_start(&self.state, newest_backup_us, now_us) else {
            return Ok(false);
        };
        let slices_max = (PASS_INTERVAL_US / SLICE_PAUSE_US).unsigned_abs();
        let slice = ScrubSlice { start_cursor: start, bytes_min: SLICE_BYTES, slices_max };
        let outcome = plan.destination.scrub(database, slice).await?;
        for fault in &outcome.report.faults {
            tracing::warn!(file = %fault.file.display(), what = fault.what, "the backup is damaged");
            self.record_damage_marks(true, now_us);
        }
        if let Some(reason) = outcome.report.not_marked {
            let detail = format!("its damage cannot be marked for a repair: {reason}");
            return Err(Error::new(Code::Corrupt, detail));
        }
        if self.state.cursor.is_none() {
            self.state.pass_began_us = Some(now_us);
        }
        self.state.cursor = outcome.next_cursor;
        if self.state.cursor.is_none() {
            tracing::info!("the whole backup was read");
        }
        Ok(self.state.cursor.is_some())
    }

    /// Looks for marks of damage. Fails if the earlier backups are gone.
    pub async fn inspect_destination(
        &mut self,
        plan: &BackupPlan,
        database: &Arc<Database>,
    ) -> Result<()> {
        // A refusal ends if the operator has deleted the file.
        let is_stored = self.persisted.as_ref() == Some(&self.state);
        if self.persisted.is_none() || self.write_refusal_reason.is_some() && is_stored {
            self.load(plan, database).await?;
        }
        let is_gone = self.state.had_backups && plan.first_destination.is_empty().await?;
        self.write_refusal_reason = is_gone.then(|| {
            format!(
                "the earlier backups in {} are gone; mount it again, or check its endpoint. To begin without them, set another \
                 backup.place, or delete {}",
                self.state.destination,
                DestinationState::path(database).display()
            )
        });
        if let Some(refusal) = &self.write_refusal_reason {
            self.next_check_us = 0;
            return Err(Error::new(Code::PreconditionFailed, refusal.clone()));
        }
        if self.state.had_backups {
            self.record_damage_marks(
                plan.destination.has_damage_marks(database).await?,
                database.wall_us(),
            );
        }
        Ok(())
    }

    fn record_damage_marks(&mut self, has_marks: bool, now_us: i64) {
        match (self.state.is_damaged, has_marks) {
            (false, true) => self.repair_due_us = Some(now_us),
            (true, false) => {
                tracing::info!("the backup was repaired");
                self.state.repaired_us = Some(now_us);
                self.repair_due_us = None;
            }
            _ => {}
        }
        self.state.is_damaged = has_marks;
    }

    /// Records that the destination has a backup of this database.
    pub async fn record_has_backups(&mut self, plan: &BackupPlan, database: &Arc<Database>) {
        self.state.had_backups = true;
        // After a change of the service, the earlier one stays here until the next backup has left its note there.
        self.state.endpoint = self.state.endpoint.take().or_else(|| plan.destination.endpoint());
        self.persist(database).await;
    }

    /// Records the end of an attempt. `backup_time_us` is the time of its state, if it has succeeded.
    pub async fn record_attempt(
        &mut self,
        plan: &BackupPlan,
        database: &Arc<Database>,
        backup_time_us: Option<i64>,
    ) {
        self.repair_due_us = None;
        if backup_time_us.is_some() {
            self.state.had_backups = true;
            self.state.last_backup_us = backup_time_us;
            self.state.endpoint = plan.destination.endpoint();
            self.state.earlier.clear();
            if self.state.is_damaged
                && let Err(error) = self.inspect_destination(plan, database).await
            {
                tracing::warn!(%error, "the repair of the backup is not confirmed yet");
            }
        }
        self.persist(database).await;
    }

    /// Forgets what it knows about the backup, because another one has begun.
    pub fn forget_backup(&mut self) {
        self.state.last_backup_us = None;
        self.state.cursor = None;
        self.state.is_damaged = false;
        self.repair_due_us = None;
    }

    /// Delays the next step, because the destination cannot be used now.
    pub fn postpone(&mut self, database: &Database) {
        self.next_check_us = database.host().clock.monotonic_us() + SLICE_PAUSE_US.unsigned_abs();
    }

    /// Begins a pass now, unless one runs or has found damage. It is called when a backup meets damage, because only a
    /// scrub marks damage for a repair.
    pub fn start_pass_now(&mut self) {
        if self.state.cursor.is_none() && !self.state.is_damaged {
            self.state.pass_began_us = None;
            self.next_check_us = 0;
        }
    }

    async fn load(&mut self, plan: &BackupPlan, database: &Arc<Database>) -> Result<()> {
        let task_database = database.clone();
        let destination = plan.first_destination.to_string();
        let persisted =
            run_blocking(move || DestinationState::load(&task_database, &destination)).await?;
        self.state = persisted.clone();
        self.persisted = Some(persisted);
        // A restart may have interrupted the repair.
        self.repair_due_us = self.state.is_damaged.then(|| database.wall_us());
        Ok(())
    }

    /// Stores the state if it has changed. A failure is logged, because a full disk must not stop backups.
    async fn persist(&mut self, database: &Arc<Database>) {
        // A mistyped destination must not replace the state of the right one.
        if !self.state.had_backups || self.persisted.as_ref().is_none_or(|it| *it == self.state) {
            return;
        }
        let task_database = database.clone();
        let state = self.state.clone();
        match run_blocking(move || state.store(&task_database).map(|()| state)).await {
            Ok(state) => self.persisted = Some(state),
            Err(error) => tracing::warn!(%error, "a restart would forget the state of the backups"),
        }
    }

    /// A message for operators if the backups are gone, damaged or unreadable. `failure` is that of the last backup.
    pub fn damage_or_failure_message(&self, failure: Option<&str>) -> Option<String> {
        let destination = &self.state.destination;
        if self.write_refusal_reason.is_some() {
            return self.write_refusal_reason.clone();
        }
        if self.state.is_damaged {
            return Some(match failure {
                None => format!(
                    "the backup in {destination} is damaged, and the next backup repairs it"
                ),
                Some(reason) => format!(
                    "the backup in {destination} is damaged, and the last backup has failed: {reason}"
                ),
            });
        }
        let reason =
            self.last_error.as_ref().filter(|_| self.consecutive_failures >= ALERT_FAILURES_MIN)?;
        Some(format!("the backup in {destination} cannot be verified: {reason}"))
    }

    /// [`BackupScrubState::damage_or_failure_message`], or else a message about a recent repair.
    pub fn alert_message(&self, now_us: i64, failure: Option<&str>) -> Option<String> {
        if let Some(problem) = self.damage_or_failure_message(failure) {
            return Some(problem);
        }
        let destination = &self.state.destination;
        let repaired_us =
            self.state.repaired_us.filter(|it| is_recent(*it, now_us, REPAIR_ALERT_US))?;
        let time = Timestamp::from_micros(repaired_us);
        Some(format!(
            "the backup in {destination} was damaged, and was repaired at {time}; check its storage"
        ))
    }
}

/// Where the next slice begins. `None` if no pass is due, or if another node has made the last backup.
fn next_slice_start(
    state: &DestinationState,
    newest_backup_us: Option<i64>,
    now_us: i64,
) -> Option<ScrubCursor> {
    if state.last_backup_us.is_none() || state.last_backup_us < newest_backup_us {
        return None;
    }
    let is_pass_recent =
        state.pass_began_us.is_some_and(|it| is_recent(it, now_us, PASS_INTERVAL_US));
    state.cursor.clone().or_else(|| (!is_pass_recent).then(ScrubCursor::default))
}

/// A time far in the future comes from a wrong clock, and is not recent.
fn is_recent(time_us: i64, now_us: i64, age_us_max: i64) -> bool {
    now_us.abs_diff(time_us) < age_us_max.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_of_the_last_backup_finishes_its_pass_and_begins_one_each_week() {
        let mut state = DestinationState { last_backup_us: Some(5), ..DestinationState::default() };
        let first = Some(ScrubCursor::default());
        assert_eq!(next_slice_start(&state, Some(5), 0), first);
        assert_eq!(next_slice_start(&state, Some(6), 0), None);
        state.pass_began_us = Some(0);
        assert_eq!(next_slice_start(&state, Some(5), PASS_INTERVAL_US - 1), None);
        assert_eq!(next_slice_start(&state, Some(5), PASS_INTERVAL_US), first);
        assert_eq!(next_slice_start(&state, Some(5), -PASS_INTERVAL_US), first);
        state.cursor = Some(ScrubCursor { name: "a".to_owned(), block: 7 });
        assert_eq!(next_slice_start(&state, None, 2 * PASS_INTERVAL_US), state.cursor);
    }
}
