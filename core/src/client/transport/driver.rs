//! Decides which thread runs the runtime of a client, and so reads and writes its sockets. Usually this is the
//! client's I/O thread. While calls follow one another, their callers do it themselves, because waking that thread and
//! being woken by it would take longer than a call to a near server.
//!
//! The I/O thread is then parked. It continues when an operation [needs](RuntimeDriver::keep_running) it, or soon
//! after the last call. So an idle client still responds to pings, and notices that a server closes a connection.
//!
//! An event loop must not wait for the response. It only [sends](RuntimeDriver::send) its request, and wakes the I/O
//! thread while the server works.

use std::mem::{replace, take};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

use super::Act;
use crate::client::waiting::step;
use crate::disk::descriptors::check_intact;
use crate::error::{Code, Error, Result};
use crate::host::Threads;
use crate::host::sync::{Condvar, Mutex, MutexGuard};
use crate::host::threads::{RealThreads, not_started};
use crate::transaction::locks::Running;

const NAME: &str = "blockdb-client";
/// A caller runs the runtime after this many calls in a row have begun alone. Among concurrent calls, one often does.
const LONE_CALLS_MIN: u64 = 3;
/// The I/O thread continues if no call has begun for this time.
const REST: Duration = Duration::from_millis(20);

/// The runtime of a client, and its own thread. Dropping this ends both.
#[derive(Debug)]
pub struct Driver(Arc<Drivers>);

#[derive(Debug)]
struct Drivers {
    /// `drop` takes it and shuts it down without waiting, because waiting panics on a thread that runs async code.
    runtime: Option<Runtime>,
    /// Shared between the callers and the I/O thread, which waits on `unparked` with this mutex.
    state: Mutex<DriverState>,
    /// Asks the I/O thread to leave the runtime.
    leaves: Notify,
    /// Wakes the parked I/O thread.
    returns: Condvar,
}

/// Decides which thread runs the runtime. The mutex `DriverInner::state` guards it.
#[derive(Debug, Default)]
struct DriverState {
    /// The number of [`RuntimeGuard`]s.
    operations: usize,
    /// Calls in a row that have begun without another operation.
    lone_calls: u64,
    /// Whether the client's thread was asked to leave the runtime to the callers.
    is_resting: bool,
    /// Whether a caller has taken the runtime since the I/O thread last looked.
    was_taken: bool,
    /// Set when the `RuntimeDriver` is dropped, so that the client's thread exits.
    has_ended: bool,
}

/// An operation in progress. Until this is dropped, some thread runs the runtime.
#[derive(Debug)]
pub struct Need(Arc<Drivers>);

/// An operation that continues as a task of the runtime. Dropping this cancels it.
#[derive(Debug)]
pub struct Started {
    task: JoinHandle<()>,
    _need: Need,
}

