//! Finds the days with far more records than most days of the whole history. The detector only knows earlier hours. So it
//! misses a rise that is spread over a day, and a burst after a similar one.

use std::collections::BTreeMap;

use super::{Growing, Replay, Series};

/// A day is unusual with this multiple of an ordinary one, and with this many more records.
const RISE: u64 = 5;
const EXCESS_MIN: u64 = 200;
/// A day is ordinary if one in so many days has as many records.
const RARE: usize = 5;
/// A rise continues after so many ordinary hours.
const PAUSE_HOURS: i64 = 6;

fn median(mut counts: Vec<u64>) -> Option<u64> {
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

impl Series {
    /// Adds the rises on unusual days to `episodes`. Each replaces the rises that it overlaps, unless one of them
    /// covers it.
    pub(super) fn add_unusual_days(&self, replay: Replay, found: &mut Vec<Growing>) {
        let days = replay.first.div_euclid(24)..=replay.last.div_euclid(24);
        let hours = || self.counts.range(replay.first..=replay.last).map(|(at, it)| (*at, *it));
        let mut totals: BTreeMap<i64, u64> = BTreeMap::new();
        hours().for_each(|(hour, count)| *totals.entry(hour.div_euclid(24)).or_default() += count);
        let mut highest: Vec<u64> = totals.values().copied().collect();
        highest.sort_unstable_by(|a, b| b.cmp(a));
        let ordinary = highest.get(days.clone().count() / RARE).copied().unwrap_or(0);
        let same_weekdays =
            |day: i64| days.clone().filter(move |other| *other != day && (other - day) % 7 == 0);
        let is_far_above =
            |total: u64, usual: u64| total > RISE * usual && total >= usual + EXCESS_MIN;
        let is_unusual = |day: i64, total: u64| {
            let totals = same_weekdays(day).map(|other| totals.get(&other).copied().unwrap_or(0));
            is_far_above(total, ordinary)
                && median(totals.collect()).is_some_and(|usual| is_far_above(total, usual))
        };
        let usual = |hour: i64| {
            let others = same_weekdays(hour.div_euclid(24));
            median(others.map(|day| self.count(24 * day + hour.rem_euclid(24))).collect())
                .unwrap_or(0)
        };

        // The busy hours of the unusual days form the rises.
        let mut rises: Vec<(i64, i64)> = Vec::new();
        for (day, _) in totals.iter().filter(|(day, total)| is_unusual(**day, **total)) {
            let of_day = (24 * day..24 * (day + 1)).filter(|hour| *hour <= replay.last);
            for hour in of_day.filter(|hour| self.count(*hour) > 2 * usual(*hour) + 4) {
                match rises.last_mut().filter(|(_, end)| hour - *end <= PAUSE_HOURS) {
                    Some((_, end)) => *end = hour + 1,
                    None => rises.push((hour, hour + 1)),
                }
            }
        }
        let sums = |first: i64, end: i64| -> (u64, u64) {
            ((first..end).map(|hour| self.count(hour)).sum(), (first..end).map(usual).sum())
        };
        for (mut first, mut end) in rises {
            let (seen, expected) = sums(first, end);
            let covers = |it: &Growing| it.is_strong && it.first <= first && end <= it.end;
            if seen < expected + EXCESS_MIN / 2 || found.iter().any(covers) {
                continue;
            }
            let own = first..end;
            let overlaps =
                |it: &mut Growing| it.is_rise && it.first < own.end && own.start < it.end;
            for strong in found.extract_if(.., overlaps).filter(|it| it.is_strong) {
                (first, end) = (first.min(strong.first), end.max(strong.end));
            }
            let (seen, usual) = sums(first, end);
            let usual = usual as f64;
            found.push(Growing { first, end, seen, usual, is_rise: true, is_strong: true });
        }
    }
}
