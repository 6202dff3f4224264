//! Decides the event time of the collection that an import writes to.

use blockdb::hosting::collections::{EventTime, FieldPath};
use blockdb::{CollectionInfo, Error, Object, Result, Value};

use super::{Glance, order};
use crate::OnExisting;
use crate::advice::{AS_IS, TIME_FIELD, TIME_FORMAT, configure};
use crate::doubt::{Choice, Setting};
use crate::event_time::loose::{self, Order};
use crate::event_time::{self, Candidates, DERIVED_FIELD, DerivedTime, Guess, Notation, words};
use crate::import::parse::{DateRewrite, Item};
use crate::import::run::Request;
use crate::input::Structure;
use crate::period::COMMIT_TIME;
use crate::spreadsheet::text;

const UNKNOWN_NOTATION: &str =
    "has an unknown notation; if it has year, month and day, describe it as for strftime";

/// Settings of a collection, by their names.
pub type TimeSettings = Vec<(String, Value)>;

/// How an import gives its records an event time.
#[derive(Default)]
pub struct TimeDecision {
    /// The settings that change.
    pub settings: TimeSettings,
    pub derived: Option<DerivedTime>,
}

/// The beginning of an input.
pub struct Beginning<'b> {
    pub items: &'b [Item],
    /// The documents of the items.
    pub documents: &'b [Object],
    /// Whether keys are hashes of values.
    pub has_content_keys: bool,
    pub table: Option<&'b Structure>,
    /// The names of the table's columns.
    pub columns: &'b [String],
    /// `None` for a pipe.
    pub glance: Option<&'b Glance>,
}

impl Beginning<'_> {
    pub fn values(&self, field: &str) -> Result<Vec<Value>> {
        self.items.iter().filter_map(|item| item.document.get(field).transpose()).collect()
    }

    /// The zone that the first document names in `field`.
    fn zone_in(&self, field: &str) -> Option<String> {
        let name = self.documents.first()?.get(field)?.as_str()?.trim();
        let is_known = name.contains('/') && EventTime::new("time", None, Some(name)).is_ok();
        words::zone(name).map(|it| it.zone).or(is_known.then_some(name)).map(str::to_owned)
    }

    /// The fields with the time of day and the zone, if `date` has only days.
    fn companions(
        &self,
        date: &str,
        format: Option<&str>,
        candidates: &Candidates<'_>,
    ) -> Result<Vec<String>> {
        let Some(clock) = candidates.clock_for(date, self.columns).filter(|it| *it != date) else {
            return Ok(Vec::new());
        };
        let read = |text: &str| {
            loose::read(text, format.and_then(Order::of)).or_else(|| loose::read_as(text, format?))
        };
        let first = self.values(date)?.iter().find_map(|it| read(&text(it)));
        if first.is_none_or(|it| it.clock.is_some()) {
            return Ok(Vec::new());
        }
        let is_zone = |name: &&String| {
            ["zon", "fus", "tz"].iter().any(|it| name.to_lowercase().contains(it))
                && self.zone_in(name).is_some()
        };
        Ok([clock.to_owned()]
            .into_iter()
            .chain(self.columns.iter().find(is_zone).cloned())
            .collect())
    }
}

impl Request {
    /// Decides the event time. Unless the user names it, only a collection without records gets one, and only from files.
    pub(super) fn decide_time(
        &self,
        input: &Beginning<'_>,
        info: Option<&CollectionInfo>,
    ) -> Result<TimeDecision> {
        let options = &self.options;
        let own = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        if options.time_field.as_deref() == Some(COMMIT_TIME) {
            let settings = Vec::from_iter(own.map(|_| ("time_field".to_owned(), Value::Null)));
            return Ok(TimeDecision { settings, derived: None });
        }
        let is_derived = own.is_some_and(|it| it.time_field.as_deref() == Some(DERIVED_FIELD));
        if let Some(earlier) = self.stored.profile.conversions.time.as_ref().filter(|_| is_derived)
        {
            let time = DerivedTime {
                fields: options
                    .time_field
                    .as_deref()
                    .map_or_else(|| earlier.fields.clone(), FieldPath::split_list),
                format: options.time_format.clone().or(earlier.format.clone()),
            };
            self.check_derived(input, &time)?;
            let zone = options
                .time_zone
                .clone()
                .filter(|it| Some(it) != own.and_then(|it| it.time_zone.as_ref()));
            let settings = Vec::from_iter(zone.map(|it| ("time_zone".to_owned(), it.into())));
            return Ok(TimeDecision { settings, derived: Some(time) });
        }
        if DateRewrite::of(options, info).is_some_and(|it| it.is_other()) {
            if options.on_existing == OnExisting::Revise {
                return Err(Error::invalid(format!(
                    "{TIME_FORMAT} differs from that of the stored records, so rows cannot revise them; write the dates as in earlier files"
                )));
            }
            self.messages.note("the dates are rewritten in the notation of the stored records");
        }
        if !options.names_time()
            && let Some(time) = own.map(|it| it.event_time()).transpose()?.flatten()
        {
            let format = own.and_then(|it| it.time_format.as_ref());
            self.check_order(input, &time, format)?;
            self.check_notation(input, &time, format)?;
            self.note_unread(input, &time)?;
            return Ok(TimeDecision::default());
        }
        // An export has its own settings.
        let is_settled =
            info.is_some_and(|it| it.records > 0) || input.items.iter().any(|it| it.is_numbered);
        match input.items.is_empty() || (is_settled && !options.names_time()) {
            true => Ok(TimeDecision::default()),
            false => self.choose_time(input, info),
        }
    }

