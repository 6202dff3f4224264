//! The collections whose columns a table worker has to look at. Only one worker does this at a time, so the other one is
//! free for flushes. If no query waits for the result, it rests between two stripes, so that writers do not notice it.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::collection::query::column::ROWS_MAX;
use crate::disk::pool::FilePool;
use crate::host::Clock;
use crate::host::sync::Mutex;
use crate::shard::environment::{Signal, Tuning};
use crate::table::BlockCache;

/// A rest takes this many times as long as the work before it.
const REST_FACTOR: u64 = 24;
/// The memory for each row of a column that is being made.
pub(super) const ROW_MEMORY_BYTES: u64 = 128;
/// The columns that are being made may use `1 / MEMORY_SHARE` of the memory budget.
pub(super) const MEMORY_SHARE: u64 = 4;
/// A stripe has one row for so many bytes of a ledger segment. Tests make both small.
const SEGMENT_BYTES_PER_ROW: u64 = 128;
const ROWS_MIN: u64 = 16;

/// What the columns of all collections of a shard share.
#[derive(Debug)]
pub struct ColumnWork {
    pub(super) pool: Arc<FilePool>,
    pub(super) cache: Arc<BlockCache>,
    pub(super) clock: Arc<dyn Clock>,
    /// The number of leaves in a stripe.
    pub(super) rows: u64,
    /// Wakes the workers; `None` if the database is read-only.
    signal: Option<Arc<Signal>>,
    queue: Mutex<Queue>,
    /// Collections whose new descriptor is not published yet. A worker that began now would see the old one.
    unpublished: Mutex<Vec<(CollectionId, bool)>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each collection, and whether a query waits for its columns.
    waiting: VecDeque<(CollectionId, bool)>,
    is_running: bool,
    /// The end of the rest, in monotonic microseconds.
    rests_until_us: Option<u64>,
}

impl ColumnWork {
    pub(in crate::shard) fn new(
        (pool, cache): (Arc<FilePool>, Arc<BlockCache>),
        clock: Arc<dyn Clock>,
        tuning: &Tuning,
        signal: Option<Arc<Signal>>,
    ) -> Self {
        let in_memory = tuning.memory_bytes / MEMORY_SHARE / ROW_MEMORY_BYTES;
        let rows = in_memory.min(tuning.ledger_segment_bytes / SEGMENT_BYTES_PER_ROW);
        let rows = 1 << rows.clamp(ROWS_MIN, ROWS_MAX).ilog2();
        let (queue, unpublished) = Default::default();
        ColumnWork { pool, cache, clock, rows, signal, queue, unpublished }
    }

    /// Lets a worker look at a collection.
    pub(super) fn add(&self, id: CollectionId, is_urgent: bool) {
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

    /// Like [`ColumnWork::add`], but only after the next state of the shard is published.
    pub(super) fn add_when_published(&self, id: CollectionId, is_urgent: bool) {
        self.unpublished.lock().push((id, is_urgent));
    }

    /// Notes that a state of the shard was published.
    pub(in crate::shard) fn note_published(&self) {
        let due = std::mem::take(&mut *self.unpublished.lock());
        due.into_iter().for_each(|(id, is_urgent)| self.add(id, is_urgent));
    }

    /// Calls `step` for the next collection, if one is due. It returns whether that collection needs another step. Returns
    /// `None` if nothing was due.
    pub(super) fn run<E>(
        &self,
        step: impl FnOnce(CollectionId) -> Result<bool, E>,
    ) -> Option<Result<(), E>> {
        let (id, is_urgent) = {
            let mut queue = self.queue.lock();
            let is_due = |(_, is_urgent): &(_, bool)| *is_urgent || queue.rests_until_us.is_none();
            let at = queue.waiting.iter().position(is_due).filter(|_| !queue.is_running)?;
            queue.is_running = true;
            queue.waiting.remove(at)?
        };
        let began_us = self.clock.monotonic_us();
        let has_more = step(id);
        if matches!(has_more, Ok(true)) {
            self.add(id, is_urgent);
        }
        let now_us = self.clock.monotonic_us();
        let rest_us = now_us.saturating_sub(began_us) * REST_FACTOR;
        let mut queue = self.queue.lock();
        queue.is_running = false;
        queue.rests_until_us = (!is_urgent && rest_us > 0).then_some(now_us + rest_us);
        Some(has_more.map(drop))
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
        queue.waiting.is_empty() && !queue.is_running
    }
}
