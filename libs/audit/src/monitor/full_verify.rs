//! `verify` for an auditor with a folder: a round of the monitor that also reads the leaves of earlier rounds again,
//! and reports on all.

use blockdb::proof::{Assessment, CheckStatus, Requirement};
use blockdb::{Code, Db, Error, Result, VerifyOptions, VerifyReport};

use super::auditor_settings::HistoryIncidents;
use super::state::AlarmKind;
use super::{AuditorFolder, Monitor, MonitorOptions, RoundPurpose, state_store};

/// Gets the number of leaves that were read, and the total.
type ProgressFn<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// The options, the progress callback and the result of a round that verifies all leaves.
pub(super) struct FullVerification<'a> {
    pub options: VerifyOptions,
    pub progress: ProgressFn<'a>,
    pub report: Result<VerifyReport>,
}

impl FullVerification<'_> {
    /// Records the error that has ended the round, and returns a copy for the monitor's state. Fails if only an
    /// argument was wrong.
    pub fn record_failure(&mut self, error: Error) -> Result<Error> {
        if matches!(error.code(), Code::InvalidArgument | Code::CollectionNotFound) {
            return Err(error);
        }
        // `again` clones an error.
        let error_copy = error.again();
        self.report = Err(error);
        Ok(error_copy)
    }
}

impl AuditorFolder {
    /// Verifies the database of `monitor_options`, and stores its state in the folder. The keys in `options` are not
    /// used. If another monitor has locked the folder, the database is only compared with it. Also returns the
    /// database.
    pub fn verify(
        &self,
        monitor_options: MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<(VerifyReport, Db)> {
        let mut locked_monitor = match Monitor::open(monitor_options.clone(), |_, _| {}) {
            Err(error) if error.code() == Code::Locked => None,
            opened => Some(opened?),
        };
        let mut round_assessment = Assessment::default();
        let report = match &mut locked_monitor {
            Some(locked_monitor) => {
                let report =
                    self.verify_in_round(locked_monitor, &monitor_options, options, progress);
                round_assessment = locked_monitor.assessment();
                // The report lists all removals and ended holds, and not only the new ones.
                round_assessment.requirements.retain(|it| {
                    it.is_required
                        || it.is_warning && !["completeness", "erasures"].contains(&&*it.topic)
                });
                report
            }
            None => {
                state_store::read_state(&self.path)?.assess(&mut round_assessment);
                self.verify_read_only(&monitor_options, options, true, progress)
            }
        };
        // A server that stops responding must not hide an alarm.
        let verified = report.and_then(|report| Ok((report, monitor_options.open_database()?)));
        let (mut report, db) = verified.map_err(|error| match round_assessment.to_result() {
            Err(alarm) if alarm.code() == Code::IntegrityViolation => alarm.note(error.detail()),
            _ => error,
        })?;

        // Merge the findings of the report into the verdict of the round.
        let mut settings = locked_monitor
            .as_ref()
            .and_then(|it| it.settings.clone())
            .unwrap_or_else(|| self.settings.clone());
        self.assess_saved_checkpoints(&mut report.assessment)?;
        settings.remove_accepted_warnings(&mut report.assessment);
        if locked_monitor.is_some() {
            settings.store(&self.path)?;
        }
        for finding in std::mem::take(&mut report.assessment.requirements) {
            // The verdict of the round already describes the history.
            let is_covered_by_round = finding.topic == "history"
                && locked_monitor.is_some()
                // `against` has further checkpoints that the logs must continue.
                && options.against.is_none()
                // `standing` is the status of a finding.
                && (finding.standing == CheckStatus::Proven || !finding.is_required);
            if !is_covered_by_round
                && !round_assessment.requirements.iter().any(|it| is_duplicate(it, &finding))
            {
                round_assessment.requirements.push(finding);
            }
        }
        let state = state_store::read_state(&self.path)?;
        // An `Absence` alarm only says that something could not be verified for too long.
        let has_alarm = state.alarms.iter().any(|it| it.is_open && it.kind != AlarmKind::Absence);
        if has_alarm && !state.has_failures() || settings.reported != HistoryIncidents::default() {
            round_assessment.add_caveat("next step", CheckStatus::Open, "ask the operator, and if the explanation satisfies you, run `blockdb auditor accept`");
        }
        report.assessment = round_assessment;
        Ok((report, db))
    }

    fn verify_in_round(
        &self,
        locked_monitor: &mut Monitor,
        monitor_options: &MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<VerifyReport> {
        locked_monitor.purpose = RoundPurpose::Verify;
        let stop = options.stop.clone().unwrap_or_default();
        if !monitor_options.is_remote() {
            // The check of a folder's files reads the remembered records, and its tables and indexes too.
            locked_monitor.run_single_round(None, &stop)?;
            return self.verify_read_only(monitor_options, options, false, progress);
        }
        // The round itself checks the witnesses and the stored checkpoints.
        let mut keys = locked_monitor.options.keys.without_requirements().into_owned();
        keys.remove_witnesses();
        let mut full_verification = FullVerification {
            options: VerifyOptions { verifier_keys: Some(keys), ..options.clone() },
            progress,
            report: Err(Error::new(
                Code::Unavailable,
                "interrupted; your folder keeps what was verified so far",
            )),
        };
        locked_monitor.run_single_round(Some(&mut full_verification), &stop)?;
        full_verification.report
    }

    /// Verifies the database with the checkpoints of this folder, which is not changed.
    fn verify_read_only(
        &self,
        monitor_options: &MonitorOptions,
        options: &VerifyOptions,
        needs_witnesses: bool,
        progress: ProgressFn<'_>,
    ) -> Result<VerifyReport> {
        let state = state_store::read_state(&self.path)?;
        let mut keys = self.trusted_keys()?;
        keys.retain_checkpoints(|it| state.is_verified(&it.checkpoint.origin));
        match needs_witnesses {
            true => keys.require_witnesses(monitor_options.witnesses_min)?,
            false => keys.remove_witnesses(),
        }
        monitor_options
            .open_database()?
            .verify(&VerifyOptions { verifier_keys: Some(keys), ..options.clone() }, progress)
    }
}

/// Whether `existing` already states `finding`. An alarm puts its time between the name and the sentence.
fn is_duplicate(existing: &Requirement, finding: &Requirement) -> bool {
    let sentence = finding.text.split_once(": ").map_or(&*finding.text, |(_, it)| it);
    existing.text == finding.text
        || finding.topic == "rules"
            && existing.standing == finding.standing
            && existing.text.contains(sentence)
}
