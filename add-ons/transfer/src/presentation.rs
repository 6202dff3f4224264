//! How the records of a collection are shown in a terminal, in CSV and in the console: the event time as a time, the fields in the
//! order of their files, and amounts with their decimals.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::unstable::collections::{Coercion, EventTime, FieldPath, PathValues, find_zone};
use blockdb::{Code, Collection, Object, Record, Result, Timestamp, Value};
use jiff::tz::TimeZone;
use serde::Serialize;

use crate::event_time::TimeFieldCandidates;
use crate::import_profile::{Profile, StoredProfile};
pub use crate::spreadsheet::headings::EVENT_TIME_COLUMN;
use crate::spreadsheet::value_to_text;

/// The newest records in which times are looked for.
const RECORDS_EXAMINED: u64 = 50;
/// Events that are stored an hour after they happened were imported.
const IMPORT_DELAY_MIN_US: i64 = 3_600_000_000;
/// A float has no more significant decimals.
const DECIMALS_MAX: usize = 17;

/// The way to show the records of one collection.
#[derive(Clone, Debug, Default)]
pub struct RecordPresentation {
    event_time: Option<Arc<EventTime>>,
    zone: Option<TimeZone>,
    /// The zone that the user has chosen for all times.
    chosen_zone: Option<TimeZone>,
    /// Whether an import has set up the collection.
    is_imported: bool,
    field_order: Vec<String>,
    decimals: BTreeMap<String, usize>,
}

/// A [`RecordPresentation`] for the console. Fields are named by their paths.
#[derive(Debug, Serialize)]
pub struct ConsoleLayout {
    /// The event time, or else the likeliest time of imported events.
    pub time_field: Option<String>,
    /// The zone in which times are shown.
    pub time_zone: String,
    /// The fields that queries can read as times.
    pub times: Vec<String>,
    /// The top-level fields, in the order of their files.
    pub order: Vec<String>,
    /// The number of decimals of amounts.
    pub decimals: BTreeMap<String, usize>,
}

impl RecordPresentation {
    /// Reads the settings and the import profile. Records can also be shown without a profile that this version can read.
    pub fn load(collection: &Collection) -> Result<Self> {
        let time = crate::period::event_time(collection)?;
        let zone = time.as_ref().and_then(|it| it.zone()).map(find_zone).transpose()?;
        let Profile { was_collection_empty, field_order, decimals_by_column: mut decimals, .. } =
            match StoredProfile::read(collection) {
                Err(error)
                    if matches!(error.code(), Code::Unsupported | Code::PermissionDenied) =>
                {
                    Profile::default()
                }
                stored => stored?.profile,
            };
        decimals.retain(|_, count| *count <= DECIMALS_MAX);
        Ok(RecordPresentation {
            event_time: time,
            zone,
            chosen_zone: None,
            is_imported: was_collection_empty,
            field_order,
            decimals,
        })
    }

    /// Shows the times in the zone with this name, and not in that of the collection.
    pub fn in_zone(self, name: Option<&str>) -> Result<Self> {
        Ok(RecordPresentation { chosen_zone: name.map(find_zone).transpose()?, ..self })
    }

    /// A timestamp, or a time in UTC, with the offset of the chosen zone. `None` for other values, or without such a zone. A
    /// text with another offset says where it was written, so it stays.
    pub fn in_chosen_zone(&self, value: &Value) -> Option<String> {
        let zone = self.chosen_zone.as_ref()?;
        let moment = match value {
            Value::Timestamp(time) => jiff::Timestamp::from_microsecond(time.micros()).ok()?,
            Value::String(text) if text.ends_with('Z') || text.ends_with("+00:00") => {
                Timestamp::nanos_of_text(text)
                    .and_then(|it| jiff::Timestamp::from_nanosecond(it).ok())?
            }
            _ => return None,
        };
        let offset = zone.to_offset(moment);
        // RFC 3339 has no seconds in an offset.
        (!offset.is_zero() && offset.seconds() % 60 == 0)
            .then(|| moment.display_with_offset(offset).to_string())
    }

    /// [`RecordPresentation::in_chosen_zone`] for a value of `field`. An event time without an offset is converted too, if the
    /// collection has another zone.
    pub fn field_in_chosen_zone(&self, field: &str, value: &Value) -> Option<String> {
        let is_moved = |time: &&Arc<EventTime>| {
            time.field().as_str() == field
                && value.as_str().is_some()
                && !time.is_date_only(value)
                && self
                    .chosen_zone
                    .as_ref()
                    .is_some_and(|zone| zone.iana_name() != Some(self.zone()))
        };
        match self.event_time.as_ref().filter(is_moved) {
            Some(_) => self.format_time(field, value).map(|text| text.replace(' ', "T")),
            None => self.in_chosen_zone(value),
        }
    }

