//! Recognises an erased row after its table has got another primary key, as long as the table keeps the columns of the
//! former key.

use blockdb::{Code, Db, Object, Result, Value};
use serde::{Deserialize, Serialize};

use super::followed_table::FollowedTable;
use super::key::record_key;
use super::target_collection::{acknowledged_size, has_erased, has_erased_rows};
use crate::source::table::Table;

/// The types `bigint`, `smallint`, `integer`, `text`, `varchar` and `uuid`. Their values in a record show the text of a key.
const RECOGNISED_TYPE_OIDS: [u32; 6] = [20, 21, 23, 25, 1043, 2950];

/// A key that a table with erased rows has had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FormerKey {
    /// The numbers of its columns.
    pub columns: Vec<i16>,
    /// The size of the collection when the journal adopted the next key. It is 0 if only an earlier collection has had the key.
    pub size: u64,
}

impl FormerKey {
    /// Whether the rows of the later definition `new` are known to have the values that this key had in `old`.
    fn is_readable_in(&self, followed: &FollowedTable, old: &Table, new: &Table) -> bool {
        self.is_stored_in(followed, new)
            && old.converted_columns(new).all(|it| !self.columns.contains(&it.number))
    }

    fn is_stored_in(&self, followed: &FollowedTable, table: &Table) -> bool {
        self.columns.iter().all(|number| {
            followed
                .stored_columns(table)
                .any(|it| it.number == *number && RECOGNISED_TYPE_OIDS.contains(&it.type_oid))
        })
    }

    /// Whether the record `key` was erased when this was the key of the collection.
    pub fn was_erased(&self, db: &Db, followed: &FollowedTable, key: &str) -> Result<bool> {
        let Some(last_seq) = self.size.checked_sub(1) else { return Ok(false) };
        match db.collection(&followed.collection).get_as_of(key, last_seq) {
            Err(error) if error.code() == Code::Erased => Ok(true),
            found => found.map(|_| false),
        }
    }

    fn record_key(&self, table: &Table, row: &Object) -> Result<Option<String>> {
        let text = |number: &i16| match row.get(&table.column(*number)?.name)? {
            Value::Int(number) => Some(number.to_string()),
            Value::String(text) => Some(text.clone()),
            _ => None,
        };
        let texts: Option<Vec<String>> = self.columns.iter().map(text).collect();
        texts.map(|it| record_key(&Vec::from_iter(it.iter().map(String::as_bytes)))).transpose()
    }
}

/// Remembers a key that the later definition `new` of the same table replaces. Returns a note if the copy cannot recognise
/// erased rows.
pub(crate) fn track_alteration(
    db: &Db,
    followed: &mut FollowedTable,
    new: &Table,
) -> Result<Option<String>> {
    let old = followed.table.clone();
    let has_key_changed = old.has_other_key_columns(new) || old.has_converted_key(new);
    update(db, followed, has_key_changed.then(|| old.key_column_numbers()), &old, new)
}

/// [`track_alteration`] for a table that takes the collection of the `replaced` one.
pub(crate) fn track_replacement(
    db: &Db,
    followed: &mut FollowedTable,
    replaced: &FollowedTable,
) -> Result<Option<String>> {
    let table = followed.table.clone();
    let translate = |numbers: &[i16]| translate_columns(numbers, &replaced.table, &table);
    let translate_key = |key: &FormerKey| FormerKey { columns: translate(&key.columns), ..*key };
    followed.former_keys = replaced.former_keys.iter().map(translate_key).collect();
    let old_key = translate(&replaced.table.key_column_numbers());
    let replaced_key = (old_key != table.key_column_numbers()).then_some(old_key);
    match update(db, followed, replaced_key, &table, &table)? {
        None if has_erased_rows(db, followed)? => Ok(Some(renumbering_note(&table))),
        note => Ok(note),
    }
}

/// Nothing in the catalog shows whether a migration that has moved the rows has kept the values of their keys.
fn renumbering_note(table: &Table) -> String {
    format!(
        "{} has erased rows, which the copy recognises only by their keys. If the migration has renumbered the rows, the \
         copy stores the erased rows that PostgreSQL still has, so repeat their erasures after the copy. A row whose new \
         key equals an erased key is left out until it changes",
        table.name
    )
}

