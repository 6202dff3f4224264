//! The lowest and the highest of some values.

/// A closed interval. It is empty if `low` is above `high`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ValueRange {
    pub low: f32,
    pub high: f32,
}

impl ValueRange {
    pub const EMPTY: ValueRange = ValueRange { low: f32::INFINITY, high: f32::NEG_INFINITY };

    pub fn is_empty(self) -> bool {
        self.low > self.high
    }

    /// The smallest range that contains this one and `value`.
    pub fn including(self, value: f32) -> ValueRange {
        self.union(ValueRange { low: value, high: value })
    }

    /// The smallest range that contains both.
    pub fn union(self, other: ValueRange) -> ValueRange {
        ValueRange { low: self.low.min(other.low), high: self.high.max(other.high) }
    }

    /// By how much `value` is above the range (positive) or below it (negative). The range must not be empty.
    pub fn signed_distance_outside(self, value: f32) -> f32 {
        value - value.clamp(self.low, self.high)
    }
}
