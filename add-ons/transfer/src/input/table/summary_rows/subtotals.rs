//! Recognises the headings and subtotals between the rows of a ledger or a journal. They have no date, and the first rows
//! of the table show in which columns they are.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::balances::parse_number;
use super::{TOTAL_WORDS, is_in_word_lists, is_same_amount, lowercase_words};
use crate::input::table::rows::TextRow;
use crate::input::table::types::is_missing_value_marker;
use crate::input::table::values::begins_with_date;

/// Where a table has its headings and subtotals.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SubtotalColumns {
    /// The columns before the date in which no dated row has a value.
    headings: BTreeSet<usize>,
    /// The columns in which a label such as `Total for Rent` was next to the sum of the rows above it.
    labels: BTreeSet<usize>,
    /// The hashes of these labels. One such as `Total Energies` could be a name, so it does not count without its own sum.
    label_hashes: BTreeSet<u64>,
    /// The columns of the rows that only had such sums.
    bare_sums: BTreeSet<usize>,
}

/// A row that has only figures, after at most one text.
struct SparseRow {
    text_column: Option<usize>,
    begins_with_total: bool,
    figure_columns: Vec<usize>,
}

impl SparseRow {
    fn parse(cells: &[String]) -> Option<SparseRow> {
        let is_figure =
            |it: &usize| parse_number(&cells[*it]).is_some() && !begins_with_date(&cells[*it]);
        let is_filled =
            |it: &usize| !cells[*it].is_empty() && !is_missing_value_marker(&cells[*it]);
        let mut filled = (0..cells.len()).filter(is_filled).peekable();
        let text_column = filled.next_if(|it| !is_figure(it));
        let first_word = text_column.and_then(|it| lowercase_words(&cells[it]).next());
        Some(SparseRow {
            text_column,
            begins_with_total: first_word.is_some_and(|it| is_in_word_lists(&[TOTAL_WORDS], &it)),
            figure_columns: filled.map(|it| is_figure(&it).then_some(it)).collect::<Option<_>>()?,
        })
    }
}

/// Whether a figure of `row` is the sum of the last rows `above` it.
fn is_sum(row: &TextRow, column_index: usize, above: &[TextRow]) -> bool {
    let figure = |row: &TextRow| row.cells.get(column_index).and_then(|it| parse_number(it));
    let Some(total) = figure(row).filter(|it| *it != 0.0) else { return false };
    let mut sum = 0.0;
    above.iter().rev().filter_map(figure).any(|it| {
        sum += it;
        is_same_amount(sum, total)
    })
}

impl SubtotalColumns {
    pub fn find(first_rows: &[TextRow], date_column: usize) -> Self {
        let is_dated = |row: &&TextRow| row.cells.get(date_column).is_some_and(|it| !it.is_empty());
        let is_unused = |column_index: &usize| {
            let mut dated_rows = first_rows.iter().filter(is_dated);
            dated_rows.all(|row| row.cells[*column_index].is_empty())
        };
        let mut columns = SubtotalColumns {
            headings: (0..date_column).filter(is_unused).collect(),
            ..Self::default()
        };
        // The last row is left to the rules for a footer.
        for (row_index, row) in
            first_rows.iter().enumerate().rev().skip(1).filter(|(_, row)| !is_dated(row))
        {
            let has_sum = |it: &SparseRow| {
                it.figure_columns
                    .iter()
                    .any(|column_index| is_sum(row, *column_index, &first_rows[..row_index]))
            };
            match SparseRow::parse(&row.cells).filter(has_sum) {
                Some(SparseRow { text_column: None, figure_columns, .. }) => {
                    columns.bare_sums.extend(figure_columns)
                }
                Some(SparseRow {
                    text_column: Some(column_index),
                    begins_with_total: true,
                    ..
                }) => {
                    columns.labels.insert(column_index);
                    columns.label_hashes.insert(xxh3_64(row.cells[column_index].as_bytes()));
                }
                _ => {}
            }
        }
        columns
    }

    /// Whether a row without a date is a heading or a subtotal.
    pub fn matches_row(&self, cells: &[String]) -> bool {
        let Some(row) = SparseRow::parse(cells) else { return false };
        match row.text_column {
            None => {
                !self.bare_sums.is_empty()
                    && row.figure_columns.iter().all(|it| self.bare_sums.contains(it))
            }
            Some(column_index) if self.headings.contains(&column_index) => {
                row.begins_with_total || (row.figure_columns.is_empty() && cells.len() > 3)
            }
            Some(column_index) => {
                let label = &cells[column_index];
                let may_be_name =
                    label.split(' ').nth(1).is_some_and(|it| it.starts_with(char::is_uppercase));
                row.begins_with_total
                    && self.labels.contains(&column_index)
                    && (!may_be_name || self.label_hashes.contains(&xxh3_64(label.as_bytes())))
            }
        }
    }
}
