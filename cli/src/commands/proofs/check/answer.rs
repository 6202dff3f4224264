//! `check` for an answer.

use std::path::PathBuf;

use blockdb::api::proofs::progress_word;
use blockdb::proof::answer::{AnswerVerdict, Head, Pieces, check_answer};
use blockdb::proof::{self, CheckOptions, Checkpoint, LogName, Note, Verdict};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Code, Document, Error, Reason, Trust};
use blockdb_transfer::steps::source_name;
use clap::Args;

use super::Check;
use crate::commands::proofs::prove::read_checkpoint;
use crate::commands::proofs::receipt;
use crate::commands::records::find::parse_filter;
use crate::exit::{Failure, Outcome};
use crate::input;
use crate::output::{Columns, Output};

/// The options that only an answer can satisfy.
#[derive(Args, Debug)]
pub struct Required {
    /// Required filter of an answer
    #[arg(long, value_name = "JSON", conflicts_with = "key")]
    filter: Option<String>,
    /// Require an answer that proves the newest revision of the key, or its absence; a receipt is refused
    #[arg(long, requires = "key", conflicts_with_all = ["history", "totals", "sum"])]
    newest: bool,
    /// Require all revisions of the key; with --filter or --key, the default is the newest ones
    #[arg(long, conflicts_with_all = ["totals", "sum"])]
    history: bool,
    /// Require totals instead of records
    #[arg(long)]
    totals: bool,
    /// Require totals with the sum of this field
    #[arg(long, value_name = "FIELD")]
    sum: Option<String>,
    /// Required position in the log as of which it answers; with --filter or --key, the default is none
    #[arg(long, value_name = "SEQ")]
    as_of_seq: Option<u64>,
    /// Public key of a monitor, or its file auditor.key, that must have audited the answer's statement
    #[arg(long, value_name = "KEY|FILE", requires = "audits")]
    auditor: Option<String>,
    /// The file audits of this monitor
    #[arg(long, value_name = "FILE", requires = "auditor")]
    audits: Option<PathBuf>,
    /// Receipt of a record that the answer must not leave out
    #[arg(long, value_name = "RECEIPT")]
    expect: Option<PathBuf>,
}

impl Required {
    pub fn is_given(&self) -> bool {
        self.filter.is_some()
            || self.newest
            || self.history
            || self.totals
            || self.sum.is_some()
            || self.as_of_seq.is_some()
            || self.auditor.is_some()
            || self.expect.is_some()
    }

    /// Fails if one is given for a receipt. It must not look as if it held.
    pub fn refuse(&self) -> blockdb::Result<()> {
        match self.is_given() {
            true => Err(Error::invalid(
                "--newest, --filter, --history, --totals, --sum, --as-of-seq, --auditor and --expect need an answer, and this file is not one; \
                 request it with `blockdb prove --filter` or `--newest`",
            )),
            false => Ok(()),
        }
    }

