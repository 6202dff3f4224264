//! The values in the objects of arrays. If a record of a stripe has several values for a field, the column gets a
//! second one with the values of all rows, one after the other. Conditions and functions use that one, and need no
//! records.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;

use super::packed_codes::PackedCodes;
use super::{Column, NULL_CODE, ROWS_MAX, RowIndex, UNSTORED_CODE};
use crate::disk::fields::Field;
use crate::error::Result;
use crate::query::{PathValues, RecordSource, Target};

/// The maximum number of elements in a column.
const ELEMENTS_MAX: u64 = 32 * ROWS_MAX;

/// The values of all rows.
#[derive(Clone, Debug)]
pub(super) struct ElementColumn {
    /// The length of the beginning of the field's name that names an array. 0 if no row is aligned.
    array_path_len: u16,
    /// For each row, twice the number of its values. Plus 1 if it is *aligned*: it has one value for each object of
    /// the array. So the columns of several fields of these objects show which values belong together.
    shapes: PackedCodes,
    pub values: Column,
    /// The first value of each row, and the end of the last one.
    starts: OnceLock<Vec<RowIndex>>,
}

/// The values of one field in one record.
pub struct RowValues<'a> {
    pub(super) path_values: PathValues<'a>,
    /// The length of the name of the array, if there is one value for each of its objects.
    pub(super) array_path_len: Option<u16>,
}

impl<'a> RowValues<'a> {
    /// The values of a record whose document was read.
    #[inline]
    pub fn from_record(record: &'a impl RecordSource, target: &Target) -> Result<Self> {
        if let Some(path) = target.field()
            && let Some((array_path_len, path_values)) =
                PathValues::in_one_array(record.document()?, path)?
        {
            return Ok(RowValues { path_values, array_path_len: array_path_len.try_into().ok() });
        }
        record.values(target).map(RowValues::from)
    }
}

impl<'a> From<PathValues<'a>> for RowValues<'a> {
    fn from(path_values: PathValues<'a>) -> Self {
        RowValues { path_values, array_path_len: None }
    }
}

/// The values of some rows, as rows of a column without elements.
pub(in super::super) struct FlattenedRows<'c, 'r> {
    pub column: &'c Column,
    pub rows: Cow<'r, [RowIndex]>,
    /// For each value, the position of its row among the given ones. `None` if each has one value.
    pub parents: Option<Vec<u32>>,
}

impl FlattenedRows<'_, '_> {
    /// Whether each of the `count` parent rows has an accepted value.
    pub fn any_per_parent(&self, accepted: Vec<bool>, count: usize) -> Vec<bool> {
        let Some(parents) = &self.parents else { return accepted };
        let mut any_accepted = vec![false; count];
        parents.iter().zip(accepted).for_each(|(parent, it)| any_accepted[*parent as usize] |= it);
        any_accepted
    }

    /// The positions of the parent rows with a value that the column does not store.
    pub fn unstored_rows(&self) -> impl Iterator<Item = usize> {
        let rows = if self.column.has_unstored { &*self.rows } else { &[] };
        let unstored =
            self.column.codes(rows).enumerate().filter(|(_, code)| *code == UNSTORED_CODE);
        unstored.map(|(at, _)| self.parents.as_ref().map_or(at, |parents| parents[at] as usize))
    }
}

impl ElementColumn {
    /// Appends everything but the column of the values, which follows.
    pub fn put(array_path_len: u16, shapes: &[u32], out: &mut Vec<u8>) {
        let highest = shapes.iter().copied().max().unwrap_or(0).into();
        (array_path_len, highest).put(out);
        PackedCodes::put(shapes.iter().map(|shape| u64::from(*shape)), highest, out);
    }

    pub fn parse(mut bytes: Bytes, rows: usize) -> Option<ElementColumn> {
        let mut rest = &bytes[..];
        let (array_path_len, highest): (u16, u64) = Field::take(&mut rest)?;
        bytes = bytes.slice_ref(rest);
        let shapes = PackedCodes::take(&mut bytes, rows, highest)?;
        let values = Column::take(&mut bytes, ELEMENTS_MAX).filter(|_| bytes.is_empty())?;
        Some(ElementColumn { array_path_len, shapes, values, starts: OnceLock::new() })
    }

    /// Whether each of `rows` has a value, and each value a row.
    pub fn is_valid(&self, rows: usize) -> bool {
        let count =
            |row: usize| Some(self.shapes.get(row as RowIndex) / 2).filter(|count| *count > 0);
        let sum = (0..rows).try_fold(0_u64, |sum, row| sum.checked_add(count(row)?));
        sum == Some(self.values.rows as u64) && self.values.is_valid()
    }

