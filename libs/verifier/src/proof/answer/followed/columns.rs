//! Which columns differ between two revisions of a row, and who has changed them. A revision can lack a value, so
//! both questions can have the answer "unknown". All readers get their answers from this module.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::{
    AFTER_GAP_FIELD, CHANGE_METADATA_FIELD, HASHED_COLUMNS_FIELD, MIGRATED_COLUMNS_FIELD,
    MISSING_COLUMNS_FIELD, UNINDEXED_VALUES_FIELD,
};
use crate::document::{Object, Value};

/// A column that differs between a revision and the one before it.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnChange<'a> {
    /// The name of the column.
    pub name: &'a str,
    /// Its earlier value, if the row had it. It is the hash of a value that was too large.
    pub before: Option<&'a Value>,
    /// Its later value, if the row has it. It is the hash of a value that was too large.
    pub after: Option<&'a Value>,
    /// See [`is_migrated`]. [`column_author`] says who has changed the column.
    pub is_migrated: bool,
}

/// How a column of one revision relates to that of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnComparison {
    /// Both have the same value, or both lack the column.
    Same,
    /// The values differ, or only one of the revisions has the column.
    Changed,
    /// The follower did not know one of the values.
    Unknown,
}

/// Who has changed a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnAuthor {
    /// The transaction of the later revision. [`revision_author`] has its user.
    Transaction,
    /// A migration of the table.
    Migration,
    /// That transaction, a migration, or a change that the history lacks.
    Unknown,
}

/// What a revision has for one column.
#[derive(Clone, Copy)]
enum StoredColumn<'a> {
    Absent,
    Unknown,
    Value(&'a Value),
    Hash(&'a Value),
}

impl<'a> StoredColumn<'a> {
    /// A deleted row has no columns, not even its key.
    fn read(row: &'a Object, name: &str) -> Self {
        let entry_of = |field| change_metadata_field(row, field)?.as_object()?.get(name);
        if is_soft_deleted(row) {
            StoredColumn::Absent
        } else if let Some(value) = entry_of(UNINDEXED_VALUES_FIELD) {
            StoredColumn::Value(value)
        } else if let Some(hash) = entry_of(HASHED_COLUMNS_FIELD) {
            StoredColumn::Hash(hash)
        } else if is_listed(row, MISSING_COLUMNS_FIELD, name) {
            StoredColumn::Unknown
        } else {
            row.get(name).map_or(StoredColumn::Absent, StoredColumn::Value)
        }
    }

    fn value_or_hash(self) -> Option<&'a Value> {
        match self {
            StoredColumn::Value(value) | StoredColumn::Hash(value) => Some(value),
            StoredColumn::Absent | StoredColumn::Unknown => None,
        }
    }
}

fn change_metadata_field<'r>(row: &'r Object, name: &str) -> Option<&'r Value> {
    row.get(CHANGE_METADATA_FIELD)?.as_object()?.get(name)
}

/// The columns that the field `list_field` of a revision's change names.
fn listed_columns<'r>(row: &'r Object, list_field: &str) -> Vec<&'r str> {
    match change_metadata_field(row, list_field) {
        Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
        Some(Value::Object(names)) => names.iter().map(|(name, _)| name).collect(),
        _ => Vec::new(),
    }
}

fn is_listed(row: &Object, list_field: &str, column: &str) -> bool {
    listed_columns(row, list_field).contains(&column)
}

fn is_soft_deleted(row: &Object) -> bool {
    change_metadata_field(row, "ended").is_some()
}

/// The columns of either revision, also those without a value.
fn column_names<'a>(before: &'a Object, after: &'a Object) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for row in [before, after] {
        names.extend(row.iter().map(|(name, _)| name));
        names.extend(listed_columns(row, HASHED_COLUMNS_FIELD));
        names.extend(listed_columns(row, MISSING_COLUMNS_FIELD));
    }
    names.remove(CHANGE_METADATA_FIELD);
    names
}

/// The fields of the application's message that a provable index could not hold.
fn unindexed_message_fields(row: &Object) -> Option<&Object> {
    let unindexed = change_metadata_field(row, UNINDEXED_VALUES_FIELD)?.as_object()?;
    unindexed.get(CHANGE_METADATA_FIELD)?.as_object()
}

/// The text that replaces a value in [`HASHED_COLUMNS_FIELD`]. It is the SHA-256 hash of a text or a binary value, or
/// else of the value's JSON.
pub fn column_hash(value: &Value) -> Value {
    let hash = match value {
        Value::String(text) => Sha256::digest(text.as_bytes()),
        Value::Binary(bytes) => Sha256::digest(bytes),
        other => Sha256::digest(serde_json::to_vec(other).expect("each value has a JSON text")),
    };
    format!("sha256:{}", crate::text::hex(&hash)).into()
}

