//! The values in the objects of arrays. If a record of a stripe has several values for a field, the column gets a
//! second one with the values of all rows, one after the other. Conditions and functions use that one, and need no
//! records.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;

use super::codes::Codes;
use super::{Column, NULL, OTHER, ROWS_MAX, Row};
use crate::disk::fields::Field;
use crate::error::Result;
use crate::query::{Reached, Source, Target};

/// The maximum number of elements in a column.
const ELEMENTS_MAX: u64 = 32 * ROWS_MAX;

/// The values of all rows.
#[derive(Clone, Debug)]
pub(super) struct Elements {
    /// The length of the beginning of the field's name that names an array. 0 if no row is aligned.
    array: u16,
    /// For each row, twice the number of its values. Plus 1 if it is *aligned*: it has one value for each object of
    /// the array. So the columns of several fields of these objects show which values belong together.
    shapes: Codes,
    pub values: Column,
    /// The first value of each row, and the end of the last one.
    starts: OnceLock<Vec<Row>>,
}

/// The values of one field in one record.
pub struct RowValues<'a> {
    pub(super) reached: Reached<'a>,
    /// The length of the name of the array, if there is one value for each of its objects.
    pub(super) array: Option<u16>,
}

impl<'a> RowValues<'a> {
    /// The values of a record whose document was read.
    #[inline]
    pub fn of(record: &'a impl Source, target: &Target) -> Result<Self> {
        if let Some(path) = target.field()
            && let Some((array, reached)) = Reached::in_one_array(record.document()?, path)?
        {
            return Ok(RowValues { reached, array: array.try_into().ok() });
        }
        record.values(target).map(RowValues::from)
    }
}

impl<'a> From<Reached<'a>> for RowValues<'a> {
    fn from(reached: Reached<'a>) -> Self {
        RowValues { reached, array: None }
    }
}

/// The values of some rows, as rows of a column without elements.
pub(in super::super) struct Spread<'c, 'r> {
    pub column: &'c Column,
    pub rows: Cow<'r, [Row]>,
    /// For each value, the position of its row among the given ones. `None` if each has one value.
    pub owners: Option<Vec<u32>>,
}

impl Spread<'_, '_> {
    /// Whether each of the `count` parent rows has an accepted value.
    pub fn any(&self, verdicts: Vec<bool>, count: usize) -> Vec<bool> {
        let Some(owners) = &self.owners else { return verdicts };
        let mut found = vec![false; count];
        owners.iter().zip(verdicts).for_each(|(owner, it)| found[*owner as usize] |= it);
        found
    }

    /// The positions of the parent rows with a value that the column does not store.
    pub fn lacking(&self) -> impl Iterator<Item = usize> {
        let rows = if self.column.has_others { &*self.rows } else { &[] };
        let others = self.column.codes(rows).enumerate().filter(|(_, code)| *code == OTHER);
        others.map(|(at, _)| self.owners.as_ref().map_or(at, |owners| owners[at] as usize))
    }
}

impl Elements {
    /// Appends everything but the column of the values, which follows.
    pub fn put(array: u16, shapes: &[u32], out: &mut Vec<u8>) {
        let highest = shapes.iter().copied().max().unwrap_or(0).into();
        (array, highest).put(out);
        Codes::put(shapes.iter().map(|shape| u64::from(*shape)), highest, out);
    }

    pub fn parse(mut bytes: Bytes, rows: usize) -> Option<Elements> {
        let mut rest = &bytes[..];
        let (array, highest): (u16, u64) = Field::take(&mut rest)?;
        bytes = bytes.slice_ref(rest);
        let shapes = Codes::take(&mut bytes, rows, highest)?;
        let values = Column::take(&mut bytes, ELEMENTS_MAX).filter(|_| bytes.is_empty())?;
        Some(Elements { array, shapes, values, starts: OnceLock::new() })
    }

    /// Whether each of `rows` has a value, and each value a row.
    pub fn is_sound(&self, rows: usize) -> bool {
        let count = |row: usize| Some(self.shapes.get(row as Row) / 2).filter(|count| *count > 0);
        let sum = (0..rows).try_fold(0_u64, |sum, row| sum.checked_add(count(row)?));
        sum == Some(self.values.rows as u64) && self.values.is_sound()
    }

