//! The columns of a collection. Their types come from the schema, and are widened until all sampled values fit.
//!
//! The sample is the oldest and the newest records. If it is the whole collection, all values fit. Otherwise a value
//! that does not fit is an error when it is read (`batch.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::unstable::collections::{EventTime, FieldPath};
use blockdb::{CollectionInfo, IntoFilter, Value, doc};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use tokio_util::sync::CancellationToken;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::COLUMNS_MAX;
use crate::tables::collection_view::CollectionView;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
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
pub enum ColumnSource {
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
pub struct TableColumn {
    pub name: String,
    pub source: ColumnSource,
    pub column_type: ColumnType,
    /// Whether it is text, all sampled values are decimal numbers, and one has a point. Without one, they are often codes.
    pub is_decimal_text: bool,
    /// How the collection reads the times of its events.
    pub event_time: Option<Arc<EventTime>>,
}

const FLOAT_SAFE_INTEGER: ColumnType = ColumnType::Integer { fits_float: true };
/// The columns before those of the fields.
const METADATA_COLUMNS: [(&str, ColumnSource, ColumnType); 6] = [
    ("_key", ColumnSource::Key, ColumnType::Text),
    ("_seq", ColumnSource::Seq, FLOAT_SAFE_INTEGER),
    ("_time", ColumnSource::Time, ColumnType::Timestamp),
    ("_revision", ColumnSource::Revision, FLOAT_SAFE_INTEGER),
    ("_actor", ColumnSource::Actor, ColumnType::Text),
    ("_transaction", ColumnSource::Transaction, ColumnType::Text),
];
/// The column after these, if the collection has a `time_field`.
const EVENT_TIME_COLUMN: &str = "_event_time";
/// The last column.
const DOCUMENT_COLUMN: &str = "_document";

impl ColumnType {
    fn from_value(value: &Value) -> ColumnType {
        match value {
            Value::Null => ColumnType::Null,
            Value::Bool(_) => ColumnType::Boolean,
            Value::Int(number) => {
                ColumnType::Integer { fits_float: exact_float(*number).is_some() }
            }
            Value::Float(_) => ColumnType::Float,
            Value::String(_) => ColumnType::Text,
            Value::Binary(_) => ColumnType::Binary,
            Value::Timestamp(_) => ColumnType::Timestamp,
            Value::Array(_) | Value::Object(_) => ColumnType::Json,
        }
    }

    /// The type that a JSON Schema declares for a field (docs/guides/schema.md), or `Null` if the values must show it.
    fn from_json_schema(schema: &serde_json::Value) -> ColumnType {
        match schema["format"].as_str() {
            Some("binary") => return ColumnType::Binary,
            Some("timestamp") => return ColumnType::Timestamp,
            _ => {}
        }
        let types = match &schema["type"] {
            serde_json::Value::Array(types) => types.as_slice(),
            one => std::slice::from_ref(one),
        };
        let kinds = types.iter().map(|word| match word.as_str() {
            Some("boolean") => ColumnType::Boolean,
            Some("integer") => FLOAT_SAFE_INTEGER,
            Some("number") => ColumnType::Float,
            Some("string") => ColumnType::Text,
            Some("array" | "object") => ColumnType::Json,
            _ => ColumnType::Null,
        });
        // pydantic and zod write an optional field as `anyOf`.
        let choices = ["anyOf", "oneOf"].into_iter().filter_map(|word| schema[word].as_array());
        kinds
            .chain(choices.flatten().map(ColumnType::from_json_schema))
            .fold(ColumnType::Null, ColumnType::widen)
    }

    /// The narrowest type for the values of both types.
    fn widen(self, other: ColumnType) -> ColumnType {
        match (self, other) {
            (ColumnType::Null, kind) | (kind, ColumnType::Null) => kind,
            (ColumnType::Integer { fits_float: a }, ColumnType::Integer { fits_float: b }) => {
                ColumnType::Integer { fits_float: a && b }
            }
            (FLOAT_SAFE_INTEGER, ColumnType::Float) | (ColumnType::Float, FLOAT_SAFE_INTEGER) => {
                ColumnType::Float
            }
            _ if self == other => self,
            _ => ColumnType::Mixed { has_times: self.has_times() || other.has_times() },
        }
    }

