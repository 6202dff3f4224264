//! Detects anomalies in one series: checks each value, and then learns from it. The state has a fixed size of less
//! than 4 KiB.
//!
//! A *slight* anomaly is a new extreme: of the value, of its mean over the last 48 values, or of the distance between
//! the last hour and the same hour of the last seven days. The rule for the value is that of the "spatial anomaly" in
//! Numenta's detector for NAB, but old extremes expire.
//!
//! A *strong* anomaly is far above or below the normal range for this time of the day and the week. Slight anomalies
//! occur every few days in an ordinary series. So a server with hundreds of series only reports strong ones.

mod extremes;
mod float_encoding;
mod hourly_means;
mod range;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use blockdb::unstable::system::BinaryField;

use self::extremes::Extremes;
use self::hourly_means::{HourlyMeans, NormalBounds};
use self::range::ValueRange;
use crate::{DAY_S, HOUR_S};

/// The age of a series before its first strong finding. Each day of the week has been seen by then.
pub const LEARNING_DAYS: i64 = 8;
/// The number of values in the long mean.
const LONG_MEAN_VALUES: usize = 48;
/// An episode ends after this number of ordinary values.
const EPISODE_GAP_VALUES: u32 = 12;
/// A strong rise is this multiple of the upper bound, and of each burst of the last four weeks.
const RISE_FACTOR: f32 = 5.0;
/// The sizes of sessions and jobs vary much, so a burst of a count is remembered as this multiple of its size.
const COUNT_BURST_WEIGHT: f32 = 2.0;
/// An hour with this multiple of the upper bound is a burst. Series of people and of irregular jobs have many.
const BURST_FACTOR: f32 = 2.0;
const BURST_DAYS: usize = 28;
/// A strong drop is at most the lower bound divided by this.
const DROP_FACTOR: f32 = 10.0;
/// A drop needs a lower bound of this many events, because fewer can be missing by chance.
const DROP_EVENTS_MIN: f32 = 30.0;
/// Drops are also searched in this number of hours. That finds a slow source, and a daily job that did not run.
const DROP_HOURS: i64 = 6;
/// A slight finding in a count differs from the usual one by this many standard deviations of a Poisson distribution.
const NOISE_SIGMAS: f64 = 4.0;

/// The meaning of the values of a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SeriesKind {
    /// Each value is the number of events in a step.
    Count {
        /// The length of a step in seconds. It must divide an hour into at most 48 parts.
        step_s: u32,
        /// A strong rise has at least this many more events in an hour than is ordinary.
        rise_min: f32,
    },
    /// Each value is a measurement, such as a latency. Only its rises can be strong.
    Gauge {
        /// A strong rise is at least this much above the ordinary values.
        rise_min: f32,
    },
}

/// An unusual period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SeriesAnomaly {
    /// The start of the period, in seconds since 1970.
    pub from_s: i64,
    /// The end of the period.
    pub to_s: i64,
    /// The number of events in the period, or the mean of a gauge.
    pub observed: f64,
    /// The typical value for this time in earlier weeks or days.
    pub baseline: f64,
    /// Whether it is strong. Only the first value of an episode has a slight finding, but each can have a strong one.
    pub is_strong: bool,
    /// Whether it begins an episode.
    pub starts_episode: bool,
}

/// The mean of the values from one time up to the newest value.
#[derive(Clone, Copy, Debug)]
struct WindowMean {
    from_s: i64,
    mean: f32,
}

/// The expectations for one hour. They are computed once in that hour.
#[derive(Clone, Copy, Debug)]
struct HourExpectation {
    hour: i64,
    daily_range: Option<ValueRange>,
    bounds: Option<NormalBounds>,
}

