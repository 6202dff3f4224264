//! Aligns the timers of periodic tasks. A node with many groups has hundreds of them. If they run at the same moments,
//! one wake-up serves all, and their messages to another node share a system call.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};

static FIRST_TICK: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the time until the next multiple of `interval` since the first call. It is never zero, unless `interval`
/// is.
pub fn time_until_next_tick(interval: Duration) -> Duration {
    remaining_in_interval(interval, FIRST_TICK.elapsed())
}

/// Waits until the next multiple of `interval`.
pub async fn wait_for_next_tick(interval: Duration) {
    sleep(time_until_next_tick(interval)).await;
}

fn remaining_in_interval(interval: Duration, elapsed: Duration) -> Duration {
    let passed_ns = elapsed.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    interval - Duration::from_nanos(passed_ns as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_begin_at_different_times_wake_together() {
        let ms = Duration::from_millis;
        for elapsed in [ms(1000), ms(1001), ms(1199)] {
            assert_eq!(elapsed + remaining_in_interval(ms(200), elapsed), ms(1200));
        }
        assert_eq!(remaining_in_interval(Duration::ZERO, ms(7)), Duration::ZERO);
    }
}
