//! The table that plain `find` shows on a terminal: the event time, and then as many fields as fit, in the order that
//! they had in the imported files.

use std::collections::HashSet;

use blockdb::unstable::collections::FieldPath;
use blockdb::{Object, Record, Result};
use blockdb_transfer::fields::visit_flattened_fields;
use blockdb_transfer::presentation::RecordPresentation;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::format_field;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// The records of one table. Each table has its own columns, so that memory stays bounded.
const TABLE_RECORDS_MAX: usize = 100;
/// No terminal is wide enough for more fields.
const FIELDS_MAX: usize = 100;
/// A long text is cut to this length before a column is left out.
const TRUNCATED_CHARS: usize = 20;
/// This many columns from the left have the highest priority for the width of the line, as amounts do.
const LEADING_COLUMNS: usize = 3;
/// Fields with these names have the same priority as amounts.
const MAIN_TEXT_FIELDS: [&str; 4] = ["msg", "message", "description", "payee"];
const COLUMN_GAP_CHARS: usize = 2;
/// Generated keys and hashes are at least this long.
const GENERATED_KEY_CHARS: usize = 36;
/// Number of hidden columns that the note names.
const HIDDEN_NAMES_MAX: usize = 6;

struct Column {
    heading: String,
    cells: Vec<String>,
    /// The width of the widest cell or of the heading.
    full_width: usize,
    width: usize,
    is_numeric: bool,
    is_shown: bool,
}

impl Column {
    fn new(heading: &str, cells: impl Iterator<Item = String>, may_truncate: bool) -> Self {
        let cells: Vec<String> = cells.collect();
        let full_width = cells
            .iter()
            .map(String::as_str)
            .chain([heading])
            .map(UnicodeWidthStr::width)
            .max()
            .unwrap_or(0);
        let width = if may_truncate {
            full_width.min(TRUNCATED_CHARS.max(heading.width()))
        } else {
            full_width
        };
        let is_numeric = cells.iter().all(|it| it.is_empty() || it.parse::<f64>().is_ok());
        Column { heading: heading.to_owned(), cells, full_width, width, is_numeric, is_shown: true }
    }

    fn format_cell(&self, row: usize) -> String {
        let cell = &self.cells[row];
        // A Chinese character takes two cells of a terminal.
        let mut used_width = 0;
        let fits = |character: &char| {
            used_width += character.width().unwrap_or(1);
            used_width < self.width
        };
        match cell.width() > self.width {
            true => cell.chars().take_while(fits).chain(['…']).collect(),
            false if self.is_numeric => format!("{cell:>0$}", self.width),
            false => cell.clone(),
        }
    }
}

/// Writes the records, and returns their number.
pub fn write(
    mut records: impl Iterator<Item = Result<Record>>,
    presentation: &RecordPresentation,
    all_revisions: bool,
    output: &mut Output,
) -> CommandResult<u64> {
    let mut count = 0;
    let mut hidden_headings: Vec<String> = Vec::new();
    loop {
        let chunk: Vec<Record> = records.by_ref().take(TABLE_RECORDS_MAX).collect::<Result<_>>()?;
        let mut columns = build_columns(&chunk, presentation, all_revisions)?;
        for column in fit_to_width(&mut columns, output.terminal_width()) {
            if hidden_headings.len() <= HIDDEN_NAMES_MAX
                && !hidden_headings.contains(&column.heading)
            {
                hidden_headings.push(column.heading);
            }
        }
        let headings: Vec<&str> = columns.iter().map(|it| it.heading.as_str()).collect();
        let rows =
            (0..chunk.len()).map(|row| columns.iter().map(|it| it.format_cell(row)).collect());
        output.write_rows(&headings, rows.collect())?;
        count += chunk.len() as u64;
        if chunk.len() < TABLE_RECORDS_MAX {
            break;
        }
    }
    if !hidden_headings.is_empty() {
        hidden_headings.iter_mut().skip(HIDDEN_NAMES_MAX).for_each(|it| *it = "…".to_owned());
        output.flush()?;
        print_note(
            output.format(),
            &format!("no room for {}; --fields chooses columns", hidden_headings.join(", ")),
        );
    }
    Ok(count)
}

