//! Finds the days with far more records than most days of the whole history. The detector only knows earlier hours. So it
//! misses a rise that is spread over a day, and a burst after a similar one.

use std::collections::BTreeMap;

use super::{HourlySeries, OpenEpisode, ReplayWindow};

/// A day is unusual with this multiple of an ordinary one, and with this many more records.
const UNUSUAL_DAY_FACTOR: u64 = 5;
const EXCESS_RECORDS_MIN: u64 = 200;
/// A day is ordinary if one in so many days has as many records.
const ORDINARY_ONE_IN_DAYS: usize = 5;
/// A rise continues after so many ordinary hours.
const RISE_GAP_HOURS_MAX: i64 = 6;

fn median(mut counts: Vec<u64>) -> Option<u64> {
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

impl HourlySeries {
    /// Adds the rises on unusual days to `episodes`. Each replaces the rises that it overlaps, unless one of them
    /// covers it.
    /// An episode is a run of unusual hours. It is strong if a server would raise an alert for it.
    pub(super) fn add_unusual_days(&self, window: ReplayWindow, episodes: &mut Vec<OpenEpisode>) {
        let days = window.first_hour.div_euclid(24)..=window.last_hour.div_euclid(24);
        let hourly_counts =
            || self.counts.range(window.first_hour..=window.last_hour).map(|(at, it)| (*at, *it));
        let mut totals: BTreeMap<i64, u64> = BTreeMap::new();
        hourly_counts()
            .for_each(|(hour, count)| *totals.entry(hour.div_euclid(24)).or_default() += count);
        let mut descending_totals: Vec<u64> = totals.values().copied().collect();
        descending_totals.sort_unstable_by(|a, b| b.cmp(a));
        let ordinary_total = descending_totals
            .get(days.clone().count() / ORDINARY_ONE_IN_DAYS)
            .copied()
            .unwrap_or(0);
        let same_weekdays =
            |day: i64| days.clone().filter(move |other| *other != day && (other - day) % 7 == 0);
        let is_far_above = |total: u64, baseline: u64| {
            total > UNUSUAL_DAY_FACTOR * baseline && total >= baseline + EXCESS_RECORDS_MIN
        };
        let is_unusual = |day: i64, total: u64| {
            let totals = same_weekdays(day).map(|other| totals.get(&other).copied().unwrap_or(0));
            is_far_above(total, ordinary_total)
                && median(totals.collect()).is_some_and(|baseline| is_far_above(total, baseline))
        };
        let baseline = |hour: i64| {
            let others = same_weekdays(hour.div_euclid(24));
            median(others.map(|day| self.count_in_hour(24 * day + hour.rem_euclid(24))).collect())
                .unwrap_or(0)
        };

        // The busy hours of the unusual days form the rises.
        let mut rises: Vec<(i64, i64)> = Vec::new();
        for (day, _) in totals.iter().filter(|(day, total)| is_unusual(**day, **total)) {
            let hours_of_day = (24 * day..24 * (day + 1)).filter(|hour| *hour <= window.last_hour);
            for hour in
                hours_of_day.filter(|hour| self.count_in_hour(*hour) > 2 * baseline(*hour) + 4)
            {
                match rises.last_mut().filter(|(_, end)| hour - *end <= RISE_GAP_HOURS_MAX) {
                    Some((_, end)) => *end = hour + 1,
                    None => rises.push((hour, hour + 1)),
                }
            }
        }
        let observed_and_baseline = |first: i64, end: i64| -> (u64, u64) {
            (
                (first..end).map(|hour| self.count_in_hour(hour)).sum(),
                (first..end).map(baseline).sum(),
            )
        };
        for (mut first, mut end) in rises {
            let (observed, expected) = observed_and_baseline(first, end);
            let covers =
                |it: &OpenEpisode| it.is_strong && it.first_hour <= first && end <= it.end_hour;
            if observed < expected + EXCESS_RECORDS_MIN / 2 || episodes.iter().any(covers) {
                continue;
            }
            let rise_hours = first..end;
            let overlaps = |it: &mut OpenEpisode| {
                it.is_rise && it.first_hour < rise_hours.end && rise_hours.start < it.end_hour
            };
            for strong in episodes.extract_if(.., overlaps).filter(|it| it.is_strong) {
                (first, end) = (first.min(strong.first_hour), end.max(strong.end_hour));
            }
            let (observed, baseline) = observed_and_baseline(first, end);
            let baseline = baseline as f64;
            episodes.push(OpenEpisode {
                first_hour: first,
                end_hour: end,
                observed,
                baseline,
                is_rise: true,
                is_strong: true,
            });
        }
    }
}
