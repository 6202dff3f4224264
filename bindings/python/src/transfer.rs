//! Import and export of files. `blockdb-transfer` reads the options and does the work.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::channel;

use blockdb::api::calls::stop_flag;
use blockdb::{Db, Result};
use blockdb_transfer::Caller;
use blockdb_transfer::named::Call;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::database::Home;
use crate::error::OrRaise;
use crate::fork::calls;
use crate::transaction::running;
use crate::value;
use crate::wait::{Given, Style, await_answer};

/// How long Ctrl-C waits for the end of the current batch, in milliseconds. A batch that waits for a lock takes longer.
const END_MS_MAX: u64 = 5000;

/// Refuses a path among the files of a database, for a file that Python writes.
#[pyfunction]
pub fn check_output(py: Python<'_>, path: Arg<PathBuf>) -> PyResult<()> {
    blockdb_transfer::files::check_output(&path.0).or_raise(py)
}

/// Runs `act`, which returns a report as JSON, on another thread.
pub fn run(
    py: Python<'_>,
    home: Arc<Home>,
    collection: String,
    options: &Bound<'_, PyAny>,
    act: impl Fn(Call, &Db) -> Result<String> + Send + 'static,
) -> Given {
    let options = value::filter("options", options).or_raise(py)?;
    let style = home.style;
    let act = move || {
        let collection = collection.clone();
        let options = options.clone();
        act(Call { caller: Caller::Python, collection, options, observer: stop_flag() }, &home.db)
    };
    match style {
        Style::Awaited => style.call(py, None, act),
        Style::Blocking => wait(py, act),
    }
}

/// Waits for the report. After Ctrl-C it also waits for the call to end, so that the program finds what was stored.
fn wait(py: Python<'_>, act: impl FnMut() -> Result<String> + Send + 'static) -> Given {
    let (give, report) = channel();
    let (give_end, end) = channel();
    let give_both = move |result: Result<String>| {
        let detail = result.as_ref().err().map(|error| error.detail().to_owned());
        // Only one of the two is awaited.
        drop(give.send(result));
        drop(give_end.send(Ok(detail)));
    };
    let call = running(py)?.within(|| calls().start(act, give_both));
    let interrupt = match await_answer(py, report, None) {
        Ok(result) => {
            return result.expect("waited for without a limit").or_raise(py)?.into_py_any(py);
        }
        Err(interrupt) => interrupt,
    };
    call.cancel();
    // Before Python 3.11, exceptions have no notes.
    if let Some(Ok(Some(detail))) = await_answer(py, end, Some(END_MS_MAX))?
        && interrupt.value(py).hasattr("add_note")?
    {
        interrupt.value(py).call_method1("add_note", (detail,))?;
    }
    Err(interrupt)
}
