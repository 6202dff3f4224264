//! The options `since` and `until`, which limit an export or a command to the records of a period.
//!
//! Both ends are inclusive. A day or a month covers all its moments, so `since` takes its first one and `until` its last one.

use std::sync::{Arc, OnceLock};

use blockdb::proof::answer::followed;
use blockdb::unstable::collections::{EventTime, Filter, ZONE_OPERATOR, find_zone};
use blockdb::unstable::system::Host;
use blockdb::unstable::text::duration::{self, DAYS, HOURS, MINUTES, SECONDS, WEEKS};
use blockdb::{Code, Collection, Error, LogBound, LogPosition, Object, Result, Timestamp, Value};
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

const TIME_FORMS_HINT: &str = "use today, yesterday, a time ago such as 30s, 15m, 2h, 7d or 4w, a month such as \
                     2026-03, a day such as 2026-03-03, or a time such as 2026-03-03T12:00:00Z";
/// The name of the commit time in a filter.
pub const COMMIT_TIME_FIELD: &str = "$time";
/// The length of a day in ISO 8601.
const ISO_DATE_CHARS: usize = 10;
/// The length of a month such as `2026-03`.
const ISO_MONTH_CHARS: usize = 7;

/// A period of commit times, or of the times in a field. The default is all time.
#[derive(Clone, Debug, Default)]
pub struct Period {
    since: Option<PeriodBound>,
    until: Option<PeriodBound>,
    time_zone: Option<String>,
    /// The zone of the collection, in which a filter without `$zone` is read.
    collection_zone: Option<String>,
    /// The field with the times. `None` means the commit time.
    field: Option<String>,
    /// The present, in microseconds since the epoch. It is read once, so that all uses of the period agree.
    now_us: OnceLock<i64>,
    /// What errors write before the name of an option.
    option_prefix: &'static str,
}

/// One end of a period. Make it from a text, a [`Timestamp`] or a sequence number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PeriodBound(TimeSpec);

/// A [`PeriodBound`] as the user wrote it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum TimeSpec {
    /// A time with an offset.
    Time(Timestamp),
    /// A time without an offset.
    Local(DateTime),
    /// A day.
    Day(Date),
    /// A month, as its first day.
    Month(Date),
    /// Today (0) or yesterday (1).
    DaysAgo(i64),
    /// Microseconds before the present.
    MicrosAgo(i64),
    /// A record in the log.
    Record(LogBound),
}

impl PeriodBound {
    /// Parses `today`, `yesterday`, `now`, a time ago such as `15m`, `2h` or `7d`, a month such as `2026-03`, a day
    /// such as `2026-03-03`, a time with or without an offset, or a position in a log.
    pub fn parse(text: &str) -> Result<PeriodBound> {
        let when = match text.to_ascii_lowercase().as_str() {
            "now" => Some(TimeSpec::MicrosAgo(0)),
            "today" => Some(TimeSpec::DaysAgo(0)),
            "yesterday" => Some(TimeSpec::DaysAgo(1)),
            _ => match LogBound::parse(text) {
                Ok(LogBound::Place(LogPosition::Time(time))) => Some(TimeSpec::Time(time)),
                Ok(record) => Some(TimeSpec::Record(record)),
                Err(_) => parse_duration_us(text)
                    .map(TimeSpec::MicrosAgo)
                    .or_else(|| TimeSpec::parse_calendar_time(text)),
            },
        };
        when.map(PeriodBound)
            .ok_or_else(|| Error::invalid(format!("{text:?} is not a time; {TIME_FORMS_HINT}")))
    }
}

impl From<Timestamp> for PeriodBound {
    fn from(time: Timestamp) -> Self {
        PeriodBound(TimeSpec::Time(time))
    }
}

impl From<u64> for PeriodBound {
    fn from(seq: u64) -> Self {
        PeriodBound(TimeSpec::Record(seq.into()))
    }
}

