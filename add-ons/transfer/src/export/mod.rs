//! Writes the records of a collection in sequence order. The default format has one JSON object for each revision,
//! which an import reads. Other programs can get the current documents alone, or as a table in CSV or Parquet.
//!
//! ```text
//!   selection (salvage) ──▶ layout: lines, table or parquet ──▶ compression ──▶ the file
//! ```

mod columns;
mod extended_json;
mod external_records;
mod format;
mod layout;
mod options;
mod output_file;
#[cfg(feature = "parquet")]
mod parquet;
mod revision_gaps;
mod salvage;
mod selection;
mod table;

use std::io::{ErrorKind, Write};
use std::path::Path;

use blockdb::unstable::collections::{FieldPath, PathValues};
use blockdb::{Code, Collection, Error, LogBound, Record, Result};
use serde::Serialize;

use crate::failure::{TransferError, TransferResult};
use crate::observer::MessageSink;
use crate::option_names::{self, NEWEST_OPTION};
use crate::suggestions;

use layout::Layout;
use revision_gaps::RevisionGapDetector;
use salvage::SalvageReader;
use selection::RecordSelection;

pub use external_records::write_records;
pub use format::FileFormat;
pub use options::ExportOptions;
pub use table::write_table;

/// The observer learns the number of written records at multiples of this one.
const PROGRESS_INTERVAL_RECORDS: u64 = 1000;

/// The result of an export.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ExportReport {
    /// Number of records.
    pub exported: u64,
    /// The position at which a later export continues: parse it with [`LogBound::parse`] for [`ExportOptions::after`].
    /// `None` for the state of one moment, and if nothing was exported so far.
    pub next: Option<String>,
    /// Sentences about things that may be unintended, such as a field that no document has. Show them to the user.
    pub notes: Vec<String>,
    /// The duration of the export.
    pub seconds: f64,
}

/// Writes records to a file. An existing one is replaced when the export is complete, and a name that ends with `.gz` or
/// `.zst` compresses it. A path among the files of a database is refused.
///
/// Errors: `invalid_argument` for options or a path that cannot be used, `unavailable` if the observer has cancelled the
/// export, `corrupt` if damaged records are missing in the file, and those of the database.
pub fn export_file(
    collection: &Collection,
    path: impl AsRef<Path>,
    options: &ExportOptions,
) -> Result<ExportReport> {
    let path = path.as_ref();
    if path == Path::new("-") {
        return Err(Error::invalid(
            "- is not the name of a file; for a file of this name, write ./-",
        ));
    }
    Export::new(collection, options)?.write_and_finish(|export| export.write_file(path))
}

/// Like [`export_file`], but writes to `out` without compression. It makes many small writes, so `out` should have a buffer.
pub fn export_to(
    collection: &Collection,
    out: &mut dyn Write,
    options: &ExportOptions,
) -> Result<ExportReport> {
    Export::new(collection, options)?.write_and_finish(|export| {
        let report = export.write(out)?;
        out.flush()?;
        Ok(report)
    })
}

/// The records that were written.
#[derive(Default)]
struct WriteProgress {
    count: u64,
    /// The position of the last one.
    last_position: Option<LogBound>,
}

impl WriteProgress {
    fn add(&mut self, record: &Record) {
        self.count += 1;
        self.last_position = Some(LogBound::from(record));
    }
}

/// The records to write.
type RecordStream<'a> = &'a mut dyn Iterator<Item = Result<Record>>;

/// An export whose records and columns are chosen.
pub struct Export<'a> {
    options: &'a ExportOptions,
    selection: RecordSelection,
    layout: Layout,
    messages: MessageSink,
    /// Number of damaged records that were left out.
    damaged_count: u64,
}

impl<'a> Export<'a> {
    /// Checks the options. For a table, this can read all records to find its columns.
    pub fn new(collection: &Collection, options: &'a ExportOptions) -> Result<Self> {
        options.check()?;
        options.caller.run_as_caller(|| {
            let messages = MessageSink::new(options.observer.clone());
            let mut selection =
                RecordSelection::new(collection.clone(), options, messages.observer.clone())?;
            if selection.has_one_record_per_key() {
                // The check of the coverage must precede the first read.
                // The warnings say if the collection may lack changes of a followed PostgreSQL table at that moment.
                collection.warnings_at(selection.until)?.iter().for_each(|it| messages.warn(it));
            }
            let layout = Layout::new(&mut selection, options)?;
            Ok(Export { options, selection, layout, messages, damaged_count: 0 })
        })
    }

    /// Writes the records to `out`.
    pub fn write(&mut self, out: &mut dyn Write) -> TransferResult<ExportReport> {
        self.options
            .caller
            .run_as_caller(|| self.write_with(|layout, records| layout.write(records, out)))
    }

    /// Writes the records to a file. Fails with [`TransferError::Output`] only if it is a pipe whose reader has closed it.
    pub fn write_file(&mut self, path: &Path) -> TransferResult<ExportReport> {
        let messages = self.messages.clone();
        let write = |layout: &mut Layout,
                     records: RecordStream<'_>|
         -> TransferResult<WriteProgress> {
            if let Some(sentence) = format::misleading_name_note(path).filter(|_| layout.is_json())
            {
                messages.note(&sentence);
            }
            output_file::write_file(path, &*messages.observer, |out| layout.write(records, out))
        };
        self.options.caller.run_as_caller(|| self.write_with(write)).map_err(
            |failure| match failure {
                TransferError::Output(error) if error.kind() != ErrorKind::BrokenPipe => {
                    TransferError::Error(Error::storage("write", path, error))
                }
                other => other,
            },
        )
    }

