//! Parses the texts of an input into documents. It rejects invalid documents, but does not access the collection.

mod batch;
mod content;
mod dates;
mod floats;
pub(super) mod lenient_json;

use std::sync::{Arc, OnceLock};

use blockdb::{Document, Error, Object, Result};

pub use self::batch::{BatchSavepoint, ImportBatch, ImportItem};
pub use self::dates::DateRewrite;
pub use self::floats::read_document;
use super::batches::OpenBatch;
use super::export_formats::SourceFormat;
use super::identity::{ColumnSelector, ContentKeyGenerator, KeyedHasher};
use super::keys::KeyExtractor;
use super::rejected::{InputLine, Rejection};
use super::row::{RowSchema, TableRow};
use super::timestamp_fields::TimestampFields;
use crate::collection_setup::CollectionSetup;
use crate::event_time::TimeDerivation;
use crate::input::{INVALID_BYTES_NOTE, RowCells};
use crate::option_names::KEY_FIELD_OPTION;

/// Options for reading the input.
#[derive(Clone, Debug, Default)]
pub struct ParseOptions {
    /// Field that holds the key.
    pub key_field: Option<String>,
    /// Whether each document is a record in the format of `export`.
    pub expects_records: bool,
    /// Whether documents are stored unchanged, even if the input is an export of a known program.
    pub as_is: bool,
    /// Whether decimals that a 64-bit float cannot represent are rounded.
    pub rounds_decimals: bool,
    /// Whether values that a document cannot contain are stored in another form.
    pub rewrites_unstorable_values: bool,
    /// Whether field names that contain a dot are converted to nested objects.
    pub expands_dots: bool,
    /// The field whose text is stored as an object if it is one in JSON.
    pub unpack_field: Option<String>,
    /// The names and values of constant fields. A field with an empty value is compared, but not added.
    pub added_fields: Vec<(String, String)>,
    /// Where the schema of the collection asks for timestamps.
    pub timestamp_fields: Option<Arc<TimestampFields>>,
    pub date_rewrite: Option<DateRewrite>,
    /// Set when the first batch has shown that the event time is derived.
    pub derived_event_time: Arc<OnceLock<TimeDerivation>>,
    /// Maximum number of documents in a batch.
    pub batch_size: usize,
    /// Whether an unreadable input is rejected like a document, because there are others.
    pub skips_unreadable_inputs: bool,
    /// Whether the position in each file is stored.
    pub tracks_position: bool,
    /// Whether a file that has changed since its import is imported again.
    pub reimports_changed_files: bool,
    /// Whether documents replace stored ones.
    pub revises_existing: bool,
    /// Makes keys from several fields, or from whole documents. `None` if the collection has a key field.
    pub key_hasher: Option<KeyedHasher>,
    /// Whether documents without a key get one from their content.
    pub derives_keys_from_rows: bool,
    /// The columns of the earlier kinds of tables.
    pub earlier_table_columns: Vec<Vec<String>>,
}

/// The parser of one input, with what it has learned from earlier documents.
pub struct InputParser {
    pub options: ParseOptions,
    column_selector: ColumnSelector,
    pub key_extractor: KeyExtractor,
    /// Takes the place of the key field, from the first document without a key on.
    content_key_generator: Option<ContentKeyGenerator>,
    /// The format; `None` until a document was read.
    pub format: Option<SourceFormat>,
    /// Number of the text that is added next, from 1.
    pub text_number: u64,
    /// The key from the last bulk action, for the document after it. In the bulk format of Elasticsearch, such
    /// an action is a line of its own before each document.
    pending_bulk_key: Option<Option<String>>,
    /// Whether the input is a table whose rows have a key besides their document.
    has_key_column: bool,
    /// The table, after its first row.
    row_schema: Option<Arc<RowSchema>>,
}

/// The result of parsing one text of the input.
pub struct ParsedText {
    format: SourceFormat,
    content: ParsedContent,
    /// Whether invalid bytes were replaced.
    has_escaped_bytes: bool,
    row: Option<Box<TableRow>>,
}

