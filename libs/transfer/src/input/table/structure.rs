//! Determines how a table is read: its separator, its columns and their types.

use std::collections::{BTreeMap, HashSet};

use blockdb::hosting::text::strip_bom;
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::copy::Statement;
use super::evidence::Evidence;
use super::heading::{Heading, Likeness};
use super::inference::infer;
use super::layout::{self, Layout};
use super::number;
use super::options::TableOptions;
use super::ragged::{self, Continuation};
use super::rows::{Dialect, Fields, Notation, Sample, Splitter, TextRow};
use super::summary::Summaries;
use super::survey::{Gathered, Shape, gather, is_day_first};
use super::types::{Column, Type};
use super::values::{begins_with_date, is_value, names_payments};
use crate::advice::{AS_IS, COLUMNS, HEADER, TYPES, trailing_column};

/// How a table is read. The state file stores it, so that the rest of a file is read like its beginning.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Structure {
    pub dialect: Dialect,
    pub columns: Vec<Column>,
    /// Number of fields in the header, including empty ones at its end.
    pub width: usize,
    /// Length of the text before the first row.
    pub start: usize,
    /// Hash of this text.
    beginning: u64,
    /// The number of fields that a row can lack at its end.
    #[serde(default)]
    pub(super) optional: usize,
    /// Length of the text up to the end of the table, if the file has other tables.
    #[serde(default)]
    pub end: Option<usize>,
    /// The line of the header.
    #[serde(skip)]
    pub header: Option<u64>,
    /// Empty with a state file, because a growing file can continue a row that is stored already.
    #[serde(skip)]
    pub(super) continuations: BTreeMap<u64, Vec<Continuation>>,
    /// The options for tables.
    pub(super) options: String,
    /// Length and hash of the text up to the end of the first row. They identify the table under any name.
    #[serde(default)]
    pub(super) first_row: Option<(usize, u64)>,
    /// The fields of the header, to find it again in joined files. `None` in the state files of earlier builds, whose rows
    /// must be read as before.
    #[serde(default)]
    pub heading: Option<Vec<String>>,
    #[serde(default)]
    pub(super) summaries: Summaries,
    /// Whether invalid bytes are stored as text. False in the state files of earlier builds.
    #[serde(default)]
    pub(super) escapes: bool,
    /// Whether dates begin with the day, if any row shows it.
    #[serde(skip)]
    pub is_day_first: Option<bool>,
    /// Whether an earlier import has read the same table with other options.
    #[serde(skip)]
    pub has_other_options: bool,
}

