//! Parses the texts of an input into documents. It rejects invalid documents, but does not access the collection.

mod dates;
mod keep;

use std::sync::Arc;

use blockdb::document::mistake::explain;
use blockdb::{Document, Error, Object, Result};
use serde::Deserialize;
use serde_json::value::RawValue;

pub use self::dates::DateRewrite;
use super::batches::Open;
use super::dots;
use super::exports::{self, Kind, dynamodb, journald, mongodb};
use super::identity::{ContentKeys, Hasher};
use super::keys::KeyField;
use super::rejected::{InputLine, Rejection};
use super::row::{Row, Sheet};
use super::state::position::{Position, Reached};
use super::times::Times;
use crate::advice::KEY_FIELD;
use crate::input::{Cells, ESCAPED_NOTE, Structure, escape_invalid};
use crate::setup::Setup;

/// Options for reading the input.
#[derive(Clone, Debug, Default)]
pub struct Parse {
    /// Field that holds the key.
    pub key_field: Option<String>,
    /// Whether each document is a record in the format of `export`.
    pub records: bool,
    /// Whether documents are stored unchanged, even if the input is an export of a known program.
    pub as_is: bool,
    /// Whether decimals that a 64-bit float cannot represent are rounded.
    pub rounds: bool,
    /// Whether values that a document cannot contain are stored in another form.
    pub keeps_all: bool,
    /// Whether field names that contain a dot are converted to nested objects.
    pub expands_dots: bool,
    /// Where the schema of the collection asks for timestamps.
    pub times: Option<Arc<Times>>,
    pub dates: Option<DateRewrite>,
    /// Maximum number of documents in a batch.
    pub batch: usize,
    /// Whether an unreadable input is rejected like a document, because there are others.
    pub skips_inputs: bool,
    /// Whether the position in each file is stored.
    pub is_tracked: bool,
    /// Whether a file that has changed since its import is imported again.
    pub repeats: bool,
    /// Makes keys from several fields, or from whole documents. `None` if the collection has a key field.
    pub hasher: Option<Hasher>,
    /// Whether documents without a key get one from their content.
    pub compares_rows: bool,
}

/// A document and its position in the input.
#[derive(Debug)]
pub struct Item {
    /// The line in which the document begins.
    pub line: InputLine,
    /// Its number among the documents of the file, from 1.
    pub number: u64,
    /// A place in the file that does not depend on options: the line of a row, and otherwise `number`.
    pub position: u64,
    /// The key, if the input contains it.
    pub key: Option<String>,
    /// The revision number, if the input contains records; otherwise 1.
    pub revision: u64,
    /// Whether the input numbers its revisions, as an export does.
    pub is_numbered: bool,
    /// Whether the export may have left out earlier revisions.
    pub is_partial: bool,
    pub document: Document,
    /// The cells, if the input is a table that is compared with stored records.
    pub row: Option<Box<Row>>,
}

impl Item {
    /// The key, unless it is missing or invalid.
    pub fn valid_key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| blockdb::document::validate_key(key).is_ok())
    }

    /// Whether the item comes from an export with all revisions, so that it keeps its number.
    pub fn is_whole(&self) -> bool {
        self.is_numbered && !self.is_partial
    }

    /// Whether the item is a row of a table with the column `$key`.
    pub fn is_exported_row(&self) -> bool {
        self.row.as_ref().is_some_and(|row| row.is_export())
    }
}

/// Documents to be committed together.
#[derive(Debug, Default)]
pub struct Batch {
    pub items: Vec<Item>,
    /// Rejected documents.
    pub rejected: Vec<Rejection>,
    /// The line in which the last document of the batch begins.
    pub last_line: u64,
    /// Number of rounded decimals.
    pub rounded: u64,
    /// The field that contains the key.
    pub key_field: Option<String>,
    /// Whether keys are hashes of several fields, or of whole documents.
    pub has_content_keys: bool,
    /// The first table that begins in this batch.
    pub table: Option<Box<Structure>>,
    /// Notes for the user about the inputs.
    pub notes: Vec<String>,
    /// Names of the formats of the inputs.
    pub formats: Vec<&'static str>,
    /// The position in each file after its last document in the batch, if positions are stored.
    pub reached: Vec<Reached>,
    /// How the tables are read that begin in this batch, by the id of their content, if positions are stored.
    pub tables: Vec<(String, Structure)>,
    /// The setup of the exported collection, if the batch has the first record of an export.
    pub setup: Option<Box<Setup>>,
    /// Size of the encoded documents.
    pub bytes: usize,
}

/// The content of a batch at one moment.
#[derive(Debug)]
pub struct Mark {
    items: usize,
    rejected: usize,
    rounded: u64,
    reached: usize,
    bytes: usize,
}

