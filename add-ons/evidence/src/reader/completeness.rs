//! Checks the completeness proof (`answer`) of an evidence file, which shows that no record was omitted.
//!
//! The claim holds only if the receipts are those of exactly the answer's records, in the same history. The receipts do not
//! depend on the answer, so a file from which it was removed only loses the claim.

use std::collections::BTreeSet;

use crate::error::{Code, Error, Result};
use crate::proof::answer::{
    AnswerDecoder, AnswerHeader, AnswerOptions, AnswerVerdict, ResultForm, check_answer,
};
use crate::proof::period::{self, PeriodVerdict};
use crate::proof::{CheckOptions, Checkpoint, Note, VerifierKeys, compare};

/// Whether the records of a file are all that match a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// The file has no answer.
    NotClaimed,
    /// Its answer lacks signatures of witnesses, or its last pages. The text says which.
    Unverified(String),
    /// They are all records of this answer, provided that the operator's map commitment matches the log.
    ByMapCommitment(Box<AnswerVerdict>),
    /// They are all records of this period. The log itself shows this.
    ByLogPeriod(Box<PeriodVerdict>),
}

/// An answer or the proof of a period, which is valid on its own.
struct ValidProof {
    completeness: Completeness,
    header: AnswerHeader,
    /// The sequence numbers of the records that need receipts.
    proven_seqs: BTreeSet<u64>,
}

impl Completeness {
    /// Checks `answer` for a file whose receipts prove `seqs` in the log of `anchor`, each with its document.
    pub(super) fn check(
        answer: &[u8],
        anchor: &Checkpoint,
        seqs: &BTreeSet<u64>,
        keys: &VerifierKeys,
        options: CheckOptions<'_>,
    ) -> Result<Completeness> {
        // An expected key is compared with each record. The query can be any filter that matches them.
        let ValidProof { completeness, header, proven_seqs } =
            match check_proof(answer, keys, CheckOptions { key: None, ..options }) {
                // Witnesses cosign a new map commitment some seconds later. The records are proven without it.
                Err(error) if error.code() == Code::Unverified => {
                    return Ok(Completeness::Unverified(error.detail().to_owned()));
                }
                result => result?,
            };
        let checkpoint = Checkpoint::parse_text(Note::parse(&header.checkpoint)?.text())?;
        // The comparison refuses a fork, a rollback and a missing proof.
        compare(anchor, &checkpoint, header.since.as_ref()).map_err(|error| {
            let detail = "it is not shown to be of the same history as the records";
            invalid_completeness_error(&format!("{detail}: {}", error.detail()))
        })?;
        if let Some(seq) = proven_seqs.symmetric_difference(seqs).next() {
            return Err(if proven_seqs.contains(seq) {
                omitted_record_error(*seq)
            } else {
                invalid_completeness_error(&format!(
                    "it does not have leaf {seq}, which the file shows"
                ))
            });
        }
        Ok(completeness)
    }
}

/// Checks the answer of a file without receipts. It must prove that no record matches, except erased ones. Also returns its signed
/// checkpoint.
pub(super) fn check_proof_of_no_matches(
    answer: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<(Completeness, String)> {
    let ValidProof { completeness, header, proven_seqs } = check_proof(answer, keys, options)?;
    proven_seqs
        .first()
        .map_or(Ok((completeness, header.checkpoint)), |seq| Err(omitted_record_error(*seq)))
}

/// The position up to which the proof is complete, if it ignores later leaves that its map commitment covers.
/// See [`CompletenessClaim::earlier_position`](crate::proof::answer::CompletenessClaim::earlier_position).
#[cfg(not(target_family = "wasm"))]
pub fn earlier_position(claim: &crate::proof::answer::CompletenessClaim) -> Option<u64> {
    claim.earlier_position()
}

/// Checks an answer or the proof of a period.
fn check_proof(
    answer: &[u8],
    keys: &VerifierKeys,
    log_options: CheckOptions<'_>,
) -> Result<ValidProof> {
    let options = AnswerOptions { log: log_options, ..AnswerOptions::default() };
    let to_error = |error: Error| match error.code() {
        Code::Unverified | Code::Unsupported => error.with_context("the completeness proof"),
        _ => invalid_completeness_error(error.detail()),
    };
    if period::is_period(answer) {
        let verdict = period::check_period(answer, keys, options).map_err(to_error)?;
        let proven_seqs = verdict.period.records.clone();
        return Ok(ValidProof {
            completeness: Completeness::ByLogPeriod(Box::new(verdict)),
            header: period::decode(answer)?,
            proven_seqs,
        });
    }
    let verdict = check_answer(answer, keys, options).map_err(to_error)?;
    if verdict.claim.question.form == ResultForm::Totals {
        return Err(invalid_completeness_error("it has totals instead of records"));
    }
    let unerased = verdict.records.iter().filter(|record| record.content.is_ok());
    let proven_seqs = unerased.map(|record| record.leaf.seq).collect();
    Ok(ValidProof {
        completeness: Completeness::ByMapCommitment(Box::new(verdict)),
        header: AnswerDecoder(answer).read_header()?,
        proven_seqs,
    })
}

fn omitted_record_error(seq: u64) -> Error {
    invalid_completeness_error(&format!(
        "it has the record of leaf {seq}, which the file leaves out"
    ))
}

pub(super) fn invalid_completeness_error(detail: &str) -> Error {
    Error::new(Code::IntegrityViolation, format!("the completeness proof: {detail}"))
}
