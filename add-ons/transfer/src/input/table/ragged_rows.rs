//! Bank statements whose rows do not have the length of their header. A single such row is broken, but many
//! are a habit of the bank.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::number;
use super::rows::{Dialect, RowSplitter, TableSample, TextRow};
use super::summary_rows::begins_like_summary;
use super::values::{begins_with_date, is_data_value};

/// The numbers of fields that a row can have, in a table with these `column_count` whose header has `header_field_count` fields.
pub fn allowed_field_counts(
    first_rows: &[TextRow],
    dialect: Dialect,
    column_count: usize,
    header_field_count: usize,
) -> RangeInclusive<usize> {
    if first_rows.iter().all(|row| (column_count..=header_field_count).contains(&row.cells.len())) {
        return column_count..=header_field_count;
    }
    let looks_like_payment = |row: &&TextRow| {
        row.cells.len() > 2
            && row.cells.len() * 3 > column_count
            && row.cells.iter().any(|it| begins_with_date(it))
    };
    let payment_rows: Vec<&TextRow> = first_rows
        .iter()
        .filter(looks_like_payment)
        .filter(|row| row.cells.iter().filter(|it| is_data_value(it)).count() > 1)
        .collect();
    let lengths = || payment_rows.iter().map(|row| row.cells.len());

    // If a field in the middle is missing or added, texts and numbers change their columns.
    let is_aligned = |row: &&TextRow| {
        row.cells.iter().take(column_count).enumerate().filter(|(_, cell)| !cell.is_empty()).all(
            |(column_index, cell)| {
                let regular_rows = payment_rows
                    .iter()
                    .filter(|it| (column_count..=header_field_count).contains(&it.cells.len()));
                let mut others = regular_rows
                    .map(|it| &it.cells[column_index])
                    .filter(|it| !it.is_empty())
                    .peekable();
                others.peek().is_none() || others.any(|it| is_data_value(it) == is_data_value(cell))
            },
        )
    };
    let is_last_cell_mostly_empty =
        payment_rows.iter().filter(|row| row.cells.last().is_some_and(String::is_empty)).count()
            * 2
            > payment_rows.len();
    let is_systematic = |is_irregular_length: &dyn Fn(usize) -> bool| {
        let irregular_rows: Vec<&TextRow> = payment_rows
            .iter()
            .copied()
            .filter(|row| is_irregular_length(row.cells.len()))
            .collect();
        irregular_rows.len() >= payment_rows.len().clamp(1, 2)
            && (irregular_rows.len() * 5 >= payment_rows.len()
                || irregular_rows
                    .iter()
                    .all(|row| row.cells.len() + 1 == column_count && is_last_cell_mostly_empty))
            && irregular_rows.iter().all(is_aligned)
    };
    let may_have_split_number = dialect.separator == b','
        && payment_rows.iter().any(|row| {
            row.cells.len() > header_field_count && row.cells.windows(2).any(is_split_number)
        });
    let shortest = lengths().min().filter(|_| is_systematic(&|length| length < column_count));
    let longest = lengths()
        .max()
        .filter(|_| !may_have_split_number && is_systematic(&|length| length > header_field_count));
    shortest.unwrap_or(column_count)..=longest.unwrap_or(header_field_count)
}

/// Whether an unquoted separator seems to have moved values behind the named `column_count`. This can happen if the header ends with a
/// separator, so that it has `header_field_count` fields, and the rows do not.
pub fn has_shifted_rows(
    first_rows: &[TextRow],
    dialect: Dialect,
    column_count: usize,
    header_field_count: usize,
) -> bool {
    let dated_rows =
        || first_rows.iter().filter(|row| row.cells.iter().any(|it| begins_with_date(it)));
    let regular_row_count = dated_rows().filter(|row| row.cells.len() == column_count).count();
    let (empty, filled): (Vec<&[String]>, Vec<&[String]>) = dated_rows()
        .filter(|row| (column_count + 1..=header_field_count).contains(&row.cells.len()))
        .map(|row| &row.cells[column_count..])
        .partition(|rest| rest.iter().all(String::is_empty));
    if filled.is_empty() || regular_row_count < filled.len() || regular_row_count <= empty.len() {
        return false;
    }
    // Many rows with an additional text are a habit. An additional figure is more likely the last amount of its row.
    filled.iter().copied().flatten().any(|it| is_data_value(it))
        || *allowed_field_counts(first_rows, dialect, column_count, column_count).end()
            == column_count
}

/// Whether two cells could be one number with a comma.
fn is_split_number(pair: &[String]) -> bool {
    let digits = pair[1].bytes().take_while(u8::is_ascii_digit).count();
    let joined = pair.join(",");
    let amount = number::strip_accounting_notation(&joined);
    (1..=3).contains(&digits)
        && !pair[0].is_empty()
        && [number::DecimalSeparator::Point, number::DecimalSeparator::Comma]
            .into_iter()
            .any(|it| amount.parse(it).is_some())
}

/// A row that only continues a text of the payment above it.
#[derive(Clone, Debug)]
pub struct ContinuationRow {
    pub line: u64,
    pub column_index: usize,
    pub text: String,
}

/// The continuations by the line of their payment. `date_column` is the column of the dates.
pub fn find_continuations(
    rows: TableSample<'_>,
    dialect: Dialect,
    date_column: usize,
    is_text: impl Fn(usize) -> bool,
) -> BTreeMap<u64, Vec<ContinuationRow>> {
    let mut found = BTreeMap::<u64, Vec<ContinuationRow>>::new();
    let mut splitter = RowSplitter::new(dialect);
    let mut payment_row = None;
    for row in rows.rows(dialect) {
        // A continuation begins with an empty field.
        if !row.text.starts_with(&[dialect.separator]) && !row.text.starts_with(b"\"\"") {
            payment_row = Some(row);
            continue;
        }
        let mut cells =
            |text| splitter.split(text).map(|()| splitter.fields.texts()).unwrap_or_default();
        let row_cells = cells(row.text);
        let filled: Vec<usize> =
            (0..row_cells.len()).filter(|index| !row_cells[*index].is_empty()).collect();
        if let (&[column_index], Some(payment_row)) = (&filled[..], payment_row)
            && column_index != date_column
            && is_text(column_index)
            && !begins_like_summary(&row_cells[column_index])
            && cells(payment_row.text).get(date_column).is_some_and(|it| begins_with_date(it))
        {
            found.entry(payment_row.line).or_default().push(ContinuationRow {
                line: row.line,
                column_index,
                text: row_cells[column_index].clone(),
            });
        } else {
            payment_row = Some(row);
        }
    }
    found
}
