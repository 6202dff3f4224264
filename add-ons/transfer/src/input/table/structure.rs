//! Determines how a table is read: its separator, its columns and their types.

use std::collections::{BTreeMap, HashSet};

use blockdb::unstable::text::strip_bom;
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::inference::infer_column_types;
use super::layout::{self, TableLayout};
use super::number;
use super::options::TableOptions;
use super::pg_copy::CopyStatement;
use super::ragged_rows::{self, ContinuationRow};
use super::repeated_header::{HeaderMatch, HeaderMatcher};
use super::rows::{Dialect, FieldNotation, RowFields, RowSplitter, TableSample, TextRow};
use super::summary_rows::SummaryRows;
use super::survey::{SurveyResult, TableShape, is_day_first, survey_columns};
use super::type_evidence::ColumnEvidence;
use super::types::{Column, ColumnType};
use super::values::{begins_with_date, has_payment_columns, is_data_value};
use crate::option_names::{
    AS_IS_OPTION, COLUMNS_OPTION, HEADER_OPTION, TYPES_OPTION, trailing_column_advice,
};

/// How a table is read. The state file stores it, so that the rest of a file is read like its beginning.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TableStructure {
    pub dialect: Dialect,
    pub columns: Vec<Column>,
    /// Number of fields in the header, including empty ones at its end.
    #[serde(rename = "width")]
    pub header_width: usize,
    /// Length of the text before the first row.
    #[serde(rename = "start")]
    pub first_row_offset: usize,
    /// Hash of this text.
    beginning: u64,
    /// The number of fields that a row can lack at its end.
    #[serde(rename = "optional", default)]
    pub(super) optional_field_count: usize,
    /// Length of the text up to the end of the table, if the file has other tables.
    #[serde(rename = "end", default)]
    pub end_offset: Option<usize>,
    /// The line of the header.
    #[serde(skip)]
    pub header_line: Option<u64>,
    /// Empty with a state file, because a growing file can continue a row that is stored already.
    #[serde(skip)]
    pub(super) continuations: BTreeMap<u64, Vec<ContinuationRow>>,
    /// The options for tables.
    pub(super) options: String,
    /// Length and hash of the text up to the end of the first row. They identify the table under any name.
    #[serde(rename = "first_row", default)]
    pub(super) first_row_fingerprint: Option<(usize, u64)>,
    /// The fields of the header, to find it again in joined files. `None` in the state files of earlier builds, whose rows
    /// must be read as before.
    #[serde(rename = "heading", default)]
    pub header_fields: Option<Vec<String>>,
    #[serde(default)]
    pub(super) summaries: SummaryRows,
    /// Whether invalid bytes are stored as text. False in the state files of earlier builds.
    #[serde(default)]
    pub(super) escapes: bool,
    /// Whether dates begin with the day, if any row shows it.
    #[serde(skip)]
    pub is_day_first: Option<bool>,
    /// The account that the lines above the header name.
    #[serde(skip)]
    pub account: Option<String>,
    /// Whether an earlier import has read the same table with other options.
    #[serde(skip)]
    pub has_other_options: bool,
}