/// All columns of some records, the most useful first.
fn build_columns(
    records: &[Record],
    presentation: &RecordPresentation,
    all_revisions: bool,
) -> Result<Vec<Column>> {
    let documents: Vec<Object> =
        records.iter().map(|it| it.document.try_to_object()).collect::<Result<_>>()?;
    let time_field = presentation.time_field();
    let mut seen_paths: HashSet<String> =
        time_field.iter().map(|it| it.as_str().to_owned()).collect();
    let mut paths = Vec::new();
    for document in &documents {
        visit_flattened_fields(document, &mut Vec::new(), &mut |names, value| {
            let path = FieldPath::from_names(names);
            if !value.is_null() && seen_paths.insert(path.as_str().to_owned()) {
                // Logs begin with fields for machines, such as `__CURSOR`.
                paths.push((
                    (names[0].starts_with('_'), presentation.field_position(names[0])),
                    path,
                ));
            }
        });
    }
    paths.sort_by_key(|(sort_key, _)| *sort_key);
    let field_column = |path: &FieldPath| {
        Column::new(
            &path.as_str().replace("\\.", "."),
            documents.iter().map(|it| format_field(it, path, presentation)),
            Some(path) != time_field,
        )
    };
    let field_columns: Vec<Column> =
        paths.iter().take(FIELDS_MAX).map(|(_, path)| field_column(path)).collect();
    let metadata_column = |heading, cell: fn(&Record) -> String| {
        Column::new(heading, records.iter().map(cell), false)
    };

    let mut columns = Vec::from_iter(time_field.map(field_column));
    let mut key_column = Some(metadata_column("key", |it| it.key.clone()))
        .filter(|key| field_columns.iter().all(|it| it.cells != key.cells));
    columns.extend(key_column.take_if(|key| key.full_width < GENERATED_KEY_CHARS));
    columns
        .extend(all_revisions.then(|| metadata_column("revision", |it| it.revision.to_string())));
    let mut actor_column = records
        .iter()
        .any(|it| it.actor.is_some())
        .then(|| metadata_column("actor", |it| it.actor.clone().unwrap_or_default()));
    columns.extend(actor_column.take_if(|_| all_revisions));
    columns.extend(field_columns.into_iter().chain(actor_column).chain(key_column));
    Ok(columns)
}

/// Assigns the widths of the columns. Removes and returns those that do not fit into a line of `width` characters.
fn fit_to_width(columns: &mut Vec<Column>, width: usize) -> Vec<Column> {
    let mut free_width = width + COLUMN_GAP_CHARS;
    // Amounts are often the last columns of a bank statement, and must not be hidden first.
    let has_cents =
        |cell: &String| cell.rsplit_once('.').is_some_and(|(_, cents)| cents.len() == 2);
    let is_amount = |it: &Column| it.is_numeric && it.cells.iter().any(has_cents);
    let mut by_priority: Vec<usize> = (0..columns.len()).collect();
    by_priority.sort_by_cached_key(|index| {
        let column = &columns[*index];
        let is_main = *index == 0
            || is_amount(column)
            || MAIN_TEXT_FIELDS.iter().any(|it| column.heading.eq_ignore_ascii_case(it));
        let is_constant =
            column.cells.len() > 1 && column.cells.iter().all(|it| *it == column.cells[0]);
        match () {
            () if is_main || (*index < LEADING_COLUMNS && !is_constant) => 0,
            () if is_constant && *index >= LEADING_COLUMNS => 2,
            () if column.full_width >= GENERATED_KEY_CHARS && column.heading == "key" => 3,
            () => 1,
        }
    });
    for index in by_priority {
        let column = &mut columns[index];
        column.is_shown = index == 0 || column.width + COLUMN_GAP_CHARS <= free_width;
        if column.is_shown {
            free_width = free_width.saturating_sub(column.width + COLUMN_GAP_CHARS);
        }
    }
    // Widen the truncated columns with the rest of the line.
    let hidden = columns.extract_if(.., |it| !it.is_shown).collect();
    for column in columns {
        let extra_width = free_width.min(column.full_width - column.width);
        column.width += extra_width;
        free_width -= extra_width;
    }
    hidden
}
