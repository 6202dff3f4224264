//! Builds a column. While all values are numbers on one scale (`numbers.rs`), only these numbers are collected.
//! Otherwise the distinct values are collected, and `finish` chooses between a numeric encoding and a dictionary.

use super::codes::Codes;
use super::elements::{Elements, RowValues};
use super::numbers::{Numbers, Scale};
use super::{FIRST, FLOAT_MARK, NULL, OTHER, ROWS_MAX, is_same, value_of};
use crate::disk::fields::Field;
use crate::document::Value;
use crate::query::set::{ByteList, ByteSet};
use crate::query::{Reached, order};

/// The longest encoding of a value. Longer ones are rarely repeated, and would only copy the documents.
const ENTRY_BYTES_MAX: usize = 256;
/// A dictionary is small if it has at most one entry for this many rows. It is then better than a scale with
/// exceptions.
const SHORT_LIST_ROWS: usize = 16;
/// One in this many rows may have no stored value, if this avoids a large dictionary. Readers then use its record.
const ROWS_PER_EXCEPTION: usize = 256;
/// A column may have one element for so many bytes of its distinct values.
const BYTES_PER_ELEMENT: usize = 4;

/// Collects the rows of a column.
#[derive(Debug)]
pub struct Builder {
    rows: Collected,
    /// The first and the last row of each run of leaves without a document.
    gaps: Vec<(u16, u16)>,
    /// The values of all rows, from the first record on that has several.
    elements: Option<Collected>,
    /// For each row, twice the number of its values, plus 1 if it is aligned. See [`Elements`].
    shapes: Vec<u32>,
    /// The length of the prefix of the field's path that names the array.
    array: Option<u16>,
}

/// Values in the order of their rows.
#[derive(Clone, Debug, Default)]
struct Collected {
    /// [`OTHER`], [`NULL`], or [`FIRST`] plus a position in `numbers` or in `known`.
    ids: Vec<u32>,
    /// The scale of `numbers`. Only one of `numbers` and `known` has entries.
    scale: Option<Scale>,
    numbers: Vec<i64>,
    known: ByteSet,
    /// The bytes that the entries of `known` may have.
    bytes_max: usize,
    entry: Vec<u8>,
}

impl Builder {
    /// Starts without rows. The distinct values may have `bytes_max` bytes together. Further ones are not stored.
    pub fn new(bytes_max: usize) -> Self {
        let rows = Collected { bytes_max, ..Collected::default() };
        Builder { rows, gaps: Vec::new(), elements: None, shapes: Vec::new(), array: None }
    }

    /// Adds a leaf without a document.
    pub fn push_gap(&mut self) {
        let row = self.rows.ids.len() as u16;
        match self.gaps.last_mut() {
            Some((_, last)) if *last + 1 == row => *last = row,
            _ => self.gaps.push((row, row)),
        }
        self.push(&Reached::MISSING.into());
    }

    /// Whether a record has a value.
    pub fn has_values(&self) -> bool {
        self.rows.ids.iter().any(|id| *id != NULL as u32)
    }

    /// Adds a record with these values.
    #[inline]
    pub fn push(&mut self, found: &RowValues<'_>) {
        match &found.reached {
            Reached::One(value) => self.rows.push(value),
            Reached::Many(_) => {
                if self.elements.is_none() {
                    self.elements = Some(self.rows.clone());
                    self.shapes = vec![2; self.rows.ids.len()];
                }
                self.rows.ids.push(OTHER as u32);
            }
        }
        let (Some(elements), values) = (&mut self.elements, found.reached.values()) else { return };
        if values.len() > 1
            && elements.ids.len() + values.len() > elements.bytes_max / BYTES_PER_ELEMENT
        {
            elements.ids.push(OTHER as u32);
            return self.shapes.push(2);
        }
        values.iter().for_each(|value| elements.push(value));
        let is_aligned = found.array.is_some_and(|own| *self.array.get_or_insert(own) == own);
        self.shapes.push(2 * values.len() as u32 + u32::from(is_aligned));
    }

    /// Appends the column to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        assert!(self.rows.ids.len() as u64 <= ROWS_MAX, "a column has too many rows");
        self.rows.finish(&self.gaps, out);
        if let Some(elements) = self.elements {
            Elements::put(self.array.unwrap_or(0), &self.shapes, out);
            elements.finish(&[], out);
        }
    }
}

impl Collected {
    #[inline]
    fn push(&mut self, value: &Value) {
        if value.is_null() {
            return self.ids.push(NULL as u32);
        }
        if self.numbers.is_empty() && self.known.list.len() == 0 {
            self.scale = Scale::for_value(value).into_iter().find(|it| it.number(value).is_some());
        }
        let number =
            self.scale.and_then(|own| own.number(value).or_else(|| self.change_scale(own, value)));
        if let Some(number) = number {
            self.ids.push(FIRST as u32 + self.numbers.len() as u32);
            return self.numbers.push(number);
        }
        self.leave_scale();
        let id = self.id(value).unwrap_or(OTHER as u32);
        self.ids.push(id);
    }

    /// Moves the numbers from `old` to a scale of amounts that also has `value`, and returns its number. The first
    /// amount does not show how whole ones are stored. A column never returns to a scale that it has left.
    #[cold]
    fn change_scale(&mut self, old: Scale, value: &Value) -> Option<i64> {
        let scales = Scale::for_value(value).into_iter();
        scales.filter(|scale| matches!(scale, Scale::Amounts { .. })).find_map(|scale| {
            let number = scale.number(value)?;
            let moved = self.numbers.iter().map(|number| scale.number(&old.value(*number)));
            self.numbers = moved.collect::<Option<_>>()?;
            self.scale = Some(scale);
            Some(number)
        })
    }

