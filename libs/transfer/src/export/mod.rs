//! Writes the records of a collection in sequence order, by default with all revisions. The default format has one JSON object
//! per line, which an import reads. Other programs can get the documents alone, or a table in CSV or Parquet.
//!
//! ```text
//!   selection (salvage) ──▶ layout: lines, table or parquet ──▶ packed ──▶ the file
//! ```

mod columns;
mod extended_json;
mod format;
mod gaps;
mod given;
mod layout;
mod options;
mod packed;
#[cfg(feature = "parquet")]
mod parquet;
mod salvage;
mod selection;
mod table;

use std::io::{ErrorKind, Write};
use std::path::Path;

use blockdb::hosting::collections::{FieldPath, PathValues};
use blockdb::{Code, Collection, Error, LogBound, Record, Result};
use serde::Serialize;

use crate::advice::{self, NEWEST};
use crate::failure::{Failure, Outcome};
use crate::observer::Messages;
use crate::similar;

use gaps::Gaps;
use layout::Layout;
use salvage::Salvage;
use selection::Selected;

pub use format::FileFormat;
pub use given::write_records;
pub use options::ExportOptions;
pub use table::write_table;

/// The observer learns the number of written records at multiples of this one.
const PROGRESS_RECORDS: u64 = 1000;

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

/// Writes records to a file. An existing one is overwritten, and a name that ends with `.gz` or `.zst` compresses it. An
/// error while it is written leaves it empty. A path among the files of a database is refused.
///
/// Errors: `invalid_argument` for options or a path that cannot be used, `unavailable` if the observer has cancelled the
/// export, `locked` if another export writes the file, `corrupt` if damaged records are missing in the file, and those of the database.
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
    Export::new(collection, options)?.complete(|export| export.write_file(path))
}

/// Like [`export_file`], but writes to `out` without compression. It makes many small writes, so `out` should have a buffer.
pub fn export_to(
    collection: &Collection,
    out: &mut dyn Write,
    options: &ExportOptions,
) -> Result<ExportReport> {
    Export::new(collection, options)?.complete(|export| {
        let report = export.write(out)?;
        out.flush()?;
        Ok(report)
    })
}

/// The records that were written.
#[derive(Default)]
struct Written {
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

/// The records to write.
type Stream<'a> = &'a mut dyn Iterator<Item = Result<Record>>;

/// An export whose records and columns are chosen.
pub struct Export<'a> {
    options: &'a ExportOptions,
    selected: Selected,
    layout: Layout,
    messages: Messages,
    /// Number of damaged records that were left out.
    lost: u64,
}

impl<'a> Export<'a> {
    /// Checks the options. For a table, this can read all records to find its columns.
    pub fn new(collection: &Collection, options: &'a ExportOptions) -> Result<Self> {
        options.check()?;
        options.caller.within(|| {
            let messages = Messages::new(options.observer.clone());
            let mut selected =
                Selected::new(collection.clone(), options, messages.observer.clone())?;
            if selected.is_state() {
                // The check of the coverage must precede the first read.
                collection.warnings_at(selected.until)?.iter().for_each(|it| messages.warn(it));
            }
            let layout = Layout::new(&mut selected, options)?;
            Ok(Export { options, selected, layout, messages, lost: 0 })
        })
    }

    /// Writes the records to `out`.
    pub fn write(&mut self, out: &mut dyn Write) -> Outcome<ExportReport> {
        self.options.caller.within(|| self.write_with(|layout, records| layout.write(records, out)))
    }

