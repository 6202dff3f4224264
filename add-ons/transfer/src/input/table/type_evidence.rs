//! What the values of a column show about its type, for each of the two characters that can begin decimals.

use std::collections::BTreeSet;

use super::number::{self, DecimalSeparator, FormattedNumber, PlainNumber};
use super::types::{DecimalPlaces, is_missing_value_marker, parse_bool, truncate_for_message};

/// The number of decimals of cents.
pub const CENT_DIGITS: usize = 2;
/// If most of this many values are words, later values cannot change the type.
const TEXT_VALUES_MIN: u64 = 10_000;

/// A value for messages.
#[derive(Debug)]
pub struct ExampleValue {
    pub line: u64,
    pub text: String,
}

/// The values of a column.
#[derive(Debug, Default)]
pub struct ColumnEvidence {
    pub value_count: u64,
    pub bool_count: u64,
    /// Number of values that are not numbers with either character.
    word_count: u64,
    /// Number of dashes and words for a missing value, such as NULL.
    pub placeholder_count: u64,
    pub currencies: BTreeSet<&'static str>,
    /// Numbers of amounts with a currency, and of those other than zero without one.
    pub with_currency_count: u64,
    pub without_currency_count: u64,
    /// Whether the first amount with a currency follows one without.
    pub has_late_currency: bool,
    /// Whether another column names the currency of each amount. This is only examined if there are several.
    pub has_currency_column: bool,
    /// Whether a value such as `12,05` or `2375,50` has cents that hardly are the second number of a list.
    pub has_evident_cents: bool,
    /// Whether a number other than zero has neither a point nor a comma.
    pub has_whole_number: bool,
    /// Numbers of values that end with `CR` and with `DR`.
    pub credit_count: u64,
    pub debit_count: u64,
    /// A number whose decimals could be thousands.
    pub ambiguous_example: Option<ExampleValue>,
    /// Whether a number has more digits than a document keeps.
    pub has_long_number: bool,
    /// A bit for each form of [`number::parse_cents()`] that has occurred. Another value of this form only adds to the count.
    seen_cent_forms: u64,
    point_stats: NumberStats,
    comma_stats: NumberStats,
}

/// The numbers of a column, if decimals begin with a certain character.
#[derive(Debug, Default)]
pub struct NumberStats {
    pub count: u64,
    /// The number of decimals of the first number that has any.
    first_decimal_places: Option<usize>,
    /// Whether the numbers of decimals differ.
    has_varying_decimals: bool,
    /// Whether a number ends with a zero after the decimal point.
    pub has_trailing_zero: bool,
    pub has_digit_groups: bool,
    has_amount: bool,
    /// A number that can only be read with this character.
    pub unambiguous_example: Option<ExampleValue>,
    /// A number that does not print the same again.
    pub formatted_example: Option<ExampleValue>,
    /// A value that is not a number.
    pub non_number_example: Option<ExampleValue>,
}

fn keep_first(example: &mut Option<ExampleValue>, line: u64, value: &str) {
    if example.is_none() {
        *example = Some(ExampleValue { line, text: truncate_for_message(value) });
    }
}

impl ColumnEvidence {
    /// Adds the cell of the row that begins at `line`.
    pub fn add(&mut self, line: u64, cell: &str) {
        let value = cell.trim();
        if value.is_empty() {
            return;
        }
        self.value_count += 1;
        if let Some(cents) = number::parse_cents(value) {
            self.has_evident_cents |=
                matches!(value.as_bytes(), [.., b'0', _]) || cents.value >= 1000.0;
            let bit = 1 << cents.notation_id;
            if self.seen_cent_forms & bit != 0 {
                self.with_currency_count += u64::from(cents.has_currency);
                self.without_currency_count += u64::from(!cents.has_currency && cents.value != 0.0);
                match cents.decimal_mark {
                    DecimalSeparator::Point => self.point_stats.count += 1,
                    DecimalSeparator::Comma => self.comma_stats.count += 1,
                }
                return;
            }
            self.seen_cent_forms |= bit;
        }
        let has_mark = value.bytes().any(|byte| matches!(byte, b'.' | b','));
        let plain_with_point = number::parse_plain(value, DecimalSeparator::Point);
        let plain_with_comma = match plain_with_point {
            _ if !has_mark => plain_with_point,
            Some(_) => None,
            None => number::parse_plain(value, DecimalSeparator::Comma),
        };
        // Most numbers are plain, and have no second reading.
        let needs_formatted_parse =
            plain_with_point.or(plain_with_comma).is_none_or(|plain| plain.could_be_thousands);
        if needs_formatted_parse && is_missing_value_marker(value) {
            self.placeholder_count += 1;
            return;
        }
        let amount = needs_formatted_parse.then(|| number::strip_accounting_notation(value));
        // Most amounts show their character before two last digits, so the other one need not be tried.
        let parse_formatted = |decimal: DecimalSeparator| {
            let amount = amount.as_ref()?;
            match (amount.number.as_bytes(), decimal) {
                ([.., b'.', _, _], DecimalSeparator::Comma)
                | ([.., b',', _, _], DecimalSeparator::Point) => None,
                _ => amount.parse(decimal),
            }
        };
        let is_number_with_point = self
            .point_stats
            .add(line, value, plain_with_point, || parse_formatted(DecimalSeparator::Point));
        let is_number_with_comma = self
            .comma_stats
            .add(line, value, plain_with_comma, || parse_formatted(DecimalSeparator::Comma));
        match (is_number_with_point, is_number_with_comma) {
            (true, true) if has_mark => keep_first(&mut self.ambiguous_example, line, value),
            (true, true) => {}
            (true, false) => keep_first(&mut self.point_stats.unambiguous_example, line, value),
            (false, true) => keep_first(&mut self.comma_stats.unambiguous_example, line, value),
            (false, false) => {
                self.word_count += 1;
                self.bool_count += u64::from(parse_bool(value, false).is_some());
                let digits = amount
                    .and_then(|it| number::parse_any_notation(&it.number, DecimalSeparator::Point));
                self.has_long_number |=
                    digits.is_some_and(|it| !number::is_exactly_representable(&it));
                return;
            }
        }
        let is_zero = !value.contains(|it| matches!(it, '1'..='9'));
        let currency = amount.as_ref().and_then(|it| it.currency);
        self.has_whole_number |= !has_mark && !is_zero;
        self.without_currency_count += u64::from(currency.is_none() && !is_zero);
        self.with_currency_count += u64::from(currency.is_some());
        self.has_late_currency |=
            currency.is_some() && self.with_currency_count == 1 && self.without_currency_count > 0;
        if let Some(amount) = amount {
            self.currencies.extend(amount.currency);
            let side = number::strip_debit_credit_mark(value).map(|(_, sign)| sign);
            self.credit_count += u64::from(side == Some("+"));
            self.debit_count += u64::from(side == Some("-"));
        }
    }

