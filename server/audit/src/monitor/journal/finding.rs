//! What a check has seen, and how much it weighs in a verdict.

use blockdb::proof::LogName;
use blockdb::unstable::checker::{RetentionEvent, RetentionEventKind};
use blockdb::{Code, Error, Fault};
use serde::{Deserialize, Serialize};

/// The subject of a finding that belongs to no single collection. Names of collections have no spaces.
pub const DATABASE_SUBJECT: &str = "the database";
/// The sentence about a log that has replaced another one, and lacks verified records of it.
pub const LOST_RECORDS_DETAIL: &str = "it lacks entries that you have verified: it was restored from an earlier backup, which can also undo erasures, or dropped and created again";

/// The weight of a finding. A later value is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Permitted, such as an erasure. One verdict shows it, and it needs no acceptance.
    Note,
    /// Each verdict has a warning until it is accepted.
    Warning,
    /// Each verdict of the database fails until it is accepted.
    Failure,
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FindingKind {
    /// A log contradicts its signatures, or what was verified before.
    Contradiction,
    /// Stored data does not have its hash or its checksum.
    Damage,
    /// The log in `subject` does not continue the verified one of its name. Rounds follow it, unless it is a failure
    /// that is not accepted.
    ReplacedLog,
    /// The server does not show the log in `subject`. Once this is accepted, rounds do not expect the log.
    MissingLog,
    /// The missing log in `subject` was verified again.
    ReturnedLog,
    /// A checked file or an unwitnessed checkpoint is not a part of the database's history.
    OtherHistory,
    /// A witness has refused a log because it has signed another history.
    WitnessRefusal,
    /// A restore, or a log that has begun empty after one.
    Restore,
    /// The drop or the purge of a collection.
    Drop,
    /// A removal or a write that a rule forbids.
    BrokenRule,
    /// A removal that seems to break a rule, but that an honest database can cause.
    SuspiciousRemoval,
    /// A rule was lost, paused, shortened or ended.
    WeakenedRule,
    /// A record is backdated, or dated in the future.
    WrongTime,
    /// An erasure, or a limit of its check.
    Erasure,
    /// Something that a check should have checked, and could not.
    Unchecked,
    /// A warning of version 0.2, of which only the sentence is known.
    EarlierWarning,
}

/// The command that has made a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditCommand {
    /// `verify`.
    Verify,
    /// `check`, and the round that it runs for a new file.
    Check,
    /// A monitor that keeps running.
    #[default]
    Monitor,
    /// A monitor that runs one round, and prints its verdict.
    MonitorOnce,
}

/// An entry of the journal about something that a check has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// Its position among the findings of the journal, from 1.
    pub number: u64,
    /// What it is about.
    pub kind: FindingKind,
    /// Its weight.
    pub severity: Severity,
    /// The origin of a log, the name of a collection, or words such as `the database`.
    pub subject: String,
    /// Distinguishes it from the other findings of its collection.
    pub id: String,
    /// A sentence. It can contain text from the server.
    pub text: String,
    /// When it was first seen, in RFC 3339.
    pub seen_at: String,
    /// The command that has seen it. `None` if it is from a folder of version 0.2.
    pub seen_by: Option<AuditCommand>,
    /// A signed checkpoint that proves it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<String>,
    /// Who has accepted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<FindingAcceptance>,
    /// Whether the verdict that lists it is the first one of its command to show it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

/// The decision of an auditor to accept findings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FindingAcceptance {
    /// In RFC 3339. `None` if version 0.2 has accepted the finding.
    pub time: Option<String>,
    /// The name of the auditor.
    pub auditor: Option<String>,
    /// The explanation that has satisfied the auditor.
    pub reason: Option<String>,
}

impl AuditCommand {
    /// The command as a user types it.
    pub fn label(self) -> &'static str {
        match self {
            AuditCommand::Verify => "verify",
            AuditCommand::Check => "check",
            AuditCommand::Monitor | AuditCommand::MonitorOnce => "monitor",
        }
    }
}

impl Severity {
    /// The word that verdicts and reports show.
    pub fn label(self) -> &'static str {
        match self {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Failure => "failed",
        }
    }
}

impl FindingKind {
    /// Whether it is a state of the database, and not an event in its past. If a check sees such a state again after
    /// its acceptance, that is a new finding.
    pub(super) fn is_state(self) -> bool {
        matches!(
            self,
            FindingKind::Contradiction | FindingKind::Damage | FindingKind::WitnessRefusal
        )
    }

    /// Its topic in a verdict.
    pub(in crate::monitor) fn topic(self) -> &'static str {
        match self {
            FindingKind::Contradiction
            | FindingKind::ReplacedLog
            | FindingKind::MissingLog
            | FindingKind::ReturnedLog
            | FindingKind::OtherHistory
            | FindingKind::EarlierWarning => "history",
            FindingKind::Damage => "records",
            FindingKind::WitnessRefusal => "witnesses",
            FindingKind::Restore => "restores",
            FindingKind::Drop => "drops",
            FindingKind::BrokenRule
            | FindingKind::SuspiciousRemoval
            | FindingKind::WeakenedRule => "rules",
            FindingKind::WrongTime => "time",
            FindingKind::Erasure => "erasures",
            FindingKind::Unchecked => "completeness",
        }
    }
}

