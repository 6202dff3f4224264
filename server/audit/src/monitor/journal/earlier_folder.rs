//! Brings what version 0.2 has stored in `auditor.json` and `monitor.json` into the journal. The first write stores the
//! result. It then sets `has_journal` in the settings, and each alarm gets the number of its finding, so neither is
//! converted again. Each item has a fixed id, so a crash in between does no harm.

use blockdb::Result;

use super::{
    AuditCommand, Finding, FindingAcceptance, FindingKind, Journal, JournalEntry, Severity,
};
use super::{DATABASE_SUBJECT, LOST_RECORDS_DETAIL};
use crate::monitor::auditor_settings::{AuditorSettings, HistoryIncidents};
use crate::monitor::state::{Alarm, AlarmKind, MonitorState};
use crate::monitor::state_store;

impl Journal {
    pub(super) fn import_earlier_folder(
        &mut self,
        settings: Option<AuditorSettings>,
    ) -> Result<()> {
        let state = state_store::read_state(&self.folder)?;
        let mut findings = Vec::new();
        if let Some(settings) = settings.filter(|it| !it.has_journal) {
            let accepted = Some(FindingAcceptance::default());
            let with_acceptance = |it| Finding { accepted: accepted.clone(), ..it };
            findings.extend(incident_findings(&settings.accepted).map(with_acceptance));
            findings.extend(incident_findings(&settings.reported));
        }
        // The alarm about a replaced log repeats its finding.
        let sentences: Vec<String> =
            findings.iter().filter(|it| it.is_open()).map(|it| it.text.clone()).collect();
        let alarms = state.alarms.iter().filter_map(alarm_finding);
        findings.extend(alarms.filter(|it| !sentences.contains(&it.text)));
        if self.stored_bytes == 0 {
            findings.extend(suspicious_removals(&state));
        }

        let number_before = self.last_number();
        for finding in findings {
            if self.find(finding.collection(), &finding.id).is_none() {
                self.add_numbered(finding);
            }
        }
        // Version 0.2 has reported them, so `accept` needs no further verdict.
        if self.last_number() > number_before {
            self.add(JournalEntry::Shown {
                command: AuditCommand::Monitor,
                up_to: self.last_number(),
            });
        }
        Ok(())
    }
}

/// The id of the finding that an alarm of version 0.2 has become.
pub fn alarm_finding_id(alarm: &Alarm) -> String {
    format!("alarm {} {}", alarm.id, alarm.raised_at)
}

fn incident_findings(incidents: &HistoryIncidents) -> impl Iterator<Item = Finding> + '_ {
    let replaced = incidents
        .replacing
        .iter()
        .map(|origin| Finding::of_replaced_log(origin, Severity::Failure, LOST_RECORDS_DETAIL));
    let missing =
        incidents.dropped.iter().map(|it| Finding::of_missing_log(it, format!("missing {it}")));
    let warnings = incidents.warnings.iter().map(|sentence| {
        let kind = FindingKind::EarlierWarning;
        let finding = Finding::new(kind, Severity::Warning, DATABASE_SUBJECT, sentence.clone(), "");
        Finding { text: sentence.clone(), ..finding }
    });
    replaced.chain(missing).chain(warnings)
}

fn alarm_finding(alarm: &Alarm) -> Option<Finding> {
    let kind = match alarm.kind {
        _ if !alarm.is_open || alarm.finding.is_some() => return None,
        AlarmKind::Contradiction => FindingKind::Contradiction,
        AlarmKind::Retention => FindingKind::BrokenRule,
        AlarmKind::Absence | AlarmKind::Unchecked | AlarmKind::Erasure => return None,
    };
    let id = alarm_finding_id(alarm);
    let finding = Finding::new(kind, Severity::Failure, &alarm.subject, id, &alarm.detail);
    Some(Finding { seen_at: alarm.since.clone(), ..finding })
}

/// The removals that wait for an acknowledgement without an open alarm.
fn suspicious_removals(state: &MonitorState) -> Option<Finding> {
    let mut removals = state.collection_audits.values().flat_map(|watch| &watch.deferred_removals);
    let has_alarm = state.alarms.iter().any(|it| it.is_open && it.kind == AlarmKind::Retention);
    (removals.any(|it| it.has_alarm) && !has_alarm).then(|| {
        let detail = "an earlier round has reported a suspicious removal";
        let kind = FindingKind::SuspiciousRemoval;
        Finding::new(
            kind,
            Severity::Warning,
            DATABASE_SUBJECT,
            "suspicious removal".to_owned(),
            detail,
        )
    })
}
