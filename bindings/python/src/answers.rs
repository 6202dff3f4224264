//! Checks completeness proofs (`Answer` in the names of the public API) without a database.

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Document, Timestamp};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::argument::Arg;
use crate::error::{OrRaise, to_json};
use crate::proof::load_verifier_keys;
use crate::record::Record;
use crate::value;
use crate::wait::run_without_gil;

/// Converts the filter of a query.
pub fn parse_filter(argument: &Bound<'_, PyAny>) -> PyResult<Document> {
    let filter = value::to_filter("filter", argument);
    filter.and_then(|filter| Document::from_value(&filter)).or_raise(argument.py())
}

/// Implements `blockdb.check_answer`. Returns the fields of `CheckedAnswer`.
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "the arguments of the function in Python")]
pub fn check_answer<'py>(
    py: Python<'py>,
    answer: Arg<&[u8]>,
    verifier_key: Arg<Option<&str>>,
    since: Arg<Option<&str>>,
    origin: Arg<Option<&str>>,
    key: Arg<Option<&str>>,
    witnesses: Arg<usize>,
    filter: Option<&Bound<'py, PyAny>>,
    history: Arg<bool>,
    totals: Arg<bool>,
    sum: Arg<Option<&str>>,
    as_of_seq: Arg<Option<u64>>,
    auditor: Arg<Option<&str>>,
    audits: Arg<Option<&str>>,
    collection: Arg<Option<&str>>,
    complete_until: Arg<Option<&str>>,
) -> PyResult<Bound<'py, PyDict>> {
    let filter = filter.map(self::parse_filter).transpose()?;
    let options = AnswerOptions {
        log: CheckOptions {
            since: since.0,
            origin: origin.0,
            key: key.0,
            witnesses_min: witnesses.0,
            known: None,
        },
        filter: filter.as_ref(),
        form: None,
        as_of_seq: as_of_seq.0,
        sum: sum.0,
        auditor: Auditor::of(auditor.0, audits.0).or_raise(py)?,
        expect: None,
    };
    let checked = run_without_gil(py, || {
        let keys = verifier_key.0.map_or_else(|| Ok(VerifierKeys::new()), load_verifier_keys)?;
        let options = options.with_form(history.0, totals.0)?;
        let complete_until_time = complete_until.0.map(Timestamp::parse).transpose()?;
        blockdb::check_answer_of(answer.0, &keys, options, collection.0, complete_until_time)
    })?;
    checked_answer_to_dict(py, checked)
}

/// `sum` is decimal text, and `erased_revisions` and `assessment` are JSON.
fn checked_answer_to_dict(py: Python<'_>, checked: CheckedAnswer) -> PyResult<Bound<'_, PyDict>> {
    let fields = PyDict::new(py);
    fields.set_item("assessment", to_json(&checked.assessment).or_raise(py)?)?;
    fields.set_item("origin", checked.origin)?;
    fields.set_item("collection", checked.collection)?;
    fields.set_item("filter", value::DocumentDict(checked.filter))?;
    fields.set_item("form", checked.form)?;
    fields.set_item("as_of_seq", checked.as_of_seq)?;
    fields.set_item("records", checked.records.into_iter().map(Record::new).collect::<Vec<_>>())?;
    fields.set_item("erased_revisions", to_json(&checked.erased_revisions).or_raise(py)?)?;
    fields.set_item("count", checked.count)?;
    fields.set_item("sum", checked.sum)?;
    fields.set_item("sum_field", checked.sum_field)?;
    fields.set_item("covered", checked.covered)?;
    fields.set_item("time", value::to_datetime(py, checked.time)?)?;
    fields.set_item("size", checked.size)?;
    fields.set_item("statement_seq", checked.statement_seq)?;
    fields.set_item("erased", checked.erased)?;
    fields.set_item("witnesses", checked.witnesses)?;
    fields.set_item("auditor", checked.auditor)?;
    fields.set_item("since", checked.since)?;
    fields.set_item("replaces", checked.replaces.map(|predecessor| predecessor.to_string()))?;
    Ok(fields)
}
