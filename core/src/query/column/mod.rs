//! Columns: the values of one field in a run of leaves, in a form that filters, groups and sorts read without the
//! documents.
//!
//! ```text
//!   records ── ColumnBuilder ──▶ bytes ── parse ──▶ Column ─┐
//!                                                           ├─ Stripe ──▶ Filter::narrow          the rows that match
//!                              the columns of other fields ─┘             GroupWriter::add_rows   their groups
//!                                                                         Sort::prune_rows        the first of them
//! ```
//!
//! Each leaf is a row, and each row has a code. Codes have the order of their values. A code represents a number on
//! a scale (`numbers.rs`), or an entry in a sorted dictionary. A value that fits neither has the code `UNSTORED_CODE`. Its
//! record must be read, so a column never changes a result. The values in the objects of arrays have a nested
//! column (`elements.rs`).
//!
//! Columns decide nothing themselves. They call the code for records once for each distinct value, or for the few
//! values of a binary search. `docs/internals/format/columns.md` describes the bytes.

mod builder;
mod elements;
pub(super) mod numbers;
pub(super) mod numeric_text;
mod packed_codes;
mod row_reader;
mod stripe;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::ops::Range;

use bytes::Bytes;

use self::elements::ElementColumn;
use self::numbers::NumberScale;
use self::packed_codes::PackedCodes;
use super::order::{self, tag};
use super::{Notations, PathValues, ValueOrder};
use crate::disk::fields::BinaryField;
use crate::document::Value;
use crate::error::{Code, Error, Result};

pub use builder::ColumnBuilder;
pub use elements::RowValues;
pub use numbers::NumberRange;
pub use row_reader::RowReader;
pub use stripe::{RowSelection, Stripe};

/// The position of a leaf in a column, or of a value among its elements.
pub type RowIndex = u32;

/// The maximum number of rows in a column.
pub const COLUMN_ROWS_MAX: u64 = 1 << u16::BITS;
/// The code of a value that the column does not store. Readers must use the record.
pub(super) const UNSTORED_CODE: u64 = 0;
/// The code of null and of a missing field.
pub(super) const NULL_CODE: u64 = 1;
/// The code of the lowest stored value other than null.
pub(super) const FIRST_VALUE_CODE: u64 = 2;
/// Follows the encoding of a float without a fraction, which is that of the integer.
const WHOLE_FLOAT_MARKER: u8 = 0;
/// The encoding of a text writes its bytes 0 and 1 with the bytes 1 and 2.
const ESCAPE_BYTE_MAX: u8 = 2;

/// The values of one field in consecutive leaves.
#[derive(Clone, Debug)]
pub struct Column {
    row_count: usize,
    /// The highest code.
    max_code: u64,
    /// Whether a row has the code [`UNSTORED_CODE`].
    has_unstored: bool,
    /// The first and the last row of each run of leaves without a document, such as block headers and erased records.
    gap_ranges: Bytes,
    encoding: ValueEncoding,
    codes: PackedCodes,
    element_column: Option<Box<ElementColumn>>,
}

/// How the codes from [`FIRST_VALUE_CODE`] on represent values.
#[derive(Clone, Debug)]
enum ValueEncoding {
    Numbers(NumberRange),
    /// The encodings of the distinct values in ascending order, and where each begins. A last number marks the end.
    Dictionary {
        starts: Bytes,
        entries: Bytes,
    },
}

impl Column {
    /// Reads what a [`ColumnBuilder`] has written, without a copy. Returns `None` if the parts do not fit together. Bytes
    /// from a file must also pass [`Column::is_valid`].
    pub fn parse(bytes: &Bytes) -> Option<Column> {
        let mut rest = bytes.clone();
        let mut column = Column::take_from_front(&mut rest, COLUMN_ROWS_MAX)?;
        if !rest.is_empty() {
            column.element_column = Some(Box::new(ElementColumn::parse(rest, column.row_count)?));
        }
        Some(column)
    }

    /// Takes a column without its elements from the front of `bytes`.
    fn take_from_front(bytes: &mut Bytes, rows_max: u64) -> Option<Column> {
        let mut rest = &bytes[..];
        let (row_count, max_code, has_unstored, gap_count, number_range): (
            u32,
            u64,
            bool,
            u32,
            Option<NumberRange>,
        ) = BinaryField::decode_from(&mut rest)?;
        if u64::from(row_count) > rows_max || max_code < NULL_CODE {
            return None;
        }
        let mut take = |length: u64| {
            let (taken, remaining) = rest.split_at_checked(length.try_into().ok()?)?;
            rest = remaining;
            Some(bytes.slice_ref(taken))
        };
        let gap_ranges = take(u64::from(gap_count) * 4)?;
        let encoding = match number_range {
            Some(number_range) => (number_range.max_code() == max_code)
                .then_some(ValueEncoding::Numbers(number_range))?,
            None => {
                let starts = take(max_code.checked_mul(4)?)?;
                let entries = take(u32::from_le_bytes(*starts.last_chunk()?).into())?;
                ValueEncoding::Dictionary { starts, entries }
            }
        };
        let row_count = row_count as usize;
        *bytes = bytes.slice_ref(rest);
        let codes = PackedCodes::take_from_front(bytes, row_count, max_code)?;
        Some(Column {
            row_count,
            max_code,
            has_unstored,
            gap_ranges,
            encoding,
            codes,
            element_column: None,
        })
    }

