//! The identity of the server, and the settings and rights that logical replication needs.

use blockdb::Result;
use serde::Deserialize;

use super::catalog::PermissionProblem;
use super::{NOW_US_SQL, query_rows, query_scalar, transient_error, unexpected_response_error};
use crate::client::{Connection, TIMELINE_SQL, quote_literal};
use crate::lsn::Lsn;

/// The prefix of the message that asks a follower to store its position at once.
pub(crate) const FLUSH_REQUEST_PREFIX: &str = "blockdb-mark";
/// The content of such a message that also asks for a check of the catalog.
pub(crate) const CATALOG_CHECK_REQUEST: &str = "look";
/// The first key of the followers' advisory locks: "bldb" in ASCII.
const LOCK_CLASS: u32 = 0x626c_6462;

#[derive(Debug, Deserialize)]
pub(crate) struct ServerInfo {
    /// The system identifier and the database's OID. Positions and OIDs have a meaning only together with them.
    pub identity: String,
    pub role: String,
    pub database: String,
    /// Whether the role has the privilege `CREATE` on the database, which a new publication needs.
    pub may_create: bool,
    pub now_us: i64,
    wal_level: String,
    is_standby: bool,
    /// 0 on a standby.
    pub timeline: u32,
    may_replicate: bool,
    slots_max: u32,
    slots_used: u32,
    senders_max: u32,
    /// The setting `synchronous_standby_names`.
    synchronous: String,
}

impl ServerInfo {
    pub fn read(conn: &mut Connection) -> Result<ServerInfo> {
        let query = format!(
            "SELECT (SELECT system_identifier FROM pg_control_system()) || '/' || d.oid AS identity, \
            quote_ident(current_user) AS role, quote_ident(d.datname) AS database, \
            has_database_privilege(d.oid, 'CREATE') AS may_create, \
            current_setting('wal_level') AS wal_level, pg_is_in_recovery() AS is_standby, \
            {TIMELINE_SQL} AS timeline, {NOW_US_SQL} AS now_us, \
            EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolreplication) \
                OR rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE')) AS may_replicate, \
            current_setting('max_replication_slots')::int AS slots_max, \
            (SELECT count(*) FROM pg_replication_slots) AS slots_used, \
            current_setting('max_wal_senders')::int AS senders_max, \
            current_setting('synchronous_standby_names') AS synchronous \
            FROM pg_database d WHERE datname = current_database()"
        );
        query_rows(conn, &query)?
            .pop()
            .ok_or_else(|| unexpected_response_error(&"the database is not in pg_database"))
    }

    /// Fails if the session `other` is connected to another server, as it can be after a failover.
    pub fn check_same_server(&self, other: &mut Connection) -> Result<()> {
        let found = ServerInfo::read(other)?;
        match (&found.identity, found.timeline) == (&self.identity, self.timeline) {
            true => Ok(()),
            false => Err(transient_error("the address leads to another server now")),
        }
    }

    /// Why the follower must not read now. A promotion or a reload of the settings ends this.
    pub fn blocking_reason(&self) -> Option<String> {
        match self.is_standby {
            true => Some("the server is a standby; list the primary in the address".to_owned()),
            false => synchronous_standby_problem(&self.synchronous),
        }
    }

    /// What prevents logical replication with `new_slots` further slots, and the statements that help.
    pub fn replication_problems(&self, new_slots: u32) -> Vec<String> {
        let role_problem = self.role_problem().map(|it| it.to_string());
        self.setting_problems(new_slots).into_iter().chain(role_problem).collect()
    }

    pub fn role_problem(&self) -> Option<PermissionProblem> {
        let role = &self.role;
        (!self.may_replicate).then(|| PermissionProblem {
            fault: format!("the role {role} may not use replication"),
            statement: format!("ALTER ROLE {role} REPLICATION;"),
        })
    }

    /// [`Self::replication_problems`] without that of the role.
    pub fn setting_problems(&self, new_slots: u32) -> Vec<String> {
        let mut problems = Vec::new();
        let mut add_setting_problem = |fault: String, assignment: String| {
            problems.push(format!(
                "{fault}; run `ALTER SYSTEM SET {assignment};` and restart PostgreSQL"
            ));
        };
        if self.wal_level != "logical" {
            add_setting_problem(
                format!("wal_level is {}", self.wal_level),
                "wal_level = logical".to_owned(),
            );
        }
        if self.slots_used + new_slots > self.slots_max {
            let used = self.slots_used;
            let max = self.slots_max;
            add_setting_problem(
                format!(
                    "{used} of {max} replication slots are in use, and {new_slots} more are needed"
                ),
                format!("max_replication_slots = {}", used + 10),
            );
        }
        if self.senders_max < 2 {
            let fault = format!("max_wal_senders is {}", self.senders_max);
            add_setting_problem(fault, "max_wal_senders = 10".to_owned());
        }
        problems.extend(self.blocking_reason());
        problems
    }
}

/// With `*`, every replication client counts as a synchronous standby.
fn synchronous_standby_problem(standby_names: &str) -> Option<String> {
    standby_names.contains('*').then(|| {
        format!(
            "synchronous_standby_names is {}, so BlockDB would count as a standby for the application's commits; \
             replace * with the names of the standbys",
            quote_literal(standby_names)
        )
    })
}

/// [`wal_end`], if no commit before it can take the follower for a synchronous standby.
pub(crate) fn confirmable_lsn(conn: &mut Connection) -> Result<Lsn> {
    let wal_end_lsn = wal_end(conn)?;
    let standby_names: String = query_scalar(conn, "current_setting('synchronous_standby_names')")?;
    synchronous_standby_problem(&standby_names)
        .map_or(Ok(wal_end_lsn), |problem| Err(transient_error(problem)))
}

/// The end of the WAL that is on the server's disk.
pub(crate) fn wal_end(conn: &mut Connection) -> Result<Lsn> {
    query_scalar(conn, "pg_current_wal_flush_lsn()")
}

/// Commits a message after which the follower stores its position, also if its tables are idle. Returns a position
/// after all earlier commits.
pub(crate) fn emit_watermark(conn: &mut Connection) -> Result<Lsn> {
    query_scalar(conn, &format!("pg_logical_emit_message(true, '{FLUSH_REQUEST_PREFIX}', '')"))
}

/// Like [`emit_watermark`], and the follower then checks the catalog, so that its history is known to be complete
/// up to this moment.
pub(crate) fn request_catalog_check(conn: &mut Connection) -> Result<Lsn> {
    query_scalar(
        conn,
        &format!(
            "pg_logical_emit_message(true, '{FLUSH_REQUEST_PREFIX}', '{CATALOG_CHECK_REQUEST}')"
        ),
    )
}

/// Tries to become the only follower of `slot`, until the session ends. The slot itself cannot serve as the lock, because
/// it is not active while the follower prepares.
pub(crate) fn try_acquire_follower_lock(conn: &mut Connection, slot: &str) -> Result<bool> {
    query_scalar(
        conn,
        &format!("pg_try_advisory_lock({LOCK_CLASS}, hashtext({}))", quote_literal(slot)),
    )
}

/// Whether a follower of `slot` is connected.
pub(crate) fn is_follower_connected(conn: &mut Connection, slot: &str) -> Result<bool> {
    let query = format!(
        "EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database WHERE locktype = 'advisory' \
         AND datname = current_database() AND classid = {LOCK_CLASS} AND objid = hashtext({})::oid AND objsubid = 2)",
        quote_literal(slot)
    );
    query_scalar(conn, &query)
}
