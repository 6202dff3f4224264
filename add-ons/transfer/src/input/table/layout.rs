//! Finds the notation of a table, the names of its columns and its first row.

use blockdb::{Error, Result};
use memchr::{memchr, memmem};

use super::header::{self, has_space_after_separators};
use super::options::{InputFormat, TableOptions};
use super::pg_copy::CopyStatement;
use super::rows::{Dialect, FieldNotation, NULL_MARKER, RawRow, RowSplitter, TableSample};
use super::types::{is_missing_value_word, truncate_for_message};
use super::values::{is_data_value, looks_like_log_line};
use super::{preamble, statement_sections};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::input::server_logs;
use crate::option_names::{AS_IS_OPTION, COLUMNS_OPTION, HEADER_OPTION};
use crate::spreadsheet::restore;

/// The first line that tells Excel the separator begins with this.
const SEPARATOR_LINE_PREFIX: &[u8] = b"sep=";
/// A name with more words could be a part of a sentence.
const NAME_WORDS_MAX: usize = 4;
/// Number of bytes in which the line ends are counted.
const LINE_END_SAMPLE_BYTES: usize = 64 << 10;

/// What is known about a table before the types of its columns are determined.
pub struct TableLayout {
    pub dialect: Dialect,
    /// `None` for a column without a name.
    pub names: Vec<Option<String>>,
    /// The fields of the header as they are written, up to the last one with text. Empty if there is no header.
    pub header_fields: Vec<String>,
    /// The line of the header, if there is one.
    pub header_line: Option<u64>,
    /// Number of fields in the header, including empty ones at its end.
    pub width: usize,
    /// The offset of the first row.
    pub first_row_offset: usize,
    /// The offset after the last row, if the file has other tables.
    pub table_end_offset: Option<usize>,
}

/// The name of a column that has none in the file.
pub fn default_column_name(column_index: usize) -> String {
    format!("column_{}", column_index + 1)
}

/// Returns `None` if the text does not look like a table. `is_certainly_table` means that the caller takes
/// it for one already, so that less evidence is needed.
pub fn find_layout(
    sample: TableSample<'_>,
    options: &TableOptions,
    statement: Option<&CopyStatement>,
    is_certainly_table: bool,
) -> Result<Option<TableLayout>> {
    match remembered_layout(sample, options).filter(|_| statement.is_none()) {
        Some(layout) => Ok(Some(layout)),
        None => detect_layout(sample, options, statement, is_certainly_table),
    }
}

/// The layout with the options of an earlier import, if they give the same header.
fn remembered_layout(sample: TableSample<'_>, options: &TableOptions) -> Option<TableLayout> {
    let earlier = options.remembered.layout.as_ref().filter(|_| options.columns.is_empty())?;
    let options = TableOptions {
        format: options.format.or(earlier.format),
        separator: options.separator.or(earlier.separator),
        header_line: options.header_line.or(earlier.header_line),
        columns: earlier.columns.clone(),
        no_quotes: options.no_quotes || earlier.no_quotes,
        doubts: Default::default(),
        ..options.clone()
    };
    // An error only shows that this file has another layout.
    let layout = detect_layout(sample, &options, None, true).ok()??;
    let first =
        sample.skip_bytes(layout.first_row_offset, layout.dialect).text_rows(layout.dialect).next();
    let fits = layout.header_line.is_some()
        || first.is_some_and(|row| {
            (layout.width..=layout.width + 1).contains(&row.cells.len())
                && row.cells != earlier.columns
        });
    (fits && layout.header_fields == earlier.header_fields).then_some(layout)
}

/// Whether the columns of a file without a header can be numbered. They cannot if the stored fields have other names.
fn can_use_default_names(options: &TableOptions, column_count: usize) -> bool {
    let known_types = options.known.types();
    options.whole.is_some()
        && (known_types.is_empty()
            || (0..column_count)
                .any(|column_index| known_types.contains_key(&default_column_name(column_index))))
}

