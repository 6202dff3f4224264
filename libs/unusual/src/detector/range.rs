//! The lowest and the highest of some values.

/// A closed interval. It is empty if `low` is above `high`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Range {
    pub low: f32,
    pub high: f32,
}

impl Range {
    pub const EMPTY: Range = Range { low: f32::INFINITY, high: f32::NEG_INFINITY };

    pub fn is_empty(self) -> bool {
        self.low > self.high
    }

    /// The smallest range that contains this one and `value`.
    pub fn with(self, value: f32) -> Range {
        self.join(Range { low: value, high: value })
    }

    /// The smallest range that contains both.
    pub fn join(self, other: Range) -> Range {
        Range { low: self.low.min(other.low), high: self.high.max(other.high) }
    }

    /// By how much `value` is above the range (positive) or below it (negative). The range must not be empty.
    pub fn excess(self, value: f32) -> f32 {
        value - value.clamp(self.low, self.high)
    }
}
