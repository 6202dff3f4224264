//! The settings of a collection, with their defaults and two text forms: the object in a system
//! record, and `KEY=VALUE` arguments of the command line.

use std::sync::Arc;

use crate::collection::column_policy::ColumnPolicy;
use crate::collection::declaration::IndexDeclaration;
use crate::disk::compression::Compression;
use crate::document::{Object, Value};
use crate::error::{Code, Error, Result};
use crate::query::path::function_argument;
use crate::query::{EventTime, FieldPath};

/// A block is sealed at this number of encoded bytes even if it has few records. This limits the
/// memory for sealing, and the data that a reader of one block must stream.
pub const BLOCK_BYTES_MAX: u64 = 4 << 20;

/// The settings of a collection. All of them can be changed at run time, except for `personal_keys`,
/// and `revisions` cannot be turned off again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionSettings {
    /// Leaves after which a block is sealed (default 1,024).
    pub block_records: u64,
    /// Milliseconds after which pending records are sealed (default 1,000; 0 disables the timer).
    pub seal_interval_ms: u64,
    /// Whether `put` may append further revisions of a key (default no).
    pub revisions: bool,
    /// The field that contains the key of documents inserted without one.
    pub key_field: Option<String>,
    /// Compression of ledger frames and tables (default LZ4).
    pub compression: Compression,
    /// Size of a memtable at which it is flushed to a table (default 32 MiB, less if the memory
    /// budget of the database is small).
    pub flush_bytes: u64,
    /// Milliseconds after which a non-empty memtable is flushed (default 10 minutes; 0 disables the
    /// timer).
    pub flush_interval_ms: u64,
    /// A description for users.
    pub description: Option<String>,
    /// Days for which every record is kept. Nobody can erase it earlier. The number can only be raised (default 0).
    pub retain_min_days: u64,
    /// Days after which records are erased by themselves (default 0, which means never).
    pub retain_max_days: u64,
    /// Whether the Merkle log contains only salted hashes of keys, so that an erasure removes the key too (default no).
    pub personal_keys: bool,
    /// The field that marks soft-deleted records. Scans, queries and counts leave them out.
    pub ended_field: Option<String>,
    /// The fields that always or never have columns ([`ColumnPolicy`]).
    pub columns: Option<String>,
    /// Whether the collection has maps, from which completeness proofs are made (default no). It is stored
    /// outside the other settings, because earlier monitors refuse a setting that they do not know.
    pub provable: bool,
    /// The field that says when the event of a record happened ([`EventTime`]). Like `provable`, it is stored outside the other
    /// settings, and so are its format and its zone.
    pub time_field: Option<String>,
    /// The notation of these times, as for `strftime`, if it is not ISO 8601.
    pub time_format: Option<String>,
    /// The zone of those times that have no offset (default UTC).
    pub time_zone: Option<String>,
}

/// The names of the settings of the event time.
pub const TIME_SETTINGS: [&str; 3] = ["time_field", "time_format", "time_zone"];

/// The name of a flag among the changes of settings. It is not stored. It confirms a change that erases records at once,
/// hides held records, or sets a very long minimum age.
pub const CONFIRM_FLAG: &str = "confirm";

/// Whether `changes` contain the flag [`CONFIRM_FLAG`].
pub fn has_confirm_flag(changes: &[(String, Value)]) -> bool {
    changes.iter().any(|(key, value)| key == CONFIRM_FLAG && *value == Value::Bool(true))
}

impl CollectionSettings {
    /// The values of [`TIME_SETTINGS`].
    pub fn time_settings(&self) -> [&Option<String>; 3] {
        [&self.time_field, &self.time_format, &self.time_zone]
    }

    /// The names and values of those [`TIME_SETTINGS`] that are set.
    pub fn configured_time_settings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let settings = TIME_SETTINGS.into_iter().zip(self.time_settings());
        settings.filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }

    /// How the collection reads the times of its events. `None` if it has no `time_field`.
    pub fn event_time(&self) -> Result<Option<Arc<EventTime>>> {
        EventTime::from_settings(self.time_settings())
    }

    /// Whether records would expire earlier with `retain_max_days` set to `days`.
    pub fn is_retention_shortened_by(&self, days: u64) -> bool {
        days > 0 && (self.retain_max_days == 0 || days < self.retain_max_days)
    }

    /// Returns when records that are pending since `since_us` must be sealed. `None` if this is never, because the timer
    /// is disabled or its interval is longer than the clock can count.
    pub fn seal_deadline_us(&self, since_us: u64) -> Option<u64> {
        match self.seal_interval_ms {
            0 => None,
            interval_ms => since_us.checked_add(interval_ms.checked_mul(1000)?),
        }
    }
}

