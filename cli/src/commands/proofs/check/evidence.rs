//! `check` for an evidence file. The options apply to each of its records. An *answer* is a query result with
//! its completeness proof, the `question` is its query, and `form` the kind of that query. `followed` reads
//! the records that were captured from PostgreSQL.

use blockdb::proof::Receipt;
use blockdb::proof::answer::AnswerVerdict;
use blockdb::proof::answer::followed::{
    ColumnAuthor, ColumnChange, changed_columns, column_author, revision_author,
    source_commit_time, unknown_columns,
};
use blockdb::proof::period::{Period, PeriodVerdict};
use blockdb::{CheckedAnswer, Code, Error, Timestamp};
use blockdb_audit::timestamp::TimestampAuthority;
use blockdb_evidence::{CheckedEvidence, Completeness};

use super::{CheckCommand, CheckRequest, answer, json_line, to_command_failure};
use crate::commands::proofs::verdict;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, RecordColumns, print_note};

impl CheckCommand {
    /// Prints the verdict, and the records if the data is proven. The page around them can still show others.
    pub(super) fn check_evidence_file(
        &self,
        request: CheckRequest<'_>,
        output: &mut Output,
    ) -> CommandResult {
        self.reject_checkpoint_options()?;
        let CheckRequest { bytes, checking_party: verifying_party, options, .. } = request;
        // Check the proofs and the time stamps, and print the verdict.
        let has_query = self.answer_requirements.is_any_set(self.period_start());
        let answer = has_query.then(|| blockdb_evidence::completeness_proof(bytes)).transpose();
        let mut evidence = self.answer_requirements.with_answer_options(
            answer.map_err(to_command_failure)?.flatten().as_deref(),
            verifying_party.keys,
            self.period_start(),
            options,
            |answer_options| {
                let answer_options = has_query.then_some(answer_options);
                blockdb_evidence::assess(bytes, &verifying_party, options, answer_options)
                    .map_err(to_command_failure)
            },
        )?;
        let timestamps = self.confirm_timestamps(&evidence.receipts)?;
        if let Some((time, authority)) = timestamps.iter().max_by_key(|(time, _)| time.micros()) {
            evidence.assessment.add_time_stamp(*time, authority);
        }
        let commit_times = evidence.findings.records.iter().map(|it| it.record.timestamp);
        evidence
            .assessment
            .check_commit_times(commit_times.zip(timestamps.iter().map(|(time, _)| *time)));
        evidence
            .signed_checkpoints
            .iter()
            .for_each(|note| request.remember_checkpoint(note, &evidence.assessment, output));
        verdict::print_assessment(output, &evidence.assessment, detail_rows(&evidence))?;
        // Export or print the records, if they are proven.
        let previous_documents = evidence.previous_documents()?;
        let previous_document = |seq: u64| previous_documents.as_ref()?.get(&seq);
        let CheckedEvidence { findings, assessment, .. } = evidence;
        if let Completeness::ByLogPeriod(verdict) = &findings.completeness
            && verdict.period.count == 0
        {
            self.suggest_time_field(&verdict.period, output);
        }
        let mut records = findings.records;
        if !records.first().map_or(&assessment, |first| &first.assessment).is_proven() {
            return verdict::exit_outcome(output, &assessment);
        }
        let with_documents = records.iter().filter(|checked| checked.body_matches);
        let is_exported = self.export_records(&assessment, output, || {
            Ok(with_documents.clone().map(|it| {
                blockdb_evidence::with_previous_values(
                    it.record.clone(),
                    previous_document(it.record.seq),
                )
            }))
        })?;
        if output.is_json() {
            let completeness_json = match &findings.completeness {
                // A period is proven by the log itself, and any other answer by the operator's map commitment.
                Completeness::ByMapCommitment(verdict) => Some(answer_json_field(verdict)),
                Completeness::ByLogPeriod(verdict) => Some(period_json_field(verdict)),
                _ => None,
            };
            for (index, checked) in records.iter_mut().enumerate() {
                checked.assessment = assessment.clone();
                let mut line = json_line(checked, timestamps.get(index).map(|(time, _)| *time));
                if let Some(before) = previous_document(checked.record.seq) {
                    line.insert_str(line.len() - 1, &format!(",\"before\":{}", before.to_json()));
                }
                if let Some(field) = &completeness_json {
                    line.insert_str(line.len() - 1, &format!(",{field}"));
                }
                output.write_line(&line)?;
            }
            if let Some(field) = completeness_json.filter(|_| records.is_empty()) {
                let assessment = serde_json::json!(assessment);
                output.write_line(&format!("{{{field},\"assessment\":{assessment}}}"))?;
            }
        } else if previous_documents.is_some() && !records.is_empty() && !is_exported {
            let mut rows = Vec::new();
            for checked in &records {
                rows.extend(change_rows(&checked.record, previous_document(checked.record.seq))?);
            }
            output.write_rows(&["committed", "key", "change", "by", "before", "after"], rows)?;
        } else if !records.is_empty() && !is_exported {
            let with_documents = records.into_iter().filter(|checked| checked.body_matches);
            output.write_records_with(
                RecordColumns::WithActor,
                with_documents.map(|checked| Ok(checked.record)),
            )?;
        }
        verdict::exit_outcome(output, &assessment)
    }

