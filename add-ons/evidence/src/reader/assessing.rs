//! The verdict about an evidence file, for the command and the pages. An answer is the completeness proof
//! of a query. The anchor is the checkpoint that contains all records of the file. `CheckStatus::Open` marks a
//! finding that is neither proven nor refuted.

use std::collections::BTreeSet;

use super::completeness::Completeness;
use super::file::EvidenceFile;
use super::proofs::{ReceiptFindings, check_proofs};
use crate::error::Result;
use crate::proof::answer::{AnswerDecoder, AnswerOptions, check_answer};
use crate::proof::assessment::{PresentedCheckpoint, Reader};
use crate::proof::period::{self, check_period};
use crate::proof::{self, Assessment, CheckOptions, CheckStatus, Receipt, TlogProof, Verdict};

/// Checks the data of a file. `log_options` applies to each record. With `required_query`, the file must prove that it has the
/// complete result of this query.
///
/// Errors are those of [`check_proofs`] for invalid data. Only the assessment says whether the file is proven.
pub fn assess(
    file: &EvidenceFile,
    // The person or program that checks the file, with the keys that it trusts.
    reader: &Reader<'_>,
    log_options: CheckOptions<'_>,
    required_query: Option<AnswerOptions<'_>>,
) -> Result<(ReceiptFindings<Verdict>, Assessment)> {
    let keys = reader.keys.without_requirements();
    let answer = file.answer.as_deref();
    let check_one =
        |receipt: &[u8], options: CheckOptions<'_>| proof::check(receipt, &keys, options);
    let mut findings =
        check_proofs(&file.receipts, answer, &keys, log_options.of_record(), check_one)?;
    // The records are only complete if the map commitment matches the log.
    if let (Completeness::ByMapCommitment(verdict), Some(answer), Some(required_query)) =
        (&mut findings.completeness, answer, required_query)
    {
        **verdict = check_answer(
            answer,
            &keys,
            AnswerOptions { log: log_options.of_record(), ..required_query },
        )?;
    }
    if let (Completeness::ByLogPeriod(_), Some(period), Some(required_query)) =
        (&findings.completeness, answer, required_query)
    {
        check_period(
            period,
            &keys,
            AnswerOptions { log: log_options.of_record(), ..required_query },
        )?;
    }
    let presented = PresentedCheckpoint {
        proof: file.consistency_proof.as_ref(),
        ..largest_checkpoint(&findings)
    };
    let record_witness_count = findings.records.iter().map(|record| record.witnesses.len()).min();
    let completeness_witness_count =
        completeness_checkpoint(&findings.completeness).map(|presented| presented.witnesses.len());
    // Witnesses cosign a new map commitment some seconds later. The records are proven without it.
    let required_witnesses = log_options.witnesses_min.max(reader.keys.witnesses_min());
    let lacks_cosignatures = record_witness_count.is_some()
        && required_query.is_none()
        && completeness_witness_count.is_some_and(|it| it < required_witnesses);
    let witness_count = record_witness_count
        .into_iter()
        .chain(completeness_witness_count.filter(|_| !lacks_cosignatures))
        .min();
    let (mut assessment, _) =
        reader.assess_log(presented, witness_count.unwrap_or(0), log_options)?;
    assess_signers(&mut assessment, file, reader, &findings.completeness)?;
    if lacks_cosignatures {
        let reason = "the required witnesses have not cosigned its completeness proof";
        findings.completeness = Completeness::Unverified(reason.to_owned());
    }
    assessment.add_proven_records(&findings.records);
    match (&findings.completeness, required_query) {
        (Completeness::ByMapCommitment(verdict), _) => {
            reader.assess_result(&mut assessment, verdict, required_query)?
        }
        (Completeness::ByLogPeriod(verdict), _) => {
            reader.assess_period(&mut assessment, verdict, required_query.is_some());
            verdict
                .period
                .add_unmet_requirements(&mut assessment, required_query.unwrap_or_default());
        }
        (Completeness::NotClaimed, None) => {
            let text = "the file does not prove that these records are all: others may match, and later revisions may exist";
            assessment.add_note("coverage", CheckStatus::Open, text);
            if file.remarks.as_of.is_some() {
                let text = "its maker says that the file shows an earlier state, so its records can have changed since";
                assessment.add_warning("coverage", CheckStatus::Open, text);
            }
        }
        (Completeness::NotClaimed, Some(_)) => {
            let text = "the records are proven, but the file has no completeness proof, so it does not show that they are all";
            assessment.add_requirement("completeness", CheckStatus::Open, text);
        }
        (Completeness::Unverified(reason), _) => {
            let text = format!("the file does not prove that no other record matches: {reason}");
            let add = if required_query.is_some() {
                Assessment::add_requirement
            } else {
                Assessment::add_warning
            };
            add(&mut assessment, "completeness", CheckStatus::Open, text);
        }
    }
    assessment.add_clock_caveat();
    Ok((findings, assessment))
}

