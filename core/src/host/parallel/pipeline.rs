//! A job whose tasks arrive one by one. The caller adds tasks, and takes their results in the same order. Helpers work
//! ahead meanwhile. The caller runs a task itself if it would otherwise wait, so a pipeline also works without any
//! helper.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{HELPER_NAME, Workers};
use crate::host::locks::{Condvar, Mutex, MutexGuard};
use crate::host::non_blocking;
use crate::host::supervision::{self, HelperPermit};

/// One task runs and one waits for each worker, so that no worker is idle while the caller uses a result.
const TASKS_PER_WORKER: usize = 2;

/// The caller's end of a pipeline, from [`Workers::pipeline`].
pub struct Pipeline<'p, I, T> {
    shared: &'p PipelineShared<'p, I, T>,
    /// Returns whether a helper was started.
    start_helper: &'p mut dyn FnMut() -> bool,
    worker_count: usize,
    /// The number of tasks whose results the caller has not taken.
    pending_task_count: usize,
}

/// The state that the workers of a pipeline share.
struct PipelineShared<'t, I, T> {
    /// Computes the result of one input. It runs without the lock of `queues`.
    task: &'t (dyn Fn(I) -> T + Sync),
    /// The only lock of the pipeline. Both condition variables wait with it.
    queues: Mutex<Queues<I, T>>,
    /// Wakes idle helpers when a task is added, or when the pipeline is closed.
    task_added: Condvar,
    /// Wakes the caller when a helper has finished a task.
    result_ready: Condvar,
}

/// The tasks and the helpers of a pipeline, guarded by `PipelineShared::queues`.
struct Queues<I, T> {
    /// The inputs of the newest tasks, which no worker has taken.
    inputs: VecDeque<I>,
    /// One slot for each task, the oldest first. It is filled with the result or the panic.
    results: VecDeque<Option<std::thread::Result<T>>>,
    /// The number of the oldest task.
    oldest_task_index: usize,
    /// The number of helpers that run or are being started.
    helper_count: usize,
    /// The helpers that wait for a task.
    idle_helper_count: usize,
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
        let shared = &PipelineShared::new(&task);
        // A thread that must not wait for the disk must not wait for helpers either.
        if self.count == 1 || non_blocking::is_attempt_active() {
            return drive(Pipeline {
                shared,
                start_helper: &mut || false,
                worker_count: 1,
                pending_task_count: 0,
            });
        }
        std::thread::scope(|scope| {
            let mut helpers = Vec::new();
            let mut start_helper = || {
                let permit = match supervision::supervisor().map(|it| it.try_helper_permit()) {
                    Some(None) => return false,
                    permit => permit.flatten(),
                };
                let body = Box::new(move || shared.run_as_helper(permit.as_deref()));
                // The other workers do the tasks of a thread that the system refuses.
                let spawn_result = self.threads.start_scoped(scope, HELPER_NAME, body);
                join_finished(&mut helpers);
                spawn_result.map(|helper| helpers.push(helper)).is_ok()
            };
            let close_guard = CloseOnDrop(shared);
            let result = drive(Pipeline {
                shared,
                start_helper: &mut start_helper,
                worker_count: self.count,
                pending_task_count: 0,
            });
            drop(close_guard);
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
        self.pending_task_count
    }

    /// Whether all results were taken.
    pub fn is_empty(&self) -> bool {
        self.pending_task_count == 0
    }

    /// Whether a further task could keep a worker busy. A caller that asks this before each task has bounded memory.
    pub fn has_capacity(&self) -> bool {
        self.pending_task_count == 0
            || self.worker_count > 1
                && self.pending_task_count < TASKS_PER_WORKER * self.worker_count
    }

    /// Adds a task.
    pub fn push(&mut self, input: I) {
        self.pending_task_count += 1;
        let mut queues = self.shared.queues.lock();
        queues.inputs.push_back(input);
        queues.results.push_back(None);
        // The caller itself takes one of the inputs.
        let needs_helper = queues.inputs.len() > queues.idle_helper_count + 1
            && queues.helper_count + 1 < self.worker_count;
        queues.helper_count += usize::from(needs_helper);
        drop(queues);
        self.shared.task_added.notify_one();
        if needs_helper && !(self.start_helper)() {
            self.shared.queues.lock().helper_count -= 1;
        }
    }

    /// Returns the result of the oldest task, or `None` if there is no task. Continues the panic of that task.
    pub fn pop(&mut self) -> Option<T> {
        self.pending_task_count = self.pending_task_count.checked_sub(1)?;
        let mut queues = self.shared.queues.lock();
        let mut has_released_cpu = false;
        loop {
            if let Some(result) = queues.results[0].take() {
                queues.results.pop_front();
                queues.oldest_task_index += 1;
                drop(queues);
                return Some(result.unwrap_or_else(|panic| resume_unwind(panic)));
            }
            if self.shared.run_next(&mut queues) {
                continue;
            }
            if has_released_cpu {
                self.shared.result_ready.wait(&mut queues);
            } else {
                MutexGuard::unlocked(&mut queues, supervision::release_cpu_permit);
                has_released_cpu = true;
            }
        }
    }

    /// Discards all tasks and their results.
    pub fn clear(&mut self) {
        let mut queues = self.shared.queues.lock();
        queues.oldest_task_index += std::mem::take(&mut self.pending_task_count);
        queues.inputs.clear();
        queues.results.clear();
    }
}

impl<'t, I, T> PipelineShared<'t, I, T> {
    fn new(task: &'t (dyn Fn(I) -> T + Sync)) -> Self {
        let queues = Queues {
            inputs: VecDeque::new(),
            results: VecDeque::new(),
            oldest_task_index: 0,
            helper_count: 0,
            idle_helper_count: 0,
            is_closed: false,
        };
        PipelineShared {
            task,
            queues: Mutex::new(queues),
            task_added: Condvar::new(),
            result_ready: Condvar::new(),
        }
    }

