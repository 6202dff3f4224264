//! The columns of a collection. Their types come from the schema, and are widened until all sampled values fit.
//!
//! The sample is the oldest and the newest records. If it is the whole collection, all values fit. Otherwise a value
//! that does not fit is an error when it is read (`batch.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::hosting::collections::{EventTime, FieldPath};
use blockdb::{CollectionInfo, IntoFilter, Value, doc};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use tokio_util::sync::CancellationToken;

use crate::failure::{Failure, Outcome, state};
use crate::limits::COLUMNS_MAX;
use crate::tables::state::State;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// All values so far are null. The column is text.
    Null,
    Boolean,
    /// `fits_float` is false if no float represents one of the values.
    Integer {
        fits_float: bool,
    },
    Float,
    Text,
    Binary,
    Timestamp,
    /// Arrays and objects, as JSON text.
    Json,
    /// Values of several types, as text. Strings have no quotes, so that one value of another type does not change them.
    Mixed {
        has_times: bool,
    },
}

/// Where the values of a column come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Key,
    Seq,
    Time,
    Revision,
    Actor,
    Transaction,
    EventTime,
    Field,
    Document,
}

#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    pub origin: Origin,
    pub kind: Kind,
    /// Whether it is text, all sampled values are decimal numbers, and one has a point. Without one, they are often codes.
    pub is_decimal: bool,
    /// How the collection reads the times of its events.
    pub time: Option<Arc<EventTime>>,
}

const WHOLE: Kind = Kind::Integer { fits_float: true };
/// The columns before those of the fields.
const ATTRIBUTES: [(&str, Origin, Kind); 6] = [
    ("_key", Origin::Key, Kind::Text),
    ("_seq", Origin::Seq, WHOLE),
    ("_time", Origin::Time, Kind::Timestamp),
    ("_revision", Origin::Revision, WHOLE),
    ("_actor", Origin::Actor, Kind::Text),
    ("_transaction", Origin::Transaction, Kind::Text),
];
/// The column after these, if the collection has a `time_field`.
const EVENT_TIME: &str = "_event_time";
/// The last column.
const DOCUMENT: &str = "_document";

impl Kind {
    fn of(value: &Value) -> Kind {
        match value {
            Value::Null => Kind::Null,
            Value::Bool(_) => Kind::Boolean,
            Value::Int(number) => Kind::Integer { fits_float: exact_float(*number).is_some() },
            Value::Float(_) => Kind::Float,
            Value::String(_) => Kind::Text,
            Value::Binary(_) => Kind::Binary,
            Value::Timestamp(_) => Kind::Timestamp,
            Value::Array(_) | Value::Object(_) => Kind::Json,
        }
    }

    /// The type that a JSON Schema declares for a field (docs/guides/schema.md), or `Null` if the values must show it.
    fn declared(schema: &serde_json::Value) -> Kind {
        match schema["format"].as_str() {
            Some("binary") => return Kind::Binary,
            Some("timestamp") => return Kind::Timestamp,
            _ => {}
        }
        let types = match &schema["type"] {
            serde_json::Value::Array(types) => types.as_slice(),
            one => std::slice::from_ref(one),
        };
        let kinds = types.iter().map(|word| match word.as_str() {
            Some("boolean") => Kind::Boolean,
            Some("integer") => WHOLE,
            Some("number") => Kind::Float,
            Some("string") => Kind::Text,
            Some("array" | "object") => Kind::Json,
            _ => Kind::Null,
        });
        // pydantic and zod write an optional field as `anyOf`.
        let choices = ["anyOf", "oneOf"].into_iter().filter_map(|word| schema[word].as_array());
        kinds.chain(choices.flatten().map(Kind::declared)).fold(Kind::Null, Kind::with)
    }

    /// The narrowest type for the values of both types.
    fn with(self, other: Kind) -> Kind {
        match (self, other) {
            (Kind::Null, kind) | (kind, Kind::Null) => kind,
            (Kind::Integer { fits_float: a }, Kind::Integer { fits_float: b }) => {
                Kind::Integer { fits_float: a && b }
            }
            (WHOLE, Kind::Float) | (Kind::Float, WHOLE) => Kind::Float,
            _ if self == other => self,
            _ => Kind::Mixed { has_times: self.has_times() || other.has_times() },
        }
    }

    fn has_times(self) -> bool {
        matches!(self, Kind::Timestamp | Kind::Mixed { has_times: true })
    }

    pub fn data_type(self, time_zone: &Arc<str>) -> DataType {
        match self {
            Kind::Boolean => DataType::Boolean,
            Kind::Integer { .. } => DataType::Int64,
            Kind::Float => DataType::Float64,
            Kind::Null | Kind::Text | Kind::Json | Kind::Mixed { .. } => DataType::Utf8,
            Kind::Binary => DataType::Binary,
            Kind::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, Some(time_zone.clone())),
        }
    }

    pub fn sql_name(self) -> &'static str {
        match self {
            Kind::Boolean => "boolean",
            Kind::Integer { .. } => "bigint",
            Kind::Float => "double precision",
            Kind::Null | Kind::Text | Kind::Json | Kind::Mixed { .. } => "text",
            Kind::Binary => "bytea",
            Kind::Timestamp => "timestamp with time zone",
        }
    }
}

/// The float with the same value, if there is one.
pub fn exact_float(integer: i64) -> Option<f64> {
    let float = integer as f64;
    (float as i128 == i128::from(integer)).then_some(float)
}

impl Column {
    pub fn is_nullable(&self) -> bool {
        matches!(
            self.origin,
            Origin::Field | Origin::Actor | Origin::Transaction | Origin::EventTime
        )
    }

