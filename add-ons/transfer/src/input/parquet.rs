//! Converts the rows of a Parquet file to lines of JSON, one batch at a time. The file describes its columns at its end, so it
//! is copied to a temporary file first.

use std::fmt::Display;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, StructArray, downcast_integer_array, downcast_temporal_array, types};
use arrow_schema::{DataType, FieldRef, Fields, Schema, TimeUnit};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use blockdb::{Error, Result};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type as PhysicalType;
use serde_json::{Map, Value, json};

use crate::collection_setup::PARQUET_SETUP_KEY;
use crate::spreadsheet::headings::{KEY_COLUMN, REVISION_COLUMN, is_record_metadata_column};

const BATCH_ROWS: usize = 256;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The rows of a file as text.
pub struct ParquetJsonReader {
    batches: ParquetRecordBatchReader,
    lines: Cursor<Vec<u8>>,
    /// Whether the rows have keys. They are then written like the records of an export.
    pub is_export: bool,
    /// The settings of the exported collection, until the first record has got them.
    setup: Option<Value>,
}

/// Whether an input begins like a Parquet file. `PAR1` could also begin the name of a column.
pub fn has_parquet_magic(first_bytes: &[u8]) -> bool {
    matches!(first_bytes, [b'P', b'A', b'R', b'1', next, ..] if !next.is_ascii_graphic() && !next.is_ascii_whitespace())
}

fn unreadable_error(cause: impl Display) -> Error {
    Error::invalid(format!(
        "the Parquet file cannot be read: {cause}; write it as JSON lines, with DuckDB: COPY 'FILE' TO 'out.jsonl' (FORMAT json)"
    ))
}

impl ParquetJsonReader {
    pub fn open(mut source: impl Read, name: &Path) -> Result<Self> {
        let copy_error =
            |error| Error::storage("copying the input to a temporary file", name, error);
        let mut temp_file = tempfile::tempfile().map_err(copy_error)?;
        io::copy(&mut source, &mut temp_file).map_err(copy_error)?;

        // Without the hints of the writer, each type of Parquet has one type of Arrow.
        let options_without_hints = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let metadata = ArrowReaderMetadata::load(&temp_file, options_without_hints)
            .map_err(unreadable_error)?;
        let mut leaf_column_types =
            metadata.parquet_schema().columns().iter().map(|it| it.physical_type());
        let fields: Fields = metadata
            .schema()
            .fields()
            .iter()
            .map(|it| with_int96_as_micros(it, &mut leaf_column_types))
            .collect();
        let is_export = fields.find(KEY_COLUMN).is_some();
        let mut entries =
            metadata.metadata().file_metadata().key_value_metadata().into_iter().flatten();
        let setup = entries
            .find(|it| is_export && it.key == PARQUET_SETUP_KEY)
            .and_then(|it| it.value.as_deref());
        let setup = setup.map(serde_json::from_str).transpose().map_err(unreadable_error)?;
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(temp_file, options)
            .map_err(unreadable_error)?;
        let batches = builder.with_batch_size(BATCH_ROWS).build().map_err(unreadable_error)?;
        let mut rows = ParquetJsonReader { batches, lines: Cursor::default(), is_export, setup };
        rows.convert_batch()?;
        Ok(rows)
    }

    /// Replaces the lines by those of the next batch, if there is one.
    fn convert_batch(&mut self) -> Result<()> {
        let Some(batch) = self.batches.next() else { return Ok(()) };
        let rows = StructArray::from(batch.map_err(unreadable_error)?);
        let mut lines = Vec::new();
        for row in 0..rows.len() {
            let fields = struct_to_json(&rows, row).map_err(unreadable_error)?;
            let mut line = if self.is_export { to_export_record(fields) } else { fields.into() };
            if let Some(setup) = self.setup.take() {
                line["setup"] = setup;
            }
            serde_json::to_writer(&mut lines, &line).map_err(unreadable_error)?;
            lines.push(b'\n');
        }
        self.lines = Cursor::new(lines);
        Ok(())
    }
}

impl Read for ParquetJsonReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.lines.position() == self.lines.get_ref().len() as u64 {
            self.convert_batch().map_err(|error| io::Error::other(error.detail().to_owned()))?;
        }
        self.lines.read(buf)
    }
}

