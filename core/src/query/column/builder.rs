//! Builds a column. While all values are numbers on one scale (`numbers.rs`), only these numbers are
//! collected. Otherwise the distinct values are collected, and `finish` chooses between a numeric encoding
//! and a dictionary.
//!
//! A *scale* maps values to 64-bit numbers. A *code* is the integer that represents the value of a row.

use super::elements::{ElementColumn, RowValues};
use super::numbers::{NumberRange, NumberScale};
use super::packed_codes::PackedCodes;
use super::{
    COLUMN_ROWS_MAX, FIRST_VALUE_CODE, NULL_CODE, UNSTORED_CODE, WHOLE_FLOAT_MARKER, decode_entry,
    is_identical,
};
use crate::disk::fields::BinaryField;
use crate::document::Value;
use crate::query::byte_set::{ByteStringList, ByteStringSet};
use crate::query::{PathValues, order};

/// The longest encoding of a value. Longer ones are rarely repeated, and would only copy the documents.
const ENTRY_BYTES_MAX: usize = 256;
/// A dictionary is small if it has at most one entry for this many rows. It is then better than a scale with
/// exceptions.
const SMALL_DICTIONARY_ROWS_PER_ENTRY: usize = 16;
/// One in this many rows may have no stored value, if this avoids a large dictionary. Readers then use its record.
const ROWS_PER_EXCEPTION: usize = 256;
/// A column may have one element for so many bytes of its distinct values.
const BYTES_PER_ELEMENT: usize = 4;

/// Collects the rows of a column.
#[derive(Debug)]
pub struct ColumnBuilder {
    rows: ValueBuffer,
    /// The first and the last row of each run of leaves without a document.
    documentless_row_ranges: Vec<(u16, u16)>,
    /// The values of all rows, from the first record on that has several.
    elements: Option<ValueBuffer>,
    /// For each row, twice the number of its values, plus 1 if it is aligned: it has one value for each object
    /// of the array. See [`ElementColumn`].
    value_counts_and_flags: Vec<u32>,
    /// The length of the prefix of the field's path that names the array.
    array_path_len: Option<u16>,
}

/// Values in the order of their rows.
#[derive(Clone, Debug, Default)]
struct ValueBuffer {
    /// [`UNSTORED_CODE`], [`NULL_CODE`], or [`FIRST_VALUE_CODE`] plus a position in `numbers` or in `dictionary`.
    provisional_codes: Vec<u32>,
    /// The scale of `numbers`. Only one of `numbers` and `dictionary` has entries.
    scale: Option<NumberScale>,
    numbers: Vec<i64>,
    dictionary: ByteStringSet,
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
            documentless_row_ranges: Vec::new(),
            elements: None,
            value_counts_and_flags: Vec::new(),
            array_path_len: None,
        }
    }

    /// Adds a leaf without a document.
    pub fn push_leaf_without_document(&mut self) {
        let row = self.rows.provisional_codes.len() as u16;
        match self.documentless_row_ranges.last_mut() {
            Some((_, last)) if *last + 1 == row => *last = row,
            _ => self.documentless_row_ranges.push((row, row)),
        }
        self.push(&PathValues::MISSING.into());
    }

    /// Whether a record has a value.
    pub fn has_values(&self) -> bool {
        self.rows.provisional_codes.iter().any(|id| *id != NULL_CODE as u32)
    }

    /// The approximate memory that the rows use.
    pub fn memory_bytes(&self) -> u64 {
        let shape_bytes = self.value_counts_and_flags.capacity() * size_of::<u32>();
        let element_bytes = self.elements.as_ref().map_or(0, ValueBuffer::memory_bytes);
        self.rows.memory_bytes() + element_bytes + shape_bytes as u64
    }

    /// Adds a record with these values.
    #[inline]
    pub fn push(&mut self, row_values: &RowValues<'_>) {
        match &row_values.path_values {
            PathValues::One(value) => self.rows.push(value),
            PathValues::Many(_) => {
                if self.elements.is_none() {
                    self.elements = Some(self.rows.clone());
                    self.value_counts_and_flags = vec![2; self.rows.provisional_codes.len()];
                }
                self.rows.provisional_codes.push(UNSTORED_CODE as u32);
            }
        }
        let (Some(elements), values) = (&mut self.elements, row_values.path_values.values()) else {
            return;
        };
        if values.len() > 1
            && elements.provisional_codes.len() + values.len()
                > elements.bytes_max / BYTES_PER_ELEMENT
        {
            elements.provisional_codes.push(UNSTORED_CODE as u32);
            return self.value_counts_and_flags.push(2);
        }
        values.iter().for_each(|value| elements.push(value));
        let is_aligned = row_values
            .array_path_len
            .is_some_and(|path_len| *self.array_path_len.get_or_insert(path_len) == path_len);
        self.value_counts_and_flags.push(2 * values.len() as u32 + u32::from(is_aligned));
    }

    /// Appends the column to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        assert!(
            self.rows.provisional_codes.len() as u64 <= COLUMN_ROWS_MAX,
            "a column has too many rows"
        );
        self.rows.finish(&self.documentless_row_ranges, out);
        if let Some(elements) = self.elements {
            ElementColumn::encode(
                self.array_path_len.unwrap_or(0),
                &self.value_counts_and_flags,
                out,
            );
            elements.finish(&[], out);
        }
    }
}

