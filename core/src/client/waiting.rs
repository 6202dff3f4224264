//! Waits for operations of a client. Usually the thread blocks. A call that can wait without a thread
//! (`host/suspension.rs`) gives it back: the operation continues on the runtime of the client, and the call runs again
//! when it has ended. A call that is alone first runs the runtime itself (`transport/driver.rs`).

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use crate::client::inside::carried;
use crate::client::transport::driver::Started;
use crate::client::transport::{Act, Transport, boxed};
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, Patience, Resumable};

/// How long a caller runs the runtime if its thread may block.
const DRIVEN_BLOCKING: Duration = Duration::from_secs(1);
/// The same with [`Patience::Long`]. Most writes are synced within this time.
const DRIVEN_LONG: Duration = Duration::from_millis(10);
/// The same with [`Patience::Short`].
const DRIVEN_SHORT: Duration = Duration::from_millis(1);

impl Transport {
    /// Runs an operation and returns its result. In a call that waits without a thread, an error means that the call has
    /// to run again. `operation` must then be the first one of the call: the call would repeat those before it.
    pub fn complete<T, F>(
        self: &Arc<Self>,
        operation: impl FnOnce(Arc<Transport>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let begin = || carried(operation(self.clone()));
        let Some(call) = suspension::repeatable(suspension::here) else {
            return boxed(begin(), |mut future| {
                if !self.driver.drive(&mut future, DRIVEN_BLOCKING) {
                    self.finish(future);
                }
            });
        };
        let underway = match suspension::repeatable(suspension::take) {
            Some(underway) => underway,
            None => Underway::begin(self, &call, begin()),
        };
        if let Some(result) = underway.take() {
            drop(underway);
            if call.patience() == Patience::None {
                self.driver.rest();
            }
            return result;
        }
        if call.is_cancelled() {
            // Dropping the operation cancels it.
            return Err(Error::new(
                Code::Timeout,
                "the call was cancelled; a write may have happened",
            ));
        }
        let waits = call.suspend(None);
        suspension::repeatable(|| suspension::keep(underway));
        Err(waits)
    }
}

/// An operation on the runtime of its client. Dropping this cancels it.
struct Underway<T> {
    /// The operation stores its result here, and the call takes it. `None` until then.
    result: Arc<Mutex<Option<Result<T>>>>,
    /// `None` if it has ended immediately.
    _started: Option<Started>,
}

impl<T: Send + 'static> Underway<T> {
    /// Begins an operation that wakes `call` at its end.
    fn begin(
        transport: &Transport,
        call: &Arc<Resumable>,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Self {
        let result = Arc::new(Mutex::new(None));
        let given = Given { result: result.clone(), call: Arc::downgrade(call) };
        let operation = Box::pin(async move {
            let result = operation.await;
            *given.result.lock() = Some(result);
        });
        Underway { result, _started: transport.start(operation, call.patience()) }
    }

    fn take(&self) -> Option<Result<T>> {
        self.result.lock().take()
    }
}

/// Wakes the call at the end of its operation, also after a panic.
struct Given<T> {
    /// Shared with `InFlightOperation`. If the operation has stored nothing, `drop` stores an error.
    result: Arc<Mutex<Option<Result<T>>>>,
    /// The call that waits for the result, unless it was dropped.
    call: Weak<Resumable>,
}

impl<T> Drop for Given<T> {
    fn drop(&mut self) {
        self.result.lock().get_or_insert_with(|| {
            let detail = "a bug in BlockDB ended the call; see the panic message on stderr";
            Err(Error::new(Code::Internal, detail))
        });
        if let Some(call) = self.call.upgrade() {
            call.wake();
        }
    }
}

impl Transport {
    /// Runs a boxed future on the runtime. Its first step is taken on this thread. Returns `None` if it has ended.
    fn start(&self, mut future: Act<()>, patience: Patience) -> Option<Started> {
        let time = match patience {
            Patience::None => return self.driver.send(future),
            Patience::Short => DRIVEN_SHORT,
            Patience::Long => DRIVEN_LONG,
        };
        if self.driver.drive(&mut future, time) { None } else { self.driver.hand_over(future) }
    }
}

/// Wakes a call that waits without a thread.
struct Wake(Weak<Resumable>);

impl std::task::Wake for Wake {
    fn wake(self: Arc<Self>) {
        if let Some(call) = self.0.upgrade() {
            call.wake();
        }
    }
}

/// Returns a waker for `call`.
pub fn waker(call: &Arc<Resumable>) -> Waker {
    Arc::new(Wake(Arc::downgrade(call))).into()
}

/// Takes one step of a future and returns its output, if it has ended.
pub fn step<T>(future: &mut Act<T>, waker: &Waker) -> Option<T> {
    match future.as_mut().poll(&mut Context::from_waker(waker)) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}
