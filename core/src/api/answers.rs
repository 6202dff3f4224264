//! Options and results of queries with a completeness proof. Names of the public API call such a proof an
//! *answer*. `proof/answer` decides what is valid.

use serde::Serialize;
use serde_json::value::RawValue;

use crate::api::proofs::checkpoint_relation_name;
use crate::api::record::Record;
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::host::Host;
use crate::proof::answer::{AnswerOptions, AnswerVerdict, Checker, FoundRecord, Totals};
use crate::proof::{Assessment, Reader, Replacement, VerifierKeys};
use crate::query::EventTime;

/// Options of [`Collection::prove_find`](crate::Collection::prove_find).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProveFindOptions {
    /// Prove all revisions of one key.
    pub history: bool,
    /// Prove only the count of the records, and their sum if the index has one.
    pub totals: bool,
    /// The field whose sum the totals must have. It implies `totals`.
    pub sum: Option<String>,
    /// Ignore the leaves after this one.
    pub as_of_seq: Option<u64>,
    /// A checkpoint that the caller already has, as a signed note. The proof then includes a consistency proof
    /// from it.
    pub since: Option<String>,
    /// Use the last map commitment that witnesses have cosigned, or else the last one. This writes nothing, and
    /// the result can be older.
    pub last: bool,
}

/// Options of [`Collection::find_verified`](crate::Collection::find_verified).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FindVerifiedOptions {
    /// Return all revisions of one key.
    pub history: bool,
    /// Ignore the leaves after this one.
    pub as_of_seq: Option<u64>,
}

/// The result of [`Collection::count_verified`](crate::Collection::count_verified).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct VerifiedCount {
    /// The number of records.
    pub count: u64,
    /// The exact sum as decimal text, such as `12.5`. `None` if no sum was requested.
    pub sum: Option<String>,
}

/// A revision in an answer whose document was erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErasedRevision {
    /// Its key.
    pub key: String,
    /// Its position in the log.
    pub seq: u64,
    /// Its number, from 1.
    pub revision: u64,
    /// The position of the leaf that orders the erasure.
    pub erasure_seq: u64,
    /// The reason in this leaf.
    pub reason: String,
}

/// The facts that a completeness proof has proven. Unless `auditor` is set, or you have audited the map
/// commitment yourself, only the signature of the operator shows that the result is complete.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CheckedAnswer {
    /// The origin of the log: `<name>/<database>/<collection>`.
    pub origin: String,
    /// The collection, which is the last part of the origin. Compare it with the expected one.
    pub collection: String,
    /// The filter of the proven query. Compare it with yours, or give yours to the check.
    pub filter: Document,
    /// `records`, `history` or `totals`.
    pub form: &'static str,
    /// The leaves after this one were ignored.
    pub as_of_seq: Option<u64>,
    /// The records, in the order of their keys or of the index's fields. Totals have none.
    pub records: Vec<Record>,
    /// The revisions of keys that belong to the result, but whose documents were erased.
    pub erased_revisions: Vec<ErasedRevision>,
    /// The number of `records`, or the count of totals.
    pub count: u64,
    /// The exact sum as decimal text, if totals have one.
    pub sum: Option<String>,
    /// The field of this sum.
    pub sum_field: Option<String>,
    /// The answer is complete for this many leaves of the log.
    pub covered: u64,
    /// The time of the last of these leaves.
    pub time: Timestamp,
    /// Number of leaves of the signed checkpoint. If it equals `covered`, the answer is current for it.
    pub size: u64,
    /// The position of the map commitment in the log.
    pub statement_seq: u64,
    /// The number of erased records of the whole collection. Indexes and personal keys leave them out.
    pub erased: u64,
    /// Number of configured witnesses that have cosigned the checkpoint. Witnesses do not audit.
    pub witnesses: usize,
    /// The auditor who has built the maps again and has signed the map commitment, if the check has required one.
    pub auditor: Option<String>,
    /// Relation of the answer's checkpoint to the one that the caller already had: `same`, `ahead` or `behind`.
    pub since: Option<&'static str>,
    /// Which log this one replaces, and whether it continues it. `None` for the first log of a name.
    pub replaces: Option<Replacement>,
    /// What is proven and what is not. Show its warnings to the user.
    pub assessment: Assessment,
}

