//! Making a column: collects the different values of its rows, and then chooses between a scale and a list.

use std::collections::HashMap;

use super::codes::Codes;
use super::numbers::{Numbers, Scale};
use super::{FIRST, FLOAT_MARK, NULL, OTHER, ROWS_MAX, Row, is_same, value_of};
use crate::collection::query::hasher::ValueHasher;
use crate::collection::query::{Reached, order};
use crate::disk::fields::Field;
use crate::document::Value;

/// The longest encoding of a value. Longer ones are rarely repeated, and would only copy the documents.
const ENTRY_BYTES_MAX: usize = 256;
/// A list is short if it has at most one entry for so many rows. It is better than a scale with exceptions then.
const SHORT_LIST_ROWS: usize = 16;
/// One of so many rows may be left to its record, if this avoids a long list.
const ROWS_PER_EXCEPTION: usize = 256;

/// Collects the rows of a column.
#[derive(Debug)]
pub struct Builder {
    /// The value of each row: [`OTHER`], [`NULL`], or a number from [`FIRST`] on in the order of first occurrence.
    ids: Vec<u32>,
    known: HashMap<Box<[u8]>, u32, ValueHasher>,
    /// The bytes that further entries may have.
    bytes_left: usize,
    gaps: Vec<(Row, Row)>,
    entry: Vec<u8>,
}

impl Builder {
    /// No rows. The different values may have `bytes_max` bytes together. Further ones are left to their records.
    pub fn new(bytes_max: usize) -> Self {
        let (ids, known, gaps, entry) = Default::default();
        Builder { ids, known, bytes_left: bytes_max, gaps, entry }
    }

    /// Adds a leaf without a document.
    pub fn push_gap(&mut self) {
        let row = self.ids.len() as Row;
        match self.gaps.last_mut() {
            Some((_, last)) if *last + 1 == row => *last = row,
            _ => self.gaps.push((row, row)),
        }
        self.ids.push(NULL as u32);
    }

    /// Adds a record with these values.
    pub fn push(&mut self, reached: &Reached<'_>) {
        let id = match reached {
            Reached::One(value) if value.is_null() => Some(NULL as u32),
            Reached::One(value) => self.id(value),
            Reached::Many(_) => None,
        };
        self.ids.push(id.unwrap_or(OTHER as u32));
    }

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
        if let Some(id) = self.known.get(&self.entry[..]) {
            return Some(*id);
        }
        self.bytes_left = self.bytes_left.checked_sub(self.entry.len())?;
        let id = FIRST as u32 + self.known.len() as u32;
        self.known.insert(self.entry.as_slice().into(), id);
        Some(id)
    }

    /// Appends the column to `out`.
    pub fn finish(mut self, out: &mut Vec<u8>) {
        assert!(self.ids.len() as u64 <= ROWS_MAX, "a column has too many rows");
        let mut entries: Vec<Box<[u8]>> = vec![Box::default(); self.known.len()];
        for (entry, id) in std::mem::take(&mut self.known) {
            entries[id as usize - FIRST as usize] = entry;
        }
        let (mut codes, mut list) = (vec![OTHER, NULL], Vec::new());
        let numbers = self.on_a_scale(&entries, &mut codes);
        let highest = match numbers {
            Some(numbers) => numbers.highest(),
            None => put_list(&entries, &mut codes, &mut list),
        };
        let codes = self.ids.iter().map(|id| codes[*id as usize]);
        let has_others = codes.clone().any(|code| code == OTHER);
        (self.ids.len() as u32, highest, has_others, self.gaps.len() as u32, numbers).put(out);
        self.gaps.iter().for_each(|gap| gap.put(out));
        out.extend_from_slice(&list);
        Codes::put(codes, highest, out);
    }

    /// Finds a scale for nearly all rows, and appends the code of each entry.
    fn on_a_scale(&self, entries: &[Box<[u8]>], codes: &mut Vec<u64>) -> Option<Numbers> {
        let mut rows = vec![0; FIRST as usize + entries.len()];
        self.ids.iter().for_each(|id| rows[*id as usize] += 1);
        let is_short = entries.len() * SHORT_LIST_ROWS <= self.ids.len();
        let exceptions_max = if is_short { 0 } else { self.ids.len() / ROWS_PER_EXCEPTION };
        // The first value may be an exception itself.
        let samples = [entries.first()?, &entries[entries.len() / 2]];
        let samples = samples.into_iter().filter_map(|entry| value_of(entry));
        samples.flat_map(|value| Scale::for_value(&value)).find_map(|scale| {
            let (mut found, mut exceptions_left) = (Vec::new(), exceptions_max);
            for (entry, rows) in entries.iter().zip(&rows[FIRST as usize..]) {
                let number = value_of(entry).and_then(|value| scale.number(&value));
                if number.is_none() {
                    exceptions_left = exceptions_left.checked_sub(*rows)?;
                }
                found.push(number);
            }
            let numbers = Numbers::of(scale, found.iter().flatten().copied())?;
            codes.extend(found.iter().map(|number| number.map_or(OTHER, |it| numbers.code(it))));
            Some(numbers)
        })
    }
}

/// Writes the entries in order, and appends the code of each. Returns the highest code.
fn put_list(entries: &[Box<[u8]>], codes: &mut Vec<u64>, out: &mut Vec<u8>) -> u64 {
    let mut sorted: Vec<(&[u8], usize)> =
        entries.iter().map(|it| &**it).zip(codes.len()..).collect();
    sorted.sort_unstable();
    codes.resize(codes.len() + entries.len(), OTHER);
    let mut start = 0_u32;
    for (code, (entry, id)) in (FIRST..).zip(&sorted) {
        codes[*id] = code;
        start.put(out);
        start += entry.len() as u32;
    }
    start.put(out);
    sorted.iter().for_each(|(entry, _)| out.extend_from_slice(entry));
    NULL + entries.len() as u64
}
