//! Checks completeness proofs, called answers, without a database.

use std::sync::Arc;

use blockdb::hosting::system::{RealVfs, Vfs};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Result, Timestamp, Trust};

use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn check(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let answer = request.bytes()?;
    let keys = request.optional(RequestDecoder::text)?;
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let log = request.check_options()?;
    let filter = request.optional(RequestDecoder::document)?;
    let history = request.flag()?;
    let totals = request.flag()?;
    let sum = request.optional(RequestDecoder::text)?;
    let options = AnswerOptions {
        log,
        filter: filter.as_ref(),
        form: None,
        sum,
        as_of_seq: request.optional(RequestDecoder::number)?,
        auditor: Auditor::of(
            request.optional(RequestDecoder::text)?,
            request.optional(RequestDecoder::text)?,
        )?,
        expect: None,
    };
    let options = options.with_form(history, totals)?;
    let collection = request.optional(RequestDecoder::text)?;
    let until = request.optional(RequestDecoder::text)?.map(Timestamp::parse).transpose()?;
    Ok(encode_checked(&blockdb::check_answer_of(answer, trust.keys(), options, collection, until)?)
        .into())
}

/// Writes the plain fields as a report, then the filter, and then the records.
fn encode_checked(checked: &CheckedAnswer) -> ResponseWriter {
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
    let mut writer =
        ResponseWriter::new().json(&report).documents(std::slice::from_ref(&checked.filter));
    checked.records.iter().for_each(|record| writer.record(Some(record)));
    writer
}
