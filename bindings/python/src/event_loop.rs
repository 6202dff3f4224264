//! Awaited calls. They run on native threads, and complete a future of the event loop that was running at their start.
//! Results that arrive together are delivered by one callback, because each callback needs the interpreter and wakes
//! the loop.
//!
//! ```text
//!   event loop ── start ──▶ blockdb::api::calls ── result ──▶ ready ── call_soon_threadsafe ──▶ event loop: set_result
//! ```

use std::cell::RefCell;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use blockdb::Result;
use blockdb::api::calls;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use crate::error::{OrRaise, to_py_err};
use crate::timeout::{CallTimeout, run_with_timeout};
use crate::wait::{CallOutput, CallResult, must_not_block_long};
use crate::{fork, shutdown};

thread_local! {
    /// The event loop of this thread, if calls are pending.
    static CURRENT_INBOX: RefCell<Weak<LoopInbox>> = const { RefCell::new(Weak::new()) };
}

/// An event loop with pending calls.
struct LoopInbox {
    /// The asyncio loop that the futures belong to.
    event_loop: Py<PyAny>,
    /// The bound method of `event_loop`, with which native threads schedule `Deliver`.
    call_soon_threadsafe: Py<PyAny>,
    /// Native threads add results, and the loop takes all of them. The thread that adds the first
    /// one schedules the callback. It releases this lock before it takes the interpreter.
    finished_calls: Mutex<Vec<FinishedCall>>,
}

/// The result of a call, to be converted on the thread of the event loop.
struct FinishedCall {
    /// The future that the program awaits. It may have been cancelled meanwhile.
    future: Py<PyAny>,
    /// Makes the Python value or exception of the result.
    convert: Box<dyn FnOnce(Python<'_>) -> CallResult + Send>,
}

/// Starts a call. Returns its future, an instance of `blockdb._futures.CallFuture`. `is_brief` means that it ends soon after
/// it is cancelled.
pub fn start<T: CallOutput>(
    py: Python<'_>,
    is_brief: bool,
    timeout: Option<CallTimeout>,
    mut operation: impl FnMut() -> Result<T> + Send + 'static,
) -> CallResult {
    static FUTURE_CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    // The loops of other threads get no more results when the program ends.
    if must_not_block_long(py)? {
        shutdown::cancel_shutdown();
    }
    let inbox = LoopInbox::current(py)?;
    let future = FUTURE_CLASS.import(py, "blockdb._futures", "CallFuture")?;
    let future = future.call1((&inbox.event_loop, is_brief))?.unbind();
    if let Some(timeout) = timeout {
        let error = timeout.error().map(|error| to_py_err(py, &error).into_value(py));
        let arguments = (timeout.after_ms, timeout.outcome_wait_ms(), error);
        future.call_method1(py, "set_timeout", arguments)?;
    }
    let pending_future = future.clone_ref(py);
    let operation = move || run_with_timeout(&mut operation);
    let call = fork::call_pool().start(operation, move |result| {
        let convert = Box::new(move |py: Python<'_>| result.or_raise(py)?.into_py_any(py));
        inbox.push(FinishedCall { future: pending_future, convert });
    });
    future.setattr(py, "call", Call(call))?;
    Ok(future)
}

impl LoopInbox {
    /// Returns the inbox of the running event loop.
    fn current(py: Python<'_>) -> PyResult<Arc<LoopInbox>> {
        static GET_RUNNING_LOOP: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let event_loop = GET_RUNNING_LOOP.import(py, "asyncio", "get_running_loop")?.call0()?;
        let cached = CURRENT_INBOX.with(|inbox| inbox.borrow().upgrade());
        if let Some(inbox) = cached.filter(|inbox| inbox.event_loop.is(&event_loop)) {
            return Ok(inbox);
        }
        let inbox = Arc::new(LoopInbox {
            call_soon_threadsafe: event_loop.getattr("call_soon_threadsafe")?.unbind(),
            event_loop: event_loop.unbind(),
            finished_calls: Mutex::default(),
        });
        CURRENT_INBOX.with(|cached| *cached.borrow_mut() = Arc::downgrade(&inbox));
        Ok(inbox)
    }

    /// Passes a result to the event loop.
    fn push(self: Arc<Self>, finished: FinishedCall) {
        let mut finished_calls = self.finished_calls.lock().unwrap_or_else(PoisonError::into_inner);
        finished_calls.push(finished);
        if finished_calls.len() > 1 {
            // The callback for the first one delivers this one, too.
            return;
        }
        drop(finished_calls);
        let schedule_result = shutdown::attach_unless_shutting_down(|py| {
            let deliver = Deliver(self.clone());
            if self.call_soon_threadsafe.call1(py, (deliver,)).is_err() {
                // The event loop was closed, so nothing waits for its results.
                drop(self.drain());
            }
        });
        if schedule_result.is_none() {
            // The process is ending.
            drop(self.drain());
        }
    }

    fn drain(&self) -> Vec<FinishedCall> {
        std::mem::take(&mut *self.finished_calls.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The callback that completes futures.
#[pyclass(frozen, module = "blockdb._native")]
struct Deliver(Arc<LoopInbox>);

#[pymethods]
impl Deliver {
    fn __call__(&self, py: Python<'_>) -> PyResult<()> {
        for FinishedCall { future, convert } in self.0.drain() {
            // It is done if the caller has cancelled it, or if its time is over.
            if future.call_method0(py, "done")?.is_truthy(py)? {
                future.call_method0(py, "end")?;
                continue;
            }
            match convert(py) {
                Ok(value) => future.call_method1(py, "set_result", (value,))?,
                Err(error) => future.call_method1(py, "set_exception", (error,))?,
            };
        }
        Ok(())
    }
}

/// A running call.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Call(calls::Call);

#[pymethods]
impl Call {
    /// Ends the call if it waits for a lock or for news.
    fn cancel(&self) {
        self.0.cancel();
    }
}
