//! The delay before a batch is taken from a queue. The callers of the last batch have just got their responses.
//! Without the delay, their next requests would miss this batch.

use super::sync::thread;

/// Maximum length of the pause. On a busy processor, other threads can run for milliseconds before `yield_now`
/// returns.
const PAUSE_US_MAX: u64 = 5_000;

/// Lets other threads run until `expected` requests wait, until `tries_max` attempts in a row bring no request, or
/// until the pause has its maximum length. `now_us` returns a monotonic time.
pub fn gather(
    expected: usize,
    tries_max: usize,
    now_us: impl Fn() -> u64,
    waiting: impl Fn() -> usize,
) {
    let mut arrived = waiting();
    let mut tries = 0;
    if arrived >= expected {
        return;
    }
    let end_us = now_us().saturating_add(PAUSE_US_MAX);
    while arrived < expected && tries < tries_max && now_us() < end_us {
        thread::yield_now();
        tries += 1;
        let now = waiting();
        if now > arrived {
            arrived = now;
            tries = 0;
        }
    }
}

#[cfg(all(test, not(explored)))]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns how often the queue was polled. Its length is `length(polls)`. Other threads run for `poll_us` before
    /// each poll.
    fn looks(tries_max: usize, look_us: u64, length: fn(usize) -> usize) -> usize {
        let looks = Cell::new(0);
        let waiting = || {
            looks.set(looks.get() + 1);
            length(looks.get())
        };
        gather(100, tries_max, || looks.get() as u64 * look_us, waiting);
        looks.get()
    }

    #[test]
    fn the_pause_ends_when_all_have_arrived_or_no_more_arrive() {
        assert_eq!(looks(100, 1, |_| 100), 1);
        assert_eq!(looks(1, 1, |looks| looks), 100);
        assert_eq!(looks(10, 1, |looks| looks.min(50)), 60);
    }

    #[test]
    fn the_pause_is_short_on_a_busy_processor() {
        assert_eq!(looks(100, 1000, |_| 0), 6);
        assert_eq!(looks(100, 1000, |looks| looks), 6);
    }
}
