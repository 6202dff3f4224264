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
const MAIN: u64 = 0;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Scheduler>>> = const { RefCell::new(None) };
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
struct Agenda {
    /// The virtual time.
    now: SimInstant,
    /// Seeds the random generators of the tasks.
    random: StdRng,
    /// The number of the newest task or timer.
    last_number: u64,
    /// All unfinished tasks except the running one.
    tasks: BTreeMap<u64, SpawnedTask>,
    /// The ids of the tasks that can run, in the order in which they were woken.
    woken: VecDeque<u64>,
    /// The waker of each pending timer, in the order in which the timers fire.
    timers: BTreeMap<TimerId, Waker>,
}

/// The tasks and timers of a runtime. Tasks are polled, woken and dropped without the lock, because they take it themselves.
pub(super) struct Scheduler(Mutex<Agenda>);

impl Scheduler {
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Scheduler(Mutex::new(Agenda {
            now: SimInstant::START,
            random: StdRng::seed_from_u64(seed),
            last_number: MAIN,
            tasks: BTreeMap::new(),
            woken: VecDeque::new(),
            timers: BTreeMap::new(),
        })))
    }

    /// Returns the scheduler that runs on this thread.
    pub fn current() -> Arc<Self> {
        CURRENT.with_borrow(Clone::clone).expect("the simulated runtime is used only in `block_on`")
    }

    fn agenda(&self) -> MutexGuard<'_, Agenda> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_number(&self) -> u64 {
        let mut agenda = self.agenda();
        agenda.last_number += 1;
        agenda.last_number
    }

    pub fn now(&self) -> SimInstant {
        self.agenda().now
    }

    pub fn new_generator(&self) -> StdRng {
        StdRng::from_rng(&mut self.agenda().random)
    }

    pub fn new_timer(&self, deadline: SimInstant) -> TimerId {
        TimerId { deadline, number: self.next_number() }
    }

    /// Checks whether `timer` is due. If not, `waker` is woken at its deadline.
    pub fn poll_timer(&self, timer: TimerId, waker: &Waker) -> Poll<()> {
        let mut agenda = self.agenda();
        if timer.deadline <= agenda.now {
            return Poll::Ready(());
        }
        agenda.timers.insert(timer, waker.clone());
        Poll::Pending
    }

    pub fn cancel_timer(&self, timer: TimerId) {
        self.agenda().timers.remove(&timer);
    }

    pub fn spawn(self: &Arc<Self>, future: BoxFuture<'static, ()>) {
        let number = self.next_number();
        let waker = self.enqueue(number);
        self.agenda().tasks.insert(number, SpawnedTask { future, waker });
    }

    /// Queues the first poll of a task, and returns its waker.
    fn enqueue(self: &Arc<Self>, number: u64) -> Waker {
        let waker = Waker::from(Arc::new(TaskWaker { scheduler: Arc::downgrade(self), number }));
        waker.wake_by_ref();
        waker
    }

    /// Runs all tasks until `future` is ready. Panics if nothing can wake it any more.
    pub fn block_on<F: Future>(self: &Arc<Self>, future: F) -> F::Output {
        let _current = CurrentGuard::set(self);
        let mut future = pin!(future);
        let waker = self.enqueue(MAIN);
        loop {
            self.run_until_main_is_next();
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
        }
    }

    fn run_until_main_is_next(&self) {
        loop {
            let next = self.agenda().woken.pop_front();
            match next {
                Some(MAIN) => return,
                Some(number) => self.poll_task(number),
                None => self.advance_time(),
            }
        }
    }

    fn poll_task(&self, number: u64) {
        // A waker can outlive its task.
        let Some(mut task) = self.agenda().tasks.remove(&number) else { return };
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            self.agenda().tasks.insert(number, task);
        }
    }

    /// Jumps to the next deadline, and fires all its timers.
    fn advance_time(&self) {
        let mut agenda = self.agenda();
        let first = agenda.timers.keys().next();
        let deadline = first.expect("deadlock: no task can run, and no timer is set").deadline;
        agenda.now = deadline;
        let last = TimerId { deadline, number: u64::MAX };
        let due: Vec<_> = agenda.timers.extract_if(..=last, |_, _| true).collect();
        drop(agenda);
        due.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Drops all tasks, including those that their destructors spawn.
    pub fn drop_tasks(self: &Arc<Self>) {
        let _current = CurrentGuard::set(self);
        loop {
            let Some(task) = self.agenda().tasks.pop_first() else { return };
            drop(task);
        }
    }
}

struct TaskWaker {
    scheduler: Weak<Scheduler>,
    number: u64,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let Some(scheduler) = self.scheduler.upgrade() else { return };
        let mut agenda = scheduler.agenda();
        if !agenda.woken.contains(&self.number) {
            agenda.woken.push_back(self.number);
        }
    }
}

/// Makes a scheduler the current one of this thread until the guard is dropped.
struct CurrentGuard {
    previous: Option<Arc<Scheduler>>,
}

impl CurrentGuard {
    fn set(scheduler: &Arc<Scheduler>) -> Self {
        CurrentGuard { previous: CURRENT.replace(Some(scheduler.clone())) }
    }
}

impl Drop for CurrentGuard {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
    }
}
