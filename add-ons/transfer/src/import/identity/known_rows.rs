//! Looks for known files and rows before an import stores them again. Equal rows can be separate events, so the import does not
//! decide: it asks a user who wants that, and otherwise reports them. The search is bounded, because every such import needs it.

use blockdb::{Document, LogBound, Result};

use super::input_rows::InputRows;
use super::journal::FileStatus;
use super::plan::Planner;
use super::stored_rows::{RecordSource, StoredRows};
use super::{KeySource, RowDeduplicator};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::import::parse::ImportItem;
use crate::import::rejected::InputLine;
use crate::option_names::{ON_EXISTING_OPTION, added_field_option};
use crate::suggestions::quoted_list;

/// The most rows of the input, and the most records, that are compared.
const DOCUMENTS_MAX: u64 = 50_000;
/// Fewer are compared if they would have more bytes.
const BYTES_MAX: u64 = 32 << 20;
/// The records are read once for each kind of table.
const TABLE_KINDS_MAX: usize = 8;

/// Some rows of the input.
#[derive(Default)]
struct FoundRows {
    count: u64,
    first: InputLine,
}

impl FoundRows {
    fn add(&mut self, item: &ImportItem, rows: &InputRows) {
        if self.count == 0 {
            let name = (rows.file_count() > 1).then(|| rows.file_name(item.line.file_index).into());
            self.first = InputLine { name, ..item.line.clone() };
        }
        self.count += 1;
    }

    /// The beginning of a sentence, whose verb has a form for `one` row and one for `several`.
    fn subject(&self, one: &str, several: &str) -> String {
        match self.count {
            1 => format!("the row in {} {one}", self.first),
            count => format!("{count} rows, the first in {}, {several}", self.first),
        }
    }
}

/// The result of a search.
#[derive(Default)]
struct KnownRows {
    /// The rows that equal a record, or a row of an earlier file.
    equal: FoundRows,
    /// The rows that equal a record which lacks the added fields.
    equal_without_added_fields: FoundRows,
    compared_count: u64,
    has_skipped_rows: bool,
}