impl Default for CollectionSettings {
    fn default() -> Self {
        CollectionSettings {
            block_records: 1024,
            seal_interval_ms: 1000,
            revisions: false,
            key_field: None,
            compression: Compression::Lz4,
            flush_bytes: 32 << 20,
            flush_interval_ms: 600_000,
            description: None,
            retain_min_days: 0,
            retain_max_days: 0,
            personal_keys: false,
            ended_field: None,
            columns: None,
            provable: false,
            time_field: None,
            time_format: None,
            time_zone: None,
        }
    }
}

/// The declaration of a collection: its settings, its schema and its indexes. Missing settings have their defaults.
/// [`Db::create_collection`](crate::Db::create_collection) has an example.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CollectionOptions {
    changes: Vec<(String, Value)>,
    /// Accept an existing collection, and give it the schema and the indexes that it lacks.
    pub if_not_exists: bool,
    /// The JSON Schema for new documents.
    pub schema: Option<Object>,
    pub(crate) indexes: Vec<IndexDeclaration>,
    /// The dotted paths of the fields that the program's type of document stores.
    pub(crate) model_fields: Option<Vec<String>>,
}

impl CollectionOptions {
    /// All defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets one setting by its name. An invalid name or value is reported when the options are
    /// used.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.changes.push((key.to_owned(), value.into()));
        self
    }

    /// Allows several revisions of a key.
    pub fn revisions(self, on: bool) -> Self {
        self.set("revisions", on)
    }

    /// Puts only salted hashes of keys into the Merkle log, so that an erasure removes the key too.
    pub fn personal_keys(self, on: bool) -> Self {
        self.set("personal_keys", on)
    }

    /// Uses the value of this field as the key of a document.
    pub fn key_field(self, field: &str) -> Self {
        self.set("key_field", field)
    }

    /// Seals a block after this many leaves.
    pub fn block_records(self, count: u64) -> Self {
        self.set("block_records", count as i64)
    }

    /// Seals pending records after this many milliseconds; 0 disables the timer.
    pub fn seal_interval_ms(self, interval_ms: u64) -> Self {
        self.set("seal_interval_ms", interval_ms as i64)
    }

    /// Accepts an existing collection instead of returning `collection_exists`, unless a setting of these options differs.
    /// The collection gets the schema and the indexes that it lacks.
    pub fn if_not_exists(mut self, on: bool) -> Self {
        self.if_not_exists = on;
        self
    }

    /// Checks new documents against this JSON Schema (the subset of `docs/guides/schema.md`).
    pub fn schema(mut self, schema: Object) -> Self {
        self.schema = Some(schema);
        self
    }

    /// The settings that result from these options.
    pub fn settings(&self) -> Result<CollectionSettings> {
        CollectionSettings::default().with_changes(&self.changes)
    }

    /// The requested changes, in order.
    pub fn changes(&self) -> &[(String, Value)] {
        &self.changes
    }
}

impl CollectionSettings {
    /// These settings with `changes` applied in order. `null` restores a default.
    pub fn with_changes(&self, changes: &[(String, Value)]) -> Result<CollectionSettings> {
        let mut next = self.clone();
        for (key, value) in changes {
            next.apply_change(key, value)?;
        }
        if self.revisions && !next.revisions {
            return Err(Error::new(
                Code::Unsupported,
                "revisions cannot be turned off: earlier revisions stay readable for ever",
            ));
        }
        if next.retain_min_days < self.retain_min_days {
            let days = self.retain_min_days;
            let detail =
                format!("records are kept for at least {days} days; this can only be raised");
            return Err(Error::new(Code::Retained, detail));
        }
        if next.retain_max_days > 0 && next.retain_max_days < next.retain_min_days {
            return Err(Error::invalid("retain_max_days must not be less than retain_min_days"));
        }
        if next.event_time()?.is_none() {
            if changes
                .iter()
                .any(|(key, value)| TIME_SETTINGS.contains(&&**key) && !value.is_null())
            {
                return Err(Error::invalid(
                    "time_format and time_zone need the setting time_field",
                ));
            }
            next.time_format = None;
            next.time_zone = None;
        }
        Ok(next)
    }