/// [`track_alteration`] for a table whose rows come from the collection of `predecessor`, such as a detached partition.
pub(crate) fn track_predecessor(
    db: &Db,
    followed: &mut FollowedTable,
    predecessor: &FollowedTable,
) -> Result<Option<String>> {
    let table = followed.table.clone();
    let former_keys = predecessor.former_keys.iter().map(|it| it.columns.clone());
    let mut keys = Vec::from_iter(
        former_keys
            .chain([predecessor.table.key_column_numbers()])
            .map(|it| translate_columns(&it, &predecessor.table, &table))
            .map(|columns| FormerKey { columns, size: 0 }),
    );
    keys.retain(|it| it.columns != table.key_column_numbers());
    let may_be_renumbered =
        predecessor.table.oid == table.oid && predecessor.table.may_reassign_keys(&table);
    if keys.is_empty() && !may_be_renumbered || !has_erased_rows(db, predecessor)? {
        return Ok(None);
    }
    keys.append(&mut followed.former_keys);
    let note = keep_readable_keys(followed, keys, &table, &table);
    Ok(note.or_else(|| may_be_renumbered.then(|| renumbering_note(&table))))
}

/// The numbers in `new` of columns of `old`. The columns of different tables correspond by name. A column that `new` lacks
/// gets the number 0, which no column has.
fn translate_columns(numbers: &[i16], old: &Table, new: &Table) -> Vec<i16> {
    let new_number = |number: &i16| {
        let old_column = old.column(*number)?;
        let new_column = if old.oid == new.oid {
            new.column(*number)?
        } else {
            new.columns.iter().find(|it| it.name == old_column.name)?
        };
        (old_column.type_oid == new_column.type_oid || old_column.is_widened_in(new_column))
            .then_some(new_column.number)
    };
    numbers.iter().map(|it| new_number(it).unwrap_or(0)).collect()
}

/// Adds the columns of the `replaced_key`, and forgets the keys that the definition `new` does not show.
fn update(
    db: &Db,
    followed: &mut FollowedTable,
    replaced_key: Option<Vec<i16>>,
    old: &Table,
    new: &Table,
) -> Result<Option<String>> {
    let is_readable = |key: &FormerKey| key.is_readable_in(followed, old, new);
    if replaced_key.is_none() && followed.former_keys.iter().all(is_readable)
        || !has_erased_rows(db, followed)?
    {
        return Ok(None);
    }
    let mut keys = followed.former_keys.clone();
    if let Some(columns) = replaced_key {
        keys.push(FormerKey { columns, size: acknowledged_size(db, &followed.collection)?.0 });
    }
    Ok(keep_readable_keys(followed, keys, old, new))
}

/// Sets the former keys to those of `keys` that the definition `new` can show. Returns a note if that may not be enough.
fn keep_readable_keys(
    followed: &mut FollowedTable,
    mut keys: Vec<FormerKey>,
    old: &Table,
    new: &Table,
) -> Option<String> {
    let is_readable = |key: &FormerKey| key.is_readable_in(followed, old, new);
    // A collection with personal keys does not know its erased keys.
    let note = (followed.has_personal_keys || !keys.iter().all(is_readable)).then(|| {
        format!(
            "the key of {} has changed, so the copy cannot recognise erased rows for certain. If PostgreSQL still has such \
             rows, repeat their erasures after the copy. A row whose new or converted key equals an erased key is left out until it changes",
            new.name
        )
    });
    // A rename during a rewrite looks like a conversion, so a key that may be converted stays. The copy checks the present
    // key anyway.
    keys.retain(|key| {
        is_readable(key)
            || key.is_stored_in(followed, new) && key.columns != new.key_column_numbers()
    });
    followed.former_keys = keys;
    note
}

/// Whether the last revision that `row` had under a former key is erased, in the collection or in a predecessor.
pub(crate) fn is_erased_under_former_key(
    db: &Db,
    followed: &FollowedTable,
    row: &Object,
) -> Result<bool> {
    for former_key in &followed.former_keys {
        let Some(key) = former_key.record_key(&followed.table, row)? else { continue };
        if former_key.was_erased(db, followed, &key)?
            || has_erased(db, &followed.previous_collections, &key)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
