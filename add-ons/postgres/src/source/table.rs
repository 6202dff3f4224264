//! The definition of a table, and which changes of it alter rows without a message in the stream.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::settings::TableName;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Table {
    pub name: TableName,
    pub oid: u32,
    pub is_partitioned: bool,
    /// The number of its file, which changes when PostgreSQL rewrites the table.
    #[serde(rename = "file")]
    pub relfilenode: u32,
    /// In the order of their numbers, which is also their order in the stream.
    pub columns: Vec<Column>,
    /// The highest number that a column has had. Earlier versions did not store it.
    #[serde(rename = "last_number", default)]
    pub last_attribute_number: Option<i16>,
    /// The columns of the key, in the same order.
    pub key: Vec<String>,
    /// The columns of the key in the order of its index, each with the schema of its operators.
    #[serde(rename = "order", default)]
    pub key_index_columns: Vec<(String, String)>,
    /// The partitions of all levels, by OID.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Column {
    /// The attribute number. It stays when the column is renamed, and is never used again.
    pub number: i16,
    pub name: String,
    pub type_oid: u32,
    /// The type as in SQL, such as `numeric(10,2)`.
    pub type_name: String,
    /// False for a generated column that the stream lacks.
    #[serde(rename = "is_sent")]
    pub is_in_stream: bool,
    /// Whether it was added with a default, which older rows show although they were not written.
    pub fills_old_rows: bool,
    /// The transaction that last changed its definition. Earlier versions did not store it, nor `labels`.
    #[serde(rename = "changed_by", default)]
    pub last_change_xid: Option<String>,
    /// A hash of the values of the enums in its type, and of the fields of the composite types in it.
    #[serde(default)]
    pub labels: Option<i64>,
    /// A hash of each of these values and composite types. A further value of an enum changes no row.
    #[serde(default)]
    pub label_parts: Vec<i64>,
    /// A hash of each value of these enums and of the transaction that last named it. It shows a value that was renamed
    /// and renamed back. Earlier versions did not store it.
    #[serde(default)]
    pub label_versions: Vec<i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Partition {
    pub oid: u32,
    #[serde(rename = "file")]
    pub relfilenode: u32,
    /// The transaction that attached it.
    pub attached_by: String,
    /// Whether it was empty when it became a partition and was not truncated since, so that the stream has all of its rows.
    pub was_new: bool,
}

/// The effect of a changed definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DefinitionChange {
    None,
    /// The stored rows are still right.
    MetadataOnly,
    /// Rows may have changed, so a snapshot must be compared with them.
    AffectsRows,
}

impl Table {
    pub fn column(&self, number: i16) -> Option<&Column> {
        self.columns.iter().find(|column| column.number == number)
    }

