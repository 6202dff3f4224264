//! Finds the notation of a table, the names of its columns and its first row.

use blockdb::{Error, Result};
use memchr::{memchr, memmem};

use super::copy::Statement;
use super::header::{self, has_spaces};
use super::options::{Format, TableOptions};
use super::rows::{Dialect, NULL, Notation, Row, Sample, Splitter};
use super::types::{is_missing, shown};
use super::values::{is_like_log, is_value};
use super::{preamble, sections};
use crate::advice::{AS_IS, COLUMNS, HEADER};
use crate::doubt::{Choice, Setting};
use crate::input::logs;
use crate::spreadsheet::restore;

/// The first line that tells Excel the separator begins with this.
const SEPARATOR_LINE: &[u8] = b"sep=";
/// A name with more words could be a part of a sentence.
const NAME_WORDS_MAX: usize = 4;
/// Number of bytes in which the line ends are counted.
const LINE_END_BYTES: usize = 64 << 10;

/// What is known about a table before the types of its columns are determined.
pub struct Layout {
    pub dialect: Dialect,
    /// `None` for a column without a name.
    pub names: Vec<Option<String>>,
    /// The fields of the header as they are written, up to the last one with text. Empty if there is no header.
    pub heading: Vec<String>,
    /// The line of the header, if there is one.
    pub header: Option<u64>,
    /// Number of fields in the header, including empty ones at its end.
    pub width: usize,
    /// The offset of the first row.
    pub start: usize,
    /// The offset after the last row, if the file has other tables.
    pub end: Option<usize>,
}

/// The name of a column that has none in the file.
pub fn numbered(place: usize) -> String {
    format!("column_{}", place + 1)
}

/// Returns `None` if the text does not look like a table.
pub fn find(
    sample: Sample<'_>,
    options: &TableOptions,
    statement: Option<&Statement>,
    is_certain: bool,
) -> Result<Option<Layout>> {
    match as_remembered(sample, options).filter(|_| statement.is_none()) {
        Some(layout) => Ok(Some(layout)),
        None => detect(sample, options, statement, is_certain),
    }
}

/// The layout with the options of an earlier import, if they give the same header.
fn as_remembered(sample: Sample<'_>, options: &TableOptions) -> Option<Layout> {
    let earlier = options.remembered.layout.as_ref().filter(|_| options.columns.is_empty())?;
    let options = TableOptions {
        format: options.format.or(earlier.format),
        separator: options.separator.or(earlier.separator),
        header: options.header.or(earlier.header),
        columns: earlier.columns.clone(),
        no_quotes: options.no_quotes || earlier.no_quotes,
        doubts: Default::default(),
        ..options.clone()
    };
    // An error only shows that this file has another layout.
    let layout = detect(sample, &options, None, true).ok()??;
    let first = sample.after(layout.start, layout.dialect).cells(layout.dialect).next();
    let fits = layout.header.is_some()
        || first.is_some_and(|row| {
            (layout.width..=layout.width + 1).contains(&row.cells.len())
                && row.cells != earlier.columns
        });
    (fits && layout.heading == earlier.heading).then_some(layout)
}

/// Whether the columns of a file without a header can be numbered. They cannot if the stored fields have other names.
fn may_number(options: &TableOptions, columns: usize) -> bool {
    let known = options.known.types();
    options.whole.is_some()
        && (known.is_empty() || (0..columns).any(|place| known.contains_key(&numbered(place))))
}

