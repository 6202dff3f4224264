//! Shares a job between threads. A *job* is a number of *tasks* that do not depend on each other. Its *workers* are
//! the calling thread and some *helpers*, which are threads that end with the job. Each worker takes the next task in
//! turn.
//!
//! The outcome does not depend on the number of workers: results are in the order of the tasks, and the error is that
//! of the lowest task that fails. Under a [`Supervisor`], each helper needs a [`HelperPermit`]. It exits after its
//! current task if another operation waits for the permit, so a task should take milliseconds.

mod pipeline;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::panic::resume_unwind;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};

use super::memory::{Charging, MemoryCharge, MemoryClaim};
use super::supervision::{self, HelperPermit, Supervisor};
use super::threads::RealThreads;
use super::{BackgroundMode, Host, ThreadSpawner, archive_bypass, non_blocking};
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;

pub use pipeline::Pipeline;

/// The name of a helper's thread.
const HELPER_NAME: &str = "blockdb-worker";

/// The threads that can share a job.
#[derive(Clone, Debug)]
pub struct Workers {
    threads: Arc<dyn ThreadSpawner>,
    count: usize,
}

impl Workers {
    /// One worker for each processor. Simulations have a single one, so that they repeat from a seed.
    pub fn for_host(host: &Host) -> Workers {
        let is_simulated =
            cfg!(schedule_exploration) || host.background_mode == BackgroundMode::Manual;
        let count = if is_simulated { 1 } else { host.threads.cpu_count().max(1) };
        Workers { threads: host.threads.clone(), count }
    }

    /// Only the calling thread.
    pub fn single() -> Workers {
        Workers { threads: Arc::new(RealThreads), count: 1 }
    }

    /// This many threads, on any machine.
    #[cfg(test)]
    #[cfg(not(schedule_exploration))]
    pub(crate) fn with_count(count: usize) -> Workers {
        Workers { count, ..Workers::single() }
    }

    /// The largest number of threads that work at the same time, including the caller. At least 1.
    pub fn count(&self) -> usize {
        self.count
    }

    /// These workers, but no more than `count`. The caller always works.
    pub fn at_most(&self, count: usize) -> Workers {
        Workers { threads: self.threads.clone(), count: self.count.min(count).max(1) }
    }

    /// Runs `task` for each index below `task_count`, and returns the results in this order.
    pub fn map<T: Send>(
        &self,
        task_count: usize,
        task: impl Fn(usize) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        self.map_with(task_count, || (), |(), index| task(index))
    }

    /// Like [`Workers::map`]. Each worker has a state from `init`, such as buffers that its tasks reuse.
    pub fn map_with<S: Send, T: Send>(
        &self,
        task_count: usize,
        init: impl Fn() -> S + Sync,
        task: impl Fn(&mut S, usize) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        let results: Vec<Mutex<Option<T>>> = (0..task_count).map(|_| Mutex::new(None)).collect();
        self.fold(task_count, init, |state, index| {
            let result = task(state, index)?;
            *results[index].lock() = Some(result);
            Ok(())
        })?;
        let results = results.into_iter().map(Mutex::into_inner);
        Ok(results.map(|result| result.expect("a job without an error runs each task")).collect())
    }

    /// Like [`Workers::map`], for tasks that each own one of `items`, such as a buffer or a mutable reference.
    pub fn map_owned<I: Send, T: Send>(
        &self,
        items: impl IntoIterator<Item = I>,
        task: impl Fn(I) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        let items: Vec<Mutex<Option<I>>> =
            items.into_iter().map(|item| Mutex::new(Some(item))).collect();
        self.map(items.len(), |index| {
            let item = items[index].lock().take();
            task(item.expect("each task runs once"))
        })
    }

