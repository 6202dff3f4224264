//! Judges a log that does not continue the verified one of its name, as after a restore. It is a failure only if it lacks a
//! verified record of a user's collection.

use std::sync::Arc;

use blockdb::proof::merkle::verify_consistency;
use blockdb::proof::{Checkpoint, LogName};
use blockdb::unstable::checker::{CollectionAuditState, SignedLog};
use blockdb::{Code, Error, Reason, Result, Trust};

use super::log_tracking::LEAF_BYTES_ESTIMATE;
use super::{RoundEvent, RoundWorker};
use crate::monitor::journal::{Finding, LOST_RECORDS_DETAIL, Severity};
use crate::monitor::root_history::RootHistory;

impl RoundWorker<'_> {
    /// Reports the log of `checkpoint`, with its restores and the rules that they have lost. Returns the error with
    /// which it is refused in this pass.
    pub(super) fn report_replacement(&self, checkpoint: &Checkpoint) -> Result<Error> {
        let origin = &checkpoint.origin;
        let refusal = Error::because(Reason::OtherHistory, LOST_RECORDS_DETAIL);
        if self.task.refused_origins.contains(origin) {
            return Ok(refusal);
        }
        let log = LogName::of(origin);
        let name = log.collection();
        let is_earlier = |other: &str| {
            let other = LogName::of(other);
            other.name == log.name && other.number < log.number
        };
        let states = self.task.audit_states.values().filter(|it| is_earlier(&it.origin));
        let replaced = states.max_by_key(|it| LogName::of(&it.origin).number);
        let has_ended = self.task.options.ignore.iter().any(|it| is_earlier(it))
            && !self.task.verified_sizes.keys().any(|it| is_earlier(it));

        let (severity, detail) = if has_ended {
            (
                Severity::Note,
                "a new collection has the name of the one whose loss you have accepted",
            )
        } else if name.starts_with('_') {
            let detail = "a restore has lost the newest entries of this log of the database itself, as most restores do";
            (Severity::Warning, detail)
        } else if replaced.map(|it| self.has_all_records(checkpoint, it)).transpose()? == Some(true)
        {
            let detail = "it has all records that you have verified, but a restore or a drop has lost other entries, such as settings or erasures";
            (Severity::Warning, detail)
        } else {
            (Severity::Failure, LOST_RECORDS_DETAIL)
        };
        let mut findings = vec![Finding::of_replaced_log(origin, severity, detail)];
        if !has_ended && !name.starts_with('_') {
            findings.extend(self.read_findings(name, &replaced.cloned().unwrap_or_default())?);
        }
        self.emit(RoundEvent::Found(findings))?;
        Ok(match severity {
            Severity::Failure => refusal,
            _ => Error::new(Code::Unavailable, "it has a new log, which is verified next"),
        })
    }

    /// Whether the log of `checkpoint` is proven to contain the newest record of the `replaced` log.
    fn has_all_records(
        &self,
        checkpoint: &Checkpoint,
        replaced: &CollectionAuditState,
    ) -> Result<bool> {
        let verified_size = self.task.verified_sizes.get(&replaced.origin);
        if verified_size != Some(&replaced.next_seq) {
            return Ok(false);
        }
        let Some(newest_seq) = replaced.newest_seq else { return Ok(replaced.newest_us == 0) };
        let roots = RootHistory::open(&self.task.options.folder, &replaced.origin)?;
        let state = roots.first_state_of_size(newest_seq + 1)?;
        let Some((size, root)) = state.filter(|(size, _)| *size <= checkpoint.size) else {
            return Ok(false);
        };
        let collection = self.db.collection(LogName::of(&checkpoint.origin).collection());
        let path = match size < checkpoint.size {
            true => collection.consistency(size, checkpoint.size)?.path,
            false => Vec::new(),
        };
        Ok(verify_consistency(size, &root, checkpoint.size, &checkpoint.root, &path).is_ok())
    }

    /// Reads the new log without trusting it, so that the auditor knows all its findings before deciding.
    fn read_findings(&self, name: &str, replaced: &CollectionAuditState) -> Result<Vec<Finding>> {
        let keys = self.task.options.keys.without_requirements().into_owned();
        let db = self.db.trusting(Arc::new(Trust::new(keys, None)?));
        let events = SignedLog::fetch(&db, name)?.events_since_replacement(
            replaced,
            self.task.started_us,
            &|leaves| self.emit(RoundEvent::Progress { bytes: leaves * LEAF_BYTES_ESTIMATE }),
        )?;
        Ok(crate::monitor::recording::findings_of_full_read(&events).collect())
    }
}