impl Structure {
    /// Determines the structure. Returns `None` if `sample` is not a table. If `is_certain`, the input was named as a table,
    /// so that a single column is enough. In a dump, `statement` names the columns. Adds sentences for the user to `notes`.
    pub fn determine(
        sample: Sample<'_>,
        options: &TableOptions,
        statement: Option<&Statement>,
        is_certain: bool,
        notes: &mut Vec<String>,
    ) -> Result<Option<Structure>> {
        let named = options.earlier.as_deref().filter(|it| it.is_for(sample, statement));
        let found = options.tables.iter().flat_map(|tables| tables.find(sample.text, statement));
        let earlier: Vec<Structure> = named.cloned().into_iter().chain(found).collect();
        if let Some(same) = earlier.iter().find(|it| it.options == options.text()) {
            let first_row = first_row(sample, same.start, same.dialect, statement);
            return Ok(Some(Structure { first_row, has_other_options: false, ..same.clone() }));
        }
        let Some(layout) = layout::find(sample, options, statement, is_certain)? else {
            return Ok(None);
        };
        let Layout { dialect, mut names, heading, header, mut width, start, end } = layout;
        let sample = Sample {
            text: &sample.text[..end.unwrap_or(usize::MAX).clamp(start, sample.text.len())],
            ..sample
        };
        if let Some(line) = header.filter(|_| end.is_some()) {
            let last = sample.line + dialect.lines(sample.text.trim_ascii_end());
            notes.push(format!(
                "only the table in lines {line} to {last} is read; {HEADER} chooses another one"
            ));
        }
        let rows = sample.after(start, dialect);
        if ends_with_separator(rows, dialect, width, header, &heading)? {
            notes.push("each row ends with a separator, which is left out".to_owned());
            width += 1;
        }
        let mut fields_min = names.len();
        if options.whole.is_some() && options.interprets() && statement.is_none() {
            let first: Vec<_> = rows.cells(dialect).take(super::header::ROWS_COMPARED).collect();
            let lengths = ragged::lengths(&first, dialect, names.len(), width);
            fields_min = *lengths.start();
            if fields_min < names.len() {
                notes
                    .push("rows that are shorter than the header lack its last columns".to_owned());
            }
            if options.columns.is_empty() {
                let is_shifted = *lengths.end() == width
                    && ragged::has_shifted_rows(&first, dialect, names.len(), width);
                width = *lengths.end();
                // A row with a value after the last column is rejected.
                let columns_max = if is_shifted { names.len() } else { width };
                complete_names(&mut names, columns_max, &first, notes);
            }
        }
        let optional = names.len() - fields_min;
        if header.is_none()
            && options.columns.is_empty()
            && names.first() == Some(&Some(layout::numbered(0)))
        {
            notes.push(format!(
                "the table has no header, so its columns are numbered; {COLUMNS} names them"
            ));
        }
        if let Some(column) = options.unknown_column(&names) {
            let names: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
            return Err(Error::invalid(format!(
                "{TYPES} names the column {column:?}, but the columns are {}",
                names.join(", ")
            )));
        }
        if let Some(line) = header.filter(|line| *line > 1 && options.header.is_none()) {
            notes.push(format!(
                "the names of the columns are in line {line}, and everything above it is left out"
            ));
        }
        let table = Shape {
            dialect,
            names: &names,
            width,
            optional,
            header,
            heading: &Heading::new(&heading),
        };
        let Gathered { evidence, summaries, is_day_first: shown_by_rows } =
            gather(rows, &table, options)?;
        notes.extend(summaries.stored_balances.iter().take(super::SUMMARIES_NAMED).map(|line| {
            format!("line {line} could be an opening balance, but is stored as a payment, so sums include it")
        }));
        name_columns(&mut names, &evidence, header.filter(|_| options.columns.is_empty()))?;
        let types = statement.map(|statement| &statement.types);
        let decimal_above =
            super::preamble::decimal(Sample { text: &sample.text[..start], ..sample }, dialect);
        let columns = infer(names, &evidence, dialect, decimal_above, options, types, notes)?;
        let is_text = columns.iter().all(|column| column.kind == Type::Text);
        if dialect.notation == Notation::Escaped && options.header.is_none() && is_text {
            // With a number in the first row, the header was refused before. Numbers below a name prove the header.
            if let Some(line) = header {
                return Err(Error::invalid(format!(
                    "files of PostgreSQL and MySQL usually have no header; name the columns with {COLUMNS}, or \
                     use {advice} if line {line} has their names",
                    advice = HEADER.with(line)
                )));
            }
        }
        let has_payments = columns.iter().any(|it| it.findings.decimals.is_some())
            && columns.iter().any(|it| it.name.as_deref().is_some_and(number::names_amount));
        let date = summaries
            .date_column
            .filter(|_| has_payments && options.is_statement(rows) && options.tables.is_none());
        let has_texts = |place: usize| {
            columns.get(place).is_some_and(|it| it.kind == Type::Text && it.findings.has_values)
        };
        let continuations = date
            .map(|date| ragged::continuations(rows, dialect, date, has_texts))
            .unwrap_or_default();
        if !continuations.is_empty() {
            notes.push(format!(
                "rows with only a text continue the row above them; {AS_IS} stores them as records"
            ));
        }
        // The period above the header is written like the dates below it.
        let above = sample.text[..start].split(|it| !it.is_ascii_digit() && *it != b'/');
        let is_day_first = shown_by_rows.or_else(|| {
            above
                .filter(|it| it.len() == "14/03/2026".len() && it[5] == b'/')
                .find_map(is_day_first)
        });
        Ok(Some(Structure {
            dialect,
            optional,
            end,
            header,
            continuations,
            columns,
            width,
            start,
            beginning: hash(&sample.text[..start], statement),
            options: options.text(),
            first_row: first_row(sample, start, dialect, statement),
            heading: Some(heading),
            summaries,
            escapes: true,
            is_day_first,
            has_other_options: !earlier.is_empty(),
        }))
    }

    /// The names of the columns that have one.
    pub fn names(&self) -> Vec<String> {
        self.columns.iter().filter_map(|it| it.name.clone()).collect()
    }

    /// Whether the structure was determined for this table.
    fn is_for(&self, sample: Sample<'_>, statement: Option<&Statement>) -> bool {
        let (length, expected) = self.first_row.unwrap_or((self.start, self.beginning));
        sample.text.get(..length).is_some_and(|text| hash(text, statement) == expected)
    }
}

/// Length and hash of the text up to the end of the first row with text, which is after `start`.
fn first_row(
    sample: Sample<'_>,
    start: usize,
    dialect: Dialect,
    statement: Option<&Statement>,
) -> Option<(usize, u64)> {
    let has_text = |text: &[u8]| text.trim_ascii().iter().any(|byte| *byte != dialect.separator);
    let row = sample.after(start, dialect).rows(dialect).find(|row| has_text(row.text))?;
    Some((start + row.next, hash(&sample.text[..start + row.next], statement)))
}

pub(super) fn hash(beginning: &[u8], statement: Option<&Statement>) -> u64 {
    let names = statement.map(|statement| statement.columns.join(",")).unwrap_or_default();
    xxh3_64_with_seed(names.as_bytes(), xxh3_64(beginning))
}

