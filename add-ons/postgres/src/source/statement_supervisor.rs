//! A second session that watches a long statement. It reports what the statement waits for, and ends it if the application
//! would have to wait.

use std::borrow::BorrowMut;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::Result;

use super::server::ServerInfo;
use super::{connect, query_scalar, transient_error};
use crate::client::{Address, Connection, ConnectionMode};
use crate::progress::{FollowerPhase, FollowerProgress};
use crate::scoped_threads;

/// About the longest time for which a migration waits for a reader.
const LOCK_POLL_INTERVAL_SECONDS: f64 = 0.05;
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(crate) struct StatementSupervisor<'a> {
    pub address: &'a Address,
    pub server: &'a ServerInfo,
    pub progress: &'a FollowerProgress,
    /// Cancels the statement.
    pub stop: &'a AtomicBool,
}

impl StatementSupervisor<'_> {
    /// Opens another session with the same server.
    pub fn connect(self, mode: ConnectionMode) -> Result<Connection> {
        let mut connection = connect(self.address, mode)?;
        self.server.check_same_server(&mut connection).map(|()| connection)
    }

    /// Runs `work`, which locks no table, and reports the transactions that it waits for.
    pub fn run_reporting_blockers<T>(
        self,
        connection: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.run(connection, REPORT_INTERVAL, work, |conn, pid| {
            // `pg_blocking_pids` takes locks that all sessions need, so it only runs during a wait.
            let blocker_query = format!(
                "(SELECT (pg_blocking_pids(pid))[1] FROM pg_stat_activity WHERE pid = {pid} AND wait_event_type = 'Lock')"
            );
            if let Some(blocker) = query_scalar(conn, &blocker_query)? {
                let reason = format!("a new slot waits for {}", describe_open_transaction(blocker));
                self.progress.enter_blocked_phase(FollowerPhase::Waiting, &reason);
            }
            Ok(())
        })
    }

    /// Runs `work`, which reads tables. Its session is ended when another one waits for such a table. A cancellation would
    /// not release the locks of a session that is sending rows.
    ///
    /// While `work` is in a transaction, one statement polls the locks up to `polls_max` times, also if this
    /// process is suspended. It keeps a snapshot, and a request to stop waits for it.
    pub fn run_yielding_to_ddl<T>(
        self,
        connection: Connection,
        polls_max: u32,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.run(connection, Duration::ZERO, work, |conn, pid| {
            // Null outside of a transaction. The use of `look` makes PostgreSQL read the locks each time.
            let is_awaited_sql = format!(
                "SELECT bool_or(has_waiter) FROM (
                    SELECT bool_or(((l).locktype, (l).mode, (l).granted) = ('relation', 'AccessExclusiveLock', false)) AS has_waiter
                    FROM (SELECT pg_lock_status() AS l FROM pg_sleep({LOCK_POLL_INTERVAL_SECONDS} * sign(look))) locks
                    GROUP BY (l).database, (l).relation HAVING bool_or((l).pid = {pid} AND (l).granted)) held"
            );
            let terminate_query = format!(
                "SELECT pg_terminate_backend({pid}) FROM (
                    SELECT * FROM (SELECT ({is_awaited_sql}) AS is_awaited FROM (SELECT generate_series(1, {polls_max}) AS look) n) looks
                    WHERE is_awaited IS NOT FALSE LIMIT 1) last WHERE is_awaited"
            );
            match conn.query(&terminate_query)?.is_empty() {
                true => Ok(()),
                false => Err(transient_error(
                    "the reading has given way to a migration or a TRUNCATE of a table; try again",
                )),
            }
        })
    }

    /// Calls `check_backend` with the process id of `connection` until it fails. Its error then explains a failure of
    /// `work`.
    fn run<T>(
        self,
        mut connection: impl BorrowMut<Connection>,
        interval: Duration,
        work: impl FnOnce(&mut Connection) -> Result<T>,
        check_backend: impl Fn(&mut Connection, u32) -> Result<()> + Send,
    ) -> Result<T> {
        let pid: u32 = query_scalar(connection.borrow_mut(), "pg_backend_pid()")?;
        let mut watcher_connection = self.connect(ConnectionMode::Sql)?;
        std::thread::scope(|scope| {
            // Nothing is sent. The channel closes when the work has ended.
            let (done_sender, done_receiver) = channel::<()>();
            let watcher = scoped_threads::spawn(scope, "postgres-guard", move || -> Result<()> {
                while done_receiver.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    if self.stop.load(Ordering::Relaxed) {
                        query_scalar::<bool>(
                            &mut watcher_connection,
                            &format!("pg_cancel_backend({pid})"),
                        )?;
                    }
                    check_backend(&mut watcher_connection, pid)?;
                }
                Ok(())
            })?;
            let result = work(connection.borrow_mut());
            // The end of an owned session also ends a statement that watches it.
            drop((done_sender, connection));
            let watcher_result = scoped_threads::join(watcher);
            result.map_err(|error| watcher_result.err().unwrap_or(error))
        })
    }
}

/// Names the transaction of a process. A prepared one has the process 0.
pub(crate) fn describe_open_transaction(pid: u32) -> String {
    match pid {
        0 => "a prepared transaction; pg_prepared_xacts lists it".to_owned(),
        pid => format!("the open transaction of PostgreSQL's process {pid}"),
    }
}
