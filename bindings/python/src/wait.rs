//! Makes calls that may block, without holding the interpreter, so that other Python threads can run. A handle either
//! returns results, or futures for `blockdb.aio` (`event_loop.rs`).
//!
//! A read, or a call on one record, runs on the caller's thread. When it has to wait for a lock or a server, it
//! returns, and runs again after the wait (`core/src/host/suspension.rs`). Meanwhile the thread handles signals, or
//! lets other greenlets of gevent run. A long read handles signals as it goes (`signals.rs`). Other calls can work for a
//! long time. They run on another thread if they have a timeout, or if the caller's thread handles signals or greenlets.
//!
//! So Ctrl-C raises `KeyboardInterrupt` immediately. A read, or a call that waits for a lock, then ends. Any other
//! continues to its end, so a write happens completely or not at all. Timeouts work in the same way.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel, sync_channel};
use std::time::{Duration, Instant};

use blockdb::unstable::supervision::{BlockingLimit, ResumableCall, try_non_blocking};
use blockdb::{Code, Error, Result};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use pyo3::{IntoPyObjectExt, intern};

use crate::error::{OrRaise, to_py_err};
use crate::event_loop;
use crate::fork::{call_pool, fork_generation};
use crate::signals::{SIGNAL_POLL_INTERVAL, run_handling_signals};
use crate::timeout::{CallTimeout, Effect, run_with_timeout};
use crate::transaction::enclosing_transactions;

/// How long a wait blocks the other greenlets of its thread. Most calls end within this time.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The result of a call, or a future with the result.
pub type CallResult = PyResult<Py<PyAny>>;

/// A result that can be sent to another thread, and converted to a Python object there.
pub trait CallOutput: Send + 'static + for<'py> IntoPyObject<'py> {}
impl<T: Send + 'static + for<'py> IntoPyObject<'py>> CallOutput for T {}

/// The result `None`.
pub struct NoneResult;

impl<'py> IntoPyObject<'py> for NoneResult {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = Infallible;

    fn into_pyobject(self, py: Python<'py>) -> std::result::Result<Self::Output, Infallible> {
        Ok(py.None().into_bound(py))
    }
}

/// How the calls of a handle return their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallMode {
    /// They block, and return the result.
    Blocking,
    /// They return a future for the running event loop.
    Async,
}

impl CallMode {
    /// Returns the mode of `blockdb.aio` if `is_async` is set.
    pub fn from_awaited(is_async: bool) -> Self {
        if is_async { CallMode::Async } else { CallMode::Blocking }
    }

