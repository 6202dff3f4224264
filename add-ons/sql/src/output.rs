//! Runs the statements of the command line, and prints their rows as a table, as JSON lines or as CSV.

use std::borrow::Cow;
use std::collections::HashSet;
use std::io::{BufWriter, IsTerminal, Read, Write};
use std::sync::Arc;

use comfy_table::{ContentArrangement, Table, presets};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json::writer::{
    Encoder, EncoderFactory, EncoderOptions, LineDelimited, NullableEncoder, WriterBuilder,
};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::args::{Args, Format};
use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::port::CopyOut;
use crate::query::{Session, SqlCommand, StatementResult};
use crate::values::{SqlTimeZone, ValueType, array_from_values, values_from_array};

/// Rows of one table on a terminal. A long result repeats the headings, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 100;
/// The characters with which a spreadsheet begins a formula, as in `add-ons/transfer/src/spreadsheet/mod.rs`.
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
pub async fn run_and_print(args: &Args, mut session: Session, text: &str) -> SqlResult<()> {
    let layout = match (args.csv, args.output) {
        (true, _) => Layout::Csv,
        (false, Format::Json) => Layout::Json,
        (false, Format::Table) if std::io::stdout().is_terminal() => Layout::Aligned,
        (false, Format::Table) => Layout::Tabs,
    };
    let text = if text == "-" { read_input()? } else { text.to_owned() };
    let mut out = BufWriter::new(std::io::stdout());
    for command in session.parse(text).await? {
        if matches!(
            command,
            SqlCommand::Declare { .. } | SqlCommand::Fetch { .. } | SqlCommand::Close(Some(_))
        ) {
            let message = "cursors need a client of the port (--listen); use SELECT";
            return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
        }
        let control = session.begin_request();
        let StatementResult::Rows(mut rows) = session.run(&command, Vec::new(), &control).await?
        else {
            continue;
        };
        for warning in session.take_warnings() {
            writeln!(std::io::stderr(), "warning: {}", warning.message)?;
        }
        if let SqlCommand::Copy(_, options) = &command {
            let mut copy = CopyOut::new(rows, options)?;
            while let Some(lines) = copy.next_messages(&control).await? {
                out.write_all(&lines.concat())?;
            }
            continue;
        }
        let schema = with_distinct_names(&rows.schema());
        let names = || schema.fields().iter().map(|field| field.name());
        if layout == Layout::Csv {
            let heading: Vec<_> = names().map(|name| csv_cell(name, true)).collect();
            writeln!(out, "{}", heading.join(","))?;
        }
        let mut is_empty = true;
        while let Some(batch) = rows.next_batch(&control).await? {
            is_empty &= batch.num_rows() == 0;
            write_batch(&mut out, layout, &schema, &batch)?;
        }
        if is_empty && layout == Layout::Aligned {
            write_table(&mut out, &schema, &[])?;
        }
    }
    Ok(out.flush()?)
}

fn read_input() -> SqlResult<String> {
    let mut text = String::new();
    std::io::stdin().take(MESSAGE_BYTES_MAX as u64 + 1).read_to_string(&mut text)?;
    if text.len() > MESSAGE_BYTES_MAX {
        let message = format!("the statement has more than {MESSAGE_BYTES_MAX} bytes");
        return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
    }
    Ok(text)
}

