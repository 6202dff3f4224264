//! Builds the array of a column directly from encoded documents.

use std::sync::Arc;

use arrow_array::builder::{
    BinaryBuilder, BooleanBuilder, Float64Builder, Int64Builder, StringBuilder,
    TimestampMicrosecondBuilder,
};
use arrow_array::{ArrayRef, ListArray, NullArray, StructArray};
use arrow_buffer::{NullBufferBuilder, OffsetBuffer, ScalarBuffer};
use arrow_schema::{ArrowError, Fields};
use blockdb::document::write_value_json;
use minicbor::Decoder;
use minicbor::decode::Error as Malformed;

use crate::column_type::{
    ColumnType, ValueType, definite_len, item_field, nullable_field, to_exact_float,
};
use crate::field_map::FieldMap;
use crate::mismatch::ColumnMismatch;

const US_PER_SECOND: i64 = 1_000_000;

/// A column of a batch that is being built.
pub(crate) struct ColumnBuilder {
    values: ArrayBuilder,
    len: usize,
}

enum ArrayBuilder {
    Null,
    Boolean(BooleanBuilder),
    Integer(Int64Builder),
    Float(Float64Builder),
    String(StringBuilder),
    Binary(BinaryBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Json {
        builder: StringBuilder,
        buffer: Vec<u8>,
    },
    /// `offsets` has the number of items before each array, and at the end.
    Array {
        offsets: Vec<i32>,
        validity: NullBufferBuilder,
        items: Box<ColumnBuilder>,
    },
    /// Fields that recent objects lack are shorter than `validity`, until they are padded with nulls.
    Object {
        validity: NullBufferBuilder,
        fields: FieldMap<ColumnBuilder>,
    },
}

impl ColumnBuilder {
    pub fn new(column_type: &ColumnType) -> ColumnBuilder {
        // The builders reserve nothing, because a table can have thousands of columns and few rows.
        let values = match column_type {
            ColumnType::Null => ArrayBuilder::Null,
            ColumnType::Boolean => ArrayBuilder::Boolean(BooleanBuilder::new()),
            ColumnType::Integer { .. } => ArrayBuilder::Integer(Int64Builder::with_capacity(0)),
            ColumnType::Float => ArrayBuilder::Float(Float64Builder::with_capacity(0)),
            ColumnType::String => ArrayBuilder::String(StringBuilder::with_capacity(0, 0)),
            ColumnType::Binary => ArrayBuilder::Binary(BinaryBuilder::new()),
            ColumnType::Timestamp => {
                ArrayBuilder::Timestamp(TimestampMicrosecondBuilder::with_capacity(0))
            }
            ColumnType::Json => {
                ArrayBuilder::Json { builder: StringBuilder::new(), buffer: Vec::new() }
            }
            ColumnType::Array(items) => ArrayBuilder::Array {
                offsets: vec![0],
                validity: NullBufferBuilder::new(0),
                items: Box::new(ColumnBuilder::new(items)),
            },
            ColumnType::Object(fields) => ArrayBuilder::Object {
                validity: NullBufferBuilder::new(0),
                fields: fields.map(ColumnBuilder::new),
            },
        };
        ColumnBuilder { values, len: 0 }
    }

    /// Appends nulls until the column has `len` values.
    pub fn pad_with_nulls(&mut self, len: usize) {
        let missing_count = len.saturating_sub(self.len);
        if missing_count == 0 {
            return;
        }
        match &mut self.values {
            ArrayBuilder::Null => {}
            ArrayBuilder::Boolean(values) => values.append_nulls(missing_count),
            ArrayBuilder::Integer(values) => values.append_nulls(missing_count),
            ArrayBuilder::Float(values) => values.append_nulls(missing_count),
            ArrayBuilder::String(values) => values.append_nulls(missing_count),
            ArrayBuilder::Binary(values) => values.append_nulls(missing_count),
            ArrayBuilder::Timestamp(values) => values.append_nulls(missing_count),
            ArrayBuilder::Json { builder, .. } => builder.append_nulls(missing_count),
            ArrayBuilder::Array { offsets, validity, .. } => {
                let last = offsets.last().copied().unwrap_or_default();
                offsets.resize(offsets.len() + missing_count, last);
                validity.append_n_nulls(missing_count);
            }
            ArrayBuilder::Object { validity, .. } => validity.append_n_nulls(missing_count),
        }
        self.len = len;
    }

