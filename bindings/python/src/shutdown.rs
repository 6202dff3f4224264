//! Keeps native threads out of Python while the interpreter ends. Python then blocks each thread that asks for the
//! interpreter for ever, also in the middle of a call. Such a thread keeps its locks, so other threads can hang.
//!
//! The same happens to a daemon thread of Python, if native code has called Python code on it.
//!
//! The variables only change while the thread holds the interpreter.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use pyo3::prelude::*;

/// How long the end of the process waits at most. Only a blocking iterator of a bulk insert needs that long.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long other threads pause in [`run_python_callback`]. The pause has an end, because a later exit function may join them.
const CALLBACK_PAUSE: Duration = Duration::from_secs(4);
/// Interval at which the main thread checks whether other threads still run Python code.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Whether the interpreter ends soon.
static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);
/// Number of threads on which native code has called Python code.
static THREADS_IN_PYTHON: AtomicI64 = AtomicI64::new(0);
/// Set by [`await_threads`].
static SHUTDOWN_START: OnceLock<ShutdownStart> = OnceLock::new();

/// The thread that ends the interpreter, and when it began to.
struct ShutdownStart {
    thread: ThreadId,
    started: Instant,
}

/// Counts a thread until it is dropped.
struct PythonCallGuard;

impl PythonCallGuard {
    fn enter() -> Self {
        THREADS_IN_PYTHON.fetch_add(1, Ordering::Relaxed);
        PythonCallGuard
    }
}

impl Drop for PythonCallGuard {
    fn drop(&mut self) {
        THREADS_IN_PYTHON.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Runs Python code on a native thread. Returns `None` if the interpreter ends or has ended.
pub fn attach_unless_shutting_down<T>(callback: impl FnOnce(Python<'_>) -> T) -> Option<T> {
    let result = Python::try_attach(|py| {
        (!IS_SHUTTING_DOWN.load(Ordering::Relaxed)).then(|| {
            let _guard = PythonCallGuard::enter();
            callback(py)
        })
    });
    result.flatten()
}

/// Runs Python code of the caller, such as its iterator or model. If another thread ends the interpreter, this one pauses first.
/// PyO3 then stops it safely when it asks for the interpreter again.
pub fn run_python_callback<T>(py: Python<'_>, callback: impl FnOnce() -> T) -> T {
    if IS_SHUTTING_DOWN.load(Ordering::Relaxed)
        && let Some(shutdown_start) = SHUTDOWN_START.get()
        && shutdown_start.thread != thread::current().id()
        && let Some(remaining) = CALLBACK_PAUSE.checked_sub(shutdown_start.started.elapsed())
    {
        py.detach(|| thread::sleep(remaining));
    }
    let _guard = PythonCallGuard::enter();
    callback()
}

/// Python calls this at the end of the program, before the interpreter ends. Waits for the threads that run Python
/// code.
#[pyfunction]
pub fn await_threads(py: Python<'_>) {
    IS_SHUTTING_DOWN.store(true, Ordering::Relaxed);
    let started = Instant::now();
    SHUTDOWN_START.get_or_init(|| ShutdownStart { thread: thread::current().id(), started });
    while THREADS_IN_PYTHON.load(Ordering::Relaxed) > 0 && started.elapsed() < SHUTDOWN_TIMEOUT {
        py.detach(|| thread::sleep(POLL_INTERVAL));
    }
}

/// Allows native threads to run Python code again, because the program still makes calls: it has functions that Python
/// runs after [`await_threads`].
pub fn cancel_shutdown() {
    IS_SHUTTING_DOWN.store(false, Ordering::Relaxed);
}

/// Forgets the threads of the parent process after a fork.
pub fn reset_after_fork() {
    THREADS_IN_PYTHON.store(0, Ordering::Relaxed);
}
