//! Turns the judgement of a whole log into lines of a verdict. `add_notice` adds a line that is a warning
//! unless it is proven, and `add_caveat` one that only informs. `CheckStatus::Open` means neither proven
//! nor refuted.

use super::cdc_writer::CdcWriterState;
use super::{
    AuditInputs, CollectionAuditState, LeafBatchReader, LogSummary, RetentionAuditor,
    RetentionEvent,
};
use crate::collection::CollectionId;
use crate::error::Result;
use crate::proof::{Assessment, CheckStatus, LogName, VerifierKeys};

impl LogSummary {
    /// Warns of a backdated record in the collection `name`, and of leaves that are dated after `now_us`.
    pub(crate) fn assess_times(&self, name: &str, now_us: Option<i64>, verdict: &mut Assessment) {
        for event in self.time_check.audit(&mut CollectionAuditState::default(), now_us) {
            if let RetentionEvent::Suspicious(topic, text)
            | RetentionEvent::Unchecked(topic, text) = event
            {
                verdict.add_notice(topic, CheckStatus::Open, format!("{name}: {text}"));
            }
        }
    }

    /// Adds the writes to a followed collection that its follower has not made. [`LogSummary::assess_retention_rules`] includes
    /// them.
    pub(crate) fn assess_cdc_writer(&self, name: &str, verdict: &mut Assessment) {
        for text in self.check_cdc_writer(name, &mut CdcWriterState::default()) {
            verdict.add_notice("rules", CheckStatus::Failed, format!("{name}: {text}"));
        }
    }

    /// Adds the broken rules, the ended holds and the last restore of the log `origin`, as a monitor finds them in its
    /// first round.
    pub(crate) fn assess_retention_rules(
        &self,
        origin: &str,
        keys: &VerifierKeys,
        read_leaves: LeafBatchReader<'_>,
        now_us: i64,
        verdict: &mut Assessment,
    ) -> Result<()> {
        // The rules are only known from the first leaf on.
        if !self.seqs.contains(&0) {
            return Ok(());
        }
        // An auditor without stored state and without a copy looks nothing up by the id.
        let id = CollectionId([0; 16]);
        let inputs = AuditInputs { read_leaves, mirror: None, now_us, progress: &|_| Ok(()) };
        let findings = RetentionAuditor::default().evaluate(
            id,
            LogName::of(origin).collection(),
            self,
            None,
            &inputs,
        )?;
        for (name, event) in findings.events {
            match event {
                // The report lists the removals, and `assess_times` has the times.
                RetentionEvent::Removal(_)
                | RetentionEvent::Suspicious("time", _)
                | RetentionEvent::Unchecked("time", _) => {}
                RetentionEvent::Violation(text) => {
                    verdict.add_notice("rules", CheckStatus::Failed, format!("{name}: {text}"))
                }
                RetentionEvent::Unchecked(_, text) | RetentionEvent::Suspicious("rules", text) => {
                    verdict.add_notice("rules", CheckStatus::Open, format!("{name}: {text}"))
                }
                RetentionEvent::HoldReleased(text) | RetentionEvent::RetentionShortened(text) => {
                    verdict.add_caveat("retention", CheckStatus::Proven, format!("{name}: {text}"))
                }
                RetentionEvent::Suspicious(_, text) => {
                    verdict.add_caveat("retention", CheckStatus::Open, format!("{name}: {text}"))
                }
            }
        }

        findings.audit_states[&id.to_string()].assess_replacement(origin, keys, verdict);
        Ok(())
    }
}

impl CollectionAuditState {
    /// Names the restore or the drop, if the log `origin` is not the first one of its collection.
    pub fn assess_replacement(&self, origin: &str, keys: &VerifierKeys, verdict: &mut Assessment) {
        let log = LogName::of(origin);
        let name = log.collection();
        // The `number` of a log is its generation.
        if log.number <= 1 || name.starts_with('_') {
            return;
        }
        let created_text = "began empty after a drop or a restore, so an earlier collection of this name can have had other records";
        // `restored` is a sentence about the last restore or recovery of the log.
        let text = format!("{name:?} {}", self.restored.as_deref().unwrap_or(created_text));
        // `separates` returns whether the owner of the keys has accepted the two logs as different histories.
        match keys.separates(LogName { number: log.number - 1, ..log }, log) {
            true => verdict.add_caveat("restores", CheckStatus::Open, text),
            false => verdict.add_notice("restores", CheckStatus::Open, text),
        }
    }
}
