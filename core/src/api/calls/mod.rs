//! Runs blocking calls on other threads, for programs with an event loop. A call that waits for a lock or for new
//! records releases its thread and continues later (`host/suspension.rs`). So any number of calls can wait, and others
//! can still run.
//!
//! ```text
//!   start ──► ready ──► a thread runs the call ──► done
//!               ▲                │ it has to wait
//!               └── suspended ◄──┘
//! ```
//!
//! While calls are suspended, one thread is idle. It takes the next call that is ready, and ends waits that
//! last too long. A suspended call runs again from its beginning when it is woken.

mod caller_driven;
mod inline;

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::error::{Code, Error, Result};
use crate::host::real::RealClock;
use crate::host::suspension::{self, BlockingLimit, ResumableCall};
pub use crate::host::suspension::{current_cancellation_flag, run_blocking};
use crate::host::sync::{Condvar, Mutex, MutexGuard};
use crate::host::threads::{RealThreads, spawn_error};
use crate::host::{Clock, ThreadSpawner};
use crate::transaction::locks::EnclosingTransactions;

pub use caller_driven::CallerDrivenCall;
pub use inline::{start_inline, start_inline_within};

/// Number of threads that take the next call immediately. Further threads take one only if these are stuck, because calls
/// usually end or wait before a thread has started.
const CORE_THREADS: usize = 64;
/// Maximum number of threads. Only calls that block on something other than locks and new records need so many.
const THREADS_MAX: usize = 1024;
/// The threads are stuck if none has taken a call for this time, in microseconds.
const STALL_THRESHOLD_US: u64 = 1_000;
/// Time after which an idle thread ends, in microseconds.
const IDLE_TIMEOUT_US: u64 = 10_000_000;
/// The name of the threads.
const THREAD_NAME: &str = "blockdb-call";

/// Threads for calls. They are started when needed. The process can end while they work.
#[derive(Clone, Debug, Default)]
pub struct CallExecutor(Arc<ThreadPool>);

/// A call that was started. It continues if this handle is dropped.
#[derive(Clone, Debug)]
pub struct Call(Arc<ResumableCall>);

/// The result of a call, for async code. If it is dropped early, the call is cancelled.
#[derive(Debug)]
pub struct CallFuture<T> {
    /// The handle with which `drop` cancels the call.
    call: Call,
    /// Shared between the future and the thread that completes the call.
    outcome: Arc<Mutex<ResultSlot<T>>>,
}

/// The handover of a result to its future, guarded by `CallFuture::outcome`.
#[derive(Debug)]
struct ResultSlot<T> {
    /// Set when the call ends, and taken by the next poll.
    result: Option<Result<T>>,
    /// The waker of the last poll. It is called after the lock is released.
    waker: Option<Waker>,
}

impl CallExecutor {
    /// Returns the threads that this process shares.
    pub fn shared() -> &'static CallExecutor {
        static SHARED: LazyLock<CallExecutor> = LazyLock::new(CallExecutor::default);
        &SHARED
    }

    /// Runs `body`, which makes one call of the API, and passes its result to `on_done` on the same thread. After a
    /// wait, `body` runs again from its beginning. It acts on behalf of the current thread, which may be inside a
    /// transaction. If no thread can be started, `on_done` gets the error on this thread.
    pub fn start<T: 'static>(
        &self,
        body: impl FnMut() -> Result<T> + Send + 'static,
        on_done: impl FnOnce(Result<T>) + Send + 'static,
    ) -> Call {
        let task = Task::new(&self.0, make_step(body, on_done));
        if let Err(error) = self.0.enqueue(&task) {
            task.run_step_or_fail(Err(error));
        }
        Call(task.call.clone())
    }

    /// Ends after `duration`, without a thread.
    pub fn sleep(&self, duration: Duration) -> CallFuture<()> {
        let mut has_slept = false;
        self.run(move || {
            if std::mem::replace(&mut has_slept, true) {
                Ok(())
            } else {
                suspension::sleep(duration)
            }
        })
    }

    /// [`CallExecutor::start`] for async code.
    pub fn run<T: Send + 'static>(
        &self,
        body: impl FnMut() -> Result<T> + Send + 'static,
    ) -> CallFuture<T> {
        let outcome = Arc::new(Mutex::new(ResultSlot { result: None, waker: None }));
        let shared_outcome = outcome.clone();
        let call = self.start(body, move |result| {
            let waker = {
                let mut outcome = shared_outcome.lock();
                outcome.result = Some(result);
                outcome.waker.take()
            };
            if let Some(waker) = waker {
                waker.wake();
            }
        });
        CallFuture { call, outcome }
    }
}

