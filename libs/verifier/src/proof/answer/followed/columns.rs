//! Who has changed which column between two revisions of a row: the application's user, or a migration.

use std::collections::BTreeSet;

use super::{CHANGE_METADATA_FIELD, MIGRATED_COLUMNS_FIELD};
use crate::document::{Object, Value};

/// A column that differs between a revision and the one before it.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnChange<'a> {
    /// The name of the column.
    pub name: &'a str,
    /// Its earlier value, if the row had it.
    pub before: Option<&'a Value>,
    /// Its later value, if the row has it.
    pub after: Option<&'a Value>,
    /// See [`is_migrated`].
    pub is_migrated: bool,
}

fn change_metadata_field<'r>(row: &'r Object, name: &str) -> Option<&'r Value> {
    row.get(CHANGE_METADATA_FIELD)?.as_object()?.get(name)
}

/// Whether the field `list_field` of a revision's change names `column`.
fn is_listed(row: &Object, list_field: &str, column: &str) -> bool {
    match change_metadata_field(row, list_field) {
        Some(Value::Array(names)) => names.iter().any(|it| it.as_str() == Some(column)),
        Some(Value::Object(names)) => names.contains(column),
        _ => false,
    }
}

fn is_soft_deleted(row: &Object) -> bool {
    change_metadata_field(row, "ended").is_some()
}

/// The user whom the application has named for a revision.
pub fn revision_author(row: &Object) -> Option<String> {
    change_metadata_field(row, "user").map(|user| match user {
        Value::String(name) => name.clone(),
        other => serde_json::to_string(other).expect("each value has a JSON text"),
    })
}

/// Whether a migration has made `column` differ between two neighbouring revisions. An update cannot add or remove a
/// column, so the follower only has to list those that a migration has filled or converted.
pub fn is_migrated(before: &Object, after: &Object, column: &str) -> bool {
    // A row says nothing about a column whose value is missing or is stored only as a hash.
    let shows_column_presence = |row: &Object| {
        !row.is_empty()
            && !is_soft_deleted(row)
            && !is_listed(row, "missing", column)
            && !is_listed(row, "hashed", column)
    };
    let is_added_or_dropped = matches!(
        (before.get(column), after.get(column)),
        (Some(_), None) | (None, Some(Value::Null))
    );
    is_listed(after, MIGRATED_COLUMNS_FIELD, column)
        || is_added_or_dropped && shows_column_presence(before) && shows_column_presence(after)
}

/// The columns that differ between two neighbouring revisions, sorted by name. A deleted row has none, not even its
/// key.
pub fn changed_columns<'a>(before: &'a Object, after: &'a Object) -> Vec<ColumnChange<'a>> {
    let names: BTreeSet<&str> = before.iter().chain(after.iter()).map(|(name, _)| name).collect();
    let change = |name: &'a str| ColumnChange {
        name,
        before: before.get(name).filter(|_| !is_soft_deleted(before)),
        after: after.get(name).filter(|_| !is_soft_deleted(after)),
        is_migrated: is_migrated(before, after, name),
    };
    names
        .into_iter()
        .filter(|name| *name != CHANGE_METADATA_FIELD)
        .map(change)
        .filter(|it| it.before != it.after)
        .collect()
}
