//! The hours that a collection covers. A wrong clock or a default value can give a few records a time far from all others.
//! The hours between them and the others would look like silence.

use std::collections::BTreeMap;

use super::{LEARNING_HOURS, MEMORY_HOURS};

/// At most this many records beyond a gap of two days count as outliers.
const SHORT_GAP_OUTLIERS_MAX: u64 = 3;
const SHORT_GAP_HOURS: i64 = 2 * 24;
const YEAR_HOURS: i64 = 365 * 24;

/// The first and the last hour with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveredHours {
    pub oldest: i64,
    pub newest: i64,
}

impl CoveredHours {
    /// The history of all `counts`. `None` if there are none.
    pub fn from_counts(counts: &BTreeMap<i64, u64>) -> Option<CoveredHours> {
        Some(CoveredHours { oldest: *counts.keys().next()?, newest: *counts.keys().next_back()? })
    }

    /// The covered hours without outliers. The longer a gap is, the more records beyond it can be outliers. At the new
    /// end, the gap must be longer, because a source can return after a pause.
    pub fn without_outliers(counts: &BTreeMap<i64, u64>) -> Option<CoveredHours> {
        let total: u64 = counts.values().sum();
        let outliers_max = |long_gap_hours: i64| {
            move |gap: i64| match gap {
                _ if gap > YEAR_HOURS => total / 3,
                _ if gap > long_gap_hours => total / 100,
                _ if gap > SHORT_GAP_HOURS => SHORT_GAP_OUTLIERS_MAX.min(total / 100),
                _ => 0,
            }
        };
        let hours = || counts.iter().map(|(hour, count)| (*hour, *count));
        Some(CoveredHours {
            oldest: first_after_outliers(hours(), outliers_max(LEARNING_HOURS))?,
            newest: first_after_outliers(hours().rev(), outliers_max(MEMORY_HOURS))?,
        })
    }
}

/// Returns the hour after the last gap that has only outliers before it: at most `outliers_max(gap)` records.
fn first_after_outliers(
    mut hours: impl Iterator<Item = (i64, u64)>,
    outliers_max: impl Fn(i64) -> u64,
) -> Option<i64> {
    let (mut first, mut records_before) = hours.next()?;
    let mut previous_hour = first;
    for (hour, count) in hours {
        if records_before <= outliers_max((hour - previous_hour).abs()) {
            first = hour;
        }
        previous_hour = hour;
        records_before += count;
    }
    Some(first)
}
