//! A queue of collections whose optional files a table worker has to look at: columns, or the runs of maps. If no caller waits for the
//! result, the worker rests between two steps, so that writers do not notice it.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::host::Clock;
use crate::host::sync::Mutex;
use crate::shard::environment::Signal;

/// The collections that wait for one kind of work.
#[derive(Debug)]
pub struct PacedQueue {
    /// Measures each step, and times the rest after it.
    clock: Arc<dyn Clock>,
    /// A rest takes this many times as long as the work before it.
    rest_factor: u64,
    /// Wakes the workers; `None` if the database is read-only.
    signal: Option<Arc<Signal>>,
    /// Any thread adds collections, and workers take them. The lock is not held during a step.
    queue: Mutex<Queue>,
    /// Collections whose new descriptor is not published yet. A worker that began now would see the old one.
    unpublished: Mutex<Vec<(CollectionId, bool)>>,
}

/// The waiting and the running steps, guarded by `PacedQueue::queue`.
#[derive(Debug, Default)]
struct Queue {
    /// Each collection, and whether a caller waits for the result.
    waiting: VecDeque<(CollectionId, bool)>,
    /// The number of steps in progress.
    running: usize,
    /// The end of the rest, in monotonic microseconds.
    rests_until_us: Option<u64>,
}

impl PacedQueue {
    pub(in crate::shard) fn new(
        clock: Arc<dyn Clock>,
        rest_factor: u64,
        signal: Option<Arc<Signal>>,
    ) -> Self {
        let (queue, unpublished) = Default::default();
        PacedQueue { clock, rest_factor, signal, queue, unpublished }
    }

    /// Lets a worker look at a collection.
    pub(in crate::shard) fn add(&self, id: CollectionId, is_urgent: bool) {
        let Some(signal) = &self.signal else { return };
        {
            let mut queue = self.queue.lock();
            match queue.waiting.iter_mut().find(|(known, _)| *known == id) {
                Some((_, was_urgent)) => *was_urgent |= is_urgent,
                None => queue.waiting.push_back((id, is_urgent)),
            }
        }
        signal.notify();
    }

    /// Like [`PacedQueue::add`], but only after the next state of the shard is published.
    pub(in crate::shard) fn add_when_published(&self, id: CollectionId, is_urgent: bool) {
        self.unpublished.lock().push((id, is_urgent));
    }

    /// Notes that a state of the shard was published.
    pub(in crate::shard) fn note_published(&self) {
        let due = std::mem::take(&mut *self.unpublished.lock());
        due.into_iter().for_each(|(id, is_urgent)| self.add(id, is_urgent));
    }

    /// Calls `step` for the next due collection that `takes` accepts. It returns whether that collection needs another step.
    /// Returns false if nothing was due.
    pub(in crate::shard) fn run(
        &self,
        takes: impl Fn(CollectionId) -> bool,
        step: impl FnOnce(CollectionId) -> bool,
    ) -> bool {
        let next = || {
            let mut queue = self.queue.lock();
            let is_due = |(id, is_urgent): &(CollectionId, bool)| {
                (*is_urgent || queue.rests_until_us.is_none()) && takes(*id)
            };
            let at = queue.waiting.iter().position(is_due)?;
            queue.running += 1;
            queue.waiting.remove(at)
        };
        let Some((id, is_urgent)) = next() else { return false };
        let began_us = self.clock.monotonic_us();
        if step(id) {
            self.add(id, is_urgent);
        }
        let now_us = self.clock.monotonic_us();
        let rest_us = now_us.saturating_sub(began_us) * self.rest_factor;
        let mut queue = self.queue.lock();
        queue.running -= 1;
        queue.rests_until_us = (!is_urgent && rest_us > 0).then_some(now_us + rest_us);
        true
    }

    /// Ends the rest if it is over. Returns when to call this again, in monotonic microseconds.
    pub fn end_rest(&self) -> Option<u64> {
        let mut queue = self.queue.lock();
        let until_us = queue.rests_until_us.filter(|_| !queue.waiting.is_empty())?;
        if self.clock.monotonic_us() < until_us {
            return Some(until_us);
        }
        queue.rests_until_us = None;
        drop(queue);
        self.signal.iter().for_each(|signal| signal.notify());
        None
    }

    /// Makes all waiting work urgent. Returns whether there is none.
    pub fn hurry(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.iter_mut().for_each(|(_, is_urgent)| *is_urgent = true);
        queue.waiting.is_empty() && queue.running == 0
    }
}
