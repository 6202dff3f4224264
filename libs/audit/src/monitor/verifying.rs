//! `verify` for an auditor with a folder: a round of the monitor that also reads the leaves of earlier rounds again,
//! and reports on all.

use blockdb::proof::{Assessment, Requirement, Standing};
use blockdb::{Code, Db, Error, Result, VerifyOptions, VerifyReport};

use super::settings::Events;
use super::state::Kind;
use super::{AuditorFolder, Monitor, MonitorOptions, Purpose, memory};

/// Gets the number of leaves that were read, and the total.
type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// The options, the progress callback and the result of a round that verifies all leaves.
pub(super) struct Whole<'a> {
    pub options: VerifyOptions,
    pub progress: Progress<'a>,
    pub report: Result<VerifyReport>,
}

impl Whole<'_> {
    /// Records the error that has ended the round, and returns a copy for the monitor's state. Fails if only an
    /// argument was wrong.
    pub fn note_failure(&mut self, error: Error) -> Result<Error> {
        if matches!(error.code(), Code::InvalidArgument | Code::CollectionNotFound) {
            return Err(error);
        }
        let remembered = error.again();
        self.report = Err(error);
        Ok(remembered)
    }
}

impl AuditorFolder {
    /// Verifies the database of `monitor_options`, and stores its state in the folder. The keys in `options` are not
    /// used. If another monitor has locked the folder, the database is only compared with it. Also returns the
    /// database.
    pub fn verify(
        &self,
        monitor: MonitorOptions,
        options: &VerifyOptions,
        progress: Progress<'_>,
    ) -> Result<(VerifyReport, Db)> {
        let mut own = match Monitor::open(monitor.clone(), |_, _| {}) {
            Err(error) if error.code() == Code::Locked => None,
            opened => Some(opened?),
        };
        let mut verdict = Assessment::default();
        let report = match &mut own {
            Some(own) => {
                let report = self.verify_in_round(own, &monitor, options, progress);
                verdict = own.assessment();
                // The report lists all removals and ended holds, and not only the new ones.
                verdict.requirements.retain(|it| {
                    it.is_required
                        || it.is_warning && !["completeness", "erasures"].contains(&&*it.topic)
                });
                report
            }
            None => {
                memory::read_state(&self.path)?.assess(&mut verdict);
                self.compare(&monitor, options, true, progress)
            }
        };
        // A server that stops responding must not hide an alarm.
        let verified = report.and_then(|report| Ok((report, monitor.open_database()?)));
        let (mut report, db) = verified.map_err(|error| match verdict.to_result() {
            Err(alarm) if alarm.code() == Code::IntegrityViolation => alarm.note(error.detail()),
            _ => error,
        })?;

        // Merge the findings of the report into the verdict of the round.
        let mut settings = own
            .as_ref()
            .and_then(|it| it.settings.clone())
            .unwrap_or_else(|| self.settings.clone());
        self.assess_checked(&mut report.assessment)?;
        settings.sift(&mut report.assessment);
        if own.is_some() {
            settings.store(&self.path)?;
        }
        for found in std::mem::take(&mut report.assessment.requirements) {
            // The verdict of the round already describes the history.
            let is_of_round = found.topic == "history"
                && own.is_some()
                && options.against.is_none()
                && (found.standing == Standing::Proven || !found.is_required);
            if !is_of_round && !verdict.requirements.iter().any(|it| repeats(it, &found)) {
                verdict.requirements.push(found);
            }
        }
        let state = memory::read_state(&self.path)?;
        let has_alarm = state.alarms.iter().any(|it| it.is_open && it.kind != Kind::Absence);
        if has_alarm && !state.has_failures() || settings.reported != Events::default() {
            verdict.limit("next step", Standing::Open, "ask the operator, and if the explanation satisfies you, run `blockdb auditor accept`");
        }
        report.assessment = verdict;
        Ok((report, db))
    }

    fn verify_in_round(
        &self,
        own: &mut Monitor,
        monitor: &MonitorOptions,
        options: &VerifyOptions,
        progress: Progress<'_>,
    ) -> Result<VerifyReport> {
        own.purpose = Purpose::Verify;
        let stop = options.stop.clone().unwrap_or_default();
        if !monitor.is_of_server() {
            // The check of a folder's files reads the remembered records, and its tables and indexes too.
            own.only_round(None, &stop)?;
            return self.compare(monitor, options, false, progress);
        }
        // The round itself checks the witnesses and the stored checkpoints.
        let mut keys = own.options.keys.without_requirements().into_owned();
        keys.remove_witnesses();
        let mut whole = Whole {
            options: VerifyOptions { verifier_keys: Some(keys), ..options.clone() },
            progress,
            report: Err(Error::new(
                Code::Unavailable,
                "interrupted; your folder keeps what was verified so far",
            )),
        };
        own.only_round(Some(&mut whole), &stop)?;
        whole.report
    }

    /// Verifies the database with the checkpoints of this folder, which is not changed.
    fn compare(
        &self,
        monitor: &MonitorOptions,
        options: &VerifyOptions,
        needs_witnesses: bool,
        progress: Progress<'_>,
    ) -> Result<VerifyReport> {
        let state = memory::read_state(&self.path)?;
        let mut keys = self.file()?;
        keys.retain_checkpoints(|it| state.is_verified(&it.checkpoint.origin));
        match needs_witnesses {
            true => keys.require_witnesses(monitor.witnesses_min)?,
            false => keys.remove_witnesses(),
        }
        monitor
            .open_database()?
            .verify(&VerifyOptions { verifier_keys: Some(keys), ..options.clone() }, progress)
    }
}

/// Whether `existing` already states `finding`. An alarm puts its time between the name and the sentence.
fn repeats(known: &Requirement, found: &Requirement) -> bool {
    let sentence = found.text.split_once(": ").map_or(&*found.text, |(_, it)| it);
    known.text == found.text
        || found.topic == "rules"
            && known.standing == found.standing
            && known.text.contains(sentence)
}