impl TableStructure {
    /// Determines the structure. Returns `None` if `sample` is not a table. If `is_certainly_table`, the input was named as a table,
    /// so that a single column is enough. In a dump, `statement` names the columns. Adds sentences for the user to `notes`.
    pub fn determine(
        sample: TableSample<'_>,
        options: &TableOptions,
        statement: Option<&CopyStatement>,
        is_certainly_table: bool,
        notes: &mut Vec<String>,
    ) -> Result<Option<TableStructure>> {
        let by_file_name =
            options.earlier.as_deref().filter(|it| it.matches_sample(sample, statement));
        let by_content = options
            .tables
            .iter()
            .flat_map(|earlier_tables| earlier_tables.find(sample.text, statement));
        let earlier: Vec<TableStructure> =
            by_file_name.cloned().into_iter().chain(by_content).collect();
        if let Some(same) = earlier.iter().find(|it| it.options == options.to_comparison_key()) {
            let first_row =
                first_row_fingerprint(sample, same.first_row_offset, same.dialect, statement);
            return Ok(Some(TableStructure {
                first_row_fingerprint: first_row,
                has_other_options: false,
                ..same.clone()
            }));
        }
        let Some(layout) = layout::find_layout(sample, options, statement, is_certainly_table)?
        else {
            return Ok(None);
        };
        let TableLayout {
            dialect,
            mut names,
            header_fields,
            header_line,
            mut width,
            first_row_offset: start,
            table_end_offset: end,
        } = layout;
        let sample = TableSample {
            text: &sample.text[..end.unwrap_or(usize::MAX).clamp(start, sample.text.len())],
            ..sample
        };
        if let Some(line) = header_line.filter(|_| end.is_some()) {
            let last = sample.first_line + dialect.count_lines(sample.text.trim_ascii_end());
            notes.push(format!(
                "only the table in lines {line} to {last} is read; {HEADER_OPTION} chooses another one"
            ));
        }
        let rows = sample.skip_bytes(start, dialect);
        if ends_with_separator(rows, dialect, width, header_line, &header_fields)? {
            notes.push("each row ends with a separator, which is left out".to_owned());
            width += 1;
        }
        let mut fields_min = names.len();
        if options.whole.is_some() && options.recognises_amounts() && statement.is_none() {
            let first_rows: Vec<_> =
                rows.text_rows(dialect).take(super::header::SAMPLE_ROW_COUNT).collect();
            let allowed_field_counts =
                ragged_rows::allowed_field_counts(&first_rows, dialect, names.len(), width);
            fields_min = *allowed_field_counts.start();
            if fields_min < names.len() {
                notes
                    .push("rows that are shorter than the header lack its last columns".to_owned());
            }
            if options.columns.is_empty() {
                let is_shifted = *allowed_field_counts.end() == width
                    && ragged_rows::has_shifted_rows(&first_rows, dialect, names.len(), width);
                width = *allowed_field_counts.end();
                // A row with a value after the last column is rejected.
                let columns_max = if is_shifted { names.len() } else { width };
                complete_names(&mut names, columns_max, &first_rows, notes);
            }
        }
        let optional_field_count = names.len() - fields_min;
        if header_line.is_none()
            && options.columns.is_empty()
            && names.first() == Some(&Some(layout::default_column_name(0)))
        {
            notes.push(format!(
                "the table has no header, so its columns are numbered; {COLUMNS_OPTION} names them"
            ));
        }
        if let Some(column) = options.unknown_column(&names) {
            let names: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
            return Err(Error::invalid(format!(
                "{TYPES_OPTION} names the column {column:?}, but the columns are {}",
                names.join(", ")
            )));
        }
        if let Some(line) = header_line.filter(|line| *line > 1 && options.header_line.is_none()) {
            notes.push(format!(
                "the names of the columns are in line {line}, and everything above it is left out"
            ));
        }
        let table = TableShape {
            dialect,
            names: &names,
            width,
            optional_field_count,
            header_line,
            header_matcher: &HeaderMatcher::new(&header_fields),
        };
        let SurveyResult { evidence, summaries, is_day_first: is_day_first_by_rows } =
            survey_columns(rows, &table, options)?;
        notes.extend(summaries.stored_balances.iter().take(super::NAMED_SUMMARIES_MAX).map(
            |line| {
                format!(
                    "line {line} could be a balance, but is stored as a payment, so sums include it"
                )
            },
        ));
        // An earlier import can have stored the headings of a ledger, which are in a first column without a name.
        if let Some(first @ None) = names.first_mut() {
            *first = Some(layout::default_column_name(0))
                .filter(|it| options.known.types().contains_key(it));
        }
        name_first_column_and_check_names(
            &mut names,
            &evidence,
            header_line.filter(|_| options.columns.is_empty()),
        )?;
        let types = statement.map(|statement| &statement.types);
        let preamble = TableSample { text: &sample.text[..start], ..sample };
        let preamble_decimal = super::preamble::detect_decimal_mark(preamble, dialect);
        let columns =
            infer_column_types(names, &evidence, dialect, preamble_decimal, options, types, notes)?;
        let has_only_text_columns = columns.iter().all(|column| column.kind == ColumnType::Text);
        if dialect.notation == FieldNotation::PostgresText
            && options.header_line.is_none()
            && has_only_text_columns
        {
            // With a number in the first row, the header was refused before. Numbers below a name prove the header.
            if let Some(line) = header_line {
                return Err(Error::invalid(format!(
                    "files of PostgreSQL and MySQL usually have no header; name the columns with {COLUMNS_OPTION}, or \
                     use {advice} if line {line} has their names",
                    advice = HEADER_OPTION.with_value(line)
                )));
            }
        }
        let has_payments = columns.iter().any(|it| it.findings.fixed_decimal_places.is_some())
            && columns
                .iter()
                .any(|it| it.name.as_deref().is_some_and(number::is_amount_field_name));
        let date_column = summaries.date_column.filter(|_| {
            has_payments && options.is_short_bank_statement(rows) && options.tables.is_none()
        });
        let has_texts = |column_index: usize| {
            columns
                .get(column_index)
                .is_some_and(|it| it.kind == ColumnType::Text && it.findings.has_values)
        };
        let continuations = date_column
            .map(|date_column| {
                ragged_rows::find_continuations(rows, dialect, date_column, has_texts)
            })
            .unwrap_or_default();
        if !continuations.is_empty() {
            notes.push(format!(
                "rows with only a text continue the row above them; {AS_IS_OPTION} stores them as records"
            ));
        }
        // The period above the header is written like the dates below it.
        let preamble_tokens = sample.text[..start].split(|it| !it.is_ascii_digit() && *it != b'/');
        let is_day_first = is_day_first_by_rows.or_else(|| {
            preamble_tokens
                .filter(|it| it.len() == "14/03/2026".len() && it[5] == b'/')
                .find_map(is_day_first)
        });
        Ok(Some(TableStructure {
            dialect,
            optional_field_count,
            end_offset: end,
            header_line,
            continuations,
            columns,
            header_width: width,
            first_row_offset: start,
            beginning: hash_table_prefix(&sample.text[..start], statement),
            options: options.to_comparison_key(),
            first_row_fingerprint: first_row_fingerprint(sample, start, dialect, statement),
            header_fields: Some(header_fields),
            summaries,
            escapes: true,
            is_day_first,
            account: header_line
                .and_then(|line| super::preamble::find_account(preamble, dialect, line)),
            has_other_options: !earlier.is_empty(),
        }))
    }