impl TimeSpec {
    fn parse_calendar_time(text: &str) -> Option<TimeSpec> {
        if let Ok(time) = text.parse::<jiff::Timestamp>() {
            return Some(TimeSpec::Time(Timestamp::from_micros(time.as_microsecond())));
        }
        if text.len() == ISO_MONTH_CHARS {
            return format!("{text}-01").parse().ok().map(TimeSpec::Month);
        }
        // The parser of local times would ignore the zone in `2026-03-03T12:00[Asia/Tokyo]`.
        let local: DateTime = text.parse().ok().filter(|_| !text.contains('['))?;
        Some(if text.len() <= ISO_DATE_CHARS {
            TimeSpec::Day(local.date())
        } else {
            TimeSpec::Local(local)
        })
    }
}

/// Parses `2h` or `1h30m`. A day has 24 hours. Capital letters are refused, because `1M` often means a month.
fn parse_duration_us(text: &str) -> Option<i64> {
    let time = duration::parse_compound_duration(text, &[SECONDS, MINUTES, HOURS, DAYS, WEEKS])?;
    time.as_micros().try_into().ok()
}

impl Period {
    /// Days begin in `time_zone`, by default in UTC. Errors name the flags of the command, such as `--since`.
    pub fn new(
        since: Option<PeriodBound>,
        until: Option<PeriodBound>,
        time_zone: Option<String>,
    ) -> Self {
        Period {
            since,
            until,
            time_zone,
            collection_zone: None,
            field: None,
            now_us: OnceLock::new(),
            option_prefix: "--",
        }
    }

    /// Lets errors name the options as programs write them, such as `since`.
    pub fn without_flags(self) -> Period {
        Period { option_prefix: "", ..self }
    }

    /// The period of a program's or a request's texts, which [`PeriodBound::parse`] reads. Errors name no flags of the command.
    pub fn parse(
        since: Option<&str>,
        until: Option<&str>,
        time_zone: Option<&str>,
    ) -> Result<Period> {
        let parse_bound = |text: Option<&str>| text.map(PeriodBound::parse).transpose();
        let period =
            Period::new(parse_bound(since)?, parse_bound(until)?, time_zone.map(str::to_owned))
                .without_flags();
        period.bounds()?;
        Ok(period)
    }

    /// The period of the times in `field`, for a caller without the collection.
    pub fn with_field(self, field: Option<&str>) -> Period {
        Period {
            field: field.filter(|field| *field != COMMIT_TIME_FIELD).map(str::to_owned),
            ..self
        }
    }

    /// The period of the times in `field`, or without one, of the event time of the collection if it has one. Days then
    /// begin in the zone of the collection, unless the period has its own.
    pub fn for_collection(&self, collection: &Collection, field: Option<&str>) -> Result<Period> {
        let time = if self.is_unbounded() { None } else { event_time(collection)? };
        let field = field.or(time.as_ref().map(|time| time.field().as_str()));
        Ok(Period {
            field: field.filter(|field| *field != COMMIT_TIME_FIELD).map(str::to_owned),
            collection_zone: time.as_ref().and_then(|time| time.zone()).map(str::to_owned),
            option_prefix: "--",
            ..self.clone()
        })
    }

    /// The period of the times in `field`, or of the commit times. In a collection with an event time, the caller must choose:
    /// a monthly report needs the event time, and a nightly copy would miss late events with it. `option` is how the caller
    /// writes this choice.
    pub fn for_chosen_time(
        &self,
        collection: &Collection,
        field: Option<&str>,
        option: &dyn Fn(&str) -> String,
    ) -> Result<Period> {
        if field == Some(COMMIT_TIME_FIELD) {
            return Ok(self.clone());
        }
        let period = self.for_collection(collection, field)?;
        match period.field().filter(|_| field.is_none()) {
            None if field.is_none() => Ok(self.clone()),
            None => Ok(period),
            Some(event_time) => Err(Error::invalid(format!(
                "the records of {:?} have two times, so the period is ambiguous; add {} for the time of the event, as queries \
                 use it, or {} for the time at which a record was stored",
                collection.name(),
                option(event_time),
                option(COMMIT_TIME_FIELD)
            ))),
        }
    }

    /// The period in which `7d` and `today` refer to `present`, and not to the clock.
    pub fn with_present(self, present: Timestamp) -> Period {
        Period { now_us: present.micros().into(), ..self }
    }