    /// Whether the column has the properties on which its readers rely: no code is too high, and everything is in
    /// order.
    pub fn is_valid(&self) -> bool {
        let mut next = 0;
        let are_gaps_valid = self.ranges_without_document().all(|gap| {
            let is_valid = next <= gap.start && gap.start < gap.end && gap.end <= self.row_count;
            next = gap.end;
            is_valid
        });
        let count_at_least = |code| self.codes.count_at_least(self.row_count, code);
        are_gaps_valid
            && count_at_least(self.max_code + 1) == 0
            && (self.has_unstored || count_at_least(NULL_CODE) == self.row_count)
            && self.is_dictionary_valid()
            && self.element_column.as_ref().is_none_or(|elements| elements.is_valid(self.row_count))
    }

    fn is_dictionary_valid(&self) -> bool {
        let ValueEncoding::Dictionary { starts, .. } = &self.encoding else { return true };
        let starts = starts.as_chunks().0.iter().map(|start| u32::from_le_bytes(*start));
        starts.is_sorted_by(|a, b| a < b)
            && (FIRST_VALUE_CODE..=self.max_code)
                .map(|code| self.dictionary_entry(code))
                .is_sorted_by(|a, b| a < b)
    }

    /// The number of rows.
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// The runs of rows without a document, in order.
    pub fn ranges_without_document(&self) -> impl Iterator<Item = Range<usize>> + '_ {
        self.gap_ranges.as_chunks().0.iter().map(|&[a, b, c, d]| {
            usize::from(u16::from_le_bytes([a, b]))..usize::from(u16::from_le_bytes([c, d])) + 1
        })
    }

    /// Whether a record has a value.
    pub fn has_values(&self) -> bool {
        self.max_code >= FIRST_VALUE_CODE || self.has_unstored
    }

    /// Whether a record has no value.
    pub fn has_nulls(&self) -> bool {
        let count_at_least = |code| self.codes.count_at_least(self.row_count, code);
        let stored_count =
            if self.has_unstored { count_at_least(NULL_CODE) } else { self.row_count };
        let nulls = stored_count - count_at_least(FIRST_VALUE_CODE);
        nulls > self.ranges_without_document().map(|gap| gap.len()).sum()
    }

    /// The range of the values, if the codes of all rows stand for null or for numbers on a scale.
    pub fn range_if_only_numbers(&self) -> Option<&NumberRange> {
        self.number_range().filter(|_| !self.has_unstored)
    }

    /// Whether the row has exactly these values, apart from those that the column does not store.
    pub fn is_consistent_with(&self, row: RowIndex, row_values: &RowValues<'_>) -> bool {
        let row_matches = match &row_values.path_values {
            PathValues::One(value) => self.row_has_value(row, value),
            PathValues::Many(_) => self.code(row) == UNSTORED_CODE,
        };
        row_matches
            && self
                .element_column
                .as_ref()
                .is_none_or(|it| it.is_consistent_with(self.element_ranges()(row), row, row_values))
    }

    fn row_has_value(&self, row: RowIndex, value: &Value) -> bool {
        let code = self.code(row);
        code == UNSTORED_CODE
            || self.equals_text_fast(code, value)
            || self.value(code).is_ok_and(|stored| is_identical(&stored, value))
    }

    /// Whether `code` represents this text. It does not allocate, but can also return false for the right text.
    fn equals_text_fast(&self, code: u64, value: &Value) -> bool {
        let Some(text) = value.as_str().filter(|_| code >= FIRST_VALUE_CODE) else { return false };
        match (&self.encoding, self.dictionary_entry(code)) {
            (ValueEncoding::Numbers(numbers), _) => {
                numbers.scale.to_number(value) == Some(numbers.decode_number(code))
            }
            // The encoding escapes the bytes 0 and 1.
            (ValueEncoding::Dictionary { .. }, [tag::STRING, stored @ .., tag::END]) => {
                stored == text.as_bytes() && stored.iter().all(|byte| *byte > 1)
            }
            (ValueEncoding::Dictionary { .. }, _) => false,
        }
    }

    /// Calls `visit` with each row that has an integer, and with this integer. Fails if a row has another value
    /// than these and null.
    pub fn for_each_integer(&self, mut visit: impl FnMut(RowIndex, i64)) -> Result<()> {
        if self.max_code == NULL_CODE && !self.has_unstored {
            return Ok(());
        }
        let integers = self.range_if_only_numbers().filter(|it| it.scale == NumberScale::Integers);
        for row in (0..self.row_count).map(|row| row as RowIndex) {
            match (self.code(row), integers) {
                (NULL_CODE, _) => {}
                (code, Some(integers)) => visit(row, integers.decode_number(code)),
                (code, None) => {
                    visit(row, self.value(code)?.as_i64().ok_or_else(invalid_value_error)?)
                }
            }
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn code(&self, row: RowIndex) -> u64 {
        self.codes.get(row)
    }

    /// The codes of some rows.
    #[inline(always)]
    pub(super) fn codes<'a>(
        &'a self,
        rows: &'a [RowIndex],
    ) -> impl ExactSizeIterator<Item = u64> + Clone + 'a {
        self.codes.codes_for_rows(rows)
    }

    pub(super) fn max_code(&self) -> u64 {
        self.max_code
    }

    /// Whether the column does not store the values of some rows.
    pub fn has_unstored_values(&self) -> bool {
        self.has_unstored
    }

    pub(super) fn number_range(&self) -> Option<&NumberRange> {
        if let ValueEncoding::Numbers(numbers) = &self.encoding { Some(numbers) } else { None }
    }

    /// The value of a code other than [`UNSTORED_CODE`].
    pub(super) fn value(&self, code: u64) -> Result<Value> {
        match &self.encoding {
            _ if code == NULL_CODE => Ok(Value::Null),
            _ if code == UNSTORED_CODE => Err(invalid_value_error()),
            ValueEncoding::Numbers(numbers) => Ok(numbers.decode_value(code)),
            ValueEncoding::Dictionary { .. } => {
                decode_entry(self.dictionary_entry(code)).ok_or_else(invalid_value_error)
            }
        }
    }

    /// Appends the ascending encoding of the value of a code.
    #[inline]
    pub(super) fn encode_value(&self, code: u64, out: &mut Vec<u8>) -> Result<()> {
        match self.dictionary_entry(code) {
            entry @ [tag::STRING, ..] => out.extend_from_slice(entry),
            // The encoding of a number has 9 or 11 bytes, so this entry has no `WHOLE_FLOAT_MARKER`.
            entry @ [tag::NUMBER, ..] if matches!(entry.len(), 9 | 11) => {
                out.extend_from_slice(entry)
            }
            _ => order::encode(&self.value(code)?, false, out),
        }
        Ok(())
    }

    /// The text of a code, if the dictionary has it without escapes.
    #[inline]
    pub(super) fn text(&self, code: u64) -> Option<&str> {
        let [tag::STRING, text @ .., tag::END] = self.dictionary_entry(code) else { return None };
        memchr::memchr2(0, 1, text).map_or_else(|| str::from_utf8(text).ok(), |_| None)
    }

    /// Whether the value of each code contains `needle`, by one search through the dictionary. `accepts` decides
    /// for values other than texts in which the bytes occur. Returns `None` if there is no dictionary, or if
    /// `needle` needs escapes.
    pub(super) fn codes_containing(
        &self,
        needle: &str,
        accepts: impl Fn(u64) -> Result<bool>,
    ) -> Result<Option<Vec<bool>>> {
        let ValueEncoding::Dictionary { starts, entries } = &self.encoding else { return Ok(None) };
        if needle.is_empty() || needle.bytes().any(|byte| byte <= ESCAPE_BYTE_MAX) {
            return Ok(None);
        }
        let starts = starts.as_chunks().0;
        let start = |entry_index: usize| u32::from_le_bytes(starts[entry_index]) as usize;
        let finder = memchr::memmem::Finder::new(needle);
        let mut contains = vec![false; self.max_code as usize + 1];
        let mut entry_index = 0;
        while let Some(distance) = finder.find(&entries[start(entry_index)..]) {
            let match_offset = start(entry_index) + distance;
            while start(entry_index + 1) <= match_offset {
                entry_index += 1;
            }
            // A match that begins in a text cannot leave it, because `needle` lacks the byte that ends it.
            let is_in_text =
                match_offset > start(entry_index) && entries[start(entry_index)] == tag::STRING;
            contains[FIRST_VALUE_CODE as usize + entry_index] =
                is_in_text || accepts(FIRST_VALUE_CODE + entry_index as u64)?;
            entry_index += 1;
        }
        Ok(Some(contains))
    }

    /// The codes of the texts that begin with `prefix`. Returns `None` unless all values are texts in a dictionary.
    pub(super) fn codes_with_prefix(&self, prefix: &str) -> Result<Option<Range<u64>>> {
        if self.number_range().is_some() || !self.has_only_type(|value| value.as_str().is_some())? {
            return Ok(None);
        }
        let prefix = order::encode_prefix(prefix);
        let start = first_matching_code(FIRST_VALUE_CODE..self.max_code + 1, |code| {
            self.dictionary_entry(code) >= &prefix[..]
        });
        let end = first_matching_code(start..self.max_code + 1, |code| {
            !self.dictionary_entry(code).starts_with(&prefix)
        });
        Ok(Some(start..end))
    }

    /// The first of `codes` whose value `predicate` accepts, or their end. It must accept those of all higher
    /// codes, too.
    pub(super) fn first_matching_value(
        &self,
        codes: Range<u64>,
        predicate: impl Fn(&Value) -> bool,
    ) -> Result<u64> {
        try_first_matching_code(codes, |code| Ok(predicate(&self.value(code)?)))
    }

    /// Whether all values other than null have a type that `accepts_type` accepts. It must accept neighbours in the
    /// order of types.
    pub(super) fn has_only_type(&self, accepts_type: impl Fn(&Value) -> bool) -> Result<bool> {
        let accepts_code = |code| self.value(code).map(|value| accepts_type(&value));
        Ok(self.max_code < FIRST_VALUE_CODE
            || accepts_code(FIRST_VALUE_CODE)? && accepts_code(self.max_code)?)
    }

    /// Whether the codes have this order.
    pub(super) fn has_order(&self, order: &ValueOrder) -> bool {
        if let Some(numbers) = self.number_range() {
            return numbers.has_order(order);
        }
        let end_code = self.max_code + 1;
        let mut notations = Notations::default();
        let mut code = FIRST_VALUE_CODE;
        while code < end_code && matches!(order, ValueOrder::Meaning(_)) {
            let entry = self.dictionary_entry(code);
            code = match notations.add_encoded(entry) {
                Some(length) => first_matching_code(code..end_code, |other| {
                    !self.dictionary_entry(other).starts_with(&entry[..length])
                }),
                None => code + 1,
            };
            if !notations.keeps_order() || entry.first() == Some(&tag::ARRAY) {
                return false;
            }
        }
        !matches!(order, ValueOrder::EventTime(_))
    }

    /// Whether different codes are different groups, and no value is an array.
    pub(super) fn has_distinct_scalar_values(&self) -> bool {
        let is_plain = |code| match self.dictionary_entry(code) {
            entry @ [tag::NUMBER, ..] => matches!(entry.len(), 9 | 11),
            entry => entry < &[tag::ARRAY][..],
        };
        self.number_range().is_some() || (FIRST_VALUE_CODE..=self.max_code).all(is_plain)
    }

    /// The dictionary entry of a code. It is empty if there is none.
    #[inline]
    fn dictionary_entry(&self, code: u64) -> &[u8] {
        let ValueEncoding::Dictionary { starts, entries } = &self.encoding else { return &[] };
        let Some(entry_index) = code.checked_sub(FIRST_VALUE_CODE) else { return &[] };
        let start = |entry_index: u64| {
            u32::from_le_bytes(starts.as_chunks().0[entry_index as usize]) as usize
        };
        &entries[start(entry_index)..start(entry_index + 1)]
    }
}

