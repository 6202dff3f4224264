//! Checks answers without a database.

use std::sync::Arc;

use blockdb::disk::Vfs;
use blockdb::disk::real::RealVfs;
use blockdb::proof::answer::Form;
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Error, Result, Trust};

use crate::answer::{Answer, Items};
use crate::request::Request;

pub fn check(mut ask: Request<'_>) -> Result<Answer> {
    let (answer, keys) = (ask.bytes()?, ask.optional(Request::text)?);
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let (log, filter) = (ask.check_options()?, ask.optional(Request::document)?);
    let (history, totals, sum) = (ask.flag()?, ask.flag()?, ask.optional(Request::text)?);
    let is_named = filter.is_some() || log.key.is_some();
    let options = AnswerOptions {
        log,
        filter: filter.as_ref(),
        form: expected_form(is_named, history, totals || sum.is_some())?,
        sum,
        as_of_seq: ask.optional(Request::number)?,
        auditor: required_auditor(ask.optional(Request::text)?, ask.optional(Request::text)?)?,
        expect: None,
    };
    Ok(items(&blockdb::check_answer(answer, trust.keys(), options)?).into())
}

/// A caller who names the question always expects one form. Otherwise totals could pass for an answer without records.
fn expected_form(is_named: bool, history: bool, totals: bool) -> Result<Option<Form>> {
    match (history, totals) {
        (true, true) => Err(Error::invalid("an answer has a history or totals, but not both")),
        (true, false) => Ok(Some(Form::History)),
        (false, true) => Ok(Some(Form::Totals)),
        (false, false) => Ok(is_named.then_some(Form::Records)),
    }
}

fn required_auditor<'a>(
    key: Option<&'a str>,
    audits: Option<&'a str>,
) -> Result<Option<Auditor<'a>>> {
    if key.is_some() != audits.is_some() {
        return Err(Error::invalid("only one of auditor and audits is given; give both"));
    }
    Ok(key.zip(audits).map(|(key, audits)| Auditor { key, audits }))
}

/// Writes the plain fields as a report, then the filter, and then the records.
fn items(checked: &CheckedAnswer) -> Items {
    let report = serde_json::json!({
        "origin": checked.origin,
        "collection": checked.collection,
        "form": checked.form,
        "as_of_seq": checked.as_of_seq,
        "erased_revisions": checked.erased_revisions,
        "count": checked.count,
        "sum": checked.sum,
        "sum_field": checked.sum_field,
        "covered": checked.covered,
        "time": checked.time.to_string(),
        "size": checked.size,
        "statement_seq": checked.statement_seq,
        "erased": checked.erased,
        "witnesses": checked.witnesses,
        "auditor": checked.auditor,
        "since": checked.since,
        "replaces": checked.replaces.as_ref().map(ToString::to_string),
    });
    let mut items = Items::new().info(&report).documents(std::slice::from_ref(&checked.filter));
    checked.records.iter().for_each(|record| items.record(Some(record)));
    items
}
