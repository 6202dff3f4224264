//! Keeps handles usable after a fork. The child process has a copy of the memory of an open database, but none of its
//! threads, so waiting for such a thread would block forever. Python reports most forks, but
//! programs such as uWSGI fork in C. So each call compares the process id. The child leaks the native objects
//! of its parent instead of closing them. Handles of databases and collections get new ones at their first use, and all
//! others return `closed`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use blockdb::api::calls::Calls;
use blockdb::hosting::system::close_inherited_locks;
use blockdb::{Code, Error};
use pyo3::prelude::*;

use crate::ending;

static FORKS: AtomicU64 = AtomicU64::new(0);
/// The process that `FORKS` describes. 0 until the first call.
static PROCESS: AtomicU32 = AtomicU32::new(0);
static CALLS: LazyLock<ArcSwap<Calls>> = LazyLock::new(ArcSwap::default);

/// Number of forks between the process that started the interpreter and this one.
pub fn forks() -> u64 {
    if PROCESS.load(Ordering::Acquire) != std::process::id() {
        Python::try_attach(|py| forked(py).map_err(|error| error.write_unraisable(py, None)));
    }
    FORKS.load(Ordering::Relaxed)
}

/// The threads for calls of this process.
pub fn calls() -> Arc<Calls> {
    forks();
    CALLS.load_full()
}

/// Gives up what this process has inherited, if it is a new one. Python calls this in the child process after a fork.
#[pyfunction]
pub fn forked(py: Python<'_>) -> PyResult<()> {
    // No Python code runs while this is locked, so it is free during a fork.
    static NOTICING: Mutex<()> = Mutex::new(());
    let noticing = NOTICING.lock().unwrap_or_else(PoisonError::into_inner);
    let known = PROCESS.load(Ordering::Acquire);
    let process = std::process::id();
    if known == 0 || known == process {
        PROCESS.store(process, Ordering::Release);
        return Ok(());
    }
    FORKS.fetch_add(1, Ordering::Relaxed);
    // The parent's calls never end here. Dropping them would close its databases.
    std::mem::forget(CALLS.swap(Arc::default()));
    close_inherited_locks();
    ending::forked();
    #[cfg(unix)]
    let sockets = blockdb::hosting::system::inherited();
    #[cfg(not(unix))]
    let sockets = BTreeMap::new();
    PROCESS.store(process, Ordering::Release);
    drop(noticing);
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
        let Ok(found) = os.call_method1("fstat", (descriptor,)) else { continue };
        let is_socket = stat.call_method1("S_ISSOCK", (found.getattr("st_mode")?,))?.is_truthy()?;
        if is_socket && found.getattr("st_ino")?.eq(inode)? {
            os.call_method1("close", (descriptor,))?;
        }
    }
    Ok(())
}

/// Makes the value of a forked process from that of its parent.
type Renew<T> = fn(&T) -> blockdb::Result<Arc<T>>;

/// A value that can only be used in the process that created it.
pub struct Owned<T: Send + Sync> {
    /// The value of the creating process. It is `None` only during `drop`.
    value: Option<Arc<T>>,
    /// The fork generation in which `value` was created.
    forks: u64,
    /// Creates the replacement for `value` in a forked process.
    renew: Renew<T>,
    /// The value of a forked process.
    renewed: OnceLock<Box<Owned<T>>>,
}

impl<T: Send + Sync> Owned<T> {
    /// A value that returns `closed` in a forked process.
    pub fn new(value: T) -> Self {
        Owned::renewed_by(Arc::new(value), |_| {
            Err(Error::new(
                Code::Closed,
                "this transaction, query or feed began before this process was forked, and belongs to the parent; \
                 begin another one in the child",
            ))
        })
    }

    /// A value that `renew` replaces in a forked process.
    pub fn renewed_by(value: Arc<T>, renew: Renew<T>) -> Self {
        Owned { value: Some(value), forks: forks(), renew, renewed: OnceLock::new() }
    }

    /// Whether the value was created before this process was forked.
    pub fn is_inherited(&self) -> bool {
        self.forks != forks()
    }

    /// The value with which this was created, also if it [is inherited](Owned::is_inherited).
    pub fn first(&self) -> &Arc<T> {
        self.value.as_ref().expect("only drop takes the value")
    }

    /// Returns the value of this process.
    pub fn get(&self) -> blockdb::Result<&Arc<T>> {
        let value = self.first();
        if !self.is_inherited() {
            return Ok(value);
        }
        if let Some(renewed) = self.renewed.get() {
            return renewed.get();
        }
        let renewed = Box::new(Owned::renewed_by((self.renew)(value)?, self.renew));
        self.renewed.get_or_init(|| renewed).get()
    }
}

impl<T: Send + Sync> Drop for Owned<T> {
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
