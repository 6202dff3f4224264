//! The outbox of `blockdb.logging`: a buffer of log lines that a thread writes to a collection. A forked
//! process gets an empty one, because its parent writes the earlier lines.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::{ConnectOptions, Durability, Error, MasterKey, Result};
use blockdb_logs::{FlushTimeout, LogDbKind, LogTarget, LoggerKind, OpenDb, STALL_TIMEOUT_MS};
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
            target.open_db = borrowing_opener(database.reopen_after_fork());
        }
        RunningOutbox::new(target, self.database.clone())
    }
}

/// Returns a function that hands out the program's own database, or a clone of its error (`Error::again`).
fn borrowing_opener(database: Result<Arc<DatabaseHandle>>) -> OpenDb {
    Arc::new(move || {
        database.as_ref().map(|database| database.db.clone()).map_err(Error::duplicate)
    })
}

/// A folder with the options of `blockdb.open` that all its handles in a process must share.
#[derive(FromPyObject)]
struct FolderOptions(PathBuf, String, u64, Option<String>);

impl FolderOptions {
    fn into_opener(self) -> OpenDb {
        let FolderOptions(path, durability, memory_mb, master_key) = self;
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
    Folder(FolderOptions),
    /// Address, token and CA certificate.
    Server(String, Option<String>, Option<String>),
}

impl Outbox {
    fn wait_for_flush(&self, py: Python<'_>, timeout: FlushTimeout) -> PyResult<bool> {
        let mut pending_flush = self.0.get().or_raise(py)?.outbox.begin_flush(timeout);
        Ok(poll_until(py, None, |poll_timeout| pending_flush.poll(poll_timeout))? == Some(true))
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
        let (destination_kind, open_db, database) = match destination {
            Destination::Database(db) => {
                let database = db.get().0.get().or_raise(py)?;
                (
                    LogDbKind::Borrowed,
                    borrowing_opener(Ok(database.clone())),
                    Some(database.clone()),
                )
            }
            Destination::Folder(folder) => (LogDbKind::Folder, folder.into_opener(), None),
            Destination::Server(url, token, ca) => {
                let open: OpenDb = Arc::new(move || {
                    let options = ConnectOptions::new().timeout_ms(STALL_TIMEOUT_MS);
                    let options = token.iter().fold(options, |options, token| options.token(token));
                    ca.iter().fold(options, |options, ca| options.ca(ca)).connect(&url)
                });
                (LogDbKind::Server, open, None)
            }
        };
        let logger = LoggerKind::Python;
        let collection = collection.0;
        let target = LogTarget {
            logger,
            host_name: host,
            collection,
            db_kind: destination_kind,
            open_db,
            buffer_bytes_max: bytes_max,
        };
        Ok(Outbox(ProcessLocal::with_reopen(
            RunningOutbox::new(target, database).or_raise(py)?,
            RunningOutbox::restart_after_fork,
        )))
    }

    /// Adds a line. Waits for room if the database works, but is slower than the program.
    fn add(&self, py: Python<'_>, document: &Bound<'_, PyAny>) -> PyResult<()> {
        let line = value::to_document(document).or_raise(py)?;
        while !self.0.get().and_then(|running| running.outbox.add(&line)).or_raise(py)? {
            self.flush(py)?;
        }
        Ok(())
    }

    fn flush(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait_for_flush(py, FlushTimeout::LogCall)
    }

    fn drain(&self, py: Python<'_>, timeout_ms: Arg<u64>) -> PyResult<bool> {
        let is_stored =
            self.wait_for_flush(py, FlushTimeout::Fixed(Duration::from_millis(timeout_ms.0)))?;
        Ok(self.0.get().or_raise(py)?.outbox.take_lost_count() == 0 && is_stored)
    }

    fn end(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait_for_flush(py, FlushTimeout::ProcessExit)
    }

    /// Closes the database. A later line opens it again, as `folder` if that is given.
    fn close(&self, py: Python<'_>, folder: Option<FolderOptions>) -> PyResult<bool> {
        let running = self.0.get().or_raise(py)?;
        let open_db = folder.map(FolderOptions::into_opener);
        if let Some(open) = open_db.clone() {
            running.target.store(Arc::new(LogTarget {
                open_db: open,
                ..LogTarget::clone(&running.target.load())
            }));
        }
        running.outbox.close(open_db);
        self.flush(py)
    }
}
