//! Describes what restores have cut out of a log: a span of time, and the rules that were set in it.

use super::{
    AdminLeaf, AuditInputs, CollectionAuditState, LogSummary, RetentionEvent, RetentionEventKind,
    RetentionRules, to_timestamp,
};
use crate::document::Value;
use crate::error::Result;
use crate::proof::{LeafKind, LogName};

/// Says which time the restore with this leaf has cut out of its log.
pub(super) fn restore_event(leaf: &AdminLeaf, inputs: &AuditInputs<'_>) -> Result<RetentionEvent> {
    let body = leaf.document()?.try_to_object()?;
    // A recovery ends the open block itself. So the time of this header is not one at which the node had all writes.
    let is_recovery = body.get("cause").and_then(Value::as_str) == Some("recovery");
    let mut restored_to_us = leaf.time_us;
    (inputs.read_leaves)(leaf.seq.saturating_sub(2)..leaf.seq, &mut |previous_leaves| {
        let last =
            previous_leaves.iter().rfind(|it| !is_recovery || it.kind != LeafKind::BlockHeader);
        restored_to_us = last.map_or(restored_to_us, |it| it.time_us);
        Ok(())
    })?;
    let text = format!(
        "was restored at {} to its state of {}, so any record that was stored between these times is lost",
        to_timestamp(leaf.time_us),
        to_timestamp(restored_to_us)
    );
    let log_number = body.get("incarnation").and_then(Value::as_i64).map_or(0, i64::unsigned_abs);
    let kind = RetentionEventKind::Restore(log_number);
    Ok(RetentionEvent::at_leaf(kind, &format!("restore {log_number}"), leaf, text))
}

impl CollectionAuditState {
    /// The event of the log `origin`, if it is not the first one of its name and no restore has begun it.
    pub fn empty_log_event(&self, origin: &str) -> Option<RetentionEvent> {
        let number = LogName::of(origin).number;
        let text = "began empty after a drop or a restore, so an earlier collection of this name can have had other records";
        let kind = RetentionEventKind::EmptyLog(number);
        (number > 1 && self.restored.is_none())
            .then(|| RetentionEvent::new(kind, format!("empty log {number}"), text.to_owned()))
    }
}

impl LogSummary {
    /// Names the holds and the minimum age of `replaced` that a restore has lost. This summary has the whole log that
    /// has replaced the judged one.
    pub(crate) fn lost_rules(
        &self,
        replaced: &CollectionAuditState,
    ) -> Result<Vec<RetentionEvent>> {
        let restores = self.admin_leaves_of(LeafKind::Incarnation);
        let Some(restore) = restores.filter(|it| it.seq < replaced.next_seq).last() else {
            return Ok(Vec::new());
        };
        let mut restored_rules = RetentionRules::default();
        let mut current_rules = RetentionRules::default();
        for leaf in &self.admin_leaves {
            if matches!(leaf.kind, LeafKind::Genesis | LeafKind::Settings) {
                current_rules.apply_leaf(leaf.kind, &leaf.document()?)?;
            }
            if leaf.seq <= restore.seq {
                restored_rules.clone_from(&current_rules);
            }
        }

        let lost_rule = |rule: String, is_in_force: bool| {
            let consequence = match is_in_force {
                true => "such a rule is in force again",
                false => "it protects no record until the operator sets it again",
            };
            let restored_at = to_timestamp(restore.time_us);
            let text = format!("the restore of {restored_at} has lost {rule}; {consequence}");
            let label = format!("lost {rule}");
            RetentionEvent::at_leaf(RetentionEventKind::LostRule, &label, restore, text)
        };
        let mut events = Vec::new();
        for (name, hold) in &replaced.rules.holds {
            if restored_rules.holds.get(name) != Some(hold) {
                let is_in_force = current_rules.holds.contains_key(name);
                events.push(lost_rule(format!("the legal hold {name:?}"), is_in_force));
            }
        }
        let min_days = replaced.rules.min_days;
        if restored_rules.min_days < min_days {
            let rule = format!("the rule retain_min_days={min_days}");
            events.push(lost_rule(rule, current_rules.min_days >= min_days));
        }
        Ok(events)
    }
}