impl Finding {
    /// A finding that is not in a journal yet. Its sentence is the name of the collection, and `detail`.
    pub(in crate::monitor) fn new(
        kind: FindingKind,
        severity: Severity,
        subject: &str,
        id: String,
        detail: &str,
    ) -> Finding {
        Finding {
            number: 0,
            kind,
            severity,
            subject: subject.to_owned(),
            id,
            text: format!("{}: {detail}", LogName::of(subject).collection()),
            seen_at: String::new(),
            seen_by: None,
            evidence: None,
            accepted: None,
            is_new: false,
        }
    }

    /// The finding about an event in the log of `collection`. `None` for events that only one run reports.
    pub(in crate::monitor) fn of_event(
        collection: &str,
        event: &RetentionEvent,
    ) -> Option<Finding> {
        use RetentionEventKind as Event;

        let (kind, severity) = match event.kind {
            Event::RemovalSummary | Event::PostponedErasure(_) => return None,
            // The restore of the users' collections is the finding.
            Event::Restore(_) | Event::EmptyLog(_) if collection.starts_with('_') => return None,
            Event::Restore(_) | Event::EmptyLog(_) => (FindingKind::Restore, Severity::Warning),
            Event::Drop => (FindingKind::Drop, Severity::Warning),
            Event::Erasure(_) | Event::Suspicious("erasures") => {
                (FindingKind::Erasure, Severity::Note)
            }
            Event::HoldReleased | Event::RetentionShortened => {
                (FindingKind::WeakenedRule, Severity::Note)
            }
            Event::Suspicious("time") | Event::Unchecked("time") => {
                (FindingKind::WrongTime, Severity::Warning)
            }
            Event::EarlyExpiry | Event::LostRule | Event::Suspicious(_) => {
                (FindingKind::WeakenedRule, Severity::Warning)
            }
            Event::Violation => (FindingKind::BrokenRule, Severity::Failure),
            Event::SuspiciousRemoval => (FindingKind::SuspiciousRemoval, Severity::Warning),
            Event::Unchecked(_) => (FindingKind::Unchecked, Severity::Warning),
        };
        let finding = Finding::new(kind, severity, collection, event.id.clone(), "");
        Some(Finding { text: event.sentence(collection), ..finding })
    }

    /// The finding about an error of the database. `None` if the error only means that something could not be checked.
    pub(in crate::monitor) fn of_error(subject: &str, error: &Error) -> Option<Finding> {
        let (kind, detail) = match error.code() {
            Code::IntegrityViolation => (FindingKind::Contradiction, error.detail().to_owned()),
            Code::Corrupt => (FindingKind::Damage, describe_damage(None, error.detail())),
            _ => return None,
        };
        Some(Finding::new(kind, Severity::Failure, subject, id_without_numbers(&detail), &detail))
    }

    /// The finding about a fault of a full verification.
    pub(in crate::monitor) fn of_fault(fault: &Fault) -> Finding {
        let subject = fault.collection.as_deref().unwrap_or(DATABASE_SUBJECT);
        let (kind, id, detail) = match fault.is_of_argument() {
            true => {
                (FindingKind::Contradiction, id_without_numbers(&fault.what), fault.what.clone())
            }
            false => (
                FindingKind::Damage,
                format!("damage {:?} {:?} {}", fault.seq, fault.offset, fault.what),
                describe_damage(fault.seq, &fault.what),
            ),
        };
        Finding::new(kind, Severity::Failure, subject, id, &detail)
    }

    /// The finding about the log `origin`, which does not continue the verified one of its name.
    pub(in crate::monitor) fn of_replaced_log(
        origin: &str,
        severity: Severity,
        detail: &str,
    ) -> Finding {
        Finding::new(
            FindingKind::ReplacedLog,
            severity,
            origin,
            format!("replaced {origin}"),
            detail,
        )
    }

    /// The finding about the log `origin`, which the server does not show. A log can be missing several times, so the
    /// caller chooses the `id`.
    pub(in crate::monitor) fn of_missing_log(origin: &str, id: String) -> Finding {
        let detail = missing_log_detail(LogName::of(origin).collection());
        Finding::new(FindingKind::MissingLog, Severity::Warning, origin, id, &detail)
    }

    /// The name of its collection, or the words of its subject.
    pub fn collection(&self) -> &str {
        LogName::of(&self.subject).collection()
    }

    /// Whether each verdict must show it.
    pub fn is_open(&self) -> bool {
        self.severity > Severity::Note && self.accepted.is_none()
    }

    /// Its sentence without the name of the collection at the beginning.
    pub(in crate::monitor) fn detail(&self) -> &str {
        let rest = self.text.strip_prefix(self.collection());
        rest.and_then(|it| it.strip_prefix(": ")).unwrap_or(&self.text)
    }
}

pub fn missing_log_detail(collection: &str) -> String {
    format!("the server does not show the collection {collection:?} any more")
}

/// An id for a message whose sizes and hashes change from round to round, while its cause stays.
fn id_without_numbers(message: &str) -> String {
    let words = message.split(' ').filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

fn describe_damage(seq: Option<u64>, cause: &str) -> String {
    let position = seq.map(|seq| format!(", at or after the entry with seq {seq}"));
    format!("stored data was changed or damaged{} ({cause})", position.unwrap_or_default())
}
