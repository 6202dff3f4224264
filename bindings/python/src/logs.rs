//! The buffer of `blockdb.logging`. A forked process gets an empty one, because its parent writes the earlier lines.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::{ConnectOptions, Durability, Error, MasterKey, Result};
use blockdb_logs::{Logger, Open, Patience, Place, TIMEOUT_MS, Target};
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::database::{Database, Home};
use crate::error::OrRaise;
use crate::fork::Owned;
use crate::value;
use crate::wait::until;

/// The native part of `blockdb.logging.Handler`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Outbox(Owned<Started>);

struct Started {
    /// The buffer and the writing thread of this process.
    outbox: blockdb_logs::Outbox,
    /// The destination, from which a forked process starts its own outbox. `close` can replace it.
    /// It has no lock that a fork could inherit.
    target: ArcSwap<Target>,
    /// The database, if the program has given one.
    home: Option<Arc<Home>>,
}

impl Started {
    fn new(target: Target, home: Option<Arc<Home>>) -> Result<Arc<Started>> {
        let outbox = blockdb_logs::Outbox::start(target.clone())?;
        Ok(Arc::new(Started { outbox, target: ArcSwap::from_pointee(target), home }))
    }

    fn renewed(&self) -> Result<Arc<Started>> {
        let mut target = Target::clone(&self.target.load());
        if let Some(home) = &self.home {
            target.open = borrowed(home.renewed());
        }
        Started::new(target, self.home.clone())
    }
}

fn borrowed(home: Result<Arc<Home>>) -> Open {
    Arc::new(move || home.as_ref().map(|home| home.db.clone()).map_err(Error::again))
}

/// A folder with the options of `blockdb.open` that all its handles in a process must share.
#[derive(FromPyObject)]
struct Folder(PathBuf, String, u64, Option<String>);

impl Folder {
    fn opener(self) -> Open {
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
    fn wait(&self, py: Python<'_>, patience: Patience) -> PyResult<bool> {
        let mut wait = self.0.get().or_raise(py)?.outbox.wait(patience);
        Ok(until(py, None, |time| wait.advance(time))? == Some(true))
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
        let (place, open, home) = match destination {
            Destination::Database(db) => {
                let home = db.get().0.get().or_raise(py)?;
                (Place::Borrowed, borrowed(Ok(home.clone())), Some(home.clone()))
            }
            Destination::Folder(folder) => (Place::Folder, folder.opener(), None),
            Destination::Server(url, token, ca) => {
                let open: Open = Arc::new(move || {
                    let options = ConnectOptions::new().timeout_ms(TIMEOUT_MS);
                    let options = token.iter().fold(options, |options, token| options.token(token));
                    ca.iter().fold(options, |options, ca| options.ca(ca)).connect(&url)
                });
                (Place::Server, open, None)
            }
        };
        let logger = Logger::Python;
        let collection = collection.0;
        let target = Target { logger, host, collection, place, open, bytes_max };
        Ok(Outbox(Owned::renewed_by(Started::new(target, home).or_raise(py)?, Started::renewed)))
    }

    /// Adds a line. Waits for room if the database works, but is slower than the program.
    fn add(&self, py: Python<'_>, document: &Bound<'_, PyAny>) -> PyResult<()> {
        let line = value::document(document).or_raise(py)?;
        while !self.0.get().and_then(|own| own.outbox.add(&line)).or_raise(py)? {
            self.flush(py)?;
        }
        Ok(())
    }

    fn flush(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait(py, Patience::Call)
    }

    fn drain(&self, py: Python<'_>, timeout_ms: Arg<u64>) -> PyResult<bool> {
        let is_stored = self.wait(py, Patience::For(Duration::from_millis(timeout_ms.0)))?;
        Ok(self.0.get().or_raise(py)?.outbox.take_lost() == 0 && is_stored)
    }

    fn end(&self, py: Python<'_>) -> PyResult<bool> {
        self.wait(py, Patience::End)
    }

    /// Closes the database. A later line opens it again, as `folder` if that is given.
    fn close(&self, py: Python<'_>, folder: Option<Folder>) -> PyResult<bool> {
        let own = self.0.get().or_raise(py)?;
        let open = folder.map(Folder::opener);
        if let Some(open) = open.clone() {
            own.target.store(Arc::new(Target { open, ..Target::clone(&own.target.load()) }));
        }
        own.outbox.close(open);
        self.flush(py)
    }
}
