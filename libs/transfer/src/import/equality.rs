//! Compares the documents and rows of an input with stored documents. The defaults of the schema are part of a stored
//! document.

use std::cell::OnceCell;

use blockdb::hosting::collections::Schema;
use blockdb::{Collection, CollectionInfo, Document, Object, Result, Timestamp, Value};

use super::parse::Item;

/// Number and maximum size of the stored documents that serve as examples for new fields.
const EXAMPLES: u64 = 20;
const EXAMPLE_BYTES_MAX: usize = 1 << 20;

/// Compares documents of one collection.
pub struct Equality {
    collection: Collection,
    schema: Option<Schema>,
    /// The field that marks ended records.
    ended_field: Option<String>,
    /// Whether a row continues an ended record, because the input is the complete list of living ones.
    pub continues: bool,
    examples: OnceCell<Vec<Object>>,
}

impl Equality {
    /// `info` describes the collection, unless it was just created.
    pub fn new(collection: Collection, info: Option<&CollectionInfo>) -> Result<Self> {
        let source = info.and_then(|info| info.schema.as_ref()).map(|schema| &schema.source);
        let schema = source.map(|source| {
            Schema::compile_stored(&Document::from_json(&source.to_string())?.try_to_object()?)
        });
        Ok(Equality {
            collection,
            schema: schema.transpose()?,
            ended_field: info.and_then(|info| info.settings.ended_field.clone()),
            continues: false,
            examples: OnceCell::new(),
        })
    }

    /// The document that `item` makes of `stored`. Returns `None` if it changes nothing.
    pub fn change(&self, stored: &Document, item: &Item) -> Result<Option<Document>> {
        let has_fault = item.row.as_ref().is_some_and(|row| row.fault.is_some());
        if *stored == item.document && !has_fault {
            return Ok(None);
        }
        let document = match &item.row {
            Some(row) => {
                let document = row.apply(stored, self.examples()?)?;
                match self.kept_mark(stored, item).filter(|_| self.continues) {
                    Some(field) => {
                        let mut object = document.try_to_object()?;
                        object.remove(field);
                        Document::from_value(&object)?
                    }
                    None => document,
                }
            }
            // Extended JSON has no microseconds.
            None if !item.is_numbered && in_milliseconds(stored)? == item.document => {
                return Ok(None);
            }
            None => item.document.clone(),
        };
        Ok((!self.is_stored_as(stored, &document)).then_some(document))
    }

    /// Whether `item` changes nothing in `stored`. An invalid item is different.
    pub fn is_equal(&self, stored: &Document, item: &Item) -> bool {
        matches!(self.change(stored, item), Ok(None))
    }

    /// The document of an item whose key is new.
    pub fn first(&self, item: &Item) -> Result<Document> {
        match &item.row {
            Some(row) if row.is_export() => {
                row.apply(&Document::from_value(&Object::new())?, self.examples()?)
            }
            Some(row) => match &row.fault {
                Some(fault) => Err(fault.again()),
                None => Ok(item.document.clone()),
            },
            None => Ok(item.document.clone()),
        }
    }

    /// The field that marks `stored` as ended, if `item` is a row of another program's table without a column for it.
    pub fn kept_mark(&self, stored: &Document, item: &Item) -> Option<&str> {
        let (field, row) = self.ended_field.as_deref().zip(item.row.as_ref())?;
        let is_ended = matches!(stored.get(field), Ok(Some(value)) if !value.is_null());
        (is_ended && !row.is_export() && !row.has_column(field)).then_some(field)
    }

    /// Whether `document` is stored as `stored`. An invalid document is different, so that the engine rejects it.
    fn is_stored_as(&self, stored: &Document, document: &Document) -> bool {
        let completed = |schema: &Schema| schema.check(document.clone()).ok();
        stored == document || self.schema.as_ref().and_then(completed).as_ref() == Some(stored)
    }

    fn examples(&self) -> Result<&[Object]> {
        if let Some(examples) = self.examples.get() {
            return Ok(examples);
        }
        let mut examples = Vec::new();
        for record in self.collection.scan(..).limit(EXAMPLES).iter()? {
            let document = record?.document;
            if document.len_bytes() <= EXAMPLE_BYTES_MAX {
                examples.push(document.try_to_object()?);
            }
        }
        Ok(self.examples.get_or_init(|| examples).as_slice())
    }
}

/// The document with all timestamps cut to milliseconds.
fn in_milliseconds(document: &Document) -> Result<Document> {
    fn cut(value: &mut Value) {
        match value {
            Value::Timestamp(time) => {
                *time = Timestamp::from_micros(time.micros() - time.micros().rem_euclid(1000));
            }
            Value::Array(items) => items.iter_mut().for_each(cut),
            Value::Object(object) => object.iter_mut().for_each(|(_, value)| cut(value)),
            _ => {}
        }
    }
    let mut object = document.try_to_object()?;
    object.iter_mut().for_each(|(_, value)| cut(value));
    Document::from_value(&object)
}
