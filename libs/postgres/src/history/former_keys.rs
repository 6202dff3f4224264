//! Recognises an erased row after its table has got another primary key, as long as the table keeps the columns of the
//! former key.

use blockdb::{Code, Collection, Object, Result, Value};
use serde::{Deserialize, Serialize};

use super::followed_table::FollowedTable;
use super::key::record_key;
use crate::source::table::Table;

/// The types `bigint`, `smallint`, `integer`, `text`, `varchar` and `uuid`. Their values in a record show the text of a key.
const RECOGNISED_TYPE_OIDS: [u32; 6] = [20, 21, 23, 25, 1043, 2950];

/// A key that a table with erased rows has had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FormerKey {
    /// The numbers of its columns.
    pub columns: Vec<i16>,
    /// The size of the collection when the journal adopted the next key.
    pub size: u64,
}

impl FormerKey {
    /// Whether the rows of the later definition `new` still have the values that this key had in `old`.
    pub fn is_readable_in(&self, followed: &FollowedTable, old: &Table, new: &Table) -> bool {
        self.columns.iter().all(|number| {
            old.converted_columns(new).all(|it| it.number != *number)
                && followed
                    .stored_columns(new)
                    .any(|it| it.number == *number && RECOGNISED_TYPE_OIDS.contains(&it.type_oid))
        })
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

/// Whether the last revision that `row` had under a former key is erased.
pub(crate) fn is_erased_under_former_key(
    collection: &Collection,
    followed: &FollowedTable,
    row: &Object,
) -> Result<bool> {
    for former_key in &followed.former_keys {
        let Some(key) = former_key.record_key(&followed.table, row)? else { continue };
        match collection.get_as_of(&key, former_key.size - 1) {
            Err(error) if error.code() == Code::Erased => return Ok(true),
            found => drop(found?),
        }
    }
    Ok(false)
}