fn detect_layout(
    sample: TableSample<'_>,
    options: &TableOptions,
    statement: Option<&CopyStatement>,
    is_certainly_table: bool,
) -> Result<Option<TableLayout>> {
    let is_copy = statement.is_some() || options.format == Some(InputFormat::Copy);
    let notation = match options.no_quotes {
        _ if is_copy => FieldNotation::PostgresText,
        true => FieldNotation::Plain,
        false => FieldNotation::Quoted,
    };
    let line_end = detect_line_end(sample.text, notation);
    let line = &sample.text[..memchr(line_end, sample.text).unwrap_or(sample.text.len())];
    let excel_separator = parse_separator_line(line).filter(|_| !is_copy);
    let format_separator = (is_copy || options.format == Some(InputFormat::Tsv)).then_some(b'\t');
    let declared_separator = options.separator.or(excel_separator).or(format_separator);
    let is_header_unspecified =
        !is_copy && options.header_line.is_none() && options.columns.is_empty();
    let separators = if declared_separator.is_some() {
        declared_separator.as_slice()
    } else {
        &header::SEPARATORS
    };
    let default_dialect = Dialect { separator: b',', line_end, notation, skips_space: false };
    let start = is_header_unspecified
        .then(|| preamble::find_table_start(sample, default_dialect, separators))
        .flatten()
        .filter(|start| {
            if start.has_header {
                is_certainly_table || start.column_count > 2
            } else {
                is_certainly_table && can_use_default_names(options, start.column_count)
            }
        });
    // Lines above the table say nothing about its separator.
    let first_line = options.header_line.or(start.map(|start| start.line)).unwrap_or_default();
    let last_preamble_line_end = memchr::memchr_iter(line_end, sample.text)
        .take(first_line.saturating_sub(sample.first_line) as usize)
        .last();
    let table = sample.skip_bytes(last_preamble_line_end.map_or(0, |end| end + 1), default_dialect);
    let evident_start = start.filter(|start| start.has_preamble || start.column_count > 2);
    let separator = match declared_separator.or(evident_start.map(|start| start.separator)) {
        Some(separator) => separator,
        None => match header::find_separator(table, line_end, notation, &options.doubts)? {
            Some(separator) => separator,
            None if is_certainly_table => header::guess_separator_from_line(
                table.text.split(|byte| *byte == line_end).next().unwrap_or(line),
            ),
            None => return Ok(None),
        },
    };
    let mut dialect = Dialect { separator, line_end, notation, skips_space: false };
    if notation == FieldNotation::Quoted && separator == b'\t' && has_null_marker(sample, dialect) {
        dialect.notation = FieldNotation::PostgresText;
    }
    if let Some(start) = start.filter(|start| !start.has_header) {
        dialect.skips_space = table
            .rows(dialect)
            .take(header::SAMPLE_ROW_COUNT)
            .all(|row| has_space_after_separators(row.text, separator));
        return Ok(Some(TableLayout {
            dialect,
            names: (0..start.column_count).map(default_column_name).map(Some).collect(),
            header_fields: Vec::new(),
            header_line: None,
            width: start.column_count,
            first_row_offset: sample.text.len() - table.text.len(),
            table_end_offset: None,
        }));
    }
    let separator_line_bytes =
        if excel_separator.is_some() { sample.text.len().min(line.len() + 1) } else { 0 };
    let rest = sample.skip_bytes(separator_line_bytes, dialect);
    let declared_names = match (&options.columns[..], statement) {
        ([], None) => None,
        ([], Some(statement)) if statement.columns.is_empty() => {
            return Err(Error::invalid(format!(
                "the dump does not name the columns of the table {:?}; name them with {COLUMNS_OPTION}",
                statement.table
            )));
        }
        ([], Some(statement)) => Some(&statement.columns[..]),
        (columns, _) => Some(columns),
    };
    let declared_names = declared_names.map(|names| {
        let names = names.iter().map(|name| name.trim().to_owned());
        names.map(|name| Some(name).filter(|name| !name.is_empty())).collect::<Vec<_>>()
    });
    if declared_names.is_none() && options.header_line == Some(0) {
        return Err(Error::invalid(format!(
            "{advice} is for a table without a header; name its columns with {COLUMNS_OPTION}",
            advice = HEADER_OPTION.with_value(0)
        )));
    }
    if let (Some(names), None | Some(0)) = (&declared_names, options.header_line) {
        let mut rows = rest.rows(dialect).take(header::SAMPLE_ROW_COUNT).peekable();
        dialect.skips_space = dialect.notation != FieldNotation::PostgresText
            && rows.peek().is_some()
            && rows.all(|row| has_space_after_separators(row.text, separator));
        let width = names.len();
        // The table may have a header nevertheless.
        let may_have_header = statement.is_none() && options.header_line.is_none();
        let header =
            if may_have_header { find_row_with_names(names, rest, dialect)? } else { None };
        if may_have_header && header.is_none() {
            check_first_row_is_not_header(names, rest, dialect)?;
        }
        let header_fields = header.map(|_| header_texts(names)).unwrap_or_default();
        let first_row_offset = separator_line_bytes + header.map_or(0, |(_, end)| end);
        let header_line = header.map(|(line, _)| line);
        return Ok(Some(TableLayout {
            dialect,
            names: names.clone(),
            header_fields,
            header_line,
            width,
            first_row_offset,
            table_end_offset: None,
        }));
    }
    let section = if dialect.notation == FieldNotation::PostgresText {
        None
    } else {
        statement_sections::choose_section(sample, dialect, options)?
    };
    let line = options.header_line.or(section.as_ref().map(|it| it.line)).or(start
        .filter(|start| start.has_preamble || start.column_count > 2)
        .map(|start| start.line));
    if line.is_none() && is_certainly_table && options.whole.is_some() {
        check_header_ambiguity(rest, dialect, options)?;
    }
    let mut found = header::find_header(rest, dialect, line)?;
    if found.as_ref().is_some_and(|header| header.has_space_after_separators)
        && dialect.notation != FieldNotation::PostgresText
    {
        dialect.skips_space = true;
        found = header::find_header(rest, dialect, line)?;
    }
    let Some(mut header) = found else { return Ok(None) };
    let header_fields = header_texts(&header.names);
    let first_row_offset = separator_line_bytes + header.first_row_offset;
    if header_fields.len() == 1 && declared_separator.is_none() {
        check_single_column(rest, dialect, options)?;
    }
    if !is_certainly_table {
        check_not_prose(&header_fields, sample.skip_bytes(first_row_offset, dialect), dialect)?;
    }
    for name in header.names.iter_mut().flatten().filter(|_| !options.is_plain) {
        if let Some(restored) = restore(name) {
            *name = restored.to_owned();
        }
    }
    Ok(Some(TableLayout {
        dialect,
        width: header.width.max(declared_names.as_ref().map_or(0, Vec::len)),
        names: declared_names.unwrap_or(header.names),
        header_fields,
        header_line: Some(header.line),
        first_row_offset,
        table_end_offset: section.map(|it| it.end_offset),
    }))
}