    /// Explains an empty period of commit times. The file does not say whether its collection has an event time.
    pub(super) fn suggest_time_field(&self, period: &Period, output: &Output) {
        if !period.uses_source_times() {
            let text = "this is the period in which records were stored; for records that are dated in it, such as imported \
                        ones, ask for a file that is made with --time FIELD";
            print_note(output.format(), text);
        }
    }

    /// Fails if the user gives a checkpoint in a way that only receipts and completeness proofs support.
    pub(super) fn reject_checkpoint_options(&self) -> CommandResult {
        if self.checkpoint_file().is_some() || self.state.is_some() {
            let detail = "an evidence file is only compared with the auditor's folder, or with a checkpoint in the file of your verifier keys; \
              check it without a file in --since, --state and BLOCKDB_STATE";
            return Err(Error::invalid(detail).into());
        }
        Ok(())
    }

    /// For each receipt, the time before which its record existed and the authority. Empty if no authority is given.
    fn confirm_timestamps(&self, receipts: &[Vec<u8>]) -> CommandResult<Vec<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(Vec::new()) };
        if receipts.is_empty() {
            let detail = "the file has no record, so it has no time stamp; check it without --timestamp-authority";
            return Err(Error::new(Code::Unverified, detail).into());
        }
        let authority = TimestampAuthority::from_file(path)?;
        let confirm = |receipt: &Vec<u8>| match authority.confirm(&Receipt::decode(receipt)?) {
            Err(error) if error.code() == Code::IntegrityViolation => {
                Err(CommandFailure::AlarmWithAdvice(error))
            }
            result => Ok(result?),
        };
        receipts.iter().map(confirm).collect()
    }
}

