//! `information_schema`, with the type names of PostgreSQL. That of DataFusion has the names of Arrow, which tools do
//! not know.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::common::Result;

use crate::tables::catalog::{DATABASE_NAME, PUBLIC_SCHEMA, SCHEMAS};
use crate::tables::columns::ColumnType;
use crate::tables::snapshot::StatementSnapshot;

/// Tables without rows, with their columns. Tools look there for keys and views.
const EMPTY_TABLES: [(&str, &str); 4] = [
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

fn string_array<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(values.into_iter().collect::<Vec<_>>()))
}

fn repeated_string_array(value: &str, rows: usize) -> ArrayRef {
    string_array(std::iter::repeat_n(value, rows))
}

/// The table `name` of this schema.
pub async fn table(
    name: &str,
    snapshot: &Arc<StatementSnapshot>,
) -> Result<Option<Arc<dyn TableProvider>>> {
    let columns = match name {
        "schemata" => {
            vec![
                ("catalog_name", repeated_string_array(DATABASE_NAME, SCHEMAS.len())),
                ("schema_name", string_array(SCHEMAS)),
            ]
        }
        "tables" => {
            let names = snapshot.collection_names().await?;
            vec![
                ("table_catalog", repeated_string_array(DATABASE_NAME, names.len())),
                ("table_schema", repeated_string_array(PUBLIC_SCHEMA, names.len())),
                ("table_name", string_array(&names)),
                ("table_type", repeated_string_array("BASE TABLE", names.len())),
                ("is_insertable_into", repeated_string_array("NO", names.len())),
            ]
        }
        "columns" => columns_table_data(snapshot).await?,
        _ => match EMPTY_TABLES.iter().find(|(empty, _)| *empty == name) {
            Some((_, names)) => {
                names.split(' ').map(|name| (name, repeated_string_array("", 0))).collect()
            }
            None => return Ok(None),
        },
    };
    table_from_columns(columns)
}

/// `pg_catalog.pg_settings`, with the values of the connection.
pub fn settings_table(
    settings: &[(&'static str, String)],
) -> Result<Option<Arc<dyn TableProvider>>> {
    let (names, values) =
        (settings.iter().map(|(name, _)| name), settings.iter().map(|(_, value)| value));
    table_from_columns(vec![("name", string_array(names)), ("setting", string_array(values))])
}

fn table_from_columns(columns: Vec<(&str, ArrayRef)>) -> Result<Option<Arc<dyn TableProvider>>> {
    let batch = RecordBatch::try_from_iter(columns)?;
    Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

async fn columns_table_data(
    snapshot: &Arc<StatementSnapshot>,
) -> Result<Vec<(&'static str, ArrayRef)>> {
    let (mut tables, mut positions, mut all_columns) = (Vec::new(), Vec::new(), Vec::new());
    for table in snapshot.collection_names().await? {
        for (position, column) in (1..).zip(snapshot.catalog_columns(&table).await?.iter()) {
            tables.push(table.clone());
            positions.push(position);
            all_columns.push(column.clone());
        }
    }
    let row_count = all_columns.len();
    let kinds = || all_columns.iter().map(|column| column.column_type);
    let int_array = |value_for_type: fn(ColumnType) -> Option<i32>| -> ArrayRef {
        Arc::new(kinds().map(value_for_type).collect::<Int32Array>())
    };
    Ok(vec![
        ("table_catalog", repeated_string_array(DATABASE_NAME, row_count)),
        ("table_schema", repeated_string_array(PUBLIC_SCHEMA, row_count)),
        ("table_name", string_array(tables)),
        ("column_name", string_array(all_columns.iter().map(|column| &column.name))),
        ("ordinal_position", Arc::new(Int32Array::from(positions))),
        ("column_default", Arc::new(StringArray::new_null(row_count))),
        (
            "is_nullable",
            string_array(all_columns.iter().map(|it| if it.is_nullable() { "YES" } else { "NO" })),
        ),
        ("data_type", string_array(kinds().map(ColumnType::sql_name))),
        ("character_maximum_length", int_array(|_| None)),
        (
            "numeric_precision",
            int_array(|kind| match kind {
                ColumnType::Integer { .. } => Some(64),
                ColumnType::Float => Some(53),
                _ => None,
            }),
        ),
        (
            "numeric_scale",
            int_array(|kind| matches!(kind, ColumnType::Integer { .. }).then_some(0)),
        ),
        ("datetime_precision", int_array(|kind| (kind == ColumnType::Timestamp).then_some(6))),
        ("udt_schema", repeated_string_array("pg_catalog", row_count)),
        ("udt_name", string_array(kinds().map(pg_type_name))),
        ("is_identity", repeated_string_array("NO", row_count)),
        ("is_generated", repeated_string_array("NEVER", row_count)),
    ])
}

/// The name of the type in `pg_type`.
fn pg_type_name(kind: ColumnType) -> &'static str {
    match kind {
        ColumnType::Boolean => "bool",
        ColumnType::Integer { .. } => "int8",
        ColumnType::Float => "float8",
        ColumnType::Timestamp => "timestamptz",
        other => other.sql_name(),
    }
}