    /// The columns that the stream has.
    pub fn streamed_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_in_stream)
    }

    pub fn has_partition(&self, oid: u32) -> bool {
        self.partitions.iter().any(|partition| partition.oid == oid)
    }

    /// The table in a `FROM` clause. The stream lacks the rows of tables that inherit from it.
    pub fn sql_table_expression(&self) -> String {
        format!("{}{}", if self.is_partitioned { "" } else { "ONLY " }, self.name.to_sql())
    }

    /// Whether the change to the later definition `new` can neither add or remove a key, nor spell one differently.
    pub fn preserves_keys_in(&self, new: &Table) -> bool {
        !self.has_other_key_columns(new)
            && !self.has_converted_key(new)
            && self.preserves_partitions_in(new)
    }

    pub fn key_column_numbers(&self) -> Vec<i16> {
        let columns = self.columns.iter().filter(|column| self.key.contains(&column.name));
        columns.map(|column| column.number).collect()
    }

    pub fn has_other_key_columns(&self, new: &Table) -> bool {
        self.key_column_numbers() != new.key_column_numbers()
    }

    pub fn has_converted_key(&self, new: &Table) -> bool {
        self.converted_columns(new).any(|column| self.key.contains(&column.name))
    }

    /// Whether a key can name another row in the later definition `new`. A wider type of integers keeps the keys.
    pub fn may_reassign_keys(&self, new: &Table) -> bool {
        let is_widened =
            |old: &Column| new.column(old.number).is_some_and(|it| old.is_widened_in(it));
        self.has_other_key_columns(new)
            || self.converted_columns(new).any(|it| self.key.contains(&it.name) && !is_widened(it))
    }

    /// The stream has no message when a partition is truncated, dropped, detached or attached.
    fn preserves_partitions_in(&self, new: &Table) -> bool {
        let old_identities: BTreeSet<_> = self.partitions.iter().map(Partition::identity).collect();
        let (retained, added): (Vec<_>, Vec<_>) = new
            .partitions
            .iter()
            .partition(|partition| old_identities.contains(&partition.identity()));
        retained.len() == old_identities.len() && added.iter().all(|added| added.was_new)
    }

    fn has_rewritten_partition(&self, new: &Table) -> bool {
        self.partitions.iter().any(|old| {
            new.partitions
                .iter()
                .any(|new| new.oid == old.oid && new.relfilenode != old.relfilenode)
        })
    }

    /// Whether PostgreSQL can have rewritten the rows before the later definition `new`. A partitioned table has no file,
    /// so only a partition that both definitions have can show that it has not.
    pub fn may_be_rewritten_in(&self, new: &Table) -> bool {
        self.relfilenode != new.relfilenode
            || self.has_rewritten_partition(new)
            || self.is_partitioned
                && !self
                    .partitions
                    .iter()
                    .any(|it| it.relfilenode != 0 && new.has_partition(it.oid))
    }

    /// Whether a partition has another file in `new`, and no change of a column explains it. It can have been unlogged for a while.
    pub fn may_have_lost_changes(&self, new: &Table) -> bool {
        self.has_rewritten_partition(new) && self.converted_columns(new).next().is_none()
    }

    /// The columns of the later definition `new` that have a new name, and can have values in rows that were not written since.
    pub fn backfilled_columns<'t>(&'t self, new: &'t Table) -> impl Iterator<Item = &'t Column> {
        let is_rewritten = self.relfilenode != new.relfilenode || self.has_rewritten_partition(new);
        new.streamed_columns().filter(move |column| match self.column(column.number) {
            Some(old) => old.name != column.name || !old.is_in_stream,
            None => is_rewritten || column.fills_old_rows,
        })
    }

    /// The columns whose values may have changed with the later definition `new`.
    pub fn converted_columns<'t>(&'t self, new: &'t Table) -> impl Iterator<Item = &'t Column> {
        let is_rewritten = self.relfilenode != new.relfilenode || self.has_rewritten_partition(new);
        self.columns.iter().filter(move |old| {
            new.column(old.number).is_some_and(|new| {
                (old.is_altered_in(new) && is_rewritten)
                    || old.is_relabelled(new)
                    || (old.type_oid != new.type_oid && !(old.is_text() && new.is_text()))
            })
        })
    }

    /// Whether a column was added and dropped again before the later definition `new`. Rows can have had its default meanwhile.
    pub fn has_column_added_and_dropped_before(&self, new: &Table) -> bool {
        self.last_attribute_number.zip(new.last_attribute_number).is_some_and(
            |(old_last_number, new_last_number)| {
                (old_last_number + 1..=new_last_number).any(|number| new.column(number).is_none())
            },
        )
    }

    /// Compares this definition with a later one. Stored rows may have fields with the `former_names`.
    pub fn definition_change(
        &self,
        new: &Table,
        former_names: &BTreeSet<String>,
    ) -> DefinitionChange {
        let is_rewritten = self.relfilenode != new.relfilenode;
        let column_changes = new.columns.iter().map(|column| match self.column(column.number) {
            Some(old) if old.name != column.name || old.is_in_stream != column.is_in_stream => {
                DefinitionChange::AffectsRows
            }
            Some(old)
                if old.last_change_xid.is_some()
                    && old.last_change_xid != column.last_change_xid =>
            {
                DefinitionChange::MetadataOnly
            }
            Some(old) if old.last_change_xid.is_some() && old.labels != column.labels => {
                DefinitionChange::MetadataOnly
            }
            Some(old) if old.label_versions != column.label_versions => {
                DefinitionChange::MetadataOnly
            }
            Some(old) if old.type_name == column.type_name => DefinitionChange::None,
            Some(_) => DefinitionChange::MetadataOnly,
            None if is_rewritten || column.fills_old_rows => DefinitionChange::AffectsRows,
            None if former_names.contains(&column.name) => DefinitionChange::AffectsRows,
            None if self.columns.iter().any(|old| old.name == column.name) => {
                DefinitionChange::AffectsRows
            }
            None => DefinitionChange::MetadataOnly,
        });
        let has_key_changed = self.key != new.key
            || (!self.key_index_columns.is_empty()
                && self.key_index_columns != new.key_index_columns);
        let column_and_partition_counts =
            |table: &Table| (table.columns.len(), table.partitions.len());
        let table_change = if has_key_changed
            || self.has_column_added_and_dropped_before(new)
            || !self.preserves_partitions_in(new)
            || self.converted_columns(new).count() > 0
        {
            DefinitionChange::AffectsRows
        } else if column_and_partition_counts(self) != column_and_partition_counts(new) {
            DefinitionChange::MetadataOnly
        } else {
            DefinitionChange::None
        };
        column_changes.fold(table_change, DefinitionChange::max)
    }
}

impl Column {
    /// Whether a statement has changed the column before its later definition `new`. The catalog does not show how.
    pub fn is_altered_in(&self, new: &Column) -> bool {
        self.type_name != new.type_name
            || self.last_change_xid.is_some() && self.last_change_xid != new.last_change_xid
    }

    /// Whether a stored value can have another text in the later definition `new` of its enum or composite type.
    pub fn is_relabelled(&self, new: &Column) -> bool {
        let keeps_all_labels = || {
            !self.label_parts.is_empty()
                && self.label_parts.iter().all(|it| new.label_parts.contains(it))
        };
        self.last_change_xid.is_some() && self.labels != new.labels && !keeps_all_labels()
            || !self.label_versions.iter().all(|it| new.label_versions.contains(it))
    }

    /// Whether `new` has a wider type of integers.
    pub fn is_widened_in(&self, new: &Column) -> bool {
        matches!((self.type_oid, new.type_oid), (21, 23) | (21 | 23, 20))
    }

    /// Whether its type is `text` or `varchar`, which hold the same values.
    pub fn is_text(&self) -> bool {
        matches!(self.type_oid, 25 | 1043)
    }
}

impl Partition {
    fn identity(&self) -> (u32, u32, &str) {
        (self.oid, self.relfilenode, &self.attached_by)
    }
}