    /// Runs `task` for each index below `task_count`, with the state of its worker. Returns the states, of which there
    /// are between 1 and [`Workers::count`]. Each state sees rising indexes, but any state can get any task.
    pub fn fold<S: Send>(
        &self,
        task_count: usize,
        init: impl Fn() -> S + Sync,
        task: impl Fn(&mut S, usize) -> Result<()> + Sync,
    ) -> Result<Vec<S>> {
        let mut caller_state = init();
        // Helpers would not know that the caller must not wait for the disk or the archive.
        if self.count == 1
            || task_count <= 1
            || non_blocking::is_attempt_active()
            || archive_bypass::is_active()
        {
            (0..task_count).try_for_each(|index| task(&mut caller_state, index))?;
            return Ok(vec![caller_state]);
        }
        let job = JobState::new(task_count);
        let idle_states: Mutex<Vec<S>> = Mutex::new(Vec::new());
        self.run(&job, &mut |index| task(&mut caller_state, index), &|helper| {
            let idle_state = idle_states.lock().pop();
            let mut state = idle_state.unwrap_or_else(&init);
            job.run_as_helper(helper, &mut |index| task(&mut state, index));
            idle_states.lock().push(state);
        });
        if let Some(failure) = job.failure.into_inner() {
            return Err(failure.error);
        }
        let mut states = idle_states.into_inner();
        states.insert(0, caller_state);
        Ok(states)
    }

    /// Works on `job` until no task is left, and starts helpers that call `helper_body`.
    fn run(
        &self,
        job: &JobState,
        task: &mut dyn FnMut(usize) -> Result<()>,
        helper_body: &(dyn Fn(&HelperSupervisor) + Sync),
    ) {
        std::thread::scope(|scope| {
            let _stop = StopOnPanic(job);
            let mut helpers = Vec::new();
            let mut can_start_helpers = true;
            while let Some(index) = job.claim_task() {
                // Permits that were in use at the last task can be free by now.
                can_start_helpers =
                    can_start_helpers && self.start_helpers(scope, job, helper_body, &mut helpers);
                job.record_result(index, task(index));
            }
            if helpers.iter().any(|helper| !helper.is_finished()) {
                supervision::release_cpu_permit();
            }
            // Unlike the end of the scope, a join also waits for the thread's destructors. The library can be unloaded
            // after the call.
            let panics: Vec<_> = helpers.into_iter().filter_map(|it| it.join().err()).collect();
            if let Some(panic) = panics.into_iter().next() {
                resume_unwind(panic);
            }
        });
    }

    /// Starts helpers while there are tasks and permits for them. Returns false if the system refuses a thread.
    fn start_helpers<'scope>(
        &self,
        scope: &'scope Scope<'scope, '_>,
        job: &'scope JobState,
        helper_body: &'scope (dyn Fn(&HelperSupervisor) + Sync),
        helpers: &mut Vec<ScopedJoinHandle<'scope, ()>>,
    ) -> bool {
        let target_helpers = job.remaining_tasks().min(self.count - 1);
        for _ in job.helper_count.load(Ordering::Acquire)..target_helpers {
            let permit = match supervision::supervisor().map(|it| it.try_helper_permit()) {
                Some(None) => break,
                Some(permit) => permit,
                None => None,
            };
            let tenant = supervision::tenant();
            let charging = Charging::current();
            let body = move || {
                let _stop = StopOnPanic(job);
                let task_end_index = job.task_end_index.clone();
                let helper = Rc::new(HelperSupervisor {
                    permit,
                    tenant,
                    task_end_index,
                    current_task: AtomicUsize::new(0),
                });
                supervision::with_supervisor(helper.clone(), || {
                    charging.keep();
                    helper_body(&helper);
                });
                job.helper_count.fetch_sub(1, Ordering::AcqRel);
            };
            job.helper_count.fetch_add(1, Ordering::AcqRel);
            // The other workers do the tasks of a thread that the system refuses.
            match self.threads.start_scoped(scope, HELPER_NAME, Box::new(body)) {
                Ok(helper) => helpers.push(helper),
                Err(_) => return false,
            }
        }
        true
    }
}

