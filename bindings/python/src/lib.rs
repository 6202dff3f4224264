//! `blockdb._native`: the native part of the Python package. It only converts arguments and results. The public
//! names, their documentation and types are in `python/`.
//!
//! ```text
//!   python/src/blockdb ──▶ database, collection, transaction ──▶ blockdb::Db and its like
//!      (public names)        │ value: dict ⇄ document     ▲
//!                            │ error: code ⇄ exception    │
//!                            ├ arrow: records ⇒ record batches
//!                            ├ wait: releases the interpreter, so that threads and Ctrl-C work
//!                            ├ event_loop: returns results to event loops
//!                            └ shutdown: keeps threads out of Python while the interpreter ends
//! ```

#![allow(
    clippy::disallowed_methods,
    reason = "this crate is not part of the engine; its threads and clocks need no replay"
)]

mod answers;
mod argument;
mod arrow;
mod bulk;
mod collection;
mod database;
mod diff;
mod error;
mod event_loop;
mod feed;
mod first_commit;
mod fork;
mod log_outbox;
mod model_change;
mod period_files;
mod proof;
mod record;
mod scan;
mod shutdown;
mod signals;
mod timeout;
mod transaction;
mod transfer;
mod value;
mod wait;
mod warning;

use pyo3::pymodule;

/// Calls make many small allocations that are freed by threads of the engine. With the allocator of the C library,
/// these take a fifth of the time of an insert.
#[global_allocator]
static ALLOCATOR: blockdb_allocator::GuestAllocator = blockdb_allocator::GuestAllocator;

/// The native part of the package `blockdb`.
#[pymodule(name = "_native", gil_used = false)]
mod native {
    use blockdb::Code;
    use blockdb::api::catalogue::OPERATIONS;
    use pyo3::exceptions::PyImportError;
    use pyo3::prelude::*;
    use pyo3::sync::PyOnceLock;

    #[pymodule_export]
    use crate::answers::check_answer;
    // These check and convert arguments for the Python layer.
    #[pymodule_export]
    use crate::argument::{flag, mapping, operands, split_fields, text, texts, unsigned};
    #[pymodule_export]
    use crate::arrow::arrow_of;
    #[pymodule_export]
    use crate::collection::Collection;
    #[pymodule_export]
    use crate::database::{Database, connect, open, repair, restore, verify_backup};
    #[pymodule_export]
    use crate::diff::{diff, diff_revisions};
    #[pymodule_export]
    use crate::event_loop::Call;
    #[pymodule_export]
    use crate::feed::Feed;
    #[pymodule_export]
    use crate::feed::item::Removal;
    #[pymodule_export]
    use crate::fork::forked;
    #[pymodule_export]
    use crate::log_outbox::Outbox;
    #[pymodule_export]
    use crate::model_change::merge;
    #[pymodule_export]
    use crate::period_files::check_period;
    #[pymodule_export]
    use crate::proof::{check, unpack};
    #[pymodule_export]
    use crate::record::{Record, as_stored, unpickled};
    #[pymodule_export]
    use crate::scan::{Pages, ResultSet};
    #[pymodule_export]
    use crate::shutdown::await_threads;
    #[pymodule_export]
    use crate::transaction::{Transaction, use_contexts};
    #[pymodule_export]
    use crate::transfer::OutputFile;

    /// The version of the engine.
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    /// Refuses a second interpreter, because static variables keep objects of the first. Each has its own `sys`.
    #[pymodule_init]
    fn check_interpreter(module: &Bound<'_, PyModule>) -> PyResult<()> {
        static FIRST_PACKAGE: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
        let py = module.py();
        let sys = py.import("sys")?;
        if FIRST_PACKAGE.get_or_init(py, || sys.clone().unbind()).is(&sys) {
            return Ok(());
        }
        Err(PyImportError::new_err(
            "another interpreter of this process has already imported blockdb; use one process for each interpreter",
        ))
    }

    /// Returns the first module `blockdb` that this process has imported completely. `package` is the current one.
    #[pyfunction]
    fn first_package(py: Python<'_>, package: Py<PyModule>) -> Py<PyModule> {
        static FIRST_PACKAGE: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
        FIRST_PACKAGE.get_or_init(py, || package).clone_ref(py)
    }

    /// Returns all error codes, and for each whether a failed call may be repeated.
    #[pyfunction]
    fn codes() -> Vec<(&'static str, bool)> {
        Code::ALL.iter().map(|code| (code.as_str(), code.retryable())).collect()
    }

    /// Returns all operations with the object they belong to.
    #[pyfunction]
    fn operations() -> Vec<(&'static str, &'static str)> {
        OPERATIONS.iter().map(|operation| (operation.on.as_str(), operation.name)).collect()
    }
}