    /// The presentation for CSV whose columns are not chosen. Programs may rely on the columns of a collection that no import has set up.
    pub(crate) fn for_unselected_columns(self) -> Self {
        if self.is_imported {
            self
        } else {
            Self { field_order: Vec::new(), decimals: BTreeMap::new(), ..self }
        }
    }

    /// Whether such CSV begins with the event time.
    pub(crate) fn has_event_time_column(&self) -> bool {
        self.is_imported && self.event_time.is_some()
    }

    /// The field with the event time.
    pub fn time_field(&self) -> Option<&FieldPath> {
        self.event_time.as_ref().map(|time| time.field())
    }

    /// The name of the collection's zone.
    pub fn zone(&self) -> &str {
        self.event_time.as_ref().and_then(|time| time.zone()).unwrap_or("UTC")
    }

    /// A value of `field` as a time in the chosen zone or that of the collection, such as `2026-03-04 09:30:00+01:00`. A day has no time of day.
    pub fn format_time(&self, field: &str, value: &Value) -> Option<String> {
        let collection_event_time =
            self.event_time.clone().filter(|time| time.field().as_str() == field);
        let event_time = collection_event_time
            .or_else(|| EventTime::new(field, None, None).ok().map(Arc::new))?;
        let moment = jiff::Timestamp::from_microsecond(event_time.read(value)?.micros()).ok()?;
        let is_day = event_time.is_date_only(value);
        let zone = match is_day {
            true => self.zone.as_ref().filter(|_| event_time.zone().is_some()),
            false => self.chosen_zone.as_ref().or(self.zone.as_ref()),
        };
        let zone = zone.cloned().unwrap_or(TimeZone::UTC);
        let local = zone.to_datetime(moment);
        Some(if is_day {
            local.date().to_string()
        } else {
            moment.display_with_offset(zone.to_offset(moment)).to_string().replace('T', " ")
        })
    }

    /// The event time of a document, see [`RecordPresentation::format_time`].
    pub fn format_event_time(&self, document: &Object) -> Option<String> {
        let field = self.time_field()?;
        self.format_time(field.as_str(), &PathValues::in_object(document, field).into_value())
    }

    /// The place of a top-level field in its files. Other fields come last.
    pub fn field_position(&self, name: &str) -> usize {
        self.field_order.iter().position(|it| it == name).unwrap_or(usize::MAX)
    }

    /// A float of the column `field` with the decimals of its files. Returns `None` if that adds no zeros.
    pub fn format_amount(&self, field: &str, value: &Value) -> Option<String> {
        let Value::Float(_) = value else { return None };
        let target_decimals =
            self.decimals.get(field).or_else(|| self.decimals.get(&field.replace('\\', "")))?;
        let digits = value_to_text(value);
        let (_, decimals) = digits.split_once('.').filter(|_| !digits.contains('e'))?;
        (decimals.len() < *target_decimals)
            .then(|| format!("{digits}{}", "0".repeat(target_decimals - decimals.len())))
    }

    /// Stops adding zeros in the columns where `document` has more decimals. An import takes 1.10 next to 1.125 for a version.
    pub(crate) fn stop_padding_exceeded_decimals(&mut self, document: &Object) {
        self.decimals.retain(|name, count| match document.get(name) {
            Some(value @ Value::Float(_)) => {
                value_to_text(value).split_once('.').is_some_and(|it| it.1.len() <= *count)
            }
            _ => true,
        });
    }

    /// Adds the times in the newest records.
    pub fn console_layout(&self, collection: &Collection) -> Result<ConsoleLayout> {
        let records =
            collection.find(Object::new())?.sort("-$seq")?.limit(RECORDS_EXAMINED).all()?;
        let documents: Vec<Object> =
            records.iter().map(|it| it.document.try_to_object()).collect::<Result<_>>()?;
        let mut time_field = self.time_field().map(|it| it.as_str().to_owned());
        let mut times = Vec::from_iter(time_field.clone());
        for guess in TimeFieldCandidates::from_documents(&documents).likely_time_fields(&[], None) {
            let field = guess?.field;
            // Without settings, queries read only times that are the same moment in every zone.
            let read_time = |record: &Record| {
                Coercion::Time.coerce(&record.document.get(&field).ok()??).as_timestamp()
            };
            if times.contains(&field) || !records.iter().any(|it| read_time(it).is_some()) {
                continue;
            }
            let is_stored_late = |record: &Record| {
                read_time(record)
                    .is_none_or(|it| record.timestamp.micros() - it.micros() >= IMPORT_DELAY_MIN_US)
            };
            if times.is_empty() && records.iter().all(is_stored_late) {
                time_field = Some(field.clone());
            }
            times.push(field);
        }
        let path = |name: &String| FieldPath::from_names([name]).as_str().to_owned();
        Ok(ConsoleLayout {
            time_field,
            time_zone: self.zone().to_owned(),
            times,
            order: self.field_order.iter().map(path).collect(),
            decimals: self.decimals.iter().map(|(name, count)| (path(name), *count)).collect(),
        })
    }
}