fn header_texts(names: &[Option<String>]) -> Vec<String> {
    let count = names.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    names[..count].iter().map(|name| name.clone().unwrap_or_default()).collect()
}

/// The fields of the first rows, with their lines.
fn first_rows(
    sample: TableSample<'_>,
    dialect: Dialect,
) -> impl Iterator<Item = (u64, Vec<String>)> {
    sample.text_rows(dialect).take(header::SAMPLE_ROW_COUNT).map(|row| (row.line, row.cells))
}

/// Returns an ambiguity error if the first row has a value, so that it could be a record, or if all rows are
/// labels.
fn check_header_ambiguity(
    sample: TableSample<'_>,
    dialect: Dialect,
    options: &TableOptions,
) -> Result<()> {
    let rows: Vec<_> = sample.text_rows(dialect).take(header::SAMPLE_ROW_COUNT).collect();
    if rows.len() > 2 && rows.iter().all(|row| row.cells[0].ends_with(':')) {
        let cause = "the file has labels such as those above a statement, but no table".to_owned();
        return Err(options.doubts.record_and_make_error(
            cause,
            [AmbiguityChoice::new("store them as a table", [ImportSetting::Header(rows[0].line)])],
        ));
    }
    let Some(first) =
        rows.first().filter(|it| it.nonempty_count() > 1 && !it.cells[0].starts_with('#'))
    else {
        return Ok(());
    };
    let Some(value) = first.cells.iter().find(|it| is_data_value(it)) else { return Ok(()) };
    let width = rows[rows.len() / 2].cells.len();
    let header_line = rows.iter().find(|it| it.cells.len() == width).unwrap_or(first).line;
    let cause = format!(
        "the table seems to have no header, because line {} contains {:?}",
        first.line,
        truncate_for_message(value)
    );
    Err(options.doubts.record_and_make_error(
        cause,
        [
            AmbiguityChoice::new(
                "it has none; you can change these names",
                [ImportSetting::Columns((0..width).map(default_column_name).collect())],
            ),
            AmbiguityChoice::new(
                format!("line {header_line} is the header"),
                [ImportSetting::Header(header_line)],
            ),
        ],
    ))
}