impl Batch {
    /// Number of documents, including the rejected ones.
    pub fn len(&self) -> usize {
        self.items.len() + self.rejected.len()
    }

    /// Whether there is nothing to store or to report.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.reached.is_empty()
    }

    /// Adds a note, unless it is there.
    pub fn note(&mut self, sentence: String) {
        if !self.notes.contains(&sentence) {
            self.notes.push(sentence);
        }
    }

    /// Adds the name of a format, unless it is there.
    pub fn add_format(&mut self, name: &'static str) {
        if !self.formats.contains(&name) {
            self.formats.push(name);
        }
    }

    /// Sets the position after the last document of a file. `content` is the id of its content.
    pub fn reach(&mut self, file: usize, content: &str, position: Position, head: &[u64]) {
        match self.reached.last_mut() {
            Some(last) if last.file == file => {
                last.position = position;
                head.clone_into(&mut last.head);
            }
            _ => {
                let (content, head) = (content.to_owned(), head.to_vec());
                self.reached.push(Reached { file, content, position, head });
            }
        }
    }

    /// Marks the present end of the batch.
    pub fn mark(&self) -> Mark {
        Mark {
            items: self.items.len(),
            rejected: self.rejected.len(),
            rounded: self.rounded,
            reached: self.reached.len(),
            bytes: self.bytes,
        }
    }

    /// Removes everything after `mark`.
    pub fn cut(&mut self, mark: &Mark) {
        self.items.truncate(mark.items);
        self.rejected.truncate(mark.rejected);
        self.reached.truncate(mark.reached);
        (self.rounded, self.bytes) = (mark.rounded, mark.bytes);
    }
}

/// The parser of one input, with what it has learned from earlier documents.
pub struct Reading {
    parse: Parse,
    pub keys: KeyField,
    /// Takes the place of the key field, from the first document without a key on.
    content_keys: Option<ContentKeys>,
    /// The format; `None` until a document was read.
    pub kind: Option<Kind>,
    /// Number of the text that is added next, from 1.
    pub number: u64,
    /// The key from the last bulk action, for the document after it.
    action: Option<Option<String>>,
    /// Whether the input is a table whose rows have a key besides their document.
    has_keys: bool,
    /// The table, after its first row.
    sheet: Option<Arc<Sheet>>,
}

/// The result of parsing one text of the input.
pub struct Parsed {
    kind: Kind,
    content: Content,
    /// Whether invalid bytes were replaced.
    is_escaped: bool,
    row: Option<Box<Row>>,
}

enum Content {
    Document {
        key: Option<String>,
        document: Document,
        rounded: u64,
    },
    Record {
        key: String,
        revision: u64,
        is_partial: bool,
        document: Document,
        rounded: u64,
        setup: Option<Box<Setup>>,
    },
    Action(Option<String>),
    /// An object around an empty list of documents.
    Nothing,
    /// The input has a format that is not read, for this reason.
    Refused(Error),
}

impl Reading {
    pub fn new(parse: &Parse) -> Self {
        let keys = KeyField::new(parse.key_field.clone());
        let kind = match (parse.records, parse.as_is) {
            (true, _) => Some(Kind::Records),
            (false, true) => Some(Kind::Documents),
            (false, false) => None,
        };
        Reading {
            parse: parse.clone(),
            keys,
            kind,
            number: 0,
            action: None,
            has_keys: false,
            sheet: None,
            content_keys: None,
        }
    }

    /// Notes that the input is a table. The names of its columns do not make it an export of another program.
    pub fn begin_table(&mut self, has_keys: bool) -> Result<()> {
        if has_keys && self.keys.name() == Some("$key") {
            return Err(Error::invalid(format!(
                "the rows get the keys in the column $key anyway; leave {KEY_FIELD} out"
            )));
        }
        if self.kind != Some(Kind::Records) {
            self.kind = Some(Kind::Table);
        }
        self.has_keys = has_keys;
        Ok(())
    }

    /// Whether [`Reading::with_cells`] needs the cells of each row.
    pub fn needs_cells(&self) -> bool {
        self.kind == Some(Kind::Table) && (self.has_keys || self.parse.repeats)
    }

