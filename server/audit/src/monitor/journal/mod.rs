//! The journal of a folder: what its checks have seen, and what its owner has accepted. Each verdict is computed from it.
//!
//! ```text
//!   verify, check, monitor ──findings, checks──▶ journal.jsonl ──▶ verdict, alarms, report
//!   auditor accept ──────────acceptances───────▶               ──▶ the logs that a round follows and expects
//! ```
//!
//! Invariants:
//! - The file only grows. A writer holds `journal.lock` for one append, so all commands work next to a running monitor.
//! - A finding is durable before the state that prevents a round from seeing it again.
//! - An event of a log is in the journal once, whichever command sees it, and however often.
#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

mod earlier_folder;
mod finding;

use std::collections::{BTreeMap, HashMap};
use std::fs::OpenOptions;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use blockdb::proof::{Acceptance, LogName, VerifierKeys};
use blockdb::unstable::system::{Host, if_exists, replace_file};
use blockdb::{Code, Error, Result, Timestamp};
use serde::{Deserialize, Serialize};

pub use self::earlier_folder::alarm_finding_id;
pub use self::finding::{
    AuditCommand, DATABASE_SUBJECT, Finding, FindingAcceptance, FindingKind, LOST_RECORDS_DETAIL,
    Severity, missing_log_detail,
};

use super::auditor_settings::AuditorSettings;

const JOURNAL_FILE: &str = "journal.jsonl";
const LOCK_FILE: &str = "journal.lock";
const JOURNAL_VERSION: u32 = 1;

/// A line of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JournalEntry {
    /// The first line.
    Version(u32),
    Finding(Box<Finding>),
    Accepted {
        findings: Vec<u64>,
        acceptance: FindingAcceptance,
    },
    /// A command has shown its user the findings up to this number.
    Shown {
        command: AuditCommand,
        up_to: u64,
    },
    Check(CheckRecord),
}

/// A check that was made, for the audit file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CheckRecord {
    /// In RFC 3339.
    pub time: String,
    /// The command.
    pub command: AuditCommand,
    /// What it has checked, such as the name of a file.
    pub scope: String,
    /// Its verdict, in a few words.
    pub verdict: String,
}

/// The content of the file, as this process has last read it.
#[derive(Debug, Default)]
pub struct Journal {
    folder: PathBuf,
    /// The size of the complete lines that were read.
    stored_bytes: u64,
    /// The entries that are applied, but not stored yet.
    unsaved_entries: Vec<JournalEntry>,
    findings: Vec<Finding>,
    /// The index of the newest finding with each collection and id.
    index_by_id: HashMap<(String, String), usize>,
    /// The index of each finding that is also recognized by its sentence, because version 0.2 has stored no ids.
    index_by_text: HashMap<String, usize>,
    checks: Vec<CheckRecord>,
    shown_up_to: BTreeMap<AuditCommand, u64>,
    /// The command that has printed the last verdict of the database.
    last_verdict_command: Option<AuditCommand>,
}

