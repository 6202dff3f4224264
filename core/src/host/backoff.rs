//! Pauses between attempts that grow while the attempts fail (exponential backoff). The caller waits with its own
//! clock, so threads, tasks and simulations use the same lengths.

use std::time::Duration;

/// The lengths of pauses that double up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
}

impl Backoff {
    /// Pauses that begin with `initial` and never exceed `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        assert!(!initial.is_zero(), "a pause of zero never grows");
        assert!(initial.as_nanos() <= max.as_nanos(), "the first pause is the shortest");
        Backoff { initial, max }
    }

    /// The pause after a failure. `previous` is the pause before the failed attempt, or `None` for the first failure.
    pub fn next_delay(self, previous: Option<Duration>) -> Duration {
        previous.map_or(self.initial, |pause| pause.saturating_mul(2).clamp(self.initial, self.max))
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let next = |pause: &Duration| Some(backoff.next_delay(Some(*pause)));
        let pauses = std::iter::successors(Some(backoff.next_delay(None)), next);
        let seconds: Vec<u64> = pauses.take(5).map(|pause| pause.as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 5, 5]);
        assert_eq!(backoff.next_delay(Some(Duration::MAX)), Duration::from_secs(5));
    }
}
