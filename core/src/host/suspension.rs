//! Waiting without a thread. A call that runs within [`ResumableCall::run`] does not block its thread while it waits
//! for a lock or for an event. It stays in the queue and returns an error, and the thread is free. When the wait has
//! ended, the caller runs the call again with the same arguments. This run gets what it waited for, and continues.
//!
//! ```text
//!   run ──► the lock is busy ──► queue ──► an error: `run` returns `None`
//!    ▲                             │
//!    └──────────── wake ◄──────────┘ granted, timed out, or cancelled
//! ```
//!
//! Only operations that have no effect before their wait can run again. They say so with `run_suspendable`. All others
//! block their thread as usual.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::sync::{Mutex, thread_local};
use crate::error::{Code, Error, Result};

thread_local! {
    /// The call that the thread runs.
    static CALL: RefCell<Option<Arc<ResumableCall>>> = const { RefCell::new(None) };
    /// Whether the thread is inside an operation that can run again.
    static IS_SUSPENDABLE: Cell<bool> = const { Cell::new(false) };
    /// Whether the thread is inside [`run_cancellable`], where no operation can run again.
    static MUST_BLOCK: Cell<bool> = const { Cell::new(false) };
    /// Whether the current run has committed records of its caller. Only debug builds set it.
    static HAS_WRITTEN: Cell<bool> = const { Cell::new(false) };
}

/// How long a call may block its thread until a server responds. After that, it waits without a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockingLimit {
    /// The thread runs an event loop.
    NeverBlock,
    /// The thread also runs cooperative tasks, such as greenlets, or an event loop that is idle.
    Short,
    /// The thread only has to notice signals and cancellations.
    Long,
}

/// A call that can wait without a thread.
pub struct ResumableCall {
    /// Schedules the next run. It runs on the thread that ends the wait or cancels the call.
    wake: Box<dyn Fn() + Send + Sync>,
    /// How long a run may block its thread for the response of a server.
    blocking_limit: BlockingLimit,
    /// Set by `cancel` from any thread, and never cleared. `current_cancellation_flag` shares it with long
    /// operations.
    is_cancelled: Arc<AtomicBool>,
    /// Written by the thread that runs the call. Each run can have another thread.
    state: Mutex<WaitState>,
}

/// The wait of a call, guarded by `ResumableCall::state`.
#[derive(Default)]
struct WaitState {
    /// True from the beginning of a wait until the end of the run.
    is_suspended: bool,
    /// Whether the call has waited in an earlier run.
    is_resumed: bool,
    /// How long the wait may last.
    timeout: Option<Duration>,
    /// The values that an operation has saved for its next run.
    kept_values: Vec<Box<dyn Any + Send>>,
}

impl fmt::Debug for ResumableCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResumableCall").finish_non_exhaustive()
    }
}