fn detect(
    sample: Sample<'_>,
    options: &TableOptions,
    statement: Option<&Statement>,
    is_certain: bool,
) -> Result<Option<Layout>> {
    let is_copy = statement.is_some() || options.format == Some(Format::Copy);
    let notation = match options.no_quotes {
        _ if is_copy => Notation::Escaped,
        true => Notation::Plain,
        false => Notation::Quoted,
    };
    let line_end = line_end(sample.text, notation);
    let line = &sample.text[..memchr(line_end, sample.text).unwrap_or(sample.text.len())];
    let of_excel = separator_line(line).filter(|_| !is_copy);
    let of_format = (is_copy || options.format == Some(Format::Tsv)).then_some(b'\t');
    let named = options.separator.or(of_excel).or(of_format);
    let is_open = !is_copy && options.header.is_none() && options.columns.is_empty();
    let separators = if named.is_some() { named.as_slice() } else { &header::SEPARATORS };
    let any = Dialect { separator: b',', line_end, notation, skips_space: false };
    let start =
        is_open.then(|| preamble::find(sample, any, separators)).flatten().filter(|start| {
            match start.has_header {
                true => is_certain || start.columns > 2,
                false => is_certain && may_number(options, start.columns),
            }
        });
    // Lines above the table say nothing about its separator.
    let first_line = options.header.or(start.map(|start| start.line)).unwrap_or_default();
    let above = memchr::memchr_iter(line_end, sample.text)
        .take(first_line.saturating_sub(sample.line) as usize)
        .last();
    let table = sample.after(above.map_or(0, |end| end + 1), any);
    let evident = start.filter(|start| start.has_preamble || start.columns > 2);
    let separator = match named.or(evident.map(|start| start.separator)) {
        Some(separator) => separator,
        None => match header::find_separator(table, line_end, notation, &options.doubts)? {
            Some(separator) => separator,
            None if is_certain => header::separator_in(
                table.text.split(|byte| *byte == line_end).next().unwrap_or(line),
            ),
            None => return Ok(None),
        },
    };
    let mut dialect = Dialect { separator, line_end, notation, skips_space: false };
    if notation == Notation::Quoted && separator == b'\t' && has_null(sample, dialect) {
        dialect.notation = Notation::Escaped;
    }
    if let Some(start) = start.filter(|start| !start.has_header) {
        dialect.skips_space = table
            .rows(dialect)
            .take(header::ROWS_COMPARED)
            .all(|row| has_spaces(row.text, separator));
        return Ok(Some(Layout {
            dialect,
            names: (0..start.columns).map(numbered).map(Some).collect(),
            heading: Vec::new(),
            header: None,
            width: start.columns,
            start: sample.text.len() - table.text.len(),
            end: None,
        }));
    }
    let skipped = if of_excel.is_some() { sample.text.len().min(line.len() + 1) } else { 0 };
    let rest = sample.after(skipped, dialect);
    let given = match (&options.columns[..], statement) {
        ([], None) => None,
        ([], Some(statement)) if statement.columns.is_empty() => {
            return Err(Error::invalid(format!(
                "the dump does not name the columns of the table {:?}; name them with {COLUMNS}",
                statement.table
            )));
        }
        ([], Some(statement)) => Some(&statement.columns[..]),
        (columns, _) => Some(columns),
    };
    let given = given.map(|names| {
        let names = names.iter().map(|name| name.trim().to_owned());
        names.map(|name| Some(name).filter(|name| !name.is_empty())).collect::<Vec<_>>()
    });
    if given.is_none() && options.header == Some(0) {
        return Err(Error::invalid(format!(
            "{advice} is for a table without a header; name its columns with {COLUMNS}",
            advice = HEADER.with(0)
        )));
    }
    if let (Some(names), None | Some(0)) = (&given, options.header) {
        let mut rows = rest.rows(dialect).take(header::ROWS_COMPARED).peekable();
        dialect.skips_space = dialect.notation != Notation::Escaped
            && rows.peek().is_some()
            && rows.all(|row| has_spaces(row.text, separator));
        let width = names.len();
        // The table may have a header nevertheless.
        let may_have_header = statement.is_none() && options.header.is_none();
        let header = if may_have_header { row_with(names, rest, dialect)? } else { None };
        if may_have_header && header.is_none() {
            check_first_row(names, rest, dialect)?;
        }
        let heading = header.map(|_| texts(names)).unwrap_or_default();
        let start = skipped + header.map_or(0, |(_, end)| end);
        let header = header.map(|(line, _)| line);
        return Ok(Some(Layout {
            dialect,
            names: names.clone(),
            heading,
            header,
            width,
            start,
            end: None,
        }));
    }
    let section = if dialect.notation == Notation::Escaped {
        None
    } else {
        sections::choose(sample, dialect, options)?
    };
    let line = options
        .header
        .or(section.as_ref().map(|it| it.line))
        .or(start.filter(|start| start.has_preamble || start.columns > 2).map(|start| start.line));
    if line.is_none() && is_certain && options.whole.is_some() {
        check_header(rest, dialect, options)?;
    }
    let mut found = header::find_header(rest, dialect, line)?;
    if found.as_ref().is_some_and(|header| header.has_spaces)
        && dialect.notation != Notation::Escaped
    {
        dialect.skips_space = true;
        found = header::find_header(rest, dialect, line)?;
    }
    let Some(mut header) = found else { return Ok(None) };
    let heading = texts(&header.names);
    let start = skipped + header.end;
    if heading.len() == 1 && named.is_none() {
        check_single_column(rest, dialect, options)?;
    }
    if !is_certain {
        check_text(&heading, sample.after(start, dialect), dialect)?;
    }
    for name in header.names.iter_mut().flatten().filter(|_| !options.is_plain) {
        if let Some(restored) = restore(name) {
            *name = restored.to_owned();
        }
    }
    Ok(Some(Layout {
        dialect,
        width: header.width.max(given.as_ref().map_or(0, Vec::len)),
        names: given.unwrap_or(header.names),
        heading,
        header: Some(header.line),
        start,
        end: section.map(|it| it.end),
    }))
}