/// The state of one series.
///
/// ```
/// use blockdb_unusual::{Detector, SeriesKind};
///
/// let mut logins = Detector::new(SeriesKind::Count { step_s: 3600, rise_min: 100.0 }, 0);
/// for hour in 0..240 {
///     assert_eq!(logins.observe(hour * 3600, 500.0), None);
/// }
/// let silence = logins.observe(240 * 3600, 0.0).unwrap();
/// assert_eq!((silence.observed, silence.baseline, silence.is_strong), (0.0, 500.0, true));
/// ```
#[derive(Clone, Debug)]
pub struct Detector {
    kind: SeriesKind,
    start_s: i64,
    /// The newest values with their times, the oldest first.
    recent: VecDeque<(i64, f32)>,
    hourly_means: HourlyMeans,
    /// The extremes of the value, of the long mean, and of the distance from the daily range.
    extremes: [Extremes; 3],
    /// The highest burst of each day, the day of the newest value first.
    bursts: [f32; BURST_DAYS],
    /// When the last strong rise was found.
    last_rise_s: i64,
    /// The number of ordinary values since the last unusual one.
    normal_streak: u32,
    expectation: Option<HourExpectation>,
}

impl Detector {
    /// A detector for a series that begins at `start_s`, in seconds since 1970.
    pub fn new(kind: SeriesKind, start_s: i64) -> Self {
        Detector {
            kind,
            start_s,
            recent: VecDeque::with_capacity(LONG_MEAN_VALUES),
            hourly_means: HourlyMeans::new(start_s.div_euclid(HOUR_S)),
            extremes: [Extremes::EMPTY; 3],
            bursts: [0.0; BURST_DAYS],
            last_rise_s: start_s - DAY_S,
            normal_streak: EPISODE_GAP_VALUES,
            expectation: None,
        }
    }

    /// Checks and learns the value of the step that begins at `at_s`. Steps that were not observed, and values that
    /// are not finite, are skipped. They do not count as zero.
    ///
    /// A time before the previous one counts as the previous one. If it is more than a day earlier, a clock was wrong, and
    /// learning begins again.
    pub fn observe(&mut self, at_s: i64, value: f64) -> Option<SeriesAnomaly> {
        let value = Some(value as f32).filter(|value| value.is_finite())?;
        if at_s < self.newest_s() - DAY_S {
            *self = Detector::new(self.kind, at_s);
        }
        let at_s = at_s.max(self.newest_s());
        self.push_value(at_s, value);

        let last_hour_values =
            self.recent.iter().rev().take_while(|(time_s, _)| *time_s > at_s - HOUR_S);
        let last_hour_count = last_hour_values.count();
        let last_hour = self.mean_of_newest(last_hour_count);
        let expected = self.expectation(at_s.div_euclid(HOUR_S));
        let slight_anomaly = self.find_extreme(last_hour, expected.daily_range);
        let rise = self.find_rise(last_hour, last_hour_count, expected.bounds);
        let strong_anomaly =
            rise.or_else(|| self.find_drop(last_hour, last_hour_count, expected.bounds));

        let starts_episode = self.normal_streak >= EPISODE_GAP_VALUES;
        let is_unusual = slight_anomaly.is_some() || strong_anomaly.is_some();
        self.normal_streak = if is_unusual { 0 } else { self.normal_streak.saturating_add(1) };
        let anomaly = strong_anomaly
            .or(slight_anomaly.filter(|anomaly| starts_episode && !self.is_noise(anomaly)))?;
        Some(SeriesAnomaly { starts_episode, is_strong: strong_anomaly.is_some(), ..anomaly })
    }

    /// The usual value of a step in the hour of `at_s`, which must be less than a day after the newest value.
    pub(crate) fn baseline(&self, at_s: i64) -> Option<f64> {
        self.hourly_means.baseline(at_s.div_euclid(HOUR_S), 1).map(f64::from)
    }

    fn newest_s(&self) -> i64 {
        self.recent.back().map_or(self.start_s, |(at_s, _)| *at_s)
    }

    fn push_value(&mut self, at_s: i64, value: f32) {
        let days = at_s.div_euclid(DAY_S) - self.newest_s().div_euclid(DAY_S);
        if days > 0 {
            let days = days.min(BURST_DAYS as i64) as usize;
            self.bursts.rotate_right(days);
            self.bursts[..days].fill(0.0);
        }
        if self.recent.len() == LONG_MEAN_VALUES {
            self.recent.pop_front();
        }
        self.recent.push_back((at_s, value));
        self.hourly_means.add(at_s.div_euclid(HOUR_S), value);
    }