impl Call {
    /// Ends the call if it waits for a lock or for new records, or when it begins to. A write that does not hold its
    /// locks yet has no effect. One that holds them runs to its end, and later writes of its keys wait for it.
    pub fn cancel(&self) {
        self.0.cancel();
    }
}

impl<T> Future for CallFuture<T> {
    type Output = Result<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut outcome = self.outcome.lock();
        match outcome.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                outcome.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl<T> Drop for CallFuture<T> {
    fn drop(&mut self) {
        self.call.cancel();
    }
}

/// Runs a call up to its end or its next wait, or ends it with an error. Returns whether it has ended.
type CallStep = Box<dyn FnMut(Result<&Arc<ResumableCall>>) -> bool + Send>;

/// Returns the step that runs `body` on behalf of the current thread, and passes its result to `on_done`.
fn make_step<T: 'static>(
    body: impl FnMut() -> Result<T> + Send + 'static,
    on_done: impl FnOnce(Result<T>) + Send + 'static,
) -> CallStep {
    let enclosing_transactions = EnclosingTransactions::current();
    let mut callbacks = Some((body, on_done));
    let step = move |call_or_error: Result<&Arc<ResumableCall>>| {
        let Some((body, _)) = &mut callbacks else { return true };
        let run = |call: &Arc<ResumableCall>| {
            let run = || call.run(|| enclosing_transactions.clone().run_within(body));
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| {
                let detail = "a bug in BlockDB ended the call; see the panic message on stderr";
                Some(Err(Error::new(Code::Internal, detail)))
            })
        };
        let Some(result) = call_or_error.map_or_else(|error| Some(Err(error)), run) else {
            return false;
        };
        if let Some((body, on_done)) = callbacks.take() {
            // A caller that closes or drops a database after the call must have the last reference to it.
            drop(body);
            on_done(result);
        }
        true
    };
    Box::new(step)
}

struct Task {
    /// The state that the call keeps between its runs.
    call: Arc<ResumableCall>,
    /// `None` after the end.
    step: Mutex<Option<CallStep>>,
    /// Only used while the pool is locked.
    phase: Mutex<TaskPhase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaskPhase {
    New,
    Ready,
    Running,
    /// It has to run again when this run has ended.
    WokenWhileRunning,
    /// Waits, as the entry with this key in [`PoolState::suspended`].
    Suspended((u64, u64)),
    Ended,
}

impl std::fmt::Debug for Task {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Task").field("phase", &*self.phase.lock()).finish_non_exhaustive()
    }
}

impl Task {
    fn new(pool: &Arc<ThreadPool>, step: CallStep) -> Arc<Task> {
        let pool = Arc::downgrade(pool);
        Arc::new_cyclic(|task: &Weak<Task>| {
            let task = task.clone();
            let wake = move || {
                if let (Some(pool), Some(task)) = (pool.upgrade(), task.upgrade()) {
                    pool.wake(&task);
                }
            };
            let step = Mutex::new(Some(step));
            let phase = Mutex::new(TaskPhase::New);
            Task {
                call: ResumableCall::with_blocking_limit(BlockingLimit::Long, wake),
                step,
                phase,
            }
        })
    }

