//! Remembers since when something has been wrong. A short outage raises a warning, and only a long one a critical alert.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The outages that were seen in the last round, each with its beginning.
#[derive(Debug)]
pub struct Outages<K>(BTreeMap<K, Instant>);

impl<K> Default for Outages<K> {
    fn default() -> Self {
        Outages(BTreeMap::new())
    }
}

impl<K: Ord> Outages<K> {
    /// Ends the outages that are not among `current`, and begins the new ones.
    pub fn update(&mut self, current: impl IntoIterator<Item = K>, now: Instant) {
        let mut earlier = std::mem::take(&mut self.0);
        for key in current {
            let began_at = earlier.remove(&key).unwrap_or(now);
            self.0.entry(key).or_insert(began_at);
        }
    }

    /// Whether the outage `key` has lasted for `seconds_max`.
    pub fn is_long(&self, key: &K, seconds_max: u32, now: Instant) -> bool {
        let duration_max = Duration::from_secs(seconds_max.into());
        self.0.get(key).is_some_and(|began_at| now.duration_since(*began_at) >= duration_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_long_only_without_a_pause() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut outages = Outages::default();
        outages.update(["steady", "flapping"], start);
        outages.update(["steady"], after(300));
        assert!(!outages.is_long(&"steady", 600, after(300)));
        outages.update(["steady", "flapping"], after(600));
        assert!(outages.is_long(&"steady", 600, after(600)));
        assert!(!outages.is_long(&"flapping", 600, after(600)));
    }
}
