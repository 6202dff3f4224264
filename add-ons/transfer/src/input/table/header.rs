//! Finds the separator and the header of a table.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use blockdb::{Error, Result};
use memchr::memchr_iter;

use super::rows::{Dialect, FieldNotation, RawRow, RowSplitter, TableSample};
use super::types::truncate_for_message;
use super::values;
use crate::ambiguity::{AmbiguityChoice, AmbiguityRecorder, ImportSetting};
use crate::option_names::{COLUMNS_OPTION, ENCODING, HEADER_OPTION};

/// Separators that are detected. A tab hardly occurs in texts, so it comes first.
pub const SEPARATORS: [u8; 4] = *b"\t,;|";
/// Number of rows that are compared.
pub const SAMPLE_ROW_COUNT: usize = 100;
/// Minimum share of rows with the same number of fields.
const UNIFORM_ROWS_PERCENT_MIN: usize = 60;
/// A separator is better than another one if its share is larger by this.
const BETTER_MARGIN_PERCENT: usize = 10;

/// The header of a table.
#[derive(Debug, PartialEq, Eq)]
pub struct Header {
    /// `None` for an empty field.
    pub names: Vec<Option<String>>,
    /// Number of fields, including empty ones at the end.
    pub width: usize,
    pub line: u64,
    /// The offset of the first row after the header.
    pub first_row_offset: usize,
    /// Whether a space follows each separator.
    pub has_space_after_separators: bool,
}

/// The rows of a sample, with a certain separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RowShape {
    /// Share of rows that have the most frequent number of fields.
    uniform_percent: usize,
    /// This number of fields.
    field_count: usize,
    /// Number of rows before the first one of them.
    leading_rows: usize,
}

impl RowShape {
    /// Whether the separator with this shape is more plausible than that of `other`. A decimal comma can occur in each row,
    /// but not in the header.
    fn is_better(self, other: RowShape) -> bool {
        let is_clearly_more_uniform =
            self.uniform_percent >= other.uniform_percent + BETTER_MARGIN_PERCENT;
        match self.leading_rows.cmp(&other.leading_rows) {
            Ordering::Less => self.uniform_percent > other.uniform_percent,
            Ordering::Equal => is_clearly_more_uniform,
            Ordering::Greater => false,
        }
    }
}

fn measure_shape(sample: TableSample<'_>, dialect: Dialect) -> Option<RowShape> {
    let mut splitter = RowSplitter::new(dialect);
    let mut row_count = 0;
    // For each number of fields: the number of rows, and the first of them.
    let mut counts = BTreeMap::<usize, (usize, usize)>::new();
    for row in sample.rows(dialect).take(SAMPLE_ROW_COUNT) {
        if row.quote_error.is_some() || splitter.split(row.text).is_err() {
            row_count += 1;
        } else if splitter.fields.len_without_trailing_blanks() > 0 {
            counts.entry(splitter.fields.len()).or_insert((0, row_count)).0 += 1;
            row_count += 1;
        }
    }
    let (field_count, (uniform_rows, leading_rows)) =
        counts.into_iter().max_by_key(|(fields, (uniform_rows, _))| (*uniform_rows, *fields))?;
    (row_count > 1).then_some(RowShape {
        uniform_percent: uniform_rows * 100 / row_count,
        field_count,
        leading_rows,
    })
}

/// Finds the separator. Returns `None` if the text does not look like a table.
pub fn find_separator(
    sample: TableSample<'_>,
    line_end: u8,
    notation: FieldNotation,
    ambiguities: &AmbiguityRecorder,
) -> Result<Option<u8>> {
    let shapes = SEPARATORS.map(|separator| {
        let dialect = Dialect { separator, line_end, notation, skips_space: false };
        (separator, measure_shape(sample, dialect).filter(|shape| shape.field_count > 1))
    });
    let found = shapes.iter().filter_map(|(separator, shape)| Some((*separator, (*shape)?)));
    let found: Vec<(u8, RowShape)> =
        found.filter(|(_, shape)| shape.uniform_percent >= UNIFORM_ROWS_PERCENT_MIN).collect();
    let is_best = |(separator, shape): &(u8, RowShape)| {
        found.iter().all(|(other, other_shape)| match (*separator, *other) {
            (separator, other) if separator == other => true,
            // Texts hardly contain tabs.
            (b'\t', _) => !other_shape.is_better(*shape),
            _ => shape.is_better(*other_shape),
        })
    };
    match (found.iter().find(|each| is_best(each)), &found[..]) {
        (Some((separator, _)), _) => Ok(Some(*separator)),
        (None, [(first, _), (second, _), ..]) => {
            let choice = |byte: u8| {
                AmbiguityChoice::new(
                    format!("{:?} separates them", char::from(byte)),
                    [ImportSetting::Separator(byte)],
                )
            };
            Err(ambiguities.record_and_make_error(
                "two characters could separate the fields of the table".to_owned(),
                [*first, *second].map(choice),
            ))
        }
        (None, _) => Ok(None),
    }
}