    /// Turns the numbers into dictionary entries.
    #[inline]
    fn leave_scale(&mut self) {
        let Some(scale) = self.scale.take() else { return };
        let numbers = std::mem::take(&mut self.numbers);
        let mut ids = std::mem::take(&mut self.ids);
        for id in ids.iter_mut().filter(|id| **id >= FIRST as u32) {
            let value = scale.value(numbers[*id as usize - FIRST as usize]);
            *id = self.id(&value).unwrap_or(OTHER as u32);
        }
        self.ids = ids;
    }

    /// The id of a value in the dictionary, which is added if necessary. `None` if it cannot be stored.
    fn id(&mut self, value: &Value) -> Option<u32> {
        self.entry.clear();
        order::encode(value, false, &mut self.entry);
        if self.entry.len() > ENTRY_BYTES_MAX {
            return None;
        }
        // The encoding of an order does not separate equal numbers, but sums and results must.
        if matches!(value, Value::Float(_) | Value::Array(_) | Value::Object(_)) {
            let is_exact = |entry: &[u8]| value_of(entry).is_some_and(|own| is_same(&own, value));
            if !is_exact(&self.entry) {
                self.entry.push(FLOAT_MARK);
                is_exact(&self.entry).then_some(())?;
            }
        }
        let at = match self.known.list.bytes.len() + self.entry.len() <= self.bytes_max {
            true => self.known.insert(&self.entry).0,
            false => self.known.position(&self.entry)?,
        };
        Some(FIRST as u32 + at as u32)
    }

    fn finish(mut self, gaps: &[(u16, u16)], out: &mut Vec<u8>) {
        let mut codes = vec![OTHER, NULL];
        let mut list = Vec::new();
        let own = self.scale.and_then(|scale| Numbers::of(scale, self.numbers.iter().copied()));
        let numbers =
            own.inspect(|own| codes.extend(self.numbers.iter().copied().map(own.coder())));
        let numbers = numbers.or_else(|| {
            self.leave_scale();
            self.on_a_scale(&mut codes)
        });
        let highest = match numbers {
            Some(numbers) => numbers.highest(),
            None => put_list(&self.known.list, &mut codes, &mut list),
        };
        let codes = self.ids.iter().map(|id| codes[*id as usize]);
        let has_others = codes.clone().any(|code| code == OTHER);
        (self.ids.len() as u32, highest, has_others, gaps.len() as u32, numbers).put(out);
        gaps.iter().for_each(|gap| gap.put(out));
        out.extend_from_slice(&list);
        Codes::put(codes, highest, out);
    }

    /// Finds a scale for nearly all rows, and appends the code of each entry.
    fn on_a_scale(&self, codes: &mut Vec<u64>) -> Option<Numbers> {
        let entries = Some(&self.known.list).filter(|entries| entries.len() > 0)?;
        let mut rows = vec![0; FIRST as usize + entries.len()];
        self.ids.iter().for_each(|id| rows[*id as usize] += 1);
        let is_short = entries.len() * SHORT_LIST_ROWS <= self.ids.len();
        let exceptions_max = if is_short { 0 } else { self.ids.len() / ROWS_PER_EXCEPTION };
        // The first value may be an exception itself.
        let samples = [0, entries.len() / 2].into_iter().filter_map(|at| value_of(entries.get(at)));
        let mut scales: Vec<Scale> = Vec::new();
        for scale in samples.flat_map(|value| Scale::for_value(&value)) {
            scales.extend((!scales.contains(&scale)).then_some(scale));
        }
        scales.into_iter().find_map(|scale| {
            let mut found = Vec::new();
            let mut exceptions_left = exceptions_max;
            for (entry, rows) in entries.iter().zip(&rows[FIRST as usize..]) {
                let number = value_of(entry).and_then(|value| scale.number(&value));
                if number.is_none() {
                    exceptions_left = exceptions_left.checked_sub(*rows)?;
                }
                found.push(number);
            }
            let numbers = Numbers::of(scale, found.iter().flatten().copied())?;
            let code = numbers.coder();
            codes.extend(found.iter().map(|number| number.map_or(OTHER, &code)));
            Some(numbers)
        })
    }
}

/// Writes the entries in order, and appends the code of each. Returns the highest code.
fn put_list(entries: &ByteList, codes: &mut Vec<u64>, out: &mut Vec<u8>) -> u64 {
    // Most comparisons are decided by the bytes after the beginning that all entries share.
    let same = |entry: &[u8]| entry.iter().zip(entries.get(0)).take_while(|(a, b)| a == b).count();
    let shared = entries.iter().map(same).min().unwrap_or(0);
    let head = |entry: &[u8]| {
        let mut head = [0; 16];
        head.iter_mut().zip(&entry[shared..]).for_each(|(own, byte)| *own = *byte);
        u128::from_be_bytes(head)
    };
    let mut sorted: Vec<(u128, usize)> = entries.iter().map(head).zip(0..).collect();
    sorted.sort_unstable_by(|a, b| {
        a.0.cmp(&b.0).then_with(|| entries.get(a.1).cmp(entries.get(b.1)))
    });
    codes.resize(FIRST as usize + entries.len(), OTHER);
    let mut start = 0_u32;
    for (code, (_, at)) in (FIRST..).zip(&sorted) {
        codes[FIRST as usize + at] = code;
        start.put(out);
        start += entries.get(*at).len() as u32;
    }
    start.put(out);
    sorted.iter().for_each(|(_, at)| out.extend_from_slice(entries.get(*at)));
    NULL + entries.len() as u64
}