    /// Adds the cells of a row to its parsed document. The document of an exported row is built from them.
    pub fn with_cells(&mut self, parsed: Result<Parsed>, cells: Cells) -> Result<Parsed> {
        let new = || Arc::new(Sheet::new(&cells, self.has_keys, &self.parse));
        let sheet = self.sheet.clone().unwrap_or_else(new);
        self.sheet = Some(sheet.clone());
        let mut row = Box::new(Row::new(sheet, cells));
        let empty = || Document::from_value(&Object::new());
        let rounded = match &parsed {
            Ok(Parsed { content: Content::Document { rounded, .. }, .. }) => *rounded,
            _ => 0,
        };
        let document = match parsed {
            _ if self.has_keys => row.apply(&empty()?, &[]),
            Ok(parsed) => return Ok(Parsed { row: Some(row), ..parsed }),
            Err(error) => Err(error),
        };
        let key = row.key();
        let document = match document {
            Err(error) if self.parse.repeats && key.is_some() => {
                row.fault = Some(error);
                empty()?
            }
            document => document?,
        };
        let content = match (key, row.revision()?) {
            (Some(key), Some(revision)) => {
                Content::Record { key, revision, is_partial: true, document, rounded, setup: None }
            }
            (key, _) => Content::Document { key, document, rounded },
        };
        Ok(Parsed { kind: Kind::Table, content, is_escaped: false, row: Some(row) })
    }

    /// Adds the parsed text that begins at `line`. An error ends the input.
    pub fn add(&mut self, open: &mut Open, line: InputLine, parsed: Result<Parsed>) -> Result<()> {
        let added = self.add_parsed(open, line, parsed);
        let batch = &mut open.batch;
        if batch.has_content_keys {
            batch.key_field = None;
        } else if batch.key_field.is_none() {
            batch.key_field = self.keys.name().map(str::to_owned);
        }
        added
    }

