//! Converts records to Arrow arrays. A value that does not fit its column is an error, and never null or changed.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::document::write_value_json;
use blockdb::hosting::collections::{EncodedRecord, RecordSource};
use blockdb::{Record, Timestamp};
use datafusion::arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBuilder, Float64Builder, Int64Builder, StringBuilder,
    TimestampMicrosecondBuilder,
};
use minicbor::Decoder;
use minicbor::data::Type;

use crate::failure::{Failure, Outcome, state};
use crate::tables::columns::{Column, Kind, Origin, exact_float};

/// Null in CBOR (RFC 8949, section 3.3).
const NULL: &[u8] = &[0xf6];

/// The arrays of a batch while records are added.
pub struct Batch {
    columns: Vec<(Column, Builder)>,
    /// The positions of the columns of fields.
    places: HashMap<String, usize>,
    /// For each column of a field, whether the current record has it.
    found: Vec<bool>,
}

enum Builder {
    Boolean(BooleanBuilder),
    Integer(Int64Builder),
    Float(Float64Builder),
    Text(StringBuilder),
    Binary(BinaryBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Json(StringBuilder),
    Mixed(StringBuilder),
}

impl Batch {
    pub fn new(columns: &[Column], time_zone: &Arc<str>) -> Batch {
        let fields = columns.iter().enumerate().filter(|(_, it)| it.origin == Origin::Field);
        let builder = |column: &Column| (column.clone(), Builder::new(column.kind, time_zone));
        Batch {
            columns: columns.iter().map(builder).collect(),
            places: fields.map(|(place, column)| (column.name.clone(), place)).collect(),
            found: vec![false; columns.len()],
        }
    }

    /// Adds a row. After an error, the batch must not be used.
    pub fn push(&mut self, record: &Record) -> Outcome<()> {
        if !self.places.is_empty() {
            self.push_fields(record)?;
        }
        for ((column, builder), found) in self.columns.iter_mut().zip(&mut self.found) {
            match (column.origin, builder) {
                (Origin::Key, Builder::Text(texts)) => texts.append_value(&record.key),
                (Origin::Actor, Builder::Text(texts)) => texts.append_option(record.actor.as_ref()),
                (Origin::Transaction, Builder::Text(texts)) => {
                    texts.append_option(record.transaction.as_ref());
                }
                (Origin::Seq, Builder::Integer(numbers)) => {
                    numbers.append_value(record.seq.cast_signed());
                }
                (Origin::Revision, Builder::Integer(numbers)) => {
                    numbers.append_value(record.revision.cast_signed());
                }
                (Origin::Time, Builder::Timestamp(times)) => {
                    times.append_value(record.timestamp.micros());
                }
                (Origin::EventTime, Builder::Timestamp(times)) => {
                    times.append_option(event_micros(record, column)?);
                }
                (Origin::Document, builder) => drop(builder.push(record.document.as_bytes())?),
                (_, _) if std::mem::take(found) => {}
                (_, builder) => drop(builder.push(NULL)?),
            }
        }
        Ok(())
    }

    fn push_fields(&mut self, record: &Record) -> Outcome<()> {
        let document = record.document.as_bytes();
        let mut decoder = Decoder::new(document);
        // Documents have no indefinite lengths.
        for _ in 0..decoder.map()?.unwrap_or_default() {
            let name = decoder.str()?;
            let start = decoder.position();
            decoder.skip()?;
            let Some(&place) = self.places.get(name) else { continue };
            let (column, builder) = &mut self.columns[place];
            if !builder.push(&document[start..decoder.position()])? {
                return Err(misfit(record, column)?);
            }
            self.found[place] = true;
        }
        Ok(())
    }

    /// Returns the arrays, and begins the next batch.
    pub fn finish(&mut self) -> Vec<ArrayRef> {
        self.columns.iter_mut().map(|(_, builder)| builder.finish()).collect()
    }
}

impl Builder {
    fn new(kind: Kind, time_zone: &Arc<str>) -> Builder {
        match kind {
            Kind::Boolean => Builder::Boolean(BooleanBuilder::new()),
            Kind::Integer { .. } => Builder::Integer(Int64Builder::new()),
            Kind::Float => Builder::Float(Float64Builder::new()),
            Kind::Null | Kind::Text => Builder::Text(StringBuilder::new()),
            Kind::Binary => Builder::Binary(BinaryBuilder::new()),
            Kind::Timestamp => Builder::Timestamp(
                TimestampMicrosecondBuilder::new().with_timezone(time_zone.clone()),
            ),
            Kind::Json => Builder::Json(StringBuilder::new()),
            Kind::Mixed { .. } => Builder::Mixed(StringBuilder::new()),
        }
    }

