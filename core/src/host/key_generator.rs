//! Keys that the database makes for documents inserted without one: UUIDv7 values (RFC 9562 section
//! 5.7) that sort in the order in which they were made.
//!
//! A UUIDv7 alone orders keys of different milliseconds only. Here the 12 bits after the timestamp
//! hold the fraction of the millisecond (section 6.2, method 3), and a key that would not be greater
//! than the one before it takes the next value instead, as a counter does (method 1). Timestamp and
//! fraction are one number, so a counter that overflows carries into the milliseconds.

use uuid::Uuid;

use super::Random;
use super::sync::atomic::{AtomicU64, Ordering};

/// Bits for the fraction of a millisecond.
const FRACTION_BITS: u32 = 12;

/// Makes keys for all collections of a database, from any thread.
#[derive(Debug, Default)]
pub struct KeyGenerator {
    /// Milliseconds since the Unix epoch and their fraction, as in the newest key.
    last_ticks: AtomicU64,
}

impl KeyGenerator {
    /// Lets all keys from here on sort after those made up to `time_us`, microseconds since the
    /// epoch. Called when a database is opened: the clock may have gone back since it was closed.
    pub fn generate_keys_after(&self, time_us: i64) {
        let Ok(time_us) = u64::try_from(time_us) else { return };
        // A key of the same millisecond can have any fraction, so the next millisecond is the first
        // that is free.
        let last_used_ticks = ((time_us / 1000 + 1) << FRACTION_BITS) - 1;
        if time_us > 0 {
            self.last_ticks.fetch_max(last_used_ticks, Ordering::Relaxed);
        }
    }

    /// A key greater than every key made before. `now_us` is the time by [`super::slewed_clock`]: commits are not
    /// dated before a key, so a key must not follow a jump of the clock either.
    pub fn next(&self, now_us: i64, random: &dyn Random) -> Uuid {
        let now = to_key_ticks(now_us);
        // The closure always returns a value, so both variants hold the value before.
        let (Ok(previous) | Err(previous)) =
            self.last_ticks.try_update(Ordering::Relaxed, Ordering::Relaxed, |newest| {
                Some(now.max(newest + 1))
            });
        let key_ticks = now.max(previous + 1);
        let mut bytes: [u8; 10] = random.random_bytes();
        let fraction = (key_ticks & ((1 << FRACTION_BITS) - 1)) as u16;
        bytes[..2].copy_from_slice(&fraction.to_be_bytes());
        uuid::Builder::from_unix_timestamp_millis(key_ticks >> FRACTION_BITS, &bytes).into_uuid()
    }

    /// The millisecond of the newest key, in microseconds since the epoch. A commit is never dated
    /// earlier, so that [`KeyGenerator::generate_keys_after`] with the time of the last commit is enough.
    pub fn newest_us(&self) -> i64 {
        let millis = self.last_ticks.load(Ordering::Relaxed) >> FRACTION_BITS;
        i64::try_from(millis * 1000).unwrap_or(i64::MAX)
    }
}

/// Milliseconds and their fraction in units of 1/4096, rounded down. Times before 1970 count as 0.
fn to_key_ticks(wall_us: i64) -> u64 {
    let wall_us = u64::try_from(wall_us).unwrap_or(0);
    let fraction = ((wall_us % 1000) << FRACTION_BITS) / 1000;
    ((wall_us / 1000) << FRACTION_BITS) | fraction
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::Clock;
    use crate::host::simulated::{SimClock, SimRandom};

    const START_US: i64 = 1_797_490_000_123_456;

    fn is_ascending(keys: &[Uuid]) -> bool {
        keys.windows(2).all(|pair| pair[0].to_string() < pair[1].to_string())
    }

    #[test]
    fn keys_of_one_instant_sort_in_the_order_they_were_made() {
        let generator = KeyGenerator::default();
        let random = SimRandom::new(1);
        let clock = SimClock::new(START_US);
        // More than the 4,096 fractions of a millisecond: the rest carries into the next one.
        let keys: Vec<Uuid> =
            (0..10_000).map(|_| generator.next(clock.wall_us(), &random)).collect();
        assert!(is_ascending(&keys));
        assert!(keys.iter().all(|key| key.get_version_num() == 7));
        assert!(keys.iter().all(|key| key.get_variant() == uuid::Variant::RFC4122));
        let millis = |key: &Uuid| {
            let seconds = key.get_timestamp().map(|time| time.to_unix());
            seconds.map(|(seconds, nanos)| seconds * 1000 + u64::from(nanos) / 1_000_000)
        };
        assert_eq!(millis(&keys[0]), Some(START_US as u64 / 1000));
        assert_eq!(millis(&keys[9_999]), Some(START_US as u64 / 1000 + 2));
        let random_parts: std::collections::BTreeSet<_> =
            keys.iter().map(|key| key.as_bytes()[8..].to_vec()).collect();
        assert_eq!(random_parts.len(), keys.len(), "the other 62 bits stay random");
    }

    #[test]
    fn keys_keep_ascending_when_the_clock_is_set_back() {
        let generator = KeyGenerator::default();
        let random = SimRandom::new(2);
        let clock = SimClock::new(START_US);
        let mut keys = Vec::new();
        for step_us in [0, 1, 400, -3_600_000_000, 5, -START_US * 2, 7] {
            clock.advance_wall_us(step_us);
            keys.extend((0..3).map(|_| generator.next(clock.wall_us(), &random)));
        }
        assert!(is_ascending(&keys));
    }

    #[test]
    fn keys_made_after_a_restart_sort_after_earlier_keys() {
        let random = SimRandom::new(3);
        let clock = SimClock::new(START_US);
        let mut keys = Vec::new();
        for _ in 0..5 {
            let generator = KeyGenerator::default();
            generator.generate_keys_after(keys.last().map_or(0, |_| clock.wall_us()));
            keys.extend((0..100).map(|_| generator.next(clock.wall_us(), &random)));
            clock.set_wall_us(generator.newest_us());
        }
        assert!(is_ascending(&keys));
    }

    #[test]
    fn threads_get_different_keys_each_in_ascending_order() {
        let generator = KeyGenerator::default();
        let clock = SimClock::new(START_US);
        let random = SimRandom::new(4);
        let generate_keys =
            || (0..5_000).map(|_| generator.next(clock.wall_us(), &random)).collect::<Vec<_>>();
        let mut all_keys = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(generate_keys)).collect();
            let keys_by_thread = threads.into_iter().map(|thread| thread.join().unwrap());
            keys_by_thread.inspect(|keys| assert!(is_ascending(keys))).flatten().collect::<Vec<_>>()
        });
        all_keys.sort();
        all_keys.dedup_by_key(|key| u64::from_be_bytes(key.as_bytes()[..8].try_into().unwrap()));
        assert_eq!(all_keys.len(), 20_000, "no two keys share timestamp and fraction");
    }
}
