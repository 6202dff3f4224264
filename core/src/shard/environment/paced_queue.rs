//! A rate-limited queue of collections whose optional files a table worker has to update: columns, or the runs of
//! maps. If no caller waits for the result, the worker pauses between two steps, so that it does not slow down
//! writers. A queue with a [`ForegroundLoad`] ends its pause when clients are idle.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::host::Clock;
use crate::host::sync::Mutex;
use crate::shard::environment::EventCount;
use crate::shard::environment::foreground_load::ForegroundLoad;

/// When a collection needs its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Its files are complete.
    None,
    /// After the pause, or at once if clients are idle.
    Soon,
    /// After the pause. Even if clients are idle, it lasts as long as the step did.
    Throttled,
}

impl From<bool> for NextStep {
    fn from(has_more: bool) -> NextStep {
        if has_more { NextStep::Soon } else { NextStep::None }
    }
}

/// The collections that wait for one kind of work.
#[derive(Debug)]
pub struct PacedQueue {
    /// Measures each step, and times the pause after it.
    clock: Arc<dyn Clock>,
    /// A pause takes this many times as long as the work before it.
    pause_factor: u64,
    /// `None` if a pause always has its full length.
    load: Option<Arc<ForegroundLoad>>,
    /// Wakes the workers; `None` if the database is read-only.
    work_signal: Option<Arc<EventCount>>,
    /// Any thread adds collections, and workers take them. The lock is not held during a step.
    queue: Mutex<Queue>,
    /// Collections whose new descriptor is not published yet. A worker that began now would see the old one.
    unpublished_steps: Mutex<Vec<QueuedStep>>,
}

/// A collection that needs a step.
#[derive(Clone, Copy, Debug)]
struct QueuedStep {
    id: CollectionId,
    /// Whether a caller waits for the result.
    is_urgent: bool,
}

/// The waiting and the running steps, guarded by `PacedQueue::queue`.
#[derive(Debug, Default)]
struct Queue {
    /// At most one step for each collection, oldest first.
    waiting: VecDeque<QueuedStep>,
    /// The number of steps in progress.
    running_count: usize,
    pause: Option<Pause>,
}

/// The possible ends of a pause, in monotonic microseconds.
#[derive(Clone, Copy, Debug)]
struct Pause {
    /// The end if clients are idle.
    earliest_end_us: u64,
    latest_end_us: u64,
}

impl PacedQueue {
    pub(in crate::shard) fn new(
        clock: Arc<dyn Clock>,
        pause_factor: u64,
        load: Option<Arc<ForegroundLoad>>,
        work_signal: Option<Arc<EventCount>>,
    ) -> Self {
        let (queue, unpublished_steps) = Default::default();
        PacedQueue { clock, pause_factor, load, work_signal, queue, unpublished_steps }
    }

    /// Queues a collection, and wakes the workers. Urgent work ignores the pause.
    pub(in crate::shard) fn add(&self, id: CollectionId, is_urgent: bool) {
        let Some(signal) = &self.work_signal else { return };
        {
            let mut queue = self.queue.lock();
            match queue.waiting.iter_mut().find(|step| step.id == id) {
                Some(step) => step.is_urgent |= is_urgent,
                None => queue.waiting.push_back(QueuedStep { id, is_urgent }),
            }
        }
        signal.notify();
    }

    /// Like [`PacedQueue::add`], but only after the next state of the shard is published.
    pub(in crate::shard) fn add_when_published(&self, id: CollectionId, is_urgent: bool) {
        self.unpublished_steps.lock().push(QueuedStep { id, is_urgent });
    }

    /// Queues the collections that have waited for the next published state of the shard.
    pub(in crate::shard) fn on_published(&self) {
        let due = std::mem::take(&mut *self.unpublished_steps.lock());
        due.into_iter().for_each(|step| self.add(step.id, step.is_urgent));
    }