    /// The field with the times. `None` means the commit time.
    pub fn field(&self) -> Option<&str> {
        self.field.as_deref()
    }

    /// The zone in which days begin. `None` means UTC.
    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref().or(self.collection_zone.as_deref())
    }

    /// Whether neither `since` nor `until` is given.
    pub fn is_unbounded(&self) -> bool {
        self.since.is_none() && self.until.is_none()
    }

    /// Whether `until` is a position in the log, and not a time.
    pub fn ends_at_position(&self) -> bool {
        matches!(self.until, Some(PeriodBound(TimeSpec::Record(_))))
    }

    /// Adds the period to a filter, as conditions on its field or on `$time`. A chosen zone holds for each day in the filter.
    pub fn add_to_filter(&self, filter: Object) -> Result<Object> {
        let time_zone = chosen_zone(&filter, self.time_zone.as_deref()).map(str::to_owned);
        // The clone must have the same present.
        self.bounds()?;
        let (first, last) = Period { time_zone, ..self.clone() }.bounds()?;
        let filter = self.add_zone_to_filter(filter);
        Ok(with_time_bounds(filter, self.field().unwrap_or(COMMIT_TIME_FIELD), first, last))
    }

    /// Adds only `since` to a filter, for a query that reads the state at the end of [`Period::log_range`].
    pub fn add_since_to_filter(&self, filter: Object) -> Result<Object> {
        let filter = self.add_zone_to_filter(filter);
        Ok(with_time_bounds(filter, COMMIT_TIME_FIELD, self.start_time()?, None))
    }

    /// Lets the days of `filter`, and those in the field of the period, begin in the chosen zone. A `$zone` of the filter stays.
    pub fn add_zone_to_filter(&self, mut filter: Object) -> Object {
        let is_commit_time = |name: &str| {
            let field = name.strip_prefix("$time(").and_then(|rest| rest.strip_suffix(')'));
            name == COMMIT_TIME_FIELD || field.unwrap_or(name) == followed::COMMIT_TIME_FIELD
        };
        let has_only_moments =
            |range: &Object| range.iter().all(|it| it.1.as_timestamp().is_some());
        let can_have_days =
            self.field().is_some_and(|it| !is_commit_time(it) && !self.is_unbounded())
                || filter.iter().any(|(name, condition)| {
                    !is_commit_time(name) || !condition.as_object().is_some_and(has_only_moments)
                });
        if let Some(zone) = self.time_zone.as_deref()
            && can_have_days
            && self.time_zone != self.collection_zone
            && !filter.contains(ZONE_OPERATOR)
        {
            filter.insert(ZONE_OPERATOR, zone);
        }
        filter
    }

    /// The period as a range of a log: the exclusive start and the inclusive end. `after` is the option `after`. Here
    /// `until` may also be a sequence number.
    pub fn log_range(&self, after: Option<LogBound>) -> Result<(LogBound, LogBound)> {
        let prefix = self.option_prefix;
        let (first, until) = match self.until {
            Some(PeriodBound(TimeSpec::Record(record))) => (self.start_time()?, record),
            _ => {
                let (first, last) = self.bounds()?;
                (first, last.map_or(LogBound::Open, LogBound::from))
            }
        };
        let after = match (after, first) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid(format!(
                    "{prefix}after and {prefix}since are both given; use one of them"
                )));
            }
            (None, Some(first)) => Timestamp::from_micros(first.micros() - 1).into(),
            (after, None) => after.unwrap_or_default(),
        };
        Ok((after, until))
    }

    /// The first and the last moment of the period.
    pub fn bounds(&self) -> Result<(Option<Timestamp>, Option<Timestamp>)> {
        let prefix = self.option_prefix;
        let last = self.until.map(|until| self.resolve_time("until", until, true)).transpose()?;
        match (self.start_time()?, last) {
            (Some(first), Some(last)) if first > last => Err(Error::invalid(format!(
                "the period is empty: {prefix}since is {first}, but {prefix}until is {last}; give the earlier time to {prefix}since"
            ))),
            times => Ok(times),
        }
    }

    /// Returns a function that returns whether a commit time is in the period.
    pub fn commit_time_predicate(&self) -> Result<impl Fn(Timestamp) -> bool + use<>> {
        let (first, last) = self.bounds()?;
        Ok(move |time: Timestamp| {
            first.is_none_or(|first| time >= first) && last.is_none_or(|last| time <= last)
        })
    }

    fn start_time(&self) -> Result<Option<Timestamp>> {
        // An unknown zone is refused even if the period does not need one.
        self.zone()?;
        self.since.map(|since| self.resolve_time("since", since, false)).transpose()
    }

    fn zone(&self) -> Result<TimeZone> {
        self.time_zone().map_or(Ok(TimeZone::UTC), find_zone)
    }

    /// The moment that `option` names. Of a day or a month, it is the last one if `is_end` is true.
    fn resolve_time(&self, option: &str, when: PeriodBound, is_end: bool) -> Result<Timestamp> {
        let prefix = self.option_prefix;
        let zone = self.zone()?;
        let now_us = *self.now_us.get_or_init(|| Host::real().clock.wall_us());
        let local_to_us = |local: DateTime| Some(zone.to_timestamp(local).ok()?.as_microsecond());
        let day_to_us = |day: Date| {
            if is_end {
                Some(local_to_us(day.tomorrow().ok()?.into())? - 1)
            } else {
                local_to_us(day.into())
            }
        };
        let micros = match when.0 {
            TimeSpec::Time(time) => Some(time.micros()),
            TimeSpec::Local(local) => local_to_us(local),
            TimeSpec::Day(day) => day_to_us(day),
            TimeSpec::Month(first) => day_to_us(if is_end { first.last_of_month() } else { first }),
            TimeSpec::DaysAgo(days) => {
                jiff::Timestamp::from_microsecond(now_us).ok().and_then(|now| {
                    let today = zone.to_datetime(now).date();
                    day_to_us(if days == 0 { today } else { today.yesterday().ok()? })
                })
            }
            TimeSpec::MicrosAgo(micros) => now_us.checked_sub(micros),
            TimeSpec::Record(record) => {
                return Err(Error::invalid(format!(
                    "{prefix}{option} {record} is not a time; {TIME_FORMS_HINT}"
                )));
            }
        };
        micros.map(Timestamp::from_micros).filter(|time| time.has_text()).ok_or_else(|| {
            Error::invalid(format!(
                "{prefix}{option} is too far from the present; leave the option out"
            ))
        })
    }
}