    /// Runs the oldest task that no worker has taken, without the lock. Returns false if no task waits.
    fn run_next(&self, queues: &mut MutexGuard<'_, Queues<I, T>>) -> bool {
        let task_index = queues.oldest_task_index + queues.results.len() - queues.inputs.len();
        let Some(input) = queues.inputs.pop_front() else { return false };
        let run = || catch_unwind(AssertUnwindSafe(|| (self.task)(input)));
        let result = MutexGuard::unlocked(queues, run);
        // The task may have been discarded meanwhile.
        if let Some(slot) = task_index.checked_sub(queues.oldest_task_index) {
            queues.results[slot] = Some(result);
        }
        true
    }

    /// Runs tasks until the pipeline is closed. With a `permit`, returns as soon as another operation waits for it, or
    /// no task waits.
    fn run_as_helper(&self, permit: Option<&dyn HelperPermit>) {
        let is_contended = || permit.is_some_and(|permit| permit.is_contended());
        let mut queues = self.queues.lock();
        while !MutexGuard::unlocked(&mut queues, is_contended) && !queues.is_closed {
            if self.run_next(&mut queues) {
                self.result_ready.notify_one();
            } else if permit.is_some() {
                break;
            } else {
                queues.idle_helper_count += 1;
                self.task_added.wait(&mut queues);
                queues.idle_helper_count -= 1;
            }
        }
        queues.helper_count -= 1;
    }
}

/// Ends the helpers, also if the caller panics.
struct CloseOnDrop<'l, 't, I, T>(&'l PipelineShared<'t, I, T>);

impl<I, T> Drop for CloseOnDrop<'_, '_, I, T> {
    fn drop(&mut self) {
        self.0.queues.lock().is_closed = true;
        self.0.task_added.notify_all();
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn results_come_in_the_order_of_the_tasks_except_for_discarded_ones() {
        for count in [1, 2, 5] {
            let results = Workers::with_count(count).pipeline(
                |number: usize| 2 * number,
                |mut pipeline| {
                    (0..7).for_each(|number| pipeline.push(1000 + number));
                    assert_eq!(pipeline.pop(), Some(2000));
                    pipeline.clear();
                    let mut results = Vec::new();
                    for number in 0..200 {
                        if !pipeline.has_capacity() {
                            results.extend(pipeline.pop());
                        }
                        pipeline.push(number);
                        assert!(pipeline.len() <= TASKS_PER_WORKER * count);
                    }
                    results.extend(std::iter::from_fn(|| pipeline.pop()));
                    results
                },
            );
            assert_eq!(results, Vec::from_iter((0..400).step_by(2)));
        }
    }

    #[test]
    fn two_tasks_run_at_the_same_time_and_a_panic_reaches_the_caller() {
        let barrier = Barrier::new(2);
        let task = |should_succeed: bool| {
            barrier.wait();
            assert!(should_succeed, "a defect");
        };
        let drive = || {
            Workers::with_count(2).pipeline(task, |mut pipeline| {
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