/// The revision with each value of [`UNINDEXED_VALUES_FIELD`] in its usual field. A value that was too large is
/// represented by its hash.
pub fn with_all_columns(mut row: Object) -> Object {
    let moved_columns: Object = listed_columns(&row, HASHED_COLUMNS_FIELD)
        .into_iter()
        .filter(|name| *name != CHANGE_METADATA_FIELD)
        .filter_map(|name| Some((name, StoredColumn::read(&row, name).value_or_hash()?.clone())))
        .collect();
    if let Some(fields) = unindexed_message_fields(&row).cloned()
        && let Some(Value::Object(change)) = row.get_mut(CHANGE_METADATA_FIELD)
    {
        change.extend(fields);
    }
    row.extend(moved_columns);
    row
}

/// The user whom the application has named for a revision.
pub fn revision_author(row: &Object) -> Option<String> {
    let user =
        change_metadata_field(row, "user").or_else(|| unindexed_message_fields(row)?.get("user"));
    user.map(|user| match user {
        Value::String(name) => name.clone(),
        other => serde_json::to_string(other).expect("each value has a JSON text"),
    })
}

/// Compares one column of two revisions.
pub fn compare_column(before: &Object, after: &Object, column: &str) -> ColumnComparison {
    use StoredColumn::{Absent, Hash, Unknown, Value};
    let is_same = match (StoredColumn::read(before, column), StoredColumn::read(after, column)) {
        (Unknown, _) | (_, Unknown) => return ColumnComparison::Unknown,
        (Absent, Absent) => true,
        (Absent, _) | (_, Absent) => false,
        (Value(a), Value(b)) | (Hash(a), Hash(b)) => a == b,
        (Value(value), Hash(hash)) | (Hash(hash), Value(value)) => column_hash(value) == *hash,
    };
    if is_same { ColumnComparison::Same } else { ColumnComparison::Changed }
}

/// Whether a migration has added or dropped `column`. An update can do neither.
fn is_added_or_dropped(before: &Object, after: &Object, column: &str) -> bool {
    let exists = |row: &Object| !row.is_empty() && !is_soft_deleted(row);
    exists(before)
        && exists(after)
        && matches!(
            (StoredColumn::read(before, column), StoredColumn::read(after, column)),
            (StoredColumn::Value(_) | StoredColumn::Hash(_), StoredColumn::Absent)
                | (StoredColumn::Absent, StoredColumn::Value(Value::Null))
        )
}

/// Whether a migration can have made `column` differ between two neighbouring revisions.
pub fn is_migrated(before: &Object, after: &Object, column: &str) -> bool {
    is_listed(after, MIGRATED_COLUMNS_FIELD, column) || is_added_or_dropped(before, after, column)
}

/// Who has changed `column` between two neighbouring revisions. `before` is empty if there is no earlier revision, or
/// if it is erased.
pub fn column_author(before: &Object, after: &Object, column: &str) -> ColumnAuthor {
    let is_update = change_metadata_field(after, "op").and_then(Value::as_str) == Some("update");
    // An update has the whole row. Only the row that it has replaced shows which columns it has changed.
    let lacks_replaced_row = change_metadata_field(after, AFTER_GAP_FIELD).is_some()
        || (before.is_empty() || is_soft_deleted(before))
            && change_metadata_field(after, "old_key").is_none();
    // PostgreSQL sends only the combined result of a migration and the next update.
    let is_combined_with_migration = is_update
        && is_listed(after, MIGRATED_COLUMNS_FIELD, column)
        && !matches!(StoredColumn::read(after, column), StoredColumn::Absent);
    if compare_column(before, after, column) == ColumnComparison::Unknown
        || is_combined_with_migration
    {
        ColumnAuthor::Unknown
    } else if is_migrated(before, after, column) {
        ColumnAuthor::Migration
    } else if is_update && lacks_replaced_row {
        ColumnAuthor::Unknown
    } else {
        ColumnAuthor::Transaction
    }
}

/// The columns that are known to differ between two neighbouring revisions, sorted by name. A deleted row has none,
/// not even its key.
pub fn changed_columns<'a>(before: &'a Object, after: &'a Object) -> Vec<ColumnChange<'a>> {
    let change = |name: &'a str| ColumnChange {
        name,
        before: StoredColumn::read(before, name).value_or_hash(),
        after: StoredColumn::read(after, name).value_or_hash(),
        is_migrated: is_migrated(before, after, name),
    };
    columns_with(ColumnComparison::Changed, before, after).into_iter().map(change).collect()
}

/// The columns for which it is unknown whether they differ between two revisions, sorted by name.
pub fn unknown_columns<'a>(before: &'a Object, after: &'a Object) -> Vec<&'a str> {
    columns_with(ColumnComparison::Unknown, before, after)
}

fn columns_with<'a>(
    comparison: ColumnComparison,
    before: &'a Object,
    after: &'a Object,
) -> Vec<&'a str> {
    let names = column_names(before, after).into_iter();
    names.filter(|name| compare_column(before, after, name) == comparison).collect()
}
