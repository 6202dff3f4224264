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
mod floats;
mod hours;
mod range;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use blockdb::hosting::system::Field;

use self::extremes::Extremes;
use self::hours::{Bounds, Hours};
use self::range::Range;
use crate::{DAY_S, HOUR_S};

/// The age of a series before its first strong finding. Each day of the week has been seen by then.
pub const LEARNING_DAYS: i64 = 8;
/// The number of values in the long mean.
const RECENT: usize = 48;
/// An episode ends after this number of ordinary values.
const QUIET: u32 = 12;
/// A strong rise is this multiple of the upper bound, and of each burst of the last four weeks.
const RISE: f32 = 5.0;
/// The sizes of sessions and jobs vary much, so a burst of a count is remembered as this multiple of its size.
const COUNT_BURST_WEIGHT: f32 = 2.0;
/// An hour with this multiple of the upper bound is a burst. Series of people and of irregular jobs have many.
const BURST: f32 = 2.0;
const BURST_DAYS: usize = 28;
/// A strong drop is at most the lower bound divided by this.
const DROP: f32 = 10.0;
/// A drop needs a lower bound of this many events, because fewer can be missing by chance.
const DROP_EVENTS_MIN: f32 = 30.0;
/// Drops are also searched in this number of hours. That finds a slow source, and a daily job that did not run.
const DROP_HOURS: i64 = 6;
/// A slight finding in a count differs from the usual one by this many standard deviations of a Poisson distribution.
const NOISE: f64 = 4.0;

/// The meaning of the values of a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Quantity {
    /// Each value is the number of events in a step.
    Count {
        /// The length of a step in seconds. It must divide an hour into at most 48 parts.
        step_s: u32,
        /// A strong rise has at least this many more events in an hour than is ordinary.
        rise_min: f32,
    },
    /// Each value is a measurement, such as a latency. Only its rises can be strong.
    Level {
        /// A strong rise is at least this much above the ordinary values.
        rise_min: f32,
    },
}

/// An unusual period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Finding {
    /// The start of the period, in seconds since 1970.
    pub from_s: i64,
    /// The end of the period.
    pub to_s: i64,
    /// The number of events in the period, or the mean of a gauge.
    pub seen: f64,
    /// The typical value for this time in earlier weeks or days.
    pub usual: f64,
    /// Whether it is strong. Only the first value of an episode has a slight finding, but each can have a strong one.
    pub is_strong: bool,
    /// Whether it begins an episode.
    pub is_new: bool,
}

/// The mean of the values from one time up to the newest value.
#[derive(Clone, Copy, Debug)]
struct Span {
    from_s: i64,
    mean: f32,
}

/// The expectations for one hour. They are computed once in that hour.
#[derive(Clone, Copy, Debug)]
struct Expected {
    hour: i64,
    daily_range: Option<Range>,
    bounds: Option<Bounds>,
}

/// The state of one series.
///
/// ```
/// use blockdb_unusual::{Detector, Quantity};
///
/// let mut logins = Detector::new(Quantity::Count { step_s: 3600, rise_min: 100.0 }, 0);
/// for hour in 0..240 {
///     assert_eq!(logins.observe(hour * 3600, 500.0), None);
/// }
/// let silence = logins.observe(240 * 3600, 0.0).unwrap();
/// assert_eq!((silence.seen, silence.usual, silence.is_strong), (0.0, 500.0, true));
/// ```
#[derive(Clone, Debug)]
pub struct Detector {
    quantity: Quantity,
    begun_s: i64,
    /// The newest values with their times, the oldest first.
    recent: VecDeque<(i64, f32)>,
    hours: Hours,
    /// The extremes of the value, of the long mean, and of the distance from the daily range.
    extremes: [Extremes; 3],
    /// The highest burst of each day, the day of the newest value first.
    bursts: [f32; BURST_DAYS],
    /// When the last strong rise was found.
    risen_s: i64,
    /// The number of ordinary values since the last unusual one.
    quiet: u32,
    expected: Option<Expected>,
}

impl Detector {
    /// A detector for a series that begins at `begun_s`, in seconds since 1970.
    pub fn new(quantity: Quantity, begun_s: i64) -> Self {
        Detector {
            quantity,
            begun_s,
            recent: VecDeque::with_capacity(RECENT),
            hours: Hours::new(begun_s.div_euclid(HOUR_S)),
            extremes: [Extremes::NEW; 3],
            bursts: [0.0; BURST_DAYS],
            risen_s: begun_s - DAY_S,
            quiet: QUIET,
            expected: None,
        }
    }

