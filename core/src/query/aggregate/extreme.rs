//! The lowest or highest value of a field. Amounts are compared as numbers and times as instants, also if they are
//! texts.
//!
//! No single order has these properties and also keeps the order of other texts. So each kind of value has its own
//! winner, and the order of sorts decides between them. The result does not depend on the order of the records.

use std::cmp::Ordering;

use crate::document::{Timestamp, Value};
use crate::query::decimal::Decimal;
use crate::query::filter::across;
use crate::query::order::{self, compare};
use crate::query::reading::{Reading, nanos};
use crate::query::time::has_year_last;

/// Values that are compared with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Numbers and decimal text.
    Amount,
    /// Timestamps, and times as text with an offset.
    Moment,
    /// All other values.
    Other,
}

impl Kind {
    /// The kind of a value.
    pub fn of(value: &Value) -> Kind {
        match value {
            Value::Int(_) | Value::Float(_) => Kind::Amount,
            Value::Timestamp(_) => Kind::Moment,
            Value::String(text) if Decimal::parse(text).is_some() => Kind::Amount,
            Value::String(text) if Timestamp::nanos_of_text(text).is_some() => Kind::Moment,
            _ => Kind::Other,
        }
    }

    /// The order of two values of this kind. Different notations of one value have the order of sorts.
    pub fn compare(self, a: &Value, b: &Value) -> Ordering {
        let read = match (self, a, b) {
            (Kind::Amount, Value::String(a), Value::String(b)) => {
                Decimal::parse(a).zip(Decimal::parse(b)).map(|(a, b)| a.compare(&b))
            }
            (Kind::Amount, Value::String(_), _) => across::order(a, b),
            (Kind::Amount, _, Value::String(_)) => across::order(b, a).map(Ordering::reverse),
            (Kind::Moment, ..) => Some(nanos(a).cmp(&nanos(b))),
            _ => None,
        };
        read.unwrap_or(Ordering::Equal).then_with(|| compare(a, b))
    }
}

/// The value by which a sum, a minimum or a maximum is sorted among those of other groups.
pub(super) fn rank(value: &Value) -> Value {
    match (Kind::of(value), value) {
        (Kind::Amount, _) => Reading::Number.read(value),
        // As a text in UTC, it keeps its place among dates without a time.
        (Kind::Moment, Value::String(text)) => {
            Timestamp::parse_loosely(text).map_or_else(|| text.into(), |it| it.to_string().into())
        }
        _ => value.clone(),
    }
}

/// The winner of each kind so far.
#[derive(Debug, Default)]
pub(super) struct Extreme(Vec<(Kind, Value)>);

impl Extreme {
    /// Adds a value. `winning_order` is `Less` for a minimum and `Greater` for a maximum. Returns the added memory.
    pub fn add(&mut self, kind: Kind, value: &Value, wanted: Ordering) -> u64 {
        match self.0.iter_mut().find(|(of, _)| *of == kind) {
            Some((_, known)) if kind.compare(value, known) == wanted => {
                let grown = bytes(value).saturating_sub(bytes(known));
                known.clone_from(value);
                grown as u64
            }
            Some(_) => 0,
            None => {
                self.0.reserve_exact(1);
                self.0.push((kind, value.clone()));
                (size_of::<(Kind, Value)>() + bytes(value)) as u64
            }
        }
    }

    /// Adds the winners of other values. Returns how much the memory has grown.
    pub fn merge(&mut self, other: &Extreme, wanted: Ordering) -> u64 {
        other.0.iter().map(|(kind, value)| self.add(*kind, value, wanted)).sum()
    }

    /// Whether a text was compared by its characters with amounts, times or other dates. The result then gets a
    /// warning.
    pub fn is_doubtful(&self) -> bool {
        let other = self.0.iter().find(|(kind, _)| *kind == Kind::Other);
        other
            .and_then(|(_, value)| value.as_str())
            .is_some_and(|text| self.0.len() > 1 || has_year_last(text))
    }

    /// The encoding of the winner. That of null if there are no values.
    pub fn encoded(&self, wanted: Ordering) -> Vec<u8> {
        let winners = self.0.iter().map(|(_, value)| value);
        let winner = winners.reduce(|a, b| if compare(a, b) == wanted { a } else { b });
        let mut out = Vec::new();
        order::encode(winner.unwrap_or(&Value::Null), false, &mut out);
        out
    }
}

/// The memory that a value owns.
pub(super) fn bytes(value: &Value) -> usize {
    let item = |value: &Value| size_of::<Value>() + bytes(value);
    match value {
        Value::String(text) => text.len(),
        Value::Binary(binary) => binary.len(),
        Value::Array(items) => items.iter().map(item).sum(),
        Value::Object(object) => {
            object.iter().map(|(name, value)| size_of::<String>() + name.len() + item(value)).sum()
        }
        _ => 0,
    }
}
