//! Checks completeness proofs (`Answer` in the names of the public API) without a database.

use std::sync::Arc;

use blockdb::unstable::system::{RealVfs, Vfs};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Result, Timestamp, Trust};

use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn check(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let answer = request.bytes()?;
    let keys = request.read_optional(RequestDecoder::read_text)?;
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let checkpoint_options = request.proof_check_options()?;
    let filter = request.read_optional(RequestDecoder::document)?;
    let history = request.read_flag()?;
    let totals = request.read_flag()?;
    let sum = request.read_optional(RequestDecoder::read_text)?;
    let options = AnswerOptions {
        log: checkpoint_options,
        filter: filter.as_ref(),
        form: None,
        sum,
        as_of_seq: request.read_optional(RequestDecoder::read_number)?,
        auditor: Auditor::of(
            request.read_optional(RequestDecoder::read_text)?,
            request.read_optional(RequestDecoder::read_text)?,
        )?,
        expect: None,
    };
    let options = options.with_form(history, totals)?;
    let collection = request.read_optional(RequestDecoder::read_text)?;
    let complete_until =
        request.read_optional(RequestDecoder::read_text)?.map(Timestamp::parse).transpose()?;
    Ok(encode_checked_answer(&blockdb::check_answer_of(
        answer,
        trust.keys(),
        options,
        collection,
        complete_until,
    )?)
    .into())
}

/// Writes the plain fields as a report, then the filter, and then the records.
fn encode_checked_answer(checked: &CheckedAnswer) -> ResponseWriter {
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
    checked.records.iter().for_each(|record| writer.write_record(Some(record)));
    writer
}
