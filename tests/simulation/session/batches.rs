//! Checks the progress reports of an `insert_many`.

use blockdb::BulkResult;

use super::SimSession;
use super::plan::StepPlan;
use crate::simulation::model::{ModelEffect, WriteAck};

/// The reports so far, and the plan that they must match.
pub(super) struct BatchChecker<'a> {
    pub session: &'a mut SimSession,
    pub plan: &'a StepPlan,
    /// The number of reports so far.
    pub report_count: usize,
    /// The first difference from the plan.
    pub mismatch: Option<String>,
}

impl BatchChecker<'_> {
    /// Checks the report of one more batch. `result` is the total so far.
    pub fn check_progress(&mut self, processed: u64, result: &BulkResult) {
        let Some(expected) = self.plan.batches.get(self.report_count) else {
            self.mismatch = Some(format!("{processed} items dealt with, more than there are"));
            return;
        };
        self.report_count += 1;
        let inserted: u64 =
            self.plan.batches[..self.report_count].iter().map(|batch| batch.written_count).sum();
        let rejected = expected.processed_total - inserted;
        if (processed, result.inserted, result.rejected)
            != (expected.processed_total, inserted, rejected)
        {
            self.mismatch = Some(format!(
                "after {processed} items {result:?}, expected were {} items, {inserted} inserted",
                expected.processed_total
            ));
            return;
        }
        let mut effects = self.plan.effects[expected.effect_range.clone()].to_vec();
        if effects.is_empty() {
            return;
        }
        if let (Some(ModelEffect::Append { entries, .. }), Some(last_seq)) =
            (effects.last_mut(), result.last_seq)
        {
            let first_seq = (last_seq + 1).saturating_sub(entries.len() as u64);
            for (entry, seq) in entries.iter_mut().zip(first_seq..) {
                entry.ack = Some(WriteAck { seq, timestamp: None });
            }
        }
        let session = &mut *self.session;
        session.history.acknowledge(&effects, session.machine.durability);
        let rest = &self.plan.effects[expected.effect_range.end..];
        if !rest.is_empty() {
            session.history.in_doubt_calls.push(rest.to_vec());
        }
        session.publish_history_to_recorder();
    }
}