    /// Writes the records to a file. Fails with [`Failure::Output`] only if it is a pipe whose reader has closed it.
    pub fn write_file(&mut self, path: &Path) -> Outcome<ExportReport> {
        let messages = self.messages.clone();
        let write = |layout: &mut Layout, records: Stream<'_>| -> Outcome<Written> {
            if let Some(sentence) = format::misleading(path).filter(|_| layout.is_json()) {
                messages.note(&sentence);
            }
            packed::write_file(path, &*messages.observer, |out| layout.write(records, out))
        };
        self.options.caller.within(|| self.write_with(write)).map_err(|failure| match failure {
            Failure::Output(error) if error.kind() != ErrorKind::BrokenPipe => {
                Failure::Error(Error::storage("write", path, error))
            }
            other => other,
        })
    }

    /// Fails if damaged records were left out.
    pub fn finish(&self) -> Result<()> {
        match self.lost {
            0 => Ok(()),
            lost => Err(Error::new(
                Code::Corrupt,
                format!(
                    "{lost} damaged records are missing in the export; a backup may contain them"
                ),
            )),
        }
    }

    /// Runs `write` and finishes, for a caller that gets either a report or an error.
    fn complete(
        mut self,
        write: impl FnOnce(&mut Self) -> Outcome<ExportReport>,
    ) -> Result<ExportReport> {
        let report = write(&mut self).map_err(Error::from);
        let report = report.and_then(|report| self.finish().map(|()| report));
        report.map_err(|error| self.messages.explain(error))
    }

    /// Passes the records to `write`, and reports what may be unintended.
    fn write_with(
        &mut self,
        write: impl FnOnce(&mut Layout, Stream<'_>) -> Outcome<Written>,
    ) -> Outcome<ExportReport> {
        let selected = &self.selected;
        let messages = &self.messages;
        let mut salvage = match self.options.skip_damaged {
            true => {
                Some(Salvage::new(&selected.collection, selected.after, selected.until, messages)?)
            }
            false => None,
        };
        let records: Box<dyn Iterator<Item = Result<Record>> + '_> = match &mut salvage {
            Some(salvage) => Box::new(selected.matching(
                salvage,
                crate::period::filter_in(&selected.collection, &selected.filter)?,
            )),
            None => selected.records()?,
        };
        let field = self.ended_field()?;
        let mut has_ended = false;
        let mut gaps = if self.needs_all_revisions() { Gaps::of(selected)? } else { None };
        let mut records = records.zip(0..).map(|(record, count): (_, u64)| -> Result<Record> {
            if count > 0 && count.is_multiple_of(PROGRESS_RECORDS) {
                messages.observer.exported(count);
            }
            let record = record?;
            if let Some(gaps) = &mut gaps {
                gaps.add(&record);
            }
            if !has_ended && let Some(field) = &field {
                has_ended =
                    !PathValues::in_object(&record.document.try_to_object()?, field).is_missing();
            }
            Ok(record)
        });
        let written = write(&mut self.layout, &mut records)?;
        drop(records);
        self.lost = salvage.map_or(0, |salvage| salvage.lost);

        self.layout.notes(written.count > 0).iter().for_each(|sentence| messages.note(sentence));
        self.note_filter(written.count > 0)?;
        if let Some(sentence) = gaps.and_then(Gaps::note) {
            messages.note(&sentence);
        }
        if let Some(field) = field.filter(|_| has_ended) {
            messages.note(&format!(
                "the export has soft-deleted records; {NEWEST} leaves them out, and a copy needs: {}",
                advice::configure("NAME", &[("ended_field", field.to_string().into())])
            ));
        }
        // If there are no new records, the next export starts at the same position.
        let next = written.last.unwrap_or(selected.after).to_string();
        Ok(ExportReport {
            exported: written.count,
            next: Some(next).filter(|next| !next.is_empty() && !selected.is_state()),
            notes: messages.notes(),
            seconds: messages.seconds(),
        })
    }

    /// Whether an import of the file expects each revision of a key. Damaged ones are reported in another way.
    fn needs_all_revisions(&self) -> bool {
        let ExportOptions { documents, extended_json, skip_damaged, .. } = *self.options;
        self.layout.is_json()
            && !(documents || extended_json || skip_damaged || self.selected.is_partial())
    }

    /// The field that marks ended records, if the export can have some, and has no setup that names the field.
    fn ended_field(&self) -> Result<Option<FieldPath>> {
        if self.selected.is_state() || self.layout.has_setup() {
            return Ok(None);
        }
        let field = self.selected.describe(self.options)?.and_then(|it| it.settings.ended_field);
        field.as_deref().map(FieldPath::parse).transpose()
    }

    /// Reports a filter that matches nothing, its fields that no record has, and its operands of another type.
    fn note_filter(&self, has_matches: bool) -> Result<()> {
        let selected = &self.selected;
        let messages = &self.messages;
        if selected.filter.is_empty() {
            return Ok(());
        }
        if !has_matches {
            messages.note("no record matches the filter");
            let unknown = similar::unknown_fields_in(&selected.collection, &selected.filter, false);
            unknown?.iter().for_each(|sentence| messages.note(sentence));
        }
        let find = selected.collection.find(selected.filter.clone())?;
        let find =
            if selected.is_state() { find.as_of(selected.until) } else { find.all_revisions(true) };
        similar::type_notes(&find).iter().for_each(|sentence| messages.note(sentence));
        Ok(())
    }
}
