//! The part of a page's report about an answer (a completeness proof): its query, and up to where it is
//! complete.

use serde::Serialize;

use crate::document::Timestamp;
use crate::proof::answer::AnswerVerdict;
use crate::proof::period::PeriodVerdict;

/// A page lists this many erased revisions, and counts the others.
const ERASED_LISTED_MAX: usize = 100;

/// `Complete` in `node/verifier/page/report.ts`, which describes the fields.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CompletenessReport {
    is_period: bool,
    filter: String,
    form: &'static str,
    time: String,
    earlier_position: Option<String>,
    count: Option<String>,
    sum: Option<(String, String)>,
    erased: String,
    erased_revisions: Vec<[String; 3]>,
    erased_unlisted: usize,
    witnesses: Vec<String>,
}

impl CompletenessReport {
    pub fn from_period(verdict: &PeriodVerdict) -> CompletenessReport {
        let period = &verdict.period;
        CompletenessReport {
            is_period: true,
            filter: period.question.filter.to_json(),
            form: if period.replaced == 0 { "history" } else { "records" },
            time: Timestamp::from_micros(period.time_us).to_string(),
            earlier_position: period.question.as_of_seq.map(|seq| seq.to_string()),
            erased: period.erased.records().to_string(),
            witnesses: verdict.witnesses.iter().map(|it| it.name.clone()).collect(),
            ..CompletenessReport::default()
        }
    }

    pub fn from_answer(verdict: &AnswerVerdict) -> CompletenessReport {
        let claim = &verdict.claim;
        let mut erased = verdict.records.iter().filter_map(|found| {
            let (_, reason) = found.content.as_ref().err()?;
            Some([found.key.clone(), found.leaf.revision.unwrap_or(1).to_string(), reason.clone()])
        });
        let sum = claim.definition.sum().zip(verdict.totals);
        CompletenessReport {
            is_period: false,
            filter: claim.question.filter.to_json(),
            form: claim.question.form.as_str(),
            time: Timestamp::from_micros(claim.time_us).to_string(),
            earlier_position: claim.earlier_position().map(|seq| seq.to_string()),
            count: verdict.totals.map(|totals| totals.count.to_string()),
            sum: sum.map(|(field, totals)| (field.to_owned(), totals.sum.to_string())),
            erased: claim.erased.to_string(),
            erased_revisions: erased.by_ref().take(ERASED_LISTED_MAX).collect(),
            erased_unlisted: erased.count(),
            witnesses: verdict.witnesses.iter().map(|it| it.name.clone()).collect(),
        }
    }
}