impl ValueBuffer {
    fn memory_bytes(&self) -> u64 {
        let code_bytes = self.provisional_codes.capacity() * size_of::<u32>();
        let number_bytes = self.numbers.capacity() * size_of::<i64>();
        (code_bytes + number_bytes) as u64 + self.dictionary.memory_bytes()
    }

    #[inline]
    fn push(&mut self, value: &Value) {
        if value.is_null() {
            return self.provisional_codes.push(NULL_CODE as u32);
        }
        if self.numbers.is_empty() && self.dictionary.strings.len() == 0 {
            self.scale = NumberScale::candidates_for(value)
                .into_iter()
                .find(|it| it.to_number(value).is_some());
        }
        let number = self
            .scale
            .and_then(|scale| scale.to_number(value).or_else(|| self.change_scale(scale, value)));
        if let Some(number) = number {
            self.provisional_codes.push(FIRST_VALUE_CODE as u32 + self.numbers.len() as u32);
            return self.numbers.push(number);
        }
        self.switch_to_dictionary();
        let id = self.intern(value).unwrap_or(UNSTORED_CODE as u32);
        self.provisional_codes.push(id);
    }

    /// Moves the numbers from `old_scale` to a scale of amounts that also has `value`, and returns its number. The first
    /// amount does not show how whole ones are stored. A column never returns to a scale that it has left.
    #[cold]
    fn change_scale(&mut self, old_scale: NumberScale, value: &Value) -> Option<i64> {
        let scales = NumberScale::candidates_for(value).into_iter();
        scales.filter(|scale| matches!(scale, NumberScale::Amounts { .. })).find_map(|scale| {
            let number = scale.to_number(value)?;
            let converted =
                self.numbers.iter().map(|number| scale.to_number(&old_scale.to_value(*number)));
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
        let mut ids = std::mem::take(&mut self.provisional_codes);
        for id in ids.iter_mut().filter(|id| **id >= FIRST_VALUE_CODE as u32) {
            let value = scale.to_value(numbers[*id as usize - FIRST_VALUE_CODE as usize]);
            *id = self.intern(&value).unwrap_or(UNSTORED_CODE as u32);
        }
        self.provisional_codes = ids;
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
                self.entry_buffer.push(WHOLE_FLOAT_MARKER);
                is_exact(&self.entry_buffer).then_some(())?;
            }
        }
        let entry_index =
            match self.dictionary.strings.bytes.len() + self.entry_buffer.len() <= self.bytes_max {
                true => self.dictionary.insert(&self.entry_buffer).0,
                false => self.dictionary.position(&self.entry_buffer)?,
            };
        Some(FIRST_VALUE_CODE as u32 + entry_index as u32)
    }

