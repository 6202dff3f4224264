//! A second session that watches a long statement. It reports what the statement waits for, and ends it if the application
//! would have to wait.

use std::borrow::BorrowMut;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::Result;

use super::server::Server;
use super::{connect, evaluate, passing};
use crate::client::{Address, Connection, Mode};
use crate::progress::{Phase, Progress};
use crate::threads;

/// About the longest time for which a migration waits for a reader.
const GIVE_WAY_SECONDS: f64 = 0.05;
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(crate) struct Supervisor<'a> {
    pub address: &'a Address,
    pub server: &'a Server,
    pub progress: &'a Progress,
    /// Cancels the statement.
    pub stop: &'a AtomicBool,
}

impl Supervisor<'_> {
    /// Opens another session with the same server.
    pub fn connect(self, mode: Mode) -> Result<Connection> {
        let mut connection = connect(self.address, mode)?;
        self.server.recognize(&mut connection).map(|()| connection)
    }

    /// Runs `work`, which locks no table, and reports the transactions that it waits for.
    pub fn reporting<T>(
        self,
        connection: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.run(connection, REPORT_INTERVAL, work, |sql, pid| {
            // `pg_blocking_pids` takes locks that all sessions need, so it only runs during a wait.
            let blocker = format!(
                "(SELECT (pg_blocking_pids(pid))[1] FROM pg_stat_activity WHERE pid = {pid} AND wait_event_type = 'Lock')"
            );
            if let Some(blocker) = evaluate(sql, &blocker)? {
                let reason = format!("a new slot waits for {}", open_transaction(blocker));
                self.progress.hold(Phase::Waiting, &reason);
            }
            Ok(())
        })
    }

    /// Runs `work`, which reads tables. Its session is ended when another one waits for such a table. A cancellation would
    /// not release the locks of a session that is sending rows.
    ///
    /// While `work` is in a transaction, one statement looks up to `looks_max` times, also if this process is suspended. It
    /// keeps a snapshot, and a request to stop waits for it.
    pub fn giving_way<T>(
        self,
        connection: Connection,
        looks_max: u32,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.run(connection, Duration::ZERO, work, |sql, pid| {
            // Null outside of a transaction. The use of `look` makes PostgreSQL read the locks each time.
            let is_awaited = format!(
                "SELECT bool_or(has_waiter) FROM (
                    SELECT bool_or(((l).locktype, (l).mode, (l).granted) = ('relation', 'AccessExclusiveLock', false)) AS has_waiter
                    FROM (SELECT pg_lock_status() AS l FROM pg_sleep({GIVE_WAY_SECONDS} * sign(look))) locks
                    GROUP BY (l).database, (l).relation HAVING bool_or((l).pid = {pid} AND (l).granted)) held"
            );
            let end = format!(
                "SELECT pg_terminate_backend({pid}) FROM (
                    SELECT * FROM (SELECT ({is_awaited}) AS is_awaited FROM (SELECT generate_series(1, {looks_max}) AS look) n) looks
                    WHERE is_awaited IS NOT FALSE LIMIT 1) last WHERE is_awaited"
            );
            match sql.query(&end)?.is_empty() {
                true => Ok(()),
                false => Err(passing(
                    "the reading has given way to a migration or a TRUNCATE of a table; try again",
                )),
            }
        })
    }

    /// Calls `examine` with the process of `connection` until it fails. Its error then explains a failure of `work`.
    fn run<T>(
        self,
        mut connection: impl BorrowMut<Connection>,
        interval: Duration,
        work: impl FnOnce(&mut Connection) -> Result<T>,
        examine: impl Fn(&mut Connection, u32) -> Result<()> + Send,
    ) -> Result<T> {
        let pid: u32 = evaluate(connection.borrow_mut(), "pg_backend_pid()")?;
        let mut sql = self.connect(Mode::Sql)?;
        std::thread::scope(|scope| {
            // Nothing is sent. The channel closes when the work has ended.
            let (running, ended) = channel::<()>();
            let watcher = threads::spawn(scope, "postgres-guard", move || -> Result<()> {
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    if self.stop.load(Ordering::Relaxed) {
                        evaluate::<bool>(&mut sql, &format!("pg_cancel_backend({pid})"))?;
                    }
                    examine(&mut sql, pid)?;
                }
                Ok(())
            })?;
            let result = work(connection.borrow_mut());
            // The end of an owned session also ends a statement that watches it.
            drop((running, connection));
            let watched = threads::join(watcher);
            result.map_err(|error| watched.err().unwrap_or(error))
        })
    }
}

/// Names the transaction of a process. A prepared one has the process 0.
pub(crate) fn open_transaction(pid: u32) -> String {
    match pid {
        0 => "a prepared transaction; pg_prepared_xacts lists it".to_owned(),
        pid => format!("the open transaction of PostgreSQL's process {pid}"),
    }
}
