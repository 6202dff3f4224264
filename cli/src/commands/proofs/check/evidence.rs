//! `check` for an evidence file. The options apply to each of its records.

use blockdb::proof::answer::{AnswerVerdict, Form, check_answer};
use blockdb::proof::{CheckOptions, Receipt};
use blockdb::{Checked, CheckedAnswer, Code, Error, Timestamp, Trust};
use blockdb_audit::timestamp::Authority;
use blockdb_evidence::{CheckedEvidence, Completeness, earlier_position};

use super::answer::{audit_claim, refusal};
use super::{Check, json_line};
use crate::exit::{Failure, Outcome};
use crate::output::{Columns, Output};

const REFUSED: &str = "this file proves nothing; keep it, and ask its sender";

impl Check {
    /// Prints the proven records. It then fails if the page around them could show others.
    pub(super) fn run_on_evidence(
        &self,
        html: &[u8],
        trust: &Trust,
        output: &mut Output,
    ) -> Outcome {
        if self.since.is_some() || self.state.is_some() {
            let detail = "an evidence file has no consistency proof from your checkpoint; check it without --since, \
                          --state and BLOCKDB_STATE, and request a receipt made with `blockdb prove --since`";
            return Err(Error::invalid(detail).into());
        }
        let options = CheckOptions {
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: self.witnesses,
            ..CheckOptions::default()
        };
        let mut evidence =
            blockdb_evidence::check(html, trust.keys(), options).map_err(|error| {
                match error.code() {
                    Code::IntegrityViolation => Failure::Alarm(error.note(REFUSED)),
                    _ => error.into(),
                }
            })?;
        if self.of_answer.is_given() {
            let detail = "the records are proven, but the file has no answer, so it does not show that they are all";
            let answer =
                evidence.answer.as_ref().ok_or_else(|| Error::new(Code::Unverified, detail))?;
            let verdict = self.of_answer.with_options(trust, options, |options| {
                check_answer(answer, trust.keys(), options).map_err(refusal)
            })?;
            evidence.findings.completeness = Completeness::Stated(Box::new(verdict));
        }
        let stamps = self.stamps(&evidence.receipts)?;
        let records = &evidence.findings.records;
        if output.is_json() {
            let complete = match &evidence.findings.completeness {
                Completeness::Stated(verdict) => Some(json_field(verdict)),
                _ => None,
            };
            for (place, checked) in records.iter().enumerate() {
                let mut line = json_line(checked, stamps.get(place).map(|(time, _)| *time));
                if let Some(field) = &complete {
                    line.insert_str(line.len() - 1, &format!(",{field}"));
                }
                output.line(&line)?;
            }
            if let Some(field) = complete.filter(|_| records.is_empty()) {
                output.line(&format!("{{{field}}}"))?;
            }
        } else {
            output.rows(&[], claims(&evidence, &stamps, trust.keys().witness_count()))?;
            let shown = records.iter().filter(|checked| checked.body_matches);
            if !records.is_empty() {
                output.records_with(
                    Columns::WithActor,
                    shown.map(|checked| Ok(checked.record.clone())),
                )?;
            }
        }
        output.flush()?;
        Ok(evidence.require_known_page()?)
    }

    /// For each receipt, the time before which its record existed and the authority. Empty if no authority is given.
    fn stamps(&self, receipts: &[Vec<u8>]) -> Outcome<Vec<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(Vec::new()) };
        if receipts.is_empty() {
            let detail = "the file has no record, so it has no time stamp; check it without --timestamp-authority";
            return Err(Error::new(Code::Unverified, detail).into());
        }
        let authority = Authority::from_file(path)?;
        let confirm = |receipt: &Vec<u8>| match authority.confirm(&Receipt::decode(receipt)?) {
            Err(error) if error.code() == Code::IntegrityViolation => Err(Failure::Alarm(error)),
            confirmed => Ok(confirmed?),
        };
        receipts.iter().map(confirm).collect()
    }
}

