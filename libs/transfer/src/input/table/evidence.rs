//! What the values of a column show about its type, for each of the two characters that can begin decimals.

use std::collections::BTreeSet;

use super::number::{self, Decimal, Formatted, Plain};
use super::types::{Places, is_placeholder, read_bool, shown};

/// The number of decimals of cents.
pub const CENTS: usize = 2;
/// If most of this many values are words, later values cannot change the type.
const TEXT_VALUES_MIN: u64 = 10_000;

/// A value for messages.
#[derive(Debug)]
pub struct Example {
    pub line: u64,
    pub text: String,
}

/// The values of a column.
#[derive(Debug, Default)]
pub struct Evidence {
    pub values: u64,
    pub bools: u64,
    /// Number of values that are not numbers with either character.
    words: u64,
    /// Number of dashes and words for a missing value, such as NULL.
    pub missing: u64,
    pub currencies: BTreeSet<&'static str>,
    /// Numbers of values that end with `CR` and with `DR`.
    pub credits: u64,
    pub debits: u64,
    /// A number whose decimals could be thousands.
    pub ambiguous: Option<Example>,
    /// Whether a number has more digits than a document keeps.
    pub has_long_number: bool,
    /// A bit for each form of [`number::cents()`] that has occurred. Another value of this form only adds to the count.
    forms: u64,
    points: Numbers,
    commas: Numbers,
}

/// The numbers of a column, if decimals begin with a certain character.
#[derive(Debug, Default)]
pub struct Numbers {
    pub count: u64,
    /// The number of decimals of the first number that has any.
    decimals: Option<usize>,
    /// Whether the numbers of decimals differ.
    differs: bool,
    /// Whether a number ends with a zero after the decimal point.
    has_padding: bool,
    pub has_groups: bool,
    has_amount: bool,
    /// A number that can only be read with this character.
    pub proof: Option<Example>,
    /// A number that does not print the same again.
    pub formatted: Option<Example>,
    /// A value that is not a number.
    pub other: Option<Example>,
}

fn keep_first(example: &mut Option<Example>, line: u64, value: &str) {
    if example.is_none() {
        *example = Some(Example { line, text: shown(value) });
    }
}

impl Evidence {
    /// Adds the cell of the row that begins at `line`.
    pub fn add(&mut self, line: u64, cell: &str) {
        let value = cell.trim();
        if value.is_empty() {
            return;
        }
        self.values += 1;
        if let Some(cents) = number::cents(value) {
            let bit = 1 << cents.form;
            if self.forms & bit != 0 {
                match cents.decimal {
                    Decimal::Point => self.points.count += 1,
                    Decimal::Comma => self.commas.count += 1,
                }
                return;
            }
            self.forms |= bit;
        }
        let has_mark = value.bytes().any(|byte| matches!(byte, b'.' | b','));
        let points = number::plain(value, Decimal::Point);
        let commas = match points {
            _ if !has_mark => points,
            Some(_) => None,
            None => number::plain(value, Decimal::Comma),
        };
        // Most numbers are plain, and have no second reading.
        let needs_more = points.or(commas).is_none_or(|plain| plain.could_be_thousands);
        if needs_more && is_placeholder(value) {
            self.missing += 1;
            return;
        }
        let amount = needs_more.then(|| number::amount(value));
        // Most amounts show their character before two last digits, so the other one need not be tried.
        let read = |decimal: Decimal| {
            let amount = amount.as_ref()?;
            match (amount.number.as_bytes(), decimal) {
                ([.., b'.', _, _], Decimal::Comma) | ([.., b',', _, _], Decimal::Point) => None,
                _ => amount.read(decimal),
            }
        };
        let is_point = self.points.add(line, value, points, || read(Decimal::Point));
        let is_comma = self.commas.add(line, value, commas, || read(Decimal::Comma));
        match (is_point, is_comma) {
            (true, true) if has_mark => keep_first(&mut self.ambiguous, line, value),
            (true, true) => {}
            (true, false) => keep_first(&mut self.points.proof, line, value),
            (false, true) => keep_first(&mut self.commas.proof, line, value),
            (false, false) => {
                self.words += 1;
                self.bools += u64::from(read_bool(value, false).is_some());
                let digits = amount.and_then(|it| number::any(&it.number, Decimal::Point));
                self.has_long_number |= digits.is_some_and(|it| !number::is_exact(&it));
                return;
            }
        }
        if let Some(amount) = amount {
            self.currencies.extend(amount.currency);
            let side = number::without_side(value).map(|(_, sign)| sign);
            self.credits += u64::from(side == Some("+"));
            self.debits += u64::from(side == Some("-"));
        }
    }

    /// Whether further values need not be added, unless the column is known to have another type than text.
    pub fn is_surely_text(&self) -> bool {
        let others = self.points.count + self.commas.count + self.bools + self.missing;
        self.values >= TEXT_VALUES_MIN && others * 2 < self.values
    }

    /// Whether some amounts have a decimal point and others a comma, and each has only one reading.
    pub fn mixes_decimals(&self) -> bool {
        let has_amounts =
            |it: &Numbers| it.proof.is_some() && (it.are_amounts() || it.decimals == Some(CENTS));
        self.words == 0
            && self.ambiguous.is_none()
            && has_amounts(&self.points)
            && has_amounts(&self.commas)
    }

    /// Whether the column has no value.
    pub fn is_empty(&self) -> bool {
        self.values == 0
    }

    pub fn numbers(&self, decimal: Decimal) -> &Numbers {
        match decimal {
            Decimal::Point => &self.points,
            Decimal::Comma => &self.commas,
        }
    }
}

impl Numbers {
    /// Returns whether the value is a number.
    fn add(
        &mut self,
        line: u64,
        value: &str,
        plain: Option<Plain>,
        read: impl FnOnce() -> Option<Formatted>,
    ) -> bool {
        let decimals = if let Some(plain) = plain {
            self.has_padding |= plain.has_padding;
            self.has_amount = self.has_amount || (plain.decimals > 0 && value.starts_with('-'));
            plain.decimals
        } else if let Some(formatted) = read() {
            keep_first(&mut self.formatted, line, value);
            self.has_groups |= formatted.is_grouped;
            self.has_amount |= formatted.is_amount;
            formatted.decimals
        } else {
            keep_first(&mut self.other, line, value);
            return false;
        };
        self.count += 1;
        if decimals > 0 {
            self.differs |= *self.decimals.get_or_insert(decimals) != decimals;
        }
        true
    }

    /// Whether the notation of some numbers shows that they are quantities.
    pub fn are_amounts(&self) -> bool {
        self.has_amount || (self.has_groups && self.decimals.is_some())
    }

    /// The number of decimals, if all numbers with decimals have the same.
    pub fn fixed_decimals(&self) -> Option<usize> {
        self.decimals.filter(|_| !self.differs)
    }

    /// The decimals of the column. `None` if numbers would not print the same again: 1.10 among 1.9 is a version.
    pub fn places(&self) -> Option<Places> {
        match self.decimals {
            _ if self.formatted.is_some() => None,
            // Cents can follow in a column of whole numbers.
            None => Some(Places::Fixed(CENTS)),
            Some(places) if !self.differs => Some(Places::Fixed(places)),
            Some(_) => (!self.has_padding).then_some(Places::Shortest),
        }
    }
}
