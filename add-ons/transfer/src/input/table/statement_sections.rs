//! Finds the tables of a bank statement that has several, such as holdings, trades and fees.

use blockdb::Result;
use blockdb::unstable::text::strip_bom;

use super::options::TableOptions;
use super::rows::{Dialect, RawRow, RowSplitter, TableSample, TextRow};
use super::values::{begins_with_date, is_data_value};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::date_words::is_date_name;

/// Longer files are exports of programs, with one table.
pub const BANK_STATEMENT_BYTES_MAX: usize = 256 << 10;
/// The first date is in one of so many rows below its header.
const FIRST_DATE_SEARCH_ROWS: usize = 4;
/// The shortest date has this many digits, so a row with fewer is not a record.
const DATE_DIGITS: usize = 4;
/// A table with more rows is not a part of the preamble.
const PREAMBLE_ROWS_MAX: usize = 2;

/// A table with dates.
pub struct TableSection {
    /// The line of its header.
    pub line: u64,
    /// The offset of the next table, or of the end of the file.
    pub end_offset: usize,
    header_fields: Vec<String>,
    row_count: usize,
}

/// Whether a row has too few digits for a date and an amount. This spares most rows a closer look.
fn has_few_digits(row: &RawRow<'_>) -> bool {
    let digits = row.text.iter().filter(|it| it.is_ascii_digit()).count();
    digits <= DATE_DIGITS.max(row.text.len() / 20)
}

/// Whether a row consists of names, one of which is that of the dates below it.
pub fn is_dated_header(row: &TextRow, below: &[TextRow]) -> bool {
    let has_dates = |column_index: usize| {
        let mut cells = below
            .iter()
            .take(FIRST_DATE_SEARCH_ROWS)
            .filter(|it| {
                it.nonempty_count() > 1
                    && it.cells.len() * 2 > row.nonempty_count()
                    && it.nonempty_count() < 2 * row.nonempty_count()
            })
            .filter_map(|it| it.cells.get(column_index));
        cells
            .find(|it| is_date_name(it) || it.contains(|it: char| it.is_ascii_digit()))
            .is_some_and(|it| begins_with_date(it))
    };
    row.nonempty_count() > 2
        && !row.cells.iter().any(|it| begins_with_date(it))
        && row.cells.iter().filter(|it| is_data_value(it)).count() * 5 < row.nonempty_count()
        && row
            .cells
            .iter()
            .enumerate()
            .any(|(column_index, name)| is_date_name(name) && has_dates(column_index))
}

/// The tables with dates. A header that repeats the names of the previous one continues its table.
fn find_sections(sample: TableSample<'_>, dialect: Dialect) -> Vec<TableSection> {
    let mut sections: Vec<TableSection> = Vec::new();
    let mut splitter = RowSplitter::new(dialect);
    let mut next_offset = 0;
    let mut follows_gap = false;
    for row in sample.rows(dialect) {
        let start = std::mem::replace(&mut next_offset, row.next_offset);
        let current_section = sections.last_mut().filter(|it| it.end_offset > start);
        if !has_few_digits(&row)
            || row.quote_error.is_some()
            || splitter.split(strip_bom(row.text)).is_err()
        {
            current_section.into_iter().for_each(|it| it.row_count += 1);
            follows_gap = false;
            continue;
        }
        let mut header = TextRow { line: row.line, cells: splitter.fields.texts() };
        header.cells.truncate(splitter.fields.len_without_trailing_blanks());
        let is_after_gap = std::mem::replace(&mut follows_gap, header.nonempty_count() <= 1);
        if header.nonempty_count() <= 2 || header.cells.iter().any(|it| is_data_value(it)) {
            current_section.into_iter().for_each(|it| {
                it.row_count += usize::from(header.cells.iter().any(|it| begins_with_date(it)))
            });
            continue;
        }
        if current_section.as_ref().is_some_and(|it| {
            header.cells.iter().all(|name| it.header_fields.contains(name))
                && it.header_fields.len() == header.cells.len()
        }) {
            continue;
        }
        let below: Vec<TextRow> = TableSample { text: &sample.text[row.next_offset..], ..sample }
            .text_rows(dialect)
            .take(FIRST_DATE_SEARCH_ROWS)
            .collect();
        let is_dated = is_dated_header(&header, &below);
        let is_undated = is_after_gap
            && below.len() > 1
            && !below.iter().flat_map(|it| &it.cells).any(|it| begins_with_date(it));
        // Interactive Brokers marks each header.
        if is_dated || is_undated || header.cells[1] == "Header" {
            current_section.into_iter().for_each(|it| it.end_offset = start);
        }
        if is_dated {
            sections.push(TableSection {
                line: row.line,
                end_offset: sample.text.len(),
                header_fields: header.cells,
                row_count: 0,
            });
        }
    }
    sections
}

/// The table to read, if the file has others too. Returns an ambiguity error if several could have the
/// records.
pub fn choose_section(
    sample: TableSample<'_>,
    dialect: Dialect,
    options: &TableOptions,
) -> Result<Option<TableSection>> {
    if !options.is_short_bank_statement(sample)
        || (options.header_line.is_none() && !options.columns.is_empty())
    {
        return Ok(None);
    }
    let mut sections = find_sections(sample, dialect);
    // The account and its period can be a small table above the records.
    if let [first, second] = &sections[..]
        && options.header_line != Some(first.line)
        && (first.row_count <= 1
            || (first.row_count <= PREAMBLE_ROWS_MAX && second.row_count > first.row_count))
        && (first.header_fields.len() < second.header_fields.len()
            || (second.row_count > first.row_count
                && !first
                    .header_fields
                    .iter()
                    .any(|it| is_date_name(it) && second.header_fields.contains(it))))
        && first.header_fields.iter().filter(|it| second.header_fields.contains(it)).count() * 2
            <= first.header_fields.len()
    {
        return Ok(sections
            .pop()
            .filter(|it| options.header_line.is_none_or(|line| line == it.line)));
    }
    if sections.len() <= 1 {
        return Ok(sections.pop().filter(|it| {
            it.end_offset < sample.text.len()
                && options.header_line.is_none_or(|line| line == it.line)
        }));
    }
    if let Some(line) = options.header_line {
        return Ok(sections.into_iter().find(|it| it.line == line));
    }
    let is_remembered = |it: &TableSection| {
        options
            .remembered
            .layout
            .as_ref()
            .is_some_and(|layout| layout.header_fields == it.header_fields)
    };
    if sections.iter().filter(|it| is_remembered(it)).count() == 1 {
        return Ok(sections.into_iter().find(is_remembered));
    }
    let choice = |it: &TableSection| {
        AmbiguityChoice::new(
            format!("read the one with {:.70}", it.header_fields.join(", ")),
            [ImportSetting::Header(it.line)],
        )
    };
    Err(options.doubts.record_and_make_error(
        format!("the file has {} tables with dates", sections.len()),
        Vec::from_iter(sections.iter().map(choice)),
    ))
}