    /// Calls `step` for the next due collection for which `accepts` is true. Returns false if nothing was due.
    pub(in crate::shard) fn run_next_step(
        &self,
        accepts: impl Fn(CollectionId) -> bool,
        step: impl FnOnce(CollectionId) -> NextStep,
    ) -> bool {
        let take_next_step = || {
            let mut queue = self.queue.lock();
            let is_due =
                |step: &QueuedStep| (step.is_urgent || queue.pause.is_none()) && accepts(step.id);
            let index = queue.waiting.iter().position(is_due)?;
            queue.running_count += 1;
            queue.waiting.remove(index)
        };
        let Some(QueuedStep { id, is_urgent }) = take_next_step() else { return false };
        let started_us = self.clock.monotonic_us();
        let next_step = step(id);
        if next_step != NextStep::None {
            self.add(id, is_urgent);
        }
        let mut queue = self.queue.lock();
        queue.running_count -= 1;
        if !is_urgent {
            queue.pause = self.pause_after(started_us, next_step);
        }
        true
    }

    /// The pause after a step that has begun at `started_us`, and ends now.
    fn pause_after(&self, started_us: u64, next_step: NextStep) -> Option<Pause> {
        let now_us = self.clock.monotonic_us();
        let work_us = now_us.saturating_sub(started_us);
        let pause_us = work_us * self.pause_factor;
        let pause = Pause {
            earliest_end_us: now_us + if next_step == NextStep::Throttled { work_us } else { 0 },
            latest_end_us: match &self.load {
                Some(load) => load.reserve_pause(now_us, pause_us),
                None => now_us + pause_us,
            },
        };
        (self.end_us(pause) > now_us).then_some(pause)
    }

    fn end_us(&self, pause: Pause) -> u64 {
        let busy_until_us = self.load.as_ref().map_or(u64::MAX, |load| load.busy_until_us());
        busy_until_us.min(pause.latest_end_us).max(pause.earliest_end_us)
    }

    /// Ends the pause if it is over. Returns when to call this again, in monotonic microseconds.
    pub fn resume_if_due(&self) -> Option<u64> {
        let mut queue = self.queue.lock();
        let until_us = self.end_us(queue.pause.filter(|_| !queue.waiting.is_empty())?);
        if self.clock.monotonic_us() < until_us {
            return Some(until_us);
        }
        queue.pause = None;
        drop(queue);
        self.work_signal.iter().for_each(|signal| signal.notify());
        None
    }

    /// Makes all waiting work urgent. Returns true if no work is waiting or running.
    pub fn expedite_and_check_idle(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.iter_mut().for_each(|step| step.is_urgent = true);
        queue.waiting.is_empty() && queue.running_count == 0
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::host::simulated::SimClock;

    const STEP_US: u64 = 100_000;

    /// Runs one step of `step_us` that ends with a block of `leaf_count` leaves, and returns the length of the pause.
    fn pause_us(leaf_count: u64, step_us: u64, next_step: NextStep) -> u64 {
        let clock = SimClock::new(0);
        let load = Arc::new(ForegroundLoad::default());
        let queue =
            PacedQueue::new(Arc::new(clock.clone()), 24, Some(load.clone()), Some(Arc::default()));
        queue.add(CollectionId(Default::default()), false);
        let step = |_| {
            clock.advance_us(step_us);
            load.record_leaves(clock.monotonic_us(), leaf_count);
            next_step
        };
        assert!(queue.run_next_step(|_| true, step));
        queue.resume_if_due().map_or(0, |end_us| end_us - clock.monotonic_us())
    }

    #[test]
    fn a_pause_is_long_under_load_and_ends_when_clients_are_idle() {
        assert_eq!(pause_us(1024, STEP_US / 10, NextStep::Soon), 24 * STEP_US / 10);
        assert_eq!(pause_us(1024, STEP_US, NextStep::Soon), 1_500_000);
        assert_eq!(pause_us(10, STEP_US, NextStep::Soon), 20_000);
        assert_eq!(pause_us(0, STEP_US, NextStep::Soon), 0);
        assert_eq!(pause_us(0, STEP_US, NextStep::Throttled), STEP_US);
    }
}
