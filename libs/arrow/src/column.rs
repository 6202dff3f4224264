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

use crate::kind::{Found, Kind, definite, exact_float, field, item_field};
use crate::misfit::Misfit;
use crate::named::Named;

const US_PER_SECOND: i64 = 1_000_000;

/// A column of a batch that is being built.
pub(crate) struct Column {
    values: Values,
    len: usize,
}

enum Values {
    Null,
    Boolean(BooleanBuilder),
    Integer(Int64Builder),
    Float(Float64Builder),
    String(StringBuilder),
    Binary(BinaryBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Json {
        texts: StringBuilder,
        text: Vec<u8>,
    },
    /// `offsets` has the number of items before each array, and at the end.
    Array {
        offsets: Vec<i32>,
        valid: NullBufferBuilder,
        items: Box<Column>,
    },
    /// Fields that recent objects lack are shorter than `valid`, until they are padded with nulls.
    Object {
        valid: NullBufferBuilder,
        fields: Named<Column>,
    },
}

impl Column {
    pub fn new(kind: &Kind) -> Column {
        // The builders reserve nothing, because a table can have thousands of columns and few rows.
        let values = match kind {
            Kind::Null => Values::Null,
            Kind::Boolean => Values::Boolean(BooleanBuilder::new()),
            Kind::Integer { .. } => Values::Integer(Int64Builder::with_capacity(0)),
            Kind::Float => Values::Float(Float64Builder::with_capacity(0)),
            Kind::String => Values::String(StringBuilder::with_capacity(0, 0)),
            Kind::Binary => Values::Binary(BinaryBuilder::new()),
            Kind::Timestamp => Values::Timestamp(TimestampMicrosecondBuilder::with_capacity(0)),
            Kind::Json => Values::Json { texts: StringBuilder::new(), text: Vec::new() },
            Kind::Array(items) => Values::Array {
                offsets: vec![0],
                valid: NullBufferBuilder::new(0),
                items: Box::new(Column::new(items)),
            },
            Kind::Object(fields) => {
                Values::Object { valid: NullBufferBuilder::new(0), fields: fields.map(Column::new) }
            }
        };
        Column { values, len: 0 }
    }

    /// Appends nulls until the column has `len` values.
    pub fn pad(&mut self, len: usize) {
        let missing = len.saturating_sub(self.len);
        if missing == 0 {
            return;
        }
        match &mut self.values {
            Values::Null => {}
            Values::Boolean(values) => values.append_nulls(missing),
            Values::Integer(values) => values.append_nulls(missing),
            Values::Float(values) => values.append_nulls(missing),
            Values::String(values) => values.append_nulls(missing),
            Values::Binary(values) => values.append_nulls(missing),
            Values::Timestamp(values) => values.append_nulls(missing),
            Values::Json { texts, .. } => texts.append_nulls(missing),
            Values::Array { offsets, valid, .. } => {
                let last = offsets.last().copied().unwrap_or_default();
                offsets.resize(offsets.len() + missing, last);
                valid.append_n_nulls(missing);
            }
            Values::Object { valid, .. } => valid.append_n_nulls(missing),
        }
        self.len = len;
    }

    /// Appends the next value of a document.
    pub fn append(&mut self, decoder: &mut Decoder<'_>) -> Result<(), Misfit> {
        let found = Found::next(decoder)?;
        if found == Found::Null {
            decoder.skip()?;
            self.pad(self.len + 1);
            return Ok(());
        }
        match (&mut self.values, found) {
            (Values::Boolean(values), Found::Boolean) => values.append_value(decoder.bool()?),
            (Values::Integer(values), Found::Integer) => values.append_value(decoder.i64()?),
            (Values::Float(values), Found::Float) => values.append_value(decoder.f64()?),
            (Values::Float(values), Found::Integer) => {
                values.append_value(exact_float(decoder.i64()?).ok_or(Misfit::Inexact)?);
            }
            (Values::String(values), Found::String) => values.append_value(decoder.str()?),
            (Values::Binary(values), Found::Binary) => values.append_value(decoder.bytes()?),
            (Values::Timestamp(values), Found::Timestamp) => {
                values.append_value(timestamp_us(decoder)?);
            }
            (Values::Json { texts, text }, _) => {
                let start = decoder.position();
                decoder.skip()?;
                text.clear();
                let value = &decoder.input()[start..decoder.position()];
                write_value_json(value, text).map_err(Misfit::Failed)?;
                let text = std::str::from_utf8(text);
                texts.append_value(text.map_err(|_| Malformed::message("a text is not UTF-8"))?);
            }
            (Values::Array { offsets, valid, items }, Found::Array) => {
                for _ in 0..definite(decoder.array()?)? {
                    items.append(decoder).map_err(Misfit::within)?;
                }
                // The limit of bytes per batch keeps the number of items far below this one.
                let end = i32::try_from(items.len).map_err(|_| Misfit::Irregular)?;
                offsets.push(end);
                valid.append_non_null();
            }
            (Values::Object { valid, fields }, Found::Object) => {
                append_fields(fields, decoder, self.len, |_| {}).map_err(Misfit::within)?;
                valid.append_non_null();
            }
            (values, found) => {
                return Err(Misfit::Type { expected: values.name(), found: found.name() });
            }
        }
        self.len += 1;
        Ok(())
    }