    /// The names of the columns that have one.
    pub fn column_names(&self) -> Vec<String> {
        self.columns.iter().filter_map(|it| it.name.clone()).collect()
    }

    /// Whether the structure was determined for this table.
    fn matches_sample(&self, sample: TableSample<'_>, statement: Option<&CopyStatement>) -> bool {
        let (length, expected) =
            self.first_row_fingerprint.unwrap_or((self.first_row_offset, self.beginning));
        sample.text.get(..length).is_some_and(|text| hash_table_prefix(text, statement) == expected)
    }
}

/// Length and hash of the text up to the end of the first row with text, which is after `start`.
fn first_row_fingerprint(
    sample: TableSample<'_>,
    start: usize,
    dialect: Dialect,
    statement: Option<&CopyStatement>,
) -> Option<(usize, u64)> {
    let has_text = |text: &[u8]| text.trim_ascii().iter().any(|byte| *byte != dialect.separator);
    let row = sample.skip_bytes(start, dialect).rows(dialect).find(|row| has_text(row.text))?;
    Some((
        start + row.next_offset,
        hash_table_prefix(&sample.text[..start + row.next_offset], statement),
    ))
}

pub(super) fn hash_table_prefix(beginning: &[u8], statement: Option<&CopyStatement>) -> u64 {
    let names = statement.map(|statement| statement.columns.join(",")).unwrap_or_default();
    xxh3_64_with_seed(names.as_bytes(), xxh3_64(beginning))
}

