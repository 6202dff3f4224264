//! Builds a column. While all values are numbers on one scale (`numbers.rs`), only these numbers are collected.
//! Otherwise the distinct values are collected, and `finish` chooses between a numeric encoding and a dictionary.

use super::elements::{ElementColumn, RowValues};
use super::numbers::{NumberRange, NumberScale};
use super::packed_codes::PackedCodes;
use super::{
    FIRST_VALUE_CODE, FLOAT_MARK, NULL_CODE, ROWS_MAX, UNSTORED_CODE, decode_entry, is_identical,
};
use crate::disk::fields::Field;
use crate::document::Value;
use crate::query::byte_set::{ByteList, ByteSet};
use crate::query::{PathValues, order};

/// The longest encoding of a value. Longer ones are rarely repeated, and would only copy the documents.
const ENTRY_BYTES_MAX: usize = 256;
/// A dictionary is small if it has at most one entry for this many rows. It is then better than a scale with
/// exceptions.
const SMALL_DICTIONARY_ROWS: usize = 16;
/// One in this many rows may have no stored value, if this avoids a large dictionary. Readers then use its record.
const ROWS_PER_EXCEPTION: usize = 256;
/// A column may have one element for so many bytes of its distinct values.
const BYTES_PER_ELEMENT: usize = 4;

/// Collects the rows of a column.
#[derive(Debug)]
pub struct ColumnBuilder {
    rows: ValueBuffer,
    /// The first and the last row of each run of leaves without a document.
    gaps: Vec<(u16, u16)>,
    /// The values of all rows, from the first record on that has several.
    elements: Option<ValueBuffer>,
    /// For each row, twice the number of its values, plus 1 if it is aligned. See [`ElementColumn`].
    shapes: Vec<u32>,
    /// The length of the prefix of the field's path that names the array.
    array_path_len: Option<u16>,
}

/// Values in the order of their rows.
#[derive(Clone, Debug, Default)]
struct ValueBuffer {
    /// [`UNSTORED_CODE`], [`NULL_CODE`], or [`FIRST_VALUE_CODE`] plus a position in `numbers` or in `dictionary`.
    ids: Vec<u32>,
    /// The scale of `numbers`. Only one of `numbers` and `dictionary` has entries.
    scale: Option<NumberScale>,
    numbers: Vec<i64>,
    dictionary: ByteSet,
    /// The bytes that the entries of `dictionary` may have.
    bytes_max: usize,
    entry_buffer: Vec<u8>,
}

impl ColumnBuilder {
    /// Starts without rows. The distinct values may have `bytes_max` bytes together. Further ones are not stored.
    pub fn new(bytes_max: usize) -> Self {
        let rows = ValueBuffer { bytes_max, ..ValueBuffer::default() };
        ColumnBuilder {
            rows,
            gaps: Vec::new(),
            elements: None,
            shapes: Vec::new(),
            array_path_len: None,
        }
    }

    /// Adds a leaf without a document.
    pub fn push_gap(&mut self) {
        let row = self.rows.ids.len() as u16;
        match self.gaps.last_mut() {
            Some((_, last)) if *last + 1 == row => *last = row,
            _ => self.gaps.push((row, row)),
        }
        self.push(&PathValues::MISSING.into());
    }

    /// Whether a record has a value.
    pub fn has_values(&self) -> bool {
        self.rows.ids.iter().any(|id| *id != NULL_CODE as u32)
    }

    /// Adds a record with these values.
    #[inline]
    pub fn push(&mut self, row_values: &RowValues<'_>) {
        match &row_values.path_values {
            PathValues::One(value) => self.rows.push(value),
            PathValues::Many(_) => {
                if self.elements.is_none() {
                    self.elements = Some(self.rows.clone());
                    self.shapes = vec![2; self.rows.ids.len()];
                }
                self.rows.ids.push(UNSTORED_CODE as u32);
            }
        }
        let (Some(elements), values) = (&mut self.elements, row_values.path_values.values()) else {
            return;
        };
        if values.len() > 1
            && elements.ids.len() + values.len() > elements.bytes_max / BYTES_PER_ELEMENT
        {
            elements.ids.push(UNSTORED_CODE as u32);
            return self.shapes.push(2);
        }
        values.iter().for_each(|value| elements.push(value));
        let is_aligned = row_values
            .array_path_len
            .is_some_and(|current| *self.array_path_len.get_or_insert(current) == current);
        self.shapes.push(2 * values.len() as u32 + u32::from(is_aligned));
    }

