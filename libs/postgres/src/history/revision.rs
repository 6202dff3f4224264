//! The document of a revision. A value that the collection cannot hold is replaced by its hash, so that no row stops the
//! follower.

use blockdb::hosting::text::hex;
use blockdb::proof::answer::Amount;
use blockdb::{Db, Document, Object, Result, Value};
use ring::digest::{SHA256, digest};

use super::{CHANGE, HASHED, MISSING};

pub(crate) struct Revision {
    /// An index into the journal's tables.
    pub table: usize,
    pub key: String,
    pub document: Document,
    /// The revision that the key must have.
    pub expect: Option<u64>,
}

/// Encodes a row. The largest values become hashes until it fits.
pub(crate) fn document(mut fields: Object, change: Object) -> Result<Document> {
    fields.insert(CHANGE, change);
    loop {
        let error = match Document::from_value(&fields) {
            Err(error) => error,
            encoded => return encoded,
        };
        let columns = fields.iter().filter(|(name, _)| *name != CHANGE);
        let (name, _) = columns.max_by_key(|(_, value)| bytes(value).len()).ok_or(error)?;
        let name = name.to_owned();
        replace_by_hash(&mut fields, &name);
    }
}

/// The bytes of a text or a binary value, or else the JSON.
fn bytes(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.clone().into_bytes(),
        Value::Binary(bytes) => bytes.clone(),
        other => serde_json::to_vec(other).expect("each value has a JSON text"),
    }
}

fn hash(value: &Value) -> Value {
    format!("sha256:{}", hex(digest(&SHA256, &bytes(value)).as_ref())).into()
}

fn replace_by_hash(fields: &mut Object, name: &str) {
    if let (Some(value), Some(Value::Object(change))) =
        (fields.remove(name), fields.get_mut(CHANGE))
    {
        add_hash(change, name, hash(&value));
    }
}

pub(crate) fn add_hash(change: &mut Object, name: &str, hash: Value) {
    let mut hashes = change.get(HASHED).and_then(Value::as_object).cloned().unwrap_or_default();
    hashes.insert(name, hash);
    change.insert(HASHED, hashes);
}

fn of_change<'r>(row: &'r Object, name: &str) -> Option<&'r Value> {
    row.get(CHANGE)?.as_object()?.get(name)
}

fn hashes(row: &Object) -> Option<&Object> {
    of_change(row, HASHED)?.as_object()
}

/// The columns whose values a stored row lacks, because they were not sent.
pub(crate) fn missing(row: &Object) -> Vec<&str> {
    let names = of_change(row, MISSING).and_then(Value::as_array).unwrap_or_default();
    names.iter().filter_map(Value::as_str).collect()
}

/// The columns of a row, with a value or a hash.
pub(crate) fn columns(row: &Object) -> impl Iterator<Item = &str> {
    let all = row.iter().chain(hashes(row).into_iter().flat_map(Object::iter));
    all.map(|(name, _)| name).filter(|name| *name != CHANGE)
}

/// Moves the value or the hash of a column from `source` into a new revision. Returns false if `source` has neither.
pub(crate) fn carry(
    source: &mut Object,
    name: &str,
    fields: &mut Object,
    change: &mut Object,
) -> bool {
    match (source.remove(name), hashes(source).and_then(|hashes| hashes.get(name))) {
        (Some(value), _) => drop(fields.insert(name, value)),
        (None, Some(hash)) => add_hash(change, name, hash.clone()),
        (None, None) => return false,
    }
    true
}

/// The columns of `row` that have another value in `stored`. A column that was added after a revision is null there.
pub(crate) fn differing<'r>(row: &'r Object, stored: &Object) -> impl Iterator<Item = &'r str> {
    columns(row).filter(move |name| {
        let [ours, theirs] = [row, stored].map(|it| it.get(name).unwrap_or(&Value::Null));
        match [row, stored].map(|it| hashes(it).and_then(|hashes| hashes.get(name)).cloned()) {
            [None, None] => ours != theirs,
            [a, b] => a.unwrap_or_else(|| hash(ours)) != b.unwrap_or_else(|| hash(theirs)),
        }
    })
}

/// The fields of `stored` that have the names of the key's columns.
pub(crate) fn key_fields(stored: &Object, key: &[String]) -> Object {
    let fields = stored.iter().filter(|(name, _)| key.iter().any(|column| column == name));
    fields.map(|(name, value)| (name.to_owned(), value.clone())).collect()
}

/// Replaces the values that a provable sum of `collection` cannot add, such as `NaN`. Returns whether there were any.
pub(crate) fn hash_unsummable<'d>(
    db: &Db,
    collection: &str,
    documents: impl Iterator<Item = &'d mut Document>,
) -> Result<bool> {
    let info = db.collection(collection).describe()?;
    let sums: Vec<String> = info.maps.into_iter().filter_map(|map| map.sum).collect();
    let mut has_replaced = false;
    for document in documents {
        for path in &sums {
            if document.get(path)?.is_some_and(|value| Amount::of(&value).is_none()) {
                let mut fields = document.try_to_object()?;
                let outer = path.split('.').next().filter(|_| !fields.contains(path));
                replace_by_hash(&mut fields, outer.unwrap_or(path));
                (*document, has_replaced) = (Document::from_value(&fields)?, true);
            }
        }
    }
    Ok(has_replaced)
}
