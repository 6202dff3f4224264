//! `import --dry-run`: shows what an import would store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::{Collection, Document, Object, Result, Value};
use serde_json::json;

use super::Import;
use super::inputs::Inputs;
use super::missing::Missing;
use super::parse::Batch;
use super::seen::SeenKeys;
use crate::args::Cli;
use crate::commands::rejected::{Rejected, Rejection};
use crate::exit::{Failure, Outcome};
use crate::output::Output;

/// Number of records shown.
const RECORDS_SHOWN: usize = 3;
/// Maximum number of characters of a document on a terminal.
const DOCUMENT_CHARS_MAX: usize = 400;
/// Maximum number of fields. Documents can use names for data, so there can be any number.
const FIELDS_MAX: usize = 1000;
/// Depth to which the fields of objects are shown.
const LEVELS_SHOWN: usize = 4;

impl Import {
    /// Reads all inputs and describes their documents.
    pub(super) fn preview(
        &self,
        cli: &Cli,
        inputs: Inputs,
        stop: &Arc<AtomicBool>,
        mut rejected: Rejected,
        output: &mut Output,
    ) -> Outcome {
        let progress = inputs.progress();
        let db = cli.has_database().then(|| cli.open_to_read()).transpose()?;
        let info = db.as_ref().map(|db| self.existing_collection(db)).transpose()?.flatten();
        let _types = db.as_ref().filter(|_| info.is_some()).map(|db| self.use_stored_types(db));
        let begun = self.begin(inputs, info.as_ref(), stop, &mut rejected)?;
        let mut preview = Preview::new();
        let collection = db.as_ref().filter(|_| info.is_some()).map(|db| db.collection(&self.name));
        let mut missing = match &collection {
            Some(collection) if self.mark_missing => {
                Some(Missing::new(collection, begun.files, self.missing_max)?)
            }
            _ => None,
        };
        for batch in begun.first.map(Ok).into_iter().chain(begun.rest) {
            let mut batch = batch?;
            batch.notes.iter().for_each(|each| rejected.note(each));
            if let Some(missing) = &mut missing {
                missing.add(&batch);
            }
            reject_faulty_rows(&mut batch, collection.as_ref())?;
            let refused = std::mem::take(&mut batch.rejected);
            let count = refused.len() as u64;
            rejected.tell(refused, count);
            preview.add(batch);
        }
        progress.finish_and_clear();
        rejected.finish();
        preview.ended = self.mark_missing.then_some(0);
        if let Some((mut missing, collection)) = missing.zip(collection) {
            let count = missing.count(&collection, &mut rejected)?;
            preview.ended = Some(count);
            if let Err(error) = missing.check(count) {
                rejected.note(error.detail());
            }
        }
        preview.print(output, rejected.count())?;
        output.flush()?;
        rejected.note("nothing was stored");
        if rejected.count() == 0 { Ok(()) } else { Err(Failure::Rejected) }
    }
}

/// Rejects the rows that cannot become documents, unless their keys exist: then only their edited cells count.
fn reject_faulty_rows(batch: &mut Batch, collection: Option<&Collection>) -> Result<()> {
    for item in std::mem::take(&mut batch.items) {
        if let Some(fault) = item.row.as_ref().and_then(|row| row.fault.as_ref()) {
            let stored =
                collection.zip(item.key.as_deref()).map(|(collection, key)| collection.get(key));
            if stored.transpose()?.flatten().is_none() {
                batch.rejected.push(Rejection::new(item.line.clone(), fault));
                continue;
            }
        }
        batch.items.push(item);
    }
    Ok(())
}

/// What is known about a field.
#[derive(Default)]
struct Field {
    /// Number of documents that have it.
    documents: u64,
    /// Number of values of each type.
    types: BTreeMap<&'static str, u64>,
}

/// Describes the documents of an import.
pub struct Preview {
    documents: u64,
    formats: Vec<&'static str>,
    key_field: Option<String>,
    keys: SeenKeys,
    fields: BTreeMap<String, Field>,
    /// Whether there are more than `FIELDS_MAX` fields.
    has_more_fields: bool,
    first: Vec<(Option<String>, Document)>,
    /// Number of records that are missing in the input, with `--mark-missing`.
    ended: Option<u64>,
}

