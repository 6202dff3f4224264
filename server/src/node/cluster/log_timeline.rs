//! Remembers when the log has reached its positions, so that the lag of a node can be given as a time.

use std::time::Duration;

use tokio::time::Instant;

/// With more samples, every second one is dropped.
const SAMPLES_MAX: usize = 4096;

/// Positions of the log in ascending order, each with the time at which it was first seen.
#[derive(Debug, Default)]
pub struct LogTimeline(Vec<(u64, Instant)>);

impl LogTimeline {
    /// Records that the log has the entry `index` at the time `now`.
    pub fn record(&mut self, index: u64, now: Instant) {
        if self.0.last().is_some_and(|(last_index, _)| *last_index >= index) {
            return;
        }
        if self.0.len() == SAMPLES_MAX {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        self.0.push((index, now));
    }

    /// For how long the log has had an entry after `applied_index`. This is a lower bound.
    pub fn lag(&self, applied_index: u64, now: Instant) -> Duration {
        let first_unapplied = self.0.partition_point(|(index, _)| *index <= applied_index);
        self.0.get(first_unapplied).map_or(Duration::ZERO, |(_, time)| now.duration_since(*time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_first_missing_entry() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut timeline = LogTimeline::default();
        for (index, seconds) in [(10, 0), (10, 50), (20, 60), (30, 61)] {
            timeline.record(index, after(seconds));
        }
        let lags = [9, 10, 29, 30].map(|applied| timeline.lag(applied, after(65)).as_secs());
        assert_eq!(lags, [65, 5, 4, 0]);
    }
}
