//! Gathers the values of all rows, from which `inference.rs` determines the types of the columns.
//!
//! Workers first split the rows of a part of the table. Then each takes a column, and examines its cells in the order of the
//! rows. So the result does not depend on the number of workers.

use std::ops::ControlFlow;

use blockdb::hosting::system::{Host, Workers};
use blockdb::hosting::text::strip_bom;
use blockdb::{Error, Result};

use super::copy;
use super::evidence::Evidence;
use super::heading::{Heading, Likeness};
use super::options::TableOptions;
use super::rows::{Dialect, NULL, Notation, Row, Sample, Splitter};
use super::summary::{FOOTER_ROWS_MAX, Summaries};
use super::types::Type;
use super::whole::each_part;
use crate::advice::HEADER;

/// The rows that one task splits. This takes longer than the start of a thread.
const TASK_ROWS: usize = 512;

/// What is known about a table when its values are gathered.
pub struct Shape<'a> {
    pub dialect: Dialect,
    pub names: &'a [Option<String>],
    pub width: usize,
    /// The number of fields that a row can lack at its end.
    pub optional: usize,
    pub header: Option<u64>,
    pub heading: &'a Heading,
}

/// What all rows of a table show.
pub struct Gathered {
    pub evidence: Vec<Evidence>,
    /// The rows that are not records. Their values do not count.
    pub summaries: Summaries,
    pub is_day_first: Option<bool>,
}

/// The values of one column so far.
struct ColumnSurvey {
    evidence: Evidence,
    /// False if the column is declared or known to have another type.
    may_be_text: bool,
}

/// How many of some rows fit the header.
#[derive(Default)]
struct RowCounts {
    fitting: u64,
    misfits: u64,
    first_misfit: Option<Misfit>,
    /// The order of day and month in the first date that shows it.
    is_day_first: Option<bool>,

    /// Whether the table ends after these rows.
    has_ended: bool,
}

/// A row with another number of fields than the header.
#[derive(Clone, Copy)]
struct Misfit {
    line: u64,
    fields: usize,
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
pub fn gather(sample: Sample<'_>, table: &Shape<'_>, options: &TableOptions) -> Result<Gathered> {
    let known = options.known.types();
    let begin = |name: &Option<String>| {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.type_of(name);
        let kind = declared.or(known.get(name).copied());
        let may_be_text = kind.is_none_or(|kind| kind == Type::Text);
        ColumnSurvey { evidence: Evidence::default(), may_be_text }
    };
    let mut columns: Vec<ColumnSurvey> = table.names.iter().map(begin).collect();
    let mut counts = RowCounts::default();
    let workers = Workers::for_host(&Host::real());
    let has_summaries = options.interprets() && table.dialect.notation != Notation::Escaped;
    let mut summaries = match has_summaries {
        true => Summaries::begin(sample, table),
        false => Summaries::default(),
    };
    each_part(sample, table.dialect, options, |rows, is_last| {
        if is_last && has_summaries {
            let last = &rows[rows.len().saturating_sub(FOOTER_ROWS_MAX)..];
            summaries.find_footer(last, sample, table.dialect, columns.len());
            summaries.find_balances(last, sample, table);
        }
        let cannot_fail = "these tasks return no errors";
        let workers = workers.at_most(rows.len() / TASK_ROWS);
        let split = |rows: &[Row<'_>]| Ok(table.split(rows, &columns, &summaries));
        let mut pieces = workers.map_each(rows.chunks(TASK_ROWS), split).expect(cannot_fail);
        pieces.retain(|piece| counts.add(&piece.counts));
        let examine = |(place, column): (usize, &mut ColumnSurvey)| {
            pieces.iter().for_each(|piece| column.add(&piece.columns[place]));
            Ok(())
        };
        workers.map_each(columns.iter_mut().enumerate(), examine).expect(cannot_fail);
        if counts.has_ended { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });

    if let Some(misfit) = counts.first_misfit.filter(|_| counts.misfits > counts.fitting) {
        return Err(table.refusal(misfit));
    }
    let evidence = columns.into_iter().map(|column| column.evidence).collect();
    let is_day_first = counts.is_day_first.or(summaries.is_day_first);
    Ok(Gathered { evidence, summaries, is_day_first })
}

impl Shape<'_> {
    /// Splits `rows`, and keeps the cells that `surveys` need.
    fn split(
        &self,
        rows: &[Row<'_>],
        surveys: &[ColumnSurvey],
        summaries: &Summaries,
    ) -> SplitRows {
        let is_escaped = self.dialect.notation == Notation::Escaped;
        let needed: Vec<usize> =
            (0..surveys.len()).filter(|place| surveys[*place].needs_values()).collect();
        let mut columns: Vec<ColumnCells> =
            surveys.iter().map(|_| ColumnCells::default()).collect();
        let mut counts = RowCounts::default();
        let mut splitter = Splitter::new(self.dialect);
        for row in rows {
            if is_escaped && copy::is_end(row.text) {
                counts.has_ended = true;
                break;
            }
            if row.mistake.is_some() || splitter.split(strip_bom(row.text)).is_err() {
                continue;
            }
            let fields = &splitter.fields;
            match self.heading.likeness(fields) {
                Likeness::None if fields.filled() > 0 && !summaries.has(row.text, fields) => {}
                Likeness::OtherOrder => {
                    counts.has_ended = true;
                    break;
                }
                _ => continue,
            }
            if !fields.fit(columns.len(), self.optional, self.width) {
                // A row that only continues a text says nothing about the header.
                counts.misfits +=
                    u64::from(summaries.date_column.is_none() || fields.get(0).is_some());
                counts.first_misfit.get_or_insert(Misfit { line: row.line, fields: fields.len() });
                continue;
            }
            counts.fitting += 1;
            if let (None, Some(place)) = (counts.is_day_first, summaries.date_column) {
                counts.is_day_first = fields.get(place).and_then(is_day_first);
            }

            for place in &needed {
                let cell = fields.get(*place).filter(|cell| is_escaped || *cell != NULL);
                if let Some(cell) = cell {
                    // A cell with an invalid byte is stored as text.
                    let cell = std::str::from_utf8(cell).unwrap_or("\u{FFFD}");
                    columns[*place].push(row.line, cell);
                }
            }
        }
        SplitRows { counts, columns }
    }

    /// The error for a table most of whose rows do not fit.
    fn refusal(&self, Misfit { line, fields }: Misfit) -> Error {
        let columns = self.names.len();
        let names = match self.header {
            Some(header) => format!("the header in line {header} has {columns}"),
            None => format!("there are names for {columns}"),
        };
        Error::invalid(format!(
            "line {line} has {fields} fields, but {names}; if another line is the header, name it with \
             {HEADER}; if numbers have a decimal comma, save the table with another separator"
        ))
    }
}

impl RowCounts {
    /// Adds the counts of the next rows. Returns false, and adds nothing, if the table has ended before them.
    fn add(&mut self, next: &RowCounts) -> bool {
        if self.has_ended {
            return false;
        }
        self.fitting += next.fitting;
        self.misfits += next.misfits;
        self.is_day_first = self.is_day_first.or(next.is_day_first);
        self.first_misfit = self.first_misfit.or(next.first_misfit);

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