    /// Checks and learns the value of the step that begins at `at_s`. Steps that were not observed, and values that
    /// are not finite, are skipped. They do not count as zero.
    ///
    /// A time before the previous one counts as the previous one. If it is more than a day earlier, a clock was wrong, and
    /// learning begins again.
    pub fn observe(&mut self, at_s: i64, value: f64) -> Option<Finding> {
        let value = Some(value as f32).filter(|value| value.is_finite())?;
        if at_s < self.newest_s() - DAY_S {
            *self = Detector::new(self.quantity, at_s);
        }
        let at_s = at_s.max(self.newest_s());
        self.remember(at_s, value);

        let of_hour = self.recent.iter().rev().take_while(|(time_s, _)| *time_s > at_s - HOUR_S);
        let count = of_hour.count();
        let last_hour = self.newest(count);
        let expected = self.expected(at_s.div_euclid(HOUR_S));
        let slight = self.find_extreme(last_hour, expected.daily_range);
        let rise = self.find_rise(last_hour, count, expected.bounds);
        let strong = rise.or_else(|| self.find_drop(last_hour, count, expected.bounds));

        let is_new = self.quiet >= QUIET;
        let is_unusual = slight.is_some() || strong.is_some();
        self.quiet = if is_unusual { 0 } else { self.quiet.saturating_add(1) };
        let finding = strong.or(slight.filter(|finding| is_new && !self.is_noise(finding)))?;
        Some(Finding { is_new, is_strong: strong.is_some(), ..finding })
    }

    /// The usual value of a step in the hour of `at_s`, which must be less than a day after the newest value.
    pub(crate) fn usual(&self, at_s: i64) -> Option<f64> {
        self.hours.usual(at_s.div_euclid(HOUR_S), 1).map(f64::from)
    }

    fn newest_s(&self) -> i64 {
        self.recent.back().map_or(self.begun_s, |(at_s, _)| *at_s)
    }

    fn remember(&mut self, at_s: i64, value: f32) {
        let days = at_s.div_euclid(DAY_S) - self.newest_s().div_euclid(DAY_S);
        if days > 0 {
            let days = days.min(BURST_DAYS as i64) as usize;
            self.bursts.rotate_right(days);
            self.bursts[..days].fill(0.0);
        }
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back((at_s, value));
        self.hours.add(at_s.div_euclid(HOUR_S), value);
    }

    /// The newest `count` values, of which there must be at least one.
    fn newest(&self, count: usize) -> Span {
        let first = self.recent.len() - count;
        let sum: f64 = self.recent.range(first..).map(|(_, value)| f64::from(*value)).sum();
        Span { from_s: self.recent[first].0, mean: (sum / count as f64) as f32 }
    }

    fn expected(&mut self, hour: i64) -> Expected {
        let expected = self.expected.filter(|it| it.hour == hour).unwrap_or_else(|| Expected {
            hour,
            daily_range: self.hours.daily_range(hour),
            bounds: self.hours.bounds(hour, 1),
        });
        *self.expected.insert(expected)
    }

    /// Adds the newest value to all extremes, and describes the first that it exceeds.
    fn find_extreme(&mut self, last_hour: Span, daily_range: Option<Range>) -> Option<Finding> {
        let at_s = self.newest_s();
        let value = self.newest(1);
        let long = (self.recent.len() == RECENT).then(|| self.newest(RECENT));
        let [of_values, of_long, of_distances] = &mut self.extremes;
        let by_value = of_values.add(at_s, value.mean).map(|known| (value, known));
        let by_long = long.and_then(|long| Some((long, of_long.add(at_s, long.mean)?)));
        let by_distance = daily_range.and_then(|range| {
            let distance = range.excess(last_hour.mean);
            of_distances.add(at_s, distance).map(|_| (last_hour, last_hour.mean - distance))
        });
        let (span, known) = by_value.or(by_distance).or(by_long)?;
        Some(self.describe(span, known))
    }

    /// Compares the last hour, which has `count` values, with its upper bound. Remembers it if it is only a burst.
    fn find_rise(&mut self, hour: Span, count: usize, bounds: Option<Bounds>) -> Option<Finding> {
        let bounds = bounds?;
        let at_s = self.newest_s();
        let (seen, rise_min, burst_weight) = match self.quantity {
            // Steps that were not observed may have had no events.
            Quantity::Count { step_s, rise_min } => {
                let steps = HOUR_S as f32 / step_s as f32;
                (hour.mean * (count as f32 / steps).min(1.0), rise_min / steps, COUNT_BURST_WEIGHT)
            }
            Quantity::Level { rise_min } => (hour.mean, rise_min, 1.0),
        };
        let high = bounds.range.high;
        // The bursts of today are left out, so that a gradual rise does not raise its own limit.
        let highest = self.bursts[1..].iter().copied().fold(high, f32::max);
        if seen > RISE * highest && seen - high >= rise_min && self.has_learned(bounds) {
            self.risen_s = at_s;
            self.bursts[0] = 0.0;
            return Some(self.describe(hour, high));
        }
        // The beginning and the end of a strong rise are not ordinary bursts.
        if seen > BURST * high && at_s - self.risen_s > HOUR_S {
            self.bursts[0] = self.bursts[0].max(seen * burst_weight);
        }
        None
    }

