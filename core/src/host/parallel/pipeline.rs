//! A job whose tasks arrive one by one. The caller adds tasks, and takes their results in the same order. Helpers work
//! ahead meanwhile. The caller runs a task itself if it would otherwise wait, so a pipeline also works without any
//! helper.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{HELPER_NAME, Workers};
use crate::host::quick;
use crate::host::supervision::{self, SpareTurn};

/// One task runs and one waits for each worker, so that no worker is idle while the caller uses a result.
const TASKS_PER_WORKER: usize = 2;

/// The caller's end of a pipeline, from [`Workers::pipeline`].
pub struct Pipeline<'p, I, T> {
    line: &'p Line<'p, I, T>,
    /// Returns whether a helper was started.
    start_helper: &'p mut dyn FnMut() -> bool,
    workers: usize,
    /// The number of tasks whose results the caller has not taken.
    len: usize,
}

/// The state that the workers of a pipeline share.
struct Line<'t, I, T> {
    /// Computes the result of one input. It runs without the lock of `queues`.
    task: &'t (dyn Fn(I) -> T + Sync),
    /// The only lock of the pipeline. Both condition variables wait with it.
    queues: Mutex<Queues<I, T>>,
    /// Wakes idle helpers when a task is added, or when the pipeline is closed.
    has_task: Condvar,
    /// Wakes the caller when a helper has finished a task.
    has_result: Condvar,
}

/// The tasks and the helpers of a pipeline, guarded by `PipelineShared::queues`.
struct Queues<I, T> {
    /// The inputs of the newest tasks, which no worker has taken.
    inputs: VecDeque<I>,
    /// One slot for each task, the oldest first. It is filled with the result or the panic.
    results: VecDeque<Option<std::thread::Result<T>>>,
    /// The number of the oldest task.
    first: usize,
    /// The number of helpers that run or are being started.
    helpers: usize,
    /// The helpers that wait for a task.
    idle_helpers: usize,
    /// Set when the caller has finished or panicked, so that the helpers exit.
    is_closed: bool,
}

impl Workers {
    /// Calls `drive` with a pipeline that runs `task` on each input. No thread starts before two tasks wait, and all
    /// have ended when this returns.
    pub fn pipeline<I: Send, T: Send, R>(
        &self,
        task: impl Fn(I) -> T + Sync,
        drive: impl FnOnce(Pipeline<'_, I, T>) -> R,
    ) -> R {
        let line = &Line::new(&task);
        // A thread that must not wait for the disk must not wait for helpers either.
        if self.count == 1 || quick::is_attempted() {
            return drive(Pipeline { line, start_helper: &mut || false, workers: 1, len: 0 });
        }
        std::thread::scope(|scope| {
            let mut helpers = Vec::new();
            let mut start_helper = || {
                let turn = match supervision::supervisor().map(|it| it.spare_turn()) {
                    Some(None) => return false,
                    turn => turn.flatten(),
                };
                let body = Box::new(move || line.help(turn.as_deref()));
                // The other workers do the tasks of a thread that the system refuses.
                let started = self.threads.start_scoped(scope, HELPER_NAME, body);
                join_finished(&mut helpers);
                started.map(|helper| helpers.push(helper)).is_ok()
            };
            let closing = CloseOnDrop(line);
            let result = drive(Pipeline {
                line,
                start_helper: &mut start_helper,
                workers: self.count,
                len: 0,
            });
            drop(closing);
            helpers.into_iter().for_each(join);
            result
        })
    }
}

/// Unlike the end of a scope, this also waits for the thread's destructors. The library can be unloaded after the
/// call.
fn join(helper: std::thread::ScopedJoinHandle<'_, ()>) {
    helper.join().unwrap_or_else(|panic| resume_unwind(panic));
}

/// Frees the stacks of the helpers that have left.
fn join_finished(helpers: &mut Vec<std::thread::ScopedJoinHandle<'_, ()>>) {
    helpers.extract_if(.., |helper| helper.is_finished()).for_each(join);
}

impl<I, T> Pipeline<'_, I, T> {
    /// The number of tasks whose results were not taken.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether all results were taken.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether a further task could keep a worker busy. A caller that asks this before each task has bounded memory.
    pub fn has_room(&self) -> bool {
        self.len == 0 || self.workers > 1 && self.len < TASKS_PER_WORKER * self.workers
    }

    /// Adds a task.
    pub fn push(&mut self, input: I) {
        self.len += 1;
        let mut queues = self.line.queues.lock();
        queues.inputs.push_back(input);
        queues.results.push_back(None);
        // The caller itself takes one of the inputs.
        let lacks_helper =
            queues.inputs.len() > queues.idle_helpers + 1 && queues.helpers + 1 < self.workers;
        queues.helpers += usize::from(lacks_helper);
        drop(queues);
        self.line.has_task.notify_one();
        if lacks_helper && !(self.start_helper)() {
            self.line.queues.lock().helpers -= 1;
        }
    }

