//! `check` for an evidence file. The options apply to each of its records.

use blockdb::proof::{CheckOptions, Receipt};
use blockdb::{Checked, Code, Error, Timestamp, Trust};
use blockdb_audit::timestamp::Authority;
use blockdb_evidence::CheckedEvidence;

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
        let evidence = blockdb_evidence::check(html, trust.keys(), options).map_err(|error| {
            match error.code() {
                Code::IntegrityViolation => Failure::Alarm(error.note(REFUSED)),
                _ => error.into(),
            }
        })?;
        let stamps = self.stamps(&evidence.receipts)?;
        let records = &evidence.findings.records;
        if output.is_json() {
            for (place, checked) in records.iter().enumerate() {
                output.line(&json_line(checked, stamps.get(place).map(|(time, _)| *time)))?;
            }
        } else {
            output.rows(&[], claims(&evidence, &stamps, trust.keys().witness_count()))?;
            let shown = records.iter().filter(|checked| checked.body_matches);
            output.records_with(
                Columns::WithActor,
                shown.map(|checked| Ok(checked.record.clone())),
            )?;
        }
        output.flush()?;
        Ok(evidence.require_known_page()?)
    }

    /// For each receipt, the time before which its record existed and the authority. Empty if no authority is given.
    fn stamps(&self, receipts: &[Vec<u8>]) -> Outcome<Vec<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(Vec::new()) };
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
    let witnesses = records.iter().map(|checked| checked.witnesses);
    let (least, most) = (witnesses.clone().min().unwrap_or(0), witnesses.max().unwrap_or(0));
    let absent: Vec<&Checked> = records.iter().filter(|checked| !checked.body_matches).collect();
    let mut claims = vec![
        ("records", format!("{} of {}", records.len(), anchor.origin)),
        ("in the log", format!("yes: each is among {} signed leaves", anchor.size)),
    ];
    claims
        .extend(evidence.findings.fingerprints.iter().map(|key| ("key fingerprint", key.clone())));
    claims.push((
        "witnesses",
        match known {
            0 => "none are configured".to_owned(),
            _ if least == most => format!("{least} of {known} configured witnesses signed"),
            _ => format!(
                "{least} to {most} of {known} configured witnesses signed, depending on the record"
            ),
        },
    ));
    claims.push((
        "documents",
        match &absent[..] {
            [] => "all match the commitments in their leaves".to_owned(),
            absent => {
                let leaves: Vec<String> =
                    absent.iter().map(|it| it.record.seq.to_string()).collect();
                format!("erased or withheld for the leaves {}; the others match", leaves.join(", "))
            }
        },
    ));
    let replaces = records.first().and_then(|checked| checked.replaces.as_ref());
    claims.extend(replaces.map(|began| ("log replaces", began.to_string())));
    claims.extend(stamps.iter().max_by_key(|(time, _)| time.micros()).map(|(time, authority)| {
        ("time", format!("all records existed before {time}, confirmed by {authority}"))
    }));
    let page = match evidence.is_page_known {
        true => "unchanged: a browser shows these records",
        false => "NOT a page that BlockDB writes: a browser may show other records",
    };
    claims.push(("page", page.to_owned()));
    claims.push((
        "complete",
        "not proven: other records may match, and later revisions may exist".to_owned(),
    ));
    claims.into_iter().map(|(claim, says)| vec![claim.to_owned(), says]).collect()
}
