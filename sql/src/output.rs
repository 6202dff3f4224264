//! Runs the statements of the command line, and prints their rows as a table, as JSON lines or as CSV.

use std::borrow::Cow;
use std::collections::HashSet;
use std::io::{BufWriter, IsTerminal, Read, Write};
use std::sync::Arc;

use comfy_table::{ContentArrangement, Table, presets};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::json::writer::{LineDelimited, WriterBuilder};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::args::{Args, Format};
use crate::failure::{Failure, Outcome, state};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::query::{Answer, Session};

/// Rows of one table on a terminal. A long result repeats the headings, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 100;
/// The characters with which a spreadsheet begins a formula, as in `cli/src/spreadsheet.rs`.
const FORMULA_STARTS: [char; 12] =
    ['=', '+', '-', '@', '\t', '\r', '\n', '\0', '＝', '＋', '－', '＠'];

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Aligned,
    Tabs,
    Json,
    Csv,
}

/// Runs the statements in `text`, and prints their results.
pub async fn print(args: &Args, mut session: Session, text: &str) -> Outcome<()> {
    let layout = match (args.csv, args.output) {
        (true, _) => Layout::Csv,
        (false, Format::Json) => Layout::Json,
        (false, Format::Table) if std::io::stdout().is_terminal() => Layout::Aligned,
        (false, Format::Table) => Layout::Tabs,
    };
    let text = if text == "-" { read_input()? } else { text.to_owned() };
    let mut out = BufWriter::new(std::io::stdout());
    for command in session.parse(text).await? {
        let watch = session.watch();
        let Answer::Rows(mut rows) = session.run(&command, Vec::new(), &watch).await? else {
            continue;
        };
        let schema = with_distinct_names(&rows.schema());
        let names = || schema.fields().iter().map(|field| field.name());
        if layout == Layout::Csv {
            let heading: Vec<_> = names().map(|name| csv_cell(name, true)).collect();
            writeln!(out, "{}", heading.join(","))?;
        }
        let mut is_empty = true;
        while let Some(batch) = rows.next(&watch).await? {
            is_empty &= batch.num_rows() == 0;
            write_batch(&mut out, layout, &schema, &batch)?;
        }
        if is_empty && layout == Layout::Aligned {
            write_table(&mut out, &schema, &[])?;
        }
    }
    Ok(out.flush()?)
}

fn read_input() -> Outcome<String> {
    let mut text = String::new();
    std::io::stdin().take(MESSAGE_BYTES_MAX as u64 + 1).read_to_string(&mut text)?;
    if text.len() > MESSAGE_BYTES_MAX {
        let message = format!("the statement has more than {MESSAGE_BYTES_MAX} bytes");
        return Err(Failure::new(state::LIMIT_EXCEEDED, message));
    }
    Ok(text)
}

/// Numbers repeated names, because a JSON object has each name once: `sum`, `sum_2`.
fn with_distinct_names(schema: &Schema) -> SchemaRef {
    let given: HashSet<&String> = schema.fields().iter().map(|field| field.name()).collect();
    let mut used = HashSet::new();
    let fields = schema.fields().iter().map(|field| {
        let (mut name, mut number) = (field.name().clone(), 1);
        while used.contains(&name) || (number > 1 && given.contains(&name)) {
            number += 1;
            name = format!("{}_{number}", field.name());
        }
        used.insert(name.clone());
        name
    });
    Arc::new(Schema::new(
        fields.map(|name| Field::new(name, DataType::Null, true)).collect::<Vec<_>>(),
    ))
}

/// Only the names of `names` are used.
fn write_batch(
    out: &mut impl Write,
    layout: Layout,
    names: &Schema,
    batch: &RecordBatch,
) -> Outcome<()> {
    if layout == Layout::Json {
        let columns = names.fields().iter().zip(batch.columns());
        let named = columns.map(|(field, column)| (field.name(), column.clone()));
        let builder = WriterBuilder::new().with_explicit_nulls(true);
        let mut writer = builder.build::<_, LineDelimited>(Vec::new());
        writer.write(&RecordBatch::try_from_iter(named)?)?;
        writer.finish()?;
        return Ok(out.write_all(&writer.into_inner())?);
    }
    let options = FormatOptions::new();
    let columns = batch.columns().iter().map(|column| {
        let is_text = column.data_type().is_string();
        Ok((ArrayFormatter::try_new(column, &options)?, column.logical_nulls(), is_text))
    });
    let columns = columns.collect::<Outcome<Vec<_>>>()?;
    let mut rows = Vec::with_capacity(batch.num_rows());
    for row in 0..batch.num_rows() {
        let cells = columns.iter().map(|(formatter, nulls, is_text)| {
            if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                return Ok(String::new());
            }
            let text = formatter.value(row).try_to_string()?;
            Ok(match layout {
                Layout::Csv => csv_cell(&text, *is_text),
                _ => printable(&text).into_owned(),
            })
        });
        rows.push(cells.collect::<Outcome<Vec<String>>>()?);
    }
    if layout == Layout::Aligned {
        return rows.chunks(TABLE_ROWS_MAX).try_for_each(|rows| write_table(out, names, rows));
    }
    let separator = if layout == Layout::Csv { "," } else { "\t" };
    Ok(rows.iter().try_for_each(|row| writeln!(out, "{}", row.join(separator)))?)
}

fn write_table(out: &mut impl Write, names: &Schema, rows: &[Vec<String>]) -> Outcome<()> {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(names.fields().iter().map(|field| printable(field.name()))).add_rows(rows);
    Ok(writeln!(out, "{}", table.trim_fmt())?)
}

/// A cell of RFC 4180. An empty text is quoted, because an empty cell is null. A text that a spreadsheet would evaluate
/// gets an apostrophe, as in `blockdb export`.
fn csv_cell(text: &str, is_text: bool) -> String {
    let is_formula = is_text && text.trim_start_matches('\'').starts_with(FORMULA_STARTS);
    let text = format!("{}{text}", if is_formula { "'" } else { "" });
    match text.is_empty() || text.contains([',', '"', '\n', '\r']) {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text,
    }
}

/// Escapes control characters, so that stored text cannot control a terminal or break a row.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    let escape =
        |c: char| if c.is_control() { c.escape_default().collect() } else { c.to_string() };
    Cow::Owned(text.chars().map(escape).collect())
}