    /// Returns the result of the oldest task, or `None` if there is no task. Continues the panic of that task.
    pub fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let mut queues = self.line.queues.lock();
        let mut has_rested = false;
        loop {
            if let Some(result) = queues.results[0].take() {
                queues.results.pop_front();
                queues.first += 1;
                drop(queues);
                return Some(result.unwrap_or_else(|panic| resume_unwind(panic)));
            }
            if self.line.run_next(&mut queues) {
                continue;
            }
            if has_rested {
                self.line.has_result.wait(&mut queues);
            } else {
                MutexGuard::unlocked(&mut queues, supervision::rest);
                has_rested = true;
            }
        }
    }

    /// Discards all tasks and their results.
    pub fn clear(&mut self) {
        let mut queues = self.line.queues.lock();
        queues.first += std::mem::take(&mut self.len);
        queues.inputs.clear();
        queues.results.clear();
    }
}

impl<'t, I, T> Line<'t, I, T> {
    fn new(task: &'t (dyn Fn(I) -> T + Sync)) -> Self {
        let queues = Queues {
            inputs: VecDeque::new(),
            results: VecDeque::new(),
            first: 0,
            helpers: 0,
            idle_helpers: 0,
            is_closed: false,
        };
        Line {
            task,
            queues: Mutex::new(queues),
            has_task: Condvar::new(),
            has_result: Condvar::new(),
        }
    }

    /// Runs the oldest task that no worker has taken, without the lock. Returns false if no task waits.
    fn run_next(&self, queues: &mut MutexGuard<'_, Queues<I, T>>) -> bool {
        let number = queues.first + queues.results.len() - queues.inputs.len();
        let Some(input) = queues.inputs.pop_front() else { return false };
        let run = || catch_unwind(AssertUnwindSafe(|| (self.task)(input)));
        let result = MutexGuard::unlocked(queues, run);
        // The task may have been discarded meanwhile.
        if let Some(place) = number.checked_sub(queues.first) {
            queues.results[place] = Some(result);
        }
        true
    }

    /// Runs tasks until the pipeline is closed. With a `permit`, returns as soon as another operation waits for it, or
    /// no task waits.
    fn help(&self, turn: Option<&dyn SpareTurn>) {
        let is_wanted = || turn.is_some_and(|turn| turn.is_wanted());
        let mut queues = self.queues.lock();
        while !MutexGuard::unlocked(&mut queues, is_wanted) && !queues.is_closed {
            if self.run_next(&mut queues) {
                self.has_result.notify_one();
            } else if turn.is_some() {
                break;
            } else {
                queues.idle_helpers += 1;
                self.has_task.wait(&mut queues);
                queues.idle_helpers -= 1;
            }
        }
        queues.helpers -= 1;
    }
}

/// Ends the helpers, also if the caller panics.
struct CloseOnDrop<'l, 't, I, T>(&'l Line<'t, I, T>);

impl<I, T> Drop for CloseOnDrop<'_, '_, I, T> {
    fn drop(&mut self) {
        self.0.queues.lock().is_closed = true;
        self.0.has_task.notify_all();
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn results_come_in_the_order_of_the_tasks_except_for_discarded_ones() {
        for count in [1, 2, 5] {
            let found = Workers::exactly(count).pipeline(
                |number: usize| 2 * number,
                |mut pipeline| {
                    (0..7).for_each(|number| pipeline.push(1000 + number));
                    assert_eq!(pipeline.pop(), Some(2000));
                    pipeline.clear();
                    let mut found = Vec::new();
                    for number in 0..200 {
                        if !pipeline.has_room() {
                            found.extend(pipeline.pop());
                        }
                        pipeline.push(number);
                        assert!(pipeline.len() <= TASKS_PER_WORKER * count);
                    }
                    found.extend(std::iter::from_fn(|| pipeline.pop()));
                    found
                },
            );
            assert_eq!(found, Vec::from_iter((0..400).step_by(2)));
        }
    }

    #[test]
    fn two_tasks_run_at_the_same_time_and_a_panic_reaches_the_caller() {
        let both = Barrier::new(2);
        let task = |is_good: bool| {
            both.wait();
            assert!(is_good, "a defect");
        };
        let drive = || {
            Workers::exactly(2).pipeline(task, |mut pipeline| {
                pipeline.push(true);
                pipeline.push(false);
                assert_eq!(pipeline.pop(), Some(()));
                pipeline.pop();
            });
        };
        let panic = catch_unwind(AssertUnwindSafe(drive)).unwrap_err();
        assert_eq!(panic.downcast_ref::<&str>(), Some(&"a defect"));
    }
}
