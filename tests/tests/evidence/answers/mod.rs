//! Completeness proofs. An operator with the signing key tries each known forgery, and the verifier refuses
//! it or the audit reports it. Each flipped bit is refused or changes nothing. The forgeries are also the
//! files `answer.jsonl` and `map.jsonl` of `tests/vectors`.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]
#![allow(clippy::disallowed_methods, reason = "the tests read and write files of the checkout")]

mod audits;
mod equivalence;
mod forged_log;
mod forgeries;
mod meaning;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::answer::{AnswerVerdict, ProvenQuery, ResultForm, check_answer};
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{AnswerOptions, CheckedAnswer, Code, Result};
use blockdb_tests::vectors::{ORIGIN, vectors_folder};
use serde_json::{Value, json};

/// An encoded completeness proof, and what its reader expects.
#[derive(Clone)]
struct ProofCase {
    name: String,
    proof: Vec<u8>,
    verifier_keys: String,
    query: ProvenQuery,
    sum_field: Option<&'static str>,
    since_checkpoint: Option<String>,
    witnesses_min: usize,
}

impl ProofCase {
    fn check(&self) -> Result<AnswerVerdict> {
        let log_options = CheckOptions {
            origin: Some(ORIGIN),
            since: self.since_checkpoint.as_deref(),
            witnesses_min: self.witnesses_min,
            ..CheckOptions::default()
        };
        let ProvenQuery { filter, form, as_of_seq } = &self.query;
        let filter = Some(filter);
        let form = Some(*form);
        let as_of_seq = *as_of_seq;
        let options = AnswerOptions {
            log: log_options,
            filter,
            form,
            as_of_seq,
            sum: self.sum_field,
            ..AnswerOptions::default()
        };
        check_answer(&self.proof, &VerifierKeys::parse(&self.verifier_keys)?, options)
    }

    fn to_vector(&self) -> Value {
        let mut vector = json!({
            "name": self.name,
            "valid": false,
            "answer": STANDARD.encode(&self.proof),
            "keys": self.verifier_keys,
            "origin": ORIGIN,
            "filter": STANDARD.encode(self.query.filter.as_bytes()),
            "form": self.query.form.as_str(),
            "as_of_seq": self.query.as_of_seq,
            "sum": self.sum_field,
            "since": self.since_checkpoint,
            "witnesses_min": self.witnesses_min,
        });
        if let Ok(found) = self.check().map(CheckedAnswer::of) {
            vector["valid"] = json!(true);
            vector["expect"] = json!({
                "records": found.records.iter().map(|record| record.seq).collect::<Vec<_>>(),
                "erased": found.erased_revisions.iter().map(|erased| erased.seq).collect::<Vec<_>>(),
                "count": found.count,
                "sum": found.sum,
                "covered": found.covered,
            });
        }
        vector
    }
}

/// Compares a file of vectors with `lines`. With `BLOCKDB_WRITE_VECTORS`, writes it first.
fn compare_vector_file(name: &str, lines: impl Iterator<Item = Value>) {
    let path = vectors_folder().join(name);
    let text: String = lines.map(|line| format!("{line}\n")).collect();
    if std::env::var_os("BLOCKDB_WRITE_VECTORS").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == text,
        "{name} differs; BLOCKDB_WRITE_VECTORS=1 writes it"
    );
}

#[test]
fn the_verifier_accepts_true_answers_and_refuses_every_lie() {
    let valid_cases = forgeries::valid_cases();
    let forgeries = forgeries::forged_cases();
    for (case, seqs, totals) in &valid_cases {
        let found = CheckedAnswer::of(
            case.check().unwrap_or_else(|error| panic!("{}: {error}", case.name)),
        );
        let actual_seqs: Vec<u64> = found.records.iter().map(|record| record.seq).collect();
        let actual_totals = (case.query.form == ResultForm::Totals)
            .then(|| (found.count, found.sum.clone().unwrap_or_default()));
        assert_eq!((&actual_seqs, &actual_totals), (seqs, totals), "{}", case.name);
    }
    for forgery in &forgeries {
        let Err(error) = forgery.check() else { panic!("accepted: {}", forgery.name) };
        let is_incomplete =
            ["15 the last", "24 ", "27 too few"].iter().any(|it| forgery.name.starts_with(it));
        let code = if is_incomplete { Code::Unverified } else { Code::IntegrityViolation };
        assert_eq!(error.code(), code, "{}: {error}", forgery.name);
    }
    for number in 1..=27 {
        assert!(
            forgeries.iter().any(|forgery| forgery.name.starts_with(&format!("{number} "))),
            "lie {number}"
        );
    }
    compare_vector_file(
        "answer.jsonl",
        valid_cases
            .iter()
            .map(|valid_case| &valid_case.0)
            .chain(&forgeries)
            .map(ProofCase::to_vector),
    );
}

#[test]
fn a_flipped_bit_is_refused_or_changes_nothing() {
    // Each check verifies a signature. A debug build flips one bit of each byte, in three answers.
    let is_quick = blockdb_tests::is_debug_build();
    let is_chosen = |name: &str| {
        !is_quick
            || ["an erased key", "totals of a range", "a value with an ending"].contains(&name)
    };
    let cases: Vec<ProofCase> = forgeries::valid_cases()
        .into_iter()
        .map(|valid_case| valid_case.0)
        .filter(|it| is_chosen(&it.name))
        .collect();
    assert!(cases.len() >= 3);
    for mut case in cases {
        let original_verdict = case.check().unwrap();
        for bit in (0..case.proof.len() * 8).filter(|bit| !is_quick || bit % 8 == bit / 8 % 8) {
            case.proof[bit / 8] ^= 1 << (bit % 8);
            if let Ok(mut found) = case.check() {
                // The check accepts another spelling of the same filter, such as `t` for the `T` in a time.
                found.claim.question.filter = original_verdict.claim.question.filter.clone();
                assert_eq!(found, original_verdict, "{}: bit {bit}", case.name);
            }
            case.proof[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
