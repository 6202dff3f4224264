//! Finds where the table of a bank statement begins. Banks write the account, the period and balances above
//! the header, or no header.

mod account;

pub use self::account::find_account;
use super::header::SAMPLE_ROW_COUNT;
use super::number::{self, DecimalSeparator};
use super::rows::{Dialect, TableSample, TextRow};
use super::statement_sections::{BANK_STATEMENT_BYTES_MAX, is_dated_header};
use super::values::{begins_with_date, has_payment_columns, is_data_value};

/// Number of rows below a header that are compared with it.
const COMPARED_ROWS_BELOW_HEADER: usize = 10;
/// A row above the header can have a label and the two dates of a period. With more cells, it looks like a record.
const LABELLED_CELLS_MAX: usize = 3;
/// More records above a header are another table, which must not be left out.
const RECORDS_ABOVE_MAX: usize = 2;

/// The beginning of a table.
#[derive(Clone, Copy)]
pub struct TableStart {
    pub separator: u8,
    /// The line of the header, or of the first row if there is none.
    pub line: u64,
    /// The number of names, or of fields if there is no header.
    pub column_count: usize,
    pub has_header: bool,
    /// Whether lines with text are above it.
    pub has_preamble: bool,
}

/// The median number of fields. There is at least one row.
fn median_field_count(rows: &[TextRow]) -> usize {
    let mut lengths: Vec<usize> = rows.iter().map(|row| row.cells.len()).collect();
    lengths.sort_unstable();
    lengths[lengths.len() / 2]
}

fn has_data_value(row: &TextRow) -> bool {
    row.cells.iter().any(|cell| is_data_value(cell))
}

fn has_date(row: &TextRow) -> bool {
    row.cells.iter().any(|cell| begins_with_date(cell))
}

/// The beginning with the one of `separators` that gives most columns. Returns `None` if it is not evident.
pub fn find_table_start(
    sample: TableSample<'_>,
    dialect: Dialect,
    separators: &[u8],
) -> Option<TableStart> {
    let start_for_separator = |separator: &u8| {
        let dialect = Dialect { separator: *separator, ..dialect };
        memchr::memchr(
            *separator,
            &sample.text[..sample.text.len().min(BANK_STATEMENT_BYTES_MAX)],
        )?;
        let end_line = sample.first_line + SAMPLE_ROW_COUNT as u64;
        let length = sample.rows(dialect).take_while(|row| row.line < end_line).last()?.next_offset;
        let rows: Vec<TextRow> =
            TableSample { text: &sample.text[..length], ..sample }.text_rows(dialect).collect();
        let header_row_index = find_dated_header(&rows)
            .or_else(|| find_widest_header(&rows))
            .or_else(|| find_header_without_rows(&rows))
            .or_else(|| has_numbered_header(&rows).then_some(0));
        // A comment can describe the header below it.
        let is_comment = |row_index: usize| {
            let is_header = |next: &TextRow| {
                next.nonempty_count() == rows[row_index].nonempty_count() && !has_data_value(next)
            };
            rows[row_index].cells[0].starts_with("# ")
                && rows[row_index].cells[0].contains(':')
                && rows.get(row_index + 1).is_some_and(is_header)
        };
        let header_row_index =
            header_row_index.map(|row_index| row_index + usize::from(is_comment(row_index)));
        let row_index = header_row_index.or_else(|| find_first_record(&rows))?;
        let column_count = if header_row_index.is_some() {
            rows[row_index].nonempty_count()
        } else {
            median_field_count(&rows[row_index..])
        };
        // A line with wrong quotes could be the header.
        let has_quote_error = sample
            .rows(dialect)
            .take_while(|row| row.line < rows[row_index].line)
            .any(|row| row.quote_error.is_some());
        (header_row_index.is_some() || !has_quote_error).then_some(TableStart {
            separator: *separator,
            line: rows[row_index].line,
            column_count,
            has_header: header_row_index.is_some(),
            has_preamble: row_index > 0,
        })
    };
    let mut found: Vec<TableStart> = separators.iter().filter_map(start_for_separator).collect();
    // A decimal comma can split a row into two parts that look like names.
    let rank = |start: &TableStart| {
        (start.has_header && start.column_count > 2, start.column_count, start.has_header)
    };
    found.sort_by_key(rank);
    found.pop().filter(|best| found.last().is_none_or(|second| rank(second) < rank(best)))
}

/// The index of the widest header that names a column of dates, among those before the first records.
fn find_dated_header(rows: &[TextRow]) -> Option<usize> {
    let is_record = |row: &TextRow| {
        row.nonempty_count() > 2
            && (begins_with_date(&row.cells[0])
                || (row.nonempty_count() > LABELLED_CELLS_MAX && has_date(row)))
    };
    let end = (0..rows.len())
        .filter(|row_index| is_record(&rows[*row_index]))
        .nth(2 * RECORDS_ABOVE_MAX)
        .unwrap_or(rows.len());
    let widest = (0..end)
        .rev()
        .filter(|row_index| is_dated_header(&rows[*row_index], &rows[row_index + 1..]))
        .max_by_key(|row_index| rows[*row_index].nonempty_count())?;
    rows.iter().position(|row| row.cells == rows[widest].cells)
}

