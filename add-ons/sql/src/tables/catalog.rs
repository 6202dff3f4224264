//! The schemas that statements can name: `public` with the collections, `pg_catalog` and `information_schema`. All of
//! them ask the database with the caller's token, so they show only what the caller may know.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use datafusion::arrow::array::{RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema as Columns, SchemaRef};
use datafusion::catalog::{
    CatalogProvider, CatalogProviderList, MemTable, MemoryCatalogProviderList, SchemaProvider,
    TableProvider,
};
use datafusion::common::Result;
use datafusion::logical_expr::TableType;
use datafusion_pg_catalog::pg_catalog::catalog_info::CatalogInfo;
use datafusion_pg_catalog::pg_catalog::context::EmptyContextProvider;
use datafusion_pg_catalog::pg_catalog::{
    PG_CATALOG_TABLES, PgCatalogSchemaProvider, PgCatalogStaticTables, PgCatalogTable,
};
use futures::TryStreamExt;
use parking_lot::Mutex;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::tables::columns::{ColumnSample, arrow_schema};
use crate::tables::information_schema;
use crate::tables::snapshot::StatementSnapshot;

/// The name of the database in SQL. A client can connect with any name.
pub const DATABASE_NAME: &str = "blockdb";
pub(super) const PUBLIC_SCHEMA: &str = "public";
const PG_CATALOG: &str = "pg_catalog";
pub(super) const INFORMATION_SCHEMA: &str = "information_schema";
pub(super) const SCHEMAS: [&str; 3] = [INFORMATION_SCHEMA, PG_CATALOG, PUBLIC_SCHEMA];

/// The tables of `pg_catalog` that are always empty: collections have no keys, defaults or comments of PostgreSQL.
pub const EMPTY_CATALOG_TABLES: [&str; 8] = [
    "pg_attrdef",
    "pg_constraint",
    "pg_description",
    "pg_enum",
    "pg_index",
    "pg_inherits",
    "pg_sequence",
    "pg_trigger",
];

/// Whether the name is that of a table in `pg_catalog` or `information_schema`.
pub fn is_system_table(schema: Option<&str>, table: &str) -> bool {
    match schema {
        Some(schema) => schema == PG_CATALOG || schema == INFORMATION_SCHEMA,
        None => PG_CATALOG_TABLES.contains(&table),
    }
}

type PgCatalog = PgCatalogSchemaProvider<TableListing, EmptyContextProvider>;

/// The catalogue of a connection. It keeps the numbers (OIDs) of tables, which clients use in their next statement.
#[derive(Debug, Default)]
pub struct ConnectionCatalog {
    table_listing: TableListing,
    pg_catalog: OnceLock<Arc<PgCatalog>>,
}

