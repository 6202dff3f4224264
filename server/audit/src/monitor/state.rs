//! The state of a monitor: the verified size of each log, current failures, and unresolved alarms. Decisions are
//! functions of this state and a time. The driver in `monitor.rs` does all I/O. An alarm about a contradiction or a broken
//! rule only announces findings of the journal, and ends with them.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::proof::{Assessment, CheckStatus, Checkpoint, LogName};
use blockdb::unstable::checker::CollectionAuditStates;
use blockdb::unstable::collections::SYSTEM_COLLECTION_NAME;
use blockdb::{Code, Error, Timestamp};
use serde::{Deserialize, Serialize};

use super::journal::{
    Finding, FindingKind, Journal, Severity, alarm_finding_id, missing_log_detail,
};

/// The subject of failures that concern no single log. Names of collections have no spaces.
pub const SERVER_SUBJECT: &str = "the server";
/// The failure of a log that was rolled back. Unlike a restore, this cannot be accepted.
pub const ROLLBACK_MESSAGE: &str = "the database is an older copy, which lacks entries that you have verified; the operator must bring the newer data back";
/// The failure of a log that has other entries in the place of verified ones. This cannot be accepted either.
pub const FORK_MESSAGE: &str = "the database is an older copy that has taken new writes, or its history was rewritten (a fork), so it lacks entries that you have verified; the operator must bring the newer data back";
/// The version of the state file.
pub const STATE_FILE_VERSION: u32 = 1;
/// Limit of [`MonitoredLog::unaudited_commitments`].
const UNCHECKED_SEQS_MAX: usize = 1000;

/// The contents of the state file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MonitorState {
    pub version: u32,
    /// The number of the next alarm.
    next_alarm: u64,
    /// All verified logs, by origin.
    pub logs: BTreeMap<String, MonitoredLog>,
    /// Current failures, by subject: an origin, the name of a collection that was never verified, or
    /// [`SERVER_SUBJECT`].
    failures: BTreeMap<String, OngoingFailure>,
    /// Alarms that are open or not delivered.
    pub alarms: Vec<Alarm>,
    /// For each collection, its retention rules and the removals that the copy has not applied yet. If a collection is
    /// missing here, its log is read again.
    #[serde(rename = "watches", default)]
    pub collection_audits: CollectionAuditStates,
    /// How long the copy keeps removed documents, as the user has last set it.
    #[serde(default)]
    pub delay_us: i64,
    /// When the collections were last listed. Those that are not in `collection_audits` were created later. 0 if that is
    /// unknown.
    #[serde(default)]
    pub listed_us: i64,
}

