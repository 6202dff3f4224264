//! The values in the objects of arrays. If a record of a stripe has several values for a field, the column
//! gets a second one with the values of all rows, one after the other. Conditions and functions use that one,
//! and need no records. A column stores each value as an integer, its *code*.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;

use super::packed_codes::PackedCodes;
use super::{COLUMN_ROWS_MAX, Column, NULL_CODE, RowIndex, UNSTORED_CODE};
use crate::disk::fields::BinaryField;
use crate::error::Result;
use crate::query::{PathValues, RecordSource, Target};

/// The maximum number of elements in a column.
const ELEMENTS_MAX: u64 = 32 * COLUMN_ROWS_MAX;

/// The values of all rows.
#[derive(Clone, Debug)]
pub(super) struct ElementColumn {
    /// The length of the beginning of the field's name that names an array. 0 if no row is aligned.
    array_path_len: u16,
    /// For each row, twice the number of its values. Plus 1 if it is *aligned*: it has one value for each object of
    /// the array. So the columns of several fields of these objects show which values belong together.
    value_counts_and_flags: PackedCodes,
    pub values: Column,
    /// The first value of each row, and the end of the last one.
    row_start_offsets: OnceLock<Vec<RowIndex>>,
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
    pub parent_positions: Option<Vec<u32>>,
}

impl FlattenedRows<'_, '_> {
    /// Whether each of the `count` parent rows has an accepted value.
    pub fn any_per_parent(&self, accepted: Vec<bool>, count: usize) -> Vec<bool> {
        let Some(parents) = &self.parent_positions else { return accepted };
        let mut any_accepted = vec![false; count];
        parents.iter().zip(accepted).for_each(|(parent, it)| any_accepted[*parent as usize] |= it);
        any_accepted
    }

    /// The positions of the parent rows with a value that the column does not store.
    pub fn rows_with_unstored_values(&self) -> impl Iterator<Item = usize> {
        let rows = if self.column.has_unstored { &*self.rows } else { &[] };
        let unstored =
            self.column.codes(rows).enumerate().filter(|(_, code)| *code == UNSTORED_CODE);
        unstored.map(|(index, _)| {
            self.parent_positions.as_ref().map_or(index, |parents| parents[index] as usize)
        })
    }
}

impl ElementColumn {
    /// Appends everything but the column of the values, which follows.
    pub fn encode(array_path_len: u16, counts_and_flags: &[u32], out: &mut Vec<u8>) {
        let max_code = counts_and_flags.iter().copied().max().unwrap_or(0).into();
        (array_path_len, max_code).encode_to(out);
        PackedCodes::encode(
            counts_and_flags.iter().map(|count_and_flag| u64::from(*count_and_flag)),
            max_code,
            out,
        );
    }

    pub fn parse(mut bytes: Bytes, row_count: usize) -> Option<ElementColumn> {
        let mut rest = &bytes[..];
        let (array_path_len, max_code): (u16, u64) = BinaryField::decode_from(&mut rest)?;
        bytes = bytes.slice_ref(rest);
        let counts_and_flags = PackedCodes::take_from_front(&mut bytes, row_count, max_code)?;
        let values =
            Column::take_from_front(&mut bytes, ELEMENTS_MAX).filter(|_| bytes.is_empty())?;
        Some(ElementColumn {
            array_path_len,
            value_counts_and_flags: counts_and_flags,
            values,
            row_start_offsets: OnceLock::new(),
        })
    }

    /// Whether each of the `row_count` rows has a value, and each value a row.
    pub fn is_valid(&self, row_count: usize) -> bool {
        let count = |row: usize| {
            Some(self.value_counts_and_flags.get(row as RowIndex) / 2).filter(|count| *count > 0)
        };
        let sum = (0..row_count).try_fold(0_u64, |sum, row| sum.checked_add(count(row)?));
        sum == Some(self.values.row_count as u64) && self.values.is_valid()
    }

    /// Whether a row has exactly these values, apart from those that the column does not store.
    pub fn is_consistent_with(
        &self,
        element_rows: Range<RowIndex>,
        row: RowIndex,
        row_values: &RowValues<'_>,
    ) -> bool {
        let values = row_values.path_values.values();
        let is_aligned = self.value_counts_and_flags.get(row) % 2 == 1;
        let is_unstored =
            element_rows.len() == 1 && self.values.code(element_rows.start) == UNSTORED_CODE;
        (!is_aligned
            || row_values.array_path_len == Some(self.array_path_len)
                && element_rows.len() == values.len())
            && (is_unstored
                || element_rows.len() == values.len()
                    && element_rows
                        .zip(values)
                        .all(|(element_row, value)| self.values.row_has_value(element_row, value)))
    }
}