    /// The newest `count` values, of which there must be at least one.
    fn mean_of_newest(&self, count: usize) -> WindowMean {
        let first = self.recent.len() - count;
        let sum: f64 = self.recent.range(first..).map(|(_, value)| f64::from(*value)).sum();
        WindowMean { from_s: self.recent[first].0, mean: (sum / count as f64) as f32 }
    }

    fn expectation(&mut self, hour: i64) -> HourExpectation {
        let expected =
            self.expectation.filter(|it| it.hour == hour).unwrap_or_else(|| HourExpectation {
                hour,
                daily_range: self.hourly_means.daily_range(hour),
                bounds: self.hourly_means.normal_bounds(hour, 1),
            });
        *self.expectation.insert(expected)
    }

    /// Adds the newest value to all extremes, and describes the first that it exceeds.
    fn find_extreme(
        &mut self,
        last_hour: WindowMean,
        daily_range: Option<ValueRange>,
    ) -> Option<SeriesAnomaly> {
        let at_s = self.newest_s();
        let value = self.mean_of_newest(1);
        let long_mean =
            (self.recent.len() == LONG_MEAN_VALUES).then(|| self.mean_of_newest(LONG_MEAN_VALUES));
        let [value_extremes, mean_extremes, distance_extremes] = &mut self.extremes;
        let by_value = value_extremes
            .add(at_s, value.mean)
            .map(|fallback_baseline| (value, fallback_baseline));
        let by_long_mean = long_mean
            .and_then(|long_mean| Some((long_mean, mean_extremes.add(at_s, long_mean.mean)?)));
        let by_distance = daily_range.and_then(|range| {
            let distance = range.signed_distance_outside(last_hour.mean);
            distance_extremes.add(at_s, distance).map(|_| (last_hour, last_hour.mean - distance))
        });
        let (span, fallback_baseline) = by_value.or(by_distance).or(by_long_mean)?;
        Some(self.to_anomaly(span, fallback_baseline))
    }

    /// Compares the last hour, which has `count` values, with its upper bound. Remembers it if it is only a burst.
    fn find_rise(
        &mut self,
        last_hour: WindowMean,
        count: usize,
        bounds: Option<NormalBounds>,
    ) -> Option<SeriesAnomaly> {
        let bounds = bounds?;
        let at_s = self.newest_s();
        let (observed, rise_min, burst_weight) = match self.kind {
            // Steps that were not observed may have had no events.
            SeriesKind::Count { step_s, rise_min } => {
                let steps = HOUR_S as f32 / step_s as f32;
                (
                    last_hour.mean * (count as f32 / steps).min(1.0),
                    rise_min / steps,
                    COUNT_BURST_WEIGHT,
                )
            }
            SeriesKind::Gauge { rise_min } => (last_hour.mean, rise_min, 1.0),
        };
        let high = bounds.range.high;
        // The bursts of today are left out, so that a gradual rise does not raise its own limit.
        let highest = self.bursts[1..].iter().copied().fold(high, f32::max);
        if observed > RISE_FACTOR * highest
            && observed - high >= rise_min
            && self.has_learned(bounds)
        {
            self.last_rise_s = at_s;
            self.bursts[0] = 0.0;
            return Some(self.to_anomaly(last_hour, high));
        }
        // The beginning and the end of a strong rise are not ordinary bursts.
        if observed > BURST_FACTOR * high && at_s - self.last_rise_s > HOUR_S {
            self.bursts[0] = self.bursts[0].max(observed * burst_weight);
        }
        None
    }

    /// Compares the last hour with its lower bound. At the end of an hour, also compares the last [`DROP_HOURS`].
    fn find_drop(
        &self,
        last_hour: WindowMean,
        count: usize,
        bounds: Option<NormalBounds>,
    ) -> Option<SeriesAnomaly> {
        let SeriesKind::Count { step_s, .. } = self.kind else { return None };
        let step_s = i64::from(step_s);
        let at_s = self.newest_s();
        let end_s = at_s + step_s;
        let check_drop = |span: WindowMean, bounds: NormalBounds| {
            let low = bounds.range.low;
            let steps = (end_s - span.from_s) / step_s;
            let is_drop = span.mean <= low / DROP_FACTOR && low * steps as f32 >= DROP_EVENTS_MIN;
            (is_drop && self.has_learned(bounds)).then(|| self.to_anomaly(span, low))
        };
        let hour_bounds = bounds.filter(|_| count as i64 * step_s >= HOUR_S);
        hour_bounds.and_then(|bounds| check_drop(last_hour, bounds)).or_else(|| {
            let last_hour_index = (end_s % HOUR_S == 0).then_some(at_s.div_euclid(HOUR_S))?;
            let mean = self.hourly_means.mean(last_hour_index, DROP_HOURS)?;
            let span = WindowMean { from_s: end_s - DROP_HOURS * HOUR_S, mean };
            check_drop(span, self.hourly_means.normal_bounds(last_hour_index, DROP_HOURS)?)
        })
    }

