//! `verify` for an auditor with a folder: a round of the monitor that also reads the leaves of earlier rounds again,
//! and reports on all.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::proof::{Assessment, CheckStatus, LogName, Requirement};
use blockdb::unstable::checker::RetentionEventKind;
use blockdb::{Code, Db, Error, Fault, Reason, Result, Timestamp, VerifyOptions, VerifyReport};

use super::journal::{AuditCommand, CheckRecord, Finding, FindingKind, Journal, Severity};
use super::recording::{findings_of_full_read, is_settled};
use super::scratch_state::ScratchState;
use super::state::MonitorState;
use super::{AuditorFolder, Monitor, MonitorOptions, verdict};

/// Limit of the findings that one run makes of the faults of one collection. A damaged file can have millions.
const FAULT_FINDINGS_MAX: usize = 5;

/// The result of [`AuditorFolder::audit`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Audit {
    /// What was read. Its assessment is the verdict, which includes all open findings.
    pub report: VerifyReport,
    /// The findings that are not accepted, the new ones first.
    pub findings: Vec<Finding>,
    /// The notes that no earlier `verify` has shown, such as erasures.
    pub new_notes: Vec<Finding>,
    /// The last earlier `verify`.
    pub previous_check: Option<CheckRecord>,
    /// When the run has ended.
    pub time: Timestamp,
    /// The address of the database.
    pub address: String,
    /// The database, or why it could not be verified.
    pub database: Result<Db>,
}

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
        if is_usage_error(&error) {
            return Err(error);
        }
        let error_copy = error.duplicate();
        self.report = Err(error);
        Ok(error_copy)
    }
}

