//! `information_schema`, with the type names of PostgreSQL. That of DataFusion has the names of Arrow, which tools do
//! not know.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::common::Result;

use crate::tables::catalog::{DATABASE, PUBLIC, SCHEMAS};
use crate::tables::columns::Kind;
use crate::tables::snapshot::Snapshot;

/// Tables without rows, with their columns. Tools look there for keys and views.
const EMPTY: [(&str, &str); 4] = [
    ("views", "table_catalog table_schema table_name view_definition"),
    (
        "table_constraints",
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name \
         constraint_type",
    ),
    (
        "key_column_usage",
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name \
         column_name ordinal_position",
    ),
    (
        "referential_constraints",
        "constraint_catalog constraint_schema constraint_name unique_constraint_catalog \
         unique_constraint_schema unique_constraint_name",
    ),
];

fn texts<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(values.into_iter().collect::<Vec<_>>()))
}

fn same(value: &str, rows: usize) -> ArrayRef {
    texts(std::iter::repeat_n(value, rows))
}

/// The table `name` of this schema.
pub async fn table(name: &str, snapshot: &Arc<Snapshot>) -> Result<Option<Arc<dyn TableProvider>>> {
    let columns = match name {
        "schemata" => {
            vec![("catalog_name", same(DATABASE, SCHEMAS.len())), ("schema_name", texts(SCHEMAS))]
        }
        "tables" => {
            let names = snapshot.names().await?;
            vec![
                ("table_catalog", same(DATABASE, names.len())),
                ("table_schema", same(PUBLIC, names.len())),
                ("table_name", texts(&names)),
                ("table_type", same("BASE TABLE", names.len())),
                ("is_insertable_into", same("NO", names.len())),
            ]
        }
        "columns" => columns(snapshot).await?,
        _ => match EMPTY.iter().find(|(empty, _)| *empty == name) {
            Some((_, names)) => names.split(' ').map(|name| (name, same("", 0))).collect(),
            None => return Ok(None),
        },
    };
    of_columns(columns)
}

/// `pg_catalog.pg_settings`, with the values of the connection.
pub fn settings(all: &[(&'static str, String)]) -> Result<Option<Arc<dyn TableProvider>>> {
    let (names, values) = (all.iter().map(|(name, _)| name), all.iter().map(|(_, value)| value));
    of_columns(vec![("name", texts(names)), ("setting", texts(values))])
}

fn of_columns(columns: Vec<(&str, ArrayRef)>) -> Result<Option<Arc<dyn TableProvider>>> {
    let batch = RecordBatch::try_from_iter(columns)?;
    Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

async fn columns(snapshot: &Arc<Snapshot>) -> Result<Vec<(&'static str, ArrayRef)>> {
    let (mut tables, mut positions, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for table in snapshot.names().await? {
        for (position, column) in (1..).zip(snapshot.listed_columns(&table).await?.iter()) {
            tables.push(table.clone());
            positions.push(position);
            all.push(column.clone());
        }
    }
    let rows = all.len();
    let kinds = || all.iter().map(|column| column.kind);
    let numbers = |of: fn(Kind) -> Option<i32>| -> ArrayRef {
        Arc::new(kinds().map(of).collect::<Int32Array>())
    };
    Ok(vec![
        ("table_catalog", same(DATABASE, rows)),
        ("table_schema", same(PUBLIC, rows)),
        ("table_name", texts(tables)),
        ("column_name", texts(all.iter().map(|column| &column.name))),
        ("ordinal_position", Arc::new(Int32Array::from(positions))),
        ("column_default", Arc::new(StringArray::new_null(rows))),
        ("is_nullable", texts(all.iter().map(|it| if it.is_nullable() { "YES" } else { "NO" }))),
        ("data_type", texts(kinds().map(Kind::sql_name))),
        ("character_maximum_length", numbers(|_| None)),
        (
            "numeric_precision",
            numbers(|kind| match kind {
                Kind::Integer { .. } => Some(64),
                Kind::Float => Some(53),
                _ => None,
            }),
        ),
        ("numeric_scale", numbers(|kind| matches!(kind, Kind::Integer { .. }).then_some(0))),
        ("datetime_precision", numbers(|kind| (kind == Kind::Timestamp).then_some(6))),
        ("udt_schema", same("pg_catalog", rows)),
        ("udt_name", texts(kinds().map(short_name))),
        ("is_identity", same("NO", rows)),
        ("is_generated", same("NEVER", rows)),
    ])
}

/// The name of the type in `pg_type`.
fn short_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Boolean => "bool",
        Kind::Integer { .. } => "int8",
        Kind::Float => "float8",
        Kind::Timestamp => "timestamptz",
        other => other.sql_name(),
    }
}