    /// Makes a call that may block, for at most `timeout_ms`. It stores no records. `operation` runs again from its
    /// beginning if the call has to wait.
    pub fn call<T: CallOutput>(
        self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        operation: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallResult {
        self.call_within(py, CallTimeout::new(timeout_ms, Effect::Nothing), operation)
    }

    /// Like [`CallMode::call`], for a call with any effect.
    pub fn call_within<T: CallOutput>(
        self,
        py: Python<'_>,
        timeout: Option<CallTimeout>,
        operation: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallResult {
        match self {
            CallMode::Blocking => run_interruptible(py, timeout, operation),
            // The second argument of `start` says whether the call ends soon after it is cancelled.
            CallMode::Async => event_loop::start(py, false, timeout, operation),
        }
    }

    /// Makes a call that does little work, but can wait for a lock, for new records or for a server.
    pub fn call_lightweight<T: CallOutput>(
        self,
        py: Python<'_>,
        timeout: Option<CallTimeout>,
        operation: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallResult {
        match self {
            CallMode::Blocking if timeout.is_some() => run_interruptible(py, timeout, operation),
            CallMode::Blocking => run_inline(py, operation)?.into_py_any(py),
            CallMode::Async => event_loop::start(py, true, timeout, operation),
        }
    }

    /// Whether this thread can run a long read, because it has neither an event loop nor greenlets.
    pub fn reads_without_attempt(self, py: Python<'_>) -> PyResult<bool> {
        Ok(self == CallMode::Blocking && blocking_limit(py)? == BlockingLimit::Long)
    }

    /// Reads an embedded database outside of transactions. The read can be short or long.
    pub fn call_embedded_read<T: CallOutput>(
        self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        mut read: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallResult {
        if timeout_ms.is_none() && self.reads_without_attempt(py)? {
            return match must_not_block_long(py)? {
                true => run_handling_signals(py, read)?.into_py_any(py),
                false => run_without_gil(py, read)?.into_py_any(py),
            };
        }
        match self.attempt(py, &mut read) {
            Some(result) => result,
            None => self.call(py, timeout_ms, read),
        }
    }

    /// Runs a call of an embedded database on this thread, if it is short and has its data in memory. Otherwise it
    /// has no effect, and returns `None`.
    pub fn attempt<T: CallOutput>(
        self,
        py: Python<'_>,
        operation: impl FnOnce() -> Result<T> + Send,
    ) -> Option<CallResult> {
        let result = py.detach(|| try_non_blocking(operation))?;
        Some(result.or_raise(py).and_then(|output| self.ready(py, output)))
    }

    /// Returns a result that is already there.
    pub fn ready<T: CallOutput>(self, py: Python<'_>, output: T) -> CallResult {
        static READY: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        match self {
            CallMode::Blocking => output.into_py_any(py),
            CallMode::Async => {
                Ok(READY.import(py, "blockdb._futures", "ready")?.call1((output,))?.unbind())
            }
        }
    }

    /// Makes a call that never blocks for long.
    pub fn call_non_blocking<T: CallOutput>(
        self,
        py: Python<'_>,
        operation: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallResult {
        match self {
            CallMode::Blocking => {
                let enclosing = enclosing_transactions(py)?;
                run_without_gil(py, || enclosing.run_within(operation))?.into_py_any(py)
            }
            // A read from the disk would delay the event loop.
            CallMode::Async => event_loop::start(py, true, None, operation),
        }
    }
}

/// Runs an operation that never blocks for long.
pub fn run_without_gil<T: Send>(
    py: Python<'_>,
    operation: impl FnOnce() -> Result<T> + Send,
) -> PyResult<T> {
    py.detach(operation).or_raise(py)
}

/// Runs an operation on this thread. It must not work for long, but can wait.
fn run_inline<T: Send>(
    py: Python<'_>,
    mut operation: impl FnMut() -> Result<T> + Send,
) -> PyResult<T> {
    let enclosing = enclosing_transactions(py)?;
    if !must_not_block_long(py)? {
        return run_without_gil(py, || enclosing.run_within(operation));
    }
    let (wakeup_sender, mut wakeups) = sync_channel(1);
    // A full channel already has a signal.
    let call = ResumableCall::with_blocking_limit(blocking_limit(py)?, move || {
        _ = wakeup_sender.try_send(())
    });
    let mut run = || py.detach(|| call.run(|| enclosing.clone().run_within(&mut operation)));
    loop {
        if let Some(result) = run() {
            return result.or_raise(py);
        }
        let wakeups = &mut wakeups;
        if let Err(interrupt) = poll_until(py, call.wait_timeout(), move |poll_timeout| {
            wakeups.recv_timeout(poll_timeout).ok()
        }) {
            // This run leaves the queue of the lock. The caller gets the interrupt instead of its result.
            call.cancel();
            drop(run());
            return Err(interrupt);
        }
    }
}

/// How long a call may block a thread that handles signals or runs greenlets.
fn blocking_limit(py: Python<'_>) -> PyResult<BlockingLimit> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let modules = MODULES.import(py, "sys", "modules")?;
    let has_greenlets = modules.contains(intern!(py, "gevent.monkey"))?;
    Ok(if has_greenlets { BlockingLimit::Short } else { BlockingLimit::Long })
}

/// Runs an operation that may work for long.
fn run_interruptible<T: CallOutput>(
    py: Python<'_>,
    timeout: Option<CallTimeout>,
    mut operation: impl FnMut() -> Result<T> + Send + 'static,
) -> CallResult {
    if timeout.is_none() && !must_not_block_long(py)? {
        return run_inline(py, operation)?.into_py_any(py);
    }
    let (sender, mut receiver) = channel();
    let operation = move || run_with_timeout(&mut operation);
    // After a timeout or a signal, nothing receives the result.
    let call = enclosing_transactions(py)?
        .run_within(|| call_pool().start(operation, move |result| drop(sender.send(result))));
    let mut result = receive(py, &mut receiver, timeout.map(|timeout| timeout.after_ms));
    if !matches!(result, Ok(Some(_))) {
        call.cancel();
    }
    if let Some(wait_ms) = timeout.and_then(CallTimeout::outcome_wait_ms)
        && matches!(result, Ok(None))
    {
        result = receive(py, &mut receiver, Some(wait_ms));
    }
    match result? {
        Some(result) => result.or_raise(py)?.into_py_any(py),
        None => match timeout.and_then(CallTimeout::error) {
            Some(error) => Err(to_py_err(py, &error)),
            None => Ok(py.None()),
        },
    }
}

/// Waits for the result of another thread. Returns `None` after the timeout.
pub fn await_result<T: Send>(
    py: Python<'_>,
    mut receiver: Receiver<Result<T>>,
    timeout_ms: Option<u64>,
) -> PyResult<Option<Result<T>>> {
    receive(py, &mut receiver, timeout_ms)
}

/// [`await_result`] for a receiver that is used again.
fn receive<T: Send>(
    py: Python<'_>,
    receiver: &mut Receiver<Result<T>>,
    timeout_ms: Option<u64>,
) -> PyResult<Option<Result<T>>> {
    poll_until(py, timeout_ms.map(Duration::from_millis), move |poll_timeout| {
        match receiver.recv_timeout(poll_timeout) {
            Ok(result) => Some(result),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                let error = Error::new(Code::Internal, "the call ended by a panic");
                Some(Err(error.with_unknown_outcome()))
            }
        }
    })
}

/// Repeats `poll`, which blocks for at most the given time, until it has a result. In between, signals are handled and other
/// greenlets run. Returns `None` after the timeout.
pub fn poll_until<T: Send>(
    py: Python<'_>,
    timeout: Option<Duration>,
    mut poll: impl FnMut(Duration) -> Option<T> + Send,
) -> PyResult<Option<T>> {
    static YIELD_TO_GREENLETS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let started = Instant::now();
    let timeout = timeout.unwrap_or(Duration::MAX);
    let mut poll_interval =
        if must_not_block_long(py)? { FIRST_POLL_INTERVAL } else { Duration::MAX };
    loop {
        let remaining = timeout.saturating_sub(started.elapsed());
        let result = py.detach(|| poll(remaining.min(poll_interval)));
        if result.is_some() || remaining <= poll_interval {
            return Ok(result);
        }
        py.check_signals()?;
        let pause = YIELD_TO_GREENLETS.import(py, "blockdb._green", "pause")?;
        let has_paused = pause.call1((started.elapsed().as_secs_f64(),))?.is_truthy()?;
        poll_interval = if has_paused { Duration::ZERO } else { SIGNAL_POLL_INTERVAL };
    }
}

/// Whether this thread handles signals or runs greenlets, so that it must not block for long.
pub fn must_not_block_long(py: Python<'_>) -> PyResult<bool> {
    thread_local! {
        // Stored with the number of forks, because the thread that forks becomes the main thread of the child.
        static CACHED_RESULT: Cell<Option<(u64, bool)>> = const { Cell::new(None) };
    }
    if let Some((_, cached)) =
        CACHED_RESULT.get().filter(|(generation, _)| *generation == fork_generation())
    {
        return Ok(cached);
    }
    let must_not_block = py.import("blockdb._green")?.call_method0("has_duties")?.is_truthy()?;
    CACHED_RESULT.set(Some((fork_generation(), must_not_block)));
    Ok(must_not_block)
}

/// Starts a thread. Returns `unavailable` if this fails.
pub fn spawn_thread(operation: impl FnOnce() + Send + 'static) -> Result<()> {
    let spawned = std::thread::Builder::new().spawn(operation);
    spawned.map(drop).map_err(|error| {
        let detail = format!(
            "cannot start a thread for the call; the limit of threads may be reached: {error}"
        );
        Error::new(Code::Unavailable, detail)
    })
}
