//! The event time of a collection: the field that says when an event happened, and how its values are read.
//! Filters, sorts, periods and legal holds all read them here. Documents stay as they were written.

use std::sync::Arc;

use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::path::function_argument;
use super::reading::to_unix_nanos;
use super::{Coercion, FieldPath, Target};
use crate::document::{Timestamp, Value};
use crate::error::{Error, Result, check_limit};
use crate::limits::TIME_FORMAT_BYTES_MAX;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The length of `2026-03-14`.
const DATE_BYTES: usize = 10;
/// The format for numbers since 1970 that are written as text.
const UNIX_TIME_FORMAT: &str = "%s";
/// The format of Windows PowerShell and of .NET. It has milliseconds since 1970.
const DOT_NET_FORMAT: &str = "/Date(%s)/";
/// `%Y` also reads `26`, which does not mean the year 26.
const YEAR_MIN: i16 = 100;
pub(super) const DAY_NANOS: i128 = 86_400_000_000_000;

/// The settings `time_field`, `time_format` and `time_zone` of a collection.
///
/// ```
/// use blockdb::unstable::collections::EventTime;
///
/// let time = EventTime::new("booked", Some("%d.%m.%Y"), Some("Europe/Zurich"))?;
/// assert_eq!(time.read(&"14.03.2026".into()), "2026-03-13T23:00:00Z".parse().ok());
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventTime {
    field: FieldPath,
    format: Option<String>,
    zone_name: Option<String>,
    zone: TimeZone,
    /// The zone of the query, in which its operands and all days are read. It is `zone` unless the filter has `$zone`.
    query_zone: TimeZone,
}

impl EventTime {
    /// Checks the settings. `format` has the notation of `strftime`. Without a zone, times without an offset are in
    /// UTC.
    pub fn new(field: &str, format: Option<&str>, zone: Option<&str>) -> Result<Self> {
        let field = FieldPath::parse(field).map_err(|it| it.note("it was given as time_field"))?;
        format.map(check_format).transpose()?;
        let time_zone = zone.map_or(Ok(TimeZone::UTC), find_zone)?;
        Ok(EventTime {
            field,
            format: format.map(str::to_owned),
            zone_name: zone.map(str::to_owned),
            zone: time_zone.clone(),
            query_zone: time_zone,
        })
    }

    /// How a query reads the times in the other fields of a collection: without its format, and in the query's zone. So a time
    /// without an offset is on the day that it names, as in groups.
    pub(super) fn for_other_fields(time: Option<&Arc<Self>>, query_zone: Option<TimeZone>) -> Self {
        let zone =
            query_zone.unwrap_or_else(|| time.map_or(TimeZone::UTC, |time| time.local_zone()));
        EventTime {
            field: FieldPath::from_names([""]),
            format: None,
            zone_name: time.and_then(|time| time.zone_name.clone()),
            query_zone: zone.clone(),
            zone,
        }
    }

    /// The same settings for a query whose days begin in `query_zone`.
    pub(super) fn in_query_zone(&self, query_zone: TimeZone) -> Self {
        EventTime { query_zone, ..self.clone() }
    }

    /// The zone of the stored times that have no offset.
    pub(super) fn local_zone(&self) -> TimeZone {
        self.zone.clone()
    }

    /// Like [`EventTime::new`]. Without a field, there is no event time.
    pub(crate) fn from_settings(
        [field, format, zone]: [&Option<String>; 3],
    ) -> Result<Option<Arc<Self>>> {
        let new = |field| EventTime::new(field, format.as_deref(), zone.as_deref()).map(Arc::new);
        field.as_deref().map(new).transpose()
    }

    /// The field.
    pub fn field(&self) -> &FieldPath {
        &self.field
    }

    /// The name of the zone, if one is set.
    pub fn zone(&self) -> Option<&str> {
        self.zone_name.as_deref()
    }

    pub(super) fn has_time_format(&self) -> bool {
        self.format.is_some()
    }

    /// Whether the zone keeps its offset between two local times, which are given like moments in UTC.
    pub(super) fn has_fixed_offset(&self, first_nanos: i64, last_nanos: i64) -> bool {
        let search_start =
            jiff::Timestamp::from_nanosecond(i128::from(first_nanos) - 2 * DAY_NANOS);
        search_start.is_ok_and(|search_start| {
            let next_transition = self.zone.following(search_start).next().map(|it| it.timestamp());
            next_transition
                .is_none_or(|it| it.as_nanosecond() > i128::from(last_nanos) + 2 * DAY_NANOS)
        })
    }

    /// Whether `target` is the field, or `$time(…)` of it.
    pub(super) fn is_same_field_as(&self, target: &Target) -> bool {
        let name = target.as_str();
        function_argument("$time", name).unwrap_or(name) == self.field.as_str()
    }