impl ResumableCall {
    /// Creates a call. `wake` is called when the call has to run again. It can be called at any time, even before
    /// [`ResumableCall::run`] has returned, and while mutexes of the engine are held. So it must neither block nor run
    /// the call itself.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        ResumableCall::with_blocking_limit(BlockingLimit::Short, wake)
    }

    /// Like [`ResumableCall::new`], which has [`BlockingLimit::Short`].
    pub fn with_blocking_limit(
        blocking_limit: BlockingLimit,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        let wake = Box::new(wake);
        let is_cancelled = Arc::default();
        Arc::new(ResumableCall { wake, blocking_limit, is_cancelled, state: Mutex::default() })
    }

    /// How long the call may block its thread until a server responds.
    pub fn blocking_limit(&self) -> BlockingLimit {
        self.blocking_limit
    }

    /// Runs the call from its beginning. Returns `None` if it waits.
    pub fn run<T>(self: &Arc<Self>, body: impl FnOnce() -> T) -> Option<T> {
        let guard = self.enter();
        let result = body();
        guard.finish_run().then_some(result)
    }

    /// Marks the thread as running the call, until the returned value is dropped. For callers that cannot pass a
    /// function to [`ResumableCall::run`].
    pub fn enter(self: &Arc<Self>) -> CallGuard {
        if cfg!(debug_assertions) {
            HAS_WRITTEN.with(|flag| flag.set(false));
        }
        CallGuard { call: self.clone(), _saved: SavedThreadState::replace(Some(self.clone())) }
    }

    /// How long the call may wait, from the end of its last run. It must run again after this time, even without
    /// `wake`.
    pub fn wait_timeout(&self) -> Option<Duration> {
        self.state.lock().timeout
    }

    /// Ends the wait of the call, now or when it begins. The next run then fails.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.wake();
    }

    /// Whether [`ResumableCall::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Whether the call has run before.
    pub fn is_resumed(&self) -> bool {
        self.state.lock().is_resumed
    }

    /// Requests the next run.
    pub(crate) fn wake(&self) {
        (self.wake)();
    }

    /// Begins a wait of at most `timeout`. The operation returns this error immediately.
    pub(crate) fn suspend(&self, timeout: Option<Duration>) -> Error {
        debug_assert!(
            !HAS_WRITTEN.with(Cell::get),
            "invariant 24: a call that has written is not suspended, because its next run would write again"
        );
        let mut state = self.state.lock();
        state.is_suspended = true;
        state.timeout = timeout;
        Error::new(Code::Internal, "the call waits without a thread, and has to run again")
    }
}

/// A run of a call on this thread.
pub struct CallGuard {
    call: Arc<ResumableCall>,
    _saved: SavedThreadState,
}

impl CallGuard {
    /// Ends the run. Returns whether the call has ended; otherwise it waits.
    pub fn finish_run(self) -> bool {
        let mut state = self.call.state.lock();
        state.is_resumed = true;
        if std::mem::take(&mut state.is_suspended) {
            return false;
        }
        // An operation that failed before its wait has not taken this. Dropping it can wake other calls.
        let stashed = std::mem::take(&mut state.kept_values);
        drop(state);
        drop(stashed);
        true
    }
}

/// The earlier state of the thread. Dropping it restores this state, also after a panic.
struct SavedThreadState {
    call: Option<Arc<ResumableCall>>,
    is_suspendable: bool,
    must_block: bool,
    /// It belongs to this thread.
    _thread: PhantomData<*const ()>,
}

impl SavedThreadState {
    fn replace(call: Option<Arc<ResumableCall>>) -> SavedThreadState {
        let call = CALL.with(|current| current.replace(call));
        let is_suspendable = IS_SUSPENDABLE.with(|flag| flag.replace(false));
        let must_block = MUST_BLOCK.with(|flag| flag.replace(false));
        SavedThreadState { call, is_suspendable, must_block, _thread: PhantomData }
    }
}

impl Drop for SavedThreadState {
    fn drop(&mut self) {
        let previous = self.call.take();
        drop(CALL.with(|call| call.replace(previous)));
        IS_SUSPENDABLE.with(|flag| flag.set(self.is_suspendable));
        MUST_BLOCK.with(|flag| flag.set(self.must_block));
    }
}

/// Runs an operation that can run again after any of its waits.
pub(crate) fn run_suspendable<T>(body: impl FnOnce() -> T) -> T {
    struct RestoreOnDrop(bool);
    impl Drop for RestoreOnDrop {
        fn drop(&mut self) {
            IS_SUSPENDABLE.with(|flag| flag.set(self.0));
        }
    }
    let is_suspendable = !MUST_BLOCK.with(Cell::get);
    let _restore = RestoreOnDrop(IS_SUSPENDABLE.with(|flag| flag.replace(is_suspendable)));
    body()
}

/// Runs code that must not run again, inside a call that otherwise could. Its waits block the thread.
pub fn run_blocking<T>(body: impl FnOnce() -> T) -> T {
    let _saved = SavedThreadState::replace(None);
    body()
}

