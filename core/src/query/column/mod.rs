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
//! a scale (`numbers.rs`), or an entry in a sorted dictionary. A value that fits neither has the code `OTHER`. Its
//! record must be read, so a column never changes a result. The values in the objects of arrays have a nested
//! column (`elements.rs`).
//!
//! Columns decide nothing themselves. They call the code for records once for each distinct value, or for the few
//! values of a binary search. `docs/internals/format/columns.md` describes the bytes.

mod builder;
mod codes;
mod elements;
pub(super) mod numbers;
mod row_reader;
mod stripe;
#[cfg(test)]
#[cfg(not(explored))]
mod tests;
pub(super) mod texts;

use std::ops::Range;

use bytes::Bytes;

use self::codes::Codes;
use self::elements::Elements;
use super::Reached;
use super::decimal::TEXTS;
use super::order::{self, tag};
use crate::disk::fields::Field;
use crate::document::Value;
use crate::error::{Code, Error, Result};

pub use builder::Builder;
pub use elements::RowValues;
pub use numbers::Numbers;
pub use row_reader::RowReader;
pub use stripe::{Selection, Stripe};

/// The position of a leaf in a column, or of a value among its elements.
pub type Row = u32;

/// The maximum number of rows in a column.
pub const ROWS_MAX: u64 = 1 << u16::BITS;
/// The code of a value that the column does not store. Readers must use the record.
pub(super) const OTHER: u64 = 0;
/// The code of null and of a missing field.
pub(super) const NULL: u64 = 1;
/// The code of the lowest stored value other than null.
pub(super) const FIRST: u64 = 2;
/// Follows the encoding of a float without a fraction, which is that of the integer.
const FLOAT_MARK: u8 = 0;
/// The encoding of a text writes its bytes 0 and 1 with the bytes 1 and 2.
const ESCAPE_BYTE_MAX: u8 = 2;

/// The values of one field in consecutive leaves.
#[derive(Clone, Debug)]
pub struct Column {
    rows: usize,
    /// The highest code.
    highest: u64,
    /// Whether a row has the code [`OTHER`].
    has_others: bool,
    /// The first and the last row of each run of leaves without a document, such as block headers and erased records.
    gaps: Bytes,
    values: Values,
    codes: Codes,
    elements: Option<Box<Elements>>,
}

/// How the codes from [`FIRST`] on represent values.
#[derive(Clone, Debug)]
enum Values {
    Numbers(Numbers),
    /// The encodings of the distinct values in ascending order, and where each begins. A last number marks the end.
    Listed {
        starts: Bytes,
        entries: Bytes,
    },
}

impl Column {
    /// Reads what a [`Builder`] has written, without a copy. Returns `None` if the parts do not fit together. Bytes
    /// from a file must also pass [`Column::is_sound`].
    pub fn parse(bytes: &Bytes) -> Option<Column> {
        let mut rest = bytes.clone();
        let mut column = Column::take(&mut rest, ROWS_MAX)?;
        if !rest.is_empty() {
            column.elements = Some(Box::new(Elements::parse(rest, column.rows)?));
        }
        Some(column)
    }

    /// Takes a column without its elements from the front of `bytes`.
    fn take(bytes: &mut Bytes, rows_max: u64) -> Option<Column> {
        let mut rest = &bytes[..];
        let (rows, highest, has_others, gaps, numbers): (u32, u64, bool, u32, Option<Numbers>) =
            Field::take(&mut rest)?;
        if u64::from(rows) > rows_max || highest < NULL {
            return None;
        }
        let mut take = |length: u64| {
            let (taken, left) = rest.split_at_checked(length.try_into().ok()?)?;
            rest = left;
            Some(bytes.slice_ref(taken))
        };
        let gaps = take(u64::from(gaps) * 4)?;
        let values = match numbers {
            Some(numbers) => (numbers.highest() == highest).then_some(Values::Numbers(numbers))?,
            None => {
                let starts = take(highest.checked_mul(4)?)?;
                let entries = take(u32::from_le_bytes(*starts.last_chunk()?).into())?;
                Values::Listed { starts, entries }
            }
        };
        let rows = rows as usize;
        *bytes = bytes.slice_ref(rest);
        let codes = Codes::take(bytes, rows, highest)?;
        Some(Column { rows, highest, has_others, gaps, values, codes, elements: None })
    }

