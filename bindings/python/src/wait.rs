//! Makes calls that may block, without holding the interpreter, so that other Python threads can run. A handle either
//! returns results, or futures for `blockdb.aio` (`port.rs`).
//!
//! A call on one record, or a short query, runs on the caller's thread. When it has to wait for a lock or a server, it
//! returns, and runs again after the wait (`core/src/host/suspension.rs`). Meanwhile the thread handles signals, or
//! lets other greenlets of gevent run. Other calls can work for a long time. They run on another thread if they have a
//! timeout, or if the caller's thread handles signals or greenlets.
//!
//! So Ctrl-C raises `KeyboardInterrupt` immediately. A call that waits for a lock then ends. Otherwise it continues to its
//! end, so a write happens completely or not at all. Timeouts work in the same way.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel, sync_channel};
use std::time::{Duration, Instant};

use blockdb::hosting::supervision::{Patience, Resumable};
use blockdb::{Code, Error, Result};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use pyo3::{IntoPyObjectExt, intern};

use crate::error::{OrRaise, raise};
use crate::fork::{calls, forks};
use crate::port;
use crate::transaction::running;

/// Interval at which the main thread checks for signals.
const LOOK: Duration = Duration::from_millis(40);
/// How long a wait blocks the other greenlets of its thread. Most calls end within this time.
const FIRST_LOOK: Duration = Duration::from_millis(1);

/// The detail of the error for a call that reached its timeout.
pub const NO_RESPONSE: &str = "no response in time; a write may or may not have taken effect";

/// The result of a call, or a future with the result.
pub type Given = PyResult<Py<PyAny>>;

/// A result that can be sent to another thread, and converted to a Python object there.
pub trait Reply: Send + 'static + for<'py> IntoPyObject<'py> {}
impl<T: Send + 'static + for<'py> IntoPyObject<'py>> Reply for T {}

/// The result `None`.
pub struct Nothing;

impl<'py> IntoPyObject<'py> for Nothing {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = Infallible;

    fn into_pyobject(self, py: Python<'py>) -> std::result::Result<Self::Output, Infallible> {
        Ok(py.None().into_bound(py))
    }
}

/// How the calls of a handle return their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// They block, and return the result.
    Blocking,
    /// They return a future for the running event loop.
    Awaited,
}

impl Style {
    /// Returns the mode of `blockdb.aio` if `awaited` is set.
    pub fn of(awaited: bool) -> Self {
        if awaited { Style::Awaited } else { Style::Blocking }
    }

    /// Makes a call that may block, for at most `timeout_ms`. `act` runs again from its beginning if the call has to
    /// wait.
    pub fn call<T: Reply>(
        self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        act: impl FnMut() -> Result<T> + Send + 'static,
    ) -> Given {
        match self {
            Style::Blocking => wait(py, timeout_ms, act)?.into_py_any(py),
            Style::Awaited => port::start(py, false, timeout_ms, act),
        }
    }

    /// Makes a call that does little work, but can wait for a lock, for new records or for a server.
    pub fn brief<T: Reply>(
        self,
        py: Python<'_>,
        act: impl FnMut() -> Result<T> + Send + 'static,
    ) -> Given {
        match self {
            Style::Blocking => in_place(py, act)?.into_py_any(py),
            Style::Awaited => port::start(py, true, None, act),
        }
    }

    /// Makes a call that never blocks for long.
    pub fn quick<T: Reply>(
        self,
        py: Python<'_>,
        act: impl FnMut() -> Result<T> + Send + 'static,
    ) -> Given {
        match self {
            Style::Blocking => quick(py, act)?.into_py_any(py),
            // A read from the disk would delay the event loop.
            Style::Awaited => port::start(py, true, None, act),
        }
    }
}

/// Runs an operation that never blocks for long.
pub fn quick<T: Send>(py: Python<'_>, act: impl FnOnce() -> Result<T> + Send) -> PyResult<T> {
    py.detach(act).or_raise(py)
}

/// Runs an operation on this thread. It must not work for long, but can wait.
fn in_place<T: Send>(py: Python<'_>, mut act: impl FnMut() -> Result<T> + Send) -> PyResult<T> {
    let running = running(py)?;
    if !handles_signals(py)? {
        return quick(py, || running.within(act));
    }
    let (wake, mut woken) = sync_channel(1);
    // A full channel already has a signal.
    let call = Resumable::with_patience(patience(py)?, move || _ = wake.try_send(()));
    let mut run = || py.detach(|| call.run(|| running.clone().within(&mut act)));
    loop {
        if let Some(result) = run() {
            return result.or_raise(py);
        }
        let woken = &mut woken;
        if let Err(interrupt) = until(py, call.limit(), move |time| woken.recv_timeout(time).ok()) {
            // This run leaves the queue of the lock. The caller gets the interrupt instead of its result.
            call.cancel();
            drop(run());
            return Err(interrupt);
        }
    }
}

