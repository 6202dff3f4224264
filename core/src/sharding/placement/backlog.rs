//! Notices a move that would never end, because clients write faster than its target copies.

use crate::error::Result;

/// Time between two measurements. It spans many blocks, so that a short burst of writes is not reported.
const INTERVAL_US: u64 = 30_000_000;

/// The leaves that the target of a move lacks.
#[derive(Debug, Default)]
pub(in crate::sharding) struct Backlog {
    /// The time of the last measurement in monotonic microseconds, and its result.
    last: Option<(u64, u64)>,
    obstacle: Option<String>,
}

impl Backlog {
    /// Returns a message for the operator while the backlog does not shrink. Calls `measure` once in each interval.
    pub fn obstacle(
        &mut self,
        now_us: u64,
        measure: impl FnOnce() -> Result<u64>,
    ) -> Result<Option<String>> {
        if self.last.is_none_or(|(then_us, _)| now_us >= then_us + INTERVAL_US) {
            let lacking = measure()?;
            let before = self.last.replace((now_us, lacking)).map(|(_, before)| before);
            self.obstacle = before.filter(|before| lacking >= *before).map(|before| {
                format!(
                    "clients write faster than the target copies: it lacks about {lacking} records, and lacked {before} half a \
                     minute earlier; pause large imports into the collection"
                )
            });
        }
        Ok(self.obstacle.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_reported_from_the_interval_in_which_it_grows_until_it_shrinks() {
        let mut backlog = Backlog::default();
        let mut at = |seconds: u64, lacking| backlog.obstacle(seconds * 1_000_000, || Ok(lacking));
        assert_eq!(at(5, 900).unwrap(), None);
        assert_eq!(at(20, 5000).unwrap(), None, "a burst within the interval");
        assert_eq!(at(35, 800).unwrap(), None);
        let obstacle = at(65, 1200).unwrap().unwrap();
        assert!(obstacle.contains("1200 records, and lacked 800"), "{obstacle}");
        assert_eq!(at(66, 0).unwrap(), Some(obstacle));
        assert_eq!(at(95, 1100).unwrap(), None);
    }
}