    /// Whether sorts, minima and maxima of `target` need these settings. Without a format, the field itself is ordered
    /// like any other.
    pub(super) fn sorts_as_time(&self, target: &Target) -> bool {
        self.is_same_field_as(target)
            && (self.has_time_format() || target.field() != Some(&self.field))
    }

    /// The time of a value. `None` if it is not a time.
    pub fn read(&self, value: &Value) -> Option<Timestamp> {
        Timestamp::from_nanos(self.to_nanos(value)?)
    }

    /// The time as text with the offset of the zone. It stays a timestamp if that offset has seconds, which such a
    /// text cannot express.
    pub(super) fn to_local_text(&self, time: Timestamp) -> Value {
        let text = jiff::Timestamp::from_microsecond(time.micros())
            .map(|it| it.display_with_offset(self.query_zone.to_offset(it)).to_string());
        let text = text.ok().filter(|text| Timestamp::nanos_of_text(text) == Some(time.nanos()));
        text.map_or(Value::Timestamp(time), Value::from)
    }

    /// The time in nanoseconds since 1970. A day begins at midnight.
    pub(super) fn to_nanos(&self, value: &Value) -> Option<i128> {
        self.to_nanos_with_date_zone(value, &self.query_zone)
    }

    /// The first and the last nanosecond of an operand. They differ for a day, a month such as `2026-03`, and a year.
    pub(super) fn operand_span_nanos(&self, operand: &Value) -> Option<(i128, i128)> {
        let in_query_zone = |time| Some(self.query_zone.to_timestamp(time).ok()?.as_nanosecond());
        let (first_day, last_day) = match self.parse_value(operand) {
            Some(ParsedTime::Date(day)) => (day, day),
            Some(ParsedTime::Local(time)) => return in_query_zone(time).map(|it| (it, it)),
            Some(ParsedTime::Instant(nanos)) => return Some((nanos, nanos)),
            None => {
                let text = operand.as_str()?;
                match parse_local_time(&format!("{text}-01")) {
                    Some(first) => (first, first.last_of_month()),
                    None => parse_local_time(&format!("{text}-01-01"))
                        .map(|it| (it, it.last_of_year()))?,
                }
            }
        };
        Some((in_query_zone(first_day)?, in_query_zone(last_day.tomorrow().ok()?)? - 1))
    }

    /// Whether a value is a day without a time of day.
    pub fn is_date_only(&self, value: &Value) -> bool {
        matches!(self.parse_value(value), Some(ParsedTime::Date(_)))
    }

    /// Whether a day begins at this second since 1970.
    pub(super) fn is_midnight(&self, seconds: i64) -> bool {
        let time = jiff::Timestamp::from_second(seconds);
        time.is_ok_and(|it| self.zone.to_datetime(it).time() == jiff::civil::Time::midnight())
    }

    /// Whether it is unknown on which side of `instant_nanos` an event is: `value` is not a time, or a day with the moment
    /// inside.
    pub(super) fn cannot_compare(&self, value: &Value, instant_nanos: i128) -> bool {
        // As a timestamp, the end of a day is its last microsecond.
        let contains_instant =
            |(first, last): (i128, i128)| first < instant_nanos && instant_nanos < last - 1000;
        match self.parse_value(value) {
            Some(ParsedTime::Date(_)) => {
                self.operand_span_nanos(value).is_none_or(contains_instant)
            }
            parsed => parsed.is_none(),
        }
    }

    /// Like [`EventTime::to_nanos`], but a day without a time of day is this day in `zone`.
    pub(super) fn to_nanos_with_date_zone(&self, value: &Value, zone: &TimeZone) -> Option<i128> {
        match self.parse_value(value)? {
            ParsedTime::Instant(nanos) => Some(nanos),
            ParsedTime::Local(time) => Some(self.zone.to_timestamp(time).ok()?.as_nanosecond()),
            ParsedTime::Date(day) => Some(zone.to_timestamp(day).ok()?.as_nanosecond()),
        }
    }

    fn parse_value(&self, value: &Value) -> Option<ParsedTime> {
        let formatted = match (self.format.as_deref(), value) {
            (Some(UNIX_TIME_FORMAT), _) => {
                to_unix_nanos(&Coercion::Time.coerce(value)).map(ParsedTime::Instant)
            }
            (Some(format), Value::String(text)) => parse_with_format(format, text.trim()),
            (Some(format), Value::Int(digits)) => parse_with_format(format, &digits.to_string()),
            _ => None,
        };
        formatted.or_else(|| to_unix_nanos(value).map(ParsedTime::Instant)).or_else(|| {
            let text = value.as_str()?;
            let time = parse_local_time(text)?;
            Some(if text.len() == DATE_BYTES {
                ParsedTime::Date(time)
            } else {
                ParsedTime::Local(time)
            })
        })
    }
}

/// A time before the zone is applied.
enum ParsedTime {
    Instant(i128),
    Local(DateTime),
    Date(DateTime),
}