impl Column {
    /// Whether a record has several values.
    pub fn has_array_elements(&self) -> bool {
        self.element_column.is_some()
    }

    /// The column with all single values: that of the elements, or else this one.
    pub fn scalar_column(&self) -> &Column {
        self.element_column.as_ref().map_or(self, |elements| &elements.values)
    }

    /// A function from a row to the rows of its values in [`Column::scalar_column`].
    pub(in super::super) fn element_ranges(&self) -> impl Fn(RowIndex) -> Range<RowIndex> + '_ {
        let starts = self.element_column.as_deref().map(
            |ElementColumn {
                 value_counts_and_flags: counts_and_flags,
                 row_start_offsets: starts,
                 ..
             }| {
                starts.get_or_init(|| {
                    let mut starts = vec![0; self.row_count + 1];
                    for row in 0..self.row_count {
                        starts[row + 1] =
                            starts[row] + (counts_and_flags.get(row as RowIndex) / 2) as RowIndex;
                    }
                    starts
                })
            },
        );
        move |row| starts.map_or(row..row + 1, |it| it[row as usize]..it[row as usize + 1])
    }

    /// The values of `rows`.
    pub(in super::super) fn flatten<'r>(&self, rows: &'r [RowIndex]) -> FlattenedRows<'_, 'r> {
        match self.has_array_elements() {
            true => self.flatten_padded(rows, None),
            false => {
                FlattenedRows { column: self, rows: Cow::Borrowed(rows), parent_positions: None }
            }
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
        let element_range_of = self.element_ranges();
        let mut end = 0;
        let locate = |(index, row): (usize, &RowIndex)| {
            let source_range = element_range_of(*row);
            let first = end;
            end += counts.map_or(source_range.end - source_range.start, |counts| counts[index]);
            (first, source_range)
        };
        let locations: Vec<(RowIndex, Range<RowIndex>)> =
            rows.iter().enumerate().map(locate).collect();
        let mut parents = vec![0; end as usize];
        let mut parent = 0;
        locations.iter().skip(1).for_each(|(first, _)| parents[*first as usize] = 1);
        let next_source_row = |(index, parent_slot): (RowIndex, &mut u32)| {
            parent += *parent_slot;
            *parent_slot = parent;
            let (first, source_range) = &locations[parent as usize];
            (source_range.start + index - first).min(source_range.end - 1)
        };
        let rows = (0..end).zip(&mut parents).map(next_source_row).collect();
        FlattenedRows { column: self.scalar_column(), rows, parent_positions: Some(parents) }
    }

    /// The number of objects in the array whose path has `array_path_len` bytes, if the row has one value for each.
    /// 0 if the row has no value at all.
    pub(in super::super) fn object_count(
        &self,
        row: RowIndex,
        array_path_len: usize,
    ) -> Option<u32> {
        let elements = self
            .element_column
            .as_ref()
            .filter(|it| usize::from(it.array_path_len) == array_path_len);
        match elements.map(|elements| elements.value_counts_and_flags.get(row)) {
            Some(count_and_flag) if count_and_flag % 2 == 1 => Some((count_and_flag / 2) as u32),
            _ => (self.code(row) == NULL_CODE).then_some(0),
        }
    }

    /// Repeats each of `rows` for each of its distinct values other than null, or once for null if it has none.
    /// Returns these rows, and the row in [`Column::scalar_column`] for each.
    pub(in super::super) fn distinct_elements(
        &self,
        rows: &[RowIndex],
    ) -> (Vec<RowIndex>, Vec<RowIndex>) {
        let mut pairs = (Vec::new(), Vec::new());
        let mut row_codes = Vec::new();
        let scalar_column = self.scalar_column();
        let element_range_of = self.element_ranges();
        for row in rows {
            row_codes.extend(
                element_range_of(*row)
                    .map(|element_row| (scalar_column.code(element_row), element_row)),
            );
            row_codes.sort_unstable();
            row_codes.dedup_by_key(|(code, _)| *code);
            let has_null = row_codes.len() > 1 && row_codes[0].0 == NULL_CODE;
            pairs.extend(
                row_codes
                    .drain(..)
                    .skip(has_null.into())
                    .map(|(_, element_row)| (*row, element_row)),
            );
        }
        pairs
    }
}
