//! Gathers the values of all rows, from which `inference.rs` determines the types of the columns.
//!
//! Workers first split the rows of a part of the table. Then each takes a column, and examines its cells in the order of the
//! rows. So the result does not depend on the number of workers.

use std::ops::ControlFlow;

use blockdb::unstable::system::{Host, Workers};
use blockdb::unstable::text::strip_bom;
use blockdb::{Error, Result};

use super::currencies;
use super::full_scan::for_each_row_chunk;
use super::options::TableOptions;
use super::pg_copy;
use super::repeated_header::{HeaderMatch, HeaderMatcher};
use super::rows::{Dialect, FieldNotation, NULL_MARKER, RawRow, RowSplitter, TableSample};
use super::summary_rows::{FOOTER_ROWS_MAX, SummaryRows};
use super::type_evidence::ColumnEvidence;
use super::types::ColumnType;
use crate::option_names::HEADER_OPTION;

/// The rows that one task splits. This takes longer than the start of a thread.
const TASK_ROWS: usize = 512;

/// What is known about a table when its values are gathered.
pub struct TableShape<'a> {
    pub dialect: Dialect,
    pub names: &'a [Option<String>],
    pub width: usize,
    /// The number of fields that a row can lack at its end.
    pub optional_field_count: usize,
    pub header_line: Option<u64>,
    pub header_matcher: &'a HeaderMatcher,
}

/// What all rows of a table show.
pub struct SurveyResult {
    pub evidence: Vec<ColumnEvidence>,
    /// The rows that are not records. Their values do not count.
    pub summaries: SummaryRows,
    pub is_day_first: Option<bool>,
}

/// The values of one column so far.
struct ColumnSurvey {
    evidence: ColumnEvidence,
    /// False if the column is declared or known to have another type.
    may_be_text: bool,
}

/// How many of some rows fit the header.
#[derive(Default)]
struct RowCounts {
    matching_rows: u64,
    mismatched_rows: u64,
    first_mismatch: Option<FieldCountMismatch>,
    /// The order of day and month in the first date that shows it.
    is_day_first: Option<bool>,

    /// Whether the table ends after these rows.
    has_ended: bool,
}

/// A row with another number of fields than the header.
#[derive(Clone, Copy)]
struct FieldCountMismatch {
    line: u64,
    field_count: usize,
}

/// The result of splitting some rows.
struct SplitRows {
    counts: RowCounts,
    /// For each column, its cells in the fitting rows. Empty if the column needs no more values.
    columns: Vec<ColumnCells>,
}

/// Some cells of a column.
#[derive(Default)]
struct ColumnCells {
    /// One cell after the other.
    text: String,
    /// For each cell, the end of its text, and the line of its row.
    ends: Vec<usize>,
    lines: Vec<u64>,
}

