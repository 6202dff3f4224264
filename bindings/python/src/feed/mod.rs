//! Change feeds.

pub mod item;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::{Code, Stopper, Watch};
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::error::OrRaise;
use crate::feed::item::Item;
use crate::fork::ProcessLocal;
use crate::record::DocumentModel;
use crate::wait::{CallMode, CallResult};

/// A feed of one collection, or of many. Dropping it ends a waiting call.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Feed {
    watch: ProcessLocal<Mutex<Watch>>,
    /// The position at which the feed has begun.
    #[pyo3(get)]
    start_cursor: Option<String>,
    stopper: Option<Stopper>,
    closed: Arc<AtomicBool>,
    style: CallMode,
    model: DocumentModel,
}

impl Feed {
    pub fn new(mode: CallMode, model: DocumentModel, watch: Watch) -> Self {
        let stopper = watch.stopper();
        let start_cursor = watch.cursor().map(str::to_owned);
        let is_closed = Arc::default();
        Feed {
            watch: ProcessLocal::new(Mutex::new(watch)),
            start_cursor,
            stopper,
            closed: is_closed,
            style: mode,
            model,
        }
    }
}

#[pymethods]
impl Feed {
    /// Returns the next items, or the code and the message of a warning. It returns neither if the time is over, or if
    /// the feed or its database was closed. The third result is the cursor after these items.
    fn next(&self, py: Python<'_>, timeout_ms: Arg<Option<u64>>) -> CallResult {
        let watch = self.watch.get().or_raise(py)?.clone();
        let is_closed = self.closed.clone();
        let timeout = timeout_ms.0.map_or(Duration::MAX, Duration::from_millis);
        let model = self.model.clone();
        self.style.call(py, None, move || {
            if is_closed.load(Ordering::Relaxed) {
                return Ok((Vec::new(), None, None));
            }
            // A page waits for the next event, and returns it with the following ones that are available.
            let mut watch = watch.lock().unwrap_or_else(PoisonError::into_inner);
            match watch.page_or_warning(timeout) {
                Ok((events, warning)) => {
                    let items = events.into_iter().map(|event| Item::from_event(event, &model));
                    let warning = warning.map(|it| (it.code, it.message));
                    Ok((items.collect::<Vec<_>>(), warning, watch.cursor().map(str::to_owned)))
                }
                Err(error) if error.code() == Code::Closed => {
                    is_closed.store(true, Ordering::Relaxed);
                    Ok((Vec::new(), None, None))
                }
                Err(error) => Err(error),
            }
        })
    }

    #[getter]
    fn closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Closes the feed, and ends a waiting call of `next`.
    fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        // The stopper of a forked process would use locks of its parent's threads.
        if let Some(stopper) = self.stopper.as_ref().filter(|_| !self.watch.is_inherited()) {
            stopper.stop();
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.close();
    }
}