/// Converts a record of a completeness proof. Returns its erased revision if it has no document.
pub(super) fn convert_found_record(
    collection: &str,
    found_record: FoundRecord,
) -> Result<Record, ErasedRevision> {
    let FoundRecord { key, leaf, content } = found_record;
    match content {
        Ok(document) => Ok(Record::from_proven_leaf(collection, key, &leaf, document)),
        Err((erasure_seq, reason)) => Err(ErasedRevision {
            key,
            seq: leaf.seq,
            revision: leaf.revision.unwrap_or(1),
            erasure_seq,
            reason,
        }),
    }
}

impl CheckedAnswer {
    /// The result of a check that a [`Reader`] has made.
    pub fn assessed(verdict: AnswerVerdict, assessment: Assessment) -> CheckedAnswer {
        CheckedAnswer { assessment, ..CheckedAnswer::of(verdict) }
    }

    /// The result of a check that [`proof::answer`](crate::proof::answer) has made. Its assessment is empty.
    pub fn of(verdict: AnswerVerdict) -> CheckedAnswer {
        let AnswerVerdict { claim, collection, checkpoint, totals, .. } = verdict;
        let mut records = Vec::new();
        let mut erased_revisions = Vec::new();
        for found_record in verdict.records {
            match convert_found_record(&collection, found_record) {
                Ok(record) => records.push(record),
                Err(erased) => erased_revisions.push(erased),
            }
        }
        let totals_and_sum_field = totals.zip(claim.definition.sum());
        CheckedAnswer {
            origin: checkpoint.origin,
            collection,
            filter: claim.question.filter,
            form: claim.question.form.as_str(),
            as_of_seq: claim.question.as_of_seq,
            count: totals.map_or(records.len() as u64, |totals| totals.count),
            records,
            erased_revisions,
            sum: totals_and_sum_field.map(|(Totals { sum, .. }, _)| sum.to_string()),
            sum_field: totals_and_sum_field.map(|(_, field)| field.to_owned()),
            covered: claim.covered,
            time: Timestamp::from_micros(claim.time_us),
            size: checkpoint.size,
            statement_seq: claim.statement.seq,
            erased: claim.erased,
            witnesses: verdict.witnesses.len(),
            auditor: verdict.auditor,
            since: verdict.since.map(checkpoint_relation_name),
            replaces: verdict.replaces,
            assessment: Assessment::default(),
        }
    }

    /// Formats the result as one JSON object on one line.
    pub fn to_json(&self) -> String {
        #[derive(Serialize)]
        struct CheckedAnswerJson<'a> {
            collection: &'a str,
            origin: &'a str,
            filter: Box<RawValue>,
            form: &'a str,
            as_of_seq: Option<u64>,
            count: u64,
            sum: Option<&'a str>,
            sum_field: Option<&'a str>,
            covered: u64,
            time: String,
            size: u64,
            statement_seq: u64,
            erased: u64,
            witnesses: usize,
            auditor: Option<&'a str>,
            since: Option<&'a str>,
            replaces: Option<String>,
            erased_revisions: &'a [ErasedRevision],
            records: Vec<Box<RawValue>>,
            assessment: &'a Assessment,
        }
        let to_raw_json = |json: String| {
            RawValue::from_string(json).expect("documents and records are written as JSON")
        };
        let output = CheckedAnswerJson {
            collection: &self.collection,
            origin: &self.origin,
            filter: to_raw_json(self.filter.to_json()),
            form: self.form,
            as_of_seq: self.as_of_seq,
            count: self.count,
            sum: self.sum.as_deref(),
            sum_field: self.sum_field.as_deref(),
            covered: self.covered,
            time: self.time.to_string(),
            size: self.size,
            statement_seq: self.statement_seq,
            erased: self.erased,
            witnesses: self.witnesses,
            auditor: self.auditor.as_deref(),
            since: self.since,
            replaces: self.replaces.as_ref().map(ToString::to_string),
            erased_revisions: &self.erased_revisions,
            records: self.records.iter().map(|record| to_raw_json(record.to_json())).collect(),
            assessment: &self.assessment,
        };
        serde_json::to_string(&output).expect("strings and numbers always serialize")
    }
}

