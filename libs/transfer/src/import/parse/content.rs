//! Converts one text of an input to a document. This changes no state, so workers can do it ahead of the reader.

use blockdb::document::mistake::explain;
use blockdb::{Document, Error, Result, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Content, Parsed, Reading, keep};
use crate::import::dots;
use crate::import::exports::{self, Kind, dynamodb, journald, mongodb};
use crate::input::escape_invalid;
use crate::setup::Setup;

impl Reading {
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

    /// The document with an object instead of the JSON in `field`. Returns `None` if the field has to stay as it is, because
    /// a program can also print plain lines.
    fn unpacked(&self, document: &Document, field: &str) -> Option<Document> {
        let mut object = document.to_object();
        let value = object.get_mut(field)?;
        let json = value.as_str().map(str::trim).filter(|it| it.starts_with('{'))?;
        let (inner, _) = keep::read(json.as_bytes(), &self.parse).ok()?;
        *value = Value::Object(inner.to_object());
        Document::from_value(&object).ok()
    }

    /// Unpacks a field and nests names with dots on request, and converts times if the schema of the collection asks for timestamps.
    fn adapted(&self, document: Document) -> Result<Document> {
        let document = match &self.parse.unpack {
            Some(field) => self.unpacked(&document, field).unwrap_or(document),
            None => document,
        };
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