/// Whether all rows end with a separator that the header lacks, as in the statements of some banks. Returns an error if a
/// decimal comma could be the reason for the additional field.
fn ends_with_separator(
    sample: Sample<'_>,
    dialect: Dialect,
    width: usize,
    header: Option<u64>,
    heading: &[String],
) -> Result<bool> {
    let mut splitter = Splitter::new(dialect);
    let heading = Heading::new(heading);
    let mut has_rows = false;
    let mut may_have_comma = dialect.separator == b',';
    let has_date = |fields: &Fields| fields.texts().iter().any(|it| begins_with_date(it));
    let mut is_dated = false;
    for row in sample.rows(dialect).filter(|row| row.mistake.is_none()) {
        if splitter.split(strip_bom(row.text)).is_err() || splitter.fields.filled() == 0 {
            continue;
        }
        let fields = &splitter.fields;
        // A much shorter row is a remark, or is broken.
        if heading.likeness(fields) == Likeness::Same || fields.len() * 2 <= width {
            continue;
        }
        if fields.len() != width + 1 || fields.filled() > width {
            // A total below dated rows can lack the separator.
            if is_dated && fields.len() <= width && !has_date(fields) {
                continue;
            }
            return Ok(false);
        }
        let field = |place| fields.get(place).unwrap_or_default();
        let is_split = |place: usize| {
            let digits = field(place).iter().take_while(|byte| byte.is_ascii_digit()).count();
            let is_whole = !field(place - 1).iter().any(|byte| b"/:".contains(byte));
            let ends_with_digit = field(place - 1).last().is_some_and(u8::is_ascii_digit);
            is_whole
                && !begins_with_date(&String::from_utf8_lossy(field(place - 1)))
                && ends_with_digit
                && digits > 0
                && !field(place)[digits..].iter().any(u8::is_ascii_digit)
        };
        is_dated = is_dated || (!has_rows && has_date(fields));
        has_rows = true;
        may_have_comma = may_have_comma && (1..width).any(is_split);
    }
    if has_rows && may_have_comma {
        return Err(Error::invalid(format!(
            "all rows have an empty field after their {width} columns; if they end with a separator, name the \
             columns with {advice}; if numbers have a decimal \
             comma, save the table with another separator",
            advice = trailing_column(header)
        )));
    }
    Ok(has_rows)
}

/// Numbers the columns whose names are missing or repeated, in a table with dates whose first row is not a second header.
fn complete_names(
    names: &mut Vec<Option<String>>,
    width: usize,
    first: &[TextRow],
    notes: &mut Vec<String>,
) {
    let has = |row: &TextRow, is_wanted: fn(&str) -> bool| row.cells.iter().any(|it| is_wanted(it));
    let is_dated = names_payments(names.iter().flatten())
        || first.iter().any(|row| has(row, begins_with_date));
    if !is_dated || first.iter().find(|row| row.filled() > 1).is_none_or(|row| !has(row, is_value))
    {
        return;
    }
    let mut seen = HashSet::new();
    for place in 0..width {
        let has_values = || {
            first.iter().any(|row| {
                row.cells.len() <= width && row.cells.get(place).is_some_and(|it| !it.is_empty())
            })
        };
        let name = match names.get(place).cloned().flatten() {
            Some(name) if !seen.insert(name.clone()) => format!("{name}_{}", place + 1),
            None if place > 0 && has_values() => layout::numbered(place),
            _ => continue,
        };
        notes.push(format!("column {} has no name of its own, and is called {name:?}", place + 1));
        names.resize(names.len().max(place + 1), None);
        names[place] = Some(name);
    }
}

/// Names the first column if the header does not, as in tables with a number before each row. Other columns with values need
/// a name. `header` is the line from which the names are.
fn name_columns(
    names: &mut [Option<String>],
    evidence: &[Evidence],
    header: Option<u64>,
) -> Result<()> {
    for (place, evidence) in evidence.iter().enumerate() {
        if names[place].is_some() || evidence.is_empty() {
            continue;
        }
        if place > 0 {
            return Err(Error::invalid(format!(
                "the header has no name for column {}; name the columns with {COLUMNS}, and the line of the \
                 header with {HEADER}",
                place + 1
            )));
        }
        names[place] = Some(layout::numbered(0));
    }
    let mut seen = HashSet::new();
    match (names.iter().flatten().find(|name| !seen.insert(*name)), header) {
        (None, _) => Ok(()),
        (Some(name), None) => Err(Error::invalid(format!(
            "the name {name:?} is given twice; give each column its own name with {COLUMNS}"
        ))),
        (Some(name), Some(line)) => Err(Error::invalid(format!(
            "the header in line {line} has the name {name:?} twice; name all columns with {COLUMNS}, and add \
             {advice}",
            advice = HEADER.with(line)
        ))),
    }
}
