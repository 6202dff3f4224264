//! The caveats of an answer: soft-deleted records, values of other types, erased records, and gaps of a followed
//! table.

use super::followed::CoverageWarning;
use super::{Claim, Form};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::proof::{Assessment, Standing, violation};

impl Claim {
    /// Refuses an answer that its facts contradict, or that counts soft-deleted records.
    pub(super) fn check_facts(&self) -> Result<()> {
        if self.facts.expired.is_some_and(|(records, _)| records > self.erased) {
            return Err(violation("more records have expired than the statement counts as erased"));
        }
        match self.facts.ended_field.as_ref().filter(|it| self.question.counts_ended(it)) {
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
            Some(coverage) => Some(coverage.since.and(coverage.until)?),
            None => self.facts.followed_until,
        };
        Some(followed_until.map_or(self.time_us, |it| it.micros().min(self.time_us)))
    }

    fn assess_coverage(&self, assessment: &mut Assessment) {
        // The copy after a gap makes the newest state right again.
        let is_past = self.question.form == Form::History || self.question.as_of_seq.is_some();
        let statement_time = Timestamp::from_micros(self.time_us);
        match &self.facts.coverage {
            Some(coverage) => {
                coverage.assess(assessment, (!is_past).then_some(Timestamp::MAX), Timestamp::MAX)
            }
            None => self
                .facts
                .gaps
                .iter()
                .for_each(|gap| gap.assess(assessment, is_past || gap.until.is_none())),
        }
        if self.facts.coverage.as_ref().is_some_and(|it| it.lags(statement_time)) {
            let text = CoverageWarning::Behind(self.facts.followed_until).about("the collection");
            assessment.mention("completeness", Standing::Open, text);
        } else if let Some(time) = self.facts.followed_until {
            let text = format!(
                "the collection follows PostgreSQL, and has its commits up to {time}; later ones may not be stored yet"
            );
            assessment.limit("coverage", Standing::Open, text);
        }
    }

    /// Adds these facts to a verdict.
    pub fn assess(&self, assessment: &mut Assessment) {
        for field in self.facts.ended_before.iter().filter(|it| self.question.counts_ended(it)) {
            let text = format!(
                "the field {field:?} has marked soft-deleted records of this collection earlier, and the result counts such records; \
                 to leave them out, request a proof whose filter has {{{field:?}: null}}"
            );
            assessment.mention("completeness", Standing::Open, text);
        }
        self.assess_coverage(assessment);
        for (field, other) in &self.other_types {
            let text = format!(
                "the field {field:?} also has values of the type {other}, which this filter cannot match; ask for them too"
            );
            assessment.mention("completeness", Standing::Open, text);
        }
        if !self.definition.is_of_keys() {
            let text = "a value of another type than in the filter does not match, and the operator could hide that there are any; a schema \
                        excludes them";
            assessment.limit("types", Standing::Open, text);
        }
        if let Some(sum) =
            self.definition.converted_sum().filter(|_| self.question.form == Form::Totals)
        {
            let text = format!(
                "{sum} counts a value that it cannot read, such as \"1,000.00\", as 0; ask for the records to see such values"
            );
            assessment.mention("completeness", Standing::Open, text);
        }
        let expired = self.facts.expired.map_or(0, |(records, until)| {
            let text = format!(
                "{records} records of the collection have expired, all committed up to {until}; indexes and personal keys leave \
                 them out"
            );
            assessment.limit("erasures", Standing::Open, text);
            records
        });
        if self.erased > expired {
            let records = self.erased - expired;
            let other = if expired > 0 { " other" } else { "" };
            let (noun, pronoun) = if records == 1 { ("record", "it") } else { ("records", "them") };
            let text = format!(
                "the collection has {records}{other} erased {noun}; indexes and personal keys leave {pronoun} out"
            );
            assessment.limit("erasures", Standing::Open, text);
        }
    }
}
