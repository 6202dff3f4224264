//! Converts one text of an input to a document. This changes no state, so workers can do it ahead of the reader.

use blockdb::document::mistake::explain_json_error;
use blockdb::{Document, Error, Result, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{InputParser, ParsedContent, ParsedText, lenient_json};
use crate::collection_setup::CollectionSetup;
use crate::import::dotted_names;
use crate::import::export_formats::{self, SourceFormat, dynamodb, journald, mongodb};
use crate::import::identity::added_fields;
use crate::input::escape_stray_bytes;

impl InputParser {
    /// Parses one text of the input. In a bulk request, it may be an action instead of a document.
    pub fn parse_text(&self, text: &[u8]) -> Result<ParsedText> {
        self.parse_valid_utf8(text).or_else(|error| match escape_stray_bytes(text, r"\\") {
            Some(text) => Ok(ParsedText {
                has_escaped_bytes: true,
                ..self.parse_valid_utf8(text.as_bytes())?
            }),
            None => Err(error),
        })
    }

    fn parse_valid_utf8(&self, text: &[u8]) -> Result<ParsedText> {
        let source_format = self.format.unwrap_or_else(|| SourceFormat::detect(text));
        let content = match source_format {
            SourceFormat::BlockDbRecords => self.parse_exported_record(text)?,
            SourceFormat::QldbJournal => {
                ParsedContent::UnsupportedFormat(export_formats::qldb_journal_error())
            }
            SourceFormat::ConvertedTable => {
                ParsedContent::UnsupportedFormat(export_formats::converted_table_error())
            }
            SourceFormat::ElasticsearchHits | SourceFormat::CouchDbRows => {
                let (key, document) = export_formats::unwrap_document(source_format, text)?;
                self.parse_with_mongodb_types(key, document.get().as_bytes())?
            }
            SourceFormat::FhirEntries => match export_formats::unwrap_fhir_resource(text)? {
                None => ParsedContent::EmptyList,
                Some((key, resource)) => {
                    // A key field that the user has named comes first.
                    let key = key.filter(|_| self.key_extractor.field_name().is_none());
                    self.parse_with_mongodb_types(key, resource.get().as_bytes())?
                }
            },
            SourceFormat::DynamoDb => {
                self.parse_with_mongodb_types(None, dynamodb::convert(text)?.as_bytes())?
            }
            SourceFormat::Systemd => match journald::convert_byte_lists(text) {
                Some(text) => self.parse_with_mongodb_types(None, text.as_bytes())?,
                None => self.parse_with_mongodb_types(None, text)?,
            },
            SourceFormat::ElasticsearchBulk if self.pending_bulk_key.is_none() => {
                ParsedContent::BulkAction(export_formats::bulk_key(text)?)
            }
            SourceFormat::Documents | SourceFormat::MongoDb | SourceFormat::ElasticsearchBulk => {
                self.parse_with_mongodb_types(None, text)?
            }
            SourceFormat::Table if self.has_key_column => {
                let row: RowWithKey<'_> = serde_json::from_slice(text)
                    .map_err(|error| Error::invalid(error.to_string()))?;
                let (document, rounded_count) =
                    self.parse_document(row.document.get().as_bytes())?;
                ParsedContent::Document { key: row.key, document, rounded_count }
            }
            SourceFormat::Table => {
                let (document, rounded_count) = self.parse_document(text)?;
                ParsedContent::Document { key: None, document, rounded_count }
            }
        };
        Ok(ParsedText { format: source_format, content, has_escaped_bytes: false, row: None })
    }

    /// Reads a document, and converts values of MongoDB in it.
    fn parse_with_mongodb_types(&self, key: Option<String>, text: &[u8]) -> Result<ParsedContent> {
        let converted = if self.options.as_is { None } else { mongodb::convert(text)? };
        let text = converted.as_ref().map_or(text, String::as_bytes);
        let (document, rounded_count) = self.parse_document(text)?;
        Ok(ParsedContent::Document { key, document, rounded_count })
    }

    fn parse_exported_record(&self, text: &[u8]) -> Result<ParsedContent> {
        let record: RecordLine<'_> = serde_json::from_slice(text).map_err(|error| {
            let cause = explain_json_error(text, &error);
            Error::invalid(format!("this is not a record as export writes it: {cause}"))
        })?;
        let (document, rounded_count) = self.parse_document(record.document.get().as_bytes())?;
        let revision = record.revision.unwrap_or(1);
        let setup = record.setup.map(Box::new);
        Ok(ParsedContent::Record {
            key: record.key,
            revision,
            is_from_partial_export: record.partial,
            document,
            rounded_count,
            setup,
        })
    }

    /// Also returns how many numbers had to be rounded.
    fn parse_document(&self, text: &[u8]) -> Result<(Document, u64)> {
        let (document, rounded_count) = lenient_json::parse_document(text, &self.options)?;
        Ok((self.apply_transforms(document)?, rounded_count))
    }

    /// Like [`InputParser::parse_text`], for a row without a key that is already a document.
    pub fn read_row(&self, document: Document) -> Result<ParsedText> {
        let content = ParsedContent::Document {
            key: None,
            document: self.apply_transforms(document)?,
            rounded_count: 0,
        };
        Ok(ParsedText { format: SourceFormat::Table, content, has_escaped_bytes: false, row: None })
    }

    /// The document with an object instead of the JSON in `field`. Returns `None` if the field has to stay as it is, because
    /// a program can also print plain lines.
    fn unpack_field(&self, document: &Document, field: &str) -> Option<Document> {
        let mut object = document.to_object();
        let value = object.get_mut(field)?;
        let json = value.as_str().map(str::trim).filter(|it| it.starts_with('{'))?;
        let (inner, _) = lenient_json::parse_document(json.as_bytes(), &self.options).ok()?;
        *value = Value::Object(inner.to_object());
        Document::from_value(&object).ok()
    }

    /// Unpacks a field and nests names with dots on request, and converts times if the schema of the collection asks for timestamps.
    fn apply_transforms(&self, document: Document) -> Result<Document> {
        let document = match &self.options.unpack_field {
            Some(field) => self.unpack_field(&document, field).unwrap_or(document),
            None => document,
        };
        let document = match self.options.expands_dots {
            true => dotted_names::expand(document.try_to_object()?)?.try_into()?,
            false => document,
        };
        let document = added_fields::add_to(document, &self.options.added_fields)?;
        let document = match &self.options.date_rewrite {
            Some(dates) => dates.apply(document)?,
            None => document,
        };
        match &self.options.timestamp_fields {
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
    setup: Option<CollectionSetup>,
}