enum ParsedContent {
    Document {
        key: Option<String>,
        document: Document,
        rounded_count: u64,
    },
    Record {
        key: String,
        revision: u64,
        is_from_partial_export: bool,
        document: Document,
        rounded_count: u64,
        /// The settings, schema and indexes of the exported collection. Only the first record of an export has them.
        setup: Option<Box<CollectionSetup>>,
    },
    BulkAction(Option<String>),
    /// An object around an empty list of documents.
    EmptyList,
    /// The input has a format that is not read, for this reason.
    UnsupportedFormat(Error),
}

impl InputParser {
    pub fn new(options: &ParseOptions) -> Self {
        let key_extractor = KeyExtractor::new(options.key_field.clone());
        let format = match (options.expects_records, options.as_is) {
            (true, _) => Some(SourceFormat::BlockDbRecords),
            (false, true) => Some(SourceFormat::Documents),
            (false, false) => None,
        };
        InputParser {
            options: options.clone(),
            key_extractor,
            format,
            text_number: 0,
            pending_bulk_key: None,
            has_key_column: false,
            row_schema: None,
            column_selector: ColumnSelector::default(),
            content_key_generator: None,
        }
    }

    /// Notes that the input is a table. The names of its columns do not make it an export of another program.
    pub fn begin_table(&mut self, has_key_column: bool, columns: &[String]) -> Result<()> {
        // The columns of a dump are not known yet, and names with dots can become objects.
        let is_flat = !columns.is_empty() && !has_key_column && !self.options.expands_dots;
        if is_flat {
            self.column_selector = ColumnSelector::for_table(&self.options, columns);
        }
        if has_key_column && self.key_extractor.field_name() == Some("$key") {
            return Err(Error::invalid(format!(
                "the rows get the keys in the column $key anyway; leave {KEY_FIELD_OPTION} out"
            )));
        }
        if self.format != Some(SourceFormat::BlockDbRecords) {
            self.format = Some(SourceFormat::Table);
        }
        self.has_key_column = has_key_column;
        Ok(())
    }

    /// Whether [`InputParser::with_cells`] needs the cells of each row.
    pub fn needs_cells(&self) -> bool {
        self.format == Some(SourceFormat::Table)
            && (self.has_key_column || self.options.reimports_changed_files)
    }

    /// Adds the cells of a row to its parsed document. The document of an exported row is built from them.
    pub fn with_cells(
        &mut self,
        parsed: Result<ParsedText>,
        cells: RowCells,
    ) -> Result<ParsedText> {
        let new_row_schema =
            || Arc::new(RowSchema::new(&cells, self.has_key_column, &self.options));
        let row_schema = self.row_schema.clone().unwrap_or_else(new_row_schema);
        self.row_schema = Some(row_schema.clone());
        let mut row = Box::new(TableRow::new(row_schema, cells));
        let empty_document = || Document::from_value(&Object::new());
        let rounded_count = match &parsed {
            Ok(ParsedText { content: ParsedContent::Document { rounded_count, .. }, .. }) => {
                *rounded_count
            }
            _ => 0,
        };
        let document = match parsed {
            _ if self.has_key_column => row.apply_to_document(&empty_document()?, &[]),
            Ok(parsed) => return Ok(ParsedText { row: Some(row), ..parsed }),
            Err(error) => Err(error),
        };
        let key = row.key();
        let document = match document {
            Err(error) if self.options.reimports_changed_files && key.is_some() => {
                row.conversion_error = Some(error);
                empty_document()?
            }
            document => document?,
        };
        let content = match (key, row.revision()?) {
            (Some(key), Some(revision)) => ParsedContent::Record {
                key,
                revision,
                is_from_partial_export: true,
                document,
                rounded_count,
                setup: None,
            },
            (key, _) => ParsedContent::Document { key, document, rounded_count },
        };
        Ok(ParsedText {
            format: SourceFormat::Table,
            content,
            has_escaped_bytes: false,
            row: Some(row),
        })
    }

    /// Adds the parsed text that begins at `line`. An error ends the input.
    pub fn add(
        &mut self,
        open_batch: &mut OpenBatch,
        line: InputLine,
        parsed: Result<ParsedText>,
    ) -> Result<()> {
        let added = self.add_parsed(open_batch, line, parsed);
        let batch = &mut open_batch.batch;
        if batch.has_content_keys {
            batch.key_field = None;
        } else if batch.key_field.is_none() {
            batch.key_field = self.key_extractor.field_name().map(str::to_owned);
        }
        added
    }

