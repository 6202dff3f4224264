//! Describes what an import would store.

use std::collections::BTreeMap;

use blockdb::{Collection, Document, Object, Result, Value};
use serde::Serialize;

use super::missing_records::MissingRecordTracker;
use super::parse::ImportBatch;
use super::rejected::{Rejection, RejectionReporter};
use super::run::{ImportRequest, PreparedInput};
use super::seen_keys::SeenKeys;
use crate::RejectedLine;

/// Number of records shown.
const RECORDS_SHOWN: usize = 3;
/// Maximum number of fields. Documents can use names for data, so there can be any number.
const FIELDS_MAX: usize = 1000;
/// Depth to which the fields of objects are shown.
const LEVELS_SHOWN: usize = 4;

/// The documents of an input, as an import would store them.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ImportPreview {
    /// Number of readable documents.
    pub documents: u64,
    /// Number of rows of tables that are not records, such as titles, empty rows and totals.
    pub left_out: u64,
    /// Number of rejected documents and files.
    pub rejected: u64,
    /// The formats of the files, in words.
    pub formats: Vec<&'static str>,
    /// The field that contains the keys.
    pub key_field: Option<String>,
    /// Whether the input has keys. Otherwise they are generated.
    pub has_keys: bool,
    /// Number of documents whose key occurs earlier in the input.
    pub repeated_keys: u64,
    /// Number of records that `mark_missing` would soft-delete. `None` without this option.
    pub ended: Option<u64>,
    /// The first 1,000 fields, sorted by name.
    pub fields: Vec<PreviewField>,
    /// Whether there are further fields.
    pub has_more_fields: bool,
    /// The first three documents.
    pub first: Vec<PreviewRecord>,
    /// The first 100 rejected lines.
    pub errors: Vec<RejectedLine>,
    /// Sentences about guesses and conversions.
    pub notes: Vec<String>,
}

/// A field in the documents of an input.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PreviewField {
    /// Its path, with dots between the names.
    pub name: String,
    /// Number of documents that have it.
    pub documents: u64,
    /// Number of values of each type.
    pub types: BTreeMap<&'static str, u64>,
}

/// A document of an input.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PreviewRecord {
    /// Its key. `None` if the key is generated.
    pub key: Option<String>,
    /// The document.
    pub document: Document,
}

impl ImportRequest {
    /// Reads all inputs and describes their documents. `collection` is `None` if it does not exist.
    pub(super) fn preview(
        &self,
        collection: Option<Collection>,
        prepared: PreparedInput,
        mut reporter: RejectionReporter,
    ) -> Result<ImportPreview> {
        let mut builder = PreviewBuilder::new();
        let mut missing_tracker = match &collection {
            Some(collection) if self.options.mark_missing => Some(MissingRecordTracker::new(
                collection,
                prepared.file_names,
                self.options.missing_max,
            )?),
            _ => None,
        };
        let counts = prepared.remaining_batches.counts.clone();
        for batch in prepared.first_batch.map(Ok).into_iter().chain(prepared.remaining_batches) {
            let mut batch = batch?;
            batch.notes.iter().for_each(|each| reporter.note(each));
            if let Some(missing_tracker) = &mut missing_tracker {
                missing_tracker.add(&batch);
            }
            reject_unconvertible_rows(&mut batch, collection.as_ref())?;
            let rejections = std::mem::take(&mut batch.rejected);
            let count = rejections.len() as u64;
            reporter.report(rejections, count);
            builder.add(batch);
        }
        reporter.finish();
        let mut preview = builder.finish();
        if prepared.decision.has_hashed_content_keys {
            preview.key_field.clone_from(&self.options.key_field);
        }
        preview.ended = self.options.mark_missing.then_some(0);
        if let Some((mut missing_tracker, collection)) = missing_tracker.zip(collection) {
            let count = missing_tracker.count_missing(&collection, &mut reporter)?;
            preview.ended = Some(count);
            if let Err(error) = missing_tracker.check_soft_delete_limit(count) {
                reporter.note(error.detail());
            }
        }
        let errors = self.messages.rejected_lines();
        let notes = self.messages.notes();
        Ok(ImportPreview {
            left_out: counts.left_out(),
            rejected: reporter.count(),
            errors,
            notes,
            ..preview
        })
    }
}

/// Rejects the rows that cannot become documents, unless their keys exist: then only their edited cells count.
fn reject_unconvertible_rows(
    batch: &mut ImportBatch,
    collection: Option<&Collection>,
) -> Result<()> {
    for item in std::mem::take(&mut batch.items) {
        if let Some(conversion_error) =
            item.row.as_ref().and_then(|row| row.conversion_error.as_ref())
        {
            let stored =
                collection.zip(item.key.as_deref()).map(|(collection, key)| collection.get(key));
            if stored.transpose()?.flatten().is_none() {
                batch.rejected.push(Rejection::new(item.line.clone(), conversion_error));
                continue;
            }
        }
        batch.items.push(item);
    }
    Ok(())
}

/// Collects the description of the documents.
struct PreviewBuilder {
    preview: ImportPreview,
    keys: SeenKeys,
    fields: BTreeMap<String, PreviewField>,
}

impl PreviewBuilder {
    fn new() -> Self {
        PreviewBuilder {
            preview: ImportPreview::default(),
            keys: SeenKeys::new(),
            fields: BTreeMap::new(),
        }
    }

    /// Adds the documents of a batch.
    fn add(&mut self, batch: ImportBatch) {
        for format in batch.formats {
            if !self.preview.formats.contains(&format) {
                self.preview.formats.push(format);
            }
        }
        self.preview.key_field = self.preview.key_field.take().or(batch.key_field);
        self.preview.documents += batch.items.len() as u64;
        for item in batch.items {
            self.add_fields("", &item.document.to_object(), LEVELS_SHOWN);
            // An export has several revisions of a key.
            if let Some(key) = item.key.as_ref().filter(|_| item.revision <= 1) {
                self.keys.add(key);
            }
            if self.preview.first.len() < RECORDS_SHOWN {
                self.preview.first.push(PreviewRecord { key: item.key, document: item.document });
            }
        }
    }

    fn finish(mut self) -> ImportPreview {
        ImportPreview {
            has_keys: self.preview.first.iter().any(|record| record.key.is_some()),
            repeated_keys: self.keys.sort_and_count_duplicates() as u64,
            fields: self
                .fields
                .into_iter()
                .map(|(name, field)| PreviewField { name, ..field })
                .collect(),
            ..self.preview
        }
    }

    fn add_fields(&mut self, prefix: &str, object: &Object, levels: usize) {
        for (name, value) in object.iter() {
            let path = format!("{prefix}{name}");
            match value {
                Value::Object(inner) if levels > 1 && !inner.is_empty() => {
                    self.add_fields(&format!("{path}."), inner, levels - 1);
                }
                value if self.fields.len() < FIELDS_MAX || self.fields.contains_key(&path) => {
                    let field = self.fields.entry(path).or_default();
                    field.documents += 1;
                    *field.types.entry(value.type_name()).or_default() += 1;
                }
                _ => self.preview.has_more_fields = true,
            }
        }
    }
}
