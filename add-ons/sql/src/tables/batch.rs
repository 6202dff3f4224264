//! Converts records to Arrow arrays. A value that does not fit its column is an error, and never null or changed.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::document::write_value_json;
use blockdb::unstable::collections::{EncodedRecord, RecordSource};
use blockdb::{Record, Timestamp};
use datafusion::arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBuilder, Float64Builder, Int64Builder, StringBuilder,
    TimestampMicrosecondBuilder,
};
use minicbor::Decoder;
use minicbor::data::Type;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::tables::columns::{ColumnSource, ColumnType, TableColumn, exact_float};

/// Null in CBOR (RFC 8949, section 3.3).
const CBOR_NULL: &[u8] = &[0xf6];

/// The arrays of a batch while records are added.
pub struct BatchBuilder {
    columns: Vec<(TableColumn, ColumnBuilder)>,
    /// The positions of the columns of fields.
    field_indexes: HashMap<String, usize>,
    /// For each column of a field, whether the current record has it.
    is_field_present: Vec<bool>,
}

enum ColumnBuilder {
    Boolean(BooleanBuilder),
    Integer(Int64Builder),
    Float(Float64Builder),
    Text(StringBuilder),
    Binary(BinaryBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Json(StringBuilder),
    Mixed(StringBuilder),
}

impl BatchBuilder {
    pub fn new(columns: &[TableColumn], time_zone: &Arc<str>) -> BatchBuilder {
        let fields = columns.iter().enumerate().filter(|(_, it)| it.source == ColumnSource::Field);
        let builder = |column: &TableColumn| {
            (column.clone(), ColumnBuilder::new(column.column_type, time_zone))
        };
        BatchBuilder {
            columns: columns.iter().map(builder).collect(),
            field_indexes: fields.map(|(index, column)| (column.name.clone(), index)).collect(),
            is_field_present: vec![false; columns.len()],
        }
    }

    /// Adds a row. After an error, the batch must not be used.
    pub fn push(&mut self, record: &Record) -> SqlResult<()> {
        if !self.field_indexes.is_empty() {
            self.push_fields(record)?;
        }
        for ((column, builder), is_present) in
            self.columns.iter_mut().zip(&mut self.is_field_present)
        {
            match (column.source, builder) {
                (ColumnSource::Key, ColumnBuilder::Text(texts)) => texts.append_value(&record.key),
                (ColumnSource::Actor, ColumnBuilder::Text(texts)) => {
                    texts.append_option(record.actor.as_ref())
                }
                (ColumnSource::Transaction, ColumnBuilder::Text(texts)) => {
                    texts.append_option(record.transaction.as_ref());
                }
                (ColumnSource::Seq, ColumnBuilder::Integer(numbers)) => {
                    numbers.append_value(record.seq.cast_signed());
                }
                (ColumnSource::Revision, ColumnBuilder::Integer(numbers)) => {
                    numbers.append_value(record.revision.cast_signed());
                }
                (ColumnSource::Time, ColumnBuilder::Timestamp(times)) => {
                    times.append_value(record.timestamp.micros());
                }
                (ColumnSource::EventTime, ColumnBuilder::Timestamp(times)) => {
                    times.append_option(event_micros(record, column)?);
                }
                (ColumnSource::Document, builder) => {
                    builder.push(record.document.as_bytes())?;
                }
                (_, _) if std::mem::take(is_present) => {}
                (_, builder) => {
                    builder.push(CBOR_NULL)?;
                }
            }
        }
        Ok(())
    }

    fn push_fields(&mut self, record: &Record) -> SqlResult<()> {
        let document = record.document.as_bytes();
        let mut decoder = Decoder::new(document);
        // Documents have no indefinite lengths.
        for _ in 0..decoder.map()?.unwrap_or_default() {
            let name = decoder.str()?;
            let start = decoder.position();
            decoder.skip()?;
            let Some(&index) = self.field_indexes.get(name) else { continue };
            let (column, builder) = &mut self.columns[index];
            if !builder.push(&document[start..decoder.position()])? {
                return Err(type_mismatch_error(record, column)?);
            }
            self.is_field_present[index] = true;
        }
        Ok(())
    }

    /// Returns the arrays, and begins the next batch.
    pub fn finish(&mut self) -> Vec<ArrayRef> {
        self.columns.iter_mut().map(|(_, builder)| builder.finish()).collect()
    }
}

impl ColumnBuilder {
    fn new(kind: ColumnType, time_zone: &Arc<str>) -> ColumnBuilder {
        match kind {
            ColumnType::Boolean => ColumnBuilder::Boolean(BooleanBuilder::new()),
            ColumnType::Integer { .. } => ColumnBuilder::Integer(Int64Builder::new()),
            ColumnType::Float => ColumnBuilder::Float(Float64Builder::new()),
            ColumnType::Null | ColumnType::Text => ColumnBuilder::Text(StringBuilder::new()),
            ColumnType::Binary => ColumnBuilder::Binary(BinaryBuilder::new()),
            ColumnType::Timestamp => ColumnBuilder::Timestamp(
                TimestampMicrosecondBuilder::new().with_timezone(time_zone.clone()),
            ),
            ColumnType::Json => ColumnBuilder::Json(StringBuilder::new()),
            ColumnType::Mixed { .. } => ColumnBuilder::Mixed(StringBuilder::new()),
        }
    }