    /// Compares the last hour with its lower bound. At the end of an hour, also compares the last [`DROP_HOURS`].
    fn find_drop(&self, hour: Span, count: usize, bounds: Option<Bounds>) -> Option<Finding> {
        let Quantity::Count { step_s, .. } = self.quantity else { return None };
        let step_s = i64::from(step_s);
        let at_s = self.newest_s();
        let end_s = at_s + step_s;
        let judge = |span: Span, bounds: Bounds| {
            let low = bounds.range.low;
            let steps = (end_s - span.from_s) / step_s;
            let is_drop = span.mean <= low / DROP && low * steps as f32 >= DROP_EVENTS_MIN;
            (is_drop && self.has_learned(bounds)).then(|| self.describe(span, low))
        };
        let short = bounds.filter(|_| count as i64 * step_s >= HOUR_S);
        short.and_then(|bounds| judge(hour, bounds)).or_else(|| {
            let last = (end_s % HOUR_S == 0).then_some(at_s.div_euclid(HOUR_S))?;
            let mean = self.hours.mean(last, DROP_HOURS)?;
            let span = Span { from_s: end_s - DROP_HOURS * HOUR_S, mean };
            judge(span, self.hours.bounds(last, DROP_HOURS)?)
        })
    }

    fn has_learned(&self, bounds: Bounds) -> bool {
        bounds.knows_week && self.newest_s() - self.begun_s >= LEARNING_DAYS * DAY_S
    }

    /// The anomaly for `span`. `fallback_baseline` is used if no earlier day has a value at this time.
    fn describe(&self, span: Span, known: f32) -> Finding {
        let Span { from_s, mean } = span;
        let (to_s, steps) = match self.quantity {
            Quantity::Count { step_s, .. } => {
                let to_s = self.newest_s() + i64::from(step_s);
                (to_s, (to_s - from_s) as f64 / f64::from(step_s))
            }
            Quantity::Level { .. } => (self.newest_s(), 1.0),
        };
        // The whole hours that are nearest to the span.
        let length = ((to_s - from_s + HOUR_S / 2) / HOUR_S).max(1);
        let last = (from_s.midpoint(to_s) + (length - 1) * HOUR_S / 2).div_euclid(HOUR_S);
        let usual = self.hours.usual(last, length).unwrap_or(known);
        let seen = f64::from(mean) * steps;
        let usual = f64::from(usual) * steps;
        Finding { from_s, to_s, seen, usual, is_strong: false, is_new: false }
    }

    fn is_noise(&self, Finding { seen, usual, .. }: &Finding) -> bool {
        let is_count = matches!(self.quantity, Quantity::Count { .. });
        is_count && is_chance(*seen, *usual)
    }

    /// Appends the state to `out`.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        (self.begun_s, self.risen_s, self.quiet, self.recent.len() as u8).put(out);
        self.recent.iter().for_each(|(at_s, value)| (*at_s, value.to_bits()).put(out));
        self.hours.put(out);
        self.extremes.iter().for_each(|extremes| extremes.put(out));
        floats::put(&self.bursts, out);
    }

    /// Removes a saved state from the front of `from`. Returns `None` if the bytes are invalid.
    pub(crate) fn load(quantity: Quantity, from: &mut &[u8]) -> Option<Self> {
        let (begun_s, risen_s, quiet, count): (i64, i64, u32, u8) = Field::take(from)?;
        let mut recent = VecDeque::with_capacity(RECENT);
        for _ in 0..Some(usize::from(count)).filter(|count| *count <= RECENT)? {
            let (at_s, bits) = Field::take(from)?;
            recent.push_back((at_s, f32::from_bits(bits)));
        }
        let hours = Field::take(from)?;
        let extremes = [Field::take(from)?, Field::take(from)?, Field::take(from)?];
        let bursts = floats::take(from)?;
        let expected = None;
        Some(Detector {
            quantity,
            begun_s,
            recent,
            hours,
            extremes,
            bursts,
            risen_s,
            quiet,
            expected,
        })
    }
}

/// Whether chance explains the difference between two counts.
pub(crate) fn is_chance(seen: f64, usual: f64) -> bool {
    (seen - usual).abs() <= NOISE * seen.max(usual).sqrt()
}