/// Numbers repeated names, because a JSON object has each name once: `sum`, `sum_2`.
fn with_distinct_names(schema: &Schema) -> SchemaRef {
    let original_names: HashSet<&String> =
        schema.fields().iter().map(|field| field.name()).collect();
    let mut used = HashSet::new();
    let fields = schema.fields().iter().map(|field| {
        let (mut name, mut number) = (field.name().clone(), 1);
        while used.contains(&name) || (number > 1 && original_names.contains(&name)) {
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

/// Only the names of `header_schema` are used.
fn write_batch(
    out: &mut impl Write,
    layout: Layout,
    header_schema: &Schema,
    batch: &RecordBatch,
) -> SqlResult<()> {
    let arrays = batch.columns().iter().map(|array| to_printable_array(array, layout));
    let arrays = arrays.collect::<SqlResult<Vec<_>>>()?;
    if layout == Layout::Json {
        let columns = header_schema.fields().iter().zip(&arrays);
        let named = columns.map(|(field, column)| (field.name(), column.clone()));
        let builder = WriterBuilder::new().with_explicit_nulls(true);
        let builder = builder.with_encoder_factory(Arc::new(RawJsonEncoderFactory));
        let mut writer = builder.build::<_, LineDelimited>(Vec::new());
        writer.write(&RecordBatch::try_from_iter(named)?)?;
        writer.finish()?;
        return Ok(out.write_all(&writer.into_inner())?);
    }
    let options = FormatOptions::new();
    let columns = arrays.iter().zip(batch.columns()).map(|(column, original)| {
        let is_text = original.data_type().is_string();
        Ok((ArrayFormatter::try_new(column, &options)?, column.logical_nulls(), is_text))
    });
    let columns = columns.collect::<SqlResult<Vec<_>>>()?;
    let mut rows = Vec::with_capacity(batch.num_rows());
    for row in 0..batch.num_rows() {
        let cells = columns.iter().map(|(formatter, nulls, is_text)| {
            if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                return Ok(String::new());
            }
            let text = formatter.value(row).try_to_string()?;
            Ok(match layout {
                Layout::Csv => csv_cell(&text, *is_text),
                _ => escape_control_chars(&text).into_owned(),
            })
        });
        rows.push(cells.collect::<SqlResult<Vec<String>>>()?);
    }
    if layout == Layout::Aligned {
        return rows
            .chunks(TABLE_ROWS_MAX)
            .try_for_each(|rows| write_table(out, header_schema, rows));
    }
    let separator = if layout == Layout::Csv { "," } else { "\t" };
    Ok(rows.iter().try_for_each(|row| writeln!(out, "{}", row.join(separator)))?)
}

/// Converts the values to text that Arrow would not print as PostgreSQL does.
fn to_printable_array(array: &ArrayRef, layout: Layout) -> SqlResult<ArrayRef> {
    match ValueType::from_arrow(array.data_type()) {
        Some(sql_type)
            if sql_type == ValueType::Interval
                || (sql_type.needs_sort_key() && layout != Layout::Json) =>
        {
            let zone = SqlTimeZone::from_arrow_type(array.data_type())?;
            let texts = values_from_array(array)?
                .into_iter()
                .map(|value| value.cast(ValueType::Text, &zone));
            array_from_values(texts.collect::<SqlResult<_>>()?, ValueType::Text, &zone)
        }
        _ => Ok(array.clone()),
    }
}

/// Copies `numeric` and `jsonb` values, because their texts are JSON.
#[derive(Debug)]
struct RawJsonEncoderFactory;

struct RawJsonEncoder<'a>(&'a dyn Array);

impl EncoderFactory for RawJsonEncoderFactory {
    fn make_default_encoder<'a>(
        &self,
        _: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        // `numeric` is stored as `LargeBinary`, and `jsonb` as `BinaryView`.
        let is_json = matches!(array.data_type(), DataType::LargeBinary | DataType::BinaryView);
        Ok(is_json
            .then(|| NullableEncoder::new(Box::new(RawJsonEncoder(array)), array.logical_nulls())))
    }
}

impl Encoder for RawJsonEncoder<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        out.extend(match self.0.as_binary_opt::<i64>() {
            Some(numbers) => numbers.value(row),
            None => self.0.as_binary_view().value(row),
        });
    }
}

fn write_table(
    out: &mut impl Write,
    header_schema: &Schema,
    rows: &[Vec<String>],
) -> SqlResult<()> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    table
        .set_header(header_schema.fields().iter().map(|field| escape_control_chars(field.name())))
        .add_rows(rows);
    Ok(writeln!(out, "{}", table.trim_fmt())?)
}

/// A cell of RFC 4180. An empty text is quoted, because an empty cell is null. A text that a spreadsheet would evaluate
/// gets an apostrophe, as in `blockdb export`.
fn csv_cell(text: &str, is_text: bool) -> String {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    let is_amount = text.strip_prefix('-').is_some_and(|it| it.splitn(2, '.').all(is_digits));
    let is_formula =
        is_text && !is_amount && text.trim_start_matches('\'').starts_with(FORMULA_STARTS);
    let text = format!("{}{text}", if is_formula { "'" } else { "" });
    if text.is_empty() || text.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

/// Escapes control characters, so that stored text cannot control a terminal or break a row.
pub fn escape_control_chars(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    let escape =
        |c: char| if c.is_control() { c.escape_default().collect() } else { c.to_string() };
    Cow::Owned(text.chars().map(escape).collect())
}