    fn finish(mut self, gaps: &[(u16, u16)], out: &mut Vec<u8>) {
        let mut codes = vec![UNSTORED_CODE, NULL_CODE];
        let mut dictionary_bytes = Vec::new();
        let range = self
            .scale
            .and_then(|scale| NumberRange::from_numbers(scale, self.numbers.iter().copied()));
        let number_range =
            range.inspect(|range| codes.extend(self.numbers.iter().copied().map(range.encoder())));
        let number_range = number_range.or_else(|| {
            self.switch_to_dictionary();
            self.try_numeric_encoding(&mut codes)
        });
        let max_code = match number_range {
            Some(number_range) => number_range.max_code(),
            None => write_dictionary(&self.dictionary.strings, &mut codes, &mut dictionary_bytes),
        };
        let codes = self.provisional_codes.iter().map(|id| codes[*id as usize]);
        let has_unstored = codes.clone().any(|code| code == UNSTORED_CODE);
        (
            self.provisional_codes.len() as u32,
            max_code,
            has_unstored,
            gaps.len() as u32,
            number_range,
        )
            .encode_to(out);
        gaps.iter().for_each(|gap| gap.encode_to(out));
        out.extend_from_slice(&dictionary_bytes);
        PackedCodes::encode(codes, max_code, out);
    }

    /// Finds a scale for nearly all rows, and appends the code of each entry.
    fn try_numeric_encoding(&self, codes: &mut Vec<u64>) -> Option<NumberRange> {
        let entries = Some(&self.dictionary.strings).filter(|entries| entries.len() > 0)?;
        let mut row_counts = vec![0; FIRST_VALUE_CODE as usize + entries.len()];
        self.provisional_codes.iter().for_each(|id| row_counts[*id as usize] += 1);
        let is_small_dictionary =
            entries.len() * SMALL_DICTIONARY_ROWS_PER_ENTRY <= self.provisional_codes.len();
        let exceptions_max =
            if is_small_dictionary { 0 } else { self.provisional_codes.len() / ROWS_PER_EXCEPTION };
        // The first value may be an exception itself.
        let samples =
            [0, entries.len() / 2].into_iter().filter_map(|at| decode_entry(entries.get(at)));
        let mut scales: Vec<NumberScale> = Vec::new();
        for scale in samples.flat_map(|value| NumberScale::candidates_for(&value)) {
            scales.extend((!scales.contains(&scale)).then_some(scale));
        }
        scales.into_iter().find_map(|scale| {
            let mut entry_numbers = Vec::new();
            let mut remaining_exceptions = exceptions_max;
            for (entry, row_count) in entries.iter().zip(&row_counts[FIRST_VALUE_CODE as usize..]) {
                let number = decode_entry(entry).and_then(|value| scale.to_number(&value));
                if number.is_none() {
                    remaining_exceptions = remaining_exceptions.checked_sub(*row_count)?;
                }
                entry_numbers.push(number);
            }
            let number_range =
                NumberRange::from_numbers(scale, entry_numbers.iter().flatten().copied())?;
            let encode_number = number_range.encoder();
            codes.extend(
                entry_numbers.iter().map(|number| number.map_or(UNSTORED_CODE, &encode_number)),
            );
            Some(number_range)
        })
    }
}

/// Writes the entries in order, and appends the code of each. Returns the highest code.
fn write_dictionary(entries: &ByteStringList, codes: &mut Vec<u64>, out: &mut Vec<u8>) -> u64 {
    // Most comparisons are decided by the bytes after the beginning that all entries share.
    let common_prefix_len =
        |entry: &[u8]| entry.iter().zip(entries.get(0)).take_while(|(a, b)| a == b).count();
    let prefix_len = entries.iter().map(common_prefix_len).min().unwrap_or(0);
    let leading_bytes = |entry: &[u8]| {
        let mut leading_bytes = [0; 16];
        leading_bytes.iter_mut().zip(&entry[prefix_len..]).for_each(|(slot, byte)| *slot = *byte);
        u128::from_be_bytes(leading_bytes)
    };
    let mut sorted: Vec<(u128, usize)> = entries.iter().map(leading_bytes).zip(0..).collect();
    sorted.sort_unstable_by(|a, b| {
        a.0.cmp(&b.0).then_with(|| entries.get(a.1).cmp(entries.get(b.1)))
    });
    codes.resize(FIRST_VALUE_CODE as usize + entries.len(), UNSTORED_CODE);
    let mut entry_offset = 0_u32;
    for (code, (_, entry_index)) in (FIRST_VALUE_CODE..).zip(&sorted) {
        codes[FIRST_VALUE_CODE as usize + entry_index] = code;
        entry_offset.encode_to(out);
        entry_offset += entries.get(*entry_index).len() as u32;
    }
    entry_offset.encode_to(out);
    sorted.iter().for_each(|(_, entry_index)| out.extend_from_slice(entries.get(*entry_index)));
    NULL_CODE + entries.len() as u64
}