/// A verified log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitoredLog {
    pub collection: String,
    /// All leaves before this one were verified.
    pub size: u64,
    /// The sequence numbers of the newest map commitments that could not be audited.
    #[serde(rename = "unchecked", default, skip_serializing_if = "Vec::is_empty")]
    pub unaudited_commitments: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OngoingFailure {
    /// Microseconds since 1970.
    since_us: i64,
    /// The detail of the latest error.
    why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmKind {
    /// The log contradicts itself or its signatures. Open until its findings are accepted.
    Contradiction,
    /// An erasure or a drop has broken a rule, by the clock of the monitor. Open until its findings are accepted.
    Retention,
    /// Something could not be verified for too long. Open until it is verified again.
    Absence,
    /// Map commitments could not be audited. This is only reported, because an erasure soon after a commitment causes
    /// it.
    Unchecked,
    /// The delay of a permitted removal has begun. This is only reported.
    Erasure,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub id: u64,
    pub kind: AlarmKind,
    pub subject: String,
    pub detail: String,
    /// The first failure that led to this alarm, RFC 3339.
    pub since: String,
    /// RFC 3339.
    pub raised_at: String,
    pub is_open: bool,
    /// Whether a webhook still has to receive it.
    #[serde(rename = "is_due")]
    pub is_webhook_pending: bool,
    /// The number of the last finding that it announces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<u64>,
}

/// The results of one round.
#[derive(Debug, Default)]
pub struct RoundResults {
    /// The logs that were verified up to their newest checkpoint: their origins, and the names of their collections.
    verified_subjects: BTreeSet<String>,
    failed_subjects: BTreeMap<String, Error>,
    /// The known logs that the server has not listed.
    pub missing_origins: Vec<String>,
    has_postponed_log: bool,
}

impl Default for MonitorState {
    fn default() -> Self {
        MonitorState {
            version: STATE_FILE_VERSION,
            next_alarm: 1,
            logs: BTreeMap::new(),
            failures: BTreeMap::new(),
            alarms: Vec::new(),
            collection_audits: CollectionAuditStates::default(),
            delay_us: 0,
            listed_us: 0,
        }
    }
}

impl MonitorState {
    /// Stores that the first `size` leaves of a log are verified. Other logs of its name are not expected any more: the
    /// round has proven that this one continues them, or the user has accepted it.
    pub fn record_verified(&mut self, origin: &str, collection: &str, size: u64) {
        if !self.logs.contains_key(origin) {
            let name = LogName::of(origin).name;
            self.logs.retain(|other, _| LogName::of(other).name != name);
        }
        let unchecked =
            self.logs.remove(origin).map(|log| log.unaudited_commitments).unwrap_or_default();
        self.logs.insert(
            origin.to_owned(),
            MonitoredLog {
                collection: collection.to_owned(),
                size,
                unaudited_commitments: unchecked,
            },
        );
    }

    /// Whether the last round could not verify something.
    pub fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Whether the last round has found an older copy of the database.
    pub fn has_rollback(&self) -> bool {
        self.failures.values().any(|it| is_rollback(&it.why))
    }

    /// Whether the last round has verified the log `origin`.
    pub fn is_verified(&self, origin: &str) -> bool {
        self.logs.contains_key(origin) && !self.failures.contains_key(origin)
    }

    /// Whether the last round has read the log of `checkpoint` to its end, and has found fewer entries. The reading of a
    /// reserved log can wait for witnesses.
    pub fn lacks_entries_of(&self, checkpoint: &Checkpoint) -> bool {
        let log = self.logs.get(&checkpoint.origin);
        log.is_some_and(|it| it.size < checkpoint.size && !it.collection.starts_with('_'))
            && self.is_verified(&checkpoint.origin)
            && !self.failures.contains_key(SERVER_SUBJECT)
    }

    /// Whether the last round has verified a log of `collection`.
    pub fn has_verified_collection(&self, collection: &str) -> bool {
        self.is_verified(&self.failure_subject(collection))
    }

    /// Records that the map commitments at `seqs` could not be audited. The webhook gets a message, but no alarm stays
    /// open.
    pub fn record_unchecked(
        &mut self,
        collection: &str,
        seqs: &[u64],
        reason: String,
        now_us: i64,
    ) {
        let subject = self.failure_subject(collection);
        if let Some(MonitoredLog { unaudited_commitments: unchecked, .. }) =
            self.logs.get_mut(&subject)
        {
            unchecked.extend(seqs);
            unchecked.drain(..unchecked.len().saturating_sub(UNCHECKED_SEQS_MAX));
        }
        self.raise_alarm(AlarmKind::Unchecked, subject, reason, now_us);
        self.alarms
            .iter_mut()
            .for_each(|alarm| alarm.is_open &= alarm.kind != AlarmKind::Unchecked);
    }

    /// Stores a message for the webhook about removals that the copy follows after the delay.
    pub fn record_delayed_removal(&mut self, collection: String, detail: String, now_us: i64) {
        self.raise_alarm(AlarmKind::Erasure, collection, detail, now_us);
        self.alarms.iter_mut().for_each(|alarm| alarm.is_open &= alarm.kind != AlarmKind::Erasure);
    }

    /// The subject of a failure of a collection: its log with the highest number, if one is known.
    pub fn failure_subject(&self, collection: &str) -> String {
        let logs = self.logs.iter().filter(|(_, log)| log.collection == collection);
        // A later log of the same name has a number at its end, which does not shrink.
        let newest = logs.max_by_key(|(origin, _)| (origin.len(), origin.as_str()));
        newest.map_or(collection, |(origin, _)| origin).to_owned()
    }

    /// The subject of a failure of `collection`. `None` if the user does not expect it.
    pub fn expected_subject(&self, collection: &str, ignored: &[String]) -> Option<String> {
        Some(self.failure_subject(collection)).filter(|it| !is_ignored(&self.logs, ignored, it))
    }

    /// Ends the alarms whose findings are accepted, and raises one for the further failures of each log. Returns the new
    /// alarms.
    pub fn follow_journal(&mut self, journal: &Journal, now_us: i64) -> Vec<Alarm> {
        let mut failures: BTreeMap<(AlarmKind, &str), Vec<&Finding>> = BTreeMap::new();
        for finding in journal.open().filter(|it| it.severity == Severity::Failure) {
            let kind = match finding.kind {
                FindingKind::BrokenRule => AlarmKind::Retention,
                _ => AlarmKind::Contradiction,
            };
            failures.entry((kind, &finding.subject)).or_default().push(finding);
        }
        let is_of_findings = |it: &&mut Alarm| {
            it.is_open && matches!(it.kind, AlarmKind::Contradiction | AlarmKind::Retention)
        };
        let mut announced_up_to = BTreeMap::new();
        for alarm in self.alarms.iter_mut().filter(is_of_findings) {
            let collection = LogName::of(&alarm.subject).collection();
            let imported = || Some(journal.find(collection, &alarm_finding_id(alarm))?.number);
            alarm.finding = alarm.finding.or_else(imported);
            let mut open = failures.get(&(alarm.kind, &*alarm.subject)).into_iter().flatten();
            alarm.is_open = open.any(|it| Some(it.number) <= alarm.finding);
            if alarm.is_open {
                announced_up_to.insert((alarm.kind, alarm.subject.clone()), alarm.finding);
            }
        }

        let mut new_alarms = Vec::new();
        for ((kind, subject), mut findings) in failures {
            let up_to = announced_up_to.get(&(kind, subject.to_owned())).copied().flatten();
            findings.retain(|it| Some(it.number) > up_to);
            let Some((first, last)) = findings.first().zip(findings.last()) else { continue };
            let mut detail = first.detail().to_owned();
            if findings.len() > 1 {
                detail += &format!("; {} later findings are of this kind too", findings.len() - 1);
            }
            new_alarms.push(self.add_alarm(
                kind,
                subject.to_owned(),
                detail,
                Some(last.number),
                now_us,
            ));
        }

        // The copy keeps the documents of a reported removal until its finding is accepted.
        let is_removal = |it: &Finding| {
            matches!(it.kind, FindingKind::BrokenRule | FindingKind::SuspiciousRemoval)
        };
        if !journal.open().any(is_removal) {
            let removals =
                self.collection_audits.values_mut().flat_map(|watch| &mut watch.deferred_removals);
            removals.for_each(|removal| removal.has_alarm = false);
        }
        new_alarms
    }

    /// Ends a round at the time `now_us`. `server_result` is an error if the server could not be queried. Logs and
    /// collections in `ignored` are not expected. Returns the new alarms.
    pub fn finish_round(
        &mut self,
        round: RoundResults,
        server_result: Result<(), Error>,
        ignored: &[String],
        absence_timeout_us: i64,
        now_us: i64,
    ) -> Vec<Alarm> {
        let RoundResults { verified_subjects: verified, failed_subjects: mut failed, .. } = round;
        match server_result {
            Ok(()) => self.add_missing_logs(&verified, &mut failed),
            Err(error) => drop(failed.insert(SERVER_SUBJECT.to_owned(), error)),
        }
        let is_reachable = !failed.contains_key(SERVER_SUBJECT);
        let is_ignored = |subject: &str| is_ignored(&self.logs, ignored, subject);
        // Remove the failures that are over.
        self.failures.retain(|subject, _| match subject.as_str() {
            SERVER_SUBJECT => !is_reachable,
            // A collection that was never verified can disappear.
            _ => {
                let is_known = self.logs.contains_key(subject) || failed.contains_key(subject);
                !verified.contains(subject) && !is_ignored(subject) && (is_known || !is_reachable)
            }
        });
        // Add the failures of this round. An ongoing one keeps its start time.
        for (subject, error) in failed {
            if is_ignored(&subject) {
                continue;
            }
            let reason = error.detail().to_owned();
            let failure = self.failures.entry(subject);
            failure
                .and_modify(|failure| failure.why.clone_from(&reason))
                .or_insert(OngoingFailure { since_us: now_us, why: reason });
        }
        // Close the absence alarms whose failure is over, and raise the new alarms.
        let failures = &self.failures;
        for alarm in &mut self.alarms {
            alarm.is_open &=
                alarm.kind != AlarmKind::Absence || failures.contains_key(&alarm.subject);
        }
        let is_overdue = |(_, failure): &(&String, &OngoingFailure)| {
            now_us.saturating_sub(failure.since_us) >= absence_timeout_us
        };
        let absences: Vec<_> = self.failures.iter().filter(is_overdue).collect();
        let absences: Vec<_> = absences
            .into_iter()
            // While the server does not respond, its own alarm is enough.
            .filter(|(subject, _)| is_reachable || *subject == SERVER_SUBJECT)
            .map(|(subject, failure)| (subject.clone(), failure.why.clone()))
            .collect();
        let raise =
            |(subject, detail)| self.raise_alarm(AlarmKind::Absence, subject, detail, now_us);
        absences.into_iter().filter_map(raise).collect()
    }

    /// Adds a failure for each known log that a reachable server has not shown.
    fn add_missing_logs(&self, verified: &BTreeSet<String>, failed: &mut BTreeMap<String, Error>) {
        for (origin, log) in &self.logs {
            if verified.contains(origin) || failed.contains_key(origin) {
                continue;
            }
            let name = &log.collection;
            let reason = match verified.contains(name) {
                true => format!(
                    "the collection {name:?} has another log now; if the operator has explained this, add --ignore {origin}"
                ),
                false => missing_log_detail(name),
            };
            failed.insert(origin.clone(), Error::new(Code::CollectionNotFound, reason));
        }
    }

    /// Adds an alarm, unless the same one is open or the failure already has one of a contradiction.
    fn raise_alarm(
        &mut self,
        kind: AlarmKind,
        subject: String,
        detail: String,
        now_us: i64,
    ) -> Option<Alarm> {
        let is_known = |alarm: &Alarm| {
            let is_same_cause = match (kind, alarm.kind) {
                (AlarmKind::Erasure, _) => alarm.detail == detail,
                (_, other_kind) => other_kind == kind || other_kind == AlarmKind::Contradiction,
            };
            // A replaced log has its alarm under the new origin, and its failure under the earlier one.
            let is_same_collection =
                LogName::of(&alarm.subject).collection() == LogName::of(&subject).collection();
            alarm.is_open && is_same_cause && is_same_collection
        };
        let is_new = !self.alarms.iter().any(is_known);
        is_new.then(|| self.add_alarm(kind, subject, detail, None, now_us))
    }

    fn add_alarm(
        &mut self,
        kind: AlarmKind,
        subject: String,
        detail: String,
        finding: Option<u64>,
        now_us: i64,
    ) -> Alarm {
        let since_us = self.failures.get(&subject).map_or(now_us, |failure| failure.since_us);
        let format_time = |time_us: i64| Timestamp::from_micros(time_us).to_string();
        let since = format_time(since_us);
        let raised_at = format_time(now_us);
        let id = self.next_alarm;
        self.next_alarm += 1;
        let alarm = Alarm {
            id,
            kind,
            subject,
            detail,
            since,
            raised_at,
            is_open: true,
            is_webhook_pending: true,
            finding,
        };
        self.alarms.push(alarm.clone());
        alarm
    }

    /// Removes the alarms that are closed and delivered.
    pub fn prune_resolved_alarms(&mut self) {
        self.alarms.retain(|alarm| alarm.is_open || alarm.is_webhook_pending);
    }

    /// Adds what could not be verified or delivered to `assessment`. `CheckStatus::Open` means neither proven nor refuted.
    pub fn assess(&self, assessment: &mut Assessment) {
        for (subject, OngoingFailure { why, .. }) in &self.failures {
            let text = format!("{}: {why}", LogName::of(subject).collection());
            assessment.add_requirement("history", CheckStatus::Open, text);
        }
        if self.alarms.iter().any(|alarm| alarm.is_webhook_pending) {
            assessment.add_requirement(
                "alarms",
                CheckStatus::Open,
                "the webhook has not received all alarms",
            );
        }
    }

    /// The error with which the monitor ends: the worst open alarm, or else something that could not be done yet. `None` if
    /// everything is verified and delivered.
    pub fn worst_problem(&self) -> Option<Error> {
        for (kind, code) in [
            (AlarmKind::Contradiction, Code::IntegrityViolation),
            (AlarmKind::Retention, Code::IntegrityViolation),
            (AlarmKind::Absence, Code::NotFound),
        ] {
            let mut open_alarms =
                self.alarms.iter().filter(|alarm| alarm.is_open && alarm.kind == kind);
            if let Some(first) = open_alarms.next() {
                let more_suffix = match open_alarms.count() {
                    0 => String::new(),
                    more_count => format!("; and {more_count} more alarms of this kind"),
                };
                let Alarm { subject, detail, since, .. } = first;
                let detail = format!("{subject}, since {since}: {detail}{more_suffix}");
                return Some(Error::new(code, detail));
            }
        }
        if let Some((subject, failure)) = self.failures.first_key_value() {
            let detail = format!("not everything was verified; {subject}: {}", failure.why);
            return Some(Error::new(Code::Unavailable, detail));
        }
        let has_undelivered_alarms = self.alarms.iter().any(|alarm| alarm.is_webhook_pending);
        has_undelivered_alarms
            .then(|| Error::new(Code::Unavailable, "the webhook has not received all alarms"))
    }
}

/// Whether the failure `reason` is that of an older copy, with or without later writes.
fn is_rollback(reason: &str) -> bool {
    [ROLLBACK_MESSAGE, FORK_MESSAGE].contains(&reason)
}

/// Whether the user does not expect a log or a collection.
fn is_ignored(logs: &BTreeMap<String, MonitoredLog>, ignored: &[String], subject: &str) -> bool {
    let collection = logs.get(subject).map_or(subject, |log| log.collection.as_str());
    ignored.iter().any(|name| name == subject || name == collection)
}

impl RoundResults {
    /// Notes that a log was verified up to its newest checkpoint.
    pub fn record_verified(&mut self, origin: String, collection: String) {
        self.verified_subjects.extend([origin, collection]);
    }

    /// Notes that a log agrees with its verified part, although its new leaves were not read.
    pub fn record_postponed(&mut self, state: &MonitorState, collection: String) {
        self.has_postponed_log = true;
        self.verified_subjects.extend([state.failure_subject(&collection), collection]);
    }

    /// Notes that the newest state of a collection could not be verified.
    pub fn record_failure(&mut self, state: &MonitorState, collection: &str, error: Error) {
        self.failed_subjects.insert(state.failure_subject(collection), error);
    }

    /// Whether all system collections were read to their ends.
    pub fn has_read_system_logs(&self) -> bool {
        let is_system =
            |it: &String| LogName::of(it).collection().starts_with(SYSTEM_COLLECTION_NAME);
        self.verified_subjects.contains(SYSTEM_COLLECTION_NAME)
            && !self.has_postponed_log
            && !self.failed_subjects.keys().any(is_system)
    }

    /// The number of verified logs.
    pub fn verified_count(&self) -> usize {
        self.verified_subjects.len() / 2
    }
}

#[cfg(test)]
mod tests;
