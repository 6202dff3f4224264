//! The input of a bulk insert whose items can arrive slowly, such as events that a client sends when they happen. Its
//! source pauses while no item is available, so that the items before are stored although their batch is not full.

use std::sync::Arc;
use std::time::Duration;

use crate::api::range::KeyedDocument;
use crate::api::results::InsertMany;
use crate::host::Clock;
pub use crate::transaction::SkipPolicy;

/// The options of a bulk insert, with those that only servers set.
#[derive(Clone, Copy, Debug)]
pub struct BulkInsertOptions {
    /// Items per batch.
    pub batch: usize,
    /// Which rejected items are skipped, instead of ending the call.
    pub skip_policy: SkipPolicy,
}

impl From<InsertMany> for BulkInsertOptions {
    fn from(InsertMany { batch, on_error }: InsertMany) -> Self {
        BulkInsertOptions {
            batch,
            skip_policy: SkipPolicy { on_error, should_skip_identical: false },
        }
    }
}

/// An element of the input of a bulk insert.
#[derive(Clone, Debug, PartialEq)]
pub enum BulkInput {
    /// An item to insert.
    Item(KeyedDocument),
    /// No item is available at the moment. The items before are committed, and the result is reported.
    Pause,
}

/// The longest time for which an item waits until its batch is full.
pub const BATCH_DELAY_US_MAX: u64 = 250_000;

/// Decides when a source pauses. Batches that become full in time are never split, so this does not slow down a fast
/// import.
#[derive(Debug)]
pub struct BatchTimer {
    clock: Arc<dyn Clock>,
    /// Items per batch. `None` if batches must not be split.
    splittable_batch_size: Option<usize>,
    /// Items of the current batch.
    item_count: usize,
    /// When the source returned the first item of the newest batch, in monotonic microseconds. `None` if all items are
    /// committed.
    batch_started_us: Option<u64>,
}

impl BatchTimer {
    /// Begins an input without items. The caller may rely on a `chosen_batch_size`, so the source never pauses
    /// if there is one.
    pub fn new(clock: Arc<dyn Clock>, chosen_batch_size: Option<usize>) -> Self {
        let splittable_batch_size =
            if chosen_batch_size.is_some() { None } else { Some(InsertMany::default().batch) };
        BatchTimer { clock, splittable_batch_size, item_count: 0, batch_started_us: None }
    }

    /// Notes that the source returns an item.
    pub fn record_item(&mut self) {
        let Some(batch_size) = self.splittable_batch_size else { return };
        if self.item_count == 0 {
            self.batch_started_us = Some(self.clock.monotonic_us());
        }
        self.item_count = (self.item_count + 1) % batch_size;
    }

    /// Notes that the source returns a pause.
    pub fn record_pause(&mut self) {
        self.item_count = 0;
        self.batch_started_us = None;
    }

    /// How long the source may wait for its next item before it has to pause. `None` if it can wait for ever, because
    /// all items are committed.
    pub fn time_until_pause(&self) -> Option<Duration> {
        let deadline_us = self.batch_started_us? + BATCH_DELAY_US_MAX;
        Some(Duration::from_micros(deadline_us.saturating_sub(self.clock.monotonic_us())))
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::host::simulated::SimClock;

    #[test]
    fn a_source_pauses_only_while_items_wait_for_their_batch() {
        let clock = SimClock::new(0);
        let mut timer = BatchTimer::new(Arc::new(clock.clone()), None);
        assert_eq!(timer.time_until_pause(), None);
        timer.record_item();
        assert_eq!(timer.time_until_pause(), Some(Duration::from_millis(250)));
        clock.advance_us(200_000);
        // The first item determines the limit, also if others follow.
        timer.record_item();
        assert_eq!(timer.time_until_pause(), Some(Duration::from_millis(50)));
        clock.advance_us(200_000);
        assert_eq!(timer.time_until_pause(), Some(Duration::ZERO));
        timer.record_pause();
        assert_eq!(timer.time_until_pause(), None);
        for _ in 0..1001 {
            timer.record_item();
        }
        assert_eq!(
            timer.time_until_pause(),
            Some(Duration::from_millis(250)),
            "a new batch has begun"
        );
    }

    #[test]
    fn a_chosen_batch_is_not_split() {
        let mut timer = BatchTimer::new(Arc::new(SimClock::new(0)), Some(1000));
        timer.record_item();
        assert_eq!(timer.time_until_pause(), None);
    }
}
