//! `export`: writes the records of a collection to a file or to standard output. The crate `blockdb-transfer` does the work.

mod selection;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::{Error, Warning};
use blockdb_transfer::{Caller, ExportOptions, ExportReport, FileFormat, Observer, steps};
use clap::Args;
use serde_json::json;

use crate::args::{Cli, rejoin_field_paths};
use crate::commands::protection::data_subject::{self, SubjectScope};
use crate::exit::CommandResult;
use crate::output::{self, Output, print_note, print_warnings};
use crate::stopwatch::Stopwatch;

use selection::ExportSelectionArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb export packages packages.jsonl
  blockdb export events --after 2024-05-01T00:00:00Z | gzip > since-may.jsonl.gz
  blockdb export events --after 17@2024-05-01T09:30:00.000000Z
  blockdb export events events.csv --fields '$key,$actor,home.city'
  blockdb export people now.csv --filter '{\"team\": \"hr\"}'
  blockdb export events events.parquet
  blockdb export --subject ada@example.org > ada.jsonl

Records are written in sequence order; --output makes no difference. A plain export to JSON lines,
and one with --after, has all revisions. A table, --documents and a filter have the records that
find shows. --all-revisions and --newest choose otherwise, and --as-of chooses a point in time.

--after is exclusive, --until is inclusive. Each takes a sequence number, a time, or both values of
a record, joined by @. To export only newer records next time, take both values from the last line:
\"seq\" and \"timestamp\". After a restore, another record may have the same sequence number; the time
reveals this, and the export is refused. Files named *.gz or *.zst are compressed.

`blockdb import NAME FILE` reads the export. The first record also contains the settings, schema and
indexes of the collection, unless you choose a period. For other programs, use --documents.
It still writes times as {\"$timestamp\": …} and binary values as {\"$binary\": …}. --extended-json
writes them in the format of MongoDB, where times have a precision of milliseconds.

--format csv writes a table for spreadsheets. Without --fields it has a column for each field, and
all records are read twice. A text such as =1+1 gets an apostrophe, so that it does not become a
formula. --format parquet writes typed columns for pandas, Polars and DuckDB, and also reads all
records twice. docs/guides/export.md describes both tables.

--subject writes the records about one person from all collections whose schema marks a field with
\"x-subject\": true. The status is 4 if there are none.")]
pub struct ExportCommand {
    /// Name of the collection
    #[arg(required_unless_present = "subject")]
    name: Option<String>,
    /// File to write instead of standard output; an existing file is replaced when the export is complete
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
    #[command(flatten)]
    selection: ExportSelectionArgs,
    /// File format (default: csv for *.csv, parquet for *.parquet, otherwise jsonl)
    #[arg(long, value_enum, value_name = "jsonl|csv|parquet")]
    format: Option<ExportFormat>,
    /// Columns of a CSV or Parquet file: fields of the documents, $key, $seq, $revision, $time, $actor and $transaction
    #[arg(long, value_name = "A,B.C", value_delimiter = ',')]
    fields: Vec<String>,
    /// Write only the documents, without key, revision and time
    #[arg(long)]
    documents: bool,
    /// Write only the documents, as MongoDB Extended JSON
    #[arg(long, conflicts_with = "documents")]
    extended_json: bool,
    /// Leave out damaged records, report each of them, and end with status 3
    #[arg(long, conflicts_with_all = ["as_of", "as_of_seq"])]
    skip_damaged: bool,
    /// Write the records about the person with this identifier, from all collections
    #[arg(long, value_name = "ID", conflicts_with_all = [
        "name", "after", "until", "format", "fields", "documents", "extended_json", "skip_damaged",
        "since", "filter", "newest", "as_of", "as_of_seq",
    ])]
    subject: Option<String>,
    #[command(flatten)]
    scope: SubjectScope,
    /// Write all revisions, also to a table or with a filter. With --subject: also those that do not name the person
    #[arg(long, conflicts_with_all = ["newest", "as_of", "as_of_seq"])]
    all_revisions: bool,
}

/// File format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum ExportFormat {
    /// One JSON object per line
    Jsonl,
    /// A table for spreadsheets
    Csv,
    /// A table for data analysis
    Parquet,
}

/// Prints the notes of an export.
#[derive(Debug)]
struct NotePrinter(output::OutputFormat);

impl Observer for NotePrinter {
    fn note(&self, message: &str) {
        print_note(self.0, message);
    }

    fn warning(&self, warning: &Warning) {
        print_warnings(self.0, [warning]);
    }
}

impl ExportCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if let Some(subject) = &self.subject {
            return data_subject::export(
                cli,
                subject,
                self.scope.options(self.all_revisions),
                output,
            );
        }
        let stopwatch = Stopwatch::start();
        // A report would be mixed with the records on standard output.
        let is_stdout = |file: &Path| ["-", "/dev/stdout"].map(Path::new).contains(&file);
        let path = self.file.as_deref().filter(|file| !is_stdout(file));
        if path.and_then(Path::to_str).is_some_and(|it| it.starts_with('{') && it.ends_with('}')) {
            let detail = "the name of the file looks like a filter; write --filter before it";
            return Err(Error::invalid(detail).into());
        }
        let options = self.options(output);
        options.check()?;
        if options.format == FileFormat::Parquet && path.is_none() && output.is_terminal() {
            let detail =
                "a Parquet file cannot be shown on a terminal; name a file after the collection";
            return Err(Error::invalid(detail).into());
        }
        let db = cli.open_for_reading()?;
        let options = self.selection.add_to(options)?;
        let collection = db.collection(self.name.as_deref().unwrap_or_default());
        let mut export = steps::Export::new(&collection, &options)?;
        match path {
            Some(path) => {
                print_report(&export.write_file(path)?, path, stopwatch.seconds(), output)?
            }
            None => drop(export.write(output.writer())?),
        }
        Ok(export.finish()?)
    }

    /// The options, except for those that choose records.
    fn options(&self, output: &Output) -> ExportOptions {
        ExportOptions {
            format: match self.format {
                Some(ExportFormat::Jsonl) => FileFormat::Jsonl,
                Some(ExportFormat::Csv) => FileFormat::Csv,
                Some(ExportFormat::Parquet) => FileFormat::Parquet,
                None => self.file.as_ref().map(FileFormat::from_file_name).unwrap_or_default(),
            },
            fields: rejoin_field_paths(&self.fields),
            all_revisions: self.all_revisions,
            documents: self.documents,
            extended_json: self.extended_json,
            skip_damaged: self.skip_damaged,
            observer: Some(Arc::new(NotePrinter(output.format()))),
            caller: Caller::Command,
            ..ExportOptions::default()
        }
    }
}

/// Prints the result of an export to a file.
fn print_report(
    report: &ExportReport,
    path: &Path,
    seconds: f64,
    output: &mut Output,
) -> std::io::Result<()> {
    let ExportReport { exported, next, .. } = report;
    if output.is_json() {
        return output
            .write_object(&json!({ "exported": exported, "next": next, "seconds": seconds }));
    }
    let noun = if *exported == 1 { "record" } else { "records" };
    output.write_line(&format!(
        "exported {exported} {noun} to {} in {seconds:.1} s",
        path.display()
    ))?;
    match next {
        Some(next) => output.write_line(&format!("to continue from here later: --after {next}")),
        None => Ok(()),
    }
}
