//! Decides which thread runs the runtime of a client, and so reads and writes its sockets. Usually this is the
//! client's I/O thread. While calls follow one another, their callers do it themselves, because waking that thread and
//! being woken by it would take longer than a call to a near server.
//!
//! The I/O thread is then parked. It continues when an operation [needs](RuntimeDriver::keep_running) it, or
//! soon after the last call. So an idle client still responds to pings, and notices a closed connection.

use std::mem::{replace, take};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

use super::BoxedFuture;
use crate::client::completion::poll_once;
use crate::disk::closed_fd_detection::check_runtime_fds_not_closed;
use crate::error::{Code, Error, Result};
use crate::host::ThreadSpawner;
use crate::host::sync::{Condvar, Mutex};
use crate::host::threads::{RealThreads, spawn_error};
use crate::transaction::locks::EnclosingTransactions;

const THREAD_NAME: &str = "blockdb-client";
/// A caller runs the runtime after this many calls in a row have begun alone. Among concurrent calls, one often does.
const SEQUENTIAL_CALLS_MIN: u64 = 3;
/// The I/O thread continues if no call has begun for this time.
const PARK_TIMEOUT: Duration = Duration::from_millis(20);

/// The runtime of a client, and its own thread. Dropping this ends both.
#[derive(Debug)]
pub struct RuntimeDriver(Arc<DriverInner>);

#[derive(Debug)]
struct DriverInner {
    /// `drop` takes it and shuts it down without waiting, because waiting panics on a thread that runs async code.
    runtime: Option<Runtime>,
    /// Shared between the callers and the I/O thread, which waits on `unparked` with this mutex.
    state: Mutex<DriverState>,
    /// Asks the I/O thread to leave the runtime.
    park_requested: Notify,
    /// Wakes the parked I/O thread.
    unparked: Condvar,
}

/// Decides which thread runs the runtime. The mutex `DriverInner::state` guards it.
#[derive(Debug, Default)]
struct DriverState {
    /// The number of [`RuntimeGuard`]s.
    active_operations: usize,
    /// Calls in a row that have begun without another operation.
    sequential_calls: u64,
    /// Whether the client's thread was asked to leave the runtime to the callers.
    is_parked: bool,
    /// Whether a caller has taken the runtime since the I/O thread last looked.
    was_used_by_caller: bool,
    /// Set when the `RuntimeDriver` is dropped, so that the client's thread exits.
    is_shut_down: bool,
}

/// An operation in progress. Until this is dropped, some thread runs the runtime.
#[derive(Debug)]
pub struct RuntimeGuard(Arc<DriverInner>);

/// An operation that continues as a task of the runtime. Dropping this cancels it.
#[derive(Debug)]
pub struct SpawnedCall {
    task: JoinHandle<()>,
    _runtime_guard: RuntimeGuard,
}

impl RuntimeDriver {
    /// Starts the runtime and the thread.
    pub fn start() -> Result<RuntimeDriver> {
        let runtime = check_runtime_fds_not_closed().and_then(|()| {
            Builder::new_current_thread().enable_all().thread_name(THREAD_NAME).build()
        });
        let runtime = Some(runtime.map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot start the connection's thread: {error}"))
        })?);
        let state = Default::default();
        let park_requested = Notify::new();
        let unparked = Condvar::default();
        let inner = Arc::new(DriverInner { runtime, state, park_requested, unparked });
        let thread_inner = inner.clone();
        let spawn_result = RealThreads.start(THREAD_NAME, Box::new(move || thread_inner.run()));
        spawn_result.map(|_| RuntimeDriver(inner)).map_err(|cause| spawn_error(THREAD_NAME, &cause))
    }

    /// The runtime. Its timers and tasks may stand still for a moment unless a [`RuntimeGuard`] exists.
    pub fn handle(&self) -> &Handle {
        self.0.runtime().handle()
    }

    /// Begins an operation whose caller does not run the runtime.
    pub fn keep_runtime_running(&self) -> RuntimeGuard {
        let mut state = self.0.state.lock();
        state.active_operations += 1;
        if take(&mut state.is_parked) {
            self.0.unparked.notify_one();
        }
        RuntimeGuard(self.0.clone())
    }

    /// Whether the last calls were made one after another.
    pub fn are_calls_sequential(&self) -> bool {
        self.0.state.lock().sequential_calls >= SEQUENTIAL_CALLS_MIN
    }

    /// Runs a call and the runtime on this thread, for about `time_limit` at most, unless there are other operations. Returns
    /// whether the call has ended.
    pub fn drive_on_caller(&self, call: &mut BoxedFuture<()>, time_limit: Duration) -> bool {
        let mut state = self.0.state.lock();
        if !state.begin_call() {
            return false;
        }
        // Ask the I/O thread to leave the runtime, or keep it parked for longer.
        state.was_used_by_caller = true;
        if !replace(&mut state.is_parked, true) {
            self.0.park_requested.notify_one();
        }
        state.active_operations = 1;
        drop(state);
        let _runtime_guard = RuntimeGuard(self.0.clone());
        let call_after_io_poll = async {
            // A request must not be sent over a connection that the server has closed since the last call. The first pause
            // collects the events of the sockets, and the second one lets the connections handle them.
            yield_now().await;
            yield_now().await;
            timeout(time_limit, call).await.is_ok()
        };
        // Tasks of other callers can run here too. They are outside of the transactions of this thread.
        EnclosingTransactions::default()
            .run_within(|| self.0.runtime().block_on(call_after_io_poll))
    }

    /// Counts a call whose caller must not wait, and lets the I/O thread run it. Returns `None` if the call has ended.
    pub fn hand_over(&self, call: BoxedFuture<()>) -> Option<SpawnedCall> {
        self.0.state.lock().begin_call();
        self.spawn_call(call)
    }

    /// Lets the I/O thread run a call. Returns `None` if the call has ended.
    pub fn spawn_call(&self, mut call: BoxedFuture<()>) -> Option<SpawnedCall> {
        let _runtime_guard = self.keep_runtime_running();
        let _context = self.handle().enter();
        // This thread takes the first step, so that the request enters its queue before the runtime continues.
        let is_pending = poll_once(&mut call, Waker::noop()).is_none();
        is_pending.then(|| SpawnedCall { task: self.handle().spawn(call), _runtime_guard })
    }
}

impl DriverState {
    /// Counts a call. Returns whether its caller may run the runtime.
    fn begin_call(&mut self) -> bool {
        self.sequential_calls =
            if self.active_operations == 0 { self.sequential_calls + 1 } else { 0 };
        self.sequential_calls >= SEQUENTIAL_CALLS_MIN && Handle::try_current().is_err()
    }
}

impl DriverInner {
    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only drop takes the runtime")
    }

    /// The main loop of the I/O thread. While a caller runs the runtime, `block_on` waits to take it over.
    fn run(&self) {
        loop {
            self.runtime().block_on(self.park_requested.notified());
            let mut state = self.state.lock();
            while state.is_parked && take(&mut state.was_used_by_caller) {
                self.unparked.wait_for(&mut state, PARK_TIMEOUT);
            }
            state.is_parked = false;
            if state.is_shut_down {
                return;
            }
        }
    }
}

impl Drop for RuntimeGuard {
    fn drop(&mut self) {
        self.0.state.lock().active_operations -= 1;
    }
}

impl Drop for SpawnedCall {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for RuntimeDriver {
    fn drop(&mut self) {
        self.0.state.lock().is_shut_down = true;
        drop(self.keep_runtime_running());
        self.0.park_requested.notify_one();
    }
}

impl Drop for DriverInner {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