    /// Appends the next value of a document.
    pub fn append(&mut self, decoder: &mut Decoder<'_>) -> Result<(), ColumnMismatch> {
        let value_type = ValueType::peek(decoder)?;
        if value_type == ValueType::Null {
            decoder.skip()?;
            self.pad_with_nulls(self.len + 1);
            return Ok(());
        }
        match (&mut self.values, value_type) {
            (ArrayBuilder::Boolean(values), ValueType::Boolean) => {
                values.append_value(decoder.bool()?)
            }
            (ArrayBuilder::Integer(values), ValueType::Integer) => {
                values.append_value(decoder.i64()?)
            }
            (ArrayBuilder::Float(values), ValueType::Float) => values.append_value(decoder.f64()?),
            (ArrayBuilder::Float(values), ValueType::Integer) => {
                values.append_value(
                    to_exact_float(decoder.i64()?).ok_or(ColumnMismatch::InexactFloat)?,
                );
            }
            (ArrayBuilder::String(values), ValueType::String) => {
                values.append_value(decoder.str()?)
            }
            (ArrayBuilder::Binary(values), ValueType::Binary) => {
                values.append_value(decoder.bytes()?)
            }
            (ArrayBuilder::Timestamp(values), ValueType::Timestamp) => {
                values.append_value(decode_timestamp_us(decoder)?);
            }
            (ArrayBuilder::Json { builder, buffer }, _) => {
                let start = decoder.position();
                decoder.skip()?;
                buffer.clear();
                let value = &decoder.input()[start..decoder.position()];
                write_value_json(value, buffer).map_err(ColumnMismatch::Other)?;
                let text = std::str::from_utf8(buffer);
                builder.append_value(text.map_err(|_| Malformed::message("a text is not UTF-8"))?);
            }
            (ArrayBuilder::Array { offsets, validity, items }, ValueType::Array) => {
                for _ in 0..definite_len(decoder.array()?)? {
                    items.append(decoder).map_err(ColumnMismatch::into_parent_mismatch)?;
                }
                // The limit of bytes per batch keeps the number of items far below this one.
                let end = i32::try_from(items.len).map_err(|_| ColumnMismatch::IrregularNesting)?;
                offsets.push(end);
                validity.append_non_null();
            }
            (ArrayBuilder::Object { validity, fields }, ValueType::Object) => {
                append_fields(fields, decoder, self.len, |_| {})
                    .map_err(ColumnMismatch::into_parent_mismatch)?;
                validity.append_non_null();
            }
            (values, value_type) => {
                return Err(ColumnMismatch::Type {
                    expected: values.type_name(),
                    found: value_type.name(),
                });
            }
        }
        self.len += 1;
        Ok(())
    }

    /// Returns the array, with nulls for the values that are missing up to `len`.
    pub fn finish(mut self, len: usize) -> Result<ArrayRef, ArrowError> {
        self.pad_with_nulls(len);
        let array: ArrayRef = match self.values {
            ArrayBuilder::Null => Arc::new(NullArray::new(len)),
            ArrayBuilder::Boolean(mut values) => Arc::new(values.finish()),
            ArrayBuilder::Integer(mut values) => Arc::new(values.finish()),
            ArrayBuilder::Float(mut values) => Arc::new(values.finish()),
            ArrayBuilder::String(mut values) => Arc::new(values.finish()),
            ArrayBuilder::Binary(mut values) => Arc::new(values.finish()),
            ArrayBuilder::Timestamp(mut values) => Arc::new(values.finish().with_timezone("UTC")),
            ArrayBuilder::Json { mut builder, .. } => Arc::new(builder.finish()),
            ArrayBuilder::Array { offsets, mut validity, items } => {
                let count = items.len;
                let items = items.finish(count)?;
                let field = Arc::new(item_field(items.data_type().clone()));
                let offsets = OffsetBuffer::new(ScalarBuffer::from(offsets));
                Arc::new(ListArray::try_new(field, offsets, items, validity.finish())?)
            }
            ArrayBuilder::Object { mut validity, fields } => {
                let (fields, arrays) = finish_fields(fields, len)?;
                Arc::new(StructArray::try_new_with_length(fields, arrays, validity.finish(), len)?)
            }
        };
        Ok(array)
    }
}

impl ArrayBuilder {
    fn type_name(&self) -> &'static str {
        match self {
            ArrayBuilder::Null => "null",
            ArrayBuilder::Boolean(_) => "boolean",
            ArrayBuilder::Integer(_) => "integer",
            ArrayBuilder::Float(_) => "float",
            ArrayBuilder::String(_) => "string",
            ArrayBuilder::Binary(_) => "binary",
            ArrayBuilder::Timestamp(_) => "timestamp",
            ArrayBuilder::Json { .. } => "json",
            ArrayBuilder::Array { .. } => "array",
            ArrayBuilder::Object { .. } => "object",
        }
    }
}

/// Appends the fields of the next object as row `row` of their columns. `on_field` gets the name of each field before
/// its value is read.
pub(crate) fn append_fields<'b>(
    columns: &mut FieldMap<ColumnBuilder>,
    decoder: &mut Decoder<'b>,
    row: usize,
    mut on_field: impl FnMut(&'b str),
) -> Result<(), ColumnMismatch> {
    for _ in 0..definite_len(decoder.map()?)? {
        let name = decoder.str()?;
        on_field(name);
        if let Some(index) = columns.index_of(name) {
            let column = columns.value_mut(index);
            column.pad_with_nulls(row);
            column.append(decoder)?;
        } else {
            let value_type = ValueType::peek(decoder)?;
            if value_type != ValueType::Null {
                return Err(ColumnMismatch::NoColumn(value_type.name()));
            }
            decoder.skip()?;
        }
    }
    Ok(())
}

/// Returns the arrays of all fields, each with `len` values.
pub(crate) fn finish_fields(
    columns: FieldMap<ColumnBuilder>,
    len: usize,
) -> Result<(Fields, Vec<ArrayRef>), ArrowError> {
    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    for (name, column) in columns {
        let array = column.finish(len)?;
        fields.push(nullable_field(&name, array.data_type().clone()));
        arrays.push(array);
    }
    Ok((fields.into(), arrays))
}

/// Reads a timestamp: a tag, and a map with seconds and microseconds (docs/internals/format/document.md).
fn decode_timestamp_us(decoder: &mut Decoder<'_>) -> Result<i64, Malformed> {
    decoder.tag()?;
    decoder.map()?;
    decoder.i64()?;
    let seconds = decoder.i64()?;
    decoder.i64()?;
    let micros = decoder.i64()?;
    let time = seconds.checked_mul(US_PER_SECOND).and_then(|time| time.checked_add(micros));
    time.ok_or_else(|| Malformed::message("a time outside the years 0 to 9999"))
}