    fn apply_change(&mut self, key: &str, value: &Value) -> Result<()> {
        let default = CollectionSettings::default();
        match key {
            "block_records" => {
                self.block_records = parse_number(key, value, default.block_records, 1)?
            }
            "seal_interval_ms" => {
                self.seal_interval_ms = parse_number(key, value, default.seal_interval_ms, 0)?;
            }
            "flush_bytes" => {
                self.flush_bytes = parse_number(key, value, default.flush_bytes, 1024)?
            }
            "flush_interval_ms" => {
                self.flush_interval_ms = parse_number(key, value, default.flush_interval_ms, 0)?;
            }
            CONFIRM_FLAG => _ = parse_flag(key, value)?,
            "provable" => self.provable = parse_flag(key, value)?,
            "revisions" => self.revisions = parse_flag(key, value)?,
            "personal_keys" => self.personal_keys = parse_flag(key, value)?,
            "retain_min_days" => self.retain_min_days = parse_number(key, value, 0, 0)?,
            "retain_max_days" => self.retain_max_days = parse_number(key, value, 0, 0)?,
            "key_field" => self.key_field = parse_stored_field(key, value)?,
            "time_field" => self.time_field = parse_stored_field(key, value)?,
            "time_format" => self.time_format = parse_text(key, value)?,
            "time_zone" => self.time_zone = parse_text(key, value)?,
            "description" => self.description = parse_text(key, value)?,
            "ended_field" => {
                let field = parse_stored_field(key, value)?;
                field.as_deref().map(FieldPath::parse).transpose()?;
                self.ended_field = field;
            }
            "columns" => {
                self.columns = match value {
                    Value::Array(_) => {
                        return Err(invalid_setting_error(
                            key,
                            "one text such as \"action,user\"",
                            value,
                        ));
                    }
                    _ => parse_text(key, value)?.filter(|list| !list.trim().is_empty()),
                };
                ColumnPolicy::parse(self.columns.as_deref())?;
            }
            "compression" => {
                self.compression = match value {
                    Value::Null => default.compression,
                    Value::String(word) if word == "none" => Compression::None,
                    Value::String(word) if word == "lz4" => Compression::Lz4,
                    other => return Err(invalid_setting_error(key, "\"none\" or \"lz4\"", other)),
                }
            }
            _ => {
                return Err(Error::invalid(format!(
                    "there is no setting {key:?}; settings are block_records, seal_interval_ms, \
                     revisions, key_field, compression, flush_bytes, flush_interval_ms, description, \
                     retain_min_days, retain_max_days, personal_keys, ended_field, columns, provable, \
                     time_field, time_format, time_zone"
                )));
            }
        }
        Ok(())
    }

    /// The object in system records.
    pub fn to_object(&self) -> Object {
        let optional = |text: &Option<String>| text.clone().map_or(Value::Null, Value::String);
        let mut object = Object::new();
        object.insert("block_records", Value::Int(self.block_records as i64));
        object.insert("seal_interval_ms", Value::Int(self.seal_interval_ms as i64));
        object.insert("revisions", Value::Bool(self.revisions));
        object.insert("key_field", optional(&self.key_field));
        object.insert("compression", Value::String(self.compression.as_str().to_owned()));
        object.insert("flush_bytes", Value::Int(self.flush_bytes as i64));
        object.insert("flush_interval_ms", Value::Int(self.flush_interval_ms as i64));
        object.insert("description", optional(&self.description));
        // These settings are only written if they are used.
        for (key, days) in
            [("retain_min_days", self.retain_min_days), ("retain_max_days", self.retain_max_days)]
        {
            if days > 0 {
                object.insert(key, Value::Int(days as i64));
            }
        }
        if self.personal_keys {
            object.insert("personal_keys", Value::Bool(true));
        }
        if let Some(field) = &self.ended_field {
            object.insert("ended_field", Value::String(field.clone()));
        }
        if let Some(list) = &self.columns {
            object.insert("columns", Value::String(list.clone()));
        }
        object
    }

