//! Finds where the table of a statement begins. Banks write the account, the period and balances above the header, or no header.

use super::header::ROWS_COMPARED;
use super::number::{self, Decimal};
use super::rows::{Dialect, Sample, TextRow};
use super::sections::{STATEMENT_BYTES_MAX, is_dated_header};
use super::values::{begins_with_date, is_value, names_payments};

/// Number of rows below a header that are compared with it.
const ROWS_BELOW: usize = 10;
/// A row above the header can have a label and the two dates of a period. With more cells, it looks like a record.
const LABELLED_CELLS_MAX: usize = 3;
/// More records above a header are another table, which must not be left out.
const RECORDS_ABOVE_MAX: usize = 2;

/// The beginning of a table.
#[derive(Clone, Copy)]
pub struct Start {
    pub separator: u8,
    /// The line of the header, or of the first row if there is none.
    pub line: u64,
    /// The number of names, or of fields if there is no header.
    pub columns: usize,
    pub has_header: bool,
    /// Whether lines with text are above it.
    pub has_preamble: bool,
}

/// The median number of fields. There is at least one row.
fn usual_length(rows: &[TextRow]) -> usize {
    let mut lengths: Vec<usize> = rows.iter().map(|row| row.cells.len()).collect();
    lengths.sort_unstable();
    lengths[lengths.len() / 2]
}

fn has_value(row: &TextRow) -> bool {
    row.cells.iter().any(|cell| is_value(cell))
}

fn has_date(row: &TextRow) -> bool {
    row.cells.iter().any(|cell| begins_with_date(cell))
}

/// The beginning with the one of `separators` that gives most columns. Returns `None` if it is not evident.
pub fn find(sample: Sample<'_>, dialect: Dialect, separators: &[u8]) -> Option<Start> {
    let start = |separator: &u8| {
        let dialect = Dialect { separator: *separator, ..dialect };
        memchr::memchr(*separator, &sample.text[..sample.text.len().min(STATEMENT_BYTES_MAX)])?;
        let end_line = sample.line + ROWS_COMPARED as u64;
        let length = sample.rows(dialect).take_while(|row| row.line < end_line).last()?.next;
        let rows: Vec<TextRow> =
            Sample { text: &sample.text[..length], ..sample }.cells(dialect).collect();
        let header = dated_header(&rows)
            .or_else(|| header(&rows))
            .or_else(|| header_without_rows(&rows))
            .or_else(|| has_numbered_header(&rows).then_some(0));
        // A comment can describe the header below it.
        let is_comment = |at: usize| {
            let is_header = |next: &TextRow| next.filled() == rows[at].filled() && !has_value(next);
            rows[at].cells[0].starts_with("# ")
                && rows[at].cells[0].contains(':')
                && rows.get(at + 1).is_some_and(is_header)
        };
        let header = header.map(|at| at + usize::from(is_comment(at)));
        let at = header.or_else(|| first_record(&rows))?;
        let columns = if header.is_some() { rows[at].filled() } else { usual_length(&rows[at..]) };
        // A line with wrong quotes could be the header.
        let has_mistake = sample
            .rows(dialect)
            .take_while(|row| row.line < rows[at].line)
            .any(|row| row.mistake.is_some());
        (header.is_some() || !has_mistake).then_some(Start {
            separator: *separator,
            line: rows[at].line,
            columns,
            has_header: header.is_some(),
            has_preamble: at > 0,
        })
    };
    let mut found: Vec<Start> = separators.iter().filter_map(start).collect();
    // A decimal comma can split a row into two parts that look like names.
    let rank =
        |start: &Start| (start.has_header && start.columns > 2, start.columns, start.has_header);
    found.sort_by_key(rank);
    found.pop().filter(|best| found.last().is_none_or(|second| rank(second) < rank(best)))
}

/// The place of the widest header that names a column of dates, among those before the first records.
fn dated_header(rows: &[TextRow]) -> Option<usize> {
    let is_record = |row: &TextRow| {
        row.filled() > 2
            && (begins_with_date(&row.cells[0])
                || (row.filled() > LABELLED_CELLS_MAX && has_date(row)))
    };
    let end = (0..rows.len())
        .filter(|at| is_record(&rows[*at]))
        .nth(2 * RECORDS_ABOVE_MAX)
        .unwrap_or(rows.len());
    let widest = (0..end)
        .rev()
        .filter(|at| is_dated_header(&rows[*at], &rows[at + 1..]))
        .max_by_key(|at| rows[*at].filled())?;
    rows.iter().position(|row| row.cells == rows[widest].cells)
}