impl AuditorFolder {
    /// [`AuditorFolder::audit`], which fails if the database could not be verified. Also returns the database.
    pub fn verify(
        &self,
        monitor_options: MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<(VerifyReport, Db)> {
        let Audit { report, database, .. } = self.audit(monitor_options, options, progress)?;
        Ok((report, database?))
    }

    /// Verifies the database of `monitor_options`, and stores its state and the findings in the folder. The keys in
    /// `options` are not used. If a monitor has locked the folder, only the findings and the newest checkpoints are stored.
    ///
    /// It fails only for wrong options and for a fault of the folder, so that a server that is down hides no finding.
    pub fn audit(
        &self,
        monitor_options: MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<Audit> {
        // A file that is checked during the round can be newer than its checkpoints.
        let checked_files = self.saved_checkpoints()?;
        let mut scratch_state = None;
        let mut monitor = match Monitor::open(monitor_options.clone(), |_, _| {}) {
            Err(error) if error.code() == Code::Locked => {
                let folder = scratch_state.insert(ScratchState::copy_of(&self.path)?).path.clone();
                let mut monitor =
                    Monitor::open(MonitorOptions { folder, ..monitor_options.clone() }, |_, _| {})?;
                monitor.journal = Journal::read(&self.path)?;
                monitor
            }
            opened => opened?,
        };
        let round_folder = AuditorFolder { path: monitor.options.folder.clone(), ..self.clone() };
        let report =
            round_folder.verify_in_round(&mut monitor, &monitor_options, options, progress);
        if scratch_state.is_some() {
            self.save_checkpoints_of_copy(&monitor)?;
        }
        let (mut report, database) = match report {
            Ok(report) => (report, monitor_options.open_database()),
            Err(error) if is_usage_error(&error) => return Err(error),
            Err(error) => (VerifyReport::default(), Err(error)),
        };

        // Store what the report has beyond the round.
        let now_us = monitor_options.clock.wall_us();
        let state = monitor.state_store.state.clone();
        let mut journal = Journal::read(&self.path)?;
        let mut findings = self.findings_of_report(&report, &state, &journal)?;
        let error = database.as_ref().err();
        let is_current = error.is_none() && report.interrupted.is_none();
        findings.extend(
            round_folder.findings_of_checked_files(checked_files, is_current.then_some(&state))?,
        );
        journal.record(findings, AuditCommand::Verify, now_us)?;

        // Compute the verdict.
        let shown_up_to = journal.shown_up_to(AuditCommand::Verify);
        let findings = verdict::open_findings(&journal, &state, shown_up_to);
        let is_new_note = |it: &&Finding| it.number > shown_up_to && it.severity == Severity::Note;
        let new_notes: Vec<Finding> =
            journal.findings().iter().filter(is_new_note).cloned().collect();
        let mut notes = Assessment::default();
        for note in &new_notes {
            let topic = match note.kind {
                FindingKind::WeakenedRule => "retention",
                FindingKind::Erasure | FindingKind::Unchecked => "erasures",
                _ => "restores",
            };
            notes.add_note(topic, CheckStatus::Proven, &*note.text);
        }
        let mut lines = notes.requirements;
        lines.extend(round_lines(&monitor));
        let is_history_described = options.against.is_none();
        lines.extend(report_lines(&report, is_history_described));
        let mut assessment = verdict::assess(&findings, &state, lines);
        if let Some(error) = error.filter(|_| !state.has_failures()) {
            assessment.add_requirement("records", CheckStatus::Open, error.detail());
        }
        if !findings.is_empty() && !state.has_rollback() {
            let advice = "ask the operator, and if the explanation satisfies you, run `blockdb auditor accept`";
            assessment.add_note("next step", CheckStatus::Open, advice);
        }
        journal.mark_shown(AuditCommand::Verify)?;

        // The exit status of a failed verdict is that of its finding, and not that of a server that is down.
        let database = database.map_err(|error| match assessment.to_result() {
            Err(failure) if failure.code() == Code::IntegrityViolation => {
                failure.note(error.detail())
            }
            _ => error,
        });
        report.assessment = assessment;
        Ok(Audit {
            report,
            findings,
            new_notes,
            previous_check: journal
                .checks()
                .iter()
                .rfind(|it| it.command == AuditCommand::Verify)
                .cloned(),
            time: Timestamp::from_micros(now_us),
            address: monitor_options.url,
            database,
        })
    }

    /// The findings about the faults and the events of `report`.
    fn findings_of_report(
        &self,
        report: &VerifyReport,
        state: &MonitorState,
        journal: &Journal,
    ) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        let mut counts = BTreeMap::new();
        for fault in report.faults.iter().filter(|it| is_finding(it)) {
            let count = counts.entry(&fault.collection).or_insert(0);
            *count += 1;
            // The round can have met the same fault.
            let is_known = || {
                journal
                    .open()
                    .any(|it| it.kind == FindingKind::Contradiction && it.detail() == fault.what)
            };
            if *count <= FAULT_FINDINGS_MAX && !is_known() {
                findings.push(Finding::of_fault(fault));
            }
        }
        let keys = self.settings.trusted_keys()?;
        let origins: BTreeMap<&str, &str> =
            state.logs.keys().map(|origin| (LogName::of(origin).collection(), &**origin)).collect();
        for named_event @ (name, event) in &report.events {
            let is_note =
                origins.get(&**name).is_some_and(|it| is_settled(event, it, &keys, journal));
            findings.extend(findings_of_full_read(std::slice::from_ref(named_event)).map(
                |finding| Finding {
                    severity: if is_note { Severity::Note } else { finding.severity },
                    ..finding
                },
            ));
        }
        Ok(findings)
    }

    fn verify_in_round(
        &self,
        locked_monitor: &mut Monitor,
        monitor_options: &MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<VerifyReport> {
        let stop = options.stop.clone().unwrap_or_default();
        if !monitor_options.is_remote() {
            // The check of a folder's files reads the remembered records, and its tables and indexes too.
            locked_monitor.run_single_round(AuditCommand::Verify, None, &stop)?;
            return self.verify_files(locked_monitor, monitor_options, options, progress);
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
        locked_monitor.run_single_round(
            AuditCommand::Verify,
            Some(&mut full_verification),
            &stop,
        )?;
        full_verification.report
    }

    /// Verifies the files of the database with the checkpoints that the round of `monitor` has verified.
    fn verify_files(
        &self,
        monitor: &Monitor,
        monitor_options: &MonitorOptions,
        options: &VerifyOptions,
        progress: ProgressFn<'_>,
    ) -> Result<VerifyReport> {
        let mut keys = self.keys_with_checkpoints(&monitor.journal)?;
        keys.retain_checkpoints(|it| monitor.state_store.state.is_verified(&it.checkpoint.origin));
        keys.remove_witnesses();
        monitor_options
            .open_database()?
            .verify(&VerifyOptions { verifier_keys: Some(keys), ..options.clone() }, progress)
    }
}

fn is_usage_error(error: &Error) -> bool {
    matches!(error.code(), Code::InvalidArgument | Code::CollectionNotFound)
}

/// Whether `fault` belongs in the journal. A wrong key or file of the auditor says nothing about the database, and only a
/// round can weigh a replaced log.
fn is_finding(fault: &Fault) -> bool {
    let is_wrong_key_or_other_log = fault.is_of_argument()
        && matches!(fault.reason, Some(Reason::InvalidSignature | Reason::OtherHistory));
    !is_wrong_key_or_other_log && !is_of_invalid_file(fault)
}

/// Whether a proof or a checkpoint that the auditor has passed is invalid by itself. If a valid one contradicts a log,
/// the fault names the collection.
fn is_of_invalid_file(fault: &Fault) -> bool {
    matches!(fault.file.to_str(), Some("expect" | "against")) && fault.collection.is_none()
}

/// The lines of the round that the journal does not replace.
fn round_lines(monitor: &Monitor) -> Vec<Requirement> {
    let is_needed = |it: &&Requirement| {
        it.is_required || it.is_warning && !["completeness", "erasures"].contains(&&*it.topic)
    };
    monitor.last_verdict.requirements.iter().filter(is_needed).cloned().collect()
}

/// The lines of `report` that neither the journal nor the round replaces.
fn report_lines(report: &VerifyReport, is_history_described: bool) -> Vec<Requirement> {
    let events = report.events.iter();
    let events =
        events.filter(|(_, it)| !matches!(it.kind, RetentionEventKind::PostponedErasure(_)));
    let faults = report.faults.iter().filter(|it| is_finding(it));
    let sentences: BTreeSet<String> = events
        .map(|(name, it)| it.sentence(name))
        .chain(faults.map(|it| it.what.clone()))
        .collect();
    let is_replaced = |it: &Requirement| {
        let is_plain = it.standing == CheckStatus::Proven || !it.is_required;
        sentences.contains(&it.text) || is_history_described && it.topic == "history" && is_plain
    };
    report.assessment.requirements.iter().filter(|it| !is_replaced(it)).cloned().collect()
}
