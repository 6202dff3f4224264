//! `check` for a period file, which has all records of a period with the proof that none is missing. It
//! prints no records, because there can be millions. `--export` writes them.

use std::io::Read;
use std::path::Path;

use blockdb::Error;
use blockdb_evidence::PeriodReader;
use blockdb_transfer::files;

use super::evidence::period_json_field;
use super::{CheckCommand, CheckRequest, to_command_failure};
use crate::commands::proofs::verdict;
use crate::exit::CommandResult;
use crate::output::{Output, progress_bar};

impl CheckCommand {
    pub(super) fn check_period_file(
        &self,
        source: impl Read,
        request: CheckRequest<'_>,
        output: &mut Output,
    ) -> CommandResult {
        let CheckRequest { path, checking_party: reader, options, .. } = request;
        self.reject_checkpoint_options()?;
        if self.timestamp_authority.is_some() {
            return Err(Error::invalid(
                "a period file has no time stamp; request the receipt of its last record",
            )
            .into());
        }
        if self.export.is_some() && (path == Path::new("-") || !path.is_file()) {
            return Err(Error::invalid("--export reads a period file again after its check, so it cannot come from a pipe; save it first").into());
        }
        let file_bytes = path.metadata().map_or(0, |it| it.len());
        let new_bar = || progress_bar(file_bytes, "{bar:30} {bytes} of {total_bytes}, {eta} left");
        let bar = new_bar();
        let checked = self.answer_requirements.with_answer_options(
            None,
            reader.keys,
            self.period_start(),
            options,
            |answer_options| {
                let file = PeriodReader::open(bar.wrap_read(source), reader.keys);
                file.and_then(|file| file.assess(&reader, answer_options))
                    .map_err(to_command_failure)
            },
        );
        bar.finish_and_clear();
        let checked = checked?;

        let assessment = &checked.assessment;
        request.remember_checkpoint(&checked.note, assessment, output);
        self.export_records(assessment, output, || {
            let file = PeriodReader::open(new_bar().wrap_read(files::open(path)?), reader.keys)?;
            Ok(file.records(&checked.verdict))
        })?;
        let mut rows = vec![("collection", checked.verdict.collection.clone())];
        if checked.verdict.period.count == 0 {
            rows.push(("records", "the file has none".to_owned()));
            self.suggest_time_field(&checked.verdict.period, output);
        }
        rows.extend(checked.fingerprints.iter().map(|key| ("key fingerprint", key.clone())));
        verdict::print_assessment(output, assessment, rows)?;
        if output.is_json() && assessment.is_proven() {
            let completeness_json = period_json_field(&checked.verdict);
            output.write_line(&format!(
                "{{{completeness_json},\"assessment\":{}}}",
                serde_json::json!(assessment)
            ))?;
        }
        verdict::exit_outcome(output, assessment)
    }
}