impl Journal {
    /// Reads the journal of `folder`, with all that version 0.2 has stored in other files. It writes nothing.
    pub fn read(folder: &Path) -> Result<Journal> {
        let mut journal = Journal { folder: folder.to_owned(), ..Journal::default() };
        let path = folder.join(JOURNAL_FILE);
        let bytes =
            if_exists(std::fs::read(&path)).map_err(|it| Error::storage("read", &path, it))?;
        // A crash can leave a part of a last line, which the next append replaces.
        let lines = bytes.iter().flat_map(|it| it.split_inclusive(|byte| *byte == b'\n'));
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            let damage_error = |cause: String| {
                let detail = format!("{cause}; put your copy of this file back");
                Error::corrupt(&path, journal.stored_bytes, detail)
            };
            let entry = serde_json::from_slice(line).map_err(|it| damage_error(it.to_string()))?;
            match &entry {
                JournalEntry::Version(version) if *version > JOURNAL_VERSION => {
                    let detail =
                        format!("{} was written by a newer version of BlockDB", path.display());
                    return Err(Error::new(Code::Unsupported, detail));
                }
                JournalEntry::Finding(finding) if finding.number != journal.last_number() + 1 => {
                    return Err(damage_error(format!(
                        "finding {} is out of order",
                        finding.number
                    )));
                }
                _ => {}
            }
            journal.apply(entry);
            journal.stored_bytes += line.len() as u64;
        }
        let settings = AuditorSettings::read(folder)?;
        if bytes.is_none() && settings.as_ref().is_some_and(|it| it.has_journal) {
            let detail = "the journal with your findings is missing; put your copy of this file back, or create it empty to continue without them";
            return Err(Error::corrupt(&path, 0, detail));
        }
        journal.import_earlier_folder(settings)?;
        Ok(journal)
    }

    /// Reads the file again if another process has changed it.
    pub fn refresh(&mut self) -> Result<()> {
        let path = self.folder.join(JOURNAL_FILE);
        let metadata =
            if_exists(std::fs::metadata(&path)).map_err(|it| Error::storage("read", &path, it))?;
        if metadata.map_or(0, |it| it.len()) != self.stored_bytes {
            *self = Journal::read(&self.folder)?;
        }
        Ok(())
    }

    /// Stores those of `findings` that the journal lacks.
    pub fn record(
        &mut self,
        findings: Vec<Finding>,
        command: AuditCommand,
        now_us: i64,
    ) -> Result<()> {
        if findings.iter().all(|it| !it.kind.is_state() && self.contains(it)) {
            return Ok(());
        }
        self.update(|journal| {
            for finding in findings {
                let seen_at = Timestamp::from_micros(now_us).to_string();
                journal.add_finding(Finding { seen_at, seen_by: Some(command), ..finding });
            }
        })
    }

    /// Stores that the findings with these numbers are accepted.
    pub fn accept(&mut self, findings: Vec<u64>, acceptance: FindingAcceptance) -> Result<()> {
        if findings.is_empty() {
            return Ok(());
        }
        self.update(|journal| journal.add(JournalEntry::Accepted { findings, acceptance }))
    }

    /// Stores that `command` has shown its user all findings that this handle has.
    pub fn mark_shown(&mut self, command: AuditCommand) -> Result<()> {
        let up_to = self.last_number();
        let is_last_verdict =
            command == AuditCommand::Monitor || self.last_verdict_command == Some(command);
        if up_to == self.shown_up_to(command) && (is_last_verdict || self.open().next().is_none()) {
            return Ok(());
        }
        self.update(|journal| journal.add(JournalEntry::Shown { command, up_to }))
    }

    /// Makes sure that the file exists.
    pub fn create(&mut self) -> Result<()> {
        self.update(|journal| {
            let command = AuditCommand::Monitor;
            journal.add(JournalEntry::Shown { command, up_to: journal.shown_up_to(command) })
        })
    }

    pub fn record_check(&mut self, check: CheckRecord) -> Result<()> {
        self.update(|journal| journal.add(JournalEntry::Check(check)))
    }

    /// All findings, the oldest first.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// The findings that each verdict must show.
    pub fn open(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|it| it.is_open())
    }

    /// All checks, the oldest first.
    pub fn checks(&self) -> &[CheckRecord] {
        &self.checks
    }

    pub fn last_number(&self) -> u64 {
        self.findings.len() as u64
    }

    /// The number of the last finding that `command` has shown.
    pub fn shown_up_to(&self, command: AuditCommand) -> u64 {
        self.shown_up_to.get(&command).copied().unwrap_or(0)
    }

    /// The number of the last finding that a monitor has reported.
    pub fn monitored_up_to(&self) -> u64 {
        self.shown_up_to(AuditCommand::Monitor).max(self.shown_up_to(AuditCommand::MonitorOnce))
    }

    /// The numbers of the open findings that the last printed verdict has shown. If it has shown none, those that a
    /// running monitor has logged.
    pub fn reported_numbers(&self) -> Vec<u64> {
        let shown_by = |command| -> Vec<u64> {
            let up_to = self.shown_up_to(command);
            self.open().map(|it| it.number).filter(|number| *number <= up_to).collect()
        };
        let in_verdict = self.last_verdict_command.map(shown_by).filter(|it| !it.is_empty());
        in_verdict.unwrap_or_else(|| shown_by(AuditCommand::Monitor))
    }

    /// The origins of the logs that were missing and have not returned, each with whether that is accepted.
    pub fn missing_logs(&self) -> BTreeMap<&str, bool> {
        let mut missing = BTreeMap::new();
        for finding in &self.findings {
            match finding.kind {
                FindingKind::MissingLog => missing.insert(&*finding.subject, !finding.is_open()),
                FindingKind::ReturnedLog => missing.remove(&*finding.subject),
                _ => None,
            };
        }
        missing
    }

    /// The origins of the missing logs that are not expected any more.
    pub fn ended_logs(&self) -> impl Iterator<Item = &str> {
        self.missing_logs()
            .into_iter()
            .filter_map(|(origin, is_accepted)| is_accepted.then_some(origin))
    }

    /// The findings about logs that do not continue the verified ones of their names.
    pub fn replaced_logs(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|it| it.kind == FindingKind::ReplacedLog)
    }

    /// The origins of the replacing logs that rounds follow.
    pub fn followed_logs(&self) -> impl Iterator<Item = &str> {
        let followed =
            self.replaced_logs().filter(|it| it.severity < Severity::Failure || !it.is_open());
        followed.map(|it| &*it.subject)
    }

    /// The number of logs that rounds follow in the place of others, or do not expect any more.
    pub fn settled_log_count(&self) -> usize {
        self.followed_logs().count() + self.ended_logs().count()
    }

    /// Adds a line `accept` to `keys` for each followed log.
    pub fn add_followed_logs(&self, keys: &mut VerifierKeys) -> Result<()> {
        for origin in self.followed_logs() {
            let log = LogName::of(origin);
            if !keys.accepts_as_separate_histories(
                LogName { number: log.number.saturating_sub(1), ..log },
                log,
            ) {
                keys.accept(Acceptance::of(origin))?;
            }
        }
        Ok(())
    }

    /// The newest finding of `collection` with this id.
    pub fn find(&self, collection: &str, id: &str) -> Option<&Finding> {
        let index = self.index_by_id.get(&(collection.to_owned(), id.to_owned()))?;
        self.findings.get(*index)
    }

    fn contains(&self, finding: &Finding) -> bool {
        let with_text = self.index_by_text.get(&finding.text).map(|index| &self.findings[*index]);
        // Version 0.2 has not stored whether a sentence was that of a failure.
        let with_text = with_text.filter(|it| it.severity >= finding.severity || !it.is_open());
        let mut known = self.find(finding.collection(), &finding.id).into_iter().chain(with_text);
        known.any(|it| it.is_open() || !finding.kind.is_state())
    }

    fn add_finding(&mut self, finding: Finding) {
        if !self.contains(&finding) {
            self.add_numbered(finding);
        }
    }

    fn add_numbered(&mut self, finding: Finding) {
        let number = self.last_number() + 1;
        self.add(JournalEntry::Finding(Box::new(Finding { number, ..finding })));
    }

    fn add(&mut self, entry: JournalEntry) {
        self.unsaved_entries.push(entry.clone());
        self.apply(entry);
    }

    fn apply(&mut self, entry: JournalEntry) {
        match entry {
            JournalEntry::Version(_) => {}
            JournalEntry::Finding(finding) => {
                let index = self.findings.len();
                self.index_by_id
                    .insert((finding.collection().to_owned(), finding.id.clone()), index);
                if finding.seen_by.is_none() || finding.kind == FindingKind::Restore {
                    self.index_by_text.insert(finding.text.clone(), index);
                }
                self.findings.push(*finding);
            }
            JournalEntry::Accepted { findings, acceptance } => {
                for index in
                    findings.iter().filter_map(|it| usize::try_from(*it).ok()?.checked_sub(1))
                {
                    if let Some(finding) = self.findings.get_mut(index) {
                        finding.accepted.get_or_insert_with(|| acceptance.clone());
                    }
                }
            }
            JournalEntry::Shown { command, up_to } => {
                self.shown_up_to.insert(command, up_to);
                if command != AuditCommand::Monitor {
                    self.last_verdict_command = Some(command);
                }
            }
            JournalEntry::Check(check) => self.checks.push(check),
        }
    }

    /// Applies `change` to the newest content under the lock, and stores its entries durably.
    fn update(&mut self, change: impl FnOnce(&mut Journal)) -> Result<()> {
        let lock_path = self.folder.join(LOCK_FILE);
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let _lock = lock
            .and_then(|file| file.lock().map(|()| file))
            .map_err(|error| Error::storage("lock", &lock_path, error))?;
        self.refresh()?;
        change(self);
        if self.unsaved_entries.is_empty() {
            return Ok(());
        }

        let version = (self.stored_bytes == 0).then_some(JournalEntry::Version(JOURNAL_VERSION));
        let mut lines = Vec::new();
        for entry in version.iter().chain(&self.unsaved_entries) {
            serde_json::to_writer(&mut lines, entry).expect("texts and numbers always serialize");
            lines.push(b'\n');
        }
        let path = self.folder.join(JOURNAL_FILE);
        let append = || {
            let mut file = OpenOptions::new().write(true).open(&path)?;
            file.set_len(self.stored_bytes)?;
            file.seek(SeekFrom::Start(self.stored_bytes))?;
            file.write_all(&lines)?;
            file.sync_data()
        };
        match self.stored_bytes {
            // This also makes the name of the file durable.
            0 => replace_file(&*Host::real().vfs, &path, &lines)?,
            _ => append().map_err(|error| Error::storage("write", &path, error))?,
        }
        self.stored_bytes += lines.len() as u64;
        self.unsaved_entries.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