    /// Whether the column has the properties on which its readers rely: no code is too high, and everything is in
    /// order.
    pub fn is_sound(&self) -> bool {
        let mut next = 0;
        let are_gaps_sound = self.gaps().all(|gap| {
            let is_sound = next <= gap.start && gap.start < gap.end && gap.end <= self.rows;
            next = gap.end;
            is_sound
        });
        let lowest = if self.has_others { OTHER } else { NULL };
        let farthest =
            self.codes.fold(self.rows, 0, |far, code| code.wrapping_sub(lowest).max(far));
        are_gaps_sound
            && farthest <= self.highest - lowest
            && self.are_entries_sound()
            && self.elements.as_ref().is_none_or(|elements| elements.is_sound(self.rows))
    }

    fn are_entries_sound(&self) -> bool {
        let Values::Listed { starts, .. } = &self.values else { return true };
        let starts = starts.as_chunks().0.iter().map(|start| u32::from_le_bytes(*start));
        starts.is_sorted_by(|a, b| a < b)
            && (FIRST..=self.highest).map(|code| self.entry(code)).is_sorted_by(|a, b| a < b)
    }

    /// The number of rows.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The runs of rows without a document, in order.
    pub fn gaps(&self) -> impl Iterator<Item = Range<usize>> + '_ {
        self.gaps.as_chunks().0.iter().map(|&[a, b, c, d]| {
            usize::from(u16::from_le_bytes([a, b]))..usize::from(u16::from_le_bytes([c, d])) + 1
        })
    }

    /// Whether a record has a value.
    pub fn has_values(&self) -> bool {
        self.highest >= FIRST || self.has_others
    }

    /// Whether a record has no value.
    pub fn has_nulls(&self) -> bool {
        let nulls = self.codes.fold(self.rows, 0, |nulls, code| nulls + usize::from(code == NULL));
        nulls > self.gaps().map(|gap| gap.len()).sum()
    }

    /// The range of the values, if the codes of all rows stand for null or for numbers on a scale.
    pub fn only_numbers(&self) -> Option<&Numbers> {
        self.numbers().filter(|_| !self.has_others)
    }

    /// Whether the row has exactly these values, apart from those that the column does not store.
    pub fn has(&self, row: Row, found: &RowValues<'_>) -> bool {
        let is_own = match &found.reached {
            Reached::One(value) => self.has_value(row, value),
            Reached::Many(_) => self.code(row) == OTHER,
        };
        is_own && self.elements.as_ref().is_none_or(|it| it.has(self.spans()(row), row, found))
    }

    fn has_value(&self, row: Row, value: &Value) -> bool {
        let code = self.code(row);
        code == OTHER
            || self.is_plainly(code, value)
            || self.value(code).is_ok_and(|own| is_same(&own, value))
    }

    /// Whether `code` represents this text. It does not allocate, but can also return false for the right text.
    fn is_plainly(&self, code: u64, value: &Value) -> bool {
        let Some(text) = value.as_str().filter(|_| code >= FIRST) else { return false };
        match (&self.values, self.entry(code)) {
            (Values::Numbers(numbers), _) => {
                numbers.scale.number(value) == Some(numbers.number(code))
            }
            // The encoding escapes the bytes 0 and 1.
            (Values::Listed { .. }, [tag::STRING, own @ .., tag::END]) => {
                own == text.as_bytes() && own.iter().all(|byte| *byte > 1)
            }
            (Values::Listed { .. }, _) => false,
        }
    }

    /// Calls `visit` with each row that has an integer, and with this integer. Fails if a row has another value
    /// than these and null.
    pub fn each_integer(&self, mut visit: impl FnMut(Row, i64)) -> Result<()> {
        if self.highest == NULL && !self.has_others {
            return Ok(());
        }
        for row in (0..self.rows).map(|row| row as Row) {
            match self.code(row) {
                NULL => {}
                code => visit(row, self.value(code)?.as_i64().ok_or_else(unreadable)?),
            }
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn code(&self, row: Row) -> u64 {
        self.codes.get(row)
    }

    /// The codes of some rows.
    #[inline(always)]
    pub(super) fn codes<'a>(
        &'a self,
        rows: &'a [Row],
    ) -> impl ExactSizeIterator<Item = u64> + Clone + 'a {
        self.codes.of(rows)
    }

    pub(super) fn highest(&self) -> u64 {
        self.highest
    }

    /// Whether the column does not store the values of some rows.
    pub fn has_others(&self) -> bool {
        self.has_others
    }

    pub(super) fn numbers(&self) -> Option<&Numbers> {
        if let Values::Numbers(numbers) = &self.values { Some(numbers) } else { None }
    }

    /// The value of a code other than [`OTHER`].
    pub(super) fn value(&self, code: u64) -> Result<Value> {
        match &self.values {
            _ if code == NULL => Ok(Value::Null),
            _ if code == OTHER => Err(unreadable()),
            Values::Numbers(numbers) => Ok(numbers.value(code)),
            Values::Listed { .. } => value_of(self.entry(code)).ok_or_else(unreadable),
        }
    }

    /// Appends the ascending encoding of the value of a code.
    #[inline]
    pub(super) fn encode(&self, code: u64, out: &mut Vec<u8>) -> Result<()> {
        match self.entry(code) {
            entry @ [tag::STRING, ..] => out.extend_from_slice(entry),
            // The encoding of a number has 9 or 11 bytes, so this entry has no `FLOAT_MARK`.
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
        let [tag::STRING, text @ .., tag::END] = self.entry(code) else { return None };
        memchr::memchr2(0, 1, text).map_or_else(|| str::from_utf8(text).ok(), |_| None)
    }

    /// Whether the value of each code contains `needle`, by one search through the dictionary. `accepts` decides
    /// for values other than texts in which the bytes occur. Returns `None` if there is no dictionary, or if
    /// `needle` needs escapes.
    pub(super) fn containing(
        &self,
        part: &str,
        accepts: impl Fn(u64) -> Result<bool>,
    ) -> Result<Option<Vec<bool>>> {
        let Values::Listed { starts, entries } = &self.values else { return Ok(None) };
        if part.is_empty() || part.bytes().any(|byte| byte <= ESCAPE_BYTE_MAX) {
            return Ok(None);
        }
        let starts = starts.as_chunks().0;
        let start = |at: usize| u32::from_le_bytes(starts[at]) as usize;
        let finder = memchr::memmem::Finder::new(part);
        let mut contains = vec![false; self.highest as usize + 1];
        let mut at = 0;
        while let Some(distance) = finder.find(&entries[start(at)..]) {
            let found = start(at) + distance;
            while start(at + 1) <= found {
                at += 1;
            }
            // A match that begins in a text cannot leave it, because `part` lacks the byte that ends it.
            let is_in_text = found > start(at) && entries[start(at)] == tag::STRING;
            contains[FIRST as usize + at] = is_in_text || accepts(FIRST + at as u64)?;
            at += 1;
        }
        Ok(Some(contains))
    }

    /// The codes of the texts that begin with `prefix`. Returns `None` unless all values are texts in a dictionary.
    pub(super) fn beginning_with(&self, prefix: &str) -> Result<Option<Range<u64>>> {
        if self.numbers().is_some() || !self.has_only(|value| value.as_str().is_some())? {
            return Ok(None);
        }
        let prefix = order::encode_prefix(prefix);
        let start = first_code(FIRST..self.highest + 1, |code| self.entry(code) >= &prefix[..]);
        let end =
            first_code(start..self.highest + 1, |code| !self.entry(code).starts_with(&prefix));
        Ok(Some(start..end))
    }

    /// How many leading bytes of the encoded values have the order of the codes. `None` if all bytes have it.
    pub(super) fn ordered_bytes(&self) -> Option<usize> {
        self.numbers()?.ordered_bytes()
    }

    /// The first of `codes` whose value `is_reached` accepts, or their end. It must accept those of all higher
    /// codes, too.
    pub(super) fn first_value(
        &self,
        codes: Range<u64>,
        is_reached: impl Fn(&Value) -> bool,
    ) -> Result<u64> {
        try_first_code(codes, |code| Ok(is_reached(&self.value(code)?)))
    }

    /// Whether all values other than null have a type that `is_wanted` accepts. It must accept neighbours in the
    /// order of types.
    pub(super) fn has_only(&self, is_wanted: impl Fn(&Value) -> bool) -> Result<bool> {
        let is_end_wanted = |code| self.value(code).map(|value| is_wanted(&value));
        Ok(self.highest < FIRST || is_end_wanted(FIRST)? && is_end_wanted(self.highest)?)
    }

    /// Whether minima and maxima compare all values in the order of their codes. They read some texts as amounts or
    /// times.
    pub(super) fn has_one_kind(&self) -> bool {
        let from = |text| {
            let prefix = order::encode_prefix(text);
            first_code(FIRST..self.highest + 1, |code| self.entry(code) >= &prefix[..])
        };
        let is_text = |code| self.entry(code).first() == Some(&tag::STRING);
        self.numbers().is_some()
            || self.highest < FIRST
            || is_text(FIRST) && is_text(self.highest) && from(TEXTS.0) == from(TEXTS.1)
    }

    /// Whether different codes are different groups, and no value is an array.
    pub(super) fn has_plain_values(&self) -> bool {
        let is_plain = |code| match self.entry(code) {
            entry @ [tag::NUMBER, ..] => matches!(entry.len(), 9 | 11),
            entry => entry < &[tag::ARRAY][..],
        };
        self.numbers().is_some() || (FIRST..=self.highest).all(is_plain)
    }

    /// The dictionary entry of a code. It is empty if there is none.
    #[inline]
    fn entry(&self, code: u64) -> &[u8] {
        let Values::Listed { starts, entries } = &self.values else { return &[] };
        let Some(at) = code.checked_sub(FIRST) else { return &[] };
        let start = |at: u64| u32::from_le_bytes(starts.as_chunks().0[at as usize]) as usize;
        &entries[start(at)..start(at + 1)]
    }
}

