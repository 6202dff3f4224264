//! Which earlier states of a database a backup keeps. [`BackupRetention::retained_times`] is a pure function of their times.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use jiff::civil::DateTime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_US: i64 = 24 * 3600 * 1_000_000;

/// How many earlier states a backup keeps. Each number counts on its own, and a state is kept if one of them includes
/// it. Days, weeks from Monday and months are those of UTC. Those without a backup do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupRetention {
    /// The newest states. The newest one is always kept.
    pub last: u32,
    /// The last state of each of so many days.
    pub daily: u32,
    /// The last state of each of so many weeks.
    pub weekly: u32,
    /// The last state of each of so many months.
    pub monthly: u32,
}

impl Default for BackupRetention {
    fn default() -> Self {
        BackupRetention { last: 24, daily: 31, weekly: 0, monthly: 12 }
    }
}

impl BackupRetention {
    /// Returns which of the states at `times_us` to keep. The times are microseconds since 1970.
    pub fn retained_times(&self, times_us: &BTreeSet<i64>) -> BTreeSet<i64> {
        let newest_first = times_us.iter().rev().copied();
        let mut retained: BTreeSet<i64> = newest_first.take(self.last.max(1) as usize).collect();
        for (count, period_number) in [
            (self.daily, day_number as fn(i64) -> i64),
            (self.weekly, week_number as fn(i64) -> i64),
            (self.monthly, month_number as fn(i64) -> i64),
        ] {
            let mut periods = BTreeSet::new();
            for time_us in times_us.iter().rev() {
                if periods.len() >= count as usize {
                    break;
                }
                if periods.insert(period_number(*time_us)) {
                    retained.insert(*time_us);
                }
            }
        }
        retained
    }

    /// [`BackupRetention::retained_times`] for a backup that also has partial states. These never displace a complete one.
    pub fn retained_times_with_partial(
        &self,
        complete_times_us: &BTreeSet<i64>,
        partial_times_us: &BTreeSet<i64>,
    ) -> BTreeSet<i64> {
        let retained_of_all = self.retained_times(&(complete_times_us | partial_times_us));
        &self.retained_times(complete_times_us) | &(&retained_of_all & partial_times_us)
    }
}

fn day_number(time_us: i64) -> i64 {
    time_us.div_euclid(DAY_US)
}

/// The first day of 1970 was a Thursday.
fn week_number(time_us: i64) -> i64 {
    (day_number(time_us) + 3).div_euclid(7)
}

fn month_number(time_us: i64) -> i64 {
    let date = EPOCH.saturating_add(SignedDuration::from_secs(time_us.div_euclid(1_000_000)));
    i64::from(date.year()) * 12 + i64::from(date.month())
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::Timestamp;

    fn times(texts: &[&str]) -> BTreeSet<i64> {
        texts.iter().map(|text| Timestamp::parse(text).unwrap().micros()).collect()
    }

    #[test]
    fn the_last_state_of_each_period_is_kept() {
        let all_times = times(&[
            "2026-01-31T23:00:00Z",
            "2026-02-01T01:00:00Z",
            "2026-02-01T23:59:59Z",
            "2026-02-02T00:00:00Z",
            "2026-02-03T10:00:00Z",
            "2026-02-03T11:00:00Z",
        ]);
        let keep_none = BackupRetention { last: 0, daily: 0, weekly: 0, monthly: 0 };
        for (retention, retained) in [
            (keep_none, &["2026-02-03T11:00:00Z"][..]),
            (
                BackupRetention { last: 2, ..keep_none },
                &["2026-02-03T10:00:00Z", "2026-02-03T11:00:00Z"],
            ),
            (
                BackupRetention { daily: 3, ..keep_none },
                &["2026-02-01T23:59:59Z", "2026-02-02T00:00:00Z", "2026-02-03T11:00:00Z"],
            ),
            // 2026-02-02 is a Monday.
            (
                BackupRetention { weekly: 9, ..keep_none },
                &["2026-02-01T23:59:59Z", "2026-02-03T11:00:00Z"],
            ),
            (
                BackupRetention { monthly: 2, ..keep_none },
                &["2026-01-31T23:00:00Z", "2026-02-03T11:00:00Z"],
            ),
        ] {
            assert_eq!(retention.retained_times(&all_times), times(retained), "{retention:?}");
        }
    }

    proptest! {
        #[test]
        fn backups_after_each_other_keep_what_the_rule_promises(
            step_lengths_minutes in prop::collection::vec(1i64..4000, 1..200),
            (last, daily, weekly, monthly) in (0u32..6, 0u32..10, 0u32..6, 0u32..4),
        ) {
            let retention = BackupRetention { last, daily, weekly, monthly };
            let (mut now_us, mut all, mut stored) = (0, BTreeSet::new(), BTreeSet::new());
            for step_minutes in step_lengths_minutes {
                now_us += step_minutes * 60_000_000;
                all.insert(now_us);
                stored.insert(now_us);
                stored = retention.retained_times(&stored);
                // Deleting after each backup gives the same result as deciding once.
                prop_assert_eq!(&stored, &retention.retained_times(&all));
                prop_assert!(stored.contains(&now_us));
                prop_assert!(stored.len() >= all.len().min(last as usize));
                let days: BTreeSet<i64> = all.iter().map(|time| day_number(*time)).collect();
                let retained_days: BTreeSet<i64> = stored.iter().map(|time| day_number(*time)).collect();
                prop_assert!(days.iter().rev().take(daily as usize).all(|day| retained_days.contains(day)));
                let count = last.max(1) + daily + weekly + monthly;
                prop_assert!(stored.len() <= count as usize);
            }
        }
    }
}