    /// Adds a value in CBOR. Returns false if it does not fit.
    fn push(&mut self, value: &[u8]) -> Outcome<bool> {
        let mut decoder = Decoder::new(value);
        let is_null = value == NULL;
        let found = decoder.datatype()?;
        // `None` if the value does not fit, `Some(None)` if it is null.
        fn read<T>(is_null: bool, value: impl FnOnce() -> Option<T>) -> Option<Option<T>> {
            if is_null { Some(None) } else { value().map(Some) }
        }
        let pushed = match self {
            Builder::Boolean(all) => {
                read(is_null, || decoder.bool().ok()).map(|it| all.append_option(it))
            }
            Builder::Integer(all) => {
                read(is_null, || decoder.i64().ok()).map(|it| all.append_option(it))
            }
            Builder::Float(all) => read(is_null, || match found {
                Type::F16 | Type::F32 | Type::F64 => decoder.f64().ok(),
                _ => decoder.i64().ok().and_then(exact_float),
            })
            .map(|it| all.append_option(it)),
            Builder::Text(all) => {
                read(is_null, || decoder.str().ok()).map(|it| all.append_option(it))
            }
            Builder::Binary(all) => {
                read(is_null, || decoder.bytes().ok()).map(|it| all.append_option(it))
            }
            Builder::Timestamp(all) => {
                read(is_null, || micros(&mut decoder)).map(|it| all.append_option(it))
            }
            Builder::Mixed(all) if found == Type::String => {
                decoder.str().ok().map(|it| all.append_value(it))
            }
            Builder::Mixed(all) if found == Type::Tag => micros(&mut decoder)
                .map(|it| all.append_value(Timestamp::from_micros(it).to_string())),
            Builder::Json(_) if !matches!(found, Type::Array | Type::Map | Type::Null) => None,
            Builder::Json(all) | Builder::Mixed(all) => {
                let mut json = Vec::with_capacity(2 * value.len());
                write_value_json(value, &mut json)?;
                read(is_null, || String::from_utf8(json).ok()).map(|it| all.append_option(it))
            }
        };
        Ok(pushed.is_some())
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Builder::Boolean(all) => Arc::new(all.finish()),
            Builder::Integer(all) => Arc::new(all.finish()),
            Builder::Float(all) => Arc::new(all.finish()),
            Builder::Text(all) | Builder::Json(all) | Builder::Mixed(all) => Arc::new(all.finish()),
            Builder::Binary(all) => Arc::new(all.finish()),
            Builder::Timestamp(all) => Arc::new(all.finish()),
        }
    }
}

/// Reads a timestamp: a tag, and a map with seconds and microseconds (RFC 9581).
fn micros(decoder: &mut Decoder<'_>) -> Option<i64> {
    decoder.tag().ok()?;
    decoder.map().ok()?;
    let mut part = || decoder.i64().and_then(|_| decoder.i64()).ok();
    part()?.checked_mul(1_000_000)?.checked_add(part()?)
}

/// The event time of a record, as queries read it. `None` if its field is missing or is not a time.
fn event_micros(record: &Record, column: &Column) -> Outcome<Option<i64>> {
    let Some(time) = &column.time else { return Ok(None) };
    let source = EncodedRecord {
        key: &record.key,
        seq: record.seq,
        time_us: record.timestamp.micros(),
        provenance: Default::default(),
        document: &record.document,
    };
    let value = source.field(time.field())?.into_value();
    Ok(time.read(&value).map(|read| read.micros()))
}

/// The error for a value that does not fit its column.
fn misfit(record: &Record, column: &Column) -> Outcome<Failure> {
    let document = record.document.try_to_object()?;
    let name = &column.name;
    let message = format!(
        "the field {name:?} of key {:?} in collection {:?} has a value of type {} that does not fit \
         its column, which is {}; read it as _document->>'{}', or raise --sample-records so that \
         the column suits all records",
        record.key,
        record.collection,
        document.get(name).map_or("null", |value| value.type_name()),
        if column.kind == Kind::Json { "for arrays and objects" } else { column.kind.sql_name() },
        name.replace('\'', "''"),
    );
    Ok(Failure::new(state::TYPE_MISMATCH, message))
}

impl From<minicbor::decode::Error> for Failure {
    fn from(error: minicbor::decode::Error) -> Failure {
        let detail = format!("a stored document is not canonical: {error}");
        blockdb::Error::new(blockdb::Code::Corrupt, detail).into()
    }
}
