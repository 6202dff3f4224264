//! `check` for a completeness proof (`Answer` in the API): a query result with the proof that it is complete.

use std::path::PathBuf;

use blockdb::api::proofs::checkpoint_relation_name;
use blockdb::proof::answer::{AnswerDecoder, AnswerVerdict, ResultForm};
use blockdb::proof::{self, CheckOptions, CheckStatus, Reader, Verdict, VerifierKeys};
use blockdb::unstable::collections::{EventTime, expected_filter_of};
use blockdb::{AnswerOptions, Auditor, CheckedAnswer, Code, Document, Error, Object};
use blockdb_transfer::PeriodBound;
use blockdb_transfer::period::Period;
use blockdb_transfer::steps::input_display_name;
use clap::Args;

use super::{CheckCommand, CheckRequest, to_command_failure};
use crate::args::option_parser;
use crate::commands::proofs::{receipt, verdict};
use crate::commands::records::find::parse_filter;
use crate::exit::{CommandFailure, CommandResult};
use crate::input;
use crate::output::{Output, RecordColumns};

/// The options that only an answer can satisfy.
#[derive(Args, Debug)]
pub struct AnswerRequirements {
    /// End of the required period. A day counts to its end
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    until: Option<PeriodBound>,
    /// Time zone in which days begin, such as Europe/Zurich [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Field with the time of the required period [default: the commit time]
    #[arg(long, value_name = "FIELD")]
    time: Option<String>,
    /// Required filter of a completeness proof
    #[arg(long, value_name = "JSON", conflicts_with = "key")]
    filter: Option<String>,
    /// Require a completeness proof of the newest revision of the key, or its absence; a receipt is refused
    #[arg(long, requires = "key", conflicts_with_all = ["history", "totals", "sum"])]
    newest: bool,
    /// Require all revisions of the key; with --filter or --key, the default is the newest ones
    #[arg(long, visible_alias = "all-revisions", conflicts_with_all = ["totals", "sum"])]
    history: bool,
    /// Require totals instead of records
    #[arg(long)]
    totals: bool,
    /// Require totals with the sum of this field
    #[arg(long, value_name = "FIELD")]
    sum: Option<String>,
    /// Required position in the log as of which the result is proven; with --filter or --key, the default is none
    #[arg(long, value_name = "SEQ")]
    as_of_seq: Option<u64>,
    /// Time up to which the result must be complete, such as 15m, 2026-03-31 (to its end, in UTC) or 2026-03-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    complete_until: Option<PeriodBound>,
    /// Public key of a monitor, or its file audits.key, that must have audited the proof's statement
    #[arg(long, value_name = "KEY|FILE", requires = "audits")]
    auditor: Option<String>,
    /// The file audits of this monitor
    #[arg(long, value_name = "FILE", requires = "auditor")]
    audits: Option<PathBuf>,
    /// Receipt of a record that the result must not leave out
    #[arg(long, value_name = "RECEIPT")]
    expect: Option<PathBuf>,
}

impl AnswerRequirements {
    /// Whether any of these options is set. `since` is the beginning of the required period.
    pub fn is_any_set(&self, since: Option<PeriodBound>) -> bool {
        since.or(self.until).is_some()
            || self.time.is_some()
            || self.filter.is_some()
            || self.newest
            || self.history
            || self.totals
            || self.sum.is_some()
            || self.as_of_seq.is_some()
            || self.complete_until.is_some()
            || self.auditor.is_some()
            || self.expect.is_some()
    }

    /// Fails if any of these options is set. A receipt cannot satisfy them, and ignoring them would mislead the user.
    pub fn reject_for_receipt(&self, since: Option<PeriodBound>) -> blockdb::Result<()> {
        if self.is_any_set(since) {
            Err(Error::invalid(
                "a period, --newest, --filter, --history, --totals, --sum, --as-of-seq, --complete-until, --auditor and --expect need a completeness proof, and this file is not one; \
                 request it with `blockdb prove --filter` or `--newest`",
            ))
        } else {
            Ok(())
        }
    }