/// Verifies an answer offline with the keys that the caller trusts. `integrity_violation` names the part that is invalid, or says
/// that it answers another question than the one in `options`. `unverified` means that something is missing: a key, the last pages, a
/// signature of a witness or of the auditor, or leaves of the caller's checkpoint. An answer whose time is in the future is
/// `unverified` too.
///
/// ```
/// use blockdb::{AnswerOptions, CollectionOptions, Db, doc, proof::VerifierKeys};
///
/// let db = Db::open(":memory:")?;
/// let orders = db.create_collection("orders", CollectionOptions::new().set("provable", true))?;
/// orders.insert(("o-1", doc! { "total": 12 }))?;
/// let filter = doc! { "$key": "o-2" };
/// let answer = orders.prove_find(filter.clone(), &Default::default())?;
///
/// let keys = VerifierKeys::parse(&db.verifier_key()?)?;
/// let expected = AnswerOptions { filter: Some(&filter), ..Default::default() };
/// assert_eq!(blockdb::check_answer(&answer, &keys, expected)?.count, 0);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn check_answer(
    answer: &[u8],
    keys: &VerifierKeys,
    options: AnswerOptions<'_>,
) -> Result<CheckedAnswer> {
    check_answer_of(answer, keys, options, None, None)
}

/// [`check_answer`] for an answer that must be of `collection`, and complete up to the time `complete_until`.
pub fn check_answer_of(
    answer: &[u8],
    keys: &VerifierKeys,
    options: AnswerOptions<'_>,
    collection: Option<&str>,
    complete_until: Option<Timestamp>,
) -> Result<CheckedAnswer> {
    let now_us = Some(Host::real().clock.wall_us());
    let complete_until_us = complete_until.map(|time| time.micros());
    let reader = Reader { now_us, collection, complete_until_us, ..Reader::new(keys) };
    let filter = options.filter.map(|it| expected_filter_of(answer, it)).transpose()?;
    let options = AnswerOptions { filter: filter.as_ref(), ..options };
    let (verdict, assessment) = reader.check_answer(answer, options)?;
    assessment.to_result().map(|()| CheckedAnswer::assessed(verdict, assessment))
}

/// The spelling of `filter` with which a completeness proof has to be compared. A proof has explicit moments where the filter
/// has days. The event time and its zone are those that the log of the proof states.
pub(crate) fn expected_filter(filter: &Document, checker: &Checker) -> Result<Document> {
    let claim = &checker.claim;
    let as_of_seq = claim.question.as_of_seq;
    let as_written = AnswerOptions { filter: Some(filter), as_of_seq, ..AnswerOptions::default() };
    if as_written.compare(checker).is_ok() && claim.question.check_time_operands().is_ok() {
        return Ok(filter.clone());
    }
    let event_time = EventTime::from_settings(claim.facts.time_settings.each_ref())?;
    Document::from_value(&EventTime::resolve_filter(filter.try_to_object()?, event_time.as_ref())?)
}

/// The spelling of `filter` with which the check of `answer` has to compare it. The check itself reports an unreadable answer.
pub fn expected_filter_of(answer: &[u8], filter: &Document) -> Result<Document> {
    Checker::unverified(answer)
        .map_or_else(|_| Ok(filter.clone()), |it| expected_filter(filter, &it))
}