impl Driver {
    /// Starts the runtime and the thread.
    pub fn start() -> Result<Driver> {
        let runtime = check_intact()
            .and_then(|()| Builder::new_current_thread().enable_all().thread_name(NAME).build());
        let runtime = Some(runtime.map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot start the connection's thread: {error}"))
        })?);
        let state = Default::default();
        let leaves = Notify::new();
        let returns = Condvar::default();
        let drivers = Arc::new(Drivers { runtime, state, leaves, returns });
        let own = drivers.clone();
        let started = RealThreads.start(NAME, Box::new(move || own.run()));
        started.map(|_| Driver(drivers)).map_err(|cause| not_started(NAME, &cause))
    }

    /// The runtime. Its timers and tasks may stand still for a moment unless a [`RuntimeGuard`] exists.
    pub fn handle(&self) -> &Handle {
        self.0.runtime().handle()
    }

    /// Begins an operation whose caller does not run the runtime.
    pub fn need(&self) -> Need {
        let mut state = self.0.state.lock();
        state.operations += 1;
        if take(&mut state.is_resting) {
            self.0.returns.notify_one();
        }
        Need(self.0.clone())
    }

    /// Whether the last calls were made one after another.
    pub fn has_lone_calls(&self) -> bool {
        self.0.state.lock().lone_calls >= LONE_CALLS_MIN
    }

    /// Runs a call and the runtime on this thread, for about `time` at most, unless there are other operations. Returns
    /// whether the call has ended.
    pub fn drive(&self, call: &mut Act<()>, time: Duration) -> bool {
        let mut state = self.0.state.lock();
        if !state.begin_call() {
            return false;
        }
        self.0.send_to_rest(&mut state);
        self.run_here(state, async { timeout(time, call).await.is_ok() })
    }

    /// Begins a call without waiting for its response. If it is the only call and the I/O thread is parked, this
    /// thread writes the request. Returns `None` if the call has ended.
    pub fn send(&self, call: Act<()>) -> Option<Started> {
        let mut state = self.0.state.lock();
        if !state.begin_call() || !state.is_resting {
            drop(state);
            return self.hand_over(call);
        }
        let task = self.run_here(state, async {
            let task = spawn_after_step(self.handle(), call)?;
            // This ends when no task is ready any more, so the connection has written the request.
            yield_now().await;
            Some(task)
        });
        task.map(|task| Started { task, _need: self.need() })
    }

    /// Lets the I/O thread run a call. Returns `None` if the call has ended.
    pub fn hand_over(&self, call: Act<()>) -> Option<Started> {
        let _need = self.need();
        let _context = self.handle().enter();
        spawn_after_step(self.handle(), call).map(|task| Started { task, _need })
    }

    /// Parks the I/O thread after a sequential call, so that [`Self::send`] finds the runtime free.
    pub fn rest(&self) {
        let mut state = self.0.state.lock();
        if state.operations == 0 && state.lone_calls >= LONE_CALLS_MIN {
            self.0.send_to_rest(&mut state);
        }
    }

    /// Runs `work` and the runtime on this thread, as the only operation.
    fn run_here<T>(
        &self,
        mut state: MutexGuard<'_, DriverState>,
        work: impl Future<Output = T>,
    ) -> T {
        state.operations = 1;
        drop(state);
        let _need = Need(self.0.clone());
        let checked = async {
            // A request must not be sent over a connection that the server has closed since the last call. The first pause
            // collects the events of the sockets, and the second one lets the connections handle them.
            yield_now().await;
            yield_now().await;
            work.await
        };
        // Tasks of other callers can run here too. They are outside of the transactions of this thread.
        Running::default().within(|| self.0.runtime().block_on(checked))
    }
}

/// Takes the first step of a call on this thread, so that its request enters its queue before the runtime continues. Returns
/// the task for the rest, unless the call has ended.
fn spawn_after_step(runtime: &Handle, mut call: Act<()>) -> Option<JoinHandle<()>> {
    step(&mut call, Waker::noop()).is_none().then(|| runtime.spawn(call))
}

impl DriverState {
    /// Counts a call. Returns whether its caller may run the runtime.
    fn begin_call(&mut self) -> bool {
        self.lone_calls = if self.operations == 0 { self.lone_calls + 1 } else { 0 };
        self.lone_calls >= LONE_CALLS_MIN && Handle::try_current().is_err()
    }
}

impl Drivers {
    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only drop takes the runtime")
    }

    /// Asks the I/O thread to leave the runtime, or keeps it parked for longer.
    fn send_to_rest(&self, state: &mut DriverState) {
        state.was_taken = true;
        if !replace(&mut state.is_resting, true) {
            self.leaves.notify_one();
        }
    }

    /// The main loop of the I/O thread. While a caller runs the runtime, `block_on` waits to take it over.
    fn run(&self) {
        loop {
            self.runtime().block_on(self.leaves.notified());
            let mut state = self.state.lock();
            while state.is_resting && take(&mut state.was_taken) {
                self.returns.wait_for(&mut state, REST);
            }
            state.is_resting = false;
            if state.has_ended {
                return;
            }
        }
    }
}

impl Drop for Need {
    fn drop(&mut self) {
        self.0.state.lock().operations -= 1;
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.state.lock().has_ended = true;
        drop(self.need());
        self.0.leaves.notify_one();
    }
}

impl Drop for Drivers {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