/// Refuses to store whole lines as one column if most of them have another separator.
fn check_single_column(
    sample: TableSample<'_>,
    dialect: Dialect,
    options: &TableOptions,
) -> Result<()> {
    let rows: Vec<_> = sample.rows(dialect).take(header::SAMPLE_ROW_COUNT).collect();
    let is_wrapped = |row: &RawRow<'_>| {
        row.text.starts_with(b"\"") && memchr::memchr_iter(dialect.separator, row.text).count() > 1
    };
    if options.recognises_amounts()
        && options.whole.is_some()
        && rows.len() > 1
        && rows.iter().all(is_wrapped)
    {
        return Err(Error::invalid(format!(
            r#"each line is one quoted field; to store it so, add {AS_IS_OPTION}, or else remove these quotes: sed -E 's/^"|"[[:space:]]*$//g; s/""/"/g' FILE > NEW_FILE"#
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
    Err(options.doubts.record_and_make_error(
        cause,
        [
            AmbiguityChoice::new("it separates fields", [ImportSetting::Separator(other)]),
            AmbiguityChoice::new(
                "each line is one value",
                [ImportSetting::Separator(dialect.separator)],
            ),
        ],
    ))
}

/// Refuses a log or a text whose lines only happen to contain separators. `rows` begin after the supposed header.
fn check_not_prose(
    header_fields: &[String],
    rows: TableSample<'_>,
    dialect: Dialect,
) -> Result<()> {
    if header_fields.iter().any(|name| looks_like_log_line(name)) {
        return Err(server_logs::unstructured_text_error("a log"));
    }
    if !matches!(dialect.separator, b',' | b';') {
        return Ok(());
    }
    // In sentences, a space follows each comma, and the parts have several words or end with a mark.
    let has_values =
        first_rows(rows, dialect).any(|(_, row)| row.iter().any(|it| is_data_value(it)));
    let words = header_fields.iter().map(|name| name.split(' ').count()).max().unwrap_or_default();
    let ends_with = |marks: &[char]| header_fields.last().is_some_and(|name| name.ends_with(marks));
    let is_sentence = match (dialect.skips_space, has_values) {
        (true, true) => words > NAME_WORDS_MAX,
        (true, false) => words > 1 || ends_with(&['.', '!', '?', ':']),
        (false, _) => !has_values && words > NAME_WORDS_MAX && ends_with(&['.']),
    };
    if is_sentence {
        Err(server_logs::unstructured_text_error("a text with sentences"))
    } else {
        Ok(())
    }
}

/// Refuses a table whose first row looks like a header, although `columns` alone is for a table without one.
fn check_first_row_is_not_header(
    names: &[Option<String>],
    sample: TableSample<'_>,
    dialect: Dialect,
) -> Result<()> {
    let rows = first_rows(sample, dialect).filter(|(_, row)| row.len() >= names.len());
    let rows: Vec<(u64, Vec<String>)> = rows.collect();
    let Some(((line, first), others)) = rows.split_first() else { return Ok(()) };
    if first.iter().any(|field| is_data_value(field)) {
        return Ok(());
    }
    let is_filled = |field: &&String| !field.is_empty() && !is_missing_value_word(field);
    let is_name = |column_index: &usize| {
        let mut below =
            others.iter().map(|(_, row)| &row[*column_index]).filter(is_filled).peekable();
        let has_values = below.peek().is_some() && below.all(|field| is_data_value(field));
        let is_same = names[*column_index]
            .as_ref()
            .is_some_and(|name| name.eq_ignore_ascii_case(&first[*column_index]));
        is_same || (has_values && is_filled(&&first[*column_index]))
    };
    match (0..names.len()).find(is_name) {
        None => Ok(()),
        Some(column_index) => Err(Error::invalid(format!(
            "line {line} seems to be a header, because it contains {:?}; add {advice} to replace its names, \
             or {other} to store it as a record",
            truncate_for_message(&first[column_index]),
            advice = HEADER_OPTION.with_value(line),
            other = HEADER_OPTION.with_value(0)
        ))),
    }
}

/// The line of the first row and the offset after it, if the row has exactly these names.
fn find_row_with_names(
    names: &[Option<String>],
    sample: TableSample<'_>,
    dialect: Dialect,
) -> Result<Option<(u64, usize)>> {
    let Some(row) = sample.rows(dialect).next().filter(|row| row.quote_error.is_none()) else {
        return Ok(None);
    };
    let mut splitter = RowSplitter::new(dialect);
    splitter.split(row.text)?;
    let fields = &splitter.fields;
    let is_same = fields.len() == names.len()
        && names.iter().enumerate().all(|(column_index, name)| {
            fields.get(column_index).unwrap_or_default().trim_ascii()
                == name.as_deref().unwrap_or_default().as_bytes()
        });
    Ok(is_same.then_some((row.line, row.next_offset)))
}

/// The separator in a line such as `sep=;`, which tells it to Excel.
fn parse_separator_line(line: &[u8]) -> Option<u8> {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    let (name, separator) = line.split_at_checked(SEPARATOR_LINE_PREFIX.len())?;
    match separator {
        [separator] if name.eq_ignore_ascii_case(SEPARATOR_LINE_PREFIX) => Some(*separator),
        _ => None,
    }
}

/// The last byte of a row: a carriage return if most rows end with one alone. Excel for old Macs writes such files, with
/// newlines within quoted fields. An editor can add a newline at the end.
fn detect_line_end(text: &[u8], notation: FieldNotation) -> u8 {
    let mut carriage_return_count = 0;
    let mut newline_count = 0;
    let mut is_quoted = false;
    // Carriage returns that a newline can still follow.
    let mut pending = 0;
    for (offset, byte) in text.iter().enumerate().take(LINE_END_SAMPLE_BYTES) {
        match byte {
            b'\r' if !is_quoted => pending += 1,
            b'\n' if !is_quoted => {
                newline_count += usize::from(offset + 1 < text.len());
                pending = 0;
            }
            _ => {
                is_quoted ^= *byte == b'"' && notation == FieldNotation::Quoted;
                carriage_return_count += std::mem::take(&mut pending);
            }
        }
    }
    let has_only_returns = memchr(b'\n', text).is_none() && memchr(b'\r', text).is_some();
    if has_only_returns || carriage_return_count > newline_count { b'\r' } else { b'\n' }
}

/// Whether a field is `\N`, so that a backslash begins special characters.
fn has_null_marker(sample: TableSample<'_>, dialect: Dialect) -> bool {
    memmem::find_iter(sample.text, NULL_MARKER).any(|offset| {
        let before = offset.checked_sub(1).map(|before| sample.text[before]);
        let after = sample.text.get(offset + NULL_MARKER.len()).copied();
        let is_end = |byte: u8| byte == dialect.separator || byte == b'\n' || byte == b'\r';
        before.is_none_or(is_end) && after.is_none_or(is_end)
    })
}