    /// Returns the array, with nulls for the values that are missing up to `len`.
    pub fn finish(mut self, len: usize) -> Result<ArrayRef, ArrowError> {
        self.pad(len);
        let array: ArrayRef = match self.values {
            Values::Null => Arc::new(NullArray::new(len)),
            Values::Boolean(mut values) => Arc::new(values.finish()),
            Values::Integer(mut values) => Arc::new(values.finish()),
            Values::Float(mut values) => Arc::new(values.finish()),
            Values::String(mut values) => Arc::new(values.finish()),
            Values::Binary(mut values) => Arc::new(values.finish()),
            Values::Timestamp(mut values) => Arc::new(values.finish().with_timezone("UTC")),
            Values::Json { mut texts, .. } => Arc::new(texts.finish()),
            Values::Array { offsets, mut valid, items } => {
                let count = items.len;
                let items = items.finish(count)?;
                let field = Arc::new(item_field(items.data_type().clone()));
                let offsets = OffsetBuffer::new(ScalarBuffer::from(offsets));
                Arc::new(ListArray::try_new(field, offsets, items, valid.finish())?)
            }
            Values::Object { mut valid, fields } => {
                let (fields, arrays) = finish_fields(fields, len)?;
                Arc::new(StructArray::try_new_with_length(fields, arrays, valid.finish(), len)?)
            }
        };
        Ok(array)
    }
}

impl Values {
    fn name(&self) -> &'static str {
        match self {
            Values::Null => "null",
            Values::Boolean(_) => "boolean",
            Values::Integer(_) => "integer",
            Values::Float(_) => "float",
            Values::String(_) => "string",
            Values::Binary(_) => "binary",
            Values::Timestamp(_) => "timestamp",
            Values::Json { .. } => "json",
            Values::Array { .. } => "array",
            Values::Object { .. } => "object",
        }
    }
}

/// Appends the fields of the next object as row `row` of their columns. `on_field` gets the name of each field before
/// its value is read.
pub(crate) fn append_fields<'b>(
    columns: &mut Named<Column>,
    decoder: &mut Decoder<'b>,
    row: usize,
    mut entered: impl FnMut(&'b str),
) -> Result<(), Misfit> {
    for _ in 0..definite(decoder.map()?)? {
        let name = decoder.str()?;
        entered(name);
        if let Some(place) = columns.place(name) {
            let column = columns.at(place);
            column.pad(row);
            column.append(decoder)?;
        } else {
            let found = Found::next(decoder)?;
            if found != Found::Null {
                return Err(Misfit::NoColumn(found.name()));
            }
            decoder.skip()?;
        }
    }
    Ok(())
}

/// Returns the arrays of all fields, each with `len` values.
pub(crate) fn finish_fields(
    columns: Named<Column>,
    len: usize,
) -> Result<(Fields, Vec<ArrayRef>), ArrowError> {
    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    for (name, column) in columns {
        let array = column.finish(len)?;
        fields.push(field(&name, array.data_type().clone()));
        arrays.push(array);
    }
    Ok((fields.into(), arrays))
}

/// Reads a timestamp: a tag, and a map with seconds and microseconds (docs/internals/format/document.md).
fn timestamp_us(decoder: &mut Decoder<'_>) -> Result<i64, Malformed> {
    decoder.tag()?;
    decoder.map()?;
    decoder.i64()?;
    let seconds = decoder.i64()?;
    decoder.i64()?;
    let micros = decoder.i64()?;
    let time = seconds.checked_mul(US_PER_SECOND).and_then(|time| time.checked_add(micros));
    time.ok_or_else(|| Malformed::message("a time outside the years 0 to 9999"))
}
