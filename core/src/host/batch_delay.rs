//! The delay before a batch is taken from a queue. The callers of the last batch have just got their responses.
//! Without the delay, their next requests would miss this batch.

use super::sync::thread;

/// Maximum length of the pause. On a busy processor, other threads can run for milliseconds before `yield_now`
/// returns.
const DELAY_US_MAX: u64 = 5_000;

/// Lets other threads run until `expected_count` requests wait, until `idle_yields_max` attempts in a row bring no request, or
/// until the pause has its maximum length. `now_us` returns a monotonic time.
pub fn wait_for_batch(
    expected_count: usize,
    idle_yields_max: usize,
    now_us: impl Fn() -> u64,
    queue_len: impl Fn() -> usize,
) {
    let mut arrived_count = queue_len();
    let mut idle_yields = 0;
    if arrived_count >= expected_count {
        return;
    }
    let deadline_us = now_us().saturating_add(DELAY_US_MAX);
    while arrived_count < expected_count && idle_yields < idle_yields_max && now_us() < deadline_us
    {
        thread::yield_now();
        idle_yields += 1;
        let len = queue_len();
        if len > arrived_count {
            arrived_count = len;
            idle_yields = 0;
        }
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns how often the queue was polled. Its length is `length(polls)`. Other threads run for `poll_us` before
    /// each poll.
    fn count_polls(idle_yields_max: usize, poll_us: u64, length: fn(usize) -> usize) -> usize {
        let polls = Cell::new(0);
        let queue_len = || {
            polls.set(polls.get() + 1);
            length(polls.get())
        };
        wait_for_batch(100, idle_yields_max, || polls.get() as u64 * poll_us, queue_len);
        polls.get()
    }

    #[test]
    fn the_pause_ends_when_all_have_arrived_or_no_more_arrive() {
        assert_eq!(count_polls(100, 1, |_| 100), 1);
        assert_eq!(count_polls(1, 1, |polls| polls), 100);
        assert_eq!(count_polls(10, 1, |polls| polls.min(50)), 60);
    }

    #[test]
    fn the_pause_is_short_on_a_busy_processor() {
        assert_eq!(count_polls(100, 1000, |_| 0), 6);
        assert_eq!(count_polls(100, 1000, |polls| polls), 6);
    }
}
