//! Compares the documents and rows of an input with stored documents. The defaults of the schema are part of a stored
//! document.

use std::cell::OnceCell;

use blockdb::unstable::collections::Schema;
use blockdb::{Collection, CollectionInfo, Document, Object, Result, Timestamp, Value};

use super::parse::ImportItem;

/// Number and maximum size of the stored documents that serve as examples for new fields.
const EXAMPLE_DOCUMENTS_MAX: u64 = 20;
const EXAMPLE_BYTES_MAX: usize = 1 << 20;

/// Compares documents of one collection.
pub struct DocumentComparer {
    collection: Collection,
    schema: Option<Schema>,
    /// The defaults that older records are read with.
    first_defaults: Option<Schema>,
    /// The field that marks soft-deleted records.
    soft_delete_field: Option<String>,
    /// Whether a row revives a soft-deleted record, because the input is the complete list of live records.
    pub revives_soft_deleted: bool,
    examples: OnceCell<Vec<Object>>,
}

impl DocumentComparer {
    /// `info` describes the collection, unless it was just created.
    pub fn new(collection: Collection, info: Option<&CollectionInfo>) -> Result<Self> {
        let schema = info.and_then(|info| info.schema.as_ref());
        let compile = |source: &serde_json::Value| {
            Schema::compile_stored(&Document::from_json(&source.to_string())?.try_to_object()?)
        };
        Ok(DocumentComparer {
            collection,
            schema: schema.map(|it| compile(&it.source)).transpose()?,
            first_defaults: schema
                .and_then(|it| it.first_defaults.as_ref())
                .map(compile)
                .transpose()?,
            soft_delete_field: info.and_then(|info| info.settings.ended_field.clone()),
            revives_soft_deleted: false,
            examples: OnceCell::new(),
        })
    }

    /// The document that `item` makes of `stored`. Returns `None` if it changes nothing.
    pub fn changed_document(
        &self,
        stored: &Document,
        item: &ImportItem,
    ) -> Result<Option<Document>> {
        let has_conversion_error =
            item.row.as_ref().is_some_and(|row| row.conversion_error.is_some());
        if *stored == item.document && !has_conversion_error {
            return Ok(None);
        }
        let document = match &item.row {
            Some(row) => {
                let document = row.apply_to_document(stored, self.examples()?)?;
                match self
                    .retained_soft_delete_field(stored, item)
                    .filter(|_| self.revives_soft_deleted)
                {
                    Some(field) => {
                        let mut object = document.try_to_object()?;
                        object.remove(field);
                        Document::from_value(&object)?
                    }
                    None => document,
                }
            }
            // Extended JSON has no microseconds.
            None if !item.has_revision_number
                && truncate_timestamps_to_ms(stored)? == item.document =>
            {
                return Ok(None);
            }
            None => item.document.clone(),
        };
        Ok((!self.is_stored_as(stored, &document)).then_some(document))
    }

    /// Whether `item` changes nothing in `stored`. An invalid item is different.
    pub fn is_equal(&self, stored: &Document, item: &ImportItem) -> bool {
        matches!(self.changed_document(stored, item), Ok(None))
    }

    /// The document of an item whose key is new.
    pub fn first_revision(&self, item: &ImportItem) -> Result<Document> {
        match &item.row {
            // A row is of an export if its table has the column `$key`.
            Some(row) if row.is_export() => {
                row.apply_to_document(&Document::from_value(&Object::new())?, self.examples()?)
            }
            Some(row) => match &row.conversion_error {
                Some(conversion_error) => Err(conversion_error.duplicate()),
                None => Ok(item.document.clone()),
            },
            None => Ok(item.document.clone()),
        }
    }

    /// The field that marks `stored` as soft-deleted, if `item` is a row of another program's table without a
    /// column for it.
    pub fn retained_soft_delete_field(&self, stored: &Document, item: &ImportItem) -> Option<&str> {
        let (field, row) = self.soft_delete_field.as_deref().zip(item.row.as_ref())?;
        let is_soft_deleted = matches!(stored.get(field), Ok(Some(value)) if !matches!(value, Value::Null | Value::Bool(false)));
        (is_soft_deleted && !row.is_export() && !row.has_column(field)).then_some(field)
    }

    /// Whether `document` is stored as `stored`. An invalid document is different, so that the engine rejects it.
    fn is_stored_as(&self, stored: &Document, document: &Document) -> bool {
        let fill = |schema: &Option<Schema>, document: &Document| {
            schema.as_ref()?.validate_and_fill_defaults(document.clone()).ok()
        };
        let is_stored = |document: &Document| {
            stored == document || fill(&self.schema, document).as_ref() == Some(stored)
        };
        is_stored(document) || fill(&self.first_defaults, document).is_some_and(|it| is_stored(&it))
    }

    fn examples(&self) -> Result<&[Object]> {
        if let Some(examples) = self.examples.get() {
            return Ok(examples);
        }
        let mut examples = Vec::new();
        for record in self.collection.scan(..).limit(EXAMPLE_DOCUMENTS_MAX).iter()? {
            let document = record?.document;
            if document.len_bytes() <= EXAMPLE_BYTES_MAX {
                examples.push(document.try_to_object()?);
            }
        }
        Ok(self.examples.get_or_init(|| examples).as_slice())
    }
}

/// The document with all timestamps cut to milliseconds.
fn truncate_timestamps_to_ms(document: &Document) -> Result<Document> {
    fn truncate(value: &mut Value) {
        match value {
            Value::Timestamp(time) => {
                *time = Timestamp::from_micros(time.micros() - time.micros().rem_euclid(1000));
            }
            Value::Array(items) => items.iter_mut().for_each(truncate),
            Value::Object(object) => object.iter_mut().for_each(|(_, value)| truncate(value)),
            _ => {}
        }
    }
    let mut object = document.try_to_object()?;
    object.iter_mut().for_each(|(_, value)| truncate(value));
    Document::from_value(&object)
}
