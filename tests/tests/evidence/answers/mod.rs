//! Answers. An operator with the signing key tells each known lie, and the verifier refuses it or the audit reports it. Each flipped
//! bit is refused or changes nothing. The lies are also the files `answer.jsonl` and `map.jsonl` of `tests/vectors`.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]
#![allow(clippy::disallowed_methods, reason = "the tests read and write files of the checkout")]

mod audits;
mod forge;
mod lies;
mod meaning;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::answer::{AnswerVerdict, Form, ProvenQuery, check_answer};
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{AnswerOptions, CheckedAnswer, Code, Result};
use blockdb_tests::vectors::{ORIGIN, folder};
use serde_json::{Value, json};

/// An answer, and what its reader expects.
#[derive(Clone)]
struct Case {
    name: String,
    answer: Vec<u8>,
    keys: String,
    question: ProvenQuery,
    sum: Option<&'static str>,
    since: Option<String>,
    witnesses_min: usize,
}

impl Case {
    fn check(&self) -> Result<AnswerVerdict> {
        let log = CheckOptions {
            origin: Some(ORIGIN),
            since: self.since.as_deref(),
            witnesses_min: self.witnesses_min,
            ..CheckOptions::default()
        };
        let ProvenQuery { filter, form, as_of_seq } = &self.question;
        let filter = Some(filter);
        let form = Some(*form);
        let as_of_seq = *as_of_seq;
        let options = AnswerOptions {
            log,
            filter,
            form,
            as_of_seq,
            sum: self.sum,
            ..AnswerOptions::default()
        };
        check_answer(&self.answer, &VerifierKeys::parse(&self.keys)?, options)
    }

    fn vector(&self) -> Value {
        let mut vector = json!({
            "name": self.name,
            "valid": false,
            "answer": STANDARD.encode(&self.answer),
            "keys": self.keys,
            "origin": ORIGIN,
            "filter": STANDARD.encode(self.question.filter.as_bytes()),
            "form": self.question.form.as_str(),
            "as_of_seq": self.question.as_of_seq,
            "sum": self.sum,
            "since": self.since,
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
fn compare_file(name: &str, lines: impl Iterator<Item = Value>) {
    let path = folder().join(name);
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
    let truths = lies::truths();
    let lies = lies::lies();
    for (case, seqs, totals) in &truths {
        let found = CheckedAnswer::of(
            case.check().unwrap_or_else(|error| panic!("{}: {error}", case.name)),
        );
        let shown: Vec<u64> = found.records.iter().map(|record| record.seq).collect();
        let counted = (case.question.form == Form::Totals)
            .then(|| (found.count, found.sum.clone().unwrap_or_default()));
        assert_eq!((&shown, &counted), (seqs, totals), "{}", case.name);
    }
    for lie in &lies {
        let Err(error) = lie.check() else { panic!("accepted: {}", lie.name) };
        let is_incomplete =
            ["15 the last", "24 ", "27 too few"].iter().any(|it| lie.name.starts_with(it));
        let code = if is_incomplete { Code::Unverified } else { Code::IntegrityViolation };
        assert_eq!(error.code(), code, "{}: {error}", lie.name);
    }
    for number in 1..=27 {
        assert!(lies.iter().any(|lie| lie.name.starts_with(&format!("{number} "))), "lie {number}");
    }
    compare_file(
        "answer.jsonl",
        truths.iter().map(|truth| &truth.0).chain(&lies).map(Case::vector),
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
    let cases: Vec<Case> =
        lies::truths().into_iter().map(|truth| truth.0).filter(|it| is_chosen(&it.name)).collect();
    assert!(cases.len() >= 3);
    for mut case in cases {
        let whole = case.check().unwrap();
        for bit in (0..case.answer.len() * 8).filter(|bit| !is_quick || bit % 8 == bit / 8 % 8) {
            case.answer[bit / 8] ^= 1 << (bit % 8);
            if let Ok(mut found) = case.check() {
                // The check accepts another spelling of the same filter, such as `t` for the `T` in a time.
                found.claim.question.filter = whole.claim.question.filter.clone();
                assert_eq!(found, whole, "{}: bit {bit}", case.name);
            }
            case.answer[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
