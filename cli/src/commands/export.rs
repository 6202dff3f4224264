//! `export`: writes the records of a collection in sequence order, by default with all revisions. The default format has one
//! JSON object per line, which `import` reads. Other programs can get the documents alone, or a table in CSV or Parquet.

#[path = "../../../libs/transfer/src/export/cell.rs"]
mod cell;
#[path = "../../../libs/transfer/src/export/columns.rs"]
mod columns;
#[path = "../../../libs/transfer/src/export/format.rs"]
mod format;
#[cfg(feature = "parquet")]
#[path = "../../../libs/transfer/src/export/parquet.rs"]
mod parquet;
#[path = "../../../libs/transfer/src/export/selection.rs"]
mod selection;
#[path = "../../../libs/transfer/src/export/table.rs"]
mod table;

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use blockdb::collection::query::{FieldPath, Filter, Reached};
use blockdb::{Code, Error, LogBound, Record, Result};
use clap::Args;
use flate2::write::GzEncoder;
use serde_json::json;

use super::extended_json;
use super::salvage::Salvage;
use super::setup::Setup;
use super::similar;
use crate::args::{Cli, field_list};
use crate::commands::protection::subject::{self, SubjectScope};
use crate::exit::{Failure, Outcome};
use crate::files;
use crate::output::{Output, note};
use crate::stopwatch::Stopwatch;

#[cfg(feature = "parquet")]
use self::parquet::Parquet;
pub use cell::cell as text_of;
use columns::{Columns, Fields};
use format::FileFormat;
use selection::{Selected, Selection, matching};
pub use table::unwritten;

const WRITE_BYTES: usize = 256 << 10;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb export packages packages.jsonl
  blockdb export events --after 2024-05-01T00:00:00Z | gzip > since-may.jsonl.gz
  blockdb export events --after 17@2024-05-01T09:30:00.000000Z
  blockdb export events events.csv --format csv --fields '$key,$actor,home.city'
  blockdb export people now.csv --format csv --newest --filter '{\"team\": \"hr\"}'
  blockdb export events events.parquet --format parquet
  blockdb export --subject ada@example.org > ada.jsonl

Records are written in sequence order with all revisions; --output makes no difference. --newest
writes one record per key, like find, and --as-of does this for an earlier moment.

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
pub struct Export {
    /// Name of the collection
    #[arg(required_unless_present = "subject")]
    name: Option<String>,
    /// File to write instead of standard output; an existing file is overwritten
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
    #[command(flatten)]
    selection: Selection,
    /// File format
    #[arg(long, value_enum, default_value_t = FileFormat::Jsonl, value_name = "jsonl|csv|parquet")]
    format: FileFormat,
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
    /// With --subject: also write the revisions of the same keys that do not name the person
    #[arg(long, requires = "subject", conflicts_with = "name")]
    all_revisions: bool,
}

/// The arrangement of the records in the file.
enum Layout {
    /// A JSON object per line. The first one also contains the setup of the collection, if it is given.
    Lines {
        setup: Option<Setup>,
        /// Whether earlier revisions are left out, so that `import` must not expect them.
        is_partial: bool,
    },
    /// A CSV table.
    Table(Columns),
    /// A Parquet file.
    #[cfg(feature = "parquet")]
    Parquet(Box<Parquet>),
}

/// The records that were written.
#[derive(Default)]
pub struct Written {
    count: u64,
    /// The position of the last one.
    last: Option<LogBound>,
}

impl Written {
    fn add(&mut self, record: &Record) {
        self.count += 1;
        self.last = Some(LogBound::from(record));
    }
}