/// The first of `codes` for which `is_reached` is true, or their end. It must be true for all higher ones, too.
pub(super) fn first_code(mut codes: Range<u64>, mut is_reached: impl FnMut(u64) -> bool) -> u64 {
    while codes.start < codes.end {
        let middle = codes.start + (codes.end - codes.start) / 2;
        if is_reached(middle) { codes.end = middle } else { codes.start = middle + 1 }
    }
    codes.start
}

/// Like [`first_code`], for a function that can fail.
pub(super) fn try_first_code(
    codes: Range<u64>,
    is_reached: impl Fn(u64) -> Result<bool>,
) -> Result<u64> {
    let mut failure = None;
    let found = first_code(codes, |code| {
        is_reached(code).unwrap_or_else(|error| failure.replace(error).is_none())
    });
    failure.map_or(Ok(found), Err)
}

/// The value of a dictionary entry.
fn value_of(mut entry: &[u8]) -> Option<Value> {
    match (order::decode(&mut entry, false)?, entry) {
        (value, []) => Some(value),
        (Value::Int(whole), [FLOAT_MARK]) => Some(Value::Float(whole as f64)),
        _ => None,
    }
}

/// Whether two values are equal, also in their types and in the sign of zero.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        _ => a == b,
    }
}

fn unreadable() -> Error {
    Error::new(Code::Corrupt, "a column contains an invalid value; `blockdb repair` removes it")
}
