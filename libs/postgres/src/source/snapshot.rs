//! Snapshots at an exact position of the WAL. Only the creation of a slot gives one: it contains the transactions that were
//! committed before the position, and no others.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::{Result, Timestamp};

use super::catalog::{self, Described};
use super::server::Server;
use super::{connect, evaluate, passing, refuse, unexpected};
use crate::client::{Address, Connection, Mode, identifier, literal};
use crate::lsn::Lsn;
use crate::progress::{Phase, Progress};
use crate::settings::TableName;
use crate::threads;
use crate::values::Types;

/// How often a statement that takes long is examined.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// An open transaction that reads a snapshot.
pub(crate) struct Snapshot {
    pub sql: Connection,
    pub lsn: Lsn,
    pub time: Timestamp,
    pub tables: Vec<Described>,
    pub types: Types,
}

/// Makes long statements visible, and cancels them on request.
#[derive(Clone, Copy)]
pub(crate) struct Supervisor<'a> {
    pub address: &'a Address,
    pub progress: &'a Progress,
    pub stop: &'a AtomicBool,
}

impl Snapshot {
    /// Creates the slot `lasting`, or else a temporary one, and opens its snapshot.
    pub fn take(
        supervisor: Supervisor<'_>,
        server: &Server,
        names: &[TableName],
        lasting: Option<&str>,
    ) -> Result<Snapshot> {
        let mut sql = connect(supervisor.address, Mode::Sql)?;
        let mut sender = connect(supervisor.address, Mode::Replication)?;
        let slot = match lasting {
            Some(name) => identifier(name),
            None => format!("blockdb_snapshot_{} TEMPORARY", evaluate::<u32>(&mut sender, PID)?),
        };
        let create = format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput EXPORT_SNAPSHOT");
        let created = supervisor.run(&mut sender, |sender| sender.query(&create))?;
        let Some([_, Some(lsn), Some(exported), ..]) = created.first().map(Vec::as_slice) else {
            return Err(unexpected(&"a new slot has no snapshot"));
        };
        let lsn = lsn.parse().map_err(|error: String| unexpected(&error))?;
        sql.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")?;
        sql.query(&format!("SET TRANSACTION SNAPSHOT {}", literal(exported)))?;
        let time_us = evaluate(&mut sql, "(extract(epoch FROM now()) * 1000000)::int8")?;

        // A table that is truncated or rewritten after the snapshot looks empty in it. The locks prevent this from now on,
        // and the current catalog shows whether it has happened before.
        let changed = || passing("a table was changed while the snapshot began");
        let tables = catalog::by_names(&mut sql, server, names)?;
        let tables: Vec<Described> =
            tables.into_iter().collect::<Option<_>>().ok_or_else(changed)?;
        refuse(&tables.iter().flat_map(|table| table.problems.clone()).collect::<Vec<_>>())?;
        let locked = supervisor.run(&mut sql, |sql| {
            let lock =
                |d: &Described| sql.query(&format!("SELECT FROM {} LIMIT 0", d.table.rows_sql()));
            tables.iter().map(lock).try_for_each(|rows| rows.map(drop))
        });
        let current = catalog::by_names(&mut sender, server, names)?;
        let mut pairs = tables.iter().zip(current);
        if !pairs.all(|(then, now)| now.is_some_and(|now| now.table == then.table)) {
            return Err(changed());
        }
        locked?;
        let types = Types::load(&mut sql)?;
        Ok(Snapshot { sql, lsn, time: Timestamp::from_micros(time_us), tables, types })
    }
}

const PID: &str = "pg_backend_pid()";

impl Supervisor<'_> {
    /// Runs `work`. If it takes long, another session reports the transactions that it waits for.
    pub fn run<T>(
        self,
        connection: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let pid: u32 = evaluate(connection, PID)?;
        std::thread::scope(|scope| {
            // Nothing is sent. The channel closes when the work has ended.
            let (running, ended) = channel::<()>();
            let watcher = threads::spawn(scope, "postgres-wait", move || {
                let mut session = None;
                while ended.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Err(error) = self.examine(&mut session, pid) {
                        return self
                            .progress
                            .note(&format!("cannot watch the snapshot: {}", error.detail()));
                    }
                }
            })?;
            let result = work(connection);
            drop(running);
            threads::join(watcher);
            result
        })
    }

    fn examine(self, session: &mut Option<Connection>, pid: u32) -> Result<()> {
        let sql = match session {
            Some(sql) => sql,
            None => session.insert(connect(self.address, Mode::Sql)?),
        };
        if self.stop.load(Ordering::Relaxed) {
            return evaluate::<bool>(sql, &format!("pg_cancel_backend({pid})")).map(drop);
        }
        // `pg_blocking_pids` takes locks that all sessions need, so it only runs during a wait.
        let blockers = format!(
            "(SELECT pg_blocking_pids(pid) FROM pg_stat_activity WHERE pid = {pid} AND wait_event_type = 'Lock')"
        );
        let blocker =
            evaluate::<Option<Vec<u32>>>(sql, &blockers)?.and_then(|pids| pids.first().copied());
        let reason = match blocker {
            None => return Ok(()),
            Some(0) => "the snapshot waits for a prepared transaction; pg_prepared_xacts lists it"
                .to_owned(),
            Some(pid) => format!(
                "the snapshot waits for the open transaction of PostgreSQL's process {pid}; wait for its end, \
                 or run `SELECT pg_terminate_backend({pid});`"
            ),
        };
        self.progress.hold(Phase::Waiting, &reason);
        Ok(())
    }
}