fn texts(names: &[Option<String>]) -> Vec<String> {
    let count = names.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    names[..count].iter().map(|name| name.clone().unwrap_or_default()).collect()
}

/// The fields of the first rows, with their lines.
fn first_rows(sample: Sample<'_>, dialect: Dialect) -> impl Iterator<Item = (u64, Vec<String>)> {
    sample.cells(dialect).take(header::ROWS_COMPARED).map(|row| (row.line, row.cells))
}

/// Returns a doubt if the first row has a value, so that it could be a record, or if all rows are labels.
fn check_header(sample: Sample<'_>, dialect: Dialect, options: &TableOptions) -> Result<()> {
    let rows: Vec<_> = sample.cells(dialect).take(header::ROWS_COMPARED).collect();
    if rows.len() > 2 && rows.iter().all(|row| row.cells[0].ends_with(':')) {
        let cause = "the file has labels such as those above a statement, but no table".to_owned();
        return Err(options.doubts.raise(
            cause,
            [Choice::new("store them as a table", [Setting::Header(rows[0].line)])],
        ));
    }
    let Some(first) = rows.first().filter(|it| it.filled() > 1 && !it.cells[0].starts_with('#'))
    else {
        return Ok(());
    };
    let Some(value) = first.cells.iter().find(|it| is_value(it)) else { return Ok(()) };
    let width = rows[rows.len() / 2].cells.len();
    let header = rows.iter().find(|it| it.cells.len() == width).unwrap_or(first).line;
    let cause = format!(
        "the table seems to have no header, because line {} contains {:?}",
        first.line,
        shown(value)
    );
    Err(options.doubts.raise(
        cause,
        [
            Choice::new(
                "it has none; you can change these names",
                [Setting::Columns((0..width).map(numbered).collect())],
            ),
            Choice::new(format!("line {header} is the header"), [Setting::Header(header)]),
        ],
    ))
}

/// Refuses to store whole lines as one column if most of them have another separator.
fn check_single_column(sample: Sample<'_>, dialect: Dialect, options: &TableOptions) -> Result<()> {
    let rows: Vec<_> = sample.rows(dialect).take(header::ROWS_COMPARED).collect();
    let is_wrapped = |row: &Row<'_>| {
        row.text.starts_with(b"\"") && memchr::memchr_iter(dialect.separator, row.text).count() > 1
    };
    if options.interprets()
        && options.whole.is_some()
        && rows.len() > 1
        && rows.iter().all(is_wrapped)
    {
        return Err(Error::invalid(format!(
            r#"each line is one quoted field; to store it so, add {AS_IS}, or else remove these quotes: sed -E 's/^"|"[[:space:]]*$//g; s/""/"/g' FILE > NEW_FILE"#
        )));
    }
    let is_common = |byte: &u8| {
        *byte != dialect.separator
            && rows.iter().filter(|row| row.text.contains(byte)).count() * 2 > rows.len()
    };
    let Some(other) = header::SEPARATORS.into_iter().find(is_common) else { return Ok(()) };
    let cause = format!(
        "the table seems to have one column, but most lines contain {:?}",
        char::from(other)
    );
    Err(options.doubts.raise(
        cause,
        [
            Choice::new("it separates fields", [Setting::Separator(other)]),
            Choice::new("each line is one value", [Setting::Separator(dialect.separator)]),
        ],
    ))
}

/// Refuses a log or a text whose lines only happen to contain separators. `rows` begin after the supposed header.
fn check_text(heading: &[String], rows: Sample<'_>, dialect: Dialect) -> Result<()> {
    if heading.iter().any(|name| is_like_log(name)) {
        return Err(logs::refused("a log"));
    }
    if !matches!(dialect.separator, b',' | b';') {
        return Ok(());
    }
    // In sentences, a space follows each comma, and the parts have several words or end with a mark.
    let has_values = first_rows(rows, dialect).any(|(_, row)| row.iter().any(|it| is_value(it)));
    let words = heading.iter().map(|name| name.split(' ').count()).max().unwrap_or_default();
    let ends_with = |marks: &[char]| heading.last().is_some_and(|name| name.ends_with(marks));
    let is_sentence = match (dialect.skips_space, has_values) {
        (true, true) => words > NAME_WORDS_MAX,
        (true, false) => words > 1 || ends_with(&['.', '!', '?', ':']),
        (false, _) => !has_values && words > NAME_WORDS_MAX && ends_with(&['.']),
    };
    if is_sentence { Err(logs::refused("a text with sentences")) } else { Ok(()) }
}