    /// Whether further values need not be added, unless the column is known to have another type than text.
    pub fn is_surely_text(&self) -> bool {
        let others = self.point_stats.count
            + self.comma_stats.count
            + self.bool_count
            + self.placeholder_count;
        self.value_count >= TEXT_VALUES_MIN && others * 2 < self.value_count
    }

    /// Whether some amounts have a decimal point and others a comma, and each has only one reading.
    pub fn mixes_decimal_marks(&self) -> bool {
        let has_amounts = |it: &NumberStats| {
            it.unambiguous_example.is_some()
                && (it.has_amount_notation() || it.first_decimal_places == Some(CENT_DIGITS))
        };
        self.word_count == 0
            && self.ambiguous_example.is_none()
            && has_amounts(&self.point_stats)
            && has_amounts(&self.comma_stats)
    }

    /// Whether each value is a number with one of the two characters, or is missing.
    pub fn is_numeric(&self) -> bool {
        self.word_count == 0
    }

    /// Whether the column has no value.
    pub fn is_empty(&self) -> bool {
        self.value_count == 0
    }

    pub fn number_stats(&self, decimal: DecimalSeparator) -> &NumberStats {
        match decimal {
            DecimalSeparator::Point => &self.point_stats,
            DecimalSeparator::Comma => &self.comma_stats,
        }
    }
}

impl NumberStats {
    /// Returns whether the value is a number.
    fn add(
        &mut self,
        line: u64,
        value: &str,
        plain: Option<PlainNumber>,
        parse_formatted: impl FnOnce() -> Option<FormattedNumber>,
    ) -> bool {
        let decimals = if let Some(plain) = plain {
            self.has_trailing_zero |= plain.has_trailing_zero;
            self.has_amount = self.has_amount || (plain.decimals > 0 && value.starts_with('-'));
            plain.decimals
        } else if let Some(formatted) = parse_formatted() {
            keep_first(&mut self.formatted_example, line, value);
            self.has_digit_groups |= formatted.has_thousands_marks;
            self.has_amount |= formatted.has_amount_notation;
            formatted.decimal_places
        } else {
            keep_first(&mut self.non_number_example, line, value);
            return false;
        };
        self.count += 1;
        if decimals > 0 {
            self.has_varying_decimals |=
                *self.first_decimal_places.get_or_insert(decimals) != decimals;
        }
        true
    }

    /// Whether the notation of some numbers shows that they are quantities.
    pub fn has_amount_notation(&self) -> bool {
        self.has_amount || (self.has_digit_groups && self.first_decimal_places.is_some())
    }

    pub fn has_decimals(&self) -> bool {
        self.first_decimal_places.is_some()
    }

    /// The number of decimals, if all numbers with decimals have the same.
    pub fn fixed_decimals(&self) -> Option<usize> {
        self.first_decimal_places.filter(|_| !self.has_varying_decimals)
    }

    /// The decimals of the column. `None` if numbers would not print the same again: 1.10 among 1.9 is a version.
    pub fn decimal_places(&self) -> Option<DecimalPlaces> {
        match self.first_decimal_places {
            _ if self.formatted_example.is_some() => None,
            // Cents can follow in a column of whole numbers.
            None => Some(DecimalPlaces::Fixed(CENT_DIGITS)),
            Some(places) if !self.has_varying_decimals => Some(DecimalPlaces::Fixed(places)),
            Some(_) => (!self.has_trailing_zero).then_some(DecimalPlaces::Shortest),
        }
    }
}
