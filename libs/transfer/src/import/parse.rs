//! Parses the texts of an input into documents. It rejects invalid documents, but does not access the collection.

mod batch;
mod content;
mod dates;
mod floats;
pub(super) mod keep;

use std::sync::{Arc, OnceLock};

use blockdb::{Document, Error, Object, Result};

pub use self::batch::{Batch, Item, Mark};
pub use self::dates::DateRewrite;
pub use self::floats::read_document;
use super::batches::Open;
use super::exports::Kind;
use super::identity::{ContentKeys, Hasher, compared_columns};
use super::keys::KeyField;
use super::rejected::{InputLine, Rejection};
use super::row::{Row, Sheet};
use super::times::Times;
use crate::advice::KEY_FIELD;
use crate::event_time::DerivedTime;
use crate::input::{Cells, ESCAPED_NOTE};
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
    /// The field whose text is stored as an object if it is one in JSON.
    pub unpack: Option<String>,
    /// Where the schema of the collection asks for timestamps.
    pub times: Option<Arc<Times>>,
    pub dates: Option<DateRewrite>,
    /// Set when the first batch has shown that the event time is derived.
    pub derived_time: Arc<OnceLock<DerivedTime>>,
    /// Maximum number of documents in a batch.
    pub batch: usize,
    /// Whether an unreadable input is rejected like a document, because there are others.
    pub skips_inputs: bool,
    /// Whether the position in each file is stored.
    pub is_tracked: bool,
    /// Whether a file that has changed since its import is imported again.
    pub repeats: bool,
    /// Whether documents replace stored ones.
    pub revises: bool,
    /// Makes keys from several fields, or from whole documents. `None` if the collection has a key field.
    pub hasher: Option<Hasher>,
    /// Whether documents without a key get one from their content.
    pub compares_rows: bool,
    /// The columns of the earlier kinds of tables.
    pub compared: Vec<Vec<String>>,
}

/// The parser of one input, with what it has learned from earlier documents.
pub struct Reading {
    pub parse: Parse,
    /// The columns by which rows are compared. `None` if all fields count.
    compared: Option<Vec<String>>,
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
            compared: None,
            content_keys: None,
        }
    }

    /// Notes that the input is a table. The names of its columns do not make it an export of another program.
    pub fn begin_table(&mut self, has_keys: bool, columns: &[String]) -> Result<()> {
        // The columns of a dump are not known yet, and names with dots can become objects.
        let is_flat = !columns.is_empty() && !has_keys && !self.parse.expands_dots;
        self.compared = is_flat.then(|| compared_columns(&self.parse.compared, columns));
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
            self.content_keys = ContentKeys::wanted(&self.parse, self.keys.name(), &document)
                .map(|it| it.within(self.compared.clone()));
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
        let number = self.number;
        let row = parsed.row;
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
}
