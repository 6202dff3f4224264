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
    pub file: u32,
    /// In the order of their numbers, which is also their order in the stream.
    pub columns: Vec<Column>,
    /// The columns of the key, in the same order.
    pub key: Vec<String>,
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
    pub is_sent: bool,
    /// Whether it was added with a default, which older rows show although they were not written.
    pub fills_old_rows: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Partition {
    pub oid: u32,
    pub file: u32,
    /// The transaction that attached it.
    pub attached_by: String,
    /// Whether the same transaction created it.
    pub was_new: bool,
}

/// The effect of a changed definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Drift {
    None,
    /// The stored rows are still right.
    Definition,
    /// Rows may have changed, so a snapshot must be compared with them.
    Rows,
}

impl Table {
    pub fn column(&self, number: i16) -> Option<&Column> {
        self.columns.iter().find(|column| column.number == number)
    }

    /// The columns that the stream has.
    pub fn sent(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_sent)
    }

    /// The table in a `FROM` clause. The stream lacks the rows of tables that inherit from it.
    pub fn rows_sql(&self) -> String {
        format!("{}{}", if self.is_partitioned { "" } else { "ONLY " }, self.name.sql())
    }

    /// Whether the change to the later definition `new` can neither add a key nor spell one differently.
    pub fn has_keys_of(&self, new: &Table) -> bool {
        let key = |table: &Table| -> Vec<(i16, String)> {
            let columns = table.columns.iter().filter(|column| table.key.contains(&column.name));
            columns.map(|column| (column.number, column.type_name.clone())).collect()
        };
        let known: BTreeSet<_> =
            self.partitions.iter().map(|it| (it.oid, &it.attached_by)).collect();
        key(self) == key(new)
            && new
                .partitions
                .iter()
                .all(|it| it.was_new || known.contains(&(it.oid, &it.attached_by)))
    }

    /// Compares this definition with a later one. Stored rows may have fields with the `former_names`.
    pub fn drift(&self, new: &Table, former_names: &BTreeSet<String>) -> Drift {
        let is_rewritten = self.file != new.file;
        let columns = new.columns.iter().map(|column| match self.column(column.number) {
            Some(old) if old.name != column.name || old.is_sent != column.is_sent => Drift::Rows,
            Some(old) if old.type_oid != column.type_oid => Drift::Rows,
            Some(old) if old.type_name == column.type_name => Drift::None,
            Some(_) if is_rewritten => Drift::Rows,
            Some(_) => Drift::Definition,
            None if is_rewritten || column.fills_old_rows => Drift::Rows,
            None if former_names.contains(&column.name) => Drift::Rows,
            None if self.columns.iter().any(|old| old.name == column.name) => Drift::Rows,
            None => Drift::Definition,
        });
        // The stream has no message when a partition is truncated, dropped, detached or attached.
        let known: BTreeSet<_> = self.partitions.iter().map(Partition::state).collect();
        let (kept, added): (Vec<_>, Vec<_>) =
            new.partitions.iter().partition(|partition| known.contains(&partition.state()));
        let has_other_rows = kept.len() < known.len() || added.iter().any(|added| !added.was_new);
        let rest = if has_other_rows || self.key != new.key {
            Drift::Rows
        } else if !added.is_empty() || self.columns.len() != new.columns.len() {
            Drift::Definition
        } else {
            Drift::None
        };
        columns.fold(rest, Drift::max)
    }
}

impl Partition {
    fn state(&self) -> (u32, u32, &str) {
        (self.oid, self.file, &self.attached_by)
    }
}
