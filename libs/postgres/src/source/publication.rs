//! The publication, which selects the tables whose changes PostgreSQL sends.
//!
//! It never has lists of columns. PostgreSQL would refuse the application's updates as soon as a table with such a list gets
//! `REPLICA IDENTITY FULL`, and would not send columns that are added later.

use blockdb::Result;
use serde::Deserialize;

use super::catalog::GENERATED_VERSION;
use super::table::Table;
use super::{is_locked_out, passing, select};
use crate::client::{Connection, identifier, literal};

#[derive(Debug, PartialEq, Deserialize)]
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
                    'is_whole', {is_whole}) FROM pg_publication_rel r WHERE prpubid = p.oid ORDER BY r.oid) AS members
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

/// The statement that creates the publication without tables, or completes its options.
pub(crate) fn creation(found: Option<&Publication>, name: &str, version: u32) -> Option<String> {
    let name = identifier(name);
    let options = options(version);
    match found {
        None => Some(format!("CREATE PUBLICATION {name} WITH ({options});")),
        Some(found) => {
            (!found.is_complete).then(|| format!("ALTER PUBLICATION {name} SET ({options});"))
        }
    }
}

/// The statements that remove all other tables than `kept`.
pub(crate) fn removals(found: Option<&Publication>, name: &str, kept: &[u32]) -> Vec<String> {
    let members = found.iter().flat_map(|found| &found.members);
    let surplus = members.filter(|member| !kept.contains(&member.table));
    surplus.map(|member| removal(name, member)).collect()
}

fn removal(name: &str, member: &Membership) -> String {
    format!("ALTER PUBLICATION {} DROP TABLE ONLY {};", identifier(name), member.name)
}

/// The statements after which all rows and columns of `table` are published, unless they are already.
pub(crate) fn addition(found: Option<&Publication>, name: &str, table: &Table) -> Option<String> {
    let first = match found.and_then(|found| found.members.iter().find(|m| m.table == table.oid)) {
        Some(member) if member.is_whole => return None,
        Some(member) => removal(name, member) + " ",
        None => String::new(),
    };
    let name = identifier(name);
    let table = table.name.sql();
    Some(format!("{first}ALTER PUBLICATION {name} ADD TABLE ONLY {table};"))
}

/// Runs statements about at most one table, so that it holds no other while it waits. Reads and writes do not wait behind
/// it. The time suffices to make autovacuum leave the table.
pub(crate) fn alter(sql: &mut Connection, statements: &str) -> Result<()> {
    match sql.query(&format!("SET LOCAL lock_timeout = '1500ms'; {statements}")) {
        Err(_) if is_locked_out(sql) => Err(passing("another session has locked the table")),
        result => result.map(drop),
    }
}
