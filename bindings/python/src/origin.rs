//! How a forked process reaches a database that its parent has opened. It builds new options, because those of the parent
//! contain its source of random numbers. Clients connect with their first call, so nothing here waits for another process.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use blockdb::hosting::is_in_memory;
use blockdb::{Code, Db, Error, Result};

use crate::database::Home;
use crate::fork::forks;

/// Reopens a database after a fork. A database handle shares it with its collections.
pub struct Origin {
    /// Opens the database in a forked process. It runs while `state` is locked.
    open: Box<dyn Fn() -> Result<Db> + Send + Sync>,
    /// Only a thread that holds the interpreter locks this, so it is not locked during a fork.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Set by `close`. Later forks inherit it, and do not open the database.
    is_closed: bool,
    /// The database of a forked process, with the fork generation in which it was opened.
    renewed: Option<(u64, Weak<Home>)>,
}

impl State {
    fn home(&self) -> Option<Arc<Home>> {
        self.renewed.as_ref().filter(|(of, _)| *of == forks())?.1.upgrade()
    }
}

impl Origin {
    /// For a database that a forked process gets by `open`.
    pub fn new(open: impl Fn() -> Result<Db> + Send + Sync + 'static) -> Arc<Origin> {
        Arc::new(Origin { open: Box::new(open), state: Mutex::default() })
    }

    /// For the database in `path`, which only the parent can use.
    pub fn of_parent(path: &Path) -> Arc<Origin> {
        let advice = match is_in_memory(path) {
            true => "a database in memory cannot be shared, so open a folder with shared=True",
            false => "open it with shared=True, and its handles work in all processes",
        };
        Origin::new(move || {
            let what =
                "the database was opened before this process was forked, and belongs to the parent";
            Err(Error::new(Code::Closed, format!("{what}; {advice}")))
        })
    }

    /// The database of this forked process. The first handle that needs it calls `make`.
    pub fn home(&self, make: impl FnOnce(Db) -> Home) -> Result<Arc<Home>> {
        let mut state = self.state();
        if state.is_closed {
            return Err(Error::new(Code::Closed, "the database was closed"));
        }
        if let Some(home) = state.home() {
            return Ok(home);
        }
        let home = Arc::new(make((self.open)()?));
        state.renewed = Some((forks(), Arc::downgrade(&home)));
        Ok(home)
    }

    /// Marks the handle as closed, also for later forks. Returns the database that this process has reopened, if any.
    pub fn close(&self) -> Option<Arc<Home>> {
        let mut state = self.state();
        state.is_closed = true;
        state.home()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A path that stays valid if a forked process changes its working directory. Opening reports an invalid one.
pub fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// [`absolute`] for an argument that is a key, or the file with a key.
pub fn absolute_if_file(text: &str) -> String {
    let path = Some(PathBuf::from(text)).filter(|path| path.is_file()).map(absolute);
    path.as_deref().and_then(Path::to_str).unwrap_or(text).to_owned()
}
