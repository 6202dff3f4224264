//! The hours that a collection covers. A wrong clock or a default value can give a few records a time far from all others.
//! The hours between them and the others would look like silence.

use std::collections::BTreeMap;

use super::{LEARNING_HOURS, MEMORY_HOURS};

/// At most one in so many records is a stray, at each end.
const STRAY_SHARE: u64 = 100;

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

    /// The history without strays. Newer ones need a longer gap, because a source can return after a silence.
    pub fn without_strays(counts: &BTreeMap<i64, u64>) -> Option<History> {
        let strays_max = counts.values().sum::<u64>() / STRAY_SHARE;
        let hours = || counts.iter().map(|(hour, count)| (*hour, *count));
        Some(History {
            oldest: first_after_strays(hours(), LEARNING_HOURS, strays_max)?,
            newest: first_after_strays(hours().rev(), MEMORY_HOURS, strays_max)?,
        })
    }
}

/// The hour after the last gap of more than `gap` hours that has at most `strays_max` records before it.
fn first_after_strays(
    mut hours: impl Iterator<Item = (i64, u64)>,
    gap: i64,
    strays_max: u64,
) -> Option<i64> {
    let (mut first, mut passed) = hours.next()?;
    let mut before = first;
    for (hour, count) in hours {
        if passed > strays_max {
            break;
        }
        if (hour - before).abs() > gap {
            first = hour;
        }
        (before, passed) = (hour, passed + count);
    }
    Some(first)
}
