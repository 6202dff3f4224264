//! Checks completeness proofs, called answers, without a database.

use std::sync::Arc;

use blockdb::hosting::system::{RealVfs, Vfs};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Result, Timestamp, Trust};

use crate::answer::{Answer, Items};
use crate::request::Request;

pub fn check(mut ask: Request<'_>) -> Result<Answer> {
    let answer = ask.bytes()?;
    let keys = ask.optional(Request::text)?;
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let log = ask.check_options()?;
    let filter = ask.optional(Request::document)?;
    let history = ask.flag()?;
    let totals = ask.flag()?;
    let sum = ask.optional(Request::text)?;
    let options = AnswerOptions {
        log,
        filter: filter.as_ref(),
        form: None,
        sum,
        as_of_seq: ask.optional(Request::number)?,
        auditor: Auditor::of(ask.optional(Request::text)?, ask.optional(Request::text)?)?,
        expect: None,
    };
    let options = options.with_form(history, totals)?;
    let collection = ask.optional(Request::text)?;
    let until = ask.optional(Request::text)?.map(Timestamp::parse).transpose()?;
    Ok(items(&blockdb::check_answer_of(answer, trust.keys(), options, collection, until)?).into())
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
        "assessment": checked.assessment,
    });
    let mut items = Items::new().info(&report).documents(std::slice::from_ref(&checked.filter));
    checked.records.iter().for_each(|record| items.record(Some(record)));
    items
}
