//! Output of the commands: data on stdout, everything else on stderr. JSON output has one object per line. Table
//! output is aligned on a terminal. Otherwise it has one row per line, with tabs between columns and without
//! headings, so that other programs can parse it. Colours are never used, which also satisfies `NO_COLOR`.

use std::io::{BufWriter, IsTerminal, Stdout, Write};

use blockdb::{Find, Record, Warning};
pub use blockdb_command::output::{OutputFormat, escape_control_chars, print_note};
use blockdb_transfer::suggestions;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::Value;

use crate::exit::CommandResult;

/// Maximum number of rows per table. A long listing repeats the headings, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 100;
/// Maximum length of a document in a row on a terminal, where the row is cut to the width anyway.
const DOCUMENT_CHARS_MAX: usize = 400;
/// Width of a terminal that does not report one.
const TERMINAL_WIDTH_DEFAULT: u16 = 100;
const BUFFER_BYTES: usize = 64 << 10;
const RECORD_HEADINGS: [&str; 5] = ["key", "seq", "revision", "timestamp", "document"];

/// The columns of a table of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordColumns {
    /// Key, sequence number, revision, time and document. A terminal also shows actors.
    Standard,
    /// Like `Standard`, but a pipe also gets the actor of a record, as the last column.
    WithActor,
    /// Like `WithActor`, after a column with the collection.
    WithCollection,
}

/// Standard output in the chosen format.
pub struct Output {
    format: OutputFormat,
    is_terminal: bool,
    out: BufWriter<Stdout>,
}

impl Output {
    pub fn new(format: OutputFormat) -> Self {
        let stdout = std::io::stdout();
        let is_terminal = stdout.is_terminal();
        Output { format, is_terminal, out: BufWriter::with_capacity(BUFFER_BYTES, stdout) }
    }

    pub fn format(&self) -> OutputFormat {
        self.format
    }