impl Preview {
    pub fn new() -> Self {
        Preview {
            documents: 0,
            formats: Vec::new(),
            key_field: None,
            keys: SeenKeys::new(),
            fields: BTreeMap::new(),
            has_more_fields: false,
            first: Vec::new(),
            ended: None,
        }
    }

    /// Adds the documents of a batch.
    pub fn add(&mut self, batch: Batch) {
        for format in batch.formats {
            if !self.formats.contains(&format) {
                self.formats.push(format);
            }
        }
        self.key_field = self.key_field.take().or(batch.key_field);
        self.documents += batch.items.len() as u64;
        for item in batch.items {
            self.add_fields("", &item.document.to_object(), LEVELS_SHOWN);
            // An export has several revisions of a key.
            if let Some(key) = item.key.as_ref().filter(|_| item.revision <= 1) {
                self.keys.add(key);
            }
            if self.first.len() < RECORDS_SHOWN {
                self.first.push((item.key, item.document));
            }
        }
    }

    fn add_fields(&mut self, before: &str, object: &Object, levels: usize) {
        for (name, value) in object.iter() {
            let path = format!("{before}{name}");
            match value {
                Value::Object(inner) if levels > 1 && !inner.is_empty() => {
                    self.add_fields(&format!("{path}."), inner, levels - 1);
                }
                value if self.fields.len() < FIELDS_MAX || self.fields.contains_key(&path) => {
                    let field = self.fields.entry(path).or_default();
                    field.documents += 1;
                    *field.types.entry(value.type_name()).or_default() += 1;
                }
                _ => self.has_more_fields = true,
            }
        }
    }

    /// Prints the description.
    pub fn print(mut self, output: &mut Output, rejected: u64) -> std::io::Result<()> {
        let repeated = self.keys.sort();
        let has_keys = self.first.iter().any(|(key, _)| key.is_some());
        let mut summary = json!({
            "documents": self.documents,
            "rejected": rejected,
            "formats": self.formats,
            "key_field": self.key_field,
            "has_keys": has_keys,
            "repeated_keys": repeated,
        });
        if let Some(ended) = self.ended {
            summary["ended"] = ended.into();
        }
        if output.is_json() {
            let fields = self.fields.iter().map(|(name, field)| {
                json!({ "name": name, "documents": field.documents, "types": field.types })
            });
            summary["fields"] = fields.collect();
            summary["has_more_fields"] = self.has_more_fields.into();
            let mut first = Vec::new();
            for (key, document) in &self.first {
                let document = serde_json::to_value(document)?;
                first.push(json!({ "key": key, "document": document }));
            }
            summary["first"] = first.into();
            return output.object(&summary);
        }
        let keys = match (&self.key_field, has_keys) {
            (Some(field), _) => format!("field {field}"),
            (None, true) => "in the input".to_owned(),
            (None, false) => "created by the database".to_owned(),
        };
        let pair = |name: &str, value: String| vec![name.to_owned(), value];
        let mut rows = vec![
            pair("documents", self.documents.to_string()),
            pair("rejected", rejected.to_string()),
            pair("format", self.formats.join(", ")),
            pair("keys", keys),
            pair("repeated keys", repeated.to_string()),
        ];
        rows.extend(self.ended.map(|ended| pair("would end", ended.to_string())));
        output.rows(&[], rows)?;
        output.line("")?;
        let fields = self.fields.iter().map(|(name, field)| {
            let types = field.types.iter().map(|(name, count)| match field.types.len() {
                1 => (*name).to_owned(),
                _ => format!("{name} {count}"),
            });
            let types: Vec<String> = types.collect();
            vec![name.clone(), types.join(", "), field.documents.to_string()]
        });
        output.rows(&["field", "type", "documents"], fields.collect())?;
        if self.has_more_fields {
            output.line(&format!("… and more than {FIELDS_MAX} fields"))?;
        }
        output.line("")?;
        let is_terminal = output.is_terminal();
        let first = self.first.iter().map(|(key, document)| {
            let mut text = document.to_json();
            if is_terminal && let Some((end, _)) = text.char_indices().nth(DOCUMENT_CHARS_MAX) {
                text.truncate(end);
                text.push('…');
            }
            vec![key.clone().unwrap_or_default(), text]
        });
        output.rows(&["key", "document"], first.collect())
    }
}