    /// Passes these options and those of the `log` to `check`.
    pub fn with_options<T>(
        &self,
        trust: &Trust,
        log: CheckOptions<'_>,
        check: impl FnOnce(AnswerOptions<'_>) -> Outcome<T>,
    ) -> Outcome<T> {
        let filter = self.filter.as_deref().map(parse_filter).transpose()?;
        let filter = filter.as_ref().map(Document::from_value).transpose()?;
        let (auditor, receipt) = (self.auditor()?, self.receipt(trust)?);
        let options = AnswerOptions {
            log,
            filter: filter.as_ref(),
            form: None,
            as_of_seq: self.as_of_seq,
            sum: self.sum.as_deref(),
            auditor: auditor.as_ref().map(|(key, audits)| Auditor { key, audits }),
            expect: receipt.as_ref(),
        };
        check(options.with_form(self.history, self.totals)?)
    }

    /// The auditor's key and audits.
    fn auditor(&self) -> blockdb::Result<Option<(String, String)>> {
        let Some((key, audits)) = self.auditor.as_ref().zip(self.audits.as_ref()) else {
            return Ok(None);
        };
        let key = match proof::VerifierKey::parse(key) {
            Ok(_) => key.clone(),
            Err(_) => input::read_text(key.as_ref(), "key")?,
        };
        // A monitor that has not met a statement yet has an empty file.
        Ok(Some((key, blockdb::text::decode(&input::read_whole(audits)?)?.into_owned())))
    }

    fn receipt(&self, trust: &Trust) -> Outcome<Option<Verdict>> {
        let Some(path) = &self.expect else { return Ok(None) };
        let checked =
            proof::check_receipt(&receipt::read(path)?.1, trust.keys(), CheckOptions::default());
        checked
            .map(Some)
            .map_err(|error| Failure::of_receipt(error.note("in the receipt of --expect")))
    }
}

impl Check {
    pub(super) fn run_on_answer(
        &self,
        bytes: &[u8],
        trust: &Trust,
        output: &mut Output,
    ) -> Outcome {
        #[cfg(feature = "server")]
        if self.timestamp_authority.is_some() {
            return Err(Error::invalid(
                "an answer has no time stamp; request the receipts of its records",
            )
            .into());
        }
        let head = Pieces(bytes).head().map_err(|error| match error.code() {
            Code::IntegrityViolation => Error::invalid(format!(
                "{} is a damaged answer: {}",
                source_name(&self.receipt).display(),
                error.detail()
            )),
            _ => error,
        })?;
        let since = self.since.as_deref().map(read_checkpoint).transpose()?;
        let log = CheckOptions {
            since: since.as_deref(),
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: self.witnesses,
            known: None,
        };
        let explain = |error: Error, options: AnswerOptions<'_>| {
            let alone =
                AnswerOptions { log: CheckOptions { since: None, ..options.log }, ..options };
            let held = since
                .as_deref()
                .and_then(|note| Checkpoint::parse_text(Note::parse(note).ok()?.text()).ok());
            match held.zip(check_answer(bytes, trust.keys(), alone).ok()) {
                Some((held, valid)) if lacks_proof(&head, &held, &valid.checkpoint) => {
                    unconnected(held.size).into()
                }
                _ => refusal(error),
            }
        };
        let verdict = self.of_answer.with_options(trust, log, |options| {
            check_answer(bytes, trust.keys(), options).map_err(|error| explain(error, options))
        })?;
        let stored =
            self.state.as_ref().map(|_| remember(trust, &head, &verdict)).transpose()?.flatten();
        let mut checked = CheckedAnswer::of(verdict);
        checked.since = checked.since.or(stored);
        if output.is_json() {
            return Ok(output.line(&checked.to_json())?);
        }
        let mut claims = claims(&checked, trust.keys().witness_count());
        claims.extend(
            self.history(checked.since).map(|says| ("history", says.replace("receipt", "answer"))),
        );
        let expected = self.of_answer.expect.as_ref();
        claims
            .extend(expected.map(|_| ("receipt", "the answer does not contradict it".to_owned())));
        output.rows(
            &[],
            claims.into_iter().map(|(claim, says)| vec![claim.to_owned(), says]).collect(),
        )?;
        if !checked.records.is_empty() {
            output.records_with(Columns::WithActor, checked.records.into_iter().map(Ok))?;
        }
        Ok(())
    }
}

/// The failure for an error of `check_answer`. The advice about keys fits only an error of the checkpoint.
pub(super) fn refusal(error: Error) -> Failure {
    let is_of_checkpoint =
        matches!(error.reason(), Some(Reason::UnknownSigner | Reason::InvalidCheckpoint));
    if error.code() != Code::IntegrityViolation || is_of_checkpoint {
        return Failure::of_receipt(error);
    }
    Failure::Alarm(match error.reason() == Some(Reason::OtherQuestion) {
        true => error
            .note("give the same options as for `prove`, or request the answer to your question"),
        false => error,
    })
}

