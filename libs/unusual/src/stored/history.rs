//! The hours that a collection covers. A wrong clock or a default value can give a few records a time far from all others.
//! The hours between them and the others would look like silence.

use std::collections::BTreeMap;

use super::{LEARNING_HOURS, MEMORY_HOURS};

/// At most this many records beyond a gap of two days count as outliers.
const LONE_MAX: u64 = 3;
const LONE_HOURS: i64 = 2 * 24;
const YEAR_HOURS: i64 = 365 * 24;

/// The first and the last hour with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    pub oldest: i64,
    pub newest: i64,
}

impl History {
    /// The history of all `counts`. `None` if there are none.
    pub fn whole(counts: &BTreeMap<i64, u64>) -> Option<History> {
        Some(History { oldest: *counts.keys().next()?, newest: *counts.keys().next_back()? })
    }

    /// The covered hours without outliers. The longer a gap is, the more records beyond it can be outliers. At the new
    /// end, the gap must be longer, because a source can return after a pause.
    pub fn without_strays(counts: &BTreeMap<i64, u64>) -> Option<History> {
        let total: u64 = counts.values().sum();
        let strays_max = |long: i64| {
            move |gap: i64| match gap {
                _ if gap > YEAR_HOURS => total / 3,
                _ if gap > long => total / 100,
                _ if gap > LONE_HOURS => LONE_MAX.min(total / 100),
                _ => 0,
            }
        };
        let hours = || counts.iter().map(|(hour, count)| (*hour, *count));
        Some(History {
            oldest: first_after_strays(hours(), strays_max(LEARNING_HOURS))?,
            newest: first_after_strays(hours().rev(), strays_max(MEMORY_HOURS))?,
        })
    }
}

/// Returns the hour after the last gap that has only outliers before it: at most `outliers_max(gap)` records.
fn first_after_strays(
    mut hours: impl Iterator<Item = (i64, u64)>,
    strays_max: impl Fn(i64) -> u64,
) -> Option<i64> {
    let (mut first, mut passed) = hours.next()?;
    let mut before = first;
    for (hour, count) in hours {
        if passed <= strays_max((hour - before).abs()) {
            first = hour;
        }
        before = hour;
        passed += count;
    }
    Some(first)
}
