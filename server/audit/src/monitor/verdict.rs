//! Builds a verdict from the open findings of the journal, the current failures, and what the last round has proven. The
//! copy is the monitor's own backup. `CheckStatus::Open` marks a line that is neither proven nor refuted.

use blockdb::proof::{Assessment, CheckStatus, Requirement};
use blockdb::{Error, Result, Timestamp};

use super::journal::{AuditCommand, CheckRecord, Finding, FindingKind, Journal, Severity};
use super::metrics::RoundMetrics;
use super::round::WitnessSignature;
use super::state::{FORK_MESSAGE, MonitorState, ROLLBACK_MESSAGE};
use super::{Monitor, MonitorLogLevel};

const DAY_US: i64 = 86_400_000_000;
/// A server has each log signed again daily, so it can miss one day without a warning.
const WITNESS_SIGNATURE_AGE_US_MAX: i64 = 2 * DAY_US;

/// The open findings as a verdict shows them. Those after the number `shown_up_to` are new, and come first.
pub fn open_findings(journal: &Journal, state: &MonitorState, shown_up_to: u64) -> Vec<Finding> {
    let show = |finding: &Finding| {
        let past_detail = match finding.detail() {
            _ if !state.has_verified_collection(finding.collection()) => None,
            ROLLBACK_MESSAGE => {
                Some("the database was an older copy then, and has had the newer data again since")
            }
            FORK_MESSAGE => Some(
                "the database had another history then, and has had the verified one again since",
            ),
            _ => None,
        };
        let past_text = past_detail.map(|it| format!("{}: {it}", finding.collection()));
        let text = past_text.unwrap_or_else(|| finding.text.clone());
        Finding { text, is_new: finding.number > shown_up_to, ..finding.clone() }
    };
    let mut findings: Vec<Finding> = journal.open().map(show).collect();
    findings.sort_by_key(|it| (!it.is_new, std::cmp::Reverse(it.severity)));
    findings
}

/// The verdict with `findings`, the failures of `state`, and the `other_lines`. It has each sentence once.
pub fn assess(
    findings: &[Finding],
    state: &MonitorState,
    other_lines: impl IntoIterator<Item = Requirement>,
) -> Assessment {
    let mut all = Assessment::default();
    for Finding { kind, severity, text, .. } in findings {
        match severity {
            Severity::Failure => all.add_requirement(kind.topic(), CheckStatus::Failed, text),
            _ => all.add_warning(kind.topic(), CheckStatus::Open, text),
        }
    }
    state.assess(&mut all);
    all.requirements.extend(other_lines);

    let mut verdict = Assessment::default();
    let mut index_by_text = std::collections::HashMap::new();
    for line in all.requirements {
        let index = *index_by_text.entry(line.text.clone()).or_insert(verdict.requirements.len());
        match verdict.requirements.get_mut(index) {
            Some(existing) => existing.is_required |= line.is_required,
            None => verdict.requirements.push(line),
        }
    }
    verdict
}

impl Monitor {
    /// The verdict of the last round, with all findings that are not accepted.
    pub fn assessment(&self) -> Assessment {
        let lines = self.last_verdict.requirements.iter().cloned();
        assess(&self.findings(), &self.state_store.state, lines)
    }

    /// The findings that are not accepted, the new ones first.
    pub fn findings(&self) -> Vec<Finding> {
        open_findings(&self.journal, &self.state_store.state, self.shown_before_round)
    }

    /// Returns the worst open problem, or `None` if everything is verified and all alarms are delivered.
    ///
    /// - `integrity_violation`: a log contradicts itself or its signatures, or a removal has broken a rule;
    /// - `not_found`: the server or a log is missing for longer than the option `patience`;
    /// - `unavailable`: something could not be verified yet, or the webhook has not received all alarms;
    /// - `unverified`: the last round could not check a statement or an erasure, or it was stopped.
    pub fn outcome_error(&self) -> Option<Error> {
        let has_verdict = !self.last_verdict.requirements.is_empty();
        let unproven_error = || self.last_verdict.to_result().err().filter(|_| has_verdict);
        self.state_store.state.worst_problem().or_else(unproven_error)
    }

    /// Ends the verdict of a round that has verified `log_count` logs.
    pub(super) fn finish_verdict(&mut self, log_count: usize, is_first_round: bool) -> Result<()> {
        self.record_log_beginnings()?;
        let mut verdict = std::mem::take(&mut self.round_verdict);
        self.assess_history(&mut verdict, is_first_round);
        match log_count {
            0 => verdict.add_warning("history", CheckStatus::Open, "no collection was verified"),
            _ => self.assess_witnesses(&mut verdict),
        }
        let delayed_count: usize = self
            .state_store
            .state
            .collection_audits
            .values()
            .map(|it| it.deferred_removals.len())
            .sum();
        if delayed_count > 0 && self.options.backup_folder.is_some() {
            let text = format!(
                "{delayed_count} erasures or drops have not reached the copy, because of a rule or your delay"
            );
            verdict.add_note("erasures", CheckStatus::Proven, text);
        }
        if self
            .state_store
            .state
            .collection_audits
            .values()
            .flat_map(|it| &it.deferred_removals)
            .any(|it| it.has_alarm)
        {
            let advice = if self.settings.is_some() {
                "run `blockdb auditor accept`"
            } else {
                "add --acknowledge once"
            };
            let text = format!("a reported removal is still open; examine it, and then {advice}");
            verdict.add_requirement("erasures", CheckStatus::Open, text);
        }
        // A monitor that keeps running prints no verdict, so its log names each old signature once.
        let is_new_warning = |it: &&Requirement| {
            it.topic == "witnesses" && !self.last_verdict.requirements.contains(it)
        };
        for warning in verdict.warnings().filter(is_new_warning) {
            self.log(MonitorLogLevel::Warning, &warning.text);
        }
        self.last_verdict = verdict;
        match self.command {
            AuditCommand::Monitor | AuditCommand::MonitorOnce => self.store_outcome(log_count),
            AuditCommand::Verify | AuditCommand::Check => Ok(()),
        }
    }