    fn add_parsed(
        &mut self,
        open_batch: &mut OpenBatch,
        line: InputLine,
        parsed: Result<ParsedText>,
    ) -> Result<()> {
        let batch = &mut open_batch.batch;
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(error) => {
                self.pending_bulk_key = None;
                batch.last_line = line.number;
                batch.rejected.push(Rejection::new(line, &error));
                return Ok(());
            }
        };
        if self.format.is_none() {
            self.format = Some(parsed.format);
            if parsed.format == SourceFormat::MongoDb && self.key_extractor.field_name().is_none() {
                self.key_extractor = KeyExtractor::new(Some("_id".to_owned()));
            }
            if let Some(sentence) = parsed.format.conversion_note() {
                batch.add_note(sentence);
            }
        }
        batch.add_format(parsed.format.name());
        if parsed.has_escaped_bytes {
            batch.add_note(INVALID_BYTES_NOTE.to_owned());
        }
        let has_revision_number = matches!(parsed.content, ParsedContent::Record { .. });
        let is_partial =
            matches!(parsed.content, ParsedContent::Record { is_from_partial_export: true, .. });
        let (key, revision, document, rounded_count) = match parsed.content {
            ParsedContent::UnsupportedFormat(error) => return Err(error),
            ParsedContent::EmptyList => return Ok(()),
            ParsedContent::BulkAction(key) => {
                self.pending_bulk_key = Some(key);
                return Ok(());
            }
            ParsedContent::Record { key, revision, document, rounded_count, setup, .. } => {
                batch.setup = batch.setup.take().or(setup);
                (Some(key), revision, document, rounded_count)
            }
            ParsedContent::Document { key, document, rounded_count } => {
                match self.pending_bulk_key.take() {
                    Some(key) => (key, 1, document, rounded_count),
                    None => (key, 1, document, rounded_count),
                }
            }
        };
        batch.last_line = line.number;
        // Records contain their key, and bulk actions can contain one. All other documents need the key field.
        if key.is_none()
            && self.content_key_generator.is_none()
            && self.key_extractor.has_seen_no_documents()
        {
            self.content_key_generator = ContentKeyGenerator::new_if_needed(
                &self.options,
                self.key_extractor.field_name(),
                &document,
            );
        }
        let comparison = self.column_selector.next_row(&document, line.number);
        let mut row_hash = None;
        let key = match (key, &mut self.content_key_generator) {
            (None, Some(keys)) => {
                match keys.next_hash_for_batch(batch, &line, &document, &comparison) {
                    Ok(hash) => Some(keys.key_of(*row_hash.insert(hash))),
                    Err(error) => {
                        batch.rejected.push(Rejection::new(line, &error));
                        return Ok(());
                    }
                }
            }
            (key, _) => key,
        };
        let key = match key {
            None if self.key_extractor.field_name().is_some() => {
                match self.key_extractor.key(&document) {
                    Ok(Some(key)) => Some(key),
                    Ok(None) => {
                        let error = self.key_extractor.record_missing(&document);
                        batch.rejected.push(Rejection::new(line, &error));
                        let has_input_ended = false;
                        return self
                            .key_extractor
                            .missing_field_error(has_input_ended)
                            .map_or(Ok(()), Err);
                    }
                    Err(error) => {
                        self.key_extractor.mark_field_found();
                        batch.rejected.push(Rejection::new(line, &error));
                        return Ok(());
                    }
                }
            }
            key => key,
        };
        self.key_extractor.mark_field_found();
        batch.rounded_count += rounded_count;
        batch.bytes += document.as_bytes().len();
        let text_number = self.text_number;
        let row = parsed.row;
        batch.bytes += row
            .as_ref()
            .filter(|row| row.conversion_error.is_some())
            .map_or(0, |row| row.len_bytes());
        batch.items.push(ImportItem {
            stable_position: if parsed.format == SourceFormat::Table {
                line.number
            } else {
                text_number
            },
            line,
            document_number: text_number,
            key,
            revision,
            has_revision_number,
            is_from_partial_export: is_partial,
            document,
            comparison,
            row_hash,
            row,
        });
        Ok(())
    }
}