    /// What to try if a file is not for the required period.
    pub fn other_period_advice(&self) -> &'static str {
        if self.time.is_some() {
            "--time requires a file that was made with the same --time; also give its --time-zone, or the time_zone of the collection"
        } else {
            "without --time, the required period is that of the commit time. If the filter of the file has $time(FIELD), repeat \
             this command with --time FIELD. If the file was made with --time-zone, give the same here"
        }
    }

    /// The time of `--complete-until`.
    pub fn complete_until_us(&self) -> blockdb::Result<Option<i64>> {
        let (_, until) = Period::new(None, self.complete_until, self.time_zone.clone()).bounds()?;
        Ok(until.map(|time| time.micros()))
    }

    /// Passes these options and those of the `checkpoint_options` to `check`. `answer` is the proof of a provable index, if
    /// the file has one.
    pub fn with_answer_options<T>(
        &self,
        answer: Option<&[u8]>,
        keys: &VerifierKeys,
        since: Option<PeriodBound>,
        checkpoint_options: CheckOptions<'_>,
        check: impl FnOnce(AnswerOptions<'_>) -> CommandResult<T>,
    ) -> CommandResult<T> {
        let mut filter = self.filter.as_deref().map(parse_filter).transpose()?;
        let period =
            Period::new(since, self.until, self.time_zone.clone()).with_field(self.time.as_deref());
        let has_time_in_filter = filter.as_ref().zip(period.field()).is_some_and(|(it, field)| {
            it.contains(field) || it.contains(&format!("$time({field})"))
        });
        if self.time.is_some() && period.is_unbounded() && !has_time_in_filter {
            return Err(Error::invalid(
                "--time names the field of a period; add --since or --until",
            )
            .into());
        }
        // A period of the log has all its revisions.
        let is_commit_time_period =
            !period.is_unbounded() && period.field().is_none() && filter.is_none();
        let requires_history =
            self.history || is_commit_time_period && !self.totals && self.sum.is_none();
        if !period.is_unbounded() || filter.is_some() {
            filter = Some(period.add_to_filter(filter.unwrap_or_default())?);
        }
        let filter = filter.map(|it| self.resolve_times(it, period.field(), answer)).transpose()?;
        let auditor = self.read_auditor_files()?;
        let receipt = self.expected_receipt(keys)?;
        let options = AnswerOptions {
            log: checkpoint_options,
            filter: filter.as_ref(),
            form: None,
            as_of_seq: self.as_of_seq,
            sum: self.sum.as_deref(),
            auditor: auditor.as_ref().map(|(key, audits)| Auditor { key, audits }),
            expect: receipt.as_ref(),
        };
        check(options.with_form(requires_history, self.totals)?)
    }

    /// Reads the conditions on times as the query did. Those on `time_field` count as such in any collection.
    fn resolve_times(
        &self,
        mut filter: Object,
        time_field: Option<&str>,
        answer: Option<&[u8]>,
    ) -> blockdb::Result<Document> {
        let zone = self.time_zone.as_deref();
        if let Some(field) = time_field
            && let Some(condition) = filter.get_mut(field)
            && let Some(range) = EventTime::new(field, None, zone)?.resolve_condition(condition)
        {
            *condition = range;
        }
        match answer {
            Some(answer) => expected_filter_of(answer, &Document::from_value(&filter)?),
            None => Document::from_value(&EventTime::resolve_filter(filter, None)?),
        }
    }

    /// The auditor's key and audits.
    fn read_auditor_files(&self) -> blockdb::Result<Option<(String, String)>> {
        let Some((key, audits)) = self.auditor.as_ref().zip(self.audits.as_ref()) else {
            return Ok(None);
        };
        let key = match proof::VerifierKey::parse(key) {
            Ok(_) => key.clone(),
            Err(_) => input::read_text(key.as_ref(), "key")?,
        };
        // A monitor that has not met a statement yet has an empty file.
        Ok(Some((
            key,
            blockdb::unstable::text::decode_text(&input::read_bytes(audits)?)?.into_owned(),
        )))
    }

    fn expected_receipt(&self, keys: &VerifierKeys) -> CommandResult<Option<Verdict>> {
        let Some(path) = &self.expect else { return Ok(None) };
        let checked = proof::check_receipt(&receipt::read(path)?.1, keys, CheckOptions::default());
        checked.map(Some).map_err(|error| {
            CommandFailure::from_receipt_error(error.note("in the receipt of --expect"))
        })
    }
}