    /// Parses an object created by [`CollectionSettings::to_object`].
    pub fn from_object(object: &Object) -> Result<CollectionSettings> {
        // Earlier versions accepted every text as the key field.
        let key_field = parse_text("key_field", object.get("key_field").unwrap_or(&Value::Null))?;
        let other_settings = object.iter().filter(|(key, _)| *key != "key_field");
        let changes: Vec<(String, Value)> =
            other_settings.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        Ok(CollectionSettings {
            key_field,
            ..CollectionSettings::default().with_changes(&changes)?
        })
    }
}

/// The value of a setting that names a field. Refuses values that are computed from a field.
fn parse_stored_field(key: &str, value: &Value) -> Result<Option<String>> {
    let is_computed = |field: &str| {
        ["$number", "$time", "$each"].iter().any(|name| function_argument(name, field).is_some())
    };
    match parse_text(key, value)? {
        Some(field) if is_computed(&field) => Err(Error::invalid(format!(
            "{key} must be a stored field, got {field:?}; give only the path between the parentheses"
        ))),
        field => Ok(field),
    }
}

/// Parses a `KEY=VALUE` argument of the command line. Numbers and booleans are recognised by their
/// text; an empty value restores the default.
pub fn parse_setting_assignment(assignment: &str) -> Result<(String, Value)> {
    let (key, value) = assignment
        .split_once('=')
        .ok_or_else(|| Error::invalid(format!("{assignment:?} is not KEY=VALUE")))?;
    let value = match value {
        "" => Value::Null,
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        _ => match value.parse::<i64>() {
            Ok(number)
                if !matches!(
                    key,
                    "key_field" | "description" | "ended_field" | "columns" | "time_field"
                ) =>
            {
                Value::Int(number)
            }
            _ => Value::String(value.to_owned()),
        },
    };
    Ok((key.to_owned(), value))
}

fn parse_number(key: &str, value: &Value, default: u64, min: u64) -> Result<u64> {
    match value {
        Value::Null => Ok(default),
        Value::Int(number) if *number >= min as i64 => Ok(*number as u64),
        other => Err(invalid_setting_error(key, &format!("an integer of at least {min}"), other)),
    }
}

/// A setting that is off by default.
fn parse_flag(key: &str, value: &Value) -> Result<bool> {
    match value {
        Value::Bool(on) => Ok(*on),
        Value::Null => Ok(false),
        other => Err(invalid_setting_error(key, "true or false", other)),
    }
}

fn parse_text(key: &str, value: &Value) -> Result<Option<String>> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone())),
        other => Err(invalid_setting_error(key, "a string", other)),
    }
}

fn invalid_setting_error(key: &str, expected: &str, found: &Value) -> Error {
    let found = match found {
        Value::Null => "null".to_owned(),
        Value::Bool(on) => on.to_string(),
        Value::Int(number) => number.to_string(),
        Value::String(text) => format!("{text:?}"),
        other => other.type_name().to_owned(),
    };
    Error::invalid(format!("setting {key} takes {expected}, found {found}"))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn settings_survive_their_written_form() {
        let options = CollectionOptions::new()
            .revisions(true)
            .personal_keys(true)
            .set("ended_field", "left_at")
            .set("columns", "a,-b")
            .key_field("name")
            .block_records(16)
            .set("compression", "none")
            .set("description", "things");
        let settings = options.settings().unwrap();
        assert_eq!(CollectionSettings::from_object(&settings.to_object()).unwrap(), settings);
    }

    #[test]
    fn a_wrong_setting_names_itself_and_what_it_takes() {
        for (assignment, expected_detail) in [
            ("block_records=0", "at least 1"),
            ("blok=1", "\"blok\""),
            ("compression=zip", "\"none\" or \"lz4\""),
            ("revisions=yes", "true or false"),
            ("personal_keys=1", "true or false"),
            ("ended_field=$x", "\"$x\""),
        ] {
            let change = parse_setting_assignment(assignment).unwrap();
            let error = CollectionSettings::default().with_changes(&[change]).unwrap_err();
            assert!(error.detail().contains(expected_detail), "{assignment}: {error}");
        }
    }

    #[test]
    fn revisions_are_never_turned_off() {
        let with_revisions = CollectionOptions::new().revisions(true).settings().unwrap();
        let error = with_revisions
            .with_changes(&[("revisions".to_owned(), Value::Bool(false))])
            .unwrap_err();
        assert_eq!(error.code(), Code::Unsupported);
    }
}