/// How long a call may block a thread that handles signals or runs greenlets.
fn patience(py: Python<'_>) -> PyResult<Patience> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let modules = MODULES.import(py, "sys", "modules")?;
    let has_greenlets = modules.contains(intern!(py, "gevent.monkey"))?;
    Ok(if has_greenlets { Patience::Short } else { Patience::Long })
}

/// Runs an operation that may work for long, for at most `timeout_ms`.
fn wait<T: Send + 'static>(
    py: Python<'_>,
    timeout_ms: Option<u64>,
    act: impl FnMut() -> Result<T> + Send + 'static,
) -> PyResult<T> {
    if timeout_ms.is_none() && !handles_signals(py)? {
        return in_place(py, act);
    }
    let (give, take) = channel();
    // After a timeout or a signal, nothing receives the result.
    let call = running(py)?.within(|| calls().start(act, move |answer| drop(give.send(answer))));
    let answer = await_answer(py, take, timeout_ms);
    if !matches!(answer, Ok(Some(_))) {
        call.cancel();
    }
    match answer? {
        Some(answer) => answer.or_raise(py),
        None => Err(raise(py, &Error::new(Code::Timeout, NO_RESPONSE))),
    }
}

/// Waits for the result of another thread. Returns `None` after the timeout.
pub fn await_answer<T: Send>(
    py: Python<'_>,
    answers: Receiver<Result<T>>,
    timeout_ms: Option<u64>,
) -> PyResult<Option<Result<T>>> {
    until(py, timeout_ms.map(Duration::from_millis), move |time| match answers.recv_timeout(time) {
        Ok(answer) => Some(answer),
        Err(RecvTimeoutError::Timeout) => None,
        Err(RecvTimeoutError::Disconnected) => {
            Some(Err(Error::new(Code::Internal, "the call ended by a panic")))
        }
    })
}

/// Repeats `look`, which blocks for at most the given time, until it has a result. In between, signals are handled and other
/// greenlets run. Returns `None` after the timeout.
pub fn until<T: Send>(
    py: Python<'_>,
    timeout: Option<Duration>,
    mut look: impl FnMut(Duration) -> Option<T> + Send,
) -> PyResult<Option<T>> {
    static PAUSE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let begun = Instant::now();
    let timeout = timeout.unwrap_or(Duration::MAX);
    let mut slice = if handles_signals(py)? { FIRST_LOOK } else { Duration::MAX };
    loop {
        let left = timeout.saturating_sub(begun.elapsed());
        let found = py.detach(|| look(left.min(slice)));
        if found.is_some() || left <= slice {
            return Ok(found);
        }
        py.check_signals()?;
        let pause = PAUSE.import(py, "blockdb._green", "pause")?;
        let has_paused = pause.call1((begun.elapsed().as_secs_f64(),))?.is_truthy()?;
        slice = if has_paused { Duration::ZERO } else { LOOK };
    }
}

/// Whether this thread handles signals or runs greenlets, so that it must not block for long.
pub fn handles_signals(py: Python<'_>) -> PyResult<bool> {
    thread_local! {
        // Stored with the number of forks, because the thread that forks becomes the main thread of the child.
        static KNOWN: Cell<Option<(u64, bool)>> = const { Cell::new(None) };
    }
    if let Some((_, known)) = KNOWN.get().filter(|(of, _)| *of == forks()) {
        return Ok(known);
    }
    let is_main = py.import("blockdb._green")?.call_method0("has_duties")?.is_truthy()?;
    KNOWN.set(Some((forks(), is_main)));
    Ok(is_main)
}

/// Starts a thread. Returns `unavailable` if this fails.
pub fn begin(act: impl FnOnce() + Send + 'static) -> Result<()> {
    let begun = std::thread::Builder::new().spawn(act);
    begun.map(drop).map_err(|error| {
        let detail = format!(
            "cannot start a thread for the call; the limit of threads may be reached: {error}"
        );
        Error::new(Code::Unavailable, detail)
    })
}