/// Whether the first row counts the columns from 0, as pandas writes it for a statement without names.
fn has_numbered_header(rows: &[TextRow]) -> bool {
    let [first, second, ..] = rows else { return false };
    first.cells.len() > 2
        && first
            .cells
            .iter()
            .enumerate()
            .all(|(column_index, cell)| *cell == column_index.to_string())
        && has_date(second)
}

/// The index of the header in the statement of a month without payments. Only narrower rows are around it.
fn find_header_without_rows(rows: &[TextRow]) -> Option<usize> {
    let row_index = (0..rows.len()).max_by_key(|row_index| rows[*row_index].nonempty_count())?;
    let is_widest =
        rows.iter().filter(|row| row.nonempty_count() >= rows[row_index].nonempty_count()).count()
            == 1;
    (is_widest
        && !has_data_value(&rows[row_index])
        && has_payment_columns(rows[row_index].cells.iter()))
    .then_some(row_index)
}

/// The index of the header: the row with most names and no value, if rows with values follow, and those above
/// are different.
fn find_widest_header(rows: &[TextRow]) -> Option<usize> {
    let (row_index, header) = rows
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, row)| !has_data_value(row))
        .max_by_key(|(_, row)| row.nonempty_count())?;
    let name_count = header.nonempty_count();
    let below: Vec<&TextRow> = rows[row_index + 1..]
        .iter()
        .filter(|row| row.nonempty_count() > 1)
        .take(COMPARED_ROWS_BELOW_HEADER)
        .collect();
    let fits = |row: &&&TextRow| {
        (name_count..=header.cells.len() + 1).contains(&row.cells.len()) && has_data_value(row)
    };
    let is_dated = below.first().is_some_and(|row| fits(&row) && has_date(row));
    let is_followed_by_records = is_dated || below.iter().filter(fits).count() * 2 > below.len();
    let is_different = |row: &TextRow| match has_data_value(row) {
        _ if row.cells.len() != header.cells.len() => true,
        true => {
            row.nonempty_count() < name_count
                || !is_data_value(&row.cells[0]) && is_dated && has_data_value(&rows[0])
        }
        false => row.nonempty_count() * 3 <= name_count * 2,
    };
    let is_record = |row: &&TextRow| {
        begins_with_date(&row.cells[0])
            || (row.nonempty_count() > LABELLED_CELLS_MAX && has_date(row))
    };
    let above = &rows[..row_index];
    // Without dates, only a few lines are taken for a preamble, because records cannot be recognised.
    let records_above_count = above
        .iter()
        .filter(|row| {
            is_record(row) || (!below.iter().any(|it| has_date(it)) && has_data_value(row))
        })
        .count();
    (name_count > 1
        && is_followed_by_records
        && records_above_count <= RECORDS_ABOVE_MAX
        && above.iter().all(is_different))
    .then_some(row_index)
}

/// The index of the first row, if it has a date and a number where the rows below have them. Only titles and
/// labels can be above it.
fn find_first_record(rows: &[TextRow]) -> Option<usize> {
    let width = rows.first().map(|_| median_field_count(rows))?;
    let row_index = rows.iter().position(|row| {
        row.nonempty_count() > 1
            && (row.cells.len() >= width
                || row.nonempty_count() > LABELLED_CELLS_MAX
                || begins_with_date(&row.cells[0]))
    })?;
    if rows[..row_index]
        .iter()
        .any(|row| row.nonempty_count() > 1 && !has_data_value(row) && !row.cells[0].ends_with(':'))
    {
        return None;
    }
    let first = &rows[row_index].cells;
    let date_column = first.iter().position(|cell| begins_with_date(cell))?;
    let is_alike = |row: &&TextRow| {
        row.cells.len().abs_diff(first.len()) <= first.len() / 3
            && row.cells.get(date_column).is_some_and(|it| begins_with_date(it))
    };
    let has_number = first.iter().any(|cell| is_data_value(cell) && !begins_with_date(cell));
    (has_number && rows.iter().filter(is_alike).count() * 2 > rows.len() - row_index)
        .then_some(row_index)
}

/// The character before the cents of the balances above a table, if all of them have the same.
pub fn detect_decimal_mark(above: TableSample<'_>, dialect: Dialect) -> Option<DecimalSeparator> {
    let cells = above.text_rows(dialect).flat_map(|row| row.cells);
    let mut marks = cells.filter_map(|cell| {
        let amount = number::strip_accounting_notation(cell.rsplit(':').next()?.trim());
        Some(number::parse_cents(amount.number.trim_start_matches('+'))?.decimal_mark)
    });
    marks.next().filter(|first| marks.all(|it| it == *first))
}
