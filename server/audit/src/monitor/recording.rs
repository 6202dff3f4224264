//! Writes what a round or a full verification has seen into the journal, and logs it. The copy is the monitor's own backup.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::proof::{CheckStatus, LogName, VerifierKeys};
use blockdb::unstable::checker::{RetentionEvent, RetentionEventKind, RetentionFindings};
use blockdb::{Error, Result, Timestamp};

use super::journal::{Finding, FindingKind, Journal, Severity};
use super::{Monitor, MonitorLogLevel};

/// Several removals from one collection, which share one message.
struct RemovalSummary {
    /// The description of the first one.
    detail: String,
    count: usize,
}

/// The findings among the events of a log that was read without the monitor's state and copy.
pub fn findings_of_full_read(events: &[(String, RetentionEvent)]) -> impl Iterator<Item = Finding> {
    // Only a round knows whether a copy has compared the erased records with the holds.
    let events =
        events.iter().filter(|(_, it)| it.kind != RetentionEventKind::Suspicious("erasures"));
    events.filter_map(|(name, event)| Finding::of_event(name, event))
}

/// Whether the restore or the empty log of `event` is settled outside of its own finding: by a line `accept` in the
/// user's `keys`, or by the finding about a restore or about the log that it has replaced.
pub fn is_settled(
    event: &RetentionEvent,
    origin: &str,
    keys: &VerifierKeys,
    journal: &Journal,
) -> bool {
    let (RetentionEventKind::Restore(number) | RetentionEventKind::EmptyLog(number)) = event.kind
    else {
        return false;
    };
    let log = LogName { number, ..LogName::of(origin) };
    // Each collection that is created after a restore has the number of that restore.
    let restore_id = format!("restore {number} ");
    let is_explained = || {
        journal.findings().iter().any(|it| it.id.starts_with(&restore_id))
            || journal.find(log.collection(), &format!("replaced {log}")).is_some()
            || journal.ended_logs().any(|it| LogName::of(it).name == log.name)
    };
    keys.accepts_as_separate_histories(LogName { number: number.saturating_sub(1), ..log }, log)
        || matches!(event.kind, RetentionEventKind::EmptyLog(_)) && is_explained()
}

/// Leaves out each drop whose purge is a finding too.
fn without_purged_drops(mut findings: Vec<Finding>, journal: &Journal) -> Vec<Finding> {
    let ids: BTreeSet<String> = findings.iter().map(|it| it.id.clone()).collect();
    findings.retain(|finding| {
        let purge_id = finding.id.strip_prefix("drop ").map(|rest| format!("purge {rest}"));
        purge_id.is_none_or(|id| {
            !ids.contains(&id) && journal.find(finding.collection(), &id).is_none()
        })
    });
    findings
}

impl Monitor {
    /// Stores `findings`, and publishes the alarms of the new ones.
    pub(super) fn record(&mut self, findings: Vec<Finding>) -> Result<()> {
        let number_before = self.journal.last_number();
        self.journal.record(findings, self.command, self.state_store.now_us())?;
        match self.journal.last_number() > number_before {
            true => self.publish_alarms(Vec::new()),
            false => Ok(()),
        }
    }

    /// Stores the finding about the failure of `subject`, if `error` shows a fault of the database.
    pub(super) fn record_error(&mut self, subject: &str, error: &Error) -> Result<()> {
        let is_of_own_file = error.file_and_offset().is_some_and(|(file, _)| {
            let mut own_folders = self.options.backup_folder.iter().chain([&self.options.folder]);
            own_folders.any(|folder| file.starts_with(folder))
                && !file.starts_with(&self.options.url)
        });
        let Some(finding) = Finding::of_error(subject, error).filter(|_| !is_of_own_file) else {
            return Ok(());
        };
        // A replaced log has a finding of its own, by which it is accepted.
        let is_replaced =
            self.journal.replaced_logs().any(|it| it.is_open() && it.text == finding.text);
        match is_replaced {
            true => Ok(()),
            false => self.record(vec![finding]),
        }
    }

    /// Stores that the log `origin` is verified again, if it was missing.
    pub(super) fn record_returned_log(&mut self, origin: &str) -> Result<()> {
        if !self.missing_origins.remove(origin) {
            return Ok(());
        }
        self.options.ignore.retain(|it| it != origin);
        let id = format!("returned {}", self.journal.last_number());
        let detail =
            "it was missing, and the server shows it again, with all that you have verified";
        self.record(vec![Finding::new(
            FindingKind::ReturnedLog,
            Severity::Note,
            origin,
            id,
            detail,
        )])
    }

