//! Remembers the extremes of a value in the last four to five weeks, and recognises a value far outside of them.

use blockdb::unstable::system::BinaryField;

use super::float_encoding;
use super::range::ValueRange;
use crate::WEEK_S;

/// A value is outside if it exceeds the known range by this share of the range's width.
const MARGIN_FRACTION: f32 = 0.1;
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
    current_week: i64,
    /// The values that are not known yet, the newest first.
    pending_ranges: [ValueRange; 2],
    count: u64,
}

impl Extremes {
    pub const EMPTY: Extremes = Extremes {
        weeks: [ValueRange::EMPTY; WEEKS],
        current_week: 0,
        pending_ranges: [ValueRange::EMPTY; 2],
        count: 0,
    };

    /// Adds a value. If it is far outside the known range, returns the nearest known value.
    pub fn add(&mut self, at_s: i64, value: f32) -> Option<f32> {
        let week = at_s.div_euclid(WEEK_S);
        if week != self.current_week {
            let elapsed_weeks = week.abs_diff(self.current_week).min(WEEKS as u64) as usize;
            self.weeks.rotate_right(elapsed_weeks);
            self.weeks[..elapsed_weeks].fill(ValueRange::EMPTY);
            self.current_week = week;
        }
        if self.count.is_multiple_of(DELAY_VALUES) {
            self.weeks[0] = self.weeks[0].union(self.pending_ranges[1]);
            self.pending_ranges = [ValueRange::EMPTY, self.pending_ranges[0]];
        }
        self.pending_ranges[0] = self.pending_ranges[0].including(value);
        self.count += 1;

        let known_range = self.weeks.into_iter().fold(ValueRange::EMPTY, ValueRange::union);
        if self.count <= VALUES_MIN || known_range.is_empty() {
            return None;
        }
        let excess = known_range.signed_distance_outside(value);
        let margin = MARGIN_FRACTION * (known_range.high - known_range.low);
        (excess.abs() > margin.max(ROUNDING_TOLERANCE * value.abs())).then_some(value - excess)
    }
}

impl BinaryField for Extremes {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.current_week, self.count).encode_to(out);
        for range in self.weeks.iter().chain(&self.pending_ranges) {
            float_encoding::encode(&[range.low, range.high], out);
        }
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let (week, count) = BinaryField::decode_from(from)?;
        let mut extremes = Extremes { current_week: week, count, ..Extremes::EMPTY };
        for range in extremes.weeks.iter_mut().chain(&mut extremes.pending_ranges) {
            [range.low, range.high] = float_encoding::decode(from)?;
        }
        Some(extremes)
    }
}
