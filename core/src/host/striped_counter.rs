//! A counter for events that many threads count at the same time. Every count writes to the cache line
//! of the counter, and a line that two processors write to moves between them each time. That takes
//! longer than a cached read. So each thread has a separate line.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Lines per counter. If more threads count, some of them share a line.
const CELL_COUNT: usize = 8;

/// The number of threads that have counted anything.
static THREAD_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The line in which this thread counts.
    static CELL_INDEX: usize = THREAD_COUNT.fetch_add(1, Relaxed) % CELL_COUNT;
}

/// A cache line. Processors fetch lines in pairs, so it has the size of two.
#[derive(Debug, Default)]
#[repr(align(128))]
struct PaddedCell(AtomicU64);

/// A counter of events.
#[derive(Debug, Default)]
pub struct StripedCounter([PaddedCell; CELL_COUNT]);

impl StripedCounter {
    /// Counts one event. Returns how many events were counted in the line of this thread before.
    #[inline]
    pub fn increment(&self) -> u64 {
        self.0[CELL_INDEX.with(|cell_index| *cell_index)].0.fetch_add(1, Relaxed)
    }

    /// Takes back the last count of this thread.
    pub fn decrement(&self) {
        self.0[CELL_INDEX.with(|cell_index| *cell_index)].0.fetch_sub(1, Relaxed);
    }

    /// The number of events so far.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|cell| cell.0.load(Relaxed)).sum()
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_all_threads_are_counted() {
        let counter = StripedCounter::default();
        std::thread::scope(|scope| {
            for _ in 0..2 * CELL_COUNT {
                scope.spawn(|| {
                    for _ in 0..1000 {
                        counter.increment();
                    }
                    counter.increment();
                    counter.decrement();
                });
            }
        });
        assert_eq!(counter.total(), 2000 * CELL_COUNT as u64);
    }
}
