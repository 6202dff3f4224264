//! The defaults that a schema has gained while the collection had records. A write stores its defaults, but older records
//! cannot change. So they get the first default of a field whenever they are read as the current state.

use super::descriptor::malformed_field_error;
use crate::document::{Document, DocumentRef, Object, Value};
use crate::error::Result;
use crate::query::{FieldPath, IndexFields};
use crate::schema::PathStep;

/// The name of the list in a descriptor.
const LIST_NAME: &str = "added_defaults";

/// The value of a field in the records that are older than its default, and lack it.
#[derive(Clone, Debug, PartialEq)]
pub struct AddedDefault {
    /// The position in the log of the schema that has added it.
    pub since_seq: u64,
    /// The field.
    pub path: Vec<PathStep>,
    /// The default in that schema.
    pub value: Value,
}

impl AddedDefault {
    /// The field as queries name it.
    pub fn field(&self) -> FieldPath {
        let names = self.path.iter().filter_map(|step| match step {
            PathStep::Field(name) => Some(name),
            PathStep::Items => None,
        });
        FieldPath::from_names(names)
    }

    /// Whether it can change the values at `path`.
    pub fn affects(&self, path: &FieldPath) -> bool {
        let own_path = self.field();
        own_path.is_same_or_nested_in(path) || path.is_same_or_nested_in(&own_path)
    }

    /// Whether it can change the keys of an index.
    pub fn affects_index(&self, index: &IndexFields) -> bool {
        let mut paths = index.fields().iter().filter_map(|field| field.target.field());
        index.depends_on(self.top_level_name().as_bytes())
            && (index.word_fields().is_some() || paths.any(|path| self.affects(path)))
    }

    /// The top-level field that it changes.
    pub fn top_level_name(&self) -> &str {
        if let Some(PathStep::Field(name)) = self.path.first() { name } else { "" }
    }

    /// Adds the value wherever the field is missing and its parent exists. Returns whether it has added any.
    pub fn fill(&self, document: &mut Object) -> bool {
        self.fill_object(document, &self.path)
    }

    fn fill_object(&self, object: &mut Object, path: &[PathStep]) -> bool {
        match path {
            [PathStep::Field(name)] if !object.contains(name) => {
                object.insert(name.as_str(), self.value.clone());
                true
            }
            [PathStep::Field(name), rest @ ..] => {
                object.get_mut(name).is_some_and(|value| self.fill_value(value, rest))
            }
            _ => false,
        }
    }

    fn fill_value(&self, value: &mut Value, path: &[PathStep]) -> bool {
        match (value, path) {
            (Value::Object(object), _) => self.fill_object(object, path),
            (Value::Array(items), [PathStep::Items, rest @ ..]) => {
                items.iter_mut().filter_map(|it| self.fill_value(it, rest).then_some(())).count()
                    > 0
            }
            _ => false,
        }
    }

    /// In the path, null means the items of an array.
    fn to_value(&self) -> Value {
        let to_value = |step: &PathStep| match step {
            PathStep::Field(name) => name.as_str().into(),
            PathStep::Items => Value::Null,
        };
        Value::Object(Object::from_iter([
            ("since_seq", Value::Int(self.since_seq as i64)),
            ("path", Value::Array(self.path.iter().map(to_value).collect())),
            ("value", self.value.clone()),
        ]))
    }

    fn from_value(value: &Value) -> Option<Self> {
        let object = value.as_object()?;
        let to_step =
            |step: &Value| step.as_str().map_or(PathStep::Items, |it| PathStep::Field(it.into()));
        Some(AddedDefault {
            since_seq: object.get("since_seq")?.as_i64()?.try_into().ok()?,
            path: object.get("path")?.as_array()?.iter().map(to_step).collect(),
            value: object.get("value")?.clone(),
        })
    }
}

/// The document of the record at `seq` with the defaults that are newer than it. `None` if it lacks none.
#[inline]
pub fn filled_document(
    defaults: &[AddedDefault],
    seq: u64,
    document: DocumentRef<'_>,
) -> Result<Option<Document>> {
    match defaults.last() {
        Some(newest) if seq < newest.since_seq => fill_document(defaults, seq, document),
        _ => Ok(None),
    }
}

#[inline(never)]
fn fill_document(
    defaults: &[AddedDefault],
    seq: u64,
    document: DocumentRef<'_>,
) -> Result<Option<Document>> {
    let mut object = document.to_document().try_to_object()?;
    fill_object(defaults, seq, &mut object).then(|| Document::from_value(&object)).transpose()
}

/// [`filled_document`] for a decoded document. Returns whether it has changed.
pub fn fill_object(defaults: &[AddedDefault], seq: u64, document: &mut Object) -> bool {
    let newer = defaults.iter().filter(|default| seq < default.since_seq);
    newer.filter(|default| default.fill(document)).count() > 0
}

/// The JSON Schema that has these defaults and no rules. `None` if there are none.
pub fn to_schema(defaults: &[AddedDefault]) -> Option<serde_json::Value> {
    let mut schema = None;
    for default in defaults {
        let mut node = schema.get_or_insert(serde_json::Value::Null);
        for step in &default.path {
            node = match step {
                PathStep::Field(name) => &mut node["properties"][name],
                PathStep::Items => &mut node["items"],
            };
        }
        node["default"] = serde_json::json!(default.value);
    }
    schema
}

/// Adds a list to the object of a schema or an index, unless it is empty.
pub(super) fn insert_list(object: &mut Object, defaults: &[AddedDefault]) {
    if !defaults.is_empty() {
        object
            .insert(LIST_NAME, Value::Array(defaults.iter().map(AddedDefault::to_value).collect()));
    }
}

/// Reads what [`insert_list`] has written.
pub(super) fn parse_list(object: &Object) -> Result<Vec<AddedDefault>> {
    let Some(list) = object.get(LIST_NAME) else { return Ok(Vec::new()) };
    let defaults = list.as_array().and_then(|it| it.iter().map(AddedDefault::from_value).collect());
    defaults.ok_or_else(|| malformed_field_error(LIST_NAME))
}