    fn has_learned(&self, bounds: NormalBounds) -> bool {
        bounds.has_weekly_history && self.newest_s() - self.start_s >= LEARNING_DAYS * DAY_S
    }

    /// The anomaly for `span`. `fallback_baseline` is used if no earlier day has a value at this time.
    fn to_anomaly(&self, span: WindowMean, fallback_baseline: f32) -> SeriesAnomaly {
        let WindowMean { from_s, mean } = span;
        let (to_s, steps) = match self.kind {
            SeriesKind::Count { step_s, .. } => {
                let to_s = self.newest_s() + i64::from(step_s);
                (to_s, (to_s - from_s) as f64 / f64::from(step_s))
            }
            SeriesKind::Gauge { .. } => (self.newest_s(), 1.0),
        };
        // The whole hours that are nearest to the span.
        let hour_count = ((to_s - from_s + HOUR_S / 2) / HOUR_S).max(1);
        let last_hour_index =
            (from_s.midpoint(to_s) + (hour_count - 1) * HOUR_S / 2).div_euclid(HOUR_S);
        let baseline =
            self.hourly_means.baseline(last_hour_index, hour_count).unwrap_or(fallback_baseline);
        let observed = f64::from(mean) * steps;
        let baseline = f64::from(baseline) * steps;
        SeriesAnomaly { from_s, to_s, observed, baseline, is_strong: false, starts_episode: false }
    }

    fn is_noise(&self, SeriesAnomaly { observed, baseline, .. }: &SeriesAnomaly) -> bool {
        let is_count = matches!(self.kind, SeriesKind::Count { .. });
        is_count && is_poisson_noise(*observed, *baseline)
    }

    /// Appends the state to `out`.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        (self.start_s, self.last_rise_s, self.normal_streak, self.recent.len() as u8)
            .encode_to(out);
        self.recent.iter().for_each(|(at_s, value)| (*at_s, value.to_bits()).encode_to(out));
        self.hourly_means.encode_to(out);
        self.extremes.iter().for_each(|extremes| extremes.encode_to(out));
        float_encoding::encode(&self.bursts, out);
    }

    /// Removes a saved state from the front of `input`. Returns `None` if the bytes are invalid.
    pub(crate) fn load(kind: SeriesKind, input: &mut &[u8]) -> Option<Self> {
        let (start_s, last_rise_s, normal_streak, count): (i64, i64, u32, u8) =
            BinaryField::decode_from(input)?;
        let mut recent = VecDeque::with_capacity(LONG_MEAN_VALUES);
        for _ in 0..Some(usize::from(count)).filter(|count| *count <= LONG_MEAN_VALUES)? {
            let (at_s, bits) = BinaryField::decode_from(input)?;
            recent.push_back((at_s, f32::from_bits(bits)));
        }
        let hourly_means = BinaryField::decode_from(input)?;
        let extremes = [
            BinaryField::decode_from(input)?,
            BinaryField::decode_from(input)?,
            BinaryField::decode_from(input)?,
        ];
        let bursts = float_encoding::decode(input)?;
        let expectation = None;
        Some(Detector {
            kind,
            start_s,
            recent,
            hourly_means,
            extremes,
            bursts,
            last_rise_s,
            normal_streak,
            expectation,
        })
    }
}

/// Whether chance explains the difference between two counts.
pub(crate) fn is_poisson_noise(observed: f64, baseline: f64) -> bool {
    (observed - baseline).abs() <= NOISE_SIGMAS * observed.max(baseline).sqrt()
}