/// Whether only a consistency proof is missing between two checkpoints.
fn lacks_proof(head: &Head, held: &Checkpoint, shown: &Checkpoint) -> bool {
    LogName::of(&held.origin) == LogName::of(&shown.origin)
        && held.size != shown.size
        && head.since.as_ref().is_none_or(|proof| proof.held_size != held.size)
}

fn unconnected(held: u64) -> Error {
    let detail = format!(
        "the answer is valid, but it has no consistency proof from the {held} leaves of your checkpoint, so it does not show whether \
         the log was rewritten; request a new one with `blockdb prove --since` and your file"
    );
    Error::new(Code::Unverified, detail)
}

/// Compares the answer's checkpoint with the one in the state file, and stores the larger.
fn remember(trust: &Trust, head: &Head, verdict: &AnswerVerdict) -> Outcome<Option<&'static str>> {
    let origin = &verdict.checkpoint.origin;
    let held_size = trust.held(origin).map_or(0, |held| held.checkpoint().size);
    let observed = trust.observe(origin, &head.checkpoint, |held, _| match &head.since {
        Some(since) if since.held_size == held => Ok(since.path.clone()),
        _ => Err(unconnected(held)),
    });
    let progress = observed.map_err(Failure::of_receipt)?.progress;
    verdict.claim.require(held_size)?;
    Ok(progress.map(progress_word))
}

/// On whose word an answer is complete.
pub(super) fn audit_claim(auditor: Option<&str>, statement_seq: u64) -> (&'static str, String) {
    let says = match auditor {
        Some(auditor) => format!(
            "{auditor} has built the maps again from the log, and signed the statement in leaf {statement_seq}"
        ),
        None => format!(
            "none shown, so completeness is the operator's signed word; `verify` or `monitor --copy` audits the statement in leaf {statement_seq}"
        ),
    };
    ("audit", says)
}

/// The result as claims and values. `known` is the number of configured witnesses.
fn claims(checked: &CheckedAnswer, known: usize) -> Vec<(&'static str, String)> {
    let CheckedAnswer { filter, origin, count, covered, size, time, statement_seq, .. } = checked;
    let as_of = checked.as_of_seq.map(|seq| format!(", as of leaf {seq}")).unwrap_or_default();
    let asked = match checked.form {
        "history" => "all revisions",
        "totals" => "totals of the newest revisions",
        _ => "the newest revisions",
    };
    let result = match (checked.sum.as_ref().zip(checked.sum_field.as_ref()), count) {
        (Some((sum, field)), _) => format!("count {count}, sum of {field} {sum}"),
        (None, 0) if checked.erased_revisions.is_empty() => "no record matches".to_owned(),
        (None, _) => format!("count {count}"),
    };
    let mut claims =
        vec![("question", format!("{asked} for {filter}{as_of}, in {origin}")), ("result", result)];
    claims.extend(checked.erased_revisions.iter().map(|it| {
        (
            "erased",
            format!(
                "{:?}, revision {}, by leaf {}: {}",
                it.key, it.revision, it.erasure_seq, it.reason
            ),
        )
    }));
    if checked.erased > 0 {
        let says = format!(
            "the collection has {} erased records; indexes and personal keys leave them out",
            checked.erased
        );
        claims.push(("erasures", says));
    }
    let share =
        if covered == size { format!("all {size}") } else { format!("{covered} of {size}") };
    claims.push((
        "complete",
        format!("up to {time}: for {share} signed leaves; later records can exist"),
    ));
    claims.push(audit_claim(checked.auditor.as_deref(), *statement_seq));
    claims.push((
        "witnesses",
        match known {
            0 => "none are configured".to_owned(),
            _ => format!(
                "{} of {known} configured witnesses signed; they do not audit",
                checked.witnesses
            ),
        },
    ));
    claims.extend(checked.replaces.as_ref().map(|began| ("log replaces", began.to_string())));
    claims
}
