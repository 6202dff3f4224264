//! Notices a move that would never end, because clients write faster than its target copies.

use crate::error::Result;

/// Time between two measurements. It spans many blocks, so that a short burst of writes is not reported.
const MEASUREMENT_INTERVAL_US: u64 = 30_000_000;

/// The leaves that the target of a move lacks.
#[derive(Debug, Default)]
pub(in crate::multi_raft) struct MoveBacklog {
    /// The time of the last measurement in monotonic microseconds, and its result.
    last_measurement: Option<(u64, u64)>,
    stall_reason: Option<String>,
}

impl MoveBacklog {
    /// Returns a message for the operator while the backlog does not shrink. Calls `measure` once in each interval.
    pub fn stall_reason(
        &mut self,
        now_us: u64,
        measure: impl FnOnce() -> Result<u64>,
    ) -> Result<Option<String>> {
        if self
            .last_measurement
            .is_none_or(|(measured_at_us, _)| now_us >= measured_at_us + MEASUREMENT_INTERVAL_US)
        {
            let missing_leaves = measure()?;
            let missing_before = self
                .last_measurement
                .replace((now_us, missing_leaves))
                .map(|(_, missing_before)| missing_before);
            self.stall_reason = missing_before.filter(|missing_before| missing_leaves >= *missing_before).map(|missing_before| {
                format!(
                    "clients write faster than the target copies: it lacks about {missing_leaves} records, and lacked {missing_before} half a \
                     minute earlier; pause large imports into the collection"
                )
            });
        }
        Ok(self.stall_reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_reported_from_the_interval_in_which_it_grows_until_it_shrinks() {
        let mut backlog = MoveBacklog::default();
        let mut measure_at = |seconds: u64, missing_leaves| {
            backlog.stall_reason(seconds * 1_000_000, || Ok(missing_leaves))
        };
        assert_eq!(measure_at(5, 900).unwrap(), None);
        assert_eq!(measure_at(20, 5000).unwrap(), None, "a burst within the interval");
        assert_eq!(measure_at(35, 800).unwrap(), None);
        let reason = measure_at(65, 1200).unwrap().unwrap();
        assert!(reason.contains("1200 records, and lacked 800"), "{reason}");
        assert_eq!(measure_at(66, 0).unwrap(), Some(reason));
        assert_eq!(measure_at(95, 1100).unwrap(), None);
    }
}
