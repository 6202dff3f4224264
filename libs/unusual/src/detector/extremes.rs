//! Remembers the extremes of a value in the last four to five weeks, and recognises a value far outside of them.

use blockdb::hosting::system::Field;

use super::floats;
use super::range::ValueRange;
use crate::WEEK_S;

/// A value is outside if it exceeds the known range by this share of the range's width.
const MARGIN_SHARE: f32 = 0.1;
/// Smaller differences, relative to the value, can be errors of rounding.
const ROUNDING_TOLERANCE: f32 = 1e-5;
/// A value becomes known after this number of further values, or up to twice as many. Otherwise a mean that rises steadily
/// would widen the range as fast as it leaves it.
const DELAY_VALUES: u64 = 6;
/// Values that are needed before the first judgement.
const VALUES_MIN: u64 = 150;
/// The current week, and four before it.
const WEEKS: usize = 5;

/// The extremes of one value.
#[derive(Clone, Debug)]
pub struct Extremes {
    /// The known values of each week, the current one first.
    weeks: [ValueRange; WEEKS],
    /// The number of the current week since 1970.
    week: i64,
    /// The values that are not known yet, the newest first.
    delayed: [ValueRange; 2],
    count: u64,
}

impl Extremes {
    pub const NEW: Extremes = Extremes {
        weeks: [ValueRange::EMPTY; WEEKS],
        week: 0,
        delayed: [ValueRange::EMPTY; 2],
        count: 0,
    };

    /// Adds a value. If it is far outside the known range, returns the nearest known value.
    pub fn add(&mut self, at_s: i64, value: f32) -> Option<f32> {
        let week = at_s.div_euclid(WEEK_S);
        if week != self.week {
            let elapsed_weeks = week.abs_diff(self.week).min(WEEKS as u64) as usize;
            self.weeks.rotate_right(elapsed_weeks);
            self.weeks[..elapsed_weeks].fill(ValueRange::EMPTY);
            self.week = week;
        }
        if self.count.is_multiple_of(DELAY_VALUES) {
            self.weeks[0] = self.weeks[0].union(self.delayed[1]);
            self.delayed = [ValueRange::EMPTY, self.delayed[0]];
        }
        self.delayed[0] = self.delayed[0].including(value);
        self.count += 1;

        let known_range = self.weeks.into_iter().fold(ValueRange::EMPTY, ValueRange::union);
        if self.count <= VALUES_MIN || known_range.is_empty() {
            return None;
        }
        let excess = known_range.excess(value);
        let margin = MARGIN_SHARE * (known_range.high - known_range.low);
        (excess.abs() > margin.max(ROUNDING_TOLERANCE * value.abs())).then_some(value - excess)
    }
}

impl Field for Extremes {
    fn put(&self, out: &mut Vec<u8>) {
        (self.week, self.count).put(out);
        for range in self.weeks.iter().chain(&self.delayed) {
            floats::put(&[range.low, range.high], out);
        }
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let (week, count) = Field::take(from)?;
        let mut extremes = Extremes { week, count, ..Extremes::NEW };
        for range in extremes.weeks.iter_mut().chain(&mut extremes.delayed) {
            [range.low, range.high] = floats::take(from)?;
        }
        Some(extremes)
    }
}
