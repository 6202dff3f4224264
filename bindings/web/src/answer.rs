//! `checkAnswer` of `node/verifier`: the query that its options expect, and the encoding of its result.

use minicbor::Encoder;

use crate::call::{EncodeResult, INFALLIBLE_WRITE, VerifierOptions, encode_record, progress_label};
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::proof::answer::{AnswerOptions, AnswerVerdict, Auditor};
use crate::proof::{Assessment, Reader};

/// Checks an answer. The result is an array of the verdict's fields in the order in which `node/verifier/src/answer.ts`
/// reads them. Absent values are null.
pub fn check_and_encode(options: &[u8], answer: &[u8]) -> Result<Vec<u8>> {
    let options = VerifierOptions::parse(options)?;
    let filter = options.filter.as_deref().map(Document::from_json).transpose();
    let filter = filter.map_err(|error| error.with_context("filter"))?;
    let expected = AnswerOptions {
        log: options.check_options(),
        filter: filter.as_ref(),
        as_of_seq: options.as_of_seq,
        sum: options.sum.as_deref(),
        auditor: Auditor::of(options.auditor.as_deref(), options.audits.as_deref())?,
        ..AnswerOptions::default()
    };
    let expected =
        expected.with_form(options.history == Some(true), options.totals == Some(true))?;
    let keys = options.trusted_keys()?;
    let now_us = options.now_ms.map(|ms| ms.saturating_mul(1000));
    let until = options.complete_until.as_deref().map(Timestamp::parse).transpose()?;
    let collection = options.collection.as_deref();
    let complete_until_us = until.map(|it| it.micros());
    let reader = Reader { now_us, collection, complete_until_us, ..Reader::new(&keys) };
    let (verdict, assessment) = reader.check_answer(answer, expected)?;
    assessment.to_result()?;
    let mut result = Vec::new();
    encode_verdict(&verdict, &assessment, &mut Encoder::new(&mut result)).expect(INFALLIBLE_WRITE);
    Ok(result)
}

fn encode_verdict(
    verdict: &AnswerVerdict,
    assessment: &Assessment,
    out: &mut Encoder<&mut Vec<u8>>,
) -> EncodeResult {
    let claim = &verdict.claim;
    let records = &verdict.records;
    let unerased_count = records.iter().filter(|record| record.content.is_ok()).count() as u64;
    let sum = verdict.totals.zip(claim.definition.sum());
    out.array(20)?.str(&serde_json::json!(assessment).to_string())?;
    out.str(&verdict.checkpoint.origin)?.str(&verdict.collection)?;
    out.writer_mut().extend_from_slice(claim.question.filter.as_bytes());
    out.str(claim.question.form.as_str())?
        .encode(claim.question.as_of_seq)?
        .u64(verdict.totals.map_or(unerased_count, |totals| totals.count))?
        .encode(sum.map(|(totals, _)| totals.sum.to_string()))?
        .encode(sum.map(|(_, field)| field))?
        .u64(claim.covered)?
        .i64(claim.time_us)?
        .u64(verdict.checkpoint.size)?
        .u64(claim.statement.seq)?
        .u64(claim.erased)?
        .u64(verdict.witnesses.len() as u64)?
        .encode(&verdict.auditor)?
        .encode(verdict.since.map(progress_label))?
        .encode(verdict.replaces.as_ref().map(ToString::to_string))?;
    out.array(unerased_count)?;
    for record in records {
        if let Ok(document) = &record.content {
            encode_record(&record.key, &record.leaf, out.array(8)?)?;
            out.writer_mut().extend_from_slice(document.as_bytes());
        }
    }
    out.array(records.len() as u64 - unerased_count)?;
    for record in records {
        if let Err((erasure_seq, reason)) = &record.content {
            let seq = record.leaf.seq;
            let revision = record.leaf.revision.unwrap_or(1);
            out.encode((&record.key, seq, revision, erasure_seq, reason))?;
        }
    }
    Ok(())
}
