//! Completeness proofs (`Answer` in the names of the public API): the calls of a collection, and the offline
//! check.

use blockdb::{
    AnswerOptions, Auditor, CheckedAnswer, Document, FindVerifiedOptions, ProveFindOptions,
};

use crate::database::{NativeDatabase, to_json};
use crate::error::Result;
use crate::page::{NativePage, non_negative, parse_filter};
use crate::receipt::ReceiptOptions;
use crate::record::NativeRecord;
use crate::warning::ProofWarningGuard;

/// The question that an answer is requested for, or that a check expects.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeQuestion {
    /// The filter as JSON. Without it, a check accepts any filter.
    pub filter: Option<String>,
    /// All revisions of one key.
    pub history: bool,
    /// Only the count and the sum.
    pub totals: bool,
    /// The field whose sum the totals must have. It implies `totals`.
    pub sum: Option<String>,
    /// The leaves after this one are ignored.
    pub as_of_seq: Option<i64>,
}

fn non_negative_seq(as_of_seq: Option<i64>) -> Result<Option<u64>> {
    as_of_seq.map(|seq| non_negative("as_of_seq", seq)).transpose()
}

#[uniffi::export]
impl NativeDatabase {
    /// Returns the whole answer to a question.
    pub fn prove_find(
        &self,
        collection: &str,
        question: NativeQuestion,
        since: Option<String>,
        last: bool,
    ) -> Result<Vec<u8>> {
        let NativeQuestion { filter: filter_json, history, totals, sum, as_of_seq } = question;
        let as_of_seq = non_negative_seq(as_of_seq)?;
        let options = ProveFindOptions { history, totals, sum, as_of_seq, since, last };
        Ok(self
            .0
            .collection(collection)
            .prove_find(parse_filter(filter_json.as_deref())?, &options)?)
    }

    /// Returns the records of a filter after checking that none is left out.
    pub fn find_verified(
        &self,
        collection: &str,
        matching: &str,
        history: bool,
        as_of_seq: Option<i64>,
    ) -> Result<NativePage> {
        let options = FindVerifiedOptions { history, as_of_seq: non_negative_seq(as_of_seq)? };
        let filter = parse_filter(Some(matching))?;
        let guard = ProofWarningGuard(self.0.collection(collection));
        let records = guard.0.find_verified(filter, options)?;
        NativePage::from_records(guard.attach_to(records))
    }

    /// Returns the count and the sum of the records of a filter after checking their proof.
    pub fn count_verified(
        &self,
        collection: &str,
        matching: &str,
        sum: Option<String>,
    ) -> Result<String> {
        let filter = parse_filter(Some(matching))?;
        to_json(
            &ProofWarningGuard(self.0.collection(collection))
                .0
                .count_verified(filter, sum.as_deref())?,
        )
    }
}

/// The verified content of an answer.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeCheckedAnswer {
    /// The origin of the log.
    pub origin: String,
    /// The collection. Compare it with the requested one.
    pub collection: String,
    /// The filter of the question as JSON.
    pub filter: String,
    /// `records`, `history` or `totals`.
    pub form: String,
    /// The leaves after this one were ignored.
    pub as_of_seq: Option<i64>,
    /// The records. Totals have none.
    pub records: Vec<NativeRecord>,
    /// The revisions of the result whose documents were erased, as a JSON array of reports.
    pub erased_revisions: String,
    /// The number of records.
    pub count: i64,
    /// The exact sum as decimal text, if totals have one.
    pub sum: Option<String>,
    /// The field of this sum.
    pub sum_field: Option<String>,
    /// The answer is complete for this many leaves of the log.
    pub covered: i64,
    /// Time of the last leaf that the statement covers, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// Size of the signed checkpoint in leaves.
    pub size: i64,
    /// Position of the statement in the log.
    pub statement_seq: i64,
    /// Number of erased records of the whole collection.
    pub erased: i64,
    /// Number of witnesses that cosigned the checkpoint.
    pub witnesses: i64,
    /// The auditor who has signed the statement, if the check has required one.
    pub auditor: Option<String>,
    /// Position relative to the caller's checkpoint: `same`, `ahead` or `behind`.
    pub since: Option<String>,
    /// Which earlier log of this name the log replaces, and whether it continues it, in words.
    pub replaces: Option<String>,
    /// What is proven and what is not, as the JSON of a report.
    pub assessment: String,
}

impl NativeCheckedAnswer {
    fn from_checked(checked: CheckedAnswer) -> Result<Self> {
        Ok(NativeCheckedAnswer {
            assessment: to_json(&checked.assessment)?,
            origin: checked.origin,
            collection: checked.collection,
            filter: checked.filter.to_json(),
            form: checked.form.to_owned(),
            as_of_seq: checked.as_of_seq.map(|seq| seq as i64),
            records: checked.records.into_iter().map(NativeRecord::from).collect(),
            erased_revisions: to_json(&checked.erased_revisions)?,
            count: checked.count as i64,
            sum: checked.sum,
            sum_field: checked.sum_field,
            covered: checked.covered as i64,
            time_us: checked.time.micros(),
            size: checked.size as i64,
            statement_seq: checked.statement_seq as i64,
            erased: checked.erased as i64,
            witnesses: checked.witnesses as i64,
            auditor: checked.auditor,
            since: checked.since.map(str::to_owned),
            replaces: checked.replaces.map(|predecessor| predecessor.to_string()),
        })
    }
}

/// Checks an answer offline. `auditor` is the line with the auditor's key, and `audits` the text of the monitor's file.
#[uniffi::export]
pub fn check_answer_offline(
    answer: Vec<u8>,
    options: ReceiptOptions,
    question: NativeQuestion,
    auditor: Option<String>,
    audits: Option<String>,
    complete_until: Option<String>,
) -> Result<NativeCheckedAnswer> {
    let filter = question.filter.as_deref().map(Document::from_json).transpose()?;
    let answer_options = AnswerOptions {
        log: options.to_check_options()?,
        filter: filter.as_ref(),
        form: None,
        as_of_seq: non_negative_seq(question.as_of_seq)?,
        sum: question.sum.as_deref(),
        auditor: Auditor::of(auditor.as_deref(), audits.as_deref())?,
        expect: None,
    }
    .with_form(question.history, question.totals)?;
    let until = complete_until.as_deref().map(blockdb::Timestamp::parse).transpose()?;
    let keys = options.trusted_keys()?;
    let collection = options.collection.as_deref();
    NativeCheckedAnswer::from_checked(blockdb::check_answer_of(
        &answer,
        &keys,
        answer_options,
        collection,
        until,
    )?)
}
