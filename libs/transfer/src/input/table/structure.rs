//! Determines how a table is read: its separator, its columns and their types.

use std::collections::HashSet;
use std::ops::ControlFlow;

use blockdb::hosting::text::without_mark;
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::copy::{self, Statement};
use super::heading::{Heading, Likeness};
use super::inference::{Evidence, infer};
use super::layout::{self, Layout};
use super::options::TableOptions;
use super::rows::{Dialect, Fields, NULL, Notation, Sample, Splitter};
use super::types::{Column, Type};
use super::whole::each_row;
use crate::advice::{COLUMNS, HEADER, TYPES, trailing_column};

/// Name of the first column if the header has none.
const FIRST_COLUMN: &str = "column_1";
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
    /// The options for tables.
    pub(super) options: String,
    /// Length and hash of the text up to the end of the first row. They identify the table under any name.
    #[serde(default)]
    pub(super) first_row: Option<(usize, u64)>,
    /// The fields of the header, to find it again in joined files. `None` in the state files of earlier builds, whose rows
    /// must be read as before.
    #[serde(default)]
    pub heading: Option<Vec<String>>,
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
        let Layout { dialect, mut names, heading, header, mut width, start } = layout;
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
        let rows = sample.after(start, dialect);
        width += usize::from(ends_with_separator(rows, dialect, width, header, &heading)?);
        let table = Shape { dialect, names: &names, width, header, heading: &heading };
        let evidence = gather(rows, &table, options, notes)?;
        name_columns(&mut names, &evidence, header.filter(|_| options.columns.is_empty()))?;
        let types = statement.map(|statement| &statement.types);
        let columns = infer(names, &evidence, dialect, options, types, notes)?;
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
        Ok(Some(Structure {
            dialect,
            columns,
            width,
            start,
            beginning: hash(&sample.text[..start], statement),
            options: options.text(),
            first_row: first_row(sample, start, dialect, statement),
            heading: Some(heading),
            has_other_options: !earlier.is_empty(),
        }))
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
    let (mut splitter, heading) = (Splitter::new(dialect), Heading::new(heading));
    let (mut has_rows, mut may_have_comma) = (false, dialect.separator == b',');
    for row in sample.rows(dialect).filter(|row| row.mistake.is_none()) {
        if splitter.split(without_mark(row.text)).is_err() || splitter.fields.filled() == 0 {
            continue;
        }
        let fields = &splitter.fields;
        if heading.likeness(fields) == Likeness::Same {
            continue;
        }
        if fields.len() != width + 1 || fields.filled() > width {
            return Ok(false);
        }
        let field = |place| fields.get(place).unwrap_or_default();
        let is_split = |place: usize| {
            let digits = field(place).iter().take_while(|byte| byte.is_ascii_digit()).count();
            let is_whole = !field(place - 1).iter().any(|byte| b"/:".contains(byte));
            let ends_with_digit = field(place - 1).last().is_some_and(u8::is_ascii_digit);
            is_whole
                && ends_with_digit
                && digits > 0
                && !field(place)[digits..].iter().any(u8::is_ascii_digit)
        };
        has_rows = true;
        may_have_comma &= (1..width).any(is_split);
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

/// What is known about a table when its values are gathered.
struct Shape<'a> {
    dialect: Dialect,
    names: &'a [Option<String>],
    width: usize,
    header: Option<u64>,
    heading: &'a [String],
}

/// Gathers the values of the columns. Returns an error if most rows have another number of fields than the header. Adds a
/// sentence to `notes` if the last row looks like a total.
fn gather(
    sample: Sample<'_>,
    table: &Shape<'_>,
    options: &TableOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<Evidence>> {
    let Shape { dialect, names, width, header, heading } = *table;
    let (columns, heading) = (names.len(), Heading::new(heading));
    let known = options.known.types();
    let types = names.iter().map(|name| {
        let name = name.as_deref().unwrap_or_default();
        let declared = options.type_of(name);
        (declared, declared.or(known.get(name).copied()).is_none_or(|kind| kind == Type::Text))
    });
    let (declared, may_be_text): (Vec<Option<Type>>, Vec<bool>) = types.unzip();
    let mut evidence: Vec<Evidence> = (0..columns).map(|_| Evidence::default()).collect();
    let mut splitter = Splitter::new(dialect);
    let is_escaped = dialect.notation == Notation::Escaped;
    let (mut fitting, mut others, mut first_other) = (0_u64, 0_u64, None);
    // The line of the last row, if it looks like a total.
    let mut total = None;
    each_row(sample, dialect, options, |row, is_near_end| {
        if is_escaped && copy::is_end(row.text) {
            return ControlFlow::Break(());
        }
        if row.mistake.is_some() || splitter.split(without_mark(row.text)).is_err() {
            return ControlFlow::Continue(());
        }
        let fields = &splitter.fields;
        match heading.likeness(fields) {
            Likeness::None if fields.filled() > 0 => {}
            Likeness::OtherOrder => return ControlFlow::Break(()),
            _ => return ControlFlow::Continue(()),
        }
        if !fields.fit(columns, width) {
            others += 1;
            first_other.get_or_insert((row.line, fields.len()));
            return ControlFlow::Continue(());
        }
        fitting += 1;
        total = (is_near_end && is_total(fields, columns)).then_some(row.line);
        for (place, evidence) in evidence.iter_mut().enumerate() {
            if may_be_text[place] && evidence.is_surely_text() {
                continue;
            }
            let value = fields.get(place).filter(|value| is_escaped || *value != NULL);
            if let Some(value) = value.and_then(|value| std::str::from_utf8(value).ok()) {
                evidence.add_as(row.line, value, declared[place], options.decimal);
            }
        }
        ControlFlow::Continue(())
    });
    match first_other {
        Some((line, found)) if others > fitting => {
            let names = match header {
                Some(header) => format!("the header in line {header} has {columns}"),
                None => format!("there are names for {columns}"),
            };
            Err(Error::invalid(format!(
                "line {line} has {found} fields, but {names}; if another line is the header, name it with \
                 {HEADER}; if numbers have a decimal comma, save the table with another separator"
            )))
        }
        _ => {
            if let Some(line) = total.filter(|_| !is_escaped && fitting > 1) {
                notes.push(format!(
                    "line {line} looks like a total of the rows above, but is stored as a record like them"
                ));
            }
            Ok(evidence)
        }
    }
}

/// Whether a row begins with a word for a total, and leaves columns empty.
fn is_total(fields: &Fields, columns: usize) -> bool {
    let first = (0..columns).find_map(|place| fields.get(place)).unwrap_or_default();
    let first = String::from_utf8_lossy(first).trim().trim_end_matches(':').to_lowercase();
    TOTALS.contains(&first.as_str()) && (0..columns).any(|place| fields.get(place).is_none())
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
        names[place] = Some(FIRST_COLUMN.to_owned());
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