    /// Appends the column to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        assert!(self.rows.ids.len() as u64 <= ROWS_MAX, "a column has too many rows");
        self.rows.finish(&self.gaps, out);
        if let Some(elements) = self.elements {
            ElementColumn::put(self.array_path_len.unwrap_or(0), &self.shapes, out);
            elements.finish(&[], out);
        }
    }
}

impl ValueBuffer {
    #[inline]
    fn push(&mut self, value: &Value) {
        if value.is_null() {
            return self.ids.push(NULL_CODE as u32);
        }
        if self.numbers.is_empty() && self.dictionary.list.len() == 0 {
            self.scale = NumberScale::candidates_for(value)
                .into_iter()
                .find(|it| it.to_number(value).is_some());
        }
        let number = self.scale.and_then(|current| {
            current.to_number(value).or_else(|| self.change_scale(current, value))
        });
        if let Some(number) = number {
            self.ids.push(FIRST_VALUE_CODE as u32 + self.numbers.len() as u32);
            return self.numbers.push(number);
        }
        self.switch_to_dictionary();
        let id = self.intern(value).unwrap_or(UNSTORED_CODE as u32);
        self.ids.push(id);
    }

    /// Moves the numbers from `old` to a scale of amounts that also has `value`, and returns its number. The first
    /// amount does not show how whole ones are stored. A column never returns to a scale that it has left.
    #[cold]
    fn change_scale(&mut self, old: NumberScale, value: &Value) -> Option<i64> {
        let scales = NumberScale::candidates_for(value).into_iter();
        scales.filter(|scale| matches!(scale, NumberScale::Amounts { .. })).find_map(|scale| {
            let number = scale.to_number(value)?;
            let converted =
                self.numbers.iter().map(|number| scale.to_number(&old.to_value(*number)));
            self.numbers = converted.collect::<Option<_>>()?;
            self.scale = Some(scale);
            Some(number)
        })
    }

    /// Turns the numbers into dictionary entries.
    #[inline]
    fn switch_to_dictionary(&mut self) {
        let Some(scale) = self.scale.take() else { return };
        let numbers = std::mem::take(&mut self.numbers);
        let mut ids = std::mem::take(&mut self.ids);
        for id in ids.iter_mut().filter(|id| **id >= FIRST_VALUE_CODE as u32) {
            let value = scale.to_value(numbers[*id as usize - FIRST_VALUE_CODE as usize]);
            *id = self.intern(&value).unwrap_or(UNSTORED_CODE as u32);
        }
        self.ids = ids;
    }

    /// The id of a value in the dictionary, which is added if necessary. `None` if it cannot be stored.
    fn intern(&mut self, value: &Value) -> Option<u32> {
        self.entry_buffer.clear();
        order::encode(value, false, &mut self.entry_buffer);
        if self.entry_buffer.len() > ENTRY_BYTES_MAX {
            return None;
        }
        // The encoding of an order does not separate equal numbers, but sums and results must.
        if matches!(value, Value::Float(_) | Value::Array(_) | Value::Object(_)) {
            let is_exact = |entry: &[u8]| {
                decode_entry(entry).is_some_and(|decoded| is_identical(&decoded, value))
            };
            if !is_exact(&self.entry_buffer) {
                self.entry_buffer.push(FLOAT_MARK);
                is_exact(&self.entry_buffer).then_some(())?;
            }
        }
        let at = match self.dictionary.list.bytes.len() + self.entry_buffer.len() <= self.bytes_max
        {
            true => self.dictionary.insert(&self.entry_buffer).0,
            false => self.dictionary.position(&self.entry_buffer)?,
        };
        Some(FIRST_VALUE_CODE as u32 + at as u32)
    }

