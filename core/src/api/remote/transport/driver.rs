//! Decides which thread runs the runtime of a client, and so reads and writes its sockets. Usually this is the client's own
//! thread. While calls follow one another, their callers do it themselves, because waking that thread and being woken by it
//! would take longer than a call to a near server.
//!
//! The own thread then rests. It continues when an operation [needs](Driver::need) it, or soon after the last call. So an idle
//! client still answers pings, and notices that a server closes a connection.

use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::Act;
use crate::disk::descriptors::check_intact;
use crate::error::{Code, Error, Result};
use crate::host::Threads;
use crate::host::sync::{Condvar, Mutex};
use crate::host::threads::{RealThreads, not_started};
use crate::transaction::locks::Running;

const NAME: &str = "blockdb-client";
/// A caller runs the runtime after this many calls in a row have begun alone. Among concurrent calls, one often does.
const LONE_CALLS_MIN: u64 = 3;
/// The own thread continues if no call has begun for this time.
const REST: Duration = Duration::from_millis(20);

/// The runtime of a client, and its own thread. Dropping this ends both.
#[derive(Debug)]
pub struct Driver(Arc<Drivers>);

#[derive(Debug)]
struct Drivers {
    /// `drop` takes it and shuts it down without waiting, because waiting panics on a thread that runs async code.
    runtime: Option<Runtime>,
    state: Mutex<DriverState>,
    /// Asks the own thread to leave the runtime.
    leaves: Notify,
    /// Ends its rest.
    returns: Condvar,
}

#[derive(Debug, Default)]
struct DriverState {
    /// The number of [`Need`]s.
    operations: usize,
    /// Calls in a row that have begun without another operation.
    lone_calls: u64,
    is_resting: bool,
    /// Whether a caller has taken the runtime since the own thread last looked.
    was_taken: bool,
    has_ended: bool,
}

/// An operation in progress. Until this is dropped, some thread runs the runtime.
#[derive(Debug)]
pub struct Need(Arc<Drivers>);

impl Driver {
    /// Starts the runtime and the thread.
    pub fn start() -> Result<Driver> {
        let runtime = check_intact()
            .and_then(|()| Builder::new_current_thread().enable_all().thread_name(NAME).build());
        let runtime = Some(runtime.map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot start the connection's thread: {error}"))
        })?);
        let (state, leaves, returns) = Default::default();
        let drivers = Arc::new(Drivers { runtime, state, leaves, returns });
        let own = drivers.clone();
        let started = RealThreads.start(NAME, Box::new(move || own.run()));
        started.map(|_| Driver(drivers)).map_err(|cause| not_started(NAME, &cause))
    }

    /// The runtime. Its timers and tasks may stand still for a moment unless a [`Need`] exists.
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
        state.lone_calls = if state.operations == 0 { state.lone_calls + 1 } else { 0 };
        if state.lone_calls < LONE_CALLS_MIN || Handle::try_current().is_ok() {
            return false;
        }
        (state.operations, state.was_taken) = (1, true);
        if !replace(&mut state.is_resting, true) {
            self.0.leaves.notify_one();
        }
        drop(state);
        let _need = Need(self.0.clone());
        let call = async {
            // A request must not be sent over a connection that the server has closed since the last call. The first pause
            // collects the events of the sockets, and the second one lets the connections handle them.
            yield_now().await;
            yield_now().await;
            call.await;
        };
        // Tasks of other callers can run here too. They are outside of the transactions of this thread.
        let driven = async { timeout(time, call).await.is_ok() };
        Running::default().within(|| self.0.runtime().block_on(driven))
    }
}

impl Drivers {
    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only drop takes the runtime")
    }

    /// The work of the own thread. While a caller runs the runtime, `block_on` waits to take it over.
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