    fn has_times(self) -> bool {
        matches!(self, ColumnType::Timestamp | ColumnType::Mixed { has_times: true })
    }

    pub fn data_type(self, time_zone: &Arc<str>) -> DataType {
        match self {
            ColumnType::Boolean => DataType::Boolean,
            ColumnType::Integer { .. } => DataType::Int64,
            ColumnType::Float => DataType::Float64,
            ColumnType::Null | ColumnType::Text | ColumnType::Json | ColumnType::Mixed { .. } => {
                DataType::Utf8
            }
            ColumnType::Binary => DataType::Binary,
            ColumnType::Timestamp => {
                DataType::Timestamp(TimeUnit::Microsecond, Some(time_zone.clone()))
            }
        }
    }

    pub fn sql_name(self) -> &'static str {
        match self {
            ColumnType::Boolean => "boolean",
            ColumnType::Integer { .. } => "bigint",
            ColumnType::Float => "double precision",
            ColumnType::Null | ColumnType::Text | ColumnType::Json | ColumnType::Mixed { .. } => {
                "text"
            }
            ColumnType::Binary => "bytea",
            ColumnType::Timestamp => "timestamp with time zone",
        }
    }
}

/// The float with the same value, if there is one.
pub fn exact_float(integer: i64) -> Option<f64> {
    let float = integer as f64;
    (float as i128 == i128::from(integer)).then_some(float)
}

impl TableColumn {
    pub fn is_nullable(&self) -> bool {
        matches!(
            self.source,
            ColumnSource::Field
                | ColumnSource::Actor
                | ColumnSource::Transaction
                | ColumnSource::EventTime
        )
    }

    /// The name of the value in a query of BlockDB, if it has one.
    pub fn query_path(&self) -> Option<String> {
        let metadata_path = match self.source {
            ColumnSource::Key => "$key",
            ColumnSource::Seq => "$seq",
            ColumnSource::Time => "$time",
            ColumnSource::Revision => "$revision",
            ColumnSource::Actor => "$actor",
            ColumnSource::Transaction => "$transaction",
            // The exact spelling, because the plain `a.b` would first reach into an object `a`.
            ColumnSource::Field => {
                return Some(FieldPath::from_names([&self.name]).to_string());
            }
            ColumnSource::EventTime | ColumnSource::Document => return None,
        };
        Some(metadata_path.to_owned())
    }

    /// [`TableColumn::query_path`] if BlockDB compares the values as SQL does. It does not compare their texts, and it compares
    /// the values of the `time_field` as times.
    pub fn pushdown_path(&self) -> Option<String> {
        let path = self.query_path()?;
        let is_event_time_field =
            self.event_time.as_ref().is_some_and(|time| time.field().as_str() == path.as_str());
        match self.column_type {
            ColumnType::Json | ColumnType::Mixed { .. } => None,
            kind => (kind == ColumnType::Timestamp || !is_event_time_field).then_some(path),
        }
    }

    /// The name in a range or a sort. SQL orders texts by their characters, also those that are amounts or times.
    pub fn ordering_path(&self) -> Option<String> {
        let path = self.pushdown_path()?;
        let is_text = self.source == ColumnSource::Field && self.column_type == ColumnType::Text;
        Some(if is_text { format!("$text({path})") } else { path })
    }
}

