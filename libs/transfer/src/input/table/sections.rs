//! Finds the tables of a statement that has several, such as holdings, trades and fees.

use blockdb::Result;
use blockdb::hosting::text::strip_bom;

use super::options::TableOptions;
use super::rows::{Dialect, Row, Sample, Splitter, TextRow};
use super::values::{begins_with_date, is_value};
use crate::doubt::{Choice, Setting};
use crate::event_time::words::names_date;

/// Longer files are exports of programs, with one table.
pub const STATEMENT_BYTES_MAX: usize = 256 << 10;
/// The first date is in one of so many rows below its header.
const ROWS_BELOW: usize = 4;
/// The shortest date has this many digits, so a row with fewer is not a record.
const DATE_DIGITS: usize = 4;
/// A table with more rows is not a part of the preamble.
const PREAMBLE_ROWS_MAX: usize = 2;

/// A table with dates.
pub struct Section {
    /// The line of its header.
    pub line: u64,
    /// The offset of the next table, or of the end of the file.
    pub end: usize,
    heading: Vec<String>,
    rows: usize,
}

/// Whether a row has too few digits for a date and an amount. This spares most rows a closer look.
fn has_few_digits(row: &Row<'_>) -> bool {
    let digits = row.text.iter().filter(|it| it.is_ascii_digit()).count();
    digits <= DATE_DIGITS.max(row.text.len() / 20)
}

/// Whether a row consists of names, one of which is that of the dates below it.
pub fn is_dated_header(row: &TextRow, below: &[TextRow]) -> bool {
    let has_dates = |place: usize| {
        let mut cells = below
            .iter()
            .take(ROWS_BELOW)
            .filter(|it| {
                it.filled() > 1
                    && it.cells.len() * 2 > row.filled()
                    && it.filled() < 2 * row.filled()
            })
            .filter_map(|it| it.cells.get(place));
        cells
            .find(|it| names_date(it) || it.contains(|it: char| it.is_ascii_digit()))
            .is_some_and(|it| begins_with_date(it))
    };
    row.filled() > 2
        && !row.cells.iter().any(|it| begins_with_date(it))
        && row.cells.iter().filter(|it| is_value(it)).count() * 5 < row.filled()
        && row.cells.iter().enumerate().any(|(place, name)| names_date(name) && has_dates(place))
}

/// The tables with dates. A header that repeats the names of the previous one continues its table.
fn find(sample: Sample<'_>, dialect: Dialect) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut splitter = Splitter::new(dialect);
    let mut next = 0;
    let mut is_apart = false;
    for row in sample.rows(dialect) {
        let start = std::mem::replace(&mut next, row.next);
        let open = sections.last_mut().filter(|it| it.end > start);
        if !has_few_digits(&row)
            || row.mistake.is_some()
            || splitter.split(strip_bom(row.text)).is_err()
        {
            open.into_iter().for_each(|it| it.rows += 1);
            is_apart = false;
            continue;
        }
        let mut header = TextRow { line: row.line, cells: splitter.fields.texts() };
        header.cells.truncate(splitter.fields.filled());
        let was_apart = std::mem::replace(&mut is_apart, header.filled() <= 1);
        if header.filled() <= 2 || header.cells.iter().any(|it| is_value(it)) {
            open.into_iter().for_each(|it| {
                it.rows += usize::from(header.cells.iter().any(|it| begins_with_date(it)))
            });
            continue;
        }
        if open.as_ref().is_some_and(|it| {
            header.cells.iter().all(|name| it.heading.contains(name))
                && it.heading.len() == header.cells.len()
        }) {
            continue;
        }
        let below: Vec<TextRow> = Sample { text: &sample.text[row.next..], ..sample }
            .cells(dialect)
            .take(ROWS_BELOW)
            .collect();
        let is_dated = is_dated_header(&header, &below);
        let is_undated = was_apart
            && below.len() > 1
            && !below.iter().flat_map(|it| &it.cells).any(|it| begins_with_date(it));
        // Interactive Brokers marks each header.
        if is_dated || is_undated || header.cells[1] == "Header" {
            open.into_iter().for_each(|it| it.end = start);
        }
        if is_dated {
            sections.push(Section {
                line: row.line,
                end: sample.text.len(),
                heading: header.cells,
                rows: 0,
            });
        }
    }
    sections
}

/// The table to read, if the file has others too. Returns a doubt if several could have the records.
pub fn choose(
    sample: Sample<'_>,
    dialect: Dialect,
    options: &TableOptions,
) -> Result<Option<Section>> {
    if !options.is_statement(sample) || (options.header.is_none() && !options.columns.is_empty()) {
        return Ok(None);
    }
    let mut sections = find(sample, dialect);
    // The account and its period can be a small table above the records.
    if let [first, second] = &sections[..]
        && options.header != Some(first.line)
        && (first.rows <= 1 || (first.rows <= PREAMBLE_ROWS_MAX && second.rows > first.rows))
        && (first.heading.len() < second.heading.len()
            || (second.rows > first.rows
                && !first.heading.iter().any(|it| names_date(it) && second.heading.contains(it))))
        && first.heading.iter().filter(|it| second.heading.contains(it)).count() * 2
            <= first.heading.len()
    {
        return Ok(sections.pop().filter(|it| options.header.is_none_or(|line| line == it.line)));
    }
    if sections.len() <= 1 {
        return Ok(sections.pop().filter(|it| {
            it.end < sample.text.len() && options.header.is_none_or(|line| line == it.line)
        }));
    }
    if let Some(line) = options.header {
        return Ok(sections.into_iter().find(|it| it.line == line));
    }
    let is_remembered = |it: &Section| {
        options.remembered.layout.as_ref().is_some_and(|layout| layout.heading == it.heading)
    };
    if sections.iter().filter(|it| is_remembered(it)).count() == 1 {
        return Ok(sections.into_iter().find(is_remembered));
    }
    let choice = |it: &Section| {
        Choice::new(
            format!("read the one with {:.70}", it.heading.join(", ")),
            [Setting::Header(it.line)],
        )
    };
    Err(options.doubts.raise(
        format!("the file has {} tables with dates", sections.len()),
        Vec::from_iter(sections.iter().map(choice)),
    ))
}
