//! Chooses the next task, and advances the time when no task can run.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::time::SimInstant;

/// The number of the future that `block_on` runs.
const MAIN_TASK_ID: u64 = 0;

thread_local! {
    static CURRENT_SCHEDULER: RefCell<Option<Arc<Scheduler>>> = const { RefCell::new(None) };
}

/// Identifies a timer. Timers with the same deadline fire in the order of their creation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerId {
    deadline: SimInstant,
    number: u64,
}

struct SpawnedTask {
    future: BoxFuture<'static, ()>,
    waker: Waker,
}

/// The state that the mutex of [`Scheduler`] guards.
struct SchedulerState {
    /// The virtual time.
    now: SimInstant,
    /// Seeds the random generators of the tasks.
    rng: StdRng,
    /// The number of the newest task or timer.
    last_id: u64,
    /// All unfinished tasks except the running one.
    tasks: BTreeMap<u64, SpawnedTask>,
    /// The ids of the tasks that can run, in the order in which they were woken.
    run_queue: VecDeque<u64>,
    /// The waker of each pending timer, in the order in which the timers fire.
    timers: BTreeMap<TimerId, Waker>,
}

/// The tasks and timers of a runtime. Tasks are polled, woken and dropped without the lock, because they take it themselves.
pub(super) struct Scheduler(Mutex<SchedulerState>);

impl Scheduler {
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Scheduler(Mutex::new(SchedulerState {
            now: SimInstant::START,
            rng: StdRng::seed_from_u64(seed),
            last_id: MAIN_TASK_ID,
            tasks: BTreeMap::new(),
            run_queue: VecDeque::new(),
            timers: BTreeMap::new(),
        })))
    }

    /// Returns the scheduler that runs on this thread.
    pub fn current() -> Arc<Self> {
        CURRENT_SCHEDULER
            .with_borrow(Clone::clone)
            .expect("the simulated runtime is used only in `block_on`")
    }

    fn state(&self) -> MutexGuard<'_, SchedulerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_id(&self) -> u64 {
        let mut state = self.state();
        state.last_id += 1;
        state.last_id
    }

    pub fn now(&self) -> SimInstant {
        self.state().now
    }

    pub fn new_rng(&self) -> StdRng {
        StdRng::from_rng(&mut self.state().rng)
    }

    pub fn new_timer(&self, deadline: SimInstant) -> TimerId {
        TimerId { deadline, number: self.next_id() }
    }

    /// Checks whether `timer` is due. If not, `waker` is woken at its deadline.
    pub fn poll_timer(&self, timer: TimerId, waker: &Waker) -> Poll<()> {
        let mut state = self.state();
        if timer.deadline <= state.now {
            return Poll::Ready(());
        }
        state.timers.insert(timer, waker.clone());
        Poll::Pending
    }

    pub fn cancel_timer(&self, timer: TimerId) {
        self.state().timers.remove(&timer);
    }

    pub fn spawn(self: &Arc<Self>, future: BoxFuture<'static, ()>) {
        let task_id = self.next_id();
        let waker = self.enqueue(task_id);
        self.state().tasks.insert(task_id, SpawnedTask { future, waker });
    }

    /// Queues the first poll of a task, and returns its waker.
    fn enqueue(self: &Arc<Self>, task_id: u64) -> Waker {
        let waker = Waker::from(Arc::new(TaskWaker { scheduler: Arc::downgrade(self), task_id }));
        waker.wake_by_ref();
        waker
    }

    /// Runs all tasks until `future` is ready. Panics if nothing can wake it any more.
    pub fn block_on<F: Future>(self: &Arc<Self>, future: F) -> F::Output {
        let _current = CurrentSchedulerGuard::set(self);
        let mut future = pin!(future);
        let waker = self.enqueue(MAIN_TASK_ID);
        loop {
            self.run_until_main_is_next();
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
        }
    }

    fn run_until_main_is_next(&self) {
        loop {
            let next = self.state().run_queue.pop_front();
            match next {
                Some(MAIN_TASK_ID) => return,
                Some(task_id) => self.poll_task(task_id),
                None => self.advance_time(),
            }
        }
    }

    fn poll_task(&self, task_id: u64) {
        // A waker can outlive its task.
        let Some(mut task) = self.state().tasks.remove(&task_id) else { return };
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            self.state().tasks.insert(task_id, task);
        }
    }

    /// Jumps to the next deadline, and fires all its timers.
    fn advance_time(&self) {
        let mut state = self.state();
        let first = state.timers.keys().next();
        let deadline = first.expect("deadlock: no task can run, and no timer is set").deadline;
        state.now = deadline;
        let last = TimerId { deadline, number: u64::MAX };
        let due: Vec<_> = state.timers.extract_if(..=last, |_, _| true).collect();
        drop(state);
        due.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Drops all tasks, including those that their destructors spawn.
    pub fn drop_tasks(self: &Arc<Self>) {
        let _current = CurrentSchedulerGuard::set(self);
        loop {
            let Some(task) = self.state().tasks.pop_first() else { return };
            drop(task);
        }
    }
}

struct TaskWaker {
    scheduler: Weak<Scheduler>,
    task_id: u64,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let Some(scheduler) = self.scheduler.upgrade() else { return };
        let mut state = scheduler.state();
        if !state.run_queue.contains(&self.task_id) {
            state.run_queue.push_back(self.task_id);
        }
    }
}

/// Makes a scheduler the current one of this thread until the guard is dropped.
struct CurrentSchedulerGuard {
    previous: Option<Arc<Scheduler>>,
}

impl CurrentSchedulerGuard {
    fn set(scheduler: &Arc<Scheduler>) -> Self {
        CurrentSchedulerGuard { previous: CURRENT_SCHEDULER.replace(Some(scheduler.clone())) }
    }
}

impl Drop for CurrentSchedulerGuard {
    fn drop(&mut self) {
        CURRENT_SCHEDULER.set(self.previous.take());
    }
}
