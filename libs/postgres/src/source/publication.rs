//! The publication, which selects the tables whose changes PostgreSQL sends.
//!
//! It never has lists of columns. PostgreSQL would refuse the application's updates as soon as a table with such a list gets
//! `REPLICA IDENTITY FULL`, and would not send columns that are added later.

use blockdb::Result;
use serde::Deserialize;

use super::catalog::GENERATED_VERSION;
use super::table::Table;
use super::{passing, select};
use crate::client::{Connection, identifier, literal};

#[derive(Debug, Deserialize)]
pub(crate) struct Publication {
    pub oid: u32,
    /// The transaction that last changed its options. It shows an option that was turned off and on again.
    pub changed_by: String,
    /// Whether it has the options of [`options`].
    is_complete: bool,
    pub is_owned: bool,
    /// Whether it has all tables of the database or of a schema.
    pub is_wide: bool,
    members: Vec<Membership>,
}

#[derive(Debug, Deserialize)]
struct Membership {
    /// A table that is removed and added again gets a new one.
    oid: u32,
    table: u32,
    name: String,
    /// Whether it has no row filter and no list of columns.
    is_whole: bool,
}

impl Publication {
    pub fn read(sql: &mut Connection, name: &str) -> Result<Option<Publication>> {
        let (is_whole, has_schemas) = match sql.server_version() {
            ..150_000 => ("true", "false"),
            _ => (
                "prqual IS NULL AND prattrs IS NULL",
                "EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid)",
            ),
        };
        let generated =
            if sql.server_version() >= GENERATED_VERSION { "pubgencols = 's'" } else { "true" };
        let query = format!(
            "SELECT p.oid::int8, p.xmin::text AS changed_by, pg_has_role(pubowner, 'USAGE') AS is_owned,
                pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot AND {generated} AS is_complete,
                puballtables OR {has_schemas} AS is_wide,
                ARRAY(SELECT json_build_object('oid', r.oid::int8, 'table', prrelid::int8, 'name', prrelid::regclass::text,
                    'is_whole', {is_whole}) FROM pg_publication_rel r WHERE prpubid = p.oid) AS members
            FROM pg_publication p WHERE pubname = {}",
            literal(name)
        );
        Ok(select(sql, &query)?.pop())
    }

    /// The OID of the entry that publishes all rows and columns of a table.
    pub fn membership(&self, table: u32) -> Option<u32> {
        self.members.iter().find(|m| m.table == table && m.is_whole).map(|member| member.oid)
    }
}

fn options(version: u32) -> String {
    let generated =
        if version >= GENERATED_VERSION { ", publish_generated_columns = stored" } else { "" };
    format!(
        "publish = 'insert, update, delete, truncate', publish_via_partition_root = true{generated}"
    )
}

/// The statements after which the publication has exactly `tables`.
pub(crate) fn statements(
    found: Option<&Publication>,
    name: &str,
    tables: &[&Table],
    version: u32,
) -> Vec<String> {
    let (name, options) = (identifier(name), options(version));
    let missing = tables.iter().filter(|t| found.and_then(|p| p.membership(t.oid)).is_none());
    let missing: Vec<String> = missing.map(|table| format!("ONLY {}", table.name.sql())).collect();
    let Some(found) = found else {
        return vec![format!(
            "CREATE PUBLICATION {name} FOR TABLE {} WITH ({options});",
            missing.join(", ")
        )];
    };
    let mut statements = Vec::new();
    if !found.is_complete {
        statements.push(format!("ALTER PUBLICATION {name} SET ({options});"));
    }
    for member in &found.members {
        if !member.is_whole || tables.iter().all(|table| table.oid != member.table) {
            statements.push(format!("ALTER PUBLICATION {name} DROP TABLE ONLY {};", member.name));
        }
    }
    if !missing.is_empty() {
        statements.push(format!("ALTER PUBLICATION {name} ADD TABLE {};", missing.join(", ")));
    }
    statements
}

/// Runs the statements in one transaction. It gives up if a table is locked, because the application's own migrations would
/// have to wait for this statement too.
pub(crate) fn alter(sql: &mut Connection, statements: &[String]) -> Result<()> {
    const LOCK_NOT_AVAILABLE: &str = "55P03";
    match sql.query(&format!("SET LOCAL lock_timeout = '3s'; {}", statements.join(" "))) {
        Err(_) if sql.last_sqlstate() == Some(LOCK_NOT_AVAILABLE) => {
            Err(passing("a table cannot be published yet, because another session has locked it"))
        }
        result => result.map(drop),
    }
}
