//! The columns of several fields for the same leaves, and selections of their rows.

use std::borrow::Cow;
use std::ops::Range;

use super::{Column, OTHER, Row};
use crate::document::Value;
use crate::error::{Code, Error, Result};
use crate::query::{FieldPath, Reached, Source, Target};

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
pub struct Selection {
    /// The rows that match.
    pub sure: Vec<Row>,
    /// The rows for which the columns lack a value. Only their records can decide.
    pub unsure: Vec<Row>,
}

impl Stripe {
    /// The column of a field.
    pub fn column(&self, target: &Target) -> Option<&Column> {
        self.columns.iter().find(|(own, _)| own == target).map(|(_, column)| column)
    }

    pub(in super::super) fn needed(&self, target: &Target) -> Result<&Column> {
        self.column(target).ok_or_else(|| absent(target.as_str()))
    }

    /// The sequence number of a row.
    pub fn seq(&self, row: Row) -> u64 {
        self.first_seq + u64::from(row)
    }

    /// The rows of the records among the leaves `seqs`, which all columns must reach.
    pub fn records(&self, seqs: &Range<u64>) -> Vec<Row> {
        let row = |seq: u64| (seq - self.first_seq) as usize;
        let mut next = row(seqs.start);
        let end = row(seqs.end);
        // The columns can be of different ages. A record that is erased in one of them has no value there.
        let mut gaps: Vec<_> = self.columns.iter().flat_map(|(_, column)| column.gaps()).collect();
        gaps.sort_unstable_by_key(|gap| gap.start);
        let mut rows = Vec::with_capacity(end - next);
        for gap in gaps.into_iter().chain(std::iter::once(end..end)) {
            rows.extend(next as Row..gap.start.min(end) as Row);
            next = next.max(gap.end);
        }
        rows
    }

    /// Marks a row as undecided if the columns do not store its values of `targets`.
    pub fn require(&self, targets: &[Target], selection: &mut Selection) {
        for target in targets {
            match self.column(target) {
                Some(column) if !column.flat().has_others() => {}
                Some(column) => {
                    let flat = column.flat();
                    let span = column.spans();
                    selection.doubt(|row| span(row).any(|at| flat.code(at) == OTHER));
                }
                None => selection.doubt(|_| true),
            }
        }
    }

    /// Removes and returns the rows that have no single value for one of `targets`. For a sort or a group, the
    /// values in the objects of an array form one array.
    pub fn take_arrays<'t>(
        &self,
        targets: impl IntoIterator<Item = &'t Target>,
        rows: &mut Vec<Row>,
    ) -> Vec<Row> {
        let mut taken = Vec::new();
        let columns = targets.into_iter().flat_map(|it| self.column(it));
        for column in columns.filter(|column| column.has_elements()) {
            taken.extend(rows.extract_if(.., |row| column.code(*row) == OTHER));
        }
        taken
    }

    /// A row as a record. It has only the values of the columns, and its sequence number.
    pub fn source(&self, row: Row) -> impl Source + '_ {
        RowOf { stripe: self, row }
    }
}

impl Selection {
    /// Moves the rows for which `is_undecided` returns true from `matched` to `undecided`.
    pub fn doubt(&mut self, is_unsure: impl Fn(Row) -> bool) {
        self.unsure.extend(self.sure.extract_if(.., |row| is_unsure(*row)));
        self.unsure.sort();
    }
}

struct RowOf<'a> {
    stripe: &'a Stripe,
    row: Row,
}

impl RowOf<'_> {
    fn value(&self, name: &str) -> Result<Value> {
        let found = self.stripe.columns.iter().find(|(target, _)| target.as_str() == name);
        let (_, column) = found.ok_or_else(|| absent(name))?;
        column.value(column.code(self.row))
    }
}

impl Source for RowOf<'_> {
    fn key(&self) -> Result<&str> {
        Err(absent(Target::Key.as_str()))
    }

    fn seq(&self) -> u64 {
        self.stripe.seq(self.row)
    }

    fn time_us(&self) -> Result<i64> {
        let name = Target::Time.as_str();
        Ok(self.value(name)?.as_timestamp().ok_or_else(|| absent(name))?.micros())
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

    fn field(&self, path: &FieldPath) -> Result<Reached<'_>> {
        Ok(Reached::One(Cow::Owned(self.value(path.as_str())?)))
    }
}

/// Cannot occur: a row counts as matched only if the columns have all values that its reader needs.
fn absent(name: &str) -> Error {
    Error::new(Code::Internal, format!("a row of columns does not contain {name}"))
}
