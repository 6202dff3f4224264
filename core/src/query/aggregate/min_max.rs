//! The lowest or highest value of a field, in the order of sorts.

use super::Measure;
use crate::document::Value;
use crate::query::filter::type_mismatch::TypeMismatch;
use crate::query::order;

/// The winner so far. It is null before the first value.
#[derive(Debug, Default)]
pub(super) struct MinMaxState(Value);

impl MinMaxState {
    /// Adds a value. Null is skipped. Returns the added memory.
    pub fn add(&mut self, value: &Value, measure: &Measure) -> u64 {
        let wins = |winner| measure.order.compare(value, winner) == measure.min_max_ordering();
        if value.is_null() || !self.0.is_null() && !wins(&self.0) {
            return 0;
        }
        let added_bytes = heap_bytes(value).saturating_sub(heap_bytes(&self.0));
        self.0.clone_from(value);
        added_bytes as u64
    }

    /// Adds the winner of other values. Returns how much the memory has grown.
    pub fn merge(&mut self, other: &MinMaxState, measure: &Measure) -> u64 {
        self.add(&other.0, measure)
    }

    /// Whether the winner is a date or an amount that was compared by its characters. The result then gets a warning.
    pub fn has_suspect_text_order(&self) -> bool {
        TypeMismatch::UnreadableTexts.matches_value(&self.0)
    }

    /// The encoding of the winner.
    pub fn encode_result(&self) -> Vec<u8> {
        let mut out = Vec::new();
        order::encode(&self.0, false, &mut out);
        out
    }
}

/// The memory that a value owns.
pub(super) fn heap_bytes(value: &Value) -> usize {
    let item_bytes = |value: &Value| size_of::<Value>() + heap_bytes(value);
    match value {
        Value::String(text) => text.len(),
        Value::Binary(binary) => binary.len(),
        Value::Array(items) => items.iter().map(item_bytes).sum(),
        Value::Object(object) => object
            .iter()
            .map(|(name, value)| size_of::<String>() + name.len() + item_bytes(value))
            .sum(),
        _ => 0,
    }
}
