//! The mean of each hour in the last four weeks, and the daily and weekly rhythm that follows from them. Hours are
//! numbered since 1970. An hour without values is unknown, which is different from a mean of 0.

use std::ops::RangeInclusive;

use blockdb::unstable::system::BinaryField;

use super::float_encoding;
use super::range::ValueRange;

/// Four weeks, and the hours before them that the longest comparison needs.
const RING_HOURS: usize = 4 * 7 * 24 + 8;
/// The days that show the daily rhythm, and those that show the weekly one, counted backwards.
const DAILY_LAGS_DAYS: [i64; 7] = [1, 2, 3, 4, 5, 6, 7];
const WEEKLY_LAGS_DAYS: [i64; 4] = [7, 14, 21, 28];
/// Activity may be early or late by these hours, because jobs wait for others and clocks change for the summer.
const SHIFT_HOURS: RangeInclusive<i64> = -2..=2;
/// With this number of days or weeks, the most extreme one is ignored. So one incident does not hide the next.
const TRIM_SAMPLES_MIN: usize = 3;

/// The means of the hours up to the current one.
#[derive(Clone, Debug)]
pub struct HourlyMeans {
    /// A ring. Unknown hours are NaN.
    means: Box<[f32; RING_HOURS]>,
    current_hour: i64,
    /// The number of values in the current hour.
    current_hour_count: u32,
}

/// The means that are ordinary at one time.
#[derive(Clone, Copy, Debug)]
pub struct NormalBounds {
    pub range: ValueRange,
    /// Whether this time of the week was seen before. Otherwise a weekend or a weekly job can be outside the range.
    pub has_weekly_history: bool,
}

fn ring_index(hour: i64) -> usize {
    hour.rem_euclid(RING_HOURS as i64) as usize
}

fn sorted(values: impl Iterator<Item = f32>) -> Vec<f32> {
    let mut values: Vec<f32> = values.collect();
    values.sort_by(f32::total_cmp);
    values
}

impl HourlyMeans {
    pub fn new(current_hour: i64) -> Self {
        HourlyMeans { means: Box::new([f32::NAN; RING_HOURS]), current_hour, current_hour_count: 0 }
    }

    /// Adds a value to the current hour or a later one.
    pub fn add(&mut self, hour: i64, value: f32) {
        for new_hour in (self.current_hour + 1..=hour).take(RING_HOURS) {
            self.means[ring_index(new_hour)] = f32::NAN;
            self.current_hour_count = 0;
        }
        self.current_hour = hour;
        self.current_hour_count = self.current_hour_count.saturating_add(1);
        let mean = &mut self.means[ring_index(hour)];
        *mean = if self.current_hour_count == 1 {
            value
        } else {
            *mean + (value - *mean) / self.current_hour_count as f32
        };
    }

    /// The mean of the `hour_count` hours that end with `last_hour`, if all of them are known.
    pub fn mean(&self, last_hour: i64, hour_count: i64) -> Option<f32> {
        if last_hour > self.current_hour
            || last_hour - hour_count < self.current_hour - RING_HOURS as i64
        {
            return None;
        }
        let sum: f32 =
            (last_hour - hour_count + 1..=last_hour).map(|hour| self.means[ring_index(hour)]).sum();
        (!sum.is_nan()).then(|| sum / hour_count as f32)
    }

    /// The median of the same hours in earlier weeks. Without such weeks, that of earlier days.
    pub fn baseline(&self, last_hour: i64, hour_count: i64) -> Option<f32> {
        let median = |days: &[i64]| {
            let means = sorted(
                days.iter().filter_map(|days_ago| self.mean(last_hour - 24 * days_ago, hour_count)),
            );
            let upper = *means.get(means.len() / 2)?;
            Some(upper.midpoint(means[(means.len() - 1) / 2]))
        };
        median(&WEEKLY_LAGS_DAYS).or_else(|| median(&DAILY_LAGS_DAYS))
    }

    /// All means of this hour and the one before it in the last seven days, if at least two are known.
    pub fn daily_range(&self, hour: i64) -> Option<ValueRange> {
        let hours = DAILY_LAGS_DAYS
            .iter()
            .flat_map(|days_ago| [hour - 24 * days_ago - 1, hour - 24 * days_ago]);
        let means = sorted(hours.filter_map(|hour| self.mean(hour, 1)));
        (means.len() >= 2).then(|| means.into_iter().fold(ValueRange::EMPTY, ValueRange::including))
    }

    /// The ordinary means of the `hour_count` hours that end with `last_hour`. The upper bound includes what happened on two of the
    /// last seven days, or on this day of the week. The lower bound was reached on most days, and on this day of the week.
    pub fn normal_bounds(&self, last_hour: i64, hour_count: i64) -> Option<NormalBounds> {
        let range_of = |days_ago: &i64| {
            let mut means =
                SHIFT_HOURS.map(|shift| self.mean(last_hour - 24 * days_ago + shift, hour_count));
            means.try_fold(ValueRange::EMPTY, |range, mean| Some(range.including(mean?)))
        };
        let lows_and_highs = |days: &[i64]| {
            let ranges: Vec<ValueRange> = days.iter().filter_map(range_of).collect();
            (sorted(ranges.iter().map(|it| it.low)), sorted(ranges.iter().map(|it| it.high)))
        };
        let (lows, highs) = lows_and_highs(&DAILY_LAGS_DAYS);
        if lows.len() < TRIM_SAMPLES_MIN {
            return None;
        }
        let mut range =
            ValueRange { low: lows[(lows.len() - 1) / 2], high: highs[highs.len() - 2] };
        let (lows, highs) = lows_and_highs(&WEEKLY_LAGS_DAYS);
        let has_weekly_history = !lows.is_empty();
        let trimmed_count = usize::from(lows.len() >= TRIM_SAMPLES_MIN);
        if has_weekly_history {
            range = range
                .including(lows[trimmed_count])
                .including(highs[highs.len() - 1 - trimmed_count]);
        }
        Some(NormalBounds { range, has_weekly_history })
    }
}

impl BinaryField for HourlyMeans {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.current_hour, self.current_hour_count).encode_to(out);
        float_encoding::encode(&*self.means, out);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let (current_hour, count) = BinaryField::decode_from(input)?;
        Some(HourlyMeans {
            current_hour,
            current_hour_count: count,
            means: Box::new(float_encoding::decode(input)?),
        })
    }
}