    /// Finds the fields of the event time, and their notation.
    fn choose_time(
        &self,
        input: &Beginning<'_>,
        info: Option<&CollectionInfo>,
    ) -> Result<TimeDecision> {
        let options = &self.options;
        let own = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        let field = options.time_field.as_ref().or(own.and_then(|it| it.time_field.as_ref()));
        let own_format = own
            .filter(|it| it.time_field.as_ref() == field)
            .and_then(|it| it.time_format.as_deref());
        let format = options
            .time_format
            .as_deref()
            .filter(|_| DateRewrite::of(options, info).is_none())
            .or(own_format);
        let mut named = match field {
            // The name of one field can contain a comma.
            Some(field) if input.values(field)?.is_empty() => FieldPath::split_list(field),
            field => Vec::from_iter(field.cloned()),
        };
        let candidates = Candidates::of(input.documents);
        let guess = match &named[..] {
            [] => candidates.guesses(input.columns, format).next().transpose()?,
            [field] => event_time::of_field(field, &input.values(field)?, format)?,
            [first, ..] => {
                event_time::of_field(first, &joined_values(input.items, &named)?, format)?
            }
        };
        // A schema could refuse another field, and stored records would lack it.
        let may_derive =
            !options.as_is && info.is_none_or(|it| it.records == 0 && it.schema.is_none());
        let Some(guess) = guess else {
            if options.names_time() {
                let place =
                    field.map_or("the documents".to_owned(), |it| format!("the field {it:?}"));
                return Err(Error::invalid(format!(
                    "no times were recognised in {place}; check {TIME_FIELD} and {TIME_FORMAT}"
                )));
            }
            if let Some(field) = candidates.unread() {
                self.offer(field, Some("FORMAT"), UNKNOWN_NOTATION);
            }
            return Ok(TimeDecision::default());
        };
        let is_applied =
            options.names_time() || (input.glance.is_some() && (may_derive || !guess.is_loose));
        if !is_applied && guess.is_loose {
            self.offer(&guess.field, Some("FORMAT"), UNKNOWN_NOTATION);
            return Ok(TimeDecision::default());
        }
        let format = match self.settle_order(input, &guess)? {
            Notation::Default => None,
            Notation::Format(format) => Some(format),
            Notation::Ambiguous { day_first, month_first } => {
                self.offer(
                    &guess.field,
                    Some(&day_first),
                    "can be the event time; if the day is first",
                );
                self.offer(
                    &guess.field,
                    Some(&month_first),
                    "can be the event time; if the month is first",
                );
                return Ok(TimeDecision::default());
            }
        };
        if !is_applied {
            self.offer(&guess.field, format.as_deref(), "can be the event time; to use it");
            return Ok(TimeDecision::default());
        }
        if named.is_empty() {
            named.push(guess.field.clone());
            if may_derive {
                named.extend(input.companions(&guess.field, format.as_deref(), &candidates)?);
            }
        } else if named.len() > 1 && !may_derive {
            return Err(Error::invalid(format!(
                "several fields in {TIME_FIELD} add the field {DERIVED_FIELD} to each record; this needs a collection without records or a schema, and no {AS_IS}"
            )));
        }
        let is_derived = may_derive && (named.len() > 1 || guess.is_loose);
        let decision =
            self.report_time(input, info, DerivedTime { fields: named, format }, is_derived)?;
        if field.is_none() && input.table.is_some() && !is_derived {
            self.note_rival(input, &candidates, &guess)?;
        }
        Ok(decision)
    }

    /// Reports the call that chooses the next best column, if only its place has spoken against it.
    fn note_rival(
        &self,
        input: &Beginning<'_>,
        candidates: &Candidates<'_>,
        chosen: &Guess,
    ) -> Result<()> {
        let Some(rival) = candidates.rival_of(chosen, input.columns)? else { return Ok(()) };
        let call = configure(&self.name, &[("time_field", rival.as_str().into())]);
        self.messages.note(&format!("to use {rival:?} as the event time instead: {call}"));
        Ok(())
    }

