//! How a forked process reaches a database that its parent has opened. It builds new options, because those of the parent
//! contain its source of random numbers. Clients connect with their first call, so nothing here waits for another process.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use blockdb::unstable::is_in_memory;
use blockdb::{Code, Db, Error, Result};

use crate::database::DatabaseHandle;
use crate::fork::fork_generation;

/// Reopens a database after a fork. A database handle shares it with its collections.
pub struct Reopener {
    /// Opens the database in a forked process. It runs while `state` is locked.
    open: Box<dyn Fn() -> Result<Db> + Send + Sync>,
    /// Only a thread that holds the interpreter locks this, so it is not locked during a fork.
    state: Mutex<ReopenState>,
}

#[derive(Default)]
struct ReopenState {
    /// Set by `close`. Later forks inherit it, and do not open the database.
    is_closed: bool,
    /// The database of a forked process, with the fork generation in which it was opened.
    reopened: Option<(u64, Weak<DatabaseHandle>)>,
}

impl ReopenState {
    fn current_database(&self) -> Option<Arc<DatabaseHandle>> {
        self.reopened
            .as_ref()
            .filter(|(generation, _)| *generation == fork_generation())?
            .1
            .upgrade()
    }
}

impl Reopener {
    /// For a database that a forked process gets by `open`.
    pub fn new(open: impl Fn() -> Result<Db> + Send + Sync + 'static) -> Arc<Reopener> {
        Arc::new(Reopener { open: Box::new(open), state: Mutex::default() })
    }

    /// For the database in `path`, which only the parent can use.
    pub fn parent_only(path: &Path) -> Arc<Reopener> {
        let advice = match is_in_memory(path) {
            true => "a database in memory cannot be shared, so open a folder with shared=True",
            false => "open it with shared=True, and its handles work in all processes",
        };
        Reopener::new(move || {
            let problem =
                "the database was opened before this process was forked, and belongs to the parent";
            Err(Error::new(Code::Closed, format!("{problem}; {advice}")))
        })
    }

    /// The database of this forked process. The first handle that needs it calls `make_handle`.
    pub fn get_or_open(
        &self,
        make_handle: impl FnOnce(Db) -> DatabaseHandle,
    ) -> Result<Arc<DatabaseHandle>> {
        let mut state = self.lock_state();
        if state.is_closed {
            return Err(Error::new(Code::Closed, "the database was closed"));
        }
        if let Some(database) = state.current_database() {
            return Ok(database);
        }
        let database = Arc::new(make_handle((self.open)()?));
        state.reopened = Some((fork_generation(), Arc::downgrade(&database)));
        Ok(database)
    }

    /// Marks the handle as closed, also for later forks. Returns the database that this process has reopened, if any.
    pub fn close(&self) -> Option<Arc<DatabaseHandle>> {
        let mut state = self.lock_state();
        state.is_closed = true;
        state.current_database()
    }

    fn lock_state(&self) -> MutexGuard<'_, ReopenState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A path that stays valid if a forked process changes its working directory. Opening reports an invalid one.
pub fn absolute_path(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// [`absolute_path`] for an argument that is a key, or the file with a key.
pub fn absolute_if_file(text: &str) -> String {
    let path = Some(PathBuf::from(text)).filter(|path| path.is_file()).map(absolute_path);
    path.as_deref().and_then(Path::to_str).unwrap_or(text).to_owned()
}