/// The separator of a table whose rows do not show it: a comma, unless the first line has only another one.
pub fn guess_separator_from_line(first_line: &[u8]) -> u8 {
    let mut found = SEPARATORS.into_iter().filter(|separator| first_line.contains(separator));
    match (found.next(), found.next()) {
        (Some(separator), None)
            if !first_line.contains(&b'"')
                || first_line.windows(3).any(|it| it == [b'"', separator, b'"']) =>
        {
            separator
        }
        _ => b',',
    }
}

/// Finds the header. Rows above it may have a title, or begin with `#`. If `line` is given, the header is there, and its
/// names can be anything. Returns `None` if the sample has no header.
pub fn find_header(
    sample: TableSample<'_>,
    dialect: Dialect,
    header_line: Option<u64>,
) -> Result<Option<Header>> {
    let field_count = measure_shape(sample, dialect).map_or(1, |shape| shape.field_count);
    let mut splitter = RowSplitter::new(dialect);
    let mut rows = sample.rows(dialect).skip_while(|row| Some(row.line) < header_line);
    while let Some(row) = rows.next() {
        if let Some(quote_error) = row.quote_error {
            return Err(quote_error.to_error().note(format!("this is in line {}", row.line)));
        }
        splitter.split(row.text)?;
        let used_field_count = splitter.fields.len_without_trailing_blanks();
        let is_header = match header_line {
            Some(line) => row.line == line,
            None => {
                let is_title = used_field_count == 1 && field_count > 1;
                let is_comment = row.text.starts_with(b"#") && splitter.fields.len() != field_count;
                used_field_count > 0 && !is_title && !is_comment
            }
        };
        if is_header {
            let names = header_names(row, &splitter)?;
            if header_line.is_none() {
                check_not_data_row(&names, row)?;
            }
            if dialect.separator == b'|'
                && rows.next().is_some_and(|next| is_horizontal_rule(next.text))
            {
                return Err(Error::invalid(
                    "the input is a table that was printed for people, as by psql or in Markdown; save it as \
                     CSV, for example with psql --csv",
                ));
            }
            let has_spaces = has_space_after_separators(row.text, dialect.separator);
            let width = splitter.fields.len();
            return Ok(Some(Header {
                names,
                width,
                line: row.line,
                first_row_offset: row.next_offset,
                has_space_after_separators: has_spaces,
            }));
        }
    }
    match header_line {
        None => Ok(None),
        Some(line) => Err(Error::invalid(format!(
            "{HEADER_OPTION} names line {line}, but no row near the beginning begins there"
        ))),
    }
}

/// The names in a header.
fn header_names(row: RawRow<'_>, splitter: &RowSplitter) -> Result<Vec<Option<String>>> {
    let mut names = Vec::new();
    for index in 0..splitter.fields.len_without_trailing_blanks() {
        let name = std::str::from_utf8(splitter.fields.get(index).unwrap_or_default());
        let name =
            name.map_err(|_| not_utf8_error().note(format!("this is in line {}", row.line)))?;
        let name = name.trim();
        names.push(Some(name.to_owned()).filter(|name| !name.is_empty()));
    }
    Ok(names)
}

/// Refuses a first row that looks like data.
fn check_not_data_row(names: &[Option<String>], row: RawRow<'_>) -> Result<()> {
    if names.iter().flatten().any(|name| name.contains("\":")) {
        return Err(Error::invalid(format!(
            "line {} could be a part of a JSON document, but the beginning of the document is missing",
            row.line
        )));
    }
    match names.iter().flatten().find(|name| values::is_data_value(name)) {
        None => Ok(()),
        Some(value) => Err(Error::invalid(format!(
            "the table seems to have no header, because line {} contains {:?}; name the columns with \
             {COLUMNS_OPTION}, or, if this or a later line is the header, name that line with {HEADER_OPTION}",
            row.line,
            truncate_for_message(value)
        ))),
    }
}

