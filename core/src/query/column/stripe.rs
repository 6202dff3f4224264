//! The columns of several fields for the same leaves, and selections of their rows.

use std::borrow::Cow;
use std::ops::Range;

use super::{Column, RowIndex, UNSTORED_CODE};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::{FieldPath, PathValues, RecordSource, Target};

/// Columns that begin at the same leaf.
#[derive(Debug)]
pub struct Stripe {
    /// The sequence number of row 0.
    pub first_seq: u64,
    /// Each column with its field.
    pub columns: Vec<(Target, Column)>,
}

/// The rows of a stripe that may match a filter, each list in ascending order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowSelection {
    /// The rows that match.
    pub matched: Vec<RowIndex>,
    /// The rows for which the columns lack a value. Only their records can decide.
    pub undecided: Vec<RowIndex>,
}

impl Stripe {
    /// The column of a field.
    pub fn column(&self, target: &Target) -> Option<&Column> {
        self.columns
            .iter()
            .find(|(column_target, _)| column_target == target)
            .map(|(_, column)| column)
    }

    pub(in super::super) fn required_column(&self, target: &Target) -> Result<&Column> {
        self.column(target).ok_or_else(|| missing_column_error(target.as_str()))
    }

    /// The sequence number of a row.
    pub fn seq(&self, row: RowIndex) -> u64 {
        self.first_seq + u64::from(row)
    }

    /// The rows of the records among the leaves `seqs`, which all columns must reach.
    pub fn record_rows(&self, seqs: &Range<u64>) -> Vec<RowIndex> {
        let row = |seq: u64| (seq - self.first_seq) as usize;
        let mut next = row(seqs.start);
        let end = row(seqs.end);
        // The columns can be of different ages. A record that is erased in one of them has no value there.
        let mut gaps: Vec<_> =
            self.columns.iter().flat_map(|(_, column)| column.ranges_without_document()).collect();
        gaps.sort_unstable_by_key(|gap| gap.start);
        let mut rows = Vec::with_capacity(end - next);
        for gap in gaps.into_iter().chain(std::iter::once(end..end)) {
            rows.extend(next as RowIndex..gap.start.min(end) as RowIndex);
            next = next.max(gap.end);
        }
        rows
    }

    /// Marks a row as undecided if the columns do not store its values of `targets`.
    pub fn mark_rows_without_values(&self, targets: &[Target], selection: &mut RowSelection) {
        for target in targets {
            match self.column(target) {
                Some(column) if !column.scalar_column().has_unstored_values() => {}
                Some(column) => {
                    let scalar_column = column.scalar_column();
                    let element_range_of = column.element_ranges();
                    selection.mark_undecided(|row| {
                        // Only the record has the values without a stored code.
                        element_range_of(row)
                            .any(|element_row| scalar_column.code(element_row) == UNSTORED_CODE)
                    });
                }
                None => selection.mark_undecided(|_| true),
            }
        }
    }

    /// Removes and returns the rows that have no single value for one of `targets`. For a sort or a group, the
    /// values in the objects of an array form one array.
    pub fn take_array_rows<'t>(
        &self,
        targets: impl IntoIterator<Item = &'t Target>,
        rows: &mut Vec<RowIndex>,
    ) -> Vec<RowIndex> {
        let mut array_rows = Vec::new();
        let columns = targets.into_iter().flat_map(|it| self.column(it));
        for column in columns.filter(|column| column.has_array_elements()) {
            array_rows.extend(rows.extract_if(.., |row| column.code(*row) == UNSTORED_CODE));
        }
        array_rows
    }

    /// A row as a record. It has only the values of the columns, and its sequence number.
    pub fn row_as_record(&self, row: RowIndex) -> impl RecordSource + '_ {
        StripeRow { stripe: self, row }
    }
}

impl RowSelection {
    /// Moves the rows for which `is_undecided` returns true from `matched` to `undecided`.
    pub fn mark_undecided(&mut self, is_undecided: impl Fn(RowIndex) -> bool) {
        self.undecided.extend(self.matched.extract_if(.., |row| is_undecided(*row)));
        self.undecided.sort();
    }
}

struct StripeRow<'a> {
    stripe: &'a Stripe,
    row: RowIndex,
}

impl StripeRow<'_> {
    fn value(&self, name: &str) -> Result<Value> {
        let entry = self.stripe.columns.iter().find(|(target, _)| target.as_str() == name);
        let (_, column) = entry.ok_or_else(|| missing_column_error(name))?;
        column.value(column.code(self.row))
    }
}

impl RecordSource for StripeRow<'_> {
    fn key(&self) -> Result<&str> {
        Err(missing_column_error(Target::Key.as_str()))
    }

    fn seq(&self) -> u64 {
        self.stripe.seq(self.row)
    }

    fn time_us(&self) -> Result<i64> {
        let name = Target::Time.as_str();
        Ok(self.value(name)?.as_timestamp().ok_or_else(|| missing_column_error(name))?.micros())
    }

    fn actor(&self) -> Result<Value> {
        self.value(Target::Actor.as_str())
    }

    fn revision(&self) -> Result<Value> {
        self.value(Target::Revision.as_str())
    }

    fn transaction(&self) -> Result<Value> {
        self.value(Target::Transaction.as_str())
    }

    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>> {
        Ok(PathValues::One(Cow::Owned(self.value(path.as_str())?)))
    }
}

/// Cannot occur: a row counts as matched only if the columns have all values that its reader needs.
fn missing_column_error(name: &str) -> Error {
    Error::new(Code::Internal, format!("a row of columns does not contain {name}"))
}
