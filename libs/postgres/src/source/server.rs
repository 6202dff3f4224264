//! The identity of the server, and the settings and rights that logical replication needs.

use blockdb::Result;
use serde::Deserialize;

use super::{NOW_US, evaluate, passing, select, unexpected};
use crate::client::{Connection, TIMELINE, literal};
use crate::lsn::Lsn;

/// The prefix of the message that asks a follower to store its position at once.
pub(crate) const MARK: &str = "blockdb-mark";
/// The content of such a message that also asks for a look at the catalog.
pub(crate) const LOOK: &str = "look";
/// The first key of the followers' advisory locks: "bldb" in ASCII.
const LOCK_CLASS: u32 = 0x626c_6462;

#[derive(Debug, Deserialize)]
pub(crate) struct Server {
    /// The system identifier and the database's OID. Positions and OIDs have a meaning only together with them.
    pub identity: String,
    pub role: String,
    pub database: String,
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
    synchronous: String,
}

impl Server {
    pub fn read(sql: &mut Connection) -> Result<Server> {
        let query = format!(
            "SELECT (SELECT system_identifier FROM pg_control_system()) || '/' || d.oid AS identity, \
            quote_ident(current_user) AS role, quote_ident(d.datname) AS database, \
            has_database_privilege(d.oid, 'CREATE') AS may_create, \
            current_setting('wal_level') AS wal_level, pg_is_in_recovery() AS is_standby, \
            {TIMELINE} AS timeline, {NOW_US} AS now_us, \
            EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolreplication) \
                OR rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE')) AS may_replicate, \
            current_setting('max_replication_slots')::int AS slots_max, \
            (SELECT count(*) FROM pg_replication_slots) AS slots_used, \
            current_setting('max_wal_senders')::int AS senders_max, \
            current_setting('synchronous_standby_names') AS synchronous \
            FROM pg_database d WHERE datname = current_database()"
        );
        select(sql, &query)?.pop().ok_or_else(|| unexpected(&"the database is not in pg_database"))
    }

    /// Fails if the session `other` is connected to another server, as it can be after a failover.
    pub fn recognize(&self, other: &mut Connection) -> Result<()> {
        let found = Server::read(other)?;
        match (&found.identity, found.timeline) == (&self.identity, self.timeline) {
            true => Ok(()),
            false => Err(passing("the address leads to another server now")),
        }
    }

    /// Why the follower must not read now. A promotion or a reload of the settings ends this.
    pub fn obstacle(&self) -> Option<String> {
        match self.is_standby {
            true => Some("the server is a standby; list the primary in the address".to_owned()),
            false => quorum_problem(&self.synchronous),
        }
    }

    /// What prevents logical replication with `new_slots` further slots, and the statements that help.
    pub fn problems(&self, new_slots: u32) -> Vec<String> {
        let mut problems = Vec::new();
        let mut setting = |fault: String, setting: String| {
            problems
                .push(format!("{fault}; run `ALTER SYSTEM SET {setting};` and restart PostgreSQL"));
        };
        if self.wal_level != "logical" {
            setting(format!("wal_level is {}", self.wal_level), "wal_level = logical".to_owned());
        }
        if self.slots_used + new_slots > self.slots_max {
            let used = self.slots_used;
            let max = self.slots_max;
            setting(
                format!(
                    "{used} of {max} replication slots are in use, and {new_slots} more are needed"
                ),
                format!("max_replication_slots = {}", used + 10),
            );
        }
        if self.senders_max < 2 {
            let fault = format!("max_wal_senders is {}", self.senders_max);
            setting(fault, "max_wal_senders = 10".to_owned());
        }
        if !self.may_replicate {
            let role = &self.role;
            problems.push(format!(
                "the role {role} may not use replication; run `ALTER ROLE {role} REPLICATION;`"
            ));
        }
        problems.extend(self.obstacle());
        problems
    }
}

/// With `*`, every replication client counts as a synchronous standby.
fn quorum_problem(synchronous: &str) -> Option<String> {
    synchronous.contains('*').then(|| {
        format!(
            "synchronous_standby_names is {}, so BlockDB would count as a standby for the application's commits; \
             replace * with the names of the standbys",
            literal(synchronous)
        )
    })
}

/// [`wal_end`], if no commit before it can take the follower for a synchronous standby.
pub(crate) fn confirmable(sql: &mut Connection) -> Result<Lsn> {
    let end = wal_end(sql)?;
    let synchronous: String = evaluate(sql, "current_setting('synchronous_standby_names')")?;
    quorum_problem(&synchronous).map_or(Ok(end), |problem| Err(passing(problem)))
}

/// The end of the WAL that is on the server's disk.
pub(crate) fn wal_end(sql: &mut Connection) -> Result<Lsn> {
    evaluate(sql, "pg_current_wal_flush_lsn()")
}

/// Commits a message after which the follower stores its position, also if its tables are idle. Returns a position
/// after all earlier commits.
pub(crate) fn mark(sql: &mut Connection) -> Result<Lsn> {
    evaluate(sql, &format!("pg_logical_emit_message(true, '{MARK}', '')"))
}

/// Like [`mark`], and the follower's coverage then reaches this moment.
pub(crate) fn request_look(sql: &mut Connection) -> Result<Lsn> {
    evaluate(sql, &format!("pg_logical_emit_message(true, '{MARK}', '{LOOK}')"))
}

/// Tries to become the only follower of `slot`, until the session ends. The slot itself cannot serve as the lock, because
/// it is not active while the follower prepares.
pub(crate) fn try_lock(sql: &mut Connection, slot: &str) -> Result<bool> {
    evaluate(sql, &format!("pg_try_advisory_lock({LOCK_CLASS}, hashtext({}))", literal(slot)))
}

/// Whether a follower of `slot` is connected.
pub(crate) fn is_locked(sql: &mut Connection, slot: &str) -> Result<bool> {
    let query = format!(
        "EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database WHERE locktype = 'advisory' \
         AND datname = current_database() AND classid = {LOCK_CLASS} AND objid = hashtext({})::oid AND objsubid = 2)",
        literal(slot)
    );
    evaluate(sql, &query)
}