    fn add_parsed(
        &mut self,
        open: &mut Open,
        line: InputLine,
        parsed: Result<Parsed>,
    ) -> Result<()> {
        let batch = &mut open.batch;
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(error) => {
                self.action = None;
                batch.last_line = line.number;
                batch.rejected.push(Rejection::new(line, &error));
                return Ok(());
            }
        };
        if self.kind.is_none() {
            self.kind = Some(parsed.kind);
            if parsed.kind == Kind::MongoDb && self.keys.name().is_none() {
                self.keys = KeyField::new(Some("_id".to_owned()));
            }
            if let Some(sentence) = parsed.kind.note() {
                batch.note(sentence);
            }
        }
        batch.add_format(parsed.kind.name());
        if parsed.is_escaped {
            batch.note(ESCAPED_NOTE.to_owned());
        }
        let is_numbered = matches!(parsed.content, Content::Record { .. });
        let is_partial = matches!(parsed.content, Content::Record { is_partial: true, .. });
        let (key, revision, document, rounded) = match parsed.content {
            Content::Refused(error) => return Err(error),
            Content::Nothing => return Ok(()),
            Content::Action(key) => {
                self.action = Some(key);
                return Ok(());
            }
            Content::Record { key, revision, document, rounded, setup, .. } => {
                batch.setup = batch.setup.take().or(setup);
                (Some(key), revision, document, rounded)
            }
            Content::Document { key, document, rounded } => match self.action.take() {
                Some(key) => (key, 1, document, rounded),
                None => (key, 1, document, rounded),
            },
        };
        batch.last_line = line.number;
        // Records contain their key, and bulk actions can contain one. All other documents need the key field.
        if key.is_none() && self.content_keys.is_none() && self.keys.is_unused() {
            self.content_keys = ContentKeys::wanted(&self.parse, self.keys.name(), &document);
        }
        let key = match (key, &mut self.content_keys) {
            (None, Some(keys)) => match keys.key_in(batch, &line, &document) {
                Ok(key) => Some(key),
                Err(error) => {
                    batch.rejected.push(Rejection::new(line, &error));
                    return Ok(());
                }
            },
            (key, _) => key,
        };
        let key = match key {
            None if self.keys.name().is_some() => match self.keys.key(&document) {
                Ok(Some(key)) => Some(key),
                Ok(None) => {
                    let error = self.keys.lacks(&document);
                    batch.rejected.push(Rejection::new(line, &error));
                    return self.keys.refusal(false).map_or(Ok(()), Err);
                }
                Err(error) => {
                    self.keys.found();
                    batch.rejected.push(Rejection::new(line, &error));
                    return Ok(());
                }
            },
            key => key,
        };
        self.keys.found();
        batch.rounded += rounded;
        batch.bytes += document.as_bytes().len();
        let (number, row) = (self.number, parsed.row);
        batch.bytes +=
            row.as_ref().filter(|row| row.fault.is_some()).map_or(0, |row| row.len_bytes());
        batch.items.push(Item {
            position: if parsed.kind == Kind::Table { line.number } else { number },
            line,
            number,
            key,
            revision,
            is_numbered,
            is_partial,
            document,
            row,
        });
        Ok(())
    }

    /// Parses one text of the input. In a bulk request, it may be an action instead of a document.
    pub fn read(&self, text: &[u8]) -> Result<Parsed> {
        self.read_valid(text).or_else(|error| match escape_invalid(text, r"\\") {
            Some(text) => Ok(Parsed { is_escaped: true, ..self.read_valid(text.as_bytes())? }),
            None => Err(error),
        })
    }

    fn read_valid(&self, text: &[u8]) -> Result<Parsed> {
        let kind = self.kind.unwrap_or_else(|| Kind::of(text));
        let content = match kind {
            Kind::Records => self.record(text)?,
            Kind::Journal => Content::Refused(exports::journal()),
            Kind::Converted => Content::Refused(exports::converted_table()),
            Kind::Hits | Kind::Rows => {
                let (key, document) = exports::wrapped(kind, text)?;
                self.converted(key, document.get().as_bytes())?
            }
            Kind::Entries => match exports::resource(text)? {
                None => Content::Nothing,
                Some((key, resource)) => {
                    // A key field that the user has named comes first.
                    let key = key.filter(|_| self.keys.name().is_none());
                    self.converted(key, resource.get().as_bytes())?
                }
            },
            Kind::DynamoDb => self.converted(None, dynamodb::convert(text)?.as_bytes())?,
            Kind::Systemd => match journald::convert(text) {
                Some(text) => self.converted(None, text.as_bytes())?,
                None => self.converted(None, text)?,
            },
            Kind::Bulk if self.action.is_none() => Content::Action(exports::bulk_key(text)?),
            Kind::Documents | Kind::MongoDb | Kind::Bulk => self.converted(None, text)?,
            Kind::Table if self.has_keys => {
                let row: RowWithKey<'_> = serde_json::from_slice(text)
                    .map_err(|error| Error::invalid(error.to_string()))?;
                let (document, rounded) = self.document(row.document.get().as_bytes())?;
                Content::Document { key: row.key, document, rounded }
            }
            Kind::Table => {
                let (document, rounded) = self.document(text)?;
                Content::Document { key: None, document, rounded }
            }
        };
        Ok(Parsed { kind, content, is_escaped: false, row: None })
    }

    /// Reads a document, and converts values of MongoDB in it.
    fn converted(&self, key: Option<String>, text: &[u8]) -> Result<Content> {
        let converted = if self.parse.as_is { None } else { mongodb::convert(text)? };
        let text = converted.as_ref().map_or(text, String::as_bytes);
        let (document, rounded) = self.document(text)?;
        Ok(Content::Document { key, document, rounded })
    }

    fn record(&self, text: &[u8]) -> Result<Content> {
        let record: RecordLine<'_> = serde_json::from_slice(text).map_err(|error| {
            let cause = explain(text, &error);
            Error::invalid(format!("this is not a record as export writes it: {cause}"))
        })?;
        let (document, rounded) = self.document(record.document.get().as_bytes())?;
        let revision = record.revision.unwrap_or(1);
        let setup = record.setup.map(Box::new);
        Ok(Content::Record {
            key: record.key,
            revision,
            is_partial: record.partial,
            document,
            rounded,
            setup,
        })
    }

    fn document(&self, text: &[u8]) -> Result<(Document, u64)> {
        let (document, rounded) = keep::read(text, &self.parse)?;
        Ok((self.adapted(document)?, rounded))
    }

    /// Like [`Reading::read`], for a row without a key that is already a document.
    pub fn read_row(&self, document: Document) -> Result<Parsed> {
        let content =
            Content::Document { key: None, document: self.adapted(document)?, rounded: 0 };
        Ok(Parsed { kind: Kind::Table, content, is_escaped: false, row: None })
    }

    /// Nests names with dots on request, and converts times if the schema of the collection asks for timestamps.
    fn adapted(&self, document: Document) -> Result<Document> {
        let document = match self.parse.expands_dots {
            true => dots::expand(document.try_to_object()?)?.try_into()?,
            false => document,
        };
        let document = match &self.parse.dates {
            Some(dates) => dates.apply(document)?,
            None => document,
        };
        match &self.parse.times {
            Some(times) => times.convert(document),
            None => Ok(document),
        }
    }
}

/// A row of a table that `export` has written. A row that was added later has no key.
#[derive(Deserialize)]
struct RowWithKey<'a> {
    key: Option<String>,
    #[serde(borrow)]
    document: &'a RawValue,
}

/// The fields of an exported record that are imported.
#[derive(Deserialize)]
struct RecordLine<'a> {
    key: String,
    revision: Option<u64>,
    #[serde(default)]
    partial: bool,
    #[serde(borrow)]
    document: &'a RawValue,
    setup: Option<Setup>,
}