impl CheckCommand {
    pub(super) fn check_completeness_proof(
        &self,
        request: CheckRequest<'_>,
        output: &mut Output,
    ) -> CommandResult {
        let CheckRequest { path, bytes, checking_party: verifier_trust, options, .. } = request;
        #[cfg(feature = "server")]
        if self.timestamp_authority.is_some() {
            return Err(Error::invalid(
                "a completeness proof has no time stamp; request the receipts of its records",
            )
            .into());
        }
        let head = AnswerDecoder(bytes).read_header().map_err(|error| match error.code() {
            Code::IntegrityViolation => Error::invalid(format!(
                "{} is a damaged completeness proof: {}",
                input_display_name(path).display(),
                error.detail()
            )),
            _ => error,
        })?;
        let state = self.open_state(verifier_trust.keys)?;
        let has_state =
            state.as_ref().is_some_and(|state| state.has_checkpoint_for(&head.checkpoint));
        let (verdict, mut assessment) = self.answer_requirements.with_answer_options(
            Some(bytes),
            verifier_trust.keys,
            self.period_start(),
            options,
            |options| {
                Reader { has_state, ..verifier_trust }
                    .check_answer(bytes, options)
                    .map_err(to_command_failure)
            },
        )?;
        let mut checkpoint_relation = None;
        if let Some(state) = state.filter(|_| assessment.is_proven()) {
            let stored_checkpoint = state.trust.remembered_checkpoint(&verdict.checkpoint.origin);
            let consistency_proof = head.since.as_ref();
            let replaced_log = verdict.replaces.as_ref();
            checkpoint_relation = state.compare_and_store(
                &head.checkpoint,
                consistency_proof,
                replaced_log,
                &mut assessment,
            )?;
            let stored_size = stored_checkpoint
                .map_or(0, |stored_checkpoint| stored_checkpoint.checkpoint().size);
            if let Err(stale_error) =
                verdict.claim.require_for(stored_size, self.answer_requirements.as_of_seq)
            {
                assessment.add_requirement("time", CheckStatus::Open, stale_error.detail());
            }
        }
        request.remember_checkpoint(&head.checkpoint, &assessment, output);
        verdict::print_assessment(output, &assessment, detail_rows(&verdict))?;
        let mut checked = CheckedAnswer::assessed(verdict, assessment);
        checked.since = checked.since.or(checkpoint_relation.map(checkpoint_relation_name));
        let is_exported = self.export_records(&checked.assessment, output, || {
            Ok(checked.records.iter().cloned().map(Ok))
        })?;
        if checked.assessment.is_proven() && output.is_json() {
            output.write_line(&checked.to_json())?;
        } else if checked.assessment.is_proven() && !checked.records.is_empty() && !is_exported {
            output.write_records_with(
                RecordColumns::WithActor,
                checked.records.into_iter().map(Ok),
            )?;
        }
        verdict::exit_outcome(output, &checked.assessment)
    }
}

/// The rows that are printed below the verdict of an answer: its query and its result.
pub(super) fn detail_rows(verdict: &AnswerVerdict) -> Vec<(&'static str, String)> {
    let AnswerVerdict { claim, checkpoint, records, totals, .. } = verdict;
    let as_of = claim.question.as_of_seq.map(|seq| format!(", as of seq {seq}"));
    let filter = &claim.question.filter;
    let as_of = as_of.unwrap_or_default();
    let form_text = match claim.question.form {
        ResultForm::History => "all revisions",
        ResultForm::Totals => "totals of the newest revisions",
        ResultForm::Records => "the newest revisions",
    };
    let record_count = records.iter().filter(|record| record.content.is_ok()).count() as u64;
    let result =
        match (totals.zip(claim.definition.sum()), totals.map_or(record_count, |it| it.count)) {
            (Some((totals, field)), count) => {
                format!("count {count}, sum of {field} {}", totals.sum)
            }
            (None, 0) if records.is_empty() => "no record matches".to_owned(),
            (None, count) => format!("count {count}"),
        };
    let query = format!("{form_text} for {filter}{as_of}, in {}", checkpoint.origin);
    let mut rows = vec![("question", query), ("result", result)];
    for record in records {
        if let Err((seq, reason)) = &record.content {
            let key = &record.key;
            let revision = record.leaf.revision.unwrap_or(1);
            rows.push(("erased", format!("{key:?}, revision {revision}, at seq {seq}: {reason}")));
        }
    }
    rows.extend(
        verdict.replaces.as_ref().map(|replacement| ("log replaces", replacement.to_string())),
    );
    rows
}
