//! The arrangement of the records in a file: JSON lines, or the columns of a table.

use std::io::Write;

use blockdb::{LogBound, Record, Result};

use super::columns::{ExportColumns, FieldCollector};
#[cfg(feature = "parquet")]
use super::parquet::ParquetLayout;
use super::selection::RecordSelection;
use super::{ExportOptions, FileFormat, RecordStream, WriteProgress, extended_json, table};
use crate::collection_setup::CollectionSetup;
use crate::failure::TransferResult;
use crate::period::chosen_zone;
use crate::presentation::{EVENT_TIME_COLUMN, RecordPresentation};

/// The arrangement of the records in the file.
pub(super) enum Layout {
    /// A JSON object per line. The first one also contains the setup of the collection (its settings, schema and
    /// indexes), if it is given.
    JsonLines { setup: Option<CollectionSetup>, format_line: fn(&Record) -> String },
    /// A CSV table.
    Csv(Box<ExportColumns>),
    /// A Parquet file.
    #[cfg(feature = "parquet")]
    Parquet(Box<ParquetLayout>),
}

impl Layout {
    /// Chooses the layout. To find the columns of a table, it reads all records.
    pub fn new(selection: &mut RecordSelection, options: &ExportOptions) -> Result<Layout> {
        let fields = &options.fields;
        let selected_columns =
            (!fields.is_empty()).then(|| ExportColumns::from_user_selection(fields)).transpose()?;
        let is_table = options.format == FileFormat::Csv;
        if !is_table && fields.iter().any(|field| field == EVENT_TIME_COLUMN) {
            return Err(blockdb::Error::invalid(format!(
                "only CSV has {EVENT_TIME_COLUMN}; name the field with the time"
            )));
        }
        let presentation = if is_table && selection.try_describe_collection(options)?.is_some() {
            RecordPresentation::load(&selection.collection)?
        } else {
            RecordPresentation::default()
        };
        let presentation =
            presentation.in_zone(chosen_zone(&selection.filter, options.time_zone.as_deref()))?;
        Ok(match (options.format, selected_columns) {
            (FileFormat::Csv, Some(selected_columns)) => {
                Layout::Csv(Box::new(selected_columns.with_presentation(presentation)))
            }
            (FileFormat::Csv, None) => Layout::Csv(selection.first_pass(|records| {
                let mut fields = FieldCollector::new(presentation);
                for record in records {
                    fields.add(&record?)?;
                }
                Ok(Box::new(fields.into_columns(!options.documents)))
            })?),
            #[cfg(feature = "parquet")]
            (FileFormat::Parquet, selected_columns) => {
                let mut layout = selection.first_pass(|records| {
                    ParquetLayout::infer_from_records(records, selected_columns, !options.documents)
                })?;
                let has_time_field = |info: &blockdb::CollectionInfo| {
                    fields.is_empty()
                        || info.settings.time_field.iter().any(|it| fields.contains(it))
                };
                let info = selection.try_describe_collection(options)?.filter(has_time_field);
                layout.setup = info.as_ref().and_then(CollectionSetup::with_event_time_of);
                Layout::Parquet(Box::new(layout))
            }
            #[cfg(not(feature = "parquet"))]
            (FileFormat::Parquet, _) => {
                let detail =
                    "cannot write Parquet: this program was built without the feature `parquet`";
                return Err(blockdb::Error::new(blockdb::Code::Unsupported, detail));
            }
            (FileFormat::Jsonl, _) => {
                let format_line: fn(&Record) -> String = match () {
                    () if options.extended_json => {
                        |record| extended_json::format_document(&record.document)
                    }
                    () if options.documents => |record| record.document.to_json(),
                    () if selection.omits_revisions() => format_partial_record,
                    () => Record::to_json,
                };
                Layout::JsonLines { setup: setup_to_export(selection, options)?, format_line }
            }
        })
    }

    /// Whether the file gets JSON lines.
    pub fn is_json(&self) -> bool {
        matches!(self, Layout::JsonLines { .. })
    }

    /// Whether the file gets the setup of the collection.
    pub fn includes_collection_setup(&self) -> bool {
        matches!(self, Layout::JsonLines { setup: Some(_), .. })
    }

    /// Writes all records.
    pub fn write(
        &mut self,
        mut records: RecordStream<'_>,
        out: &mut dyn Write,
    ) -> TransferResult<WriteProgress> {
        let (setup, format_line) = match self {
            Layout::Csv(columns) => return table::write(columns, &mut records, out),
            #[cfg(feature = "parquet")]
            Layout::Parquet(parquet_layout) => return parquet_layout.write(&mut records, out),
            Layout::JsonLines { setup, format_line } => (setup, *format_line),
        };
        let mut progress = WriteProgress::default();
        for record in records {
            let record = record?;
            match setup.take() {
                Some(setup) => {
                    writeln!(out, "{}", setup.add_to_record_json(&format_line(&record)))?
                }
                None => writeln!(out, "{}", format_line(&record))?,
            }
            progress.add(&record);
        }
        Ok(progress)
    }

    /// Names columns with JSON text, and chosen columns whose field no document has. Such a name is often mistyped.
    pub fn notes(&self, has_records: bool) -> Vec<String> {
        let (note, columns) = match self {
            Layout::JsonLines { .. } => (None, None),
            Layout::Csv(columns) => (None, Some(&**columns)),
            #[cfg(feature = "parquet")]
            Layout::Parquet(parquet_layout) => {
                (parquet_layout.json_fields_note(), parquet_layout.selected_columns())
            }
        };
        let missing =
            columns.filter(|_| has_records).into_iter().flat_map(ExportColumns::missing_fields);
        let missing = missing.map(|name| format!("no document has the field {name:?}"));
        note.into_iter().chain(missing).collect()
    }
}

/// A record of an export that leaves out earlier revisions, so that an import must not expect them.
fn format_partial_record(record: &Record) -> String {
    let mut line = record.to_json();
    if record.revision > 1 {
        line.insert_str(line.len() - 1, ",\"partial\":true");
    }
    line
}

/// The setup of the collection, if the newest records are exported. Earlier records alone can violate the schema.
fn setup_to_export(
    selection: &RecordSelection,
    options: &ExportOptions,
) -> Result<Option<CollectionSetup>> {
    let is_incomplete = (selection.after, selection.until) != (LogBound::Open, LogBound::Open)
        || (selection.omits_revisions() && !selection.has_one_record_per_key());
    if options.documents || options.extended_json || is_incomplete {
        return Ok(None);
    }
    Ok(selection.try_describe_collection(options)?.as_ref().and_then(CollectionSetup::from_info))
}