impl ConnectionCatalog {
    /// The schemas for one statement. `needs_columns` is false if it does not ask `pg_catalog` for columns. Then listing
    /// the tables reads no records.
    pub fn for_statement(
        self: &Arc<Self>,
        snapshot: Arc<StatementSnapshot>,
        settings: Arc<[(&'static str, String)]>,
        needs_columns: bool,
    ) -> Arc<dyn CatalogProviderList> {
        let list = MemoryCatalogProviderList::new();
        let schemas = StatementCatalog { catalog: self.clone(), snapshot, settings, needs_columns };
        list.register_catalog(DATABASE_NAME.to_owned(), Arc::new(schemas));
        Arc::new(list)
    }

    fn pg_catalog(&self) -> Result<Arc<PgCatalog>> {
        static STATIC_TABLES: OnceLock<Arc<PgCatalogStaticTables>> = OnceLock::new();
        if let Some(cached) = self.pg_catalog.get() {
            return Ok(cached.clone());
        }
        let tables = match STATIC_TABLES.get() {
            Some(tables) => tables.clone(),
            None => Arc::new(PgCatalogStaticTables::try_new()?),
        };
        let tables = STATIC_TABLES.get_or_init(|| tables).clone();
        let provider =
            PgCatalog::try_new(self.table_listing.clone(), tables, EmptyContextProvider)?;
        Ok(self.pg_catalog.get_or_init(|| Arc::new(provider)).clone())
    }
}

#[derive(Clone, Debug)]
struct StatementCatalog {
    catalog: Arc<ConnectionCatalog>,
    snapshot: Arc<StatementSnapshot>,
    settings: Arc<[(&'static str, String)]>,
    needs_columns: bool,
}

impl CatalogProvider for StatementCatalog {
    fn schema_names(&self) -> Vec<String> {
        SCHEMAS.map(str::to_owned).to_vec()
    }

    fn schema(&self, name: &str) -> Option<Arc<dyn SchemaProvider>> {
        Some(Arc::new(StatementSchema { name: name.to_owned(), catalog: self.clone() }))
    }
}

#[derive(Debug)]
struct StatementSchema {
    name: String,
    catalog: StatementCatalog,
}

#[async_trait]
impl SchemaProvider for StatementSchema {
    /// DataFusion only uses this list for its own `information_schema`, which is switched off.
    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// DataFusion only asks this before it creates a table.
    fn table_exist(&self, _: &str) -> bool {
        false
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let StatementCatalog { catalog, snapshot, settings, needs_columns } = &self.catalog;
        let collection = match self.name.as_str() {
            INFORMATION_SCHEMA => return information_schema::table(name, snapshot).await,
            PG_CATALOG | PUBLIC_SCHEMA if name == "pg_settings" => {
                return information_schema::settings_table(settings);
            }
            // As in PostgreSQL, `pg_catalog` comes first in the search path.
            schema
                if schema == PG_CATALOG
                    || (schema == PUBLIC_SCHEMA && is_system_table(None, name)) =>
            {
                *catalog.table_listing.0.lock() = Some((snapshot.clone(), *needs_columns));
                return materialize_catalog_table(&*catalog.pg_catalog()?, name).await;
            }
            PUBLIC_SCHEMA => name.to_owned(),
            // `acme.orders` needs no quotes.
            prefix => format!("{prefix}.{name}"),
        };
        Ok(snapshot.table(&collection).await?.map(|table| Arc::new(table) as _))
    }
}

/// Returns a table of `pg_catalog` with its rows. Later, the [`TableListing`] can belong to another statement.
async fn materialize_catalog_table(
    pg_catalog: &PgCatalog,
    name: &str,
) -> Result<Option<Arc<dyn TableProvider>>> {
    let (mut schema, mut batches): (_, Vec<RecordBatch>) =
        match pg_catalog.build_table_by_name(name)? {
            Some(PgCatalogTable::Dynamic(table)) => {
                (table.schema().clone(), table.execute(Arc::default()).try_collect().await?)
            }
            // The library has rows about the system tables of PostgreSQL in them.
            Some(PgCatalogTable::Static(table)) if EMPTY_CATALOG_TABLES.contains(&name) => {
                (table.schema(), Vec::new())
            }
            _ => return pg_catalog.table(name).await,
        };
    if name == "pg_class" {
        // Tools read this column, which the library lacks.
        let options = Arc::new(Field::new("reloptions", DataType::Utf8, true));
        schema = Arc::new(Columns::new([&schema.fields()[..], &[options]].concat()));
        for batch in &mut batches {
            let nulls = new_null_array(&DataType::Utf8, batch.num_rows());
            *batch = RecordBatch::try_new(schema.clone(), [batch.columns(), &[nulls]].concat())?;
        }
    }
    Ok(Some(Arc::new(MemTable::try_new(schema, vec![batches])?)))
}

/// The source of `pg_class` and similar tables: the snapshot of the statement that is being planned, and whether it needs
/// columns.
#[derive(Clone, Debug, Default)]
struct TableListing(Arc<Mutex<Option<ListingContext>>>);

type ListingContext = (Arc<StatementSnapshot>, bool);

impl TableListing {
    fn current(&self) -> SqlResult<ListingContext> {
        let current = self.0.lock().clone();
        current.ok_or_else(|| SqlError::new(sqlstate::INTERNAL, "the catalogue has no statement"))
    }
}

#[async_trait]
impl CatalogInfo for TableListing {
    async fn catalog_names(&self) -> Result<Vec<String>> {
        Ok(vec![DATABASE_NAME.to_owned()])
    }

    async fn schema_names(&self, _: &str) -> Result<Option<Vec<String>>> {
        Ok(Some(SCHEMAS.map(str::to_owned).to_vec()))
    }

    async fn table_names(&self, _: &str, schema: &str) -> Result<Option<Vec<String>>> {
        Ok(Some(if schema == PUBLIC_SCHEMA {
            self.current()?.0.collection_names().await?
        } else {
            Vec::new()
        }))
    }

    async fn table_schema(&self, _: &str, _: &str, table: &str) -> Result<Option<SchemaRef>> {
        let (snapshot, needs_columns) = self.current()?;
        let columns = match needs_columns {
            true => snapshot.catalog_columns(table).await?,
            false => ColumnSample::default().columns().into(),
        };
        Ok(Some(arrow_schema(&columns, &snapshot.time_zone)))
    }

    async fn table_type(&self, _: &str, _: &str, _: &str) -> Result<Option<TableType>> {
        Ok(Some(TableType::Base))
    }
}
