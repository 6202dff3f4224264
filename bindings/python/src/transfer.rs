//! Import and export of files. `blockdb-transfer` reads the options and does the work.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::channel;

use blockdb::api::calls::current_cancellation_flag;
use blockdb::unstable::system::Mutex;
use blockdb::{Db, Error, Result};
use blockdb_transfer::named_options::TransferCall;
use blockdb_transfer::{Caller, files};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::database::DatabaseHandle;
use crate::error::OrRaise;
use crate::fork::call_pool;
use crate::transaction::enclosing_transactions;
use crate::value;
use crate::wait::{CallMode, CallResult, await_result, run_without_gil};

/// How long Ctrl-C waits for the end of the current batch, in milliseconds. A batch that waits for a lock takes longer.
const CANCEL_TIMEOUT_MS: u64 = 5000;

/// A file that Python writes. It replaces an earlier file as an export does.
#[pyclass(frozen, module = "blockdb._native")]
pub struct OutputFile {
    path: PathBuf,
    /// `None` after `commit` or `discard`. A cancelled task discards the file while another thread writes it, so this is only
    /// locked without the GIL.
    output: Mutex<Option<files::OutputFile>>,
}

#[pymethods]
impl OutputFile {
    #[new]
    fn new(py: Python<'_>, path: Arg<PathBuf>) -> PyResult<Self> {
        let path = path.0;
        let output = run_without_gil(py, || files::OutputFile::create(&path))?;
        Ok(OutputFile { path, output: Mutex::new(Some(output)) })
    }

    /// pyarrow asks for this before it writes.
    #[getter]
    fn closed(&self, py: Python<'_>) -> bool {
        py.detach(|| self.output.lock().is_none())
    }

    fn write(&self, py: Python<'_>, data: &[u8]) -> PyResult<()> {
        run_without_gil(py, || {
            let output = self.output.lock();
            let mut file =
                output.as_ref().ok_or_else(|| Error::invalid("the file is closed"))?.file();
            file.write_all(data).map_err(|error| Error::storage("write", &self.path, error))
        })
    }

    fn commit(&self, py: Python<'_>) -> PyResult<()> {
        run_without_gil(py, || {
            let output = self.output.lock().take();
            output.map_or(Ok(()), files::OutputFile::commit)
        })
    }

    fn discard(&self, py: Python<'_>) {
        py.detach(|| *self.output.lock() = None);
    }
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
    if let Some(Ok(Some(detail))) = await_result(py, end_receiver, Some(CANCEL_TIMEOUT_MS))? {
        interrupt.add_note(py, detail)?;
    }
    Err(interrupt)
}