impl Planner<'_> {
    /// Reports the files and rows that the import would store again. Returns an ambiguity error instead if the user wants to
    /// be asked.
    pub fn report_known_rows(&self, deduplicator: &RowDeduplicator) -> Result<()> {
        let messages = &self.request.messages;
        let skip = ON_EXISTING_OPTION.with_value("skip");
        let Some(rows) = &deduplicator.rows else {
            if self.record_count > 0 && deduplicator.key_source == KeySource::Place {
                messages.note(&format!(
                    "the rows of a pipe are not compared with the stored records; {skip} leaves out stored rows"
                ));
            }
            return Ok(());
        };
        let files = deduplicator.journal.as_ref().map_or(&[][..], |it| &it.files);
        let (known_files, searched_files): (Vec<usize>, Vec<usize>) = (0..rows.file_count())
            .filter(|it| files.get(*it).is_none_or(|file| file.status == FileStatus::Unrelated))
            .partition(|it| files.get(*it).is_some_and(|file| file.was_complete));
        if let Some(first) = known_files.first() {
            let name = rows.file_name(*first);
            let (cause, verb) = match known_files.len() {
                1 => (format!("{name} was imported before"), "is"),
                count => (format!("{count} files, such as {name}, were imported before"), "are"),
            };
            self.ask_or_report(
                cause,
                &format!("and {verb} stored again; {skip} leaves out stored rows"),
            )?;
        }
        if searched_files.is_empty() || (self.record_count == 0 && searched_files.len() == 1) {
            return Ok(());
        }

        let first_items = &self.first_batch.items;
        let document_bytes = self.first_batch.bytes as u64 / first_items.len().max(1) as u64;
        let limit = DOCUMENTS_MAX.min(BYTES_MAX / document_bytes.max(1)).max(1);
        let start = self.end_seq.checked_sub(limit + 1).map_or(LogBound::Open, LogBound::from);
        let source = RecordSource::After(start);
        let fingerprinter = self.fingerprinter.clone();
        let mut stored =
            StoredRows::new(&deduplicator.collection, source, fingerprinter, self.end_seq);
        let known = match self.search(&mut stored, rows, &searched_files, limit) {
            Err(error) if self.note_if_unreadable(&error) => return Ok(()),
            // The import itself does not need these records, so damage among them must not stop it.
            Err(error) => {
                messages.note(&format!("the input is not compared with earlier imports: {error}"));
                return Ok(());
            }
            Ok(known) => known,
        };
        if deduplicator.key_source == KeySource::Place {
            if self.record_count > 0 && (known.has_skipped_rows || self.end_seq > limit) {
                let rows = match known.has_skipped_rows {
                    true => format!("{} rows of the input", known.compared_count),
                    false => "the input".to_owned(),
                };
                let records = match self.end_seq > limit {
                    true => format!("the newest {} records", stored.record_count),
                    false => "the records".to_owned(),
                };
                messages.note(&format!(
                    "the search for known rows has only compared {rows} with {records}; {skip} compares all"
                ));
            }
            if known.equal.count > 0 {
                let location = match searched_files.len() {
                    1 => "in the collection",
                    _ => "in the collection or in an earlier file",
                };
                let verb = if known.equal.count == 1 { "is" } else { "are" };
                let cause = format!("{} already {location}", known.equal.subject("is", "are"));
                self.ask_or_report(
                    cause,
                    &format!("and {verb} stored again; {skip} leaves out stored rows"),
                )?;
            }
        }
        self.report_records_without_added_fields(&known.equal_without_added_fields)
    }

    fn ask_or_report(&self, cause: String, consequence: &str) -> Result<()> {
        let choices = [
            AmbiguityChoice::new(
                "leave out stored rows, also in later imports",
                [ImportSetting::SkipExisting],
            ),
            AmbiguityChoice::new("store all rows", [ImportSetting::StoreKnownRows]),
        ];
        self.ask_or_report_with(cause, choices, consequence)
    }

    fn ask_or_report_with(
        &self,
        cause: String,
        choices: [AmbiguityChoice; 2],
        consequence: &str,
    ) -> Result<()> {
        if self.request.options.asks_about_known_rows {
            return Err(self.request.table_options.doubts.record_and_make_error(cause, choices));
        }
        self.request.messages.note(&format!("{cause}, {consequence}"));
        Ok(())
    }

    /// Such a record can belong to the same account as the row, or to another one.
    fn report_records_without_added_fields(&self, found: &FoundRows) -> Result<()> {
        if found.count == 0 {
            return Ok(());
        }
        let names = || self.request.options.add_fields.iter().map(|(name, _)| name.as_str());
        let subject = found.subject("equals a record", "equal records");
        let cause = format!("{subject} without {}", quoted_list(names()));
        let settings = names().map(|it| ImportSetting::AddField(it.to_owned(), String::new()));
        let choices = [
            AmbiguityChoice::new(
                "they are other rows; store them",
                [ImportSetting::StoreKnownRows],
            ),
            AmbiguityChoice::new(
                "they are the same rows; add no field",
                Vec::from_iter(settings.chain([ImportSetting::SkipExisting])),
            ),
        ];
        let options = Vec::from_iter(names().map(|it| added_field_option(it, ""))).join(" ");
        let verb = if found.count == 1 { "is" } else { "are" };
        let consequence =
            format!("and {verb} stored as new; files that continue such records need {options}");
        self.ask_or_report_with(cause, choices, &consequence)
    }

    /// Compares up to `limit` rows. Each file gets its share of them.
    fn search(
        &self,
        stored: &mut StoredRows,
        rows: &InputRows,
        file_indices: &[usize],
        limit: u64,
    ) -> Result<KnownRows> {
        let mut known = KnownRows::default();
        for (position, file_index) in file_indices.iter().enumerate() {
            let share =
                (limit - known.compared_count).div_ceil((file_indices.len() - position) as u64);
            if share == 0 || stored.index_count() >= TABLE_KINDS_MAX {
                known.has_skipped_rows = true;
                break;
            }
            let mut items = rows.of_file(*file_index);
            for mut item in items.by_ref().take(share as usize) {
                known.compared_count += 1;
                if stored.take(&item)?.is_some() {
                    known.equal.add(&item, rows);
                    continue;
                }
                if position + 1 < file_indices.len() {
                    stored.add(&item)?;
                }
                if self.request.options.adds_fields() {
                    item.document = self.without_added_fields(&item.document)?;
                    if stored.take(&item)?.is_some() {
                        known.equal_without_added_fields.add(&item, rows);
                    }
                }
            }
            known.has_skipped_rows |= items.next().is_some();
        }
        Ok(known)
    }

    fn without_added_fields(&self, document: &Document) -> Result<Document> {
        let added = &self.request.options.add_fields;
        let is_kept = |name: &[u8]| !added.iter().any(|it| it.0.as_bytes() == name);
        Document::from_value(&document.decode_fields_matching(is_kept)?)
    }
}
