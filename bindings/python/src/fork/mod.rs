//! Keeps handles usable after a fork. The child process has a copy of the memory of an open database, but none of its
//! threads, so waiting for such a thread would block forever. Python reports most forks, but
//! programs such as uWSGI fork in C. So each call compares the process id. The child leaks the native objects
//! of its parent instead of closing them. Handles of databases and collections get new ones at their first use, and all
//! others return `closed`.

pub mod reopen;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use blockdb::api::calls::CallExecutor;
use blockdb::unstable::system::close_inherited_locks;
use blockdb::{Code, Error};
use pyo3::prelude::*;

use crate::shutdown;

static FORK_GENERATION: AtomicU64 = AtomicU64::new(0);
/// The process that `FORK_GENERATION` describes. 0 until the first call.
static PROCESS_ID: AtomicU32 = AtomicU32::new(0);
static CALL_POOL: LazyLock<ArcSwap<CallExecutor>> = LazyLock::new(ArcSwap::default);

/// Number of forks between the process that started the interpreter and this one.
pub fn fork_generation() -> u64 {
    if PROCESS_ID.load(Ordering::Acquire) != std::process::id() {
        Python::try_attach(|py| forked(py).map_err(|error| error.write_unraisable(py, None)));
    }
    FORK_GENERATION.load(Ordering::Relaxed)
}

/// The threads for calls of this process.
pub fn call_pool() -> Arc<CallExecutor> {
    fork_generation();
    CALL_POOL.load_full()
}

/// Gives up what this process has inherited, if it is a new one. Python calls this in the child process after a fork.
#[pyfunction]
pub fn forked(py: Python<'_>) -> PyResult<()> {
    // No Python code runs while this is locked, so it is free during a fork.
    static FORK_LOCK: Mutex<()> = Mutex::new(());
    let guard = FORK_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let recorded_pid = PROCESS_ID.load(Ordering::Acquire);
    let current_pid = std::process::id();
    if recorded_pid == 0 || recorded_pid == current_pid {
        PROCESS_ID.store(current_pid, Ordering::Release);
        return Ok(());
    }
    FORK_GENERATION.fetch_add(1, Ordering::Relaxed);
    // The parent's calls never end here. Dropping them would close its databases.
    std::mem::forget(CALL_POOL.swap(Arc::default()));
    close_inherited_locks();
    shutdown::reset_after_fork();
    #[cfg(unix)]
    let sockets = blockdb::unstable::system::take_inherited_sockets();
    #[cfg(not(unix))]
    let sockets = BTreeMap::new();
    PROCESS_ID.store(current_pid, Ordering::Release);
    drop(guard);
    close_inherited_sockets(py, sockets)
}

/// Closes the sockets of shared folders. Their native objects are never used or dropped in this process.
fn close_inherited_sockets(py: Python<'_>, sockets: BTreeMap<i32, u64>) -> PyResult<()> {
    if sockets.is_empty() {
        return Ok(());
    }
    let os = py.import("os")?;
    let stat = py.import("stat")?;
    for (descriptor, inode) in sockets {
        // The parent may have closed the socket, and used its descriptor for something else.
        let Ok(file_stat) = os.call_method1("fstat", (descriptor,)) else { continue };
        let is_socket =
            stat.call_method1("S_ISSOCK", (file_stat.getattr("st_mode")?,))?.is_truthy()?;
        if is_socket && file_stat.getattr("st_ino")?.eq(inode)? {
            os.call_method1("close", (descriptor,))?;
        }
    }
    Ok(())
}

/// Makes the value of a forked process from that of its parent.
type ReopenFn<T> = fn(&T) -> blockdb::Result<Arc<T>>;

/// A value that can only be used in the process that created it.
pub struct ProcessLocal<T: Send + Sync> {
    /// The value of the creating process. It is `None` only during `drop`.
    value: Option<Arc<T>>,
    /// The fork generation in which `value` was created.
    generation: u64,
    /// Creates the replacement for `value` in a forked process.
    reopen: ReopenFn<T>,
    /// The value of a forked process.
    reopened: OnceLock<Box<ProcessLocal<T>>>,
}

impl<T: Send + Sync> ProcessLocal<T> {
    /// A value that returns `closed` in a forked process.
    pub fn new(value: T) -> Self {
        ProcessLocal::with_reopen(Arc::new(value), |_| {
            Err(Error::new(
                Code::Closed,
                "this transaction, query or feed began before this process was forked, and belongs to the parent; \
                 begin another one in the child",
            ))
        })
    }

    /// A value that `reopen` replaces in a forked process.
    pub fn with_reopen(value: Arc<T>, reopen: ReopenFn<T>) -> Self {
        ProcessLocal {
            value: Some(value),
            generation: fork_generation(),
            reopen,
            reopened: OnceLock::new(),
        }
    }

    /// Whether the value was created before this process was forked.
    pub fn is_inherited(&self) -> bool {
        self.generation != fork_generation()
    }

    /// The value with which this was created, also if it [is inherited](ProcessLocal::is_inherited).
    pub fn original_value(&self) -> &Arc<T> {
        self.value.as_ref().expect("only drop takes the value")
    }

    /// Returns the value of this process.
    pub fn get(&self) -> blockdb::Result<&Arc<T>> {
        let value = self.original_value();
        if !self.is_inherited() {
            return Ok(value);
        }
        if let Some(reopened) = self.reopened.get() {
            return reopened.get();
        }
        let reopened = Box::new(ProcessLocal::with_reopen((self.reopen)(value)?, self.reopen));
        self.reopened.get_or_init(|| reopened).get()
    }
}

impl<T: Send + Sync> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.is_inherited() {
            std::mem::forget(value);
            return;
        }
        // Dropping the last handle of a database joins its threads, which may need the interpreter.
        Python::try_attach(|py| py.detach(|| drop(value)));
    }
}