/// The result as rows of claim and value. `known` is the number of configured witnesses.
fn claims(
    evidence: &CheckedEvidence,
    stamps: &[(Timestamp, String)],
    known: usize,
) -> Vec<Vec<String>> {
    let (records, anchor) = (&evidence.findings.records, &evidence.findings.anchor);
    let completeness = &evidence.findings.completeness;
    let of_answer = match completeness {
        Completeness::Stated(verdict) => Some(verdict.witnesses.len()),
        _ => None,
    };
    let witnesses = records.iter().map(|checked| checked.witnesses).chain(of_answer);
    let (least, most) = (witnesses.clone().min().unwrap_or(0), witnesses.max().unwrap_or(0));
    let absent: Vec<&Checked> = records.iter().filter(|checked| !checked.body_matches).collect();
    let mut claims = vec![("records", format!("{} of {}", records.len(), anchor.origin))];
    let has_records = !records.is_empty();
    let in_log = format!("yes: each is among {} signed leaves", anchor.size);
    claims.extend(has_records.then_some(("in the log", in_log)));
    claims
        .extend(evidence.findings.fingerprints.iter().map(|key| ("key fingerprint", key.clone())));
    claims.push((
        "witnesses",
        match known {
            0 => "none are configured".to_owned(),
            _ if least == most => format!("{least} of {known} configured witnesses signed"),
            _ => format!(
                "{least} to {most} of {known} configured witnesses signed, depending on the proof"
            ),
        },
    ));
    let documents = match &absent[..] {
        [] => "all match the commitments in their leaves".to_owned(),
        absent => {
            let leaves: Vec<String> = absent.iter().map(|it| it.record.seq.to_string()).collect();
            format!("erased or withheld for the leaves {}; the others match", leaves.join(", "))
        }
    };
    claims.extend(has_records.then_some(("documents", documents)));
    let replaces = match completeness {
        Completeness::Stated(verdict) => verdict.replaces.as_ref(),
        _ => records.first().and_then(|checked| checked.replaces.as_ref()),
    };
    claims.extend(replaces.map(|began| ("log replaces", began.to_string())));
    claims.extend(stamps.iter().max_by_key(|(time, _)| time.micros()).map(|(time, authority)| {
        ("time", format!("all records existed before {time}, confirmed by {authority}"))
    }));
    let page = match evidence.is_page_known {
        true => "unchanged: a browser shows these records",
        false => "NOT a page that BlockDB writes: a browser may show other records",
    };
    claims.push(("page", page.to_owned()));
    let open = "not proven: other records may match, and later revisions may exist";
    match completeness {
        Completeness::NotClaimed => claims.push(("complete", open.to_owned())),
        Completeness::Unverified(why) => claims.push(("complete", format!("{open}; {why}"))),
        Completeness::Stated(verdict) => claims.extend(claims_of_answer(verdict)),
    }
    claims.into_iter().map(|(claim, says)| vec![claim.to_owned(), says]).collect()
}

/// The question, up to where the records are complete, and on what this rests.
fn claims_of_answer(verdict: &AnswerVerdict) -> Vec<(&'static str, String)> {
    let (claim, question) = (&verdict.claim, &verdict.claim.question);
    let asked = if question.form == Form::History { "all" } else { "the newest" };
    let until = match earlier_position(claim) {
        Some(seq) => format!("leaf {seq}"),
        None => Timestamp::from_micros(claim.time_us).to_string(),
    };
    let mut claims = vec![
        ("question", format!("{asked} revisions for {}", question.filter)),
        ("complete", format!("up to {until}: no other record matches; later records can exist")),
    ];
    for found in &verdict.records {
        if let Err((seq, reason)) = &found.content {
            let (key, revision) = (&found.key, found.leaf.revision.unwrap_or(1));
            claims
                .push(("erased", format!("{key:?}, revision {revision}, by leaf {seq}: {reason}")));
        }
    }
    if claim.erased > 0 {
        let says = format!(
            "erased records of the collection: {}; indexes and personal keys leave them out",
            claim.erased
        );
        claims.push(("erasures", says));
    }
    claims.push(audit_claim(verdict.auditor.as_deref(), claim.statement.seq));
    claims
}

/// The field `complete` of a line in JSON: some fields of the result of `check` for the answer alone.
fn json_field(verdict: &AnswerVerdict) -> String {
    let checked = CheckedAnswer::of(verdict.clone());
    let (filter, time) = (checked.filter.to_json(), checked.time.to_string());
    let others = serde_json::json!({
        "origin": checked.origin,
        "form": checked.form,
        "as_of_seq": checked.as_of_seq,
        "count": checked.count,
        "covered": checked.covered,
        "time": time,
        "statement_seq": checked.statement_seq,
        "erased": checked.erased,
    });
    format!("\"complete\":{{\"filter\":{filter},{}", &others.to_string()[1..])
}
