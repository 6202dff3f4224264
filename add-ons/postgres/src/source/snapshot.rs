//! The snapshot of a comparison, at an exact position of the WAL. Only the creation of a slot gives one: it contains the
//! transactions that were committed before the position, and no others.

use blockdb::Result;

use super::catalog::{self, TableDescription};
use super::statement_supervisor::StatementSupervisor;
use super::{fail_on_problems, is_lock_not_available, query_scalar, unexpected_response_error};
use crate::client::{Connection, ConnectionMode, quote_literal};
use crate::lsn::Lsn;
use crate::settings::TableName;
use crate::values::TypeCatalog;

pub(crate) struct Snapshot {
    pub lsn: Lsn,
    pub tables: Vec<TableDescription>,
    pub types: TypeCatalog,
}

impl Snapshot {
    /// Begins a transaction with the snapshot in the session `conn`. Returns `None` if a migration has come in between.
    pub fn take(
        supervisor: StatementSupervisor<'_>,
        conn: &mut Connection,
        names: &[TableName],
    ) -> Result<Option<Snapshot>> {
        let mut replication_conn = supervisor.connect(ConnectionMode::Replication)?;
        let pid: u32 = query_scalar(&mut replication_conn, "pg_backend_pid()")?;
        let create_slot_sql = format!(
            "CREATE_REPLICATION_SLOT blockdb_snapshot_{pid} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        );
        let result_rows = supervisor
            .run_reporting_blockers(&mut replication_conn, |replication_conn| {
                replication_conn.query(&create_slot_sql)
            })?;
        let Some([_, Some(lsn), Some(snapshot_name), ..]) = result_rows.first().map(Vec::as_slice)
        else {
            return Err(unexpected_response_error(&"a new slot has no snapshot"));
        };
        let lsn = lsn.parse().map_err(|error: String| unexpected_response_error(&error))?;
        conn.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")?;
        conn.query(&format!("SET TRANSACTION SNAPSHOT {}", quote_literal(snapshot_name)))?;

        // A table that is truncated or rewritten after the snapshot looks empty in it. The locks prevent this from now on,
        // and the current catalog shows whether it has happened before.
        let tables = catalog::describe_by_names(conn, supervisor.server, names)?;
        let Some(tables) = tables.into_iter().collect::<Option<Vec<TableDescription>>>() else {
            return Ok(None);
        };
        fail_on_problems(
            &tables.iter().flat_map(TableDescription::all_problems).collect::<Vec<_>>(),
        )?;
        let lock_sql = |it: &TableDescription| {
            format!("{} SELECT FROM {} LIMIT 0;", it.lock_sql(), it.table.sql_table_expression())
        };
        let lock_result = conn.query(&tables.iter().map(lock_sql).collect::<String>());
        let current_tables =
            catalog::describe_by_names(&mut replication_conn, supervisor.server, names)?;
        let mut pairs = tables.iter().zip(current_tables);
        if is_lock_not_available(conn)
            || !pairs.all(|(previous, latest)| {
                latest.is_some_and(|latest| latest.table == previous.table)
            })
        {
            return Ok(None);
        }
        lock_result?;
        Ok(Some(Snapshot { lsn, tables, types: TypeCatalog::load(conn)? }))
    }
}
