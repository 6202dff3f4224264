//! The caveats of a completeness proof (an *answer*): soft-deleted ("ended") records, values of other types, erased
//! records, and gaps of a followed table.

use super::followed::{Coverage, CoverageWarning};
use super::{CompletenessClaim, ResultForm};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::proof::{Assessment, CheckStatus, integrity_error};

impl CompletenessClaim {
    /// Refuses an answer that its facts contradict, or that counts soft-deleted records.
    pub(super) fn check_log_facts(&self) -> Result<()> {
        // The erased records include the expired ones.
        if self.facts.expired.is_some_and(|(expired_count, _)| expired_count > self.erased) {
            return Err(integrity_error(
                "more records have expired than the statement counts as erased",
            ));
        }
        let soft_delete_field = self.facts.ended_field.as_ref();
        match soft_delete_field.filter(|it| self.question.counts_soft_deleted(it)) {
            None => Ok(()),
            Some(field) => Err(Error::new(
                Code::Unverified,
                format!(
                    "the result counts soft-deleted records, which queries leave out; request a proof whose filter has {{{field:?}: null}}"
                ),
            )),
        }
    }

    /// The time up to which the result is complete. For a followed table, this is the time that the follower has
    /// reached.
    pub fn complete_until_us(&self) -> Option<i64> {
        let followed_until = match &self.facts.coverage {
            // While the table's first copy runs, the result is complete for no time.
            Some(Coverage { since: first_copy_end, until: reached_time, .. }) => {
                Some(first_copy_end.and(*reached_time)?)
            }
            None => self.facts.followed_until,
        };
        Some(followed_until.map_or(self.time_us, |it| it.micros().min(self.time_us)))
    }

    fn assess_coverage(&self, assessment: &mut Assessment) {
        // The copy after a gap makes the newest state right again.
        let covers_past_state =
            self.question.form == ResultForm::History || self.question.as_of_seq.is_some();
        let commitment_time = Timestamp::from_micros(self.time_us);
        match &self.facts.coverage {
            Some(coverage) => coverage.assess(
                assessment,
                (!covers_past_state).then_some(Timestamp::MAX),
                Timestamp::MAX,
            ),
            None => {
                self.facts.gaps.iter().for_each(|gap| {
                    gap.assess(assessment, covers_past_state || gap.until.is_none())
                })
            }
        }
        if self.facts.coverage.as_ref().is_some_and(|it| it.is_lagging_at(commitment_time)) {
            let text =
                CoverageWarning::Behind(self.facts.followed_until).message_for("the collection");
            assessment.add_warning("completeness", CheckStatus::Open, text);
        } else if let Some(time) = self.facts.followed_until {
            let text = super::followed::messages::followed_until_note(time);
            assessment.add_note("coverage", CheckStatus::Open, text);
        }
    }

    /// Adds these facts to a verdict.
    pub fn assess(&self, assessment: &mut Assessment) {
        let earlier_soft_delete_fields = &self.facts.ended_before;
        for field in
            earlier_soft_delete_fields.iter().filter(|it| self.question.counts_soft_deleted(it))
        {
            let text = format!(
                "the field {field:?} has marked soft-deleted records of this collection earlier, and the result counts such records; \
                 to leave them out, request a proof whose filter has {{{field:?}: null}}"
            );
            assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        self.assess_coverage(assessment);
        for (field, other_type) in &self.other_types {
            let text = format!(
                "the field {field:?} also has values of the type {other_type}, which this filter cannot match; ask for them too"
            );
            assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        // The map of the keys has only texts, so only an index can have values of other types.
        if !self.definition.is_key_map() {
            let text = "a value of another type than in the filter does not match, and the operator could hide that there are any; a schema \
                        excludes them";
            assessment.add_note("types", CheckStatus::Open, text);
        }
        if let Some(sum_field) = self
            .definition
            .converted_sum_field()
            .filter(|_| self.question.form == ResultForm::Totals)
        {
            let text = format!(
                "{sum_field} counts a value that it cannot read, such as \"1,000.00\", as 0; ask for the records to see such values"
            );
            assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        let expired_count = self.facts.expired.map_or(0, |(records, newest_commit_time)| {
 let text = format!(
                "{records} records of the collection have expired, all committed up to {newest_commit_time}; indexes and personal keys leave \
                 them out"
            );
            assessment.add_note("erasures", CheckStatus::Open, text);
            records
        });
        if self.erased > expired_count {
            let records = self.erased - expired_count;
            let other_qualifier = if expired_count > 0 { " other" } else { "" };
            let (noun, pronoun) = if records == 1 { ("record", "it") } else { ("records", "them") };
            let text = format!(
                "the collection has {records}{other_qualifier} erased {noun}; indexes and personal keys leave {pronoun} out"
            );
            assessment.add_note("erasures", CheckStatus::Open, text);
        }
    }
}
