//! The publication, which selects the tables whose changes PostgreSQL sends.
//!
//! It never has lists of columns. PostgreSQL would refuse the application's updates as soon as a table with such a list gets
//! `REPLICA IDENTITY FULL`, and would not send columns that are added later.

use blockdb::Result;
use serde::Deserialize;

use super::catalog::GENERATED_COLUMNS_VERSION;
use super::table::Table;
use super::{is_lock_not_available, query_rows, transient_error};
use crate::client::{Connection, quote_identifier, quote_literal};

#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct Publication {
    pub oid: u32,
    /// The transaction that last changed its options. It shows an option that was turned off and on again.
    #[serde(rename = "changed_by")]
    pub last_change_xid: String,
    /// Whether it has the options of [`publication_options`].
    is_complete: bool,
    /// Whether the role has the rights of its owner.
    pub is_owned: bool,
    /// Whether it has all tables of the database or of a schema.
    pub is_wide: bool,
    members: Vec<Membership>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Membership {
    /// A table that is removed and added again gets a new one.
    oid: u32,
    table: u32,
    name: String,
    /// Whether it has no row filter and no list of columns.
    is_whole: bool,
}

impl Publication {
    pub fn read(conn: &mut Connection, name: &str) -> Result<Option<Publication>> {
        let (is_whole_sql, has_schemas_sql) = match conn.server_version() {
            ..150_000 => ("true", "false"),
            _ => (
                "prqual IS NULL AND prattrs IS NULL",
                "EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid)",
            ),
        };
        let generated_columns_condition = if conn.server_version() >= GENERATED_COLUMNS_VERSION {
            "pubgencols = 's'"
        } else {
            "true"
        };
        let query = format!(
            "SELECT p.oid::int8, p.xmin::text AS changed_by, pg_has_role(pubowner, 'USAGE') AS is_owned,
                pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot AND {generated_columns_condition} AS is_complete,
                puballtables OR {has_schemas_sql} AS is_wide,
                ARRAY(SELECT json_build_object('oid', r.oid::int8, 'table', prrelid::int8, 'name', prrelid::regclass::text,
                    'is_whole', {is_whole_sql}) FROM pg_publication_rel r WHERE prpubid = p.oid ORDER BY r.oid) AS members
            FROM pg_publication p WHERE pubname = {}",
            quote_literal(name)
        );
        Ok(query_rows(conn, &query)?.pop())
    }

    /// The OID of the entry that publishes all rows and columns of a table.
    pub fn membership_oid(&self, table: u32) -> Option<u32> {
        self.members.iter().find(|m| m.table == table && m.is_whole).map(|member| member.oid)
    }
}

fn publication_options(version: u32) -> String {
    let generated_columns_option = if version >= GENERATED_COLUMNS_VERSION {
        ", publish_generated_columns = stored"
    } else {
        ""
    };
    format!(
        "publish = 'insert, update, delete, truncate', publish_via_partition_root = true{generated_columns_option}"
    )
}

/// The statement that creates the publication without tables, or completes its options.
pub(crate) fn create_statement(
    existing: Option<&Publication>,
    name: &str,
    version: u32,
) -> Option<String> {
    let name = quote_identifier(name);
    let options = publication_options(version);
    match existing {
        None => Some(format!("CREATE PUBLICATION {name} WITH ({options});")),
        Some(existing) => {
            (!existing.is_complete).then(|| format!("ALTER PUBLICATION {name} SET ({options});"))
        }
    }
}

/// The statements that remove all other tables than `retained_oids`.
pub(crate) fn drop_table_statements(
    existing: Option<&Publication>,
    name: &str,
    retained_oids: &[u32],
) -> Vec<String> {
    let members = existing.iter().flat_map(|existing| &existing.members);
    let surplus = members.filter(|member| !retained_oids.contains(&member.table));
    surplus.map(|member| drop_table_statement(name, member)).collect()
}

fn drop_table_statement(name: &str, member: &Membership) -> String {
    format!("ALTER PUBLICATION {} DROP TABLE ONLY {};", quote_identifier(name), member.name)
}

/// The statements after which all rows and columns of `table` are published, unless they are already.
pub(crate) fn add_table_statement(
    existing: Option<&Publication>,
    name: &str,
    table: &Table,
) -> Option<String> {
    let drop_prefix = match existing
        .and_then(|existing| existing.members.iter().find(|m| m.table == table.oid))
    {
        Some(member) if member.is_whole => return None,
        Some(member) => drop_table_statement(name, member) + " ",
        None => String::new(),
    };
    let name = quote_identifier(name);
    let table = table.name.to_sql();
    Some(format!("{drop_prefix}ALTER PUBLICATION {name} ADD TABLE ONLY {table};"))
}

/// Runs statements about at most one table, so that it holds no other while it waits. Reads and writes do not wait behind
/// it. The time suffices to make autovacuum leave the table.
pub(crate) fn run_with_lock_timeout(conn: &mut Connection, statements: &str) -> Result<()> {
    match conn.query(&format!("SET LOCAL lock_timeout = '1500ms'; {statements}")) {
        Err(_) if is_lock_not_available(conn) => {
            Err(transient_error("another session has locked the table"))
        }
        result => result.map(drop),
    }
}
