//! Keeps native threads out of Python while the interpreter ends. Before version 3.14, Python then ends each thread
//! that asks for the interpreter, also in the middle of a call. The destructors of Rust run on that thread without the
//! interpreter, and the process can crash (<https://github.com/rust-lang/rust/issues/135929>).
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
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long other threads pause in [`call_back`]. The pause has an end, because a later exit function may join them.
const PAUSE: Duration = Duration::from_secs(4);
/// Interval at which the main thread checks whether other threads still run Python code.
const LOOK: Duration = Duration::from_millis(1);

/// Whether the interpreter ends soon.
static IS_ENDING: AtomicBool = AtomicBool::new(false);
/// Number of threads on which native code has called Python code.
static INSIDE: AtomicI64 = AtomicI64::new(0);
/// Set by [`await_threads`].
static EXIT: OnceLock<Exit> = OnceLock::new();

/// The thread that ends the interpreter, and when it began to.
struct Exit {
    thread: ThreadId,
    begun: Instant,
}

/// Counts a thread until it is dropped.
struct Inside;

impl Inside {
    fn enter() -> Self {
        INSIDE.fetch_add(1, Ordering::Relaxed);
        Inside
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        INSIDE.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Runs Python code on a native thread. Returns `None` if the interpreter ends or has ended.
pub fn attach<T>(act: impl FnOnce(Python<'_>) -> T) -> Option<T> {
    let done = Python::try_attach(|py| {
        (!IS_ENDING.load(Ordering::Relaxed)).then(|| {
            let _inside = Inside::enter();
            act(py)
        })
    });
    done.flatten()
}

/// Runs Python code of the caller, such as its iterator or model. If another thread ends the interpreter, this one pauses first.
/// PyO3 then stops it safely when it asks for the interpreter again.
pub fn call_back<T>(py: Python<'_>, act: impl FnOnce() -> T) -> T {
    if IS_ENDING.load(Ordering::Relaxed)
        && let Some(exit) = EXIT.get()
        && exit.thread != thread::current().id()
        && let Some(left) = PAUSE.checked_sub(exit.begun.elapsed())
    {
        py.detach(|| thread::sleep(left));
    }
    let _inside = Inside::enter();
    act()
}

/// Python calls this at the end of the program, before the interpreter ends. Waits for the threads that run Python
/// code.
#[pyfunction]
pub fn await_threads(py: Python<'_>) {
    IS_ENDING.store(true, Ordering::Relaxed);
    let begun = Instant::now();
    EXIT.get_or_init(|| Exit { thread: thread::current().id(), begun });
    while INSIDE.load(Ordering::Relaxed) > 0 && begun.elapsed() < WAIT_MAX {
        py.detach(|| thread::sleep(LOOK));
    }
}

/// Allows native threads to run Python code again, because the program still makes calls: it has functions that Python
/// runs after [`await_threads`].
pub fn allow_again() {
    IS_ENDING.store(false, Ordering::Relaxed);
}

/// Forgets the threads of the parent process after a fork.
pub fn forked() {
    INSIDE.store(0, Ordering::Relaxed);
}
