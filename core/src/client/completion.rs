//! Waits for operations of a client. Usually the thread blocks. A call that can wait without a thread
//! (`host/suspension.rs`) gives it back: the operation continues on the runtime of the client, and the call runs again
//! when it has ended. A call that is alone first runs the runtime itself (`transport/driver.rs`).

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::client::enclosing_transactions::propagate_enclosing_transactions;
use crate::client::transport::driver::SpawnedCall;
use crate::client::transport::{BoxedFuture, ClientTransport, run_boxed};
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::suspension::{self, BlockingLimit, ResumableCall};

/// How long a caller runs the runtime if its thread may block.
const DRIVE_TIME_BLOCKING: Duration = Duration::from_secs(1);
/// The same with [`BlockingLimit::Long`]. Most writes are synced within this time.
const DRIVE_TIME_LONG: Duration = Duration::from_millis(10);
/// The same with [`BlockingLimit::Short`].
const DRIVE_TIME_SHORT: Duration = Duration::from_millis(1);

impl ClientTransport {
    /// Runs an operation and returns its result. In a call that waits without a thread, an error means that the call has
    /// to run again. `operation` must then be the first one of the call: the call would repeat those before it.
    pub fn run_operation<T, F>(
        self: &Arc<Self>,
        operation: impl FnOnce(Arc<ClientTransport>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let make_future = || propagate_enclosing_transactions(operation(self.clone()));
        let Some(call) = suspension::run_suspendable(suspension::current_call) else {
            return run_boxed(make_future(), |mut future| {
                if !self.runtime_driver.drive_on_caller(&mut future, DRIVE_TIME_BLOCKING) {
                    self.block_on_boxed(future);
                }
            });
        };
        let in_flight = match suspension::run_suspendable(suspension::take_kept_value) {
            Some(in_flight) => in_flight,
            None => InFlightOperation::begin(self, &call, make_future()),
        };
        if let Some(result) = in_flight.take_result() {
            return result;
        }
        if call.is_cancelled() {
            // Dropping the operation cancels it.
            return Err(Error::new(Code::Timeout, "the call was cancelled"));
        }
        let suspension_error = call.suspend(None);
        suspension::run_suspendable(|| suspension::keep_until_resumed(in_flight));
        Err(suspension_error)
    }
}

/// An operation on the runtime of its client. Dropping this cancels it.
struct InFlightOperation<T> {
    /// The operation stores its result here, and the call takes it. `None` until then.
    result: Arc<Mutex<Option<Result<T>>>>,
    /// `None` if it has ended immediately.
    _task: Option<SpawnedCall>,
}

impl<T: Send + 'static> InFlightOperation<T> {
    /// Begins an operation that wakes `call` at its end.
    fn begin(
        transport: &ClientTransport,
        call: &Arc<ResumableCall>,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Self {
        let result = Arc::new(Mutex::new(None));
        let guard = CompletionGuard { result: result.clone(), call: Arc::downgrade(call) };
        let operation = Box::pin(async move {
            let result = operation.await;
            *guard.result.lock() = Some(result);
        });
        InFlightOperation {
            result,
            _task: transport.start_operation(operation, call.blocking_limit()),
        }
    }

    fn take_result(&self) -> Option<Result<T>> {
        self.result.lock().take()
    }
}

/// Wakes the call at the end of its operation, also after a panic.
struct CompletionGuard<T> {
    /// Shared with `InFlightOperation`. If the operation has stored nothing, `drop` stores an error.
    result: Arc<Mutex<Option<Result<T>>>>,
    /// The call that waits for the result, unless it was dropped.
    call: Weak<ResumableCall>,
}

impl<T> Drop for CompletionGuard<T> {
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

impl ClientTransport {
    /// Runs a boxed future on the runtime. Its first step is taken on this thread. Returns `None` if it has ended.
    fn start_operation(
        &self,
        mut future: BoxedFuture<()>,
        blocking_limit: BlockingLimit,
    ) -> Option<SpawnedCall> {
        let drive_time = match blocking_limit {
            BlockingLimit::NeverBlock => return self.runtime_driver.hand_over(future),
            BlockingLimit::Short => DRIVE_TIME_SHORT,
            BlockingLimit::Long => DRIVE_TIME_LONG,
        };
        if self.runtime_driver.drive_on_caller(&mut future, drive_time) {
            None
        } else {
            self.runtime_driver.spawn_call(future)
        }
    }
}

/// Wakes a call that waits without a thread.
struct CallWaker(Weak<ResumableCall>);

impl std::task::Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        if let Some(call) = self.0.upgrade() {
            call.wake();
        }
    }
}

/// Returns a waker for `call`.
pub fn call_waker(call: &Arc<ResumableCall>) -> Waker {
    Arc::new(CallWaker(Arc::downgrade(call))).into()
}

/// Takes one step of a future and returns its output, if it has ended.
pub fn poll_once<T>(future: &mut BoxedFuture<T>, waker: &Waker) -> Option<T> {
    match future.as_mut().poll(&mut Context::from_waker(waker)) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}