    /// Adds a value in CBOR. Returns false if it does not fit.
    fn push(&mut self, value: &[u8]) -> SqlResult<bool> {
        let mut decoder = Decoder::new(value);
        let is_null = value == CBOR_NULL;
        let cbor_type = decoder.datatype()?;
        // `None` if the value does not fit, `Some(None)` if it is null.
        fn read_nullable<T>(is_null: bool, value: impl FnOnce() -> Option<T>) -> Option<Option<T>> {
            if is_null { Some(None) } else { value().map(Some) }
        }
        let pushed =
            match self {
                ColumnBuilder::Boolean(builder) => read_nullable(is_null, || decoder.bool().ok())
                    .map(|it| builder.append_option(it)),
                ColumnBuilder::Integer(builder) => read_nullable(is_null, || decoder.i64().ok())
                    .map(|it| builder.append_option(it)),
                ColumnBuilder::Float(builder) => read_nullable(is_null, || match cbor_type {
                    Type::F16 | Type::F32 | Type::F64 => decoder.f64().ok(),
                    _ => decoder.i64().ok().and_then(exact_float),
                })
                .map(|it| builder.append_option(it)),
                ColumnBuilder::Text(builder) => read_nullable(is_null, || decoder.str().ok())
                    .map(|it| builder.append_option(it)),
                ColumnBuilder::Binary(builder) => read_nullable(is_null, || decoder.bytes().ok())
                    .map(|it| builder.append_option(it)),
                ColumnBuilder::Timestamp(builder) => {
                    read_nullable(is_null, || decode_timestamp_micros(&mut decoder))
                        .map(|it| builder.append_option(it))
                }
                ColumnBuilder::Mixed(builder) if cbor_type == Type::String => {
                    decoder.str().ok().map(|it| builder.append_value(it))
                }
                ColumnBuilder::Mixed(builder) if cbor_type == Type::Tag => {
                    decode_timestamp_micros(&mut decoder)
                        .map(|it| builder.append_value(Timestamp::from_micros(it).to_string()))
                }
                ColumnBuilder::Json(_)
                    if !matches!(cbor_type, Type::Array | Type::Map | Type::Null) =>
                {
                    None
                }
                ColumnBuilder::Json(builder) | ColumnBuilder::Mixed(builder) => {
                    let mut json = Vec::with_capacity(2 * value.len());
                    write_value_json(value, &mut json)?;
                    read_nullable(is_null, || String::from_utf8(json).ok())
                        .map(|it| builder.append_option(it))
                }
            };
        Ok(pushed.is_some())
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            ColumnBuilder::Boolean(builder) => Arc::new(builder.finish()),
            ColumnBuilder::Integer(builder) => Arc::new(builder.finish()),
            ColumnBuilder::Float(builder) => Arc::new(builder.finish()),
            ColumnBuilder::Text(builder)
            | ColumnBuilder::Json(builder)
            | ColumnBuilder::Mixed(builder) => Arc::new(builder.finish()),
            ColumnBuilder::Binary(builder) => Arc::new(builder.finish()),
            ColumnBuilder::Timestamp(builder) => Arc::new(builder.finish()),
        }
    }
}

/// Reads a timestamp: a tag, and a map with seconds and microseconds (RFC 9581).
fn decode_timestamp_micros(decoder: &mut Decoder<'_>) -> Option<i64> {
    decoder.tag().ok()?;
    decoder.map().ok()?;
    let mut read_entry_value = || decoder.i64().and_then(|_| decoder.i64()).ok();
    read_entry_value()?.checked_mul(1_000_000)?.checked_add(read_entry_value()?)
}

/// The event time of a record, as queries read it. `None` if its field is missing or is not a time.
fn event_micros(record: &Record, column: &TableColumn) -> SqlResult<Option<i64>> {
    let Some(event_time) = &column.event_time else { return Ok(None) };
    let encoded_record = EncodedRecord {
        key: &record.key,
        seq: record.seq,
        time_us: record.timestamp.micros(),
        provenance: Default::default(),
        document: &record.document,
    };
    let value = encoded_record.field(event_time.field())?.into_value();
    Ok(event_time.read(&value).map(|timestamp| timestamp.micros()))
}

/// The error for a value that does not fit its column.
fn type_mismatch_error(record: &Record, column: &TableColumn) -> SqlResult<SqlError> {
    let document = record.document.try_to_object()?;
    let name = &column.name;
    let message = format!(
        "the field {name:?} of key {:?} in collection {:?} has a value of type {} that does not fit \
         its column, which is {}; read it as _document->>'{}', or raise --sample-records so that \
         the column suits all records",
        record.key,
        record.collection,
        document.get(name).map_or("null", |value| value.type_name()),
        if column.column_type == ColumnType::Json {
            "for arrays and objects"
        } else {
            column.column_type.sql_name()
        },
        name.replace('\'', "''"),
    );
    Ok(SqlError::new(sqlstate::TYPE_MISMATCH, message))
}

impl From<minicbor::decode::Error> for SqlError {
    fn from(error: minicbor::decode::Error) -> SqlError {
        let detail = format!("a stored document is not canonical: {error}");
        blockdb::Error::new(blockdb::Code::Corrupt, detail).into()
    }
}