/// Refuses a table whose first row looks like a header, although `columns` alone is for a table without one.
fn check_first_row(names: &[Option<String>], sample: Sample<'_>, dialect: Dialect) -> Result<()> {
    let rows = first_rows(sample, dialect).filter(|(_, row)| row.len() >= names.len());
    let rows: Vec<(u64, Vec<String>)> = rows.collect();
    let Some(((line, first), others)) = rows.split_first() else { return Ok(()) };
    if first.iter().any(|field| is_value(field)) {
        return Ok(());
    }
    let is_filled = |field: &&String| !field.is_empty() && !is_missing(field);
    let is_name = |place: &usize| {
        let mut below = others.iter().map(|(_, row)| &row[*place]).filter(is_filled).peekable();
        let has_values = below.peek().is_some() && below.all(|field| is_value(field));
        let is_same =
            names[*place].as_ref().is_some_and(|name| name.eq_ignore_ascii_case(&first[*place]));
        is_same || (has_values && is_filled(&&first[*place]))
    };
    match (0..names.len()).find(is_name) {
        None => Ok(()),
        Some(place) => Err(Error::invalid(format!(
            "line {line} seems to be a header, because it contains {:?}; add {advice} to replace its names, \
             or {other} to store it as a record",
            shown(&first[place]),
            advice = HEADER.with(line),
            other = HEADER.with(0)
        ))),
    }
}

/// The line of the first row and the offset after it, if the row has exactly these names.
fn row_with(
    names: &[Option<String>],
    sample: Sample<'_>,
    dialect: Dialect,
) -> Result<Option<(u64, usize)>> {
    let Some(row) = sample.rows(dialect).next().filter(|row| row.mistake.is_none()) else {
        return Ok(None);
    };
    let mut splitter = Splitter::new(dialect);
    splitter.split(row.text)?;
    let fields = &splitter.fields;
    let is_same = fields.len() == names.len()
        && names.iter().enumerate().all(|(place, name)| {
            fields.get(place).unwrap_or_default().trim_ascii()
                == name.as_deref().unwrap_or_default().as_bytes()
        });
    Ok(is_same.then_some((row.line, row.next)))
}

/// The separator in a line such as `sep=;`, which tells it to Excel.
fn separator_line(line: &[u8]) -> Option<u8> {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    let (name, separator) = line.split_at_checked(SEPARATOR_LINE.len())?;
    match separator {
        [separator] if name.eq_ignore_ascii_case(SEPARATOR_LINE) => Some(*separator),
        _ => None,
    }
}

/// The last byte of a row: a carriage return if most rows end with one alone. Excel for old Macs writes such files, with
/// newlines within quoted fields. An editor can add a newline at the end.
fn line_end(text: &[u8], notation: Notation) -> u8 {
    let mut returns = 0;
    let mut newlines = 0;
    let mut is_quoted = false;
    // Carriage returns that a newline can still follow.
    let mut pending = 0;
    for (at, byte) in text.iter().enumerate().take(LINE_END_BYTES) {
        match byte {
            b'\r' if !is_quoted => pending += 1,
            b'\n' if !is_quoted => {
                newlines += usize::from(at + 1 < text.len());
                pending = 0;
            }
            _ => {
                is_quoted ^= *byte == b'"' && notation == Notation::Quoted;
                returns += std::mem::take(&mut pending);
            }
        }
    }
    let has_only_returns = memchr(b'\n', text).is_none() && memchr(b'\r', text).is_some();
    if has_only_returns || returns > newlines { b'\r' } else { b'\n' }
}

/// Whether a field is `\N`, so that a backslash begins special characters.
fn has_null(sample: Sample<'_>, dialect: Dialect) -> bool {
    memmem::find_iter(sample.text, NULL).any(|at| {
        let before = at.checked_sub(1).map(|before| sample.text[before]);
        let after = sample.text.get(at + NULL.len()).copied();
        let is_end = |byte: u8| byte == dialect.separator || byte == b'\n' || byte == b'\r';
        before.is_none_or(is_end) && after.is_none_or(is_end)
    })
}
