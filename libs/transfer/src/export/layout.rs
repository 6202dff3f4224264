//! The arrangement of the records in a file: JSON lines, or the columns of a table.

use std::io::Write;

use blockdb::{LogBound, Record, Result};

use super::columns::{Columns, Fields};
#[cfg(feature = "parquet")]
use super::parquet::Parquet;
use super::selection::Selected;
use super::{ExportOptions, FileFormat, Stream, Written, extended_json, table};
use crate::failure::Outcome;
use crate::presentation::{EVENT_TIME, Presentation};
use crate::setup::Setup;

/// The arrangement of the records in the file.
pub(super) enum Layout {
    /// A JSON object per line. The first one also contains the setup of the collection, if it is given.
    Lines { setup: Option<Setup>, line: fn(&Record) -> String },
    /// A CSV table.
    Table(Box<Columns>),
    /// A Parquet file.
    #[cfg(feature = "parquet")]
    Parquet(Box<Parquet>),
}

impl Layout {
    /// Chooses the layout. To find the columns of a table, it reads all records.
    pub fn new(selected: &mut Selected, options: &ExportOptions) -> Result<Layout> {
        let fields = &options.fields;
        let chosen = (!fields.is_empty()).then(|| Columns::chosen(fields)).transpose()?;
        let is_table = options.format == FileFormat::Csv;
        if !is_table && fields.iter().any(|field| field == EVENT_TIME) {
            return Err(blockdb::Error::invalid(format!(
                "only CSV has {EVENT_TIME}; name the field with the time"
            )));
        }
        let presentation = match is_table && selected.describe(options)?.is_some() {
            true => Presentation::of(&selected.collection)?,
            false => Presentation::default(),
        };
        Ok(match (options.format, chosen) {
            (FileFormat::Csv, Some(chosen)) => {
                Layout::Table(Box::new(chosen.shown_as(presentation)))
            }
            (FileFormat::Csv, None) => Layout::Table(selected.survey(|records| {
                let mut fields = Fields::new(presentation);
                for record in records {
                    fields.add(&record?)?;
                }
                Ok(Box::new(fields.columns(!options.documents)))
            })?),
            #[cfg(feature = "parquet")]
            (FileFormat::Parquet, chosen) => Layout::Parquet(Box::new(
                selected.survey(|records| Parquet::of(records, chosen, !options.documents))?,
            )),
            #[cfg(not(feature = "parquet"))]
            (FileFormat::Parquet, _) => {
                let detail =
                    "cannot write Parquet: this program was built without the feature `parquet`";
                return Err(blockdb::Error::new(blockdb::Code::Unsupported, detail));
            }
            (FileFormat::Jsonl, _) => {
                let line: fn(&Record) -> String = match () {
                    () if options.extended_json => |record| extended_json::write(&record.document),
                    () if options.documents => |record| record.document.to_json(),
                    () if selected.is_partial() => partial,
                    () => Record::to_json,
                };
                Layout::Lines { setup: setup(selected, options)?, line }
            }
        })
    }

    /// Whether the file gets JSON lines.
    pub fn is_json(&self) -> bool {
        matches!(self, Layout::Lines { .. })
    }

    /// Whether the file gets the setup of the collection.
    pub fn has_setup(&self) -> bool {
        matches!(self, Layout::Lines { setup: Some(_), .. })
    }

    /// Writes all records.
    pub fn write(&mut self, mut records: Stream<'_>, out: &mut dyn Write) -> Outcome<Written> {
        let (setup, line) = match self {
            Layout::Table(columns) => return table::write(columns, &mut records, out),
            #[cfg(feature = "parquet")]
            Layout::Parquet(file) => return file.write(&mut records, out),
            Layout::Lines { setup, line } => (setup, *line),
        };
        let mut written = Written::default();
        for record in records {
            let record = record?;
            match setup.take() {
                Some(setup) => writeln!(out, "{}", setup.add_to(&line(&record)))?,
                None => writeln!(out, "{}", line(&record))?,
            }
            written.add(&record);
        }
        Ok(written)
    }

    /// Names columns with JSON text, and chosen columns whose field no document has. Such a name is often mistyped.
    pub fn notes(&self, has_records: bool) -> Vec<String> {
        let (note, columns) = match self {
            Layout::Lines { .. } => (None, None),
            Layout::Table(columns) => (None, Some(&**columns)),
            #[cfg(feature = "parquet")]
            Layout::Parquet(file) => (file.note(), file.chosen()),
        };
        let missing = columns.filter(|_| has_records).into_iter().flat_map(Columns::missing);
        let missing = missing.map(|name| format!("no document has the field {name:?}"));
        note.into_iter().chain(missing).collect()
    }
}

/// A record of an export that leaves out earlier revisions, so that an import must not expect them.
fn partial(record: &Record) -> String {
    let mut line = record.to_json();
    if record.revision > 1 {
        line.insert_str(line.len() - 1, ",\"partial\":true");
    }
    line
}

/// The setup of the collection, if the newest records are exported. Earlier records alone can violate the schema.
fn setup(selected: &Selected, options: &ExportOptions) -> Result<Option<Setup>> {
    let is_part = (selected.after, selected.until) != (LogBound::Open, LogBound::Open)
        || (selected.is_partial() && !selected.is_state());
    if options.documents || options.extended_json || is_part {
        return Ok(None);
    }
    Ok(selected.describe(options)?.as_ref().and_then(Setup::of))
}
