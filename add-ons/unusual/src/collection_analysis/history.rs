//! The hours that a collection covers. A wrong clock or a default value can give a few records a time far from all others.
//! The hours between them and the others would look like silence.

use std::collections::BTreeMap;

use super::{DETECTOR_MEMORY_HOURS, LEARNING_HOURS};

/// At most this many records beyond a gap of two days count as outliers.
const SHORT_GAP_OUTLIERS_MAX: u64 = 3;
const SHORT_GAP_HOURS: i64 = 2 * 24;
const YEAR_HOURS: i64 = 365 * 24;

/// The first and the last hour with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveredHours {
    pub oldest_hour: i64,
    pub newest_hour: i64,
}

impl CoveredHours {
    /// The history of all `counts`. `None` if there are none.
    pub fn from_counts(counts: &BTreeMap<i64, u64>) -> Option<CoveredHours> {
        Some(CoveredHours {
            oldest_hour: *counts.keys().next()?,
            newest_hour: *counts.keys().next_back()?,
        })
    }

    /// The covered hours without outliers. The longer a gap is, the more records beyond it can be outliers. At the new
    /// end, the gap must be longer, because a source can return after a pause.
    pub fn without_outliers(counts: &BTreeMap<i64, u64>) -> Option<CoveredHours> {
        let total: u64 = counts.values().sum();
        let outliers_max = |long_gap_hours: i64| {
            move |gap_hours: i64| match gap_hours {
                _ if gap_hours > YEAR_HOURS => total / 3,
                _ if gap_hours > long_gap_hours => total / 100,
                _ if gap_hours > SHORT_GAP_HOURS => SHORT_GAP_OUTLIERS_MAX.min(total / 100),
                _ => 0,
            }
        };
        let hours = || counts.iter().map(|(hour, count)| (*hour, *count));
        Some(CoveredHours {
            // A detector first learns for `LEARNING_HOURS`, and remembers the last `DETECTOR_MEMORY_HOURS`.
            oldest_hour: first_after_outliers(hours(), outliers_max(LEARNING_HOURS))?,
            newest_hour: first_after_outliers(hours().rev(), outliers_max(DETECTOR_MEMORY_HOURS))?,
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