/// The rows for a revision that was captured from a PostgreSQL table: one for what a migration has changed,
/// one for changes whose author is unknown, one for the rest, and one for the columns that cannot be compared.
fn change_rows(
    record: &blockdb::Record,
    previous: Option<&blockdb::Document>,
) -> blockdb::Result<Vec<Vec<String>>> {
    let row = record.document.try_to_object()?;
    let previous_row = previous.map(|it| it.try_to_object()).transpose()?.unwrap_or_default();
    let time = source_commit_time(&record.document)?.unwrap_or(record.timestamp);
    let make_row = |change: &str, user: Option<String>, columns: &[ColumnChange<'_>]| {
        let before: blockdb::Object =
            columns.iter().filter_map(|it| Some((it.name, it.before?.clone()))).collect();
        let after: blockdb::Object =
            columns.iter().filter_map(|it| Some((it.name, it.after?.clone()))).collect();
        let is_before_known = previous.is_some() || change == "insert";
        let before = if is_before_known {
            serde_json::json!(before).to_string()
        } else {
            "not in the file".to_owned()
        };
        vec![
            time.to_string(),
            record.key.clone(),
            change.to_owned(),
            user.unwrap_or_default(),
            before,
            serde_json::json!(after).to_string(),
        ]
    };
    let changed = changed_columns(&previous_row, &row);
    // Without the previous revision, the only row has the whole revision, and says that the earlier values are missing.
    let author_of = |column: &ColumnChange<'_>| match previous {
        Some(_) => column_author(&previous_row, &row, column.name),
        None => ColumnAuthor::Transaction,
    };
    let columns_by =
        |author| Vec::from_iter(changed.iter().filter(|it| author_of(it) == author).cloned());
    let operation = record.document.text("_change.op")?.unwrap_or_default();
    let mut rows = Vec::new();
    for (author, change) in
        [(ColumnAuthor::Migration, "migration"), (ColumnAuthor::Unknown, "author unknown")]
    {
        let columns = columns_by(author);
        rows.extend((!columns.is_empty()).then(|| make_row(change, None, &columns)));
    }
    let other_columns = columns_by(ColumnAuthor::Transaction);
    if rows.is_empty() || !other_columns.is_empty() || operation != "snapshot" {
        rows.push(make_row(operation, revision_author(&row), &other_columns));
    }
    let unknown = unknown_columns(&previous_row, &row);
    if !unknown.is_empty() {
        let names = format!("cannot be compared: {}", unknown.join(", "));
        let cells = [&time.to_string(), &record.key, "value unknown", "", &names, ""];
        rows.push(cells.map(str::to_owned).to_vec());
    }
    Ok(rows)
}

/// The rows that are printed below the verdict of an evidence file.
fn detail_rows(evidence: &CheckedEvidence) -> Vec<(&'static str, String)> {
    let findings = &evidence.findings;
    let mut rows = match &findings.completeness {
        Completeness::ByMapCommitment(verdict) => answer::detail_rows(verdict),
        Completeness::ByLogPeriod(verdict) => verdict
            .replaces
            .iter()
            .map(|replacement| ("log replaces", replacement.to_string()))
            .collect(),
        _ => {
            let replaces = findings.records.first().and_then(|checked| checked.replaces.as_ref());
            replaces
                .map(|replacement| ("log replaces", replacement.to_string()))
                .into_iter()
                .collect()
        }
    };
    if findings.records.is_empty() && matches!(findings.completeness, Completeness::ByLogPeriod(_))
    {
        rows.push(("records", "the file has none".to_owned()));
    }
    rows.extend(findings.signer_fingerprints.iter().map(|key| ("key fingerprint", key.clone())));
    rows
}

/// [`answer_json_field`] for a period, which has no map commitment. `erased` counts only the records of the period.
pub(super) fn period_json_field(verdict: &PeriodVerdict) -> String {
    let period = &verdict.period;
    let query = &verdict.period.question;
    let other_fields = serde_json::json!({
        "origin": verdict.checkpoint.origin,
        "form": query.form.as_str(),
        "as_of_seq": query.as_of_seq,
        "count": period.count,
        "covered": period.seqs.end,
        "time": Timestamp::from_micros(period.time_us).to_string(),
        "statement_seq": null,
        "erased": period.erased.records(),
        "replaced": period.replaced,
    });
    format!(
        "\"complete\":{{\"filter\":{},{}",
        query.filter.to_json(),
        &other_fields.to_string()[1..]
    )
}

/// The field `complete` of a line in JSON: some fields of the result of `check` for the answer alone.
fn answer_json_field(verdict: &AnswerVerdict) -> String {
    let checked = CheckedAnswer::of(verdict.clone());
    let filter = checked.filter.to_json();
    let time = checked.time.to_string();
    let other_fields = serde_json::json!({
        "origin": checked.origin,
        "form": checked.form,
        "as_of_seq": checked.as_of_seq,
        "count": checked.count,
        "covered": checked.covered,
        "time": time,
        "statement_seq": checked.statement_seq,
        "erased": checked.erased,
    });
    format!("\"complete\":{{\"filter\":{filter},{}", &other_fields.to_string()[1..])
}
