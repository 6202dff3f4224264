//! The replication slot, for which PostgreSQL keeps the WAL that a follower has not confirmed.

use blockdb::Result;
use serde::Deserialize;

use super::{query_rows, query_scalar, transient_error};
use crate::client::{Connection, quote_identifier, quote_literal};
use crate::lsn::Lsn;

/// The first version that copies slots to standbys.
const FAILOVER_VERSION: u32 = 170_000;

#[derive(Debug, Deserialize)]
pub(crate) struct Slot {
    /// PostgreSQL does not send transactions that were committed before this position. `None` while it creates the slot.
    pub confirmed: Option<Lsn>,
    /// The size of the WAL that PostgreSQL keeps for the slot, from its `restart_lsn` on.
    pub retained_bytes: Option<u64>,
    /// Whether a session reads it.
    pub is_active: bool,
    /// Whether PostgreSQL has removed WAL that the slot needs.
    pub is_lost: bool,
    /// Whether it belongs to this database, and to `pgoutput`. Names of slots are shared by all databases of a server.
    #[serde(rename = "is_suitable")]
    pub is_pgoutput_of_this_database: bool,
    /// Whether PostgreSQL could copy it to standbys, but does not.
    pub lacks_failover: bool,
}

impl Slot {
    pub fn read(conn: &mut Connection, name: &str) -> Result<Option<Slot>> {
        let query = format!(
            "SELECT confirmed_flush_lsn AS confirmed, abs(pg_current_wal_lsn() - restart_lsn)::int8 AS retained_bytes,
                active AS is_active,
                coalesce(wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL, false) AS is_lost,
                coalesce(database = current_database() AND plugin = 'pgoutput', false) AS is_suitable,
                coalesce(to_jsonb(s) ->> 'failover' = 'false', false) AS lacks_failover
            FROM pg_replication_slots s WHERE slot_name = {}",
            quote_literal(name)
        );
        Ok(query_rows(conn, &query)?.pop())
    }
}

/// Creates the slot, and returns the position from which it has all commits. It waits for open transactions, but locks no
/// table.
pub(crate) fn create(conn: &mut Connection, name: &str) -> Result<Lsn> {
    let failover =
        if conn.server_version() >= FAILOVER_VERSION { ", failover => true" } else { "" };
    let call = format!(
        "pg_create_logical_replication_slot({}, 'pgoutput'{failover})",
        quote_literal(name)
    );
    query_scalar(conn, &format!("(SELECT lsn FROM {call})"))
}

/// The command after which standbys copy the slot.
pub(crate) fn enable_failover_command(name: &str) -> String {
    format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", quote_identifier(name))
}

/// Whether the last statement failed because another session uses the slot.
pub(crate) fn last_error_is_slot_in_use(connection: &Connection) -> bool {
    connection.last_sqlstate() == Some("55006")
}

/// Drops the slot if this database has it. Returns whether it existed.
pub(crate) fn remove(conn: &mut Connection, name: &str) -> Result<bool> {
    let query = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
         WHERE slot_name = {} AND database = current_database()",
        quote_literal(name)
    );
    match conn.query(&query) {
        Err(error) if last_error_is_slot_in_use(conn) => Err(transient_error(error.detail())),
        rows => Ok(!rows?.is_empty()),
    }
}

/// The command that streams the transactions that were committed from `start` on.
pub(crate) fn start_command(name: &str, start: Lsn) -> String {
    let name = quote_identifier(name);
    format!(
        "START_REPLICATION SLOT {name} LOGICAL {start} (proto_version '1', publication_names '{name}', messages 'true')"
    )
}
