//! The document of a revision. A value that the collection cannot hold is replaced by its hash, so that no row stops the
//! follower.

use blockdb::hosting::text::hex;
use blockdb::proof::answer::Definition;
use blockdb::{Db, Document, Object, Result, Value};
use ring::digest::{SHA256, digest};

use super::{CHANGE_METADATA_FIELD, HASHED_COLUMNS_FIELD, MISSING_COLUMNS_FIELD};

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
        let (name, _) = columns.max_by_key(|(_, value)| value_bytes(value).len()).ok_or(error)?;
        let name = name.to_owned();
        replace_by_hash(&mut fields, &name);
    }
}

/// The bytes of a text or a binary value, or else the JSON.
fn value_bytes(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.clone().into_bytes(),
        Value::Binary(bytes) => bytes.clone(),
        other => serde_json::to_vec(other).expect("each value has a JSON text"),
    }
}

fn hash(value: &Value) -> Value {
    format!("sha256:{}", hex(digest(&SHA256, &value_bytes(value)).as_ref())).into()
}

fn replace_by_hash(fields: &mut Object, name: &str) {
    if let (Some(value), Some(Value::Object(change))) =
        (fields.remove(name), fields.get_mut(CHANGE_METADATA_FIELD))
    {
        add_hash(change, name, hash(&value));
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
    match (source.remove(name), hashes(source).and_then(|hashes| hashes.get(name))) {
        (Some(value), _) => drop(fields.insert(name, value)),
        (None, Some(hash)) => add_hash(change_metadata, name, hash.clone()),
        (None, None) => return false,
    }
    true
}

/// The columns of `row` that have another value in `stored`. A column that was added after a revision is null there.
pub(crate) fn differing_columns<'r>(
    row: &'r Object,
    stored: &Object,
) -> impl Iterator<Item = &'r str> {
    column_names(row).filter(move |name| {
        let [ours, theirs] = [row, stored].map(|it| it.get(name).unwrap_or(&Value::Null));
        match [row, stored].map(|it| hashes(it).and_then(|hashes| hashes.get(name)).cloned()) {
            [None, None] => ours != theirs,
            [a, b] => a.unwrap_or_else(|| hash(ours)) != b.unwrap_or_else(|| hash(theirs)),
        }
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

/// Replaces the values that a provable index of `collection` cannot hold or add, such as arrays and `NaN`. Returns whether there were any.
pub(crate) fn hash_unprovable_values<'d>(
    db: &Db,
    collection: &str,
    documents: impl Iterator<Item = &'d mut Document>,
) -> Result<bool> {
    let indexes = db.collection(collection).describe()?.indexes;
    let mut has_replaced = false;
    let mut definitions = Vec::new();
    for index in indexes.iter().filter(|it| it.provable) {
        let fields: Vec<&str> = index.fields.iter().map(|it| it.trim_start_matches('-')).collect();
        // A `Definition` has the fields by which a provable index is sorted, and the field that it sums up.
        definitions.push(Definition::new(&fields, index.sum.as_deref())?);
    }
    for document in documents {
        for definition in &definitions {
            if definition.check_record_fits(document.borrowed(), None).is_ok() {
                continue;
            }
            let mut fields = document.try_to_object()?;
            for (name, value) in
                fields.clone().iter().filter(|(name, _)| *name != CHANGE_METADATA_FIELD)
            {
                let single_field_document =
                    Document::from_value(&Object::from_iter([(name, value.clone())]))?;
                if definition.check_record_fits(single_field_document.borrowed(), None).is_err() {
                    replace_by_hash(&mut fields, name);
                    has_replaced = true;
                }
            }
            *document = Document::from_value(&fields)?;
        }
    }
    Ok(has_replaced)
}