    fn finish(mut self, gaps: &[(u16, u16)], out: &mut Vec<u8>) {
        let mut codes = vec![UNSTORED_CODE, NULL_CODE];
        let mut list = Vec::new();
        let range = self
            .scale
            .and_then(|scale| NumberRange::from_numbers(scale, self.numbers.iter().copied()));
        let numbers =
            range.inspect(|range| codes.extend(self.numbers.iter().copied().map(range.encoder())));
        let numbers = numbers.or_else(|| {
            self.switch_to_dictionary();
            self.try_numeric_encoding(&mut codes)
        });
        let highest = match numbers {
            Some(numbers) => numbers.max_code(),
            None => write_dictionary(&self.dictionary.list, &mut codes, &mut list),
        };
        let codes = self.ids.iter().map(|id| codes[*id as usize]);
        let has_unstored = codes.clone().any(|code| code == UNSTORED_CODE);
        (self.ids.len() as u32, highest, has_unstored, gaps.len() as u32, numbers).put(out);
        gaps.iter().for_each(|gap| gap.put(out));
        out.extend_from_slice(&list);
        PackedCodes::put(codes, highest, out);
    }

    /// Finds a scale for nearly all rows, and appends the code of each entry.
    fn try_numeric_encoding(&self, codes: &mut Vec<u64>) -> Option<NumberRange> {
        let entries = Some(&self.dictionary.list).filter(|entries| entries.len() > 0)?;
        let mut rows = vec![0; FIRST_VALUE_CODE as usize + entries.len()];
        self.ids.iter().for_each(|id| rows[*id as usize] += 1);
        let is_short = entries.len() * SMALL_DICTIONARY_ROWS <= self.ids.len();
        let exceptions_max = if is_short { 0 } else { self.ids.len() / ROWS_PER_EXCEPTION };
        // The first value may be an exception itself.
        let samples =
            [0, entries.len() / 2].into_iter().filter_map(|at| decode_entry(entries.get(at)));
        let mut scales: Vec<NumberScale> = Vec::new();
        for scale in samples.flat_map(|value| NumberScale::candidates_for(&value)) {
            scales.extend((!scales.contains(&scale)).then_some(scale));
        }
        scales.into_iter().find_map(|scale| {
            let mut entry_numbers = Vec::new();
            let mut exceptions_left = exceptions_max;
            for (entry, rows) in entries.iter().zip(&rows[FIRST_VALUE_CODE as usize..]) {
                let number = decode_entry(entry).and_then(|value| scale.to_number(&value));
                if number.is_none() {
                    exceptions_left = exceptions_left.checked_sub(*rows)?;
                }
                entry_numbers.push(number);
            }
            let numbers =
                NumberRange::from_numbers(scale, entry_numbers.iter().flatten().copied())?;
            let code = numbers.encoder();
            codes.extend(entry_numbers.iter().map(|number| number.map_or(UNSTORED_CODE, &code)));
            Some(numbers)
        })
    }
}

/// Writes the entries in order, and appends the code of each. Returns the highest code.
fn write_dictionary(entries: &ByteList, codes: &mut Vec<u64>, out: &mut Vec<u8>) -> u64 {
    // Most comparisons are decided by the bytes after the beginning that all entries share.
    let common_prefix_len =
        |entry: &[u8]| entry.iter().zip(entries.get(0)).take_while(|(a, b)| a == b).count();
    let prefix_len = entries.iter().map(common_prefix_len).min().unwrap_or(0);
    let head = |entry: &[u8]| {
        let mut head = [0; 16];
        head.iter_mut().zip(&entry[prefix_len..]).for_each(|(slot, byte)| *slot = *byte);
        u128::from_be_bytes(head)
    };
    let mut sorted: Vec<(u128, usize)> = entries.iter().map(head).zip(0..).collect();
    sorted.sort_unstable_by(|a, b| {
        a.0.cmp(&b.0).then_with(|| entries.get(a.1).cmp(entries.get(b.1)))
    });
    codes.resize(FIRST_VALUE_CODE as usize + entries.len(), UNSTORED_CODE);
    let mut start = 0_u32;
    for (code, (_, at)) in (FIRST_VALUE_CODE..).zip(&sorted) {
        codes[FIRST_VALUE_CODE as usize + at] = code;
        start.put(out);
        start += entries.get(*at).len() as u32;
    }
    start.put(out);
    sorted.iter().for_each(|(_, at)| out.extend_from_slice(entries.get(*at)));
    NULL_CODE + entries.len() as u64
}