/// The zone that holds for a whole query: the `$zone` of its filter, or else that of the option `time_zone`.
pub fn chosen_zone<'a>(filter: &'a Object, time_zone: Option<&'a str>) -> Option<&'a str> {
    filter.get(ZONE_OPERATOR).and_then(Value::as_str).or(time_zone)
}

/// The event time of a collection. `None` if it has none, or if the caller may not see its settings.
pub fn event_time(collection: &Collection) -> Result<Option<Arc<EventTime>>> {
    match collection.describe() {
        Err(error) if error.code() == Code::PermissionDenied => Ok(None),
        info => info?.settings.event_time(),
    }
}

/// A filter with the meaning that it has in queries of `collection`, for records that the caller checks itself.
pub fn parse_filter_for(collection: &Collection, filter: &Object) -> Result<Filter> {
    let filter = Filter::parse(filter)?;
    let time = if filter.needs_document() { event_time(collection)? } else { None };
    Ok(filter.for_collection(time.as_ref()))
}

/// The filter with limits for the times in `field`.
fn with_time_bounds(
    mut filter: Object,
    field: &str,
    first: Option<Timestamp>,
    last: Option<Timestamp>,
) -> Object {
    let mut limits = Object::new();
    for (operator, time) in [("$gte", first), ("$lte", last)] {
        if let Some(time) = time {
            limits.insert(operator, Value::Timestamp(time));
        }
    }
    if limits.is_empty() {
        return filter;
    }
    if filter.get(field).is_some() {
        let inner = std::mem::take(&mut filter);
        filter.insert("$and", Value::Array(vec![Value::Object(inner)]));
    }
    filter.insert(field, Value::Object(limits));
    filter
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In Zurich it is already 30 March, the day after the change to summer time.
    const NOW: &str = "2026-03-29T22:30:00Z";

    fn period(since: &str, until: &str, zone: Option<&str>) -> Result<Period> {
        Ok(Period {
            collection_zone: None,
            since: Some(PeriodBound::parse(since)?),
            until: Some(PeriodBound::parse(until)?),
            time_zone: zone.map(str::to_owned),
            option_prefix: "--",
            field: None,
            now_us: Timestamp::parse(NOW)?.micros().into(),
        })
    }

    fn bounds_of(text: &str, zone: Option<&str>) -> [String; 2] {
        let (first, last) = period(text, text, zone).unwrap().bounds().unwrap();
        [first, last].map(|time| time.unwrap().to_string())
    }

    #[test]
    fn a_day_lasts_from_midnight_to_midnight_in_its_time_zone() {
        let in_utc = ["2026-03-28T00:00:00.000000Z", "2026-03-28T23:59:59.999999Z"];
        assert_eq!(bounds_of("yesterday", None), in_utc);
        assert_eq!(bounds_of("2026-03-28", None), in_utc);
        let short_day = ["2026-03-28T23:00:00.000000Z", "2026-03-29T21:59:59.999999Z"];
        assert_eq!(bounds_of("yesterday", Some("Europe/Zurich")), short_day);
        assert_eq!(bounds_of("Today", Some("Europe/Zurich"))[0], "2026-03-29T22:00:00.000000Z");
    }

    #[test]
    fn a_month_lasts_from_its_first_day_to_the_end_of_its_last_one() {
        let march = ["2026-02-28T23:00:00.000000Z", "2026-03-31T21:59:59.999999Z"];
        assert_eq!(bounds_of("2026-03", Some("Europe/Zurich")), march);
        assert_eq!(bounds_of("2028-02", None)[1], "2028-02-29T23:59:59.999999Z");
        assert!(PeriodBound::parse("2026-13").is_err());
    }

    #[test]
    fn other_times_are_single_moments() {
        for (text, time) in [
            ("now", "2026-03-29T22:30:00"),
            ("2h", "2026-03-29T20:30:00"),
            ("1h30m15s", "2026-03-29T20:59:45"),
            ("1w1d", "2026-03-21T22:30:00"),
            ("2026-03-03T12:00:00+02:00", "2026-03-03T10:00:00"),
            ("2026-03-03 12:00+02:00", "2026-03-03T10:00:00"),
            ("2026-03-03T12:00Z", "2026-03-03T12:00:00"),
            ("2026-03-03 12:00", "2026-03-03T11:00:00"),
        ] {
            let time = format!("{time}.000000Z");
            assert_eq!(bounds_of(text, Some("Europe/Zurich")), [time.clone(), time], "{text}");
        }
    }

    #[test]
    fn unclear_times_and_empty_periods_are_refused() {
        let zoned = "2026-03-03T12:00[Asia/Tokyo]";
        for text in ["", "h", "2", "2026", "1M", "2h5", "-2h", "2ä", "03/04/2026", "999999w", zoned]
        {
            assert!(period(text, "now", None).and_then(|it| it.bounds()).is_err(), "{text}");
        }
        let error = period("1h", "2h", None).unwrap().bounds().unwrap_err();
        assert!(error.detail().starts_with("the period is empty"), "{error}");
        assert!(period("2h", "1h", Some("Mars")).unwrap().bounds().is_err());
    }

    #[test]
    fn a_range_of_the_log_includes_the_first_moment_and_can_end_at_a_record() {
        let period = period("today", "17", None).unwrap();
        let before = Timestamp::parse("2026-03-28T23:59:59.999999Z").unwrap();
        assert_eq!(period.log_range(None).unwrap(), (before.into(), LogBound::from(17_u64)));
        assert!(period.log_range(Some(LogBound::from(3_u64))).is_err());
        assert!(period.add_to_filter(Object::new()).is_err());
    }
}
