//! Turns the judgement of a whole log into lines of a verdict.

use super::{
    AuditInputs, CollectionAuditState, ErasureEntry, LeafBatchReader, LogSummary, RetentionAuditor,
    RetentionEvent, RetentionEventKind, format_time_and_actor,
};
use crate::collection::CollectionId;
use crate::error::Result;
use crate::followed::writer_audit::FollowedWriterState;
use crate::proof::assessment::count_with_noun;
use crate::proof::{Assessment, CheckStatus, Erasure, LeafKind, LogName, VerifierKeys};
use crate::verify::VerifyReport;

impl LogSummary {
    /// Warns of a backdated record in the collection `name`, and of leaves that are dated after `now_us`.
    pub(crate) fn assess_times(&self, name: &str, now_us: Option<i64>, verdict: &mut Assessment) {
        for event in self.time_check.audit(&mut CollectionAuditState::default(), now_us) {
            verdict.add_warning("time", CheckStatus::Open, event.sentence(name));
        }
    }

    /// Adds the writes to a followed collection that its follower has not made. [`LogSummary::assess_retention_rules`] includes
    /// them.
    pub(crate) fn assess_followed_writer(&self, name: &str, verdict: &mut Assessment) {
        for event in self.check_followed_writer(name, &mut FollowedWriterState::default()) {
            verdict.add_warning("rules", CheckStatus::Failed, event.sentence(name));
        }
    }

    /// The events of the whole log `origin`, as a monitor finds them in its first round.
    pub(crate) fn events(
        &self,
        origin: &str,
        read_leaves: LeafBatchReader<'_>,
        now_us: i64,
    ) -> Result<Vec<(String, RetentionEvent)>> {
        let name = LogName::of(origin).collection();
        // An auditor without stored state and without a copy looks nothing up by the id.
        let id = CollectionId([0; 16]);
        let inputs = AuditInputs { read_leaves, mirror: None, now_us, progress: &|_| Ok(()) };
        let findings = RetentionAuditor::default().evaluate(id, name, self, None, &inputs)?;
        let mut events = findings.events;
        let empty_log = findings.audit_states[&id.to_string()].empty_log_event(origin);
        let own_events = self.postponed_erasures(read_leaves)?.into_iter().chain(empty_log);
        events.extend(own_events.map(|event| (name.to_owned(), event)));
        Ok(events)
    }

    /// The requests for an erasure that name a record which is not erased yet.
    fn postponed_erasures(&self, read_leaves: LeafBatchReader<'_>) -> Result<Vec<RetentionEvent>> {
        let erased = self.erased_positions()?;
        let mut events = Vec::new();
        for (leaf, request) in &self.erasure_requests {
            let mut waiting = Erasure { records: 0, ..request.clone() };
            waiting.positions.remove(&erased);
            // A run of positions can include the headers of blocks.
            for (first, last) in waiting.positions.runs().to_vec() {
                read_leaves(first..last + 1, &mut |leaves| {
                    let records = leaves.iter().filter(|it| it.kind == LeafKind::Record);
                    waiting.records += records.count() as u64;
                    Ok(())
                })?;
            }
            if waiting.records > 0 {
                let text = format!(
                    "the erasure of {}, requested {}, reason {:?}, waits for the end of a rule or a hold",
                    count_with_noun(waiting.records, "record"),
                    format_time_and_actor(leaf),
                    waiting.reason
                );
                let kind = RetentionEventKind::PostponedErasure(ErasureEntry::new(leaf, waiting));
                events.push(RetentionEvent::at_leaf(kind, "request", leaf, text));
            }
        }
        Ok(events)
    }

    /// Adds the broken rules, the ended holds and the restores of the log `origin` to `report`.
    pub(crate) fn assess_retention_rules(
        &self,
        origin: &str,
        keys: &VerifierKeys,
        read_leaves: LeafBatchReader<'_>,
        now_us: i64,
        report: &mut VerifyReport,
    ) -> Result<()> {
        use RetentionEventKind as Kind;

        // The rules are only known from the first leaf on.
        if !self.seqs.contains(&0) {
            return Ok(());
        }
        let verdict = &mut report.assessment;
        let log = LogName::of(origin);
        for (name, event) in self.events(origin, read_leaves, now_us)? {
            let text = event.sentence(&name);
            match event.kind {
                // The report has its own lines about drops.
                Kind::RemovalSummary | Kind::Drop => continue,
                // The report lists the removals and the changes of rules, and `assess_times` has the times.
                Kind::Erasure(_)
                | Kind::EarlyExpiry
                | Kind::Suspicious("time")
                | Kind::Unchecked("time") => {}
                Kind::Violation => verdict.add_warning("rules", CheckStatus::Failed, text),
                Kind::Unchecked(_)
                | Kind::SuspiciousRemoval
                | Kind::LostRule
                | Kind::Suspicious("rules") => {
                    verdict.add_warning("rules", CheckStatus::Open, text)
                }
                Kind::HoldReleased | Kind::RetentionShortened | Kind::PostponedErasure(_) => {
                    verdict.add_note("retention", CheckStatus::Proven, text)
                }
                Kind::Suspicious(_) => verdict.add_note("retention", CheckStatus::Open, text),
                Kind::Restore(_) | Kind::EmptyLog(_) if name.starts_with('_') => continue,
                Kind::Restore(number) | Kind::EmptyLog(number) => {
                    let earlier_log = LogName { number: number.saturating_sub(1), ..log };
                    if keys.accepts_as_separate_histories(earlier_log, LogName { number, ..log }) {
                        verdict.add_note("restores", CheckStatus::Open, text)
                    } else {
                        verdict.add_warning("restores", CheckStatus::Open, text)
                    }
                }
            }
            report.events.push((name, event));
        }
        Ok(())
    }
}
