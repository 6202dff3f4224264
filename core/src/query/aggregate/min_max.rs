//! The lowest or highest value of a field. Amounts are compared as numbers and times as instants, also if they are
//! texts.
//!
//! No single order has these properties and also keeps the order of other texts. So each kind of value has its own
//! winner, and the order of sorts decides between them. The result does not depend on the order of the records.

use std::cmp::Ordering;

use crate::document::{Timestamp, Value};
use crate::query::decimal::Decimal;
use crate::query::event_time::starts_with_year_last_date;
use crate::query::filter::coercion;
use crate::query::order::{self, compare};
use crate::query::reading::{Coercion, to_unix_nanos};

/// Values that are compared with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MinMaxKind {
    /// Numbers and decimal text.
    Amount,
    /// Timestamps, and times as text with an offset.
    Time,
    /// All other values.
    Other,
}

impl MinMaxKind {
    /// The kind of a value.
    pub fn from_value(value: &Value) -> MinMaxKind {
        match value {
            Value::Int(_) | Value::Float(_) => MinMaxKind::Amount,
            Value::Timestamp(_) => MinMaxKind::Time,
            Value::String(text) if Decimal::parse(text).is_some() => MinMaxKind::Amount,
            Value::String(text) if Timestamp::nanos_of_text(text).is_some() => MinMaxKind::Time,
            _ => MinMaxKind::Other,
        }
    }

    /// The order of two values of this kind. Different notations of one value have the order of sorts.
    pub fn compare(self, a: &Value, b: &Value) -> Ordering {
        let parsed_order = match (self, a, b) {
            (MinMaxKind::Amount, Value::String(a), Value::String(b)) => {
                Decimal::parse(a).zip(Decimal::parse(b)).map(|(a, b)| a.compare(&b))
            }
            (MinMaxKind::Amount, Value::String(_), _) => coercion::compare_coerced(a, b),
            (MinMaxKind::Amount, _, Value::String(_)) => {
                coercion::compare_coerced(b, a).map(Ordering::reverse)
            }
            // This reads a timestamp, a time text with an offset or a Unix time as nanoseconds since 1970.
            (MinMaxKind::Time, ..) => Some(to_unix_nanos(a).cmp(&to_unix_nanos(b))),
            _ => None,
        };
        parsed_order.unwrap_or(Ordering::Equal).then_with(|| compare(a, b))
    }
}

/// The value by which a sum, a minimum or a maximum is sorted among those of other groups.
pub(super) fn sort_value(value: &Value) -> Value {
    match (MinMaxKind::from_value(value), value) {
        (MinMaxKind::Amount, _) => Coercion::Number.coerce(value),
        // As a text in UTC, it keeps its place among dates without a time.
        (MinMaxKind::Time, Value::String(text)) => {
            Timestamp::parse_loosely(text).map_or_else(|| text.into(), |it| it.to_string().into())
        }
        _ => value.clone(),
    }
}

/// The winner of each kind so far.
#[derive(Debug, Default)]
pub(super) struct MinMaxState(Vec<(MinMaxKind, Value)>);

impl MinMaxState {
    /// Adds a value. `winning_order` is `Less` for a minimum and `Greater` for a maximum. Returns the added memory.
    pub fn add(&mut self, kind: MinMaxKind, value: &Value, winning_order: Ordering) -> u64 {
        match self.0.iter_mut().find(|(winner_kind, _)| *winner_kind == kind) {
            Some((_, winner)) if kind.compare(value, winner) == winning_order => {
                let added_bytes = heap_bytes(value).saturating_sub(heap_bytes(winner));
                winner.clone_from(value);
                added_bytes as u64
            }
            Some(_) => 0,
            None => {
                self.0.reserve_exact(1);
                self.0.push((kind, value.clone()));
                (size_of::<(MinMaxKind, Value)>() + heap_bytes(value)) as u64
            }
        }
    }

    /// Adds the winners of other values. Returns how much the memory has grown.
    pub fn merge(&mut self, other: &MinMaxState, winning_order: Ordering) -> u64 {
        other.0.iter().map(|(kind, value)| self.add(*kind, value, winning_order)).sum()
    }

    /// Whether a text was compared by its characters with amounts, times or other dates. The result then gets a
    /// warning.
    pub fn has_suspect_text_order(&self) -> bool {
        let other = self.0.iter().find(|(kind, _)| *kind == MinMaxKind::Other);
        other
            .and_then(|(_, value)| value.as_str())
            .is_some_and(|text| self.0.len() > 1 || starts_with_year_last_date(text))
    }

    /// The encoding of the winner. That of null if there are no values.
    pub fn encode_result(&self, winning_order: Ordering) -> Vec<u8> {
        let winners = self.0.iter().map(|(_, value)| value);
        let winner = winners.reduce(|a, b| if compare(a, b) == winning_order { a } else { b });
        let mut out = Vec::new();
        order::encode(winner.unwrap_or(&Value::Null), false, &mut out);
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