/// Asks for the INT96 times of Spark in microseconds, because nanoseconds overflow after the year 2262.
fn with_int96_as_micros(
    field: &FieldRef,
    leaf_column_types: &mut dyn Iterator<Item = PhysicalType>,
) -> FieldRef {
    let kind = match field.data_type() {
        DataType::Struct(fields) => DataType::Struct(
            fields.iter().map(|it| with_int96_as_micros(it, leaf_column_types)).collect(),
        ),
        DataType::List(item) => DataType::List(with_int96_as_micros(item, leaf_column_types)),
        DataType::Map(entry, is_sorted) => {
            DataType::Map(with_int96_as_micros(entry, leaf_column_types), *is_sorted)
        }
        other => match leaf_column_types.next() {
            Some(PhysicalType::INT96) => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => other.clone(),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(kind))
}

/// A row of an export as a record. The fields without a value are those by which an export is recognised.
fn to_export_record(mut fields: Map<String, Value>) -> Value {
    let key = fields.get(KEY_COLUMN).cloned();
    let revision = fields.get(REVISION_COLUMN).cloned();
    fields.retain(|name, _| !is_record_metadata_column(name));
    json!({ "collection": null, "seq": null, "timestamp": null, "key": key, "revision": revision, "partial": true, "document": fields })
}

/// Null stands for a missing field, as an empty cell does in other tables.
fn struct_to_json(rows: &StructArray, row: usize) -> Result<Map<String, Value>, String> {
    let mut fields = Map::new();
    for (field, column) in rows.fields().iter().zip(rows.columns()) {
        let value =
            cell_to_json(column, row).map_err(|cause| format!("{cause} in {:?}", field.name()))?;
        if !value.is_null() {
            fields.insert(field.name().clone(), value);
        }
    }
    Ok(fields)
}

fn cell_to_json(column: &dyn Array, row: usize) -> Result<Value, String> {
    let binary = |bytes: &[u8]| json!({ "$binary": BASE64_STANDARD.encode(bytes) });
    Ok(match column.data_type() {
        _ if column.is_null(row) => Value::Null,
        DataType::Null => Value::Null,
        DataType::Boolean => column.as_boolean().value(row).into(),
        DataType::Utf8 => column.as_string::<i32>().value(row).into(),
        DataType::Binary => binary(column.as_binary::<i32>().value(row)),
        DataType::FixedSizeBinary(_) => binary(column.as_fixed_size_binary().value(row)),
        DataType::Float32 => {
            // Its shortest digits are meant: 0.1, and not 0.10000000149011612.
            let single_precision: f32 = column.as_primitive::<types::Float32Type>().value(row);
            float_to_json(
                single_precision.to_string().parse().unwrap_or(f64::from(single_precision)),
            )
        }
        DataType::Float64 => float_to_json(column.as_primitive::<types::Float64Type>().value(row)),
        DataType::Decimal128(..) => {
            column.as_primitive::<types::Decimal128Type>().value_as_string(row).into()
        }
        DataType::Decimal256(..) => {
            column.as_primitive::<types::Decimal256Type>().value_as_string(row).into()
        }
        DataType::Struct(_) => struct_to_json(column.as_struct(), row)?.into(),
        DataType::List(_) => list_to_json(&column.as_list::<i32>().value(row))?.into(),
        DataType::Map(..) => {
            let entries = column.as_map().value(row);
            let name = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            list_to_json(entries.column(0))?
                .into_iter()
                .map(name)
                .zip(list_to_json(entries.column(1))?)
                .collect()
        }
        kind => downcast_integer_array!(
            column => column.value(row).into(),
            _ => downcast_temporal_array!(
                column => time_to_json(column.value(row), kind).ok_or("it has a time outside of the years 1 to 9999")?,
                _ => return Err(format!("it has the unsupported type {kind}"))
            )
        ),
    })
}

fn list_to_json(list: &dyn Array) -> Result<Vec<Value>, String> {
    (0..list.len()).map(|index| cell_to_json(list, index)).collect()
}

/// NaN is a missing value, and an infinity becomes text.
fn float_to_json(number: f64) -> Value {
    if number.is_infinite() { number.to_string().into() } else { number.into() }
}

/// A timestamp if the time has a zone and whole microseconds, and otherwise a text in ISO 8601.
fn time_to_json(unit_count: impl Into<i64>, kind: &DataType) -> Option<Value> {
    let unit_count = unit_count.into();
    let since_epoch = match kind {
        DataType::Timestamp(unit, _) | DataType::Time32(unit) | DataType::Time64(unit) => {
            match unit {
                TimeUnit::Second => SignedDuration::from_secs(unit_count),
                TimeUnit::Millisecond => SignedDuration::from_millis(unit_count),
                TimeUnit::Microsecond => SignedDuration::from_micros(unit_count),
                TimeUnit::Nanosecond => SignedDuration::from_nanos(unit_count),
            }
        }
        DataType::Date32 => SignedDuration::from_hours(unit_count * 24),
        _ => return None,
    };
    let time = EPOCH.checked_add(since_epoch).ok().filter(|it| it.year() > 0)?;
    Some(match kind {
        DataType::Timestamp(_, Some(_)) if time.nanosecond() == 0 => {
            json!({ "$timestamp": format!("{time}Z") })
        }
        DataType::Timestamp(_, Some(_)) => format!("{time}Z").into(),
        DataType::Timestamp(_, None) => time.to_string().into(),
        DataType::Date32 => time.date().to_string().into(),
        _ => time.time().to_string().into(),
    })
}
