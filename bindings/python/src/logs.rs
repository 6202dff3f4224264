//! The buffer of `blockdb.logging`. A forked process gets an empty one, because its parent writes the earlier lines.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::{ConnectOptions, Durability, Error, MasterKey, Result};
use blockdb_logs::{FlushTimeout, LogDbKind, LogTarget, Logger, OpenDb, TIMEOUT_MS};
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::database::{Database, DatabaseHandle};
use crate::error::OrRaise;
use crate::fork::ProcessLocal;
use crate::value;
use crate::wait::poll_until;

/// The native part of `blockdb.logging.Handler`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Outbox(ProcessLocal<RunningOutbox>);

struct RunningOutbox {
    /// The buffer and the writing thread of this process.
    outbox: blockdb_logs::Outbox,
    /// The destination, from which a forked process starts its own outbox. `close` can replace it.
    /// It has no lock that a fork could inherit.
    target: ArcSwap<LogTarget>,
    /// The database, if the program has given one.
    database: Option<Arc<DatabaseHandle>>,
}

impl RunningOutbox {
    fn new(target: LogTarget, database: Option<Arc<DatabaseHandle>>) -> Result<Arc<RunningOutbox>> {
        let outbox = blockdb_logs::Outbox::start(target.clone())?;
        Ok(Arc::new(RunningOutbox { outbox, target: ArcSwap::from_pointee(target), database }))
    }

    fn restart_after_fork(&self) -> Result<Arc<RunningOutbox>> {
        let mut target = LogTarget::clone(&self.target.load());
        if let Some(database) = &self.database {
            target.open = borrowing_opener(database.reopen_after_fork());
        }
        RunningOutbox::new(target, self.database.clone())
    }
}

fn borrowing_opener(database: Result<Arc<DatabaseHandle>>) -> OpenDb {
    Arc::new(move || database.as_ref().map(|database| database.db.clone()).map_err(Error::again))
}

/// A folder with the options of `blockdb.open` that all its handles in a process must share.
#[derive(FromPyObject)]
struct Folder(PathBuf, String, u64, Option<String>);

impl Folder {
    fn opener(self) -> OpenDb {
        let Folder(path, durability, memory_mb, master_key) = self;
        Arc::new(move || {
            let options = blockdb_storage::options().durability(Durability::parse(&durability)?);
            let keys = master_key.iter().map(|key| MasterKey::new(key));
            let options = keys.fold(options.memory_mb(memory_mb), |it, key| it.master_key(key));
            blockdb_server::shared(options)?.open(&path)
        })
    }
}

/// Where a handler stores its lines.
#[derive(FromPyObject)]
enum Destination<'py> {
    Database(Bound<'py, Database>),
    Folder(Folder),
    /// Address, token and CA certificate.
    Server(String, Option<String>, Option<String>),
}

impl Outbox {
    fn wait(&self, py: Python<'_>, timeout: FlushTimeout) -> PyResult<bool> {
        let mut wait = self.0.get().or_raise(py)?.outbox.wait(timeout);
        Ok(poll_until(py, None, |time| wait.poll(time))? == Some(true))
    }
}

#[pymethods]
impl Outbox {
    #[new]
    fn new(
        py: Python<'_>,
        destination: Destination<'_>,
        collection: Arg<String>,
        host: String,
        bytes_max: u64,
    ) -> PyResult<Self> {
        let (destination_kind, open, database) = match destination {
            Destination::Database(db) => {
                let database = db.get().0.get().or_raise(py)?;
                (
                    LogDbKind::Borrowed,
                    borrowing_opener(Ok(database.clone())),
                    Some(database.clone()),
                )
            }
            Destination::Folder(folder) => (LogDbKind::Folder, folder.opener(), None),
            Destination::Server(url, token, ca) => {
                let open: OpenDb = Arc::new(move || {
                    let options = ConnectOptions::new().timeout_ms(TIMEOUT_MS);
                    let options = token.iter().fold(options, |options, token| options.token(token));
                    ca.iter().fold(options, |options, ca| options.ca(ca)).connect(&url)
                });
                (LogDbKind::Server, open, None)
            }
        };
        let logger = Logger::Python;
        let collection = collection.0;
        let target = LogTarget {
            logger,
            host,
            collection,
            db_kind: destination_kind,
            open,
            buffer_bytes_max: bytes_max,
        };
        Ok(Outbox(ProcessLocal::with_reopen(
            RunningOutbox::new(target, database).or_raise(py)?,
            RunningOutbox::restart_after_fork,
        )))
    }

    /// Adds a line. Waits for room if the database works, but is slower than the program.
    fn add(&self, py: Python<'_>, document: &Bound<'_, PyAny>) -> PyResult<()> {
        let line = value::document(document).or_raise(py)?;
        while !self.0.get().and_then(|running| running.outbox.add(&line)).or_raise(py)? {
            self.flush(py)?;
        }
        Ok(())
    }

    fn flush(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait(py, FlushTimeout::LogCall)
    }

    fn drain(&self, py: Python<'_>, timeout_ms: Arg<u64>) -> PyResult<bool> {
        let is_stored = self.wait(py, FlushTimeout::Fixed(Duration::from_millis(timeout_ms.0)))?;
        Ok(self.0.get().or_raise(py)?.outbox.take_lost() == 0 && is_stored)
    }

    fn end(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait(py, FlushTimeout::ProcessExit)
    }

    /// Closes the database. A later line opens it again, as `folder` if that is given.
    fn close(&self, py: Python<'_>, folder: Option<Folder>) -> PyResult<bool> {
        let running = self.0.get().or_raise(py)?;
        let open = folder.map(Folder::opener);
        if let Some(open) = open.clone() {
            running
                .target
                .store(Arc::new(LogTarget { open, ..LogTarget::clone(&running.target.load()) }));
        }
        running.outbox.close(open);
        self.flush(py)
    }
}