    /// Runs the call up to its end or its next wait. Returns whether it has ended.
    fn run(&self) -> bool {
        let is_cancelled_early = self.call.is_cancelled() && !self.call.is_resumed();
        self.run_step_or_fail(if is_cancelled_early {
            Err(Error::new(Code::Timeout, "the call was cancelled before it began"))
        } else {
            Ok(&self.call)
        })
    }

    fn run_step_or_fail(&self, call_or_error: Result<&Arc<ResumableCall>>) -> bool {
        let mut step = self.step.lock();
        let has_ended = step.as_mut().is_none_or(|step| step(call_or_error));
        let finished_step = step.take_if(|_| has_ended);
        drop(step);
        // This may close a database, which takes time.
        drop(finished_step);
        has_ended
    }
}

#[derive(Debug, Default)]
struct ThreadPool {
    /// Guards the queues and the thread counts. Lock order: this mutex, then the `phase` of a task.
    /// No call runs under it.
    state: Mutex<PoolState>,
    /// Wakes an idle thread when a call is ready, or when a new wait has the earliest deadline.
    work_available: Condvar,
    /// Measures the timeouts of suspended calls and idle threads.
    clock: RealClock,
}

/// The calls and the threads of a pool, guarded by `ThreadPool::state`.
#[derive(Debug, Default)]
struct PoolState {
    /// The calls that wait for a thread, oldest first.
    ready: VecDeque<Arc<Task>>,
    /// Suspended calls by the end of their wait, in monotonic microseconds, and a number that makes the key unique.
    suspended: BTreeMap<(u64, u64), Arc<Task>>,
    /// Number of calls that were suspended so far.
    suspension_count: u64,
    /// When a thread last took a call, in monotonic microseconds.
    last_dequeue_us: u64,
    /// The number of threads, both busy and idle.
    thread_count: usize,
    /// Number of threads without a call, including those that are starting.
    idle_thread_count: usize,
}

impl ThreadPool {
    /// Adds a new call. Fails if there is no thread for it.
    fn enqueue(self: &Arc<Self>, task: &Arc<Task>) -> Result<()> {
        let mut state = self.state.lock();
        *task.phase.lock() = TaskPhase::Ready;
        state.ready.push_back(task.clone());
        let has_enough_threads = state.thread_count > CORE_THREADS && state.idle_thread_count > 0;
        if state.ready.len() <= state.idle_thread_count || has_enough_threads {
            self.work_available.notify_one();
            return Ok(());
        }
        match self.spawn_worker(&mut state) {
            Err(error) if state.thread_count == 0 => {
                state.ready.pop_back();
                Err(error)
            }
            // Otherwise, the next thread that is free takes the call.
            _ => Ok(()),
        }
    }

    /// Starts another thread, unless there are enough.
    fn spawn_worker(self: &Arc<Self>, state: &mut PoolState) -> Result<()> {
        if state.thread_count >= THREADS_MAX {
            return Ok(());
        }
        let pool = self.clone();
        let started = RealThreads.start(THREAD_NAME, Box::new(move || pool.run_worker()));
        started.map_err(|cause| spawn_error(THREAD_NAME, &cause))?;
        state.thread_count += 1;
        state.idle_thread_count += 1;
        Ok(())
    }

    /// Runs a suspended call again. The idle thread takes it, so this never starts a thread.
    fn wake(&self, task: &Arc<Task>) {
        let mut state = self.state.lock();
        let mut phase = task.phase.lock();
        match *phase {
            TaskPhase::Suspended(key) => {
                state.suspended.remove(&key);
                state.ready.push_back(task.clone());
                *phase = TaskPhase::Ready;
                self.work_available.notify_one();
            }
            TaskPhase::Running => *phase = TaskPhase::WokenWhileRunning,
            TaskPhase::New | TaskPhase::Ready | TaskPhase::WokenWhileRunning | TaskPhase::Ended => {
            }
        }
    }

