//! Announces findings and absences: in the monitor's log, and to its webhook.

use blockdb::Result;
use serde_json::json;

use super::journal::{AuditCommand, Severity};
use super::state::{Alarm, AlarmKind};
use super::{Monitor, MonitorLogLevel};

impl Monitor {
    /// Stores for the other commands of an auditor whether their alarms have to wait for a webhook.
    pub(super) fn store_whether_webhook_exists(&mut self) -> Result<()> {
        let has_webhook = self.webhook.is_some();
        let is_monitor = matches!(self.command, AuditCommand::Monitor | AuditCommand::MonitorOnce);
        match &mut self.settings {
            Some(settings) if is_monitor && settings.has_webhook != has_webhook => {
                settings.has_webhook = has_webhook;
                settings.store(&self.options.folder)
            }
            _ => Ok(()),
        }
    }

    /// Brings the alarms up to date with the journal, stores the state, logs what is new, and sends the alarms that are
    /// due. `new_alarms` are those that the caller has raised.
    pub(super) fn publish_alarms(&mut self, mut new_alarms: Vec<Alarm>) -> Result<()> {
        let now_us = self.state_store.now_us();
        let state = &mut self.state_store.state;
        new_alarms.extend(state.follow_journal(&self.journal, now_us));
        // An alarm that another command has raised waits for the webhook of the folder's monitor.
        if self.webhook.is_none() && !self.settings.as_ref().is_some_and(|it| it.has_webhook) {
            state.alarms.iter_mut().for_each(|alarm| alarm.is_webhook_pending = false);
        }
        state.prune_resolved_alarms();
        // Stored before it is sent, so that a crash loses no alarm.
        self.state_store.save()?;
        for Alarm { subject, detail, since, .. } in new_alarms {
            self.log(MonitorLogLevel::Alarm, &format!("{subject}, since {since}: {detail}"));
        }
        let unlogged = self.journal.open().filter(|it| it.number > self.logged_up_to);
        for warning in unlogged.filter(|it| it.severity == Severity::Warning) {
            self.log(MonitorLogLevel::Warning, &warning.text);
        }
        self.logged_up_to = self.journal.last_number();
        self.deliver_alarms()
    }

    /// Sends the alarms that the webhook has not received. The first failure ends this until the next round.
    fn deliver_alarms(&mut self) -> Result<()> {
        let Some(webhook) = self.webhook.as_ref().filter(|_| !self.has_webhook_failed) else {
            return Ok(());
        };
        while let Some(index) =
            self.state_store.state.alarms.iter().position(|alarm| alarm.is_webhook_pending)
        {
            let alarm = &mut self.state_store.state.alarms[index];
            if let Err(error) = webhook.post(alarm_json(&self.options.url, alarm)) {
                self.has_webhook_failed = true;
                self.log(
                    MonitorLogLevel::Warning,
                    &format!("{}; it gets the alarms later", error.detail()),
                );
                break;
            }
            alarm.is_webhook_pending = false;
            // A crash repeats at most one message.
            self.state_store.save()?;
        }
        self.state_store.state.prune_resolved_alarms();
        self.state_store.save()
    }
}

/// The JSON message about an alarm. Chat services show the field `text`.
fn alarm_json(server: &str, alarm: &Alarm) -> String {
    let Alarm { id, kind, subject, detail, since, raised_at, .. } = alarm;
    let label = match kind {
        AlarmKind::Contradiction => "CONTRADICTION",
        AlarmKind::Retention => "BROKEN RULE",
        AlarmKind::Absence => "MISSING",
        AlarmKind::Unchecked => "NOT CHECKED",
        AlarmKind::Erasure => "REMOVAL",
    };
    json!({
        "text": format!("BlockDB monitor, {label}: {subject} at {server}, since {since}: {detail}"),
        "id": id,
        "kind": kind,
        "server": server,
        "subject": subject,
        "detail": detail,
        "since": since,
        "raised_at": raised_at,
    })
    .to_string()
}
