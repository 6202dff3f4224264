//! Import and export of files. `blockdb-transfer` reads the options and does the work.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::channel;

use blockdb::api::calls::current_cancellation_flag;
use blockdb::{Db, Result};
use blockdb_transfer::Caller;
use blockdb_transfer::named_options::TransferCall;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::database::DatabaseHandle;
use crate::error::OrRaise;
use crate::fork::call_pool;
use crate::transaction::enclosing_transactions;
use crate::value;
use crate::wait::{CallMode, CallResult, await_result};

/// How long Ctrl-C waits for the end of the current batch, in milliseconds. A batch that waits for a lock takes longer.
const CANCEL_TIMEOUT_MS: u64 = 5000;

/// Refuses a path among the files of a database, for a file that Python writes.
#[pyfunction]
pub fn check_output(py: Python<'_>, path: Arg<PathBuf>) -> PyResult<()> {
    blockdb_transfer::files::check_output_path(&path.0).or_raise(py)
}

/// Runs `operation`, which returns a report as JSON, on another thread.
pub fn run_transfer(
    py: Python<'_>,
    database: Arc<DatabaseHandle>,
    collection: String,
    options: &Bound<'_, PyAny>,
    operation: impl Fn(TransferCall, &Db) -> Result<String> + Send + 'static,
) -> CallResult {
    // The options are converted like a filter, because they can contain one.
    let options = value::to_filter("options", options).or_raise(py)?;
    let mode = database.call_mode;
    let operation = move || {
        let collection = collection.clone();
        let options = options.clone();
        operation(
            // The stop flag is the only observer: it cancels the transfer, and ignores its progress.
            TransferCall {
                caller: Caller::Python,
                collection,
                options,
                observer: current_cancellation_flag(),
            },
            &database.db,
        )
    };
    match mode {
        CallMode::Async => mode.call(py, None, operation),
        CallMode::Blocking => run_blocking(py, operation),
    }
}

/// Waits for the report. After Ctrl-C it also waits for the call to end, so that the program finds what was stored.
fn run_blocking(
    py: Python<'_>,
    operation: impl FnMut() -> Result<String> + Send + 'static,
) -> CallResult {
    let (report_sender, report_receiver) = channel();
    let (end_sender, end_receiver) = channel();
    let on_done = move |result: Result<String>| {
        let detail = result.as_ref().err().map(|error| error.detail().to_owned());
        // Only one of the two is awaited.
        drop(report_sender.send(result));
        drop(end_sender.send(Ok(detail)));
    };
    let call = enclosing_transactions(py)?.run_within(|| call_pool().start(operation, on_done));
    let interrupt = match await_result(py, report_receiver, None) {
        Ok(result) => {
            return result.expect("waited for without a limit").or_raise(py)?.into_py_any(py);
        }
        Err(interrupt) => interrupt,
    };
    call.cancel();
    // Before Python 3.11, exceptions have no notes.
    if let Some(Ok(Some(detail))) = await_result(py, end_receiver, Some(CANCEL_TIMEOUT_MS))?
        && interrupt.value(py).hasattr("add_note")?
    {
        interrupt.value(py).call_method1("add_note", (detail,))?;
    }
    Err(interrupt)
}