    /// The main loop of a thread.
    fn run_worker(self: Arc<Self>) {
        self.state.lock().idle_thread_count -= 1;
        while let Some(task) = self.next_task() {
            let has_ended = task.run();
            self.reschedule(&task, has_ended);
        }
    }

    /// Returns the next call. Returns `None` if the thread has to end, because there was none for some time.
    fn next_task(self: &Arc<Self>) -> Option<Arc<Task>> {
        let mut state = self.state.lock();
        let idle_until_us = self.clock.monotonic_us() + IDLE_TIMEOUT_US;
        loop {
            let now_us = self.clock.monotonic_us();
            self.wake_expired(&mut state, now_us);
            // Take a ready call. A thread beyond the core threads does so only if the queue has stalled.
            let is_core_thread = state.thread_count - state.idle_thread_count <= CORE_THREADS;
            let stall_deadline_us = state.last_dequeue_us + STALL_THRESHOLD_US;
            let may_dequeue = is_core_thread || now_us >= stall_deadline_us;
            if let Some(task) = state.ready.pop_front_if(|_| may_dequeue) {
                *task.phase.lock() = TaskPhase::Running;
                state.last_dequeue_us = now_us;
                let has_more_calls = !state.ready.is_empty() || !state.suspended.is_empty();
                if has_more_calls && state.idle_thread_count == 0 {
                    // If this fails, the call is run when another thread is free.
                    let _ = self.spawn_worker(&mut state);
                }
                return Some(task);
            }
            // End an idle thread, unless no other one is left to watch the waiting calls.
            let has_calls = !state.suspended.is_empty() || !state.ready.is_empty();
            let is_needed = state.idle_thread_count == 0 && has_calls;
            if now_us >= idle_until_us && !is_needed {
                state.thread_count -= 1;
                return None;
            }
            // Sleep until the next deadline or notification.
            let next_deadline_us = if state.ready.is_empty() {
                state.suspended.first_key_value().map_or(u64::MAX, |(key, _)| key.0)
            } else {
                stall_deadline_us
            };
            let until_us =
                if is_needed { next_deadline_us } else { next_deadline_us.min(idle_until_us) };
            state.idle_thread_count += 1;
            self.wait_for_work(&mut state, until_us.saturating_sub(now_us));
            state.idle_thread_count -= 1;
        }
    }

    fn wait_for_work(&self, state: &mut MutexGuard<'_, PoolState>, duration_us: u64) {
        // Condition variables do not accept the longest durations.
        const WAIT_US_MAX: u64 = 3_600_000_000;
        self.work_available.wait_for(state, Duration::from_micros(duration_us.min(WAIT_US_MAX)));
    }

    /// Moves the suspended calls whose deadline has passed to the ready queue.
    fn wake_expired(&self, state: &mut PoolState, now_us: u64) {
        while let Some(first) =
            state.suspended.first_entry().filter(|first| first.key().0 <= now_us)
        {
            let task = first.remove();
            *task.phase.lock() = TaskPhase::Ready;
            state.ready.push_back(task);
        }
    }

    /// Decides what happens with a call after a run.
    fn reschedule(&self, task: &Arc<Task>, has_ended: bool) {
        let timeout = task.call.wait_timeout();
        let mut state = self.state.lock();
        let mut phase = task.phase.lock();
        if has_ended {
            *phase = TaskPhase::Ended;
        } else if *phase == TaskPhase::WokenWhileRunning {
            *phase = TaskPhase::Ready;
            state.ready.push_back(task.clone());
        } else {
            let timeout_us = timeout.map_or(u64::MAX, |timeout| timeout.as_micros() as u64);
            let until_us = self.clock.monotonic_us().saturating_add(timeout_us);
            state.suspension_count += 1;
            let key = (until_us, state.suspension_count);
            state.suspended.insert(key, task.clone());
            *phase = TaskPhase::Suspended(key);
            if state.suspended.first_key_value().is_some_and(|(first, _)| *first == key) {
                // The idle thread waits for the end of another wait.
                self.work_available.notify_one();
            }
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
