//! The document of a revision. A value that the collection cannot hold is replaced by its hash, so that no row stops the
//! follower.

use blockdb::proof::answer::followed::{ColumnComparison, column_hash, compare_column};
use blockdb::{Document, Object, Result, Value};

use super::{
    CHANGE_METADATA_FIELD, HASHED_COLUMNS_FIELD, MISSING_COLUMNS_FIELD, UNINDEXED_VALUES_FIELD,
};

pub(crate) struct PendingRevision {
    /// An index into the list of tables in the follower's state (`SourceState::tables`).
    pub table_index: usize,
    pub key: String,
    pub document: Document,
    /// The revision that the key must have.
    pub expected_revision: Option<u64>,
    /// It respects the erasures up to this size of the collection. A later erasure of its key makes the commit fail.
    pub erasure_fence_size: u64,
}

/// Encodes a row. The largest values become hashes until it fits.
pub(crate) fn encode_revision(mut fields: Object, change_metadata: Object) -> Result<Document> {
    fields.insert(CHANGE_METADATA_FIELD, change_metadata);
    loop {
        let error = match Document::from_value(&fields) {
            Err(error) => error,
            encoded => return encoded,
        };
        let columns = fields.iter().filter(|(name, _)| *name != CHANGE_METADATA_FIELD);
        let (name, _) = columns.max_by_key(|(_, value)| value_size(value)).ok_or(error)?;
        let name = name.to_owned();
        replace_by_hash(&mut fields, &name);
    }
}

/// The bytes of a text or a binary value, or else of the JSON.
fn value_size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Binary(bytes) => bytes.len(),
        other => serde_json::to_vec(other).expect("each value has a JSON text").len(),
    }
}

fn replace_by_hash(fields: &mut Object, name: &str) {
    if let (Some(value), Some(Value::Object(change))) =
        (fields.remove(name), fields.get_mut(CHANGE_METADATA_FIELD))
    {
        add_hash(change, name, column_hash(&value));
    }
}

pub(crate) fn add_hash(change_metadata: &mut Object, name: &str, hash: Value) {
    let mut hashes = change_metadata
        .get(HASHED_COLUMNS_FIELD)
        .and_then(Value::as_object)
        .cloned()
        .unwrap_or_default();
    hashes.insert(name, hash);
    change_metadata.insert(HASHED_COLUMNS_FIELD, hashes);
}

fn change_field<'r>(row: &'r Object, name: &str) -> Option<&'r Value> {
    row.get(CHANGE_METADATA_FIELD)?.as_object()?.get(name)
}

fn hashes(row: &Object) -> Option<&Object> {
    change_field(row, HASHED_COLUMNS_FIELD)?.as_object()
}

/// The columns whose values a stored row lacks, because they were not sent.
pub(crate) fn unsent_columns(row: &Object) -> Vec<&str> {
    let names =
        change_field(row, MISSING_COLUMNS_FIELD).and_then(Value::as_array).unwrap_or_default();
    names.iter().filter_map(Value::as_str).collect()
}

/// The columns of a row, with a value or a hash.
pub(crate) fn column_names(row: &Object) -> impl Iterator<Item = &str> {
    let all = row.iter().chain(hashes(row).into_iter().flat_map(Object::iter));
    all.map(|(name, _)| name).filter(|name| *name != CHANGE_METADATA_FIELD)
}

/// Moves the value or the hash of a column from `source` into a new revision. Returns false if `source` has neither.
pub(crate) fn move_column(
    source: &mut Object,
    name: &str,
    fields: &mut Object,
    change_metadata: &mut Object,
) -> bool {
    let unindexed_value =
        || change_field(source, UNINDEXED_VALUES_FIELD)?.as_object()?.get(name).cloned();
    match (
        unindexed_value().or_else(|| source.remove(name)),
        hashes(source).and_then(|hashes| hashes.get(name)),
    ) {
        (Some(value), _) => drop(fields.insert(name, value)),
        (None, Some(hash)) => add_hash(change_metadata, name, hash.clone()),
        (None, None) => return false,
    }
    true
}

/// The columns of `row` that are known to have another value in `stored`. A column that was added after a revision is
/// null there.
pub(crate) fn differing_columns<'r>(
    row: &'r Object,
    stored: &Object,
) -> impl Iterator<Item = &'r str> {
    column_names(row).filter(move |name| {
        let is_added_as_null =
            row.get(name).is_some_and(Value::is_null) && column_names(stored).all(|it| it != *name);
        compare_column(stored, row, name) == ColumnComparison::Changed && !is_added_as_null
    })
}

/// The fields of `stored` that have the names of the key's columns.
pub(crate) fn key_fields(stored: &Object, key_columns: &[String]) -> Object {
    let fields = stored.iter().filter(|(name, _)| key_columns.iter().any(|column| column == name));
    fields.map(|(name, value)| (name.to_owned(), value.clone())).collect()
}

/// The revision with another value in a field of its `_change`.
pub(crate) fn with_change_field(
    mut row: Object,
    name: &str,
    value: impl Into<Value>,
) -> Result<Document> {
    let Some(Value::Object(mut change)) = row.remove(CHANGE_METADATA_FIELD) else {
        unreachable!("each revision describes its change")
    };
    change.insert(name, value);
    encode_revision(row, change)
}
