//! Tasks on simulated time. Each has a thread, because the code of the groups blocks. Only one of them runs at a time, until
//! it sleeps. Then the task with the earliest time continues, so the order does not depend on the operating system.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use blockdb::internals::host::simulated::SimClock;

/// A run that takes longer than this in simulated time makes no progress.
const RUN_US_MAX: u64 = 200_000_000;

/// The error describes a violated invariant.
pub type CheckResult<T = ()> = Result<T, String>;
type TaskBody = Box<dyn FnOnce() -> CheckResult + Send>;

pub fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

enum QueuedTask {
    Start(TaskBody),
    Wake(Sender<()>),
}

/// Unwinds a task that still sleeps when the run ends.
struct RunEnded;

#[derive(Default)]
struct SchedulerState {
    /// The simulated time since the start of the run.
    now_us: u64,
    /// The waiting tasks with their names, by time and order of arrival.
    queue: BTreeMap<(u64, u64), (&'static str, QueuedTask)>,
    /// The number of tasks enqueued so far. It orders tasks with the same time.
    enqueued_count: u64,
    /// The name of the task that runs now.
    running_task: &'static str,
    /// The threads of the tasks, which are joined at the end of the run.
    threads: Vec<JoinHandle<()>>,
    /// The first result. Once it is set, the run has ended.
    result: Option<CheckResult>,
}

pub struct SimScheduler {
    state: Mutex<SchedulerState>,
    clocks: Vec<SimClock>,
}

impl SimScheduler {
    /// These clocks advance with the simulated time.
    pub fn new(clocks: Vec<SimClock>) -> Arc<SimScheduler> {
        Arc::new(SimScheduler { state: Mutex::default(), clocks })
    }

    pub fn now_us(&self) -> u64 {
        lock_ignoring_poison(&self.state).now_us
    }

    /// The name of the calling task.
    pub fn running_task_name(&self) -> &'static str {
        lock_ignoring_poison(&self.state).running_task
    }

    /// Runs `main` and the tasks that it starts, until `main` returns or a task fails.
    pub fn run(&self, main: impl FnOnce() -> CheckResult) -> CheckResult {
        self.end_run(run_catching_panic(main));
        let threads = std::mem::take(&mut lock_ignoring_poison(&self.state).threads);
        threads.into_iter().for_each(|thread| thread.join().expect("tasks catch their panics"));
        lock_ignoring_poison(&self.state).result.clone().expect("the run has ended")
    }

    /// Starts a task after `delay_us`. The caller continues.
    pub fn spawn(
        &self,
        name: &'static str,
        delay_us: u64,
        body: impl FnOnce() -> CheckResult + Send + 'static,
    ) {
        self.enqueue(name, delay_us, QueuedTask::Start(Box::new(body)));
    }

    /// Lets other tasks run. The caller must hold no lock that they need.
    pub fn sleep_us(self: &Arc<Self>, time_us: u64) {
        if self.now_us() > RUN_US_MAX {
            self.end_run(Err(format!("the task {:?} does not end", self.running_task_name())));
        }
        let (wake, woken) = channel();
        self.enqueue(self.running_task_name(), time_us, QueuedTask::Wake(wake));
        if let Some(body) = self.schedule_next() {
            let scheduler = self.clone();
            let mut state = lock_ignoring_poison(&self.state);
            state.threads.push(std::thread::spawn(move || scheduler.run_worker(body)));
        }
        if woken.recv().is_err() && !std::thread::panicking() {
            resume_unwind(Box::new(RunEnded));
        }
    }

    fn enqueue(&self, name: &'static str, delay_us: u64, task: QueuedTask) {
        let mut state = lock_ignoring_poison(&self.state);
        state.enqueued_count += 1;
        let queue_key = (state.now_us + delay_us, state.enqueued_count);
        if state.result.is_none() {
            state.queue.insert(queue_key, (name, task));
        }
    }

    /// Advances the time to the next task. Wakes it, or returns it if it needs a thread.
    fn schedule_next(&self) -> Option<TaskBody> {
        let mut state = lock_ignoring_poison(&self.state);
        let ((time_us, _), (name, task)) = state.queue.pop_first()?;
        self.clocks.iter().for_each(|clock| clock.advance_us(time_us - state.now_us));
        state.now_us = time_us;
        state.running_task = name;
        drop(state);
        match task {
            QueuedTask::Start(body) => return Some(body),
            QueuedTask::Wake(wake) => wake.send(()).expect("the task waits"),
        }
        None
    }

    fn run_worker(&self, first: TaskBody) {
        let mut next = Some(first);
        while let Some(body) = next {
            if let Err(error) = run_catching_panic(body) {
                return self.end_run(Err(error));
            }
            next = self.schedule_next();
        }
    }

    /// Keeps the first result, and ends all tasks.
    fn end_run(&self, result: CheckResult) {
        let mut state = lock_ignoring_poison(&self.state);
        state.result.get_or_insert(result);
        let waiting = std::mem::take(&mut state.queue);
        drop(state);
        drop(waiting);
    }
}

fn run_catching_panic(body: impl FnOnce() -> CheckResult) -> CheckResult {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("no message")))
    })
}