/// The Arrow schema of these columns.
pub fn arrow_schema(columns: &[TableColumn], time_zone: &Arc<str>) -> SchemaRef {
    let field = |column: &TableColumn| {
        Field::new(&column.name, column.column_type.data_type(time_zone), column.is_nullable())
    };
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

/// What is known of the values of a field.
#[derive(Clone, Copy, Debug)]
struct FieldStats {
    column_type: ColumnType,
    /// Whether a text is a number with a decimal point.
    has_point: bool,
    /// Whether a text is not a number.
    has_non_numeric_text: bool,
}

impl FieldStats {
    fn new(kind: ColumnType) -> FieldStats {
        FieldStats { column_type: kind, has_point: false, has_non_numeric_text: false }
    }

    fn add(&mut self, kind: ColumnType, text: Option<&str>) {
        self.column_type = self.column_type.widen(kind);
        // Forms and spreadsheets write an empty text for a missing amount.
        if let Some(text) = text.filter(|text| !self.has_non_numeric_text && !text.is_empty()) {
            self.has_non_numeric_text = text.parse::<f64>().is_err();
            self.has_point |= text.contains('.');
        }
    }

    fn is_decimal_text(self) -> bool {
        self.column_type == ColumnType::Text && self.has_point && !self.has_non_numeric_text
    }
}

/// The fields that were found in a collection so far.
#[derive(Clone, Debug, Default)]
pub struct ColumnSample {
    fields: BTreeMap<String, FieldStats>,
    /// The size of the log at the last update.
    end_seq: u64,
    /// Whether records were left out.
    pub is_partial: bool,
    event_time: Option<Arc<EventTime>>,
}

impl ColumnSample {
    /// Adds the schema, and up to `records_max` of the records that were written since the last update. Blocks.
    pub fn update(
        &mut self,
        view: &CollectionView,
        info: &CollectionInfo,
        records_max: u64,
        cancel_token: &CancellationToken,
    ) -> SqlResult<()> {
        self.event_time = info.settings.event_time()?;
        let schema = info.schema.as_ref().and_then(|it| it.source["properties"].as_object());
        for (name, schema) in schema.into_iter().flatten() {
            self.add(name, ColumnType::from_json_schema(schema), None);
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
            let find = view.find(doc! { "$seq": { "$gte": first } }.into_filter()?)?;
            let records = find.sort(order)?.limit(limit + 1).iter()?;
            has_more = false;
            for (number, record) in (0..).zip(records) {
                if cancel_token.is_cancelled() {
                    return Err(SqlError::new(sqlstate::CANCELED, "the statement has ended"));
                }
                let record = record?;
                if number == limit {
                    has_more = true;
                    break;
                }
                first_seq = record.seq + 1;
                for (name, value) in record.document.try_to_object()?.iter() {
                    self.add(name, ColumnType::from_value(value), value.as_str());
                }
            }
        }
        self.is_partial |= has_more;
        self.end_seq = info.size;
        Ok(())
    }

    fn add(&mut self, name: &str, kind: ColumnType, text: Option<&str>) {
        if let Some(known) = self.fields.get_mut(name) {
            known.add(kind, text);
            return;
        }
        // Other fields are only in the column with the document.
        let is_taken =
            name == DOCUMENT_COLUMN || METADATA_COLUMNS.iter().any(|(taken, ..)| *taken == name);
        let is_valid_name = !name.is_empty() && !name.contains(char::is_control);
        if is_valid_name && !is_taken && self.fields.len() < COLUMNS_MAX {
            self.fields.entry(name.to_owned()).or_insert(FieldStats::new(kind)).add(kind, text);
        }
    }

    /// All columns of the table. The fields are ordered by name.
    pub fn columns(&self) -> Vec<TableColumn> {
        let fields =
            self.fields.iter().map(|(name, stats)| (name.as_str(), ColumnSource::Field, *stats));
        let metadata_columns =
            METADATA_COLUMNS.map(|(name, origin, kind)| (name, origin, FieldStats::new(kind)));
        let event_time_column =
            (EVENT_TIME_COLUMN, ColumnSource::EventTime, FieldStats::new(ColumnType::Timestamp));
        let event_time_column = self.event_time.is_some().then_some(event_time_column);
        let fields =
            fields.filter(|field| self.event_time.is_none() || field.0 != EVENT_TIME_COLUMN);
        let leading_columns = metadata_columns.into_iter().chain(event_time_column).chain(fields);
        leading_columns
            .chain([(DOCUMENT_COLUMN, ColumnSource::Document, FieldStats::new(ColumnType::Json))])
            .map(|(name, origin, stats)| TableColumn {
                name: name.to_owned(),
                source: origin,
                column_type: stats.column_type,
                is_decimal_text: stats.is_decimal_text(),
                event_time: self.event_time.clone(),
            })
            .collect()
    }
}