/// The state that the workers of a job share.
struct JobState {
    /// The lowest task that no worker has taken.
    next_task: AtomicUsize,
    /// The results of this task and of higher ones are not needed.
    task_end_index: Arc<AtomicUsize>,
    /// The number of helpers that run.
    helper_count: AtomicUsize,
    /// Any worker replaces it if a lower task fails, and lowers `task_end_index` under the same lock.
    failure: Mutex<Option<TaskFailure>>,
}

/// The lowest task that has failed.
struct TaskFailure {
    /// The index of the task.
    task: usize,
    /// The error that the whole job returns.
    error: Error,
}

impl JobState {
    fn new(task_count: usize) -> JobState {
        JobState {
            next_task: AtomicUsize::new(0),
            task_end_index: Arc::new(AtomicUsize::new(task_count)),
            helper_count: AtomicUsize::new(0),
            failure: Mutex::new(None),
        }
    }

    fn remaining_tasks(&self) -> usize {
        self.task_end_index
            .load(Ordering::Acquire)
            .saturating_sub(self.next_task.load(Ordering::Acquire))
    }

    fn claim_task(&self) -> Option<usize> {
        let index = self.next_task.fetch_add(1, Ordering::AcqRel);
        (index < self.task_end_index.load(Ordering::Acquire)).then_some(index)
    }

    /// Lower tasks continue after a failure, because one of them can fail too.
    fn record_result(&self, task: usize, result: Result<()>) {
        let Err(error) = result else { return };
        let mut failure = self.failure.lock();
        if failure.as_ref().is_none_or(|lowest| task < lowest.task) {
            *failure = Some(TaskFailure { task, error });
            self.task_end_index.fetch_min(task, Ordering::AcqRel);
        }
    }

    /// Runs tasks on the thread of `helper`, until none is left or another operation waits for its permit.
    fn run_as_helper(&self, helper: &HelperSupervisor, task: &mut dyn FnMut(usize) -> Result<()>) {
        while !helper.permit.as_ref().is_some_and(|permit| permit.is_contended()) {
            let Some(index) = self.claim_task() else { return };
            helper.current_task.store(index, Ordering::Relaxed);
            self.record_result(index, task(index));
        }
    }
}

/// Stops the other workers if this worker panics.
struct StopOnPanic<'a>(&'a JobState);

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.task_end_index.store(0, Ordering::Release);
        }
    }
}

/// Supervises the tasks of a helper. It has no spare permits, so a job inside such a task starts no further threads.
struct HelperSupervisor {
    /// `None` if the caller has no supervisor.
    permit: Option<Box<dyn HelperPermit>>,
    /// The tenant of the caller, on whose behalf the helper works.
    tenant: Option<Arc<str>>,
    /// See [`JobState::task_end_index`].
    task_end_index: Arc<AtomicUsize>,
    /// The task that runs.
    current_task: AtomicUsize,
}

impl Supervisor for HelperSupervisor {
    fn check_cancelled(&self) -> Result<()> {
        if self.current_task.load(Ordering::Relaxed) >= self.task_end_index.load(Ordering::Acquire)
        {
            // The caller gets the error of the lower task.
            return Err(Error::new(Code::Unavailable, "another part of the operation has failed"));
        }
        self.check_caller_connected()
    }

    fn admit_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_still_authorized(&self) -> Result<()> {
        self.check_caller_connected()
    }

    fn check_caller_connected(&self) -> Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| permit.check_caller())
    }

    fn release_cpu_permit(&self) {}

    fn charge_memory(&self, bytes: u64, claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        self.permit.as_ref().map_or(Ok(None), |permit| permit.charge_memory(bytes, claim))
    }

    fn tenant(&self) -> Option<Arc<str>> {
        self.tenant.clone()
    }
}