    /// A required line decides the verdict. A notice does not, but is a warning unless it is proven. A caveat is a limit
    /// of the check, and never a warning.
    fn assess_history(&self, verdict: &mut Assessment, is_first_round: bool) {
        let is_loss =
            |it: &&Finding| matches!(it.kind, FindingKind::ReplacedLog | FindingKind::MissingLog);
        let mut losses = self.journal.findings().iter().filter(is_loss);
        let has_failed =
            |it: &Finding| it.severity == Severity::Failure && it.kind.topic() == "history";
        let text = if self.state_store.state.has_failures() || self.journal.open().any(has_failed) {
            return;
        } else if is_first_round {
            "this is the first state that your folder remembers, and later ones must continue it"
        } else if losses.clone().any(Finding::is_open) {
            "the database still has all that you have verified before, apart from the losses in the findings"
        } else if losses.any(|it| it.kind == FindingKind::ReplacedLog)
            || self.journal.ended_logs().next().is_some()
        {
            "the database still has all that you have verified before, apart from the losses that you have accepted"
        } else {
            "the database still has all that you have verified before"
        };
        verdict.add_requirement("history", CheckStatus::Proven, text);
    }

    fn assess_witnesses(&self, verdict: &mut Assessment) {
        let keys = &self.options.keys;
        let required = keys.witnesses_min();
        if required == 0 {
            if keys.witness_count() > 0 {
                let text = "the witnesses in your file were not checked; add the line `witnesses 1` to require one";
                verdict.add_warning("witnesses", CheckStatus::Open, text);
            }
            return;
        }
        let mut text = format!("the required witnesses ({required}) have signed the collections");
        if let Some(WitnessSignature { time_us, collection, is_renewed }) = &self.oldest_signature {
            let time = Timestamp::from_micros(*time_us);
            let age_us = self.state_store.now_us().saturating_sub(*time_us);
            if *is_renewed && age_us > WITNESS_SIGNATURE_AGE_US_MAX {
                let warning = format!(
                    "the witnesses have last signed {collection:?} at {time}, although the server asks them daily; so \
                     this can be an older copy that lacks later records"
                );
                verdict.add_warning("witnesses", CheckStatus::Open, warning);
            }
            text += &format!("; the oldest signature is of {time}, on {collection:?}");
        }
        if !self.state_store.state.has_failures() {
            verdict.add_requirement("witnesses", CheckStatus::Proven, text);
        }
    }

    /// Stores that the monitor has reported its findings, its metrics, and one check for each day and each change of its
    /// verdict.
    fn store_outcome(&mut self, log_count: usize) -> Result<()> {
        self.publish_alarms(Vec::new())?;
        self.journal.mark_shown(self.command)?;
        let now_us = self.state_store.now_us();
        let time = Timestamp::from_micros(now_us).to_string();
        let verdict = self.assessment().headline();
        let day = |time: &str| time.split('T').next().map(str::to_owned);
        let previous = self.journal.checks().iter().rfind(|it| it.command == self.command);
        if previous.is_none_or(|it| it.verdict != verdict || day(&it.time) != day(&time)) {
            let scope = "the new entries of all collections".to_owned();
            self.journal.record_check(CheckRecord {
                time,
                command: self.command,
                scope,
                verdict,
            })?;
        }
        let metrics = RoundMetrics {
            end_us: now_us,
            is_success: log_count > 0 && !self.state_store.state.has_failures(),
            open_finding_count: self.journal.open().count(),
        };
        metrics.store(&*self.state_store.host.vfs, &self.options.folder)
    }

    /// Warns once in a round that the copy does not follow the audit log any more.
    pub(super) fn warn_retained_audit_log(&mut self) {
        let text = "a restore has lost events of _audit; the copy keeps them, so only a new copy gets the later events";
        if self.round_verdict.warnings().all(|it| it.text != text) {
            self.round_verdict.add_warning("restores", CheckStatus::Open, text);
        }
    }

    /// Warns of a key rotation to the given verifier key.
    pub(super) fn warn_of_key_rotation(&mut self, verifier_key: &str) {
        let advice = if self.settings.is_some() {
            " with `blockdb auditor init --verifier-key KEY`"
        } else {
            ""
        };
        let text = format!(
            "the server also signs with the key {verifier_key}, which is not in your verifier keys: it has begun a \
             key rotation; confirm the new key with its operator, and add it{advice} before the old one stops signing"
        );
        self.report_unproven("keys", text, false);
    }

    /// Logs something that the round has not proven. It prevents success if it `is_required`.
    pub(super) fn report_unproven(&mut self, topic: &str, text: String, is_required: bool) {
        self.log(MonitorLogLevel::Warning, &text);
        if is_required {
            self.round_verdict.add_requirement(topic, CheckStatus::Open, text)
        } else {
            self.round_verdict.add_warning(topic, CheckStatus::Open, text)
        }
    }
}
