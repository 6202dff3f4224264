//! A summary of the values of a field. It shows whether their stored order is that of their meaning. This holds for
//! numbers, for words, for ids of one length and for times with one offset, but not for `"9"` and `"10"`.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::TextKind;
use crate::query::order::tag;

// The kinds of values. Null, booleans, arrays and objects have the same place in both orders.
const NUMBER: u8 = 1;
const LOW_TEXT: u8 = 1 << 1;
/// Decimal text, or a hexadecimal id.
const AMOUNT_TEXT: u8 = 1 << 2;
const TIME_TEXT: u8 = 1 << 3;
const OTHER_NUMERIC_TEXT: u8 = 1 << 4;
const HIGH_TEXT_OR_BINARY: u8 = 1 << 5;
const TIMESTAMP: u8 = 1 << 6;
/// Decimal text with a point. It also counts as [`AMOUNT_TEXT`].
const FRACTION: u8 = 1 << 7;

/// The kinds that the two orders arrange differently: the first one, and each of the others.
const CONFLICTS: [(u8, u8); 4] = [
    (NUMBER, LOW_TEXT | AMOUNT_TEXT),
    (AMOUNT_TEXT, TIME_TEXT | OTHER_NUMERIC_TEXT),
    (TIME_TEXT, OTHER_NUMERIC_TEXT),
    (TIMESTAMP, TIME_TEXT | OTHER_NUMERIC_TEXT | HIGH_TEXT_OR_BINARY),
];
/// The length of `2026-03-14T`.
const HOUR_OFFSET: usize = 11;

/// The kinds of the values that were added, and how their amounts and times are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notations {
    kinds: u8,
    amounts: Layout,
    times: Layout,
}

/// Texts with the same layout have the order of their characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Layout {
    #[default]
    Unused,
    One(u64),
    Several,
}

impl Layout {
    fn add(&mut self, other: Layout) {
        if *self == Layout::Unused {
            *self = other;
        } else if other != Layout::Unused && *self != other {
            *self = Layout::Several;
        }
    }

    /// The number of characters before the point. A higher negative amount can have lower digits.
    fn of_amount(text: &str) -> Layout {
        let digits = text.strip_prefix('+').unwrap_or(text);
        let width = digits.find('.').unwrap_or(digits.len()) as u64;
        match digits.contains(['+', '-']) {
            true => Layout::Several,
            false => Layout::One(2 * width + u64::from(digits != text)),
        }
    }

    /// The separators and the offset. A sign sorts before further digits, but a `Z` only keeps the order among
    /// texts of one length.
    fn of_time(text: &str) -> Layout {
        let clock = text.get(HOUR_OFFSET..).unwrap_or_default();
        let offset = clock.trim_start_matches(|it| matches!(it, '0'..='9' | ':' | '.'));
        let length = if offset.starts_with(char::is_alphabetic) { text.len() as u8 } else { 0 };
        let byte = |index: usize| text.as_bytes().get(index).copied().unwrap_or_default();
        let seed = xxh3_64(&[byte(HOUR_OFFSET - 1), byte(HOUR_OFFSET + 2), length]);
        Layout::One(xxh3_64_with_seed(offset.as_bytes(), seed))
    }
}

impl Notations {
    /// The summary of values that are unknown.
    pub const UNKNOWN: Notations =
        Notations { kinds: u8::MAX, amounts: Layout::Several, times: Layout::Several };

    /// Adds a value in its ascending stored encoding. Further bytes can follow it. Returns a length if all values that
    /// begin with so many of its bytes would add the same, so that a reader can skip them.
    pub fn add_encoded(&mut self, encoded: &[u8]) -> Option<usize> {
        self.kinds |= match encoded {
            [tag::STRING, b'+'..b':', ..] => {
                let end = memchr::memchr(tag::END, encoded).unwrap_or(encoded.len());
                self.add_text(&String::from_utf8_lossy(&encoded[1..end]));
                return None;
            }
            [tag::STRING, ..b'+', ..] => LOW_TEXT,
            [tag::STRING | tag::BINARY, ..] => HIGH_TEXT_OR_BINARY,
            [tag::NUMBER, ..] => NUMBER,
            [tag::TIMESTAMP, ..] => TIMESTAMP,
            _ => 0,
        };
        Some(if encoded.first()? == &tag::STRING { 2 } else { 1 })
    }

    fn add_text(&mut self, text: &str) {
        self.kinds |= match TextKind::of(text) {
            TextKind::Low => LOW_TEXT,
            TextKind::Amount(_) | TextKind::HexId => {
                self.amounts.add(Layout::of_amount(text));
                if text.contains('.') { AMOUNT_TEXT | FRACTION } else { AMOUNT_TEXT }
            }
            TextKind::Instant(_) | TextKind::LocalTime(_) => {
                self.times.add(Layout::of_time(text));
                TIME_TEXT
            }
            TextKind::OtherNumeric => OTHER_NUMERIC_TEXT,
            TextKind::High => HIGH_TEXT_OR_BINARY,
        };
    }

    /// Adds the values of another summary.
    pub fn merge(&mut self, other: Notations) {
        self.kinds |= other.kinds;
        self.amounts.add(other.amounts);
        self.times.add(other.times);
    }

    /// The summary with one more text.
    pub fn with_text(mut self, text: &str) -> Notations {
        self.add_text(text);
        self
    }

    /// Whether the stored order of the values is that of their meaning.
    pub fn keeps_order(&self) -> bool {
        let has = |kinds: u8| self.kinds & kinds != 0;
        self.amounts != Layout::Several
            && self.times != Layout::Several
            && !CONFLICTS.iter().any(|(kind, others)| has(*kind) && has(*others))
    }

    /// Whether all decimal texts have one length and no fraction. Comparing their characters then compares their values.
    pub fn has_integers_of_one_length(&self) -> bool {
        self.amounts != Layout::Several && self.kinds & FRACTION == 0
    }

    /// Whether, in addition, no other value is an amount or a time.
    pub fn has_only_ordered_integers(&self) -> bool {
        self.has_integers_of_one_length()
            && self.keeps_order()
            && self.kinds & (NUMBER | TIMESTAMP) == 0
    }

    /// Whether all values are times as text, apart from those without a kind, such as null.
    pub fn has_only_time_texts(&self) -> bool {
        self.kinds == TIME_TEXT
    }
}