    pub fn is_json(&self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Whether the output is shown on a terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// The number of characters in a line of the terminal.
    pub fn terminal_width(&self) -> usize {
        Table::new().width().filter(|width| *width > 0).unwrap_or(TERMINAL_WIDTH_DEFAULT).into()
    }

    pub fn flush(&mut self) -> std::io::Result<()> {
        self.out.flush()
    }

    /// Writes one line of text.
    pub fn write_line(&mut self, text: &str) -> std::io::Result<()> {
        writeln!(self.out, "{text}")
    }

    /// Writes bytes unchanged.
    pub fn write_raw(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.out.write_all(bytes)
    }

    /// The writer of standard output, for data in a format of its own.
    pub fn writer(&mut self) -> &mut dyn Write {
        &mut self.out
    }

    /// Writes a single object as JSON, or as a list of its fields.
    pub fn write_object(&mut self, object: &impl Serialize) -> std::io::Result<()> {
        let value = serde_json::to_value(object)?;
        if self.is_json() {
            return writeln!(self.out, "{value}");
        }
        let mut rows = Vec::new();
        flatten_to_rows("", &value, self.is_terminal, &mut rows);
        self.write_rows(&[], rows)
    }

    /// Writes a list. Each item is a JSON object, or a table row produced by `row`.
    pub fn write_list<T: Serialize>(
        &mut self,
        items: &[T],
        headings: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> std::io::Result<()> {
        if !self.is_json() {
            return self.write_rows(headings, items.iter().map(row).collect());
        }
        for item in items {
            writeln!(self.out, "{}", serde_json::to_string(item)?)?;
        }
        Ok(())
    }

    /// Writes complete rows. Long lines are wrapped by the terminal.
    pub fn write_rows(&mut self, headings: &[&str], rows: Vec<Vec<String>>) -> std::io::Result<()> {
        self.write_table(headings, rows, ContentArrangement::Disabled)
    }

    /// Writes rows of a name and a sentence. On a terminal, the sentence is wrapped between words, within its column.
    pub fn write_wrapped_rows(&mut self, rows: Vec<Vec<String>>) -> std::io::Result<()> {
        if !self.is_terminal {
            return self.write_rows(&[], rows);
        }
        let indent = rows.iter().map(|row| row[0].len() + 2).max().unwrap_or(0);
        let terminal_width =
            Table::new().width().filter(|it| *it > 0).unwrap_or(TERMINAL_WIDTH_DEFAULT);
        for row in rows {
            let mut line = format!("{:indent$}", row[0]);
            for word in escape_control_chars(&row[1]).split(' ') {
                if line.len() > indent
                    && line.chars().count() + word.chars().count() > terminal_width.into()
                {
                    writeln!(self.out, "{}", line.trim_end())?;
                    line = " ".repeat(indent);
                }
                line.extend([word, " "]);
            }
            writeln!(self.out, "{}", line.trim_end())?;
        }
        Ok(())
    }

    /// Writes rows as they arrive, each cut to one line of the terminal. Returns their number.
    pub fn write_truncated_rows(
        &mut self,
        headings: &[&str],
        mut rows: impl Iterator<Item = blockdb::Result<Vec<String>>>,
    ) -> CommandResult<u64> {
        let mut count = 0;
        loop {
            let mut table: Vec<_> = rows.by_ref().take(TABLE_ROWS_MAX).collect::<Result<_, _>>()?;
            table.iter_mut().flatten().for_each(truncate_cell);
            let length = table.len();
            self.write_table(headings, table, ContentArrangement::Dynamic)?;
            count += length as u64;
            if length < TABLE_ROWS_MAX {
                return Ok(count);
            }
        }
    }

    /// Writes a table. With a dynamic arrangement, each row is cut to one line of the terminal.
    fn write_table(
        &mut self,
        headings: &[&str],
        rows: Vec<Vec<String>>,
        arrangement: ContentArrangement,
    ) -> std::io::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        if !self.is_terminal {
            for row in rows {
                let cells: Vec<String> =
                    row.iter().map(|cell| escape_control_chars(cell)).collect();
                writeln!(self.out, "{}", cells.join("\t"))?;
            }
            return Ok(());
        }
        let truncates = matches!(arrangement, ContentArrangement::Dynamic);
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(arrangement);
        // Cells are cut at the end of their column, and not at their last space before it.
        table.set_delimiter('\0');
        // The terminals of `script` and `docker run -t` can have no size.
        if table.width() == Some(0) {
            table.set_width(TERMINAL_WIDTH_DEFAULT);
        }
        if !headings.is_empty() {
            table.set_header(headings);
        }
        for row in rows {
            let mut cells =
                comfy_table::Row::from(row.iter().map(|cell| escape_control_chars(cell)));
            if truncates {
                cells.max_height(1);
            }
            table.add_row(cells);
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        writeln!(self.out, "{}", table.trim_fmt())
    }

    /// Writes one record as JSON. On a terminal, writes its metadata followed by the indented document.
    pub fn write_record(&mut self, record: &Record) -> CommandResult {
        if self.is_json() || !self.is_terminal {
            return self.write_records(std::iter::once(Ok(record.clone()))).map(drop);
        }
        let mut pairs = vec![
            name_value_row("key", &record.key),
            name_value_row("seq", &record.seq),
            name_value_row("revision", &record.revision),
            name_value_row("timestamp", &record.timestamp),
        ];
        pairs.extend(record.schema.map(|schema| name_value_row("schema", &schema)));
        pairs.extend(record.transaction.as_ref().map(|id| name_value_row("transaction", id)));
        pairs.extend(record.actor.as_ref().map(|actor| name_value_row("actor", actor)));
        self.write_rows(&[], pairs)?;
        let document: Value =
            serde_json::to_value(&record.document).map_err(std::io::Error::from)?;
        writeln!(self.out, "{document:#}")?;
        Ok(())
    }

    /// Writes records as they arrive. Returns their number.
    pub fn write_records(
        &mut self,
        records: impl Iterator<Item = blockdb::Result<Record>>,
    ) -> CommandResult<u64> {
        self.write_records_with(RecordColumns::Standard, records)
    }

    /// [`Output::write_records`] with other columns.
    pub fn write_records_with(
        &mut self,
        columns: RecordColumns,
        records: impl Iterator<Item = blockdb::Result<Record>>,
    ) -> CommandResult<u64> {
        let mut count = 0;
        let mut buffered_rows = Vec::new();
        for record in records {
            let record = record?;
            count += 1;
            if self.is_json() {
                writeln!(self.out, "{}", record.to_json())?;
                continue;
            }
            let mut row = record_row(&record, self.is_terminal);
            if columns == RecordColumns::WithCollection {
                row.insert(0, record.collection);
            }
            buffered_rows.push((row, record.actor));
            if !self.is_terminal || buffered_rows.len() == TABLE_ROWS_MAX {
                self.write_record_rows(columns, std::mem::take(&mut buffered_rows))?;
            }
        }
        self.write_record_rows(columns, buffered_rows)?;
        Ok(count)
    }

    /// Writes the rows of records, each with its actor.
    fn write_record_rows(
        &mut self,
        columns: RecordColumns,
        rows: Vec<(Vec<String>, Option<String>)>,
    ) -> std::io::Result<()> {
        let has_actors = rows.iter().any(|(_, actor)| actor.is_some())
            && (self.is_terminal || columns != RecordColumns::Standard);
        let mut headings = RECORD_HEADINGS.to_vec();
        if columns == RecordColumns::WithCollection {
            headings.insert(0, "collection");
        }
        // A terminal cuts the document, so it comes last. In a pipe, the other columns keep their numbers.
        let actor_index = headings.len() - usize::from(self.is_terminal);
        if has_actors {
            headings.insert(actor_index, "actor");
        }
        let with_actor = |(mut row, actor): (Vec<String>, Option<String>)| {
            if has_actors {
                row.insert(actor_index, actor.unwrap_or_default());
            }
            row
        };
        self.write_table(
            &headings,
            rows.into_iter().map(with_actor).collect(),
            ContentArrangement::Dynamic,
        )
    }
}

/// A progress bar of `length` steps; 0 means unknown. It is only visible if stderr is a terminal.
pub fn progress_bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    ProgressBar::new(length).with_style(style)
}

fn name_value_row(name: &str, value: &impl ToString) -> Vec<String> {
    vec![name.to_owned(), value.to_string()]
}

fn truncate_cell(cell: &mut String) {
    if let Some((end, _)) = cell.char_indices().nth(DOCUMENT_CHARS_MAX) {
        cell.truncate(end);
    }
}

fn record_row(record: &Record, is_terminal: bool) -> Vec<String> {
    let mut document = record.document.to_json();
    if is_terminal {
        truncate_cell(&mut document);
    }
    vec![
        record.key.clone(),
        record.seq.to_string(),
        record.revision.to_string(),
        record.timestamp.to_string(),
        document,
    ]
}

/// Converts the fields of an object to rows of name and value. Nested fields get dotted names.
fn flatten_to_rows(name: &str, value: &Value, is_terminal: bool, rows: &mut Vec<Vec<String>>) {
    match value {
        Value::Object(fields) => {
            for (field, value) in fields {
                let dot = if name.is_empty() { "" } else { "." };
                flatten_to_rows(&format!("{name}{dot}{field}"), value, is_terminal, rows);
            }
        }
        Value::Null if is_terminal => rows.push(name_value_row(name, &"-")),
        Value::Null => rows.push(name_value_row(name, &"")),
        Value::String(text) => rows.push(name_value_row(name, text)),
        Value::Number(number) if is_terminal && name.contains("bytes") => {
            let bytes = HumanBytes(number.as_u64().unwrap_or_default());
            rows.push(name_value_row(name, &format!("{number} ({bytes})")));
        }
        other => rows.push(name_value_row(name, other)),
    }
}

/// Prints warnings about the values that a query has skipped, and the notes in `unknown_field_notes`. These notes replace
/// the warnings that count exactly 0 records.
pub fn print_skipped_values(
    skipped: &[Warning],
    unknown_field_notes: &[String],
    format: OutputFormat,
) {
    let is_shown = |it: &&Warning| unknown_field_notes.is_empty() || it.count > 0 || !it.is_exact;
    print_warnings(format, skipped.iter().filter(is_shown));
    unknown_field_notes.iter().for_each(|message| print_note(format, message));
}

/// Prints warnings of the engine as notes. In JSON, the field `warning` has their codes and fields.
pub fn print_warnings<'w>(format: OutputFormat, warnings: impl IntoIterator<Item = &'w Warning>) {
    for warning in warnings {
        match format {
            // A note that cannot be printed must not stop the command.
            OutputFormat::Json => drop(writeln!(
                std::io::stderr(),
                "{}",
                serde_json::json!({ "note": warning.message, "warning": warning })
            )),
            OutputFormat::Table => print_note(format, &warning.message),
        }
    }
}

/// Prints the notes about the types in a query.
pub fn print_type_mismatch_notes(find: &Find, format: OutputFormat) {
    suggestions::type_mismatch_notes(find).iter().for_each(|message| print_note(format, message));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_of_a_key_never_reach_the_terminal() {
        assert_eq!(escape_control_chars("a\u{1b}[2Jb\tc\n"), "a\\u{1b}[2Jb\\tc\\n");
        assert_eq!(escape_control_chars("pay \u{202e}001"), "pay \\u{202e}001");
        assert_eq!(escape_control_chars("Zürich 東京"), "Zürich 東京");
    }

    #[test]
    fn an_object_is_shown_as_dotted_fields_in_its_own_order() {
        let value = serde_json::json!({ "b": 1, "a": { "log_bytes": 2048, "c": null } });
        let mut rows = Vec::new();
        flatten_to_rows("", &value, true, &mut rows);
        assert_eq!(rows, [["b", "1"], ["a.log_bytes", "2048 (2.00 KiB)"], ["a.c", "-"]]);
    }
}
