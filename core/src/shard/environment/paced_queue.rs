//! A rate-limited queue of collections whose optional files a table worker has to update: columns, or the runs of
//! maps. If no caller waits for the result, the worker pauses between two steps, so that it does not slow down
//! writers.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::host::Clock;
use crate::host::sync::Mutex;
use crate::shard::environment::EventCount;

/// The collections that wait for one kind of work.
#[derive(Debug)]
pub struct PacedQueue {
    /// Measures each step, and times the pause after it.
    clock: Arc<dyn Clock>,
    /// A pause takes this many times as long as the work before it.
    pause_factor: u64,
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
    /// The end of the pause, in monotonic microseconds.
    paused_until_us: Option<u64>,
}

impl PacedQueue {
    pub(in crate::shard) fn new(
        clock: Arc<dyn Clock>,
        pause_factor: u64,
        work_signal: Option<Arc<EventCount>>,
    ) -> Self {
        let (queue, unpublished_steps) = Default::default();
        PacedQueue { clock, pause_factor, work_signal, queue, unpublished_steps }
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

    /// Calls `step` for the next due collection for which `accepts` is true. `step` returns whether that collection
    /// needs another step. Returns false if nothing was due.
    pub(in crate::shard) fn run_next_step(
        &self,
        accepts: impl Fn(CollectionId) -> bool,
        step: impl FnOnce(CollectionId) -> bool,
    ) -> bool {
        let take_next_step = || {
            let mut queue = self.queue.lock();
            let is_due = |step: &QueuedStep| {
                (step.is_urgent || queue.paused_until_us.is_none()) && accepts(step.id)
            };
            let index = queue.waiting.iter().position(is_due)?;
            queue.running_count += 1;
            queue.waiting.remove(index)
        };
        let Some(QueuedStep { id, is_urgent }) = take_next_step() else { return false };
        let started_us = self.clock.monotonic_us();
        if step(id) {
            self.add(id, is_urgent);
        }
        let now_us = self.clock.monotonic_us();
        let pause_us = now_us.saturating_sub(started_us) * self.pause_factor;
        let mut queue = self.queue.lock();
        queue.running_count -= 1;
        queue.paused_until_us = (!is_urgent && pause_us > 0).then_some(now_us + pause_us);
        true
    }

    /// Ends the pause if it is over. Returns when to call this again, in monotonic microseconds.
    pub fn resume_if_due(&self) -> Option<u64> {
        let mut queue = self.queue.lock();
        let until_us = queue.paused_until_us.filter(|_| !queue.waiting.is_empty())?;
        if self.clock.monotonic_us() < until_us {
            return Some(until_us);
        }
        queue.paused_until_us = None;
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