/// Whether the first row counts the columns from 0, as pandas writes it for a statement without names.
fn has_numbered_header(rows: &[TextRow]) -> bool {
    let [first, second, ..] = rows else { return false };
    first.cells.len() > 2
        && first.cells.iter().enumerate().all(|(place, cell)| *cell == place.to_string())
        && has_date(second)
}

/// The place of the header in the statement of a month without payments. Only narrower rows are around it.
fn header_without_rows(rows: &[TextRow]) -> Option<usize> {
    let at = (0..rows.len()).max_by_key(|at| rows[*at].filled())?;
    let is_widest = rows.iter().filter(|row| row.filled() >= rows[at].filled()).count() == 1;
    (is_widest && !has_value(&rows[at]) && names_payments(rows[at].cells.iter())).then_some(at)
}

/// The place of the header: the row with most names and no value, if rows with values follow, and those above are different.
fn header(rows: &[TextRow]) -> Option<usize> {
    let (at, header) = rows
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, row)| !has_value(row))
        .max_by_key(|(_, row)| row.filled())?;
    let names = header.filled();
    let below: Vec<&TextRow> =
        rows[at + 1..].iter().filter(|row| row.filled() > 1).take(ROWS_BELOW).collect();
    let fits = |row: &&&TextRow| {
        (names..=header.cells.len() + 1).contains(&row.cells.len()) && has_value(row)
    };
    let is_dated = below.first().is_some_and(|row| fits(&row) && has_date(row));
    let is_followed = is_dated || below.iter().filter(fits).count() * 2 > below.len();
    let is_different = |row: &TextRow| match has_value(row) {
        _ if row.cells.len() != header.cells.len() => true,
        true => row.filled() < names || !is_value(&row.cells[0]) && is_dated && has_value(&rows[0]),
        false => row.filled() * 3 <= names * 2,
    };
    let is_record = |row: &&TextRow| {
        begins_with_date(&row.cells[0]) || (row.filled() > LABELLED_CELLS_MAX && has_date(row))
    };
    let above = &rows[..at];
    // Without dates, only a few lines are taken for a preamble, because records cannot be recognised.
    let records = above
        .iter()
        .filter(|row| is_record(row) || (!below.iter().any(|it| has_date(it)) && has_value(row)))
        .count();
    (names > 1 && is_followed && records <= RECORDS_ABOVE_MAX && above.iter().all(is_different))
        .then_some(at)
}

/// The place of the first row, if it has a date and a number where the rows below have them. Only titles and labels can be above it.
fn first_record(rows: &[TextRow]) -> Option<usize> {
    let width = rows.first().map(|_| usual_length(rows))?;
    let at = rows.iter().position(|row| {
        row.filled() > 1
            && (row.cells.len() >= width
                || row.filled() > LABELLED_CELLS_MAX
                || begins_with_date(&row.cells[0]))
    })?;
    if rows[..at]
        .iter()
        .any(|row| row.filled() > 1 && !has_value(row) && !row.cells[0].ends_with(':'))
    {
        return None;
    }
    let first = &rows[at].cells;
    let date = first.iter().position(|cell| begins_with_date(cell))?;
    let is_alike = |row: &&TextRow| {
        row.cells.len().abs_diff(first.len()) <= first.len() / 3
            && row.cells.get(date).is_some_and(|it| begins_with_date(it))
    };
    let has_number = first.iter().any(|cell| is_value(cell) && !begins_with_date(cell));
    (has_number && rows.iter().filter(is_alike).count() * 2 > rows.len() - at).then_some(at)
}

/// The character before the cents of the balances above a table, if all of them have the same.
pub fn decimal(above: Sample<'_>, dialect: Dialect) -> Option<Decimal> {
    let cells = above.cells(dialect).flat_map(|row| row.cells);
    let mut marks = cells.filter_map(|cell| {
        let amount = number::amount(cell.rsplit(':').next()?.trim());
        Some(number::cents(amount.number.trim_start_matches('+'))?.decimal)
    });
    marks.next().filter(|first| marks.all(|it| it == *first))
}
