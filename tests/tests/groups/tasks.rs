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

/// The error describes a broken promise.
pub type Checked<T = ()> = Result<T, String>;
type Body = Box<dyn FnOnce() -> Checked + Send>;

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

enum Turn {
    Start(Body),
    Wake(Sender<()>),
}

/// Unwinds a task that still sleeps when the run ends.
struct Ended;

#[derive(Default)]
struct State {
    now_us: u64,
    /// The waiting tasks with their names, by time and order of arrival.
    queue: BTreeMap<(u64, u64), (&'static str, Turn)>,
    arrivals: u64,
    running: &'static str,
    threads: Vec<JoinHandle<()>>,
    result: Option<Checked>,
}

pub struct Tasks {
    state: Mutex<State>,
    clocks: Vec<SimClock>,
}

impl Tasks {
    /// These clocks advance with the simulated time.
    pub fn new(clocks: Vec<SimClock>) -> Arc<Tasks> {
        Arc::new(Tasks { state: Mutex::default(), clocks })
    }

    pub fn now_us(&self) -> u64 {
        locked(&self.state).now_us
    }

    /// The name of the calling task.
    pub fn running(&self) -> &'static str {
        locked(&self.state).running
    }

    /// Runs `main` and the tasks that it starts, until `main` returns or a task fails.
    pub fn run(&self, main: impl FnOnce() -> Checked) -> Checked {
        self.end(caught(main));
        let threads = std::mem::take(&mut locked(&self.state).threads);
        threads.into_iter().for_each(|thread| thread.join().expect("tasks catch their panics"));
        locked(&self.state).result.clone().expect("the run has ended")
    }

    /// Starts a task after `delay_us`. The caller continues.
    pub fn spawn(
        &self,
        name: &'static str,
        delay_us: u64,
        body: impl FnOnce() -> Checked + Send + 'static,
    ) {
        self.enqueue(name, delay_us, Turn::Start(Box::new(body)));
    }

    /// Lets other tasks run. The caller must hold no lock that they need.
    pub fn sleep(self: &Arc<Self>, time_us: u64) {
        if self.now_us() > RUN_US_MAX {
            self.end(Err(format!("the task {:?} does not end", self.running())));
        }
        let (wake, woken) = channel();
        self.enqueue(self.running(), time_us, Turn::Wake(wake));
        if let Some(body) = self.pass_on() {
            let tasks = self.clone();
            let mut state = locked(&self.state);
            state.threads.push(std::thread::spawn(move || tasks.work(body)));
        }
        if woken.recv().is_err() && !std::thread::panicking() {
            resume_unwind(Box::new(Ended));
        }
    }

    fn enqueue(&self, name: &'static str, delay_us: u64, turn: Turn) {
        let mut state = locked(&self.state);
        state.arrivals += 1;
        let place = (state.now_us + delay_us, state.arrivals);
        if state.result.is_none() {
            state.queue.insert(place, (name, turn));
        }
    }

    /// Advances the time to the next task. Wakes it, or returns it if it needs a thread.
    fn pass_on(&self) -> Option<Body> {
        let mut state = locked(&self.state);
        let ((time_us, _), (name, turn)) = state.queue.pop_first()?;
        self.clocks.iter().for_each(|clock| clock.advance_us(time_us - state.now_us));
        state.now_us = time_us;
        state.running = name;
        drop(state);
        match turn {
            Turn::Start(body) => return Some(body),
            Turn::Wake(wake) => wake.send(()).expect("the task waits"),
        }
        None
    }

    fn work(&self, first: Body) {
        let mut next = Some(first);
        while let Some(body) = next {
            if let Err(what) = caught(body) {
                return self.end(Err(what));
            }
            next = self.pass_on();
        }
    }

    /// Keeps the first result, and ends all tasks.
    fn end(&self, result: Checked) {
        let mut state = locked(&self.state);
        state.result.get_or_insert(result);
        let waiting = std::mem::take(&mut state.queue);
        drop(state);
        drop(waiting);
    }
}

fn caught(body: impl FnOnce() -> Checked) -> Checked {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("no message")))
    })
}