    /// Whether a row has exactly these values, apart from those that the column does not store.
    pub fn is_consistent_with(
        &self,
        span: Range<RowIndex>,
        row: RowIndex,
        row_values: &RowValues<'_>,
    ) -> bool {
        let values = row_values.path_values.values();
        let is_aligned = self.shapes.get(row) % 2 == 1;
        let is_unstored = span.len() == 1 && self.values.code(span.start) == UNSTORED_CODE;
        (!is_aligned
            || row_values.array_path_len == Some(self.array_path_len) && span.len() == values.len())
            && (is_unstored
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
    pub fn flat_column(&self) -> &Column {
        self.elements.as_ref().map_or(self, |elements| &elements.values)
    }

    /// A function from a row to the rows of its values in [`Column::flat_column`].
    pub(in super::super) fn element_ranges(&self) -> impl Fn(RowIndex) -> Range<RowIndex> + '_ {
        let starts = self.elements.as_deref().map(|ElementColumn { shapes, starts, .. }| {
            starts.get_or_init(|| {
                let mut starts = vec![0; self.rows + 1];
                for row in 0..self.rows {
                    starts[row + 1] = starts[row] + (shapes.get(row as RowIndex) / 2) as RowIndex;
                }
                starts
            })
        });
        move |row| starts.map_or(row..row + 1, |it| it[row as usize]..it[row as usize + 1])
    }

    /// The values of `rows`.
    pub(in super::super) fn flatten<'r>(&self, rows: &'r [RowIndex]) -> FlattenedRows<'_, 'r> {
        match self.has_elements() {
            true => self.flatten_padded(rows, None),
            false => FlattenedRows { column: self, rows: Cow::Borrowed(rows), parents: None },
        }
    }

    /// The values of `rows`. `counts` can have another number of values for each, at least 1. The last one is then
    /// repeated.
    pub(in super::super) fn flatten_padded(
        &self,
        rows: &[RowIndex],
        counts: Option<&[u32]>,
    ) -> FlattenedRows<'_, 'static> {
        // No loop depends on the length of an array, because the processor could not predict its end.
        let span = self.element_ranges();
        let mut end = 0;
        let locate = |(at, row): (usize, &RowIndex)| {
            let source_range = span(*row);
            let first = end;
            end += counts.map_or(source_range.end - source_range.start, |counts| counts[at]);
            (first, source_range)
        };
        let locations: Vec<(RowIndex, Range<RowIndex>)> =
            rows.iter().enumerate().map(locate).collect();
        let mut parents = vec![0; end as usize];
        let mut parent = 0;
        locations.iter().skip(1).for_each(|(first, _)| parents[*first as usize] = 1);
        let row = |(at, step): (RowIndex, &mut u32)| {
            parent += *step;
            *step = parent;
            let (first, source_range) = &locations[parent as usize];
            (source_range.start + at - first).min(source_range.end - 1)
        };
        let rows = (0..end).zip(&mut parents).map(row).collect();
        FlattenedRows { column: self.flat_column(), rows, parents: Some(parents) }
    }

    /// The number of objects in the array whose path has `array_path_len` bytes, if the row has one value for each.
    /// 0 if the row has no value at all.
    pub(in super::super) fn object_count(
        &self,
        row: RowIndex,
        array_path_len: usize,
    ) -> Option<u32> {
        let elements =
            self.elements.as_ref().filter(|it| usize::from(it.array_path_len) == array_path_len);
        match elements.map(|elements| elements.shapes.get(row)) {
            Some(shape) if shape % 2 == 1 => Some((shape / 2) as u32),
            _ => (self.code(row) == NULL_CODE).then_some(0),
        }
    }

    /// Repeats each of `rows` for each of its distinct values other than null, or once for null if it has none.
    /// Returns these rows, and the row in [`Column::flat_column`] for each.
    pub(in super::super) fn distinct_elements(
        &self,
        rows: &[RowIndex],
    ) -> (Vec<RowIndex>, Vec<RowIndex>) {
        let mut pairs = (Vec::new(), Vec::new());
        let mut row_codes = Vec::new();
        let flat = self.flat_column();
        let span = self.element_ranges();
        for row in rows {
            row_codes.extend(span(*row).map(|at| (flat.code(at), at)));
            row_codes.sort_unstable();
            row_codes.dedup_by_key(|(code, _)| *code);
            let has_null = row_codes.len() > 1 && row_codes[0].0 == NULL_CODE;
            pairs.extend(row_codes.drain(..).skip(has_null.into()).map(|(_, at)| (*row, at)));
        }
        pairs
    }
}
