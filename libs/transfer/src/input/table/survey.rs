//! Gathers the values of all rows, from which `inference.rs` determines the types of the columns.
//!
//! Workers first split the rows of a part of the table. Then each takes a column, and examines its cells in the order of the
//! rows. So the result does not depend on the number of workers.

use std::ops::ControlFlow;

use blockdb::hosting::system::{Host, Workers};
use blockdb::hosting::text::without_mark;
use blockdb::{Error, Result};

use super::copy;
use super::heading::{Heading, Likeness};
use super::inference::Evidence;
use super::number::Decimal;
use super::options::TableOptions;
use super::rows::{Dialect, Fields, NULL, Notation, Row, Sample, Splitter};
use super::types::Type;
use super::whole::each_part;
use crate::advice::HEADER;

/// The rows that one task splits. This takes longer than the start of a thread.
const TASK_ROWS: usize = 512;
/// Words with which spreadsheets in common languages begin the row of totals.
const TOTALS: [&str; 14] = [
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "gesamt",
    "summe",
    "somme",
    "totale",
    "somma",
    "suma",
    "totaal",
    "合計",
    "总计",
];

/// What is known about a table when its values are gathered.
pub struct Shape<'a> {
    pub dialect: Dialect,
    pub names: &'a [Option<String>],
    pub width: usize,
    pub header: Option<u64>,
    pub heading: &'a Heading,
}

/// The values of one column so far.
struct ColumnSurvey {
    evidence: Evidence,
    declared: Option<Type>,
    /// False if the column is declared or known to have another type.
    may_be_text: bool,
}

/// How many of some rows fit the header.
#[derive(Default)]
struct RowCounts {
    fitting: u64,
    misfits: u64,
    first_misfit: Option<Misfit>,
    /// The line of the last fitting row, if it looks like a total.
    total: Option<u64>,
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

/// Gathers the values of the columns. Returns an error if most rows have another number of fields than the header. Adds a
/// sentence to `notes` if the last row looks like a total.
pub fn gather(
    sample: Sample<'_>,
    table: &Shape<'_>,
    options: &TableOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<Evidence>> {
    let known = options.known.types();
    let begin = |name: &Option<String>| {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.type_of(name);
        let kind = declared.or(known.get(name).copied());
        let may_be_text = kind.is_none_or(|kind| kind == Type::Text);
        ColumnSurvey { evidence: Evidence::default(), declared, may_be_text }
    };
    let mut columns: Vec<ColumnSurvey> = table.names.iter().map(begin).collect();
    let mut counts = RowCounts::default();
    let workers = Workers::of(&Host::real());
    each_part(sample, table.dialect, options, |rows, is_near_end| {
        let cannot_fail = "these tasks return no errors";
        let workers = workers.at_most(rows.len() / TASK_ROWS);
        let split = |rows: &[Row<'_>]| Ok(table.split(rows, &columns, is_near_end));
        let mut pieces = workers.map_each(rows.chunks(TASK_ROWS), split).expect(cannot_fail);
        pieces.retain(|piece| counts.add(&piece.counts));
        let examine = |(place, column): (usize, &mut ColumnSurvey)| {
            pieces.iter().for_each(|piece| column.add(&piece.columns[place], options.decimal));
            Ok(())
        };
        workers.map_each(columns.iter_mut().enumerate(), examine).expect(cannot_fail);
        if counts.has_ended { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });

    if let Some(misfit) = counts.first_misfit.filter(|_| counts.misfits > counts.fitting) {
        return Err(table.refusal(misfit));
    }
    let is_escaped = table.dialect.notation == Notation::Escaped;
    if let Some(line) = counts.total.filter(|_| !is_escaped && counts.fitting > 1) {
        notes.push(format!(
            "line {line} looks like a total of the rows above, but is stored as a record like them"
        ));
    }
    Ok(columns.into_iter().map(|column| column.evidence).collect())
}

impl Shape<'_> {
    /// Splits `rows`, and keeps the cells that `surveys` need. Looks for a total only if the rows are near the end.
    fn split(&self, rows: &[Row<'_>], surveys: &[ColumnSurvey], is_near_end: bool) -> SplitRows {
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
            if row.mistake.is_some() || splitter.split(without_mark(row.text)).is_err() {
                continue;
            }
            let fields = &splitter.fields;
            match self.heading.likeness(fields) {
                Likeness::None if fields.filled() > 0 => {}
                Likeness::OtherOrder => {
                    counts.has_ended = true;
                    break;
                }
                _ => continue,
            }
            if !fields.fit(columns.len(), self.width) {
                counts.misfits += 1;
                counts.first_misfit.get_or_insert(Misfit { line: row.line, fields: fields.len() });
                continue;
            }
            counts.fitting += 1;
            counts.total = (is_near_end && is_total(fields, columns.len())).then_some(row.line);
            for place in &needed {
                let cell = fields.get(*place).filter(|cell| is_escaped || *cell != NULL);
                if let Some(cell) = cell.and_then(|cell| std::str::from_utf8(cell).ok()) {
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
        self.first_misfit = self.first_misfit.or(next.first_misfit);
        if next.fitting > 0 {
            self.total = next.total;
        }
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

    fn add(&mut self, cells: &ColumnCells, decimal: Option<Decimal>) {
        let mut start = 0;
        for (end, line) in cells.ends.iter().zip(&cells.lines) {
            if !self.needs_values() {
                return;
            }
            self.evidence.add_as(*line, &cells.text[start..*end], self.declared, decimal);
            start = *end;
        }
    }
}

/// Whether a row begins with a word for a total, and leaves columns empty.
fn is_total(fields: &Fields, columns: usize) -> bool {
    let first = (0..columns).find_map(|place| fields.get(place)).unwrap_or_default();
    let first = String::from_utf8_lossy(first).trim().trim_end_matches(':').to_lowercase();
    TOTALS.contains(&first.as_str()) && (0..columns).any(|place| fields.get(place).is_none())
}
