//! `check` for a period file. It prints no records, because there can be millions. `--export` writes them.

use std::io::Read;
use std::path::Path;

use blockdb::Error;
use blockdb_evidence::PeriodReader;
use blockdb_transfer::files;

use super::evidence::{period_json_field, to_failure};
use super::{Check, CheckRequest};
use crate::commands::proofs::verdict;
use crate::exit::Outcome;
use crate::output::{Output, progress_bar};

impl Check {
    pub(super) fn run_on_period(
        &self,
        source: impl Read,
        request: CheckRequest<'_>,
        output: &mut Output,
    ) -> Outcome {
        let CheckRequest { path, reader, options, .. } = request;
        self.refuse_checkpoints()?;
        if self.timestamp_authority.is_some() {
            return Err(Error::invalid(
                "a period file has no time stamp; request the receipt of its last record",
            )
            .into());
        }
        if self.export.is_some() && (path == Path::new("-") || !path.is_file()) {
            return Err(Error::invalid("--export reads a period file again after its check, so it cannot come from a pipe; save it first").into());
        }
        let bytes = path.metadata().map_or(0, |it| it.len());
        let new_bar = || progress_bar(bytes, "{bar:30} {bytes} of {total_bytes}, {eta} left");
        let bar = new_bar();
        let checked = self.of_answer.with_options(
            reader.keys,
            self.period_start(),
            options,
            |answer_options| {
                let file = PeriodReader::open(bar.wrap_read(source), reader.keys);
                file.and_then(|file| file.assess(&reader, answer_options)).map_err(to_failure)
            },
        );
        bar.finish_and_clear();
        let checked = checked?;

        let assessment = &checked.assessment;
        request.save_if_proven(&checked.note, assessment, output);
        self.export(assessment, output, || {
            let file = PeriodReader::open(new_bar().wrap_read(files::open(path)?), reader.keys)?;
            Ok(file.records(&checked.verdict))
        })?;
        let mut rows = vec![("collection", checked.verdict.collection.clone())];
        if checked.verdict.period.count == 0 {
            rows.push(("records", "the file has none".to_owned()));
        }
        rows.extend(checked.fingerprints.iter().map(|key| ("key fingerprint", key.clone())));
        verdict::show(output, assessment, rows)?;
        if output.is_json() && assessment.is_proven() {
            let complete = period_json_field(&checked.verdict);
            output.line(&format!(
                "{{{complete},\"assessment\":{}}}",
                serde_json::json!(assessment)
            ))?;
        }
        verdict::finish(output, assessment)
    }
}