/// Warns once if only a revoked key has signed a proof of the file. Each proof can have a checkpoint of its own.
fn assess_signers(
    assessment: &mut Assessment,
    file: &EvidenceFile,
    reader: &Reader<'_>,
    completeness: &Completeness,
) -> Result<()> {
    let mut warnings = Assessment::default();
    signed_checkpoints(file, completeness)?
        .iter()
        .for_each(|note| warnings.warn_if_signers_revoked(reader.keys, note));
    assessment.requirements.extend(warnings.requirements.pop());
    Ok(())
}

/// The signed checkpoints of all proofs of a file.
pub fn signed_checkpoints(
    file: &EvidenceFile,
    completeness: &Completeness,
) -> Result<BTreeSet<String>> {
    let mut notes = BTreeSet::new();
    for receipt in &file.receipts {
        notes.insert(TlogProof::parse(&Receipt::read(receipt)?.proof)?.checkpoint);
    }
    notes.extend(match (completeness, file.answer.as_deref()) {
        (Completeness::ByMapCommitment(_), Some(answer)) => {
            Some(AnswerDecoder(answer).read_header()?.checkpoint)
        }
        (Completeness::ByLogPeriod(_), Some(proof)) => Some(period::decode(proof)?.checkpoint),
        _ => None,
    });
    Ok(notes)
}

/// The larger of the anchor and the checkpoint of the answer. A checkpoint that is consistent with it is consistent with both.
pub fn largest_checkpoint(findings: &ReceiptFindings<Verdict>) -> PresentedCheckpoint<'_> {
    let last = findings.records.iter().max_by_key(|record| record.leaf.seq);
    let anchor = PresentedCheckpoint {
        checkpoint: &findings.records_checkpoint,
        witnesses: last.map_or(&[], |record| &record.witnesses),
        proof: None,
        replaces: last.and_then(|record| record.replaces.as_ref()),
    };
    let is_larger = |it: &PresentedCheckpoint<'_>| {
        last.is_none() || it.checkpoint.size > findings.records_checkpoint.size
    };
    completeness_checkpoint(&findings.completeness).filter(is_larger).unwrap_or(anchor)
}

/// The checkpoint of the proof of completeness.
fn completeness_checkpoint(completeness: &Completeness) -> Option<PresentedCheckpoint<'_>> {
    let (checkpoint, witnesses, replaces) = match completeness {
        Completeness::ByMapCommitment(it) => (&it.checkpoint, &it.witnesses, &it.replaces),
        Completeness::ByLogPeriod(it) => (&it.checkpoint, &it.witnesses, &it.replaces),
        Completeness::NotClaimed | Completeness::Unverified(_) => return None,
    };
    Some(PresentedCheckpoint { checkpoint, witnesses, proof: None, replaces: replaces.as_ref() })
}

/// Adds whether the HTML around the data is a page that BlockDB writes.
pub fn assess_page(assessment: &mut Assessment, is_known: bool) {
    if is_known {
        assessment.add_requirement("page", CheckStatus::Proven, "a browser shows these records")
    } else {
        assessment.add_requirement("page", CheckStatus::Open, UNKNOWN_PAGE_MESSAGE)
    }
}

/// The sentence about an unknown page.
pub const UNKNOWN_PAGE_MESSAGE: &str = "the HTML around the data is not a page that BlockDB writes: it was changed, or it is of a newer \
    version; do not rely on what a browser shows for this file, and use the records that this check has read";