/// Like [`run_blocking`], but a cancellation of the call still ends a wait for a lock, and prevents a commit.
pub(crate) fn run_cancellable<T>(body: impl FnOnce() -> T) -> T {
    let _saved = SavedThreadState::replace(CALL.with(|call| call.borrow().clone()));
    MUST_BLOCK.with(|flag| flag.set(true));
    body()
}

/// Notes that the call of this thread has committed records, so that it must not run again.
#[inline]
pub(crate) fn note_committed_write() {
    if cfg!(debug_assertions) {
        HAS_WRITTEN.with(|flag| flag.set(true));
    }
}

/// The call of this thread, if it can wait without a thread here.
#[inline]
pub(crate) fn current_call() -> Option<Arc<ResumableCall>> {
    if IS_SUSPENDABLE.with(Cell::get) { CALL.with(|call| call.borrow().clone()) } else { None }
}

/// Returns a flag that is set when the call of this thread is cancelled. Long operations check it to end early.
pub fn current_cancellation_flag() -> Arc<AtomicBool> {
    let flag = CALL.with(|call| call.borrow().as_ref().map(|call| call.is_cancelled.clone()));
    flag.unwrap_or_default()
}

/// Fails if the caller has cancelled the call of this thread, or has disconnected. A write checks this when it holds
/// its locks. So it either has no effect, or later writes of its keys wait for it.
pub(crate) fn check_not_cancelled() -> Result<()> {
    if CALL.with(|call| call.borrow().as_ref().is_some_and(|call| call.is_cancelled())) {
        return Err(Error::new(Code::Timeout, "the call was cancelled, and has written nothing"));
    }
    super::supervision::check_caller_connected()
}

/// Returns a function that shows on any thread whether [`check_not_cancelled`] would fail on this one.
pub(crate) fn cancellation_probe() -> impl Fn() -> bool + Send + Sync + use<> {
    let is_cancelled = current_cancellation_flag();
    let check_caller = super::supervision::caller_check();
    move || {
        is_cancelled.load(Ordering::Acquire)
            || check_caller.as_ref().is_some_and(|it| it().is_err())
    }
}

/// Whether [`check_not_cancelled`] can fail on this thread.
pub(crate) fn can_be_cancelled() -> bool {
    CALL.with(|call| call.borrow().is_some()) || super::supervision::supervisor().is_some()
}

/// Whether the call of this thread waits without a thread. Its error is not the result of the operation.
pub(crate) fn is_suspended() -> bool {
    current_call().is_some_and(|call| call.state.lock().is_suspended)
}

/// Whether the caller of this thread's call no longer waits for it.
pub(crate) fn is_cancelled() -> bool {
    current_call().is_some_and(|call| call.is_cancelled())
}

/// Whether the call of this thread continues after a wait, so that its beginning is not the beginning of an operation.
#[inline]
pub(crate) fn is_resumed() -> bool {
    current_call().is_some_and(|call| call.is_resumed())
}

/// Suspends the call of this thread for `duration`.
pub(crate) fn sleep(duration: Duration) -> Result<()> {
    run_suspendable(current_call).map_or(Ok(()), |call| Err(call.suspend(Some(duration))))
}

/// Keeps a value for the next run of the call of this thread, which is suspended.
pub(crate) fn keep_until_resumed<T: Send + 'static>(value: T) {
    if let Some(call) = current_call() {
        call.state.lock().kept_values.push(Box::new(value));
    }
}

/// Takes the value of this type that the last run has kept.
pub(crate) fn take_kept_value<T: Send + 'static>() -> Option<T> {
    let call = current_call()?;
    let mut state = call.state.lock();
    let index = state.kept_values.iter().position(|stashed| stashed.is::<T>())?;
    state.kept_values.swap_remove(index).downcast().ok().map(|value| *value)
}