/// Whether a space follows each separator of a row.
pub fn has_space_after_separators(row: &[u8], separator: u8) -> bool {
    let mut offsets = memchr_iter(separator, row).peekable();
    separator != b' '
        && offsets.peek().is_some()
        && offsets.all(|offset| row.get(offset + 1) == Some(&b' '))
}

/// Whether a row is a line below a printed header, such as `----+----`.
fn is_horizontal_rule(row: &[u8]) -> bool {
    let row = row.trim_ascii();
    let is_line = [&b"--"[..], b"+-", b"|-", b"| -"].iter().any(|start| row.starts_with(start));
    is_line && row.iter().all(|byte| b"-+:| ".contains(byte))
}

/// The error for a value that is not text in UTF-8.
pub fn not_utf8_error() -> Error {
    Error::invalid(format!(
        "the text is not UTF-8; name its encoding with {ENCODING}, for example windows-1252"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV_DIALECT: Dialect = Dialect {
        separator: b',',
        line_end: b'\n',
        notation: FieldNotation::Quoted,
        skips_space: false,
    };

    fn sample(text: &str) -> TableSample<'_> {
        TableSample { text: text.as_bytes(), is_whole_table: true, first_line: 1 }
    }

    fn separator(text: &str) -> Result<Option<u8>> {
        find_separator(sample(text), b'\n', FieldNotation::Quoted, &AmbiguityRecorder::default())
    }

    fn header(text: &str) -> Result<Option<(u64, Vec<String>)>> {
        let header = find_header(sample(text), CSV_DIALECT, None)?;
        let names = |header: Header| header.names.into_iter().map(Option::unwrap_or_default);
        Ok(header.map(|header| (header.line, names(header).collect())))
    }

    #[test]
    fn the_separator_gives_all_rows_the_same_number_of_fields() {
        let cases = [
            ("a,b\n1,2\n", Some(b',')),
            ("a;b\n1;2,5\n2;3,5\n", Some(b';')),
            ("a\tb, c\n1\t2, 3\n", Some(b'\t')),
            ("a|b\n1|2\n", Some(b'|')),
            ("a;b\n1;2,5\n2;3,5\n3;4,5\n4;5,5\n5;6,5\n", Some(b';')),
            ("Title\n\na;b\n1;\"2;\n3\"\n4;5\n", Some(b';')),
            ("a,b\n", None),
            ("some text\nand more\n", None),
        ];
        for (text, expected) in cases {
            assert_eq!(separator(text).unwrap(), expected, "{text:?}");
        }
        for text in ["a,x;b\n1,2;5\n", "Report, March\na;b\n1;2,5\n2;3,5\n3;4,5\n"] {
            let refused = separator(text).unwrap_err();
            assert!(refused.detail().contains("--separator"), "{refused}");
        }
    }

    #[test]
    fn rows_above_the_header_are_left_out() {
        let names = |names: [&str; 2]| names.map(str::to_owned).to_vec();
        for (text, line) in [
            ("a,b\n1,2\n", 1),
            ("Report\n\na, b \n1,2\n3,4\n", 3),
            ("Report,\n,\na,b\n1,2\n3,4\n", 3),
            ("# of 1, and 2\na,b,\n1,2,\n3,4,\n", 2),
        ] {
            assert_eq!(header(text).unwrap(), Some((line, names(["a", "b"]))), "{text:?}");
        }
        assert_eq!(header(",a\n0,1\n").unwrap(), Some((1, names(["", "a"]))));
        assert_eq!(header("").unwrap(), None);
    }

    #[test]
    fn a_first_row_that_is_not_a_header_is_refused() {
        for (text, word) in [
            ("p-1,12.50\np-2,7.00\n", "\"12.50\""),
            ("p-1,2026-03-04\np-2,2026-03-05\n", "--header"),
            ("18.09.2017,18.09.2017\n1,2\n", "no header"),
            (" \"a\": \"x, y\",\n \"b\": 1,\n \"c\": 2,\n", "JSON"),
        ] {
            let refused = header(text).unwrap_err();
            assert!(refused.detail().contains(word), "{text:?}: {refused}");
        }
        let given = find_header(sample("2024,2025\n1,2\n"), CSV_DIALECT, Some(1)).unwrap().unwrap();
        assert_eq!(given.names.len(), 2);
        assert!(find_header(sample("a,b\n1,2\n"), CSV_DIALECT, Some(9)).is_err());
    }
}
