//! Finds the calls of a lazy result that would miss the writes of its transaction.
//!
//! `blockdb._lazy` reads such a result before the commit. A call outside the transaction would then silently
//! return the old state. `blockdb._reading` knows whose code makes a call, and raises the error.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use super::{Transaction, TransactionHandle};
use crate::database::DatabaseHandle;

/// The number of results that are being read in this process. While it is zero, a check costs one load.
static READING_COUNT: AtomicUsize = AtomicUsize::new(0);

/// Counts the start or the end of a reading.
#[pyfunction]
pub fn count_reading(has_started: bool) {
    match has_started {
        true => READING_COUNT.fetch_add(1, Ordering::Relaxed),
        false => READING_COUNT.fetch_sub(1, Ordering::Relaxed),
    };
}

/// The data that a call can see. The references are weak, because only a `ProcessLocal` may drop a handle.
#[derive(Clone)]
pub struct Scope {
    database: Weak<DatabaseHandle>,
    /// `None` for the whole database.
    collection: Option<Arc<str>>,
    /// The transaction that makes the call, and so sees its own writes. It is empty outside of transactions.
    transaction: Weak<TransactionHandle>,
}

impl Scope {
    /// The scope of a call outside of transactions.
    pub fn new(database: &Arc<DatabaseHandle>, collection: Option<&str>) -> Self {
        let collection = collection.map(Arc::from);
        Scope { database: Arc::downgrade(database), collection, transaction: Weak::new() }
    }

    /// The scope of a call of `transaction`.
    pub(super) fn within(transaction: &Arc<TransactionHandle>, collection: &str) -> Self {
        let outside = Scope::new(&transaction.database, Some(collection));
        Scope { transaction: Arc::downgrade(transaction), ..outside }
    }

    fn misses_writes_of(&self, transaction: &TransactionHandle) -> bool {
        let written = transaction.written.lock().unwrap_or_else(PoisonError::into_inner);
        let is_written = match self.collection.as_deref() {
            Some(collection) => written.iter().any(|name| name == collection),
            None => !written.is_empty(),
        };
        let is_same =
            |ours: Arc<DatabaseHandle>| ours.db.is_same_database(&transaction.database.db);
        is_written
            && !std::ptr::eq(self.transaction.as_ptr(), transaction)
            && self.database.upgrade().is_none_or(is_same)
    }
}

/// Refuses a call if a lazy result makes it, and if it would miss the writes of this result's transaction.
#[inline]
pub fn check_call(py: Python<'_>, scope: impl FnOnce() -> Scope) -> PyResult<()> {
    match READING_COUNT.load(Ordering::Relaxed) {
        0 => Ok(()),
        _ => check_readings(py, &scope()),
    }
}

#[cold]
fn check_readings(py: Python<'_>, scope: &Scope) -> PyResult<()> {
    static READINGS_FN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    for reading in READINGS_FN.import(py, "blockdb._reading", "current")?.call0()?.try_iter()? {
        let reading = reading?;
        let transaction = reading.getattr("transaction")?.cast_into::<Transaction>()?;
        // A transaction of a parent process has no writes in this process.
        let Ok(handle) = transaction.get().0.get() else { continue };
        if py.detach(|| scope.misses_writes_of(handle)) {
            reading.call_method1("refuse_call", (scope.collection.as_deref(),))?;
        }
    }
    Ok(())
}