/// Gathers the values of the columns. Returns an error if most rows have another number of fields than the header.
pub fn survey_columns(
    sample: TableSample<'_>,
    table: &TableShape<'_>,
    options: &TableOptions,
) -> Result<SurveyResult> {
    let known_types = options.known.types();
    let new_survey = |name: &Option<String>| {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.declared_type_of(name);
        let kind = declared.or(known_types.get(name).copied());
        let may_be_text = kind.is_none_or(|kind| kind == ColumnType::Text);
        ColumnSurvey { evidence: ColumnEvidence::default(), may_be_text }
    };
    let mut columns: Vec<ColumnSurvey> = table.names.iter().map(new_survey).collect();
    let mut counts = RowCounts::default();
    let workers = Workers::for_host(&Host::real());
    let has_summaries =
        options.recognises_amounts() && table.dialect.notation != FieldNotation::PostgresText;
    let mut summaries = match has_summaries {
        true => SummaryRows::from_first_rows(sample, table),
        false => SummaryRows::default(),
    };
    for_each_row_chunk(sample, table.dialect, options, |rows, is_last| {
        if is_last && has_summaries {
            let last = &rows[rows.len().saturating_sub(FOOTER_ROWS_MAX)..];
            summaries.find_footer(last, sample, table.dialect, columns.len());
            summaries.find_balances(last, sample, table);
        }
        let cannot_fail = "these tasks return no errors";
        let workers = workers.at_most(rows.len() / TASK_ROWS);
        let split = |rows: &[RawRow<'_>]| Ok(table.split_rows(rows, &columns, &summaries));
        let mut chunks = workers.map_owned(rows.chunks(TASK_ROWS), split).expect(cannot_fail);
        chunks.retain(|chunk| counts.add(&chunk.counts));
        let examine = |(column_index, column): (usize, &mut ColumnSurvey)| {
            chunks.iter().for_each(|chunk| column.add(&chunk.columns[column_index]));
            Ok(())
        };
        workers.map_owned(columns.iter_mut().enumerate(), examine).expect(cannot_fail);
        if counts.has_ended { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });

    if let Some(mismatch) =
        counts.first_mismatch.filter(|_| counts.mismatched_rows > counts.matching_rows)
    {
        return Err(table.field_count_error(mismatch));
    }
    let mut evidence: Vec<ColumnEvidence> =
        columns.into_iter().map(|column| column.evidence).collect();
    for (column_index, name) in table.column_names().into_iter().enumerate() {
        evidence[column_index].has_currency_column =
            currencies::conflict(name, &evidence[column_index], options).is_some()
                && currencies::is_named_in_each_row(
                    column_index,
                    sample,
                    table,
                    &summaries,
                    options,
                );
    }
    let is_day_first = counts.is_day_first.or(summaries.is_day_first);
    Ok(SurveyResult { evidence, summaries, is_day_first })
}

impl TableShape<'_> {
    /// The name of each column. It is empty if the column has none.
    pub fn column_names(&self) -> Vec<&str> {
        self.names.iter().map(|it| it.as_deref().unwrap_or_default()).collect()
    }

    /// Splits `rows`, and keeps the cells that `surveys` need.
    fn split_rows(
        &self,
        rows: &[RawRow<'_>],
        surveys: &[ColumnSurvey],
        summaries: &SummaryRows,
    ) -> SplitRows {
        let is_escaped = self.dialect.notation == FieldNotation::PostgresText;
        let needed: Vec<usize> = (0..surveys.len())
            .filter(|column_index| surveys[*column_index].needs_values())
            .collect();
        let mut columns: Vec<ColumnCells> =
            surveys.iter().map(|_| ColumnCells::default()).collect();
        let mut counts = RowCounts::default();
        let mut splitter = RowSplitter::new(self.dialect);
        for row in rows {
            if is_escaped && pg_copy::is_end_of_data(row.text) {
                counts.has_ended = true;
                break;
            }
            if row.quote_error.is_some() || splitter.split(strip_bom(row.text)).is_err() {
                continue;
            }
            let fields = &splitter.fields;
            match self.header_matcher.compare(fields) {
                HeaderMatch::None
                    if fields.len_without_trailing_blanks() > 0
                        && !summaries.is_summary_row(row.text, fields) => {}
                HeaderMatch::Reordered => {
                    counts.has_ended = true;
                    break;
                }
                _ => continue,
            }
            if !fields.fits_table(columns.len(), self.optional_field_count, self.width) {
                // A row that only continues a text says nothing about the header.
                counts.mismatched_rows +=
                    u64::from(summaries.date_column.is_none() || fields.get(0).is_some());
                counts.first_mismatch.get_or_insert(FieldCountMismatch {
                    line: row.line,
                    field_count: fields.len(),
                });
                continue;
            }
            counts.matching_rows += 1;
            if let (None, Some(column_index)) = (counts.is_day_first, summaries.date_column) {
                counts.is_day_first = fields.get(column_index).and_then(is_day_first);
            }

            for column_index in &needed {
                let cell =
                    fields.get(*column_index).filter(|cell| is_escaped || *cell != NULL_MARKER);
                if let Some(cell) = cell {
                    // A cell with an invalid byte is stored as text.
                    let cell = std::str::from_utf8(cell).unwrap_or("\u{FFFD}");
                    columns[*column_index].push(row.line, cell);
                }
            }
        }
        SplitRows { counts, columns }
    }

    /// The error for a table most of whose rows do not fit.
    fn field_count_error(
        &self,
        FieldCountMismatch { line, field_count: fields }: FieldCountMismatch,
    ) -> Error {
        let column_count = self.names.len();
        let expected_columns_text = match self.header_line {
            Some(header) => format!("the header in line {header} has {column_count}"),
            None => format!("there are names for {column_count}"),
        };
        Error::invalid(format!(
            "line {line} has {fields} fields, but {expected_columns_text}; if another line is the header, name it with \
             {HEADER_OPTION}; if numbers have a decimal comma, save the table with another separator"
        ))
    }
}

impl RowCounts {
    /// Adds the counts of the next rows. Returns false, and adds nothing, if the table has ended before them.
    fn add(&mut self, next: &RowCounts) -> bool {
        if self.has_ended {
            return false;
        }
        self.matching_rows += next.matching_rows;
        self.mismatched_rows += next.mismatched_rows;
        self.is_day_first = self.is_day_first.or(next.is_day_first);
        self.first_mismatch = self.first_mismatch.or(next.first_mismatch);

        self.has_ended = next.has_ended;
        true
    }
}

impl ColumnCells {
    fn push(&mut self, line: u64, cell: &str) {
        self.text.push_str(cell);
        self.ends.push(self.text.len());
        self.lines.push(line);
    }
}

impl ColumnSurvey {
    /// Whether further values can change the type.
    fn needs_values(&self) -> bool {
        !(self.may_be_text && self.evidence.is_surely_text())
    }

    fn add(&mut self, cells: &ColumnCells) {
        let mut start = 0;
        for (end, line) in cells.ends.iter().zip(&cells.lines) {
            if !self.needs_values() {
                return;
            }
            self.evidence.add(*line, &cells.text[start..*end]);
            start = *end;
        }
    }
}

/// Whether a date such as `14/3/2026` begins with the day. Returns `None` if it does not show this.
pub fn is_day_first(date: &[u8]) -> Option<bool> {
    let is_day = |tens: u8, ones: u8| {
        matches!((tens, ones), (b'1', b'3'..=b'9') | (b'2' | b'3', b'0'..=b'9'))
    };
    match *date {
        [tens, ones, b'/' | b'-', ..] if is_day(tens, ones) => Some(true),
        [_, b'/' | b'-', tens, ones, ..] | [_, _, b'/' | b'-', tens, ones, ..]
            if is_day(tens, ones) =>
        {
            Some(false)
        }
        _ => None,
    }
}