    /// Fails if damaged records were left out.
    pub fn finish(&self) -> Result<()> {
        match self.damaged_count {
            0 => Ok(()),
            damaged_count => Err(Error::new(
                Code::Corrupt,
                format!(
                    "{damaged_count} damaged records are missing in the export; a backup may contain them"
                ),
            )),
        }
    }

    /// Runs `write` and finishes, for a caller that gets either a report or an error.
    fn write_and_finish(
        mut self,
        write: impl FnOnce(&mut Self) -> TransferResult<ExportReport>,
    ) -> Result<ExportReport> {
        let report = write(&mut self).map_err(Error::from);
        let report = report.and_then(|report| self.finish().map(|()| report));
        report.map_err(|error| self.messages.attach_to_error(error))
    }

    /// Passes the records to `write`, and reports what may be unintended.
    fn write_with(
        &mut self,
        write: impl FnOnce(&mut Layout, RecordStream<'_>) -> TransferResult<WriteProgress>,
    ) -> TransferResult<ExportReport> {
        let selection = &self.selection;
        let messages = &self.messages;
        let mut salvage = if self.options.skip_damaged {
            Some(SalvageReader::new(
                &selection.collection,
                selection.after,
                selection.until,
                messages,
            )?)
        } else {
            None
        };
        let records: Box<dyn Iterator<Item = Result<Record>> + '_> = match &mut salvage {
            Some(salvage) => Box::new(selection.filter_records(
                salvage,
                crate::period::parse_filter_for(&selection.collection, &selection.filter)?,
            )),
            None => selection.records()?,
        };
        let soft_delete_field = self.soft_delete_field()?;
        let mut has_soft_deleted = false;
        let mut gap_detector = if self.needs_all_revisions() {
            RevisionGapDetector::for_selection(selection)?
        } else {
            None
        };
        let mut records = records.zip(0..).map(|(record, count): (_, u64)| -> Result<Record> {
            if count > 0 && count.is_multiple_of(PROGRESS_INTERVAL_RECORDS) {
                messages.observer.on_records_exported(count);
            }
            let record = record?;
            if let Some(gap_detector) = &mut gap_detector {
                gap_detector.add(&record);
            }
            if !has_soft_deleted && let Some(soft_delete_field) = &soft_delete_field {
                has_soft_deleted =
                    PathValues::in_object(&record.document.try_to_object()?, soft_delete_field)
                        .marks_soft_delete();
            }
            Ok(record)
        });
        let written = write(&mut self.layout, &mut records)?;
        drop(records);
        self.damaged_count = salvage.map_or(0, |salvage| salvage.damaged_count);

        self.layout.notes(written.count > 0).iter().for_each(|sentence| messages.note(sentence));
        self.report_filter_problems(written.count > 0)?;
        if let Some(sentence) = gap_detector.and_then(RevisionGapDetector::note) {
            messages.note(&sentence);
        }
        if let Some(soft_delete_field) = soft_delete_field.filter(|_| has_soft_deleted) {
            messages.note(&format!(
                "the export has soft-deleted records; {NEWEST_OPTION} leaves them out, and a copy needs: {}",
                option_names::format_configure_call("NAME", &[("ended_field", soft_delete_field.to_string().into())])
            ));
        }
        // If there are no new records, the next export starts at the same position.
        let next_position = written.last_position.unwrap_or(selection.after).to_string();
        Ok(ExportReport {
            exported: written.count,
            next: Some(next_position)
                .filter(|next| !next.is_empty() && !self.options.names_a_state()),
            notes: messages.notes(),
            seconds: messages.elapsed_seconds(),
        })
    }

    /// Whether an import of the file expects each revision of a key. Damaged ones are reported in another way.
    fn needs_all_revisions(&self) -> bool {
        let ExportOptions { documents, extended_json, skip_damaged, .. } = *self.options;
        self.layout.is_json()
            && !(documents || extended_json || skip_damaged || self.selection.omits_revisions())
    }

    /// The field that marks soft-deleted records, if the export can have some and no setup names the field.
    fn soft_delete_field(&self) -> Result<Option<FieldPath>> {
        if self.selection.has_one_record_per_key() || self.layout.includes_collection_setup() {
            return Ok(None);
        }
        let field = self
            .selection
            .try_describe_collection(self.options)?
            .and_then(|it| it.settings.ended_field);
        field.as_deref().map(FieldPath::parse).transpose()
    }

    /// Reports a filter that matches nothing, its fields that no record has, and its operands of another type.
    fn report_filter_problems(&self, has_matches: bool) -> Result<()> {
        let selection = &self.selection;
        let messages = &self.messages;
        if selection.filter.is_empty() {
            return Ok(());
        }
        if !has_matches {
            messages.note("no record matches the filter");
            let unknown_field_notes =
                suggestions::unknown_field_notes(&selection.collection, &selection.filter, false);
            unknown_field_notes?.iter().for_each(|sentence| messages.note(sentence));
        }
        let query = selection.collection.find(selection.filter.clone())?;
        let query = if selection.has_one_record_per_key() {
            query.as_of(selection.until)
        } else {
            query.all_revisions(true)
        };
        suggestions::type_mismatch_notes(&query)
            .iter()
            .for_each(|sentence| messages.note(sentence));
        Ok(())
    }
}