impl Export {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        if let Some(subject) = &self.subject {
            return subject::export(cli, subject, self.scope.options(self.all_revisions), output);
        }
        let clock = Stopwatch::start();
        self.check_format(output)?;
        let db = cli.open_to_read()?;
        let mut selected =
            self.selection.of(db.collection(self.name.as_deref().unwrap_or_default()))?;
        let fields = field_list(&self.fields);
        let chosen = (!fields.is_empty()).then(|| Columns::chosen(&fields)).transpose()?;
        let layout = match (self.format, chosen) {
            (FileFormat::Csv, Some(chosen)) => Layout::Table(chosen),
            (FileFormat::Csv, None) => Layout::Table(self.find_columns(&mut selected)?),
            (FileFormat::Parquet, chosen) => self.find_types(&mut selected, chosen)?,
            (FileFormat::Jsonl, _) => {
                Layout::Lines { setup: self.setup(&selected)?, is_partial: selected.is_partial() }
            }
        };
        if self.skip_damaged {
            let Selected { collection, after, until, filter, .. } = &selected;
            let mut salvage = Salvage::new(collection, *after, *until, output.format())?;
            let filter = Filter::parse(filter)?;
            self.write(&selected, &mut matching(&mut salvage, filter), layout, clock, output)?;
            return Ok(salvage.finish()?);
        }
        self.write(&selected, &mut selected.records()?, layout, clock, output)
    }

    /// The file to write. `None` for standard output.
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|file| *file != Path::new("-"))
    }

    /// Returns `invalid_argument` if the other options do not fit the format.
    fn check_format(&self, output: &Output) -> Result<()> {
        Err(Error::invalid(match self.format {
            FileFormat::Jsonl if !self.fields.is_empty() => {
                "--fields needs --format csv or parquet; for JSON, use blockdb find NAME '{}' --fields"
            }
            FileFormat::Csv | FileFormat::Parquet if self.extended_json => {
                "--extended-json needs --format jsonl"
            }
            FileFormat::Csv if self.skip_damaged && self.fields.is_empty() => {
                "--skip-damaged with --format csv needs --fields"
            }
            FileFormat::Parquet if self.skip_damaged => {
                "--skip-damaged needs --format jsonl or csv"
            }
            FileFormat::Parquet if self.path().is_none() && output.is_terminal() => {
                "a Parquet file cannot be shown on a terminal; name a file after the collection"
            }
            _ => return Ok(()),
        }))
    }

    /// Reads all records to find the columns of a Parquet file.
    #[cfg(feature = "parquet")]
    fn find_types(&self, selected: &mut Selected, chosen: Option<Columns>) -> Result<Layout> {
        let file = selected.survey(|records| Parquet::of(records, chosen, !self.documents))?;
        Ok(Layout::Parquet(Box::new(file)))
    }

    #[cfg(not(feature = "parquet"))]
    fn find_types(&self, _: &mut Selected, _: Option<Columns>) -> Result<Layout> {
        let detail = "cannot write Parquet: this program was built without the feature `parquet`";
        Err(Error::new(Code::Unsupported, detail))
    }

    /// Reads all records to find the fields of their documents.
    fn find_columns(&self, selected: &mut Selected) -> Result<Columns> {
        selected.survey(|records| {
            let mut fields = Fields::default();
            for record in records {
                fields.add(&record?)?;
            }
            Ok(fields.columns(!self.documents))
        })
    }

    /// The setup of the collection, if the newest records are exported. Earlier records alone can violate the schema.
    fn setup(&self, selected: &Selected) -> Result<Option<Setup>> {
        let is_part = (selected.after, selected.until) != (LogBound::Open, LogBound::Open)
            || (selected.is_partial() && !selected.is_state());
        if self.documents || self.extended_json || is_part {
            return Ok(None);
        }
        match selected.collection.describe() {
            Ok(info) => Ok(Setup::of(&info)),
            // The records are more important.
            Err(error) if self.skip_damaged || error.code() == Code::PermissionDenied => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The field that marks ended records, if the export can have some, and has no setup that names the field.
    fn ended_field(&self, selected: &Selected, layout: &Layout) -> Result<Option<FieldPath>> {
        if selected.is_state() || matches!(layout, Layout::Lines { setup: Some(_), .. }) {
            return Ok(None);
        }
        match selected.collection.describe() {
            Ok(info) => info.settings.ended_field.as_deref().map(FieldPath::parse).transpose(),
            Err(error) if self.skip_damaged || error.code() == Code::PermissionDenied => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the records, and reports ended ones that a copy would not recognise.
    fn write(
        &self,
        selected: &Selected,
        records: &mut impl Iterator<Item = Result<Record>>,
        layout: Layout,
        clock: Stopwatch,
        output: &mut Output,
    ) -> Outcome {
        let (field, mut has_ended) = (self.ended_field(selected, &layout)?, false);
        let mut records = records.map(|record| -> Result<Record> {
            let record = record?;
            if !has_ended && let Some(field) = &field {
                has_ended =
                    !Reached::in_object(&record.document.try_to_object()?, field).is_missing();
            }
            Ok(record)
        });
        self.write_and_report(selected, &mut records, layout, clock, output)?;
        if let Some(field) = field.filter(|_| has_ended) {
            let sentence = format!(
                "the export has ended records; --newest leaves them out, and a copy needs: blockdb configure NAME \
                 ended_field={field}"
            );
            note(output.format(), &sentence);
        }
        Ok(())
    }

    fn write_and_report(
        &self,
        selected: &Selected,
        records: &mut impl Iterator<Item = Result<Record>>,
        mut layout: Layout,
        clock: Stopwatch,
        output: &mut Output,
    ) -> Outcome {
        let Some(path) = self.path() else {
            let written = self.write_all(records, &mut layout, output.writer())?;
            note_columns(&layout, &written, output);
            return Ok(note_filter(selected, &written, output)?);
        };
        if let (Layout::Lines { .. }, Some(sentence)) = (&layout, format::misleading(path)) {
            note(output.format(), &sentence);
        }
        let written = self.write_file(path, records, &mut layout)?;
        note_columns(&layout, &written, output);
        note_filter(selected, &written, output)?;
        let exported = written.count;
        // If there are no new records, the next export starts at the same position.
        let next = written.last.unwrap_or(selected.after).to_string();
        let next = Some(next).filter(|next| !next.is_empty() && !selected.is_state());
        let seconds = clock.seconds();
        if output.is_json() {
            output.object(&json!({ "exported": exported, "next": next, "seconds": seconds }))?;
            return Ok(());
        }
        output.line(&format!(
            "exported {exported} records to {} in {seconds:.1} s",
            path.display()
        ))?;
        if let Some(next) = next {
            output.line(&format!("to continue from here later: --after {next}"))?;
        }
        Ok(())
    }

    fn write_all(
        &self,
        records: &mut impl Iterator<Item = Result<Record>>,
        layout: &mut Layout,
        out: &mut dyn Write,
    ) -> Outcome<Written> {
        let (setup, is_partial) = match layout {
            Layout::Table(columns) => return table::write(columns, records, out),
            #[cfg(feature = "parquet")]
            Layout::Parquet(file) => return file.write(records, out),
            Layout::Lines { setup, is_partial } => (setup, *is_partial),
        };
        let mut written = Written::default();
        for record in records {
            let record = record?;
            let line = match () {
                () if self.extended_json => extended_json::write(&record.document),
                () if self.documents => record.document.to_json(),
                () if is_partial && record.revision > 1 => {
                    let mut line = record.to_json();
                    line.insert_str(line.len() - 1, ",\"partial\":true");
                    line
                }
                () => record.to_json(),
            };
            match setup.take() {
                Some(setup) => writeln!(out, "{}", setup.add_to(&line))?,
                None => writeln!(out, "{line}")?,
            }
            written.add(&record);
        }
        Ok(written)
    }

    fn write_file(
        &self,
        path: &Path,
        records: &mut impl Iterator<Item = Result<Record>>,
        layout: &mut Layout,
    ) -> Outcome<Written> {
        let failed = |failure: Failure| match failure {
            // A broken pipe means that the file is a pipe whose reader has closed it.
            Failure::Output(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                Failure::Error(Error::storage("write", path, error))
            }
            other => other,
        };
        let file = files::create(path)?;
        let mut file = Packed::create(path, file).map_err(|error| failed(error.into()))?;
        let written = self.write_all(records, layout, file.writer()).map_err(failed)?;
        file.finish().map_err(|error| failed(error.into()))?;
        Ok(written)
    }
}

/// Reports columns with JSON text, and chosen columns whose field no document has. Such a name is often mistyped.
fn note_columns(layout: &Layout, written: &Written, output: &Output) {
    let columns = match layout {
        Layout::Lines { .. } => None,
        Layout::Table(columns) => Some(columns),
        #[cfg(feature = "parquet")]
        Layout::Parquet(file) => {
            if let Some(sentence) = file.note() {
                note(output.format(), &sentence);
            }
            file.chosen()
        }
    };
    for name in columns.filter(|_| written.count > 0).into_iter().flat_map(Columns::missing) {
        note(output.format(), &format!("no document has the field {name:?}"));
    }
}

/// Reports a filter that matches nothing, its fields that no record has, and its operands of another type.
fn note_filter(selected: &Selected, written: &Written, output: &Output) -> Result<()> {
    if selected.filter.is_empty() {
        return Ok(());
    }
    if written.count == 0 {
        note(output.format(), "no record matches the filter");
        for sentence in similar::unknown_fields(&selected.collection, &selected.filter)? {
            note(output.format(), &sentence);
        }
    }
    let find = selected.collection.find(selected.filter.clone())?;
    let find =
        if selected.is_state() { find.as_of(selected.until) } else { find.all_revisions(true) };
    similar::note_types(&find, written.count > 0, output.format());
    Ok(())
}

/// An output file, compressed according to its extension.
enum Packed {
    Plain(BufWriter<File>),
    Gzip(GzEncoder<BufWriter<File>>),
    Zstd(zstd::Encoder<'static, BufWriter<File>>),
}

impl Packed {
    fn create(path: &Path, file: File) -> std::io::Result<Packed> {
        let file = BufWriter::with_capacity(WRITE_BYTES, file);
        Ok(match &*format::extension(path) {
            ending if format::GZIP.contains(&ending) => {
                Packed::Gzip(GzEncoder::new(file, flate2::Compression::default()))
            }
            ending if format::ZSTD.contains(&ending) => Packed::Zstd(zstd::Encoder::new(file, 0)?),
            _ => Packed::Plain(file),
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer,
            Packed::Zstd(packer) => packer,
        }
    }

    /// Flushes buffered data and writes the end marker of a compressed file.
    fn finish(self) -> std::io::Result<()> {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer.finish()?,
            Packed::Zstd(packer) => packer.finish()?,
        }
        .flush()
    }
}