    /// The notation of a guess, with the order of its numbers if the input shows it. For a table, an open order is a doubt.
    fn settle_order(&self, input: &Beginning<'_>, guess: &Guess) -> Result<Notation> {
        let Guess { field, notation, .. } = guess;
        let may_ask = self.options.names_time()
            || (input.glance.is_some() && (input.table.is_some() || guess.is_loose));
        let choice = |part: &str, format: &str| {
            Choice::new(format!("the {part} is first"), [Setting::TimeFormat(format.to_owned())])
        };
        let values = input.values(field)?;
        let choices = match notation {
            Notation::Ambiguous { day_first, month_first } => {
                match self.is_day_first(input, field)? {
                    Some(true) => return Ok(Notation::Format(day_first.clone())),
                    Some(false) => return Ok(Notation::Format(month_first.clone())),
                    None => Some([choice("day", day_first), choice("month", month_first)]),
                }
            }
            Notation::Format(format)
                if self.options.time_format.is_none()
                    && format.starts_with("%d")
                    && order::may_begin_with_year(&values) =>
            {
                let year_first = format.replace("%y", "%d").replacen("%d", "%y", 1);
                if order::begins_with_year(input, &values) {
                    return Ok(Notation::Format(year_first));
                }
                Some([choice("year", &year_first), choice("day", format)])
            }
            _ => None,
        };
        let Some(choices) = choices.filter(|_| may_ask) else { return Ok(notation.clone()) };
        let example = values
            .iter()
            .map(text)
            .min_by_key(|it| {
                loose::read(it, Some(Order::Day)) == loose::read(it, Some(Order::Month))
            })
            .unwrap_or_default();
        Err(self.tables.doubts.raise(
            format!("dates such as {example:?} in {field:?} can be read in two ways"),
            choices,
        ))
    }

    /// Reports the event time, and returns the settings for it. Unless it `is_derived`, `source` has one field.
    fn report_time(
        &self,
        input: &Beginning<'_>,
        info: Option<&CollectionInfo>,
        source: DerivedTime,
        is_derived: bool,
    ) -> Result<TimeDecision> {
        let own = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        let field = if is_derived { DERIVED_FIELD } else { &source.fields[0] };
        let format = source.format.clone().filter(|_| !is_derived);
        let found_zone = source.fields.last().and_then(|it| input.zone_in(it));
        let zone = self
            .options
            .time_zone
            .clone()
            .or(own.and_then(|it| it.time_zone.clone()))
            .or(found_zone);
        let time = EventTime::new(field, format.as_deref(), zone.as_deref())?;
        let elsewhere = EventTime::new(field, format.as_deref(), Some("Asia/Kathmandu"))?;
        let first = match is_derived {
            true => source.of(&input.items[0].document)?.map(Value::from),
            false => input.values(field)?.into_iter().next(),
        };

        let names: Vec<String> = source.fields.iter().map(|it| format!("{it:?}")).collect();
        let mut parts = vec![format!("the event time is {}", names.join(" with "))];
        parts.extend(source.format.iter().map(|it| format!("written as {it}")));
        parts.extend(is_derived.then(|| format!("and is stored in {DERIVED_FIELD}")));
        if let Some(zone) = &zone {
            parts.push(format!("in the zone {zone}"));
        } else if first
            .is_some_and(|it| !time.is_date_only(&it) && time.read(&it) != elsewhere.read(&it))
        {
            parts.push("in UTC unless you configure time_zone".to_owned());
        }
        parts.extend(
            info.filter(|it| it.records > 0).map(|_| "also for the stored records".to_owned()),
        );
        self.messages.note(&parts.join(", "));
        if is_derived {
            self.messages.note(&format!(
                "use {DERIVED_FIELD} to filter and sort by time, because {} is not compared as a time",
                names[0]
            ));
        }
        match is_derived {
            true => self.check_derived(input, &source)?,
            false => self.note_unread(input, &time)?,
        }

        let wanted = [Some(field.to_owned()), format, zone];
        let present = own
            .map(|it| [it.time_field.clone(), it.time_format.clone(), it.time_zone.clone()])
            .unwrap_or_default();
        let all = ["time_field", "time_format", "time_zone"].into_iter().zip(wanted).zip(present);
        let changed = all.filter(|((_, new), old)| new != old);
        let settings = changed
            .map(|((name, new), _)| (name.to_owned(), new.map_or(Value::Null, Value::from)))
            .collect();
        Ok(TimeDecision { settings, derived: is_derived.then_some(source) })
    }

    /// Reports the call that makes a field the event time.
    fn offer(&self, field: &str, format: Option<&str>, what: &str) {
        let mut settings = vec![("time_field", field.into())];
        settings.extend(format.map(|format| ("time_format", format.into())));
        self.messages.note(&format!(
            "queries use the time of the import. {field:?} {what}: {}",
            configure(&self.name, &settings)
        ));
    }
}

/// The values of `fields` with spaces between them, for each item that has all of them.
fn joined_values(items: &[Item], fields: &[String]) -> Result<Vec<Value>> {
    let mut joined = Vec::new();
    for item in items {
        let values =
            fields.iter().map(|it| item.document.get(it)).collect::<Result<Option<Vec<_>>>>()?;
        joined.extend(values.map(|it| Value::from(Vec::from_iter(it.iter().map(text)).join(" "))));
    }
    Ok(joined)
}