fn parse_with_format(format: &str, text: &str) -> Option<ParsedTime> {
    if format == DOT_NET_FORMAT {
        // An offset after the number does not change the moment.
        let inner = text.strip_prefix("/Date(")?.strip_suffix(")/")?;
        let millis: i64 = inner.split(['+', '-']).next()?.parse().ok()?;
        return to_unix_nanos(&Value::Int(millis)).map(ParsedTime::Instant);
    }
    let parts = strtime::parse(format, text).ok()?;
    let time = parts.to_datetime().ok().filter(|time| time.year() >= YEAR_MIN);
    Some(match (parts.offset(), parts.hour()) {
        (Some(_), _) => ParsedTime::Instant(parts.to_timestamp().ok()?.as_nanosecond()),
        (None, Some(_)) => ParsedTime::Local(time?),
        (None, None) => ParsedTime::Date(time?),
    })
}

/// Refuses a format that cannot read a date which it has written.
fn check_format(format: &str) -> Result<()> {
    check_limit("the length of time_format in bytes", format.len(), TIME_FORMAT_BYTES_MAX)?;
    let example =
        DateTime::constant(2026, 3, 14, 15, 9, 26, 0).to_zoned_datetime(TimeZone::UTC).ok();
    let text = example.and_then(|example| strtime::format(format, &example).ok());
    match format == UNIX_TIME_FORMAT
        || text.is_some_and(|text| parse_with_format(format, &text).is_some())
    {
        true => Ok(()),
        false if format.contains("%Z") => Err(Error::invalid(format!(
            "time_format {format:?} has %Z, but abbreviations of zones are ambiguous; write the letters themselves, and set time_zone"
        ))),
        false => Err(Error::invalid(format!(
            "time_format {format:?} cannot be read; it needs year, month and day, such as \"%d.%m.%Y %H:%M:%S\""
        ))),
    }
}

/// The zone with this name in the IANA database. The rules are compiled in, so results do not depend on the machine.
pub fn find_zone(name: &str) -> Result<TimeZone> {
    TimeZoneDatabase::bundled().get(name).map_err(|_| {
        let advice = "use a name of the IANA time zone database, such as Europe/Zurich or UTC";
        Error::invalid(format!("unknown time zone {name:?}; {advice}"))
    })
}

/// The date and the time of day with which a text in ISO 8601 format begins, and the rest of the text.
pub(super) fn split_local_time(text: &str) -> Option<(DateTime, &str)> {
    let bytes = text.as_bytes();
    if bytes.len() < DATE_BYTES || bytes[4] != b'-' || bytes[7] != b'-' {
        return None;
    }
    let after_day = bytes.iter().skip(DATE_BYTES + 1);
    let time_of_day_bytes =
        after_day.take_while(|byte| matches!(byte, b'0'..=b'9' | b':' | b'.' | b','));
    let (time, rest) =
        text.split_at_checked(bytes.len().min(DATE_BYTES + 1 + time_of_day_bytes.count()))?;
    Some((time.parse().ok()?, rest))
}

/// A day, or a time without an offset, in ISO 8601 format.
pub(super) fn parse_local_time(text: &str) -> Option<DateTime> {
    split_local_time(text).and_then(|(time, rest)| rest.is_empty().then_some(time))
}

/// The first and the last nanosecond of a [`parse_local_time`] time, if it were in UTC.
pub(super) fn local_time_span_nanos(text: &str) -> Option<(i128, i128)> {
    let first = utc_nanos(parse_local_time(text)?);
    Some((first, if text.len() == DATE_BYTES { first + DAY_NANOS - 1 } else { first }))
}

/// The nanoseconds since 1970 of a time in UTC.
pub(super) fn utc_nanos(time: DateTime) -> i128 {
    time.duration_since(EPOCH).as_nanos()
}

/// Whether a text is a prefix of a time in ISO 8601 format, such as `2026-03`. It sorts correctly among such times.
pub(super) fn is_iso_prefix(text: &str) -> bool {
    let matches_template =
        |(byte, template): (u8, u8)| byte == template || byte.is_ascii_digit() && template == b'0';
    text.bytes().zip("0000-00-00T00:00:00".bytes()).all(matches_template)
}

/// Whether a text begins with a date whose year comes last, such as `14.03.2026` or `10/Oct/2026`. The order of
/// such texts is not that of their times.
pub(crate) fn starts_with_year_last_date(text: &str) -> bool {
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return false;
    }
    let mut parts = text.split(|mark: char| !mark.is_ascii_alphanumeric());
    let mut next = || parts.next().unwrap_or_default();
    let day = next();
    let month = next();
    let year = next();
    let is_year = year.len() == 4 && year.parse().is_ok_and(|it: u16| (1900..2200).contains(&it));
    day.len() <= 2 && (1..=3).contains(&month.len()) && is_year
}