    /// Stores how each verified log has begun, if it is not the first of its name.
    pub(super) fn record_log_beginnings(&mut self) -> Result<()> {
        let state = &self.state_store.state;
        let mut findings = Vec::new();
        for watch in state.collection_audits.values().filter(|it| state.is_verified(&it.origin)) {
            let log = LogName::of(&watch.origin);
            // A round of version 0.2 has stored only this sentence.
            let last_restore = watch.restored.clone().map(|text| RetentionEvent {
                kind: RetentionEventKind::Restore(log.number),
                id: text.clone(),
                text,
            });
            let event = last_restore.or_else(|| watch.empty_log_event(&watch.origin));
            findings.extend(
                event.and_then(|it| self.weigh_event(log.collection(), &watch.origin, &it)),
            );
        }
        self.record(findings)
    }

    /// The finding about `event`. It is only a note if the user has settled it with an option or a line of the keys.
    fn weigh_event(&self, name: &str, origin: &str, event: &RetentionEvent) -> Option<Finding> {
        let finding = Finding::of_event(name, event)?;
        let is_announced_drop = finding.kind == FindingKind::Drop
            && self.given_options.ignore.iter().any(|it| LogName::of(it).collection() == name);
        match is_announced_drop
            || is_settled(event, origin, &self.given_options.keys, &self.journal)
        {
            true => Some(Finding { severity: Severity::Note, ..finding }),
            false => Some(finding),
        }
    }

    /// Stores and logs the result of checking some leaves of the log `origin`.
    pub(super) fn handle_removals(
        &mut self,
        origin: &str,
        removals: RetentionFindings,
    ) -> Result<()> {
        let RetentionFindings { audit_states, events } = removals;
        let findings =
            events.iter().filter_map(|(name, it)| self.weigh_event(name, origin, it)).collect();
        let findings = without_purged_drops(findings, &self.journal);
        let now_us = self.state_store.now_us();
        // First the findings, because no round sees these leaves again once the state has passed them.
        self.journal.record(findings, self.command, now_us)?;
        self.state_store.state.collection_audits.extend(audit_states);

        let mut permitted_removals = BTreeMap::new();
        for (name, event) in &events {
            let sentence = event.sentence(name);
            match event.kind {
                RetentionEventKind::RemovalSummary | RetentionEventKind::HoldReleased => {
                    self.log(MonitorLogLevel::Info, &sentence);
                    self.round_verdict.add_note("erasures", CheckStatus::Proven, sentence);
                    let summary = RemovalSummary { detail: event.text.clone(), count: 0 };
                    permitted_removals.entry(name).or_insert(summary).count += 1;
                }
                RetentionEventKind::RetentionShortened => {
                    self.log(MonitorLogLevel::Info, &sentence);
                    self.round_verdict.add_note("retention", CheckStatus::Proven, sentence);
                }
                RetentionEventKind::Unchecked(_) | RetentionEventKind::SuspiciousRemoval => {
                    self.state_store.state.record_unchecked(name, &[], event.text.clone(), now_us);
                    self.round_verdict.add_requirement("erasures", CheckStatus::Open, sentence);
                }
                RetentionEventKind::Suspicious("erasures") => {
                    self.report_unproven("erasures", sentence, false)
                }
                _ => {}
            }
        }
        // The alarm about a broken rule replaces the message about the delay.
        for (name, _) in events.iter().filter(|(_, it)| it.kind == RetentionEventKind::Violation) {
            permitted_removals.remove(name);
        }
        let erasure_delay_us = self.state_store.state.delay_us;
        if erasure_delay_us > 0 && self.options.backup_folder.is_some() {
            for (name, RemovalSummary { mut detail, count }) in permitted_removals {
                if count > 1 {
                    detail += &format!("; the log of the monitor has {} more", count - 1);
                }
                let end = Timestamp::from_micros(now_us.saturating_add(erasure_delay_us));
                detail += &format!("; the copy keeps removed documents at least until {end}");
                self.state_store.state.record_delayed_removal(name.clone(), detail, now_us);
            }
        }
        if events.is_empty() { Ok(()) } else { self.publish_alarms(Vec::new()) }
    }
}