/// Whether all rows end with a separator that the header lacks, as in the statements of some banks. Returns an error if a
/// decimal comma could be the reason for the additional field.
fn ends_with_separator(
    sample: TableSample<'_>,
    dialect: Dialect,
    width: usize,
    header_line: Option<u64>,
    header_fields: &[String],
) -> Result<bool> {
    let mut splitter = RowSplitter::new(dialect);
    let header_matcher = HeaderMatcher::new(header_fields);
    let mut has_rows = false;
    let mut may_have_decimal_comma = dialect.separator == b',';
    let has_date = |fields: &RowFields| fields.texts().iter().any(|it| begins_with_date(it));
    let mut is_dated = false;
    for row in sample.rows(dialect).filter(|row| row.quote_error.is_none()) {
        if splitter.split(strip_bom(row.text)).is_err()
            || splitter.fields.len_without_trailing_blanks() == 0
        {
            continue;
        }
        let fields = &splitter.fields;
        // A much shorter row is a remark, or is broken.
        if header_matcher.compare(fields) == HeaderMatch::Same || fields.len() * 2 <= width {
            continue;
        }
        if fields.len() != width + 1 || fields.len_without_trailing_blanks() > width {
            // A total below dated rows can lack the separator.
            if is_dated && fields.len() <= width && !has_date(fields) {
                continue;
            }
            return Ok(false);
        }
        let field = |column_index| fields.get(column_index).unwrap_or_default();
        let is_split_decimal = |column_index: usize| {
            let digits =
                field(column_index).iter().take_while(|byte| byte.is_ascii_digit()).count();
            let is_whole = !field(column_index - 1).iter().any(|byte| b"/:".contains(byte));
            let ends_with_digit = field(column_index - 1).last().is_some_and(u8::is_ascii_digit);
            is_whole
                && !begins_with_date(&String::from_utf8_lossy(field(column_index - 1)))
                && ends_with_digit
                && digits > 0
                && !field(column_index)[digits..].iter().any(u8::is_ascii_digit)
        };
        is_dated = is_dated || (!has_rows && has_date(fields));
        has_rows = true;
        may_have_decimal_comma = may_have_decimal_comma && (1..width).any(is_split_decimal);
    }
    if has_rows && may_have_decimal_comma {
        return Err(Error::invalid(format!(
            "all rows have an empty field after their {width} columns; if they end with a separator, name the \
             columns with {advice}; if numbers have a decimal \
             comma, save the table with another separator",
            advice = trailing_column_advice(header_line)
        )));
    }
    Ok(has_rows)
}

/// Numbers the columns whose names are missing or repeated, in a table with dates whose first row is not a second header.
fn complete_names(
    names: &mut Vec<Option<String>>,
    width: usize,
    first_rows: &[TextRow],
    notes: &mut Vec<String>,
) {
    let has_cell =
        |row: &TextRow, is_wanted: fn(&str) -> bool| row.cells.iter().any(|it| is_wanted(it));
    let is_dated = has_payment_columns(names.iter().flatten())
        || first_rows.iter().any(|row| has_cell(row, begins_with_date));
    if !is_dated
        || first_rows
            .iter()
            .find(|row| row.nonempty_count() > 1)
            .is_none_or(|row| !has_cell(row, is_data_value))
    {
        return;
    }
    let mut seen = HashSet::new();
    for column_index in 0..width {
        let has_values = || {
            first_rows.iter().any(|row| {
                row.cells.len() <= width
                    && row.cells.get(column_index).is_some_and(|it| !it.is_empty())
            })
        };
        let name = match names.get(column_index).cloned().flatten() {
            Some(name) if !seen.insert(name.clone()) => format!("{name}_{}", column_index + 1),
            None if column_index > 0 && has_values() => layout::default_column_name(column_index),
            _ => continue,
        };
        notes.push(format!(
            "column {} has no name of its own, and is called {name:?}",
            column_index + 1
        ));
        names.resize(names.len().max(column_index + 1), None);
        names[column_index] = Some(name);
    }
}

/// Names the first column if the header does not, as in tables with a number before each row. Other columns with values need
/// a name. `header_line` is the line from which the names are.
fn name_first_column_and_check_names(
    names: &mut [Option<String>],
    evidence: &[ColumnEvidence],
    header_line: Option<u64>,
) -> Result<()> {
    for (column_index, evidence) in evidence.iter().enumerate() {
        if names[column_index].is_some() || evidence.is_empty() {
            continue;
        }
        if column_index > 0 {
            return Err(Error::invalid(format!(
                "the header has no name for column {}; name the columns with {COLUMNS_OPTION}, and the line of the \
                 header with {HEADER_OPTION}",
                column_index + 1
            )));
        }
        names[column_index] = Some(layout::default_column_name(0));
    }
    let mut seen = HashSet::new();
    match (names.iter().flatten().find(|name| !seen.insert(*name)), header_line) {
        (None, _) => Ok(()),
        (Some(name), None) => Err(Error::invalid(format!(
            "the name {name:?} is given twice; give each column its own name with {COLUMNS_OPTION}"
        ))),
        (Some(name), Some(line)) => Err(Error::invalid(format!(
            "the header in line {line} has the name {name:?} twice; name all columns with {COLUMNS_OPTION}, and add \
             {advice}",
            advice = HEADER_OPTION.with_value(line)
        ))),
    }
}