    /// Whether a row has exactly these values, apart from those that the column does not store.
    pub fn has(&self, span: Range<Row>, row: Row, found: &RowValues<'_>) -> bool {
        let values = found.reached.values();
        let is_aligned = self.shapes.get(row) % 2 == 1;
        let is_left = span.len() == 1 && self.values.code(span.start) == OTHER;
        (!is_aligned || found.array == Some(self.array) && span.len() == values.len())
            && (is_left
                || span.len() == values.len()
                    && span.zip(values).all(|(at, value)| self.values.has_value(at, value)))
    }
}

impl Column {
    /// Whether a record has several values.
    pub fn has_elements(&self) -> bool {
        self.elements.is_some()
    }

    /// The column with all single values: that of the elements, or else this one.
    pub fn flat(&self) -> &Column {
        self.elements.as_ref().map_or(self, |elements| &elements.values)
    }

    /// A function from a row to the rows of its values in [`Column::flat`].
    pub(in super::super) fn spans(&self) -> impl Fn(Row) -> Range<Row> + '_ {
        let starts = self.elements.as_deref().map(|Elements { shapes, starts, .. }| {
            starts.get_or_init(|| {
                let mut starts = vec![0; self.rows + 1];
                for row in 0..self.rows {
                    starts[row + 1] = starts[row] + (shapes.get(row as Row) / 2) as Row;
                }
                starts
            })
        });
        move |row| starts.map_or(row..row + 1, |it| it[row as usize]..it[row as usize + 1])
    }

    /// The values of `rows`.
    pub(in super::super) fn spread<'r>(&self, rows: &'r [Row]) -> Spread<'_, 'r> {
        match self.has_elements() {
            true => self.spread_with(rows, None),
            false => Spread { column: self, rows: Cow::Borrowed(rows), owners: None },
        }
    }

    /// The values of `rows`. `counts` can have another number of values for each, at least 1. The last one is then
    /// repeated.
    pub(in super::super) fn spread_with(
        &self,
        rows: &[Row],
        counts: Option<&[u32]>,
    ) -> Spread<'_, 'static> {
        // No loop depends on the length of an array, because the processor could not predict its end.
        let span = self.spans();
        let mut end = 0;
        let place = |(at, row): (usize, &Row)| {
            let own = span(*row);
            let first = end;
            end += counts.map_or(own.end - own.start, |counts| counts[at]);
            (first, own)
        };
        let places: Vec<(Row, Range<Row>)> = rows.iter().enumerate().map(place).collect();
        let mut owners = vec![0; end as usize];
        let mut owner = 0;
        places.iter().skip(1).for_each(|(first, _)| owners[*first as usize] = 1);
        let row = |(at, step): (Row, &mut u32)| {
            owner += *step;
            *step = owner;
            let (first, own) = &places[owner as usize];
            (own.start + at - first).min(own.end - 1)
        };
        let rows = (0..end).zip(&mut owners).map(row).collect();
        Spread { column: self.flat(), rows, owners: Some(owners) }
    }

    /// The number of objects in the array whose path has `array_path_len` bytes, if the row has one value for each.
    /// 0 if the row has no value at all.
    pub(in super::super) fn objects(&self, row: Row, array: usize) -> Option<u32> {
        let elements = self.elements.as_ref().filter(|it| usize::from(it.array) == array);
        match elements.map(|elements| elements.shapes.get(row)) {
            Some(shape) if shape % 2 == 1 => Some((shape / 2) as u32),
            _ => (self.code(row) == NULL).then_some(0),
        }
    }

    /// Repeats each of `rows` for each of its distinct values other than null, or once for null if it has none.
    /// Returns these rows, and the row in [`Column::flat`] for each.
    pub(in super::super) fn different_elements(&self, rows: &[Row]) -> (Vec<Row>, Vec<Row>) {
        let mut pairs = (Vec::new(), Vec::new());
        let mut own = Vec::new();
        let flat = self.flat();
        let span = self.spans();
        for row in rows {
            own.extend(span(*row).map(|at| (flat.code(at), at)));
            own.sort_unstable();
            own.dedup_by_key(|(code, _)| *code);
            let has_null = own.len() > 1 && own[0].0 == NULL;
            pairs.extend(own.drain(..).skip(has_null.into()).map(|(_, at)| (*row, at)));
        }
        pairs
    }
}