    /// The name of the value in a query of BlockDB, if it has one.
    pub fn path(&self) -> Option<String> {
        let own = match self.origin {
            Origin::Key => "$key",
            Origin::Seq => "$seq",
            Origin::Time => "$time",
            Origin::Revision => "$revision",
            Origin::Actor => "$actor",
            Origin::Transaction => "$transaction",
            // The exact spelling, because the plain `a.b` would first reach into an object `a`.
            Origin::Field => {
                return Some(FieldPath::from_names([&self.name]).to_string());
            }
            Origin::EventTime | Origin::Document => return None,
        };
        Some(own.to_owned())
    }

    /// [`Column::path`] if BlockDB compares the values as SQL does. It does not compare their texts, and it compares
    /// the values of the `time_field` as times.
    pub fn compared_path(&self) -> Option<String> {
        let path = self.path()?;
        let is_time = self.time.as_ref().is_some_and(|time| time.field().as_str() == path.as_str());
        match self.kind {
            Kind::Json | Kind::Mixed { .. } => None,
            kind => (kind == Kind::Timestamp || !is_time).then_some(path),
        }
    }
}

/// The Arrow schema of these columns.
pub fn schema_of(columns: &[Column], time_zone: &Arc<str>) -> SchemaRef {
    let field = |column: &Column| {
        Field::new(&column.name, column.kind.data_type(time_zone), column.is_nullable())
    };
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

/// What is known of the values of a field.
#[derive(Clone, Copy, Debug)]
struct Values {
    kind: Kind,
    /// Whether a text is a number with a decimal point.
    has_point: bool,
    /// Whether a text is not a number.
    has_words: bool,
}

impl Values {
    fn new(kind: Kind) -> Values {
        Values { kind, has_point: false, has_words: false }
    }

    fn add(&mut self, kind: Kind, text: Option<&str>) {
        self.kind = self.kind.with(kind);
        // Forms and spreadsheets write an empty text for a missing amount.
        if let Some(text) = text.filter(|text| !self.has_words && !text.is_empty()) {
            self.has_words = text.parse::<f64>().is_err();
            self.has_point |= text.contains('.');
        }
    }

    fn is_decimal(self) -> bool {
        self.kind == Kind::Text && self.has_point && !self.has_words
    }
}

/// The fields that were found in a collection so far.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    fields: BTreeMap<String, Values>,
    /// The size of the log at the last update.
    end_seq: u64,
    /// Whether records were left out.
    pub has_gaps: bool,
    time: Option<Arc<EventTime>>,
}

impl Sample {
    /// Adds the schema, and up to `records_max` of the records that were written since the last update. Blocks.
    pub fn update(
        &mut self,
        state: &State,
        info: &CollectionInfo,
        records_max: u64,
        stop: &CancellationToken,
    ) -> Outcome<()> {
        self.time = info.settings.event_time()?;
        let schema = info.schema.as_ref().and_then(|it| it.source["properties"].as_object());
        for (name, schema) in schema.into_iter().flatten() {
            self.add(name, Kind::declared(schema), None);
        }
        if info.size <= self.end_seq {
            return Ok(());
        }
        // Read the oldest half, then the newest half of the records that remain.
        let mut first_seq = self.end_seq;
        let mut has_more = true;
        for (order, limit) in [("$seq", records_max / 2), ("-$seq", records_max.div_ceil(2))] {
            if !has_more {
                break;
            }
            let first = i64::try_from(first_seq).unwrap_or(i64::MAX);
            let find = state.find(doc! { "$seq": { "$gte": first } }.into_filter()?)?;
            let records = find.sort(order)?.limit(limit + 1).iter()?;
            has_more = false;
            for (number, record) in (0..).zip(records) {
                if stop.is_cancelled() {
                    return Err(Failure::new(state::CANCELED, "the statement has ended"));
                }
                let record = record?;
                if number == limit {
                    has_more = true;
                    break;
                }
                first_seq = record.seq + 1;
                for (name, value) in record.document.try_to_object()?.iter() {
                    self.add(name, Kind::of(value), value.as_str());
                }
            }
        }
        self.has_gaps |= has_more;
        self.end_seq = info.size;
        Ok(())
    }

    fn add(&mut self, name: &str, kind: Kind, text: Option<&str>) {
        if let Some(known) = self.fields.get_mut(name) {
            known.add(kind, text);
            return;
        }
        // Other fields are only in the column with the document.
        let is_taken = name == DOCUMENT || ATTRIBUTES.iter().any(|(taken, ..)| *taken == name);
        let is_name = !name.is_empty() && !name.contains(char::is_control);
        if is_name && !is_taken && self.fields.len() < COLUMNS_MAX {
            self.fields.entry(name.to_owned()).or_insert(Values::new(kind)).add(kind, text);
        }
    }

    /// All columns of the table. The fields are ordered by name.
    pub fn columns(&self) -> Vec<Column> {
        let fields =
            self.fields.iter().map(|(name, values)| (name.as_str(), Origin::Field, *values));
        let own = ATTRIBUTES.map(|(name, origin, kind)| (name, origin, Values::new(kind)));
        let event = (EVENT_TIME, Origin::EventTime, Values::new(Kind::Timestamp));
        let event = self.time.is_some().then_some(event);
        let fields = fields.filter(|field| self.time.is_none() || field.0 != EVENT_TIME);
        let all = own.into_iter().chain(event).chain(fields);
        all.chain([(DOCUMENT, Origin::Document, Values::new(Kind::Json))])
            .map(|(name, origin, values)| Column {
                name: name.to_owned(),
                origin,
                kind: values.kind,
                is_decimal: values.is_decimal(),
                time: self.time.clone(),
            })
            .collect()
    }
}