/// The first of `codes` for which `predicate` is true, or their end. It must be true for all higher ones, too.
pub(super) fn first_matching_code(
    mut codes: Range<u64>,
    mut predicate: impl FnMut(u64) -> bool,
) -> u64 {
    while codes.start < codes.end {
        let middle = codes.start + (codes.end - codes.start) / 2;
        if predicate(middle) { codes.end = middle } else { codes.start = middle + 1 }
    }
    codes.start
}

/// Like [`first_matching_code`], for a function that can fail.
pub(super) fn try_first_matching_code(
    codes: Range<u64>,
    predicate: impl Fn(u64) -> Result<bool>,
) -> Result<u64> {
    let mut failure = None;
    let found = first_matching_code(codes, |code| {
        predicate(code).unwrap_or_else(|error| failure.replace(error).is_none())
    });
    failure.map_or(Ok(found), Err)
}

/// The value of a dictionary entry.
fn decode_entry(mut entry: &[u8]) -> Option<Value> {
    match (order::decode(&mut entry, false)?, entry) {
        (value, []) => Some(value),
        (Value::Int(integer), [WHOLE_FLOAT_MARKER]) => Some(Value::Float(integer as f64)),
        _ => None,
    }
}

/// Whether two values are equal, also in their types and in the sign of zero.
fn is_identical(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        _ => a == b,
    }
}

fn invalid_value_error() -> Error {
    Error::new(Code::Corrupt, "a column contains an invalid value; `blockdb repair` removes it")
}
