//! A deterministic async runtime for Raft. The same seed and the same calls give the same run.
//!
//! - Tasks run only during `block_on`, on its thread, in the order in which they were woken (`scheduler.rs`).
//! - Time is virtual. When no task can run, it jumps to the next deadline (`time.rs`).
//! - Random numbers follow from the seed.
//! - Queues and locks are those of tokio, which need no runtime and wake tasks in a fixed order. The exception is in `watch.rs`.
//!
//! The paused clock of tokio would not do, because it rounds each deadline up to a millisecond.

mod scheduler;
mod time;
mod watch;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::{AsyncRuntime, Instant, OptionalSend, TokioRuntime};
use rand::rngs::StdRng;
use tokio::sync::oneshot;

use self::scheduler::Scheduler;
use self::time::{SimInstant, SimSleep, SimTimeout, TimedOut};
use self::watch::SimWatch;

/// The runtime. Dropping it drops all its tasks.
pub struct SimRuntime(Arc<Scheduler>);

impl SimRuntime {
    /// Creates a runtime whose random numbers follow from `seed`.
    pub fn with_seed(seed: u64) -> Self {
        SimRuntime(Scheduler::new(seed))
    }
}

impl Drop for SimRuntime {
    fn drop(&mut self) {
        self.0.drop_tasks();
    }
}

impl std::fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SimRuntime").field(&self.0.now()).finish()
    }
}

impl AsyncRuntime for SimRuntime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = SimSleep;
    type Instant = SimInstant;
    type TimeoutError = TimedOut;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = SimTimeout<F>;
    type ThreadLocalRng = StdRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = SimWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn new(_threads: usize) -> Self {
        SimRuntime::with_seed(0)
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn<F>(future: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        // As in tokio, a panic ends only its task.
        let task = AssertUnwindSafe(future).catch_unwind().map(|result| {
            if let Ok(output) = result {
                // Sending fails if the caller has dropped the handle.
                drop(sender.send(output));
            }
        });
        Scheduler::current().spawn(Box::pin(task));
        receiver
    }

    /// Tasks cannot be cancelled, so only a panic leaves a task without a result.
    fn is_panic(_: &Self::JoinError) -> bool {
        true
    }

    /// Runs `work` as a task, because another thread would make the order of events random.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = std::io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Self::spawn(async move { work() }).map(|result| result.map_err(std::io::Error::other))
    }

    fn sleep(duration: Duration) -> SimSleep {
        SimSleep::until(SimInstant::now().saturating_add(duration))
    }

    fn sleep_until(deadline: SimInstant) -> SimSleep {
        SimSleep::until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        limit: Duration,
        future: F,
    ) -> SimTimeout<F> {
        SimTimeout::new(Self::sleep(limit), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: SimInstant,
        future: F,
    ) -> SimTimeout<F> {
        SimTimeout::new(SimSleep::until(deadline), future)
    }

    fn thread_rng() -> StdRng {
        Scheduler::current().new_rng()
    }
}
