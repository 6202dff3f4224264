//! Decides the event time of the collection that an import writes to.

use blockdb::unstable::collections::{EventTime, FieldPath};
use blockdb::{CollectionInfo, Error, Object, Result, Value};

use super::{FileLookahead, copied_time, date_order};
use crate::OnExisting;
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::lenient_parser::{self, DateOrder};
use crate::event_time::{
    self, DERIVED_TIME_FIELD, TimeDerivation, TimeFieldCandidates, TimeFieldGuess, TimeNotation,
    date_words, zones,
};
use crate::import::parse::{DateRewrite, ImportItem};
use crate::import::run::ImportRequest;
use crate::input::TableStructure;
use crate::observer::MessageSink;
use crate::option_names::{
    AS_IS_OPTION, TIME_FIELD, TIME_FORMAT, TIME_ZONE, format_configure_call,
};
use crate::period::COMMIT_TIME_FIELD;
use crate::spreadsheet::value_to_text;

const UNKNOWN_NOTATION: &str =
    "has an unknown notation; if it has year, month and day, describe it as for strftime";

/// Settings of a collection, by their names.
pub type TimeSettings = Vec<(String, Value)>;

/// How an import gives its records an event time.
#[derive(Default)]
pub struct TimeDecision {
    /// The settings that change.
    pub settings: TimeSettings,
    /// Set if the event time is computed from other fields, and is stored in a field of its own.
    pub derived: Option<TimeDerivation>,
}

/// The beginning of an input.
pub struct InputSample<'b> {
    pub items: &'b [ImportItem],
    /// The documents of the items.
    pub documents: &'b [Object],
    /// Whether keys are hashes of values.
    pub has_content_keys: bool,
    pub table: Option<&'b TableStructure>,
    /// The names of the table's columns.
    pub columns: &'b [String],
    /// `None` for a pipe.
    pub lookahead: Option<&'b FileLookahead>,
}

impl InputSample<'_> {
    pub fn values(&self, field: &str) -> Result<Vec<Value>> {
        self.items.iter().filter_map(|item| item.document.get(field).transpose()).collect()
    }

    /// The zone that the first document names in `field`.
    fn zone_in(&self, field: &str) -> Option<String> {
        let name = self.documents.first()?.get(field)?.as_str()?.trim();
        let is_known = name.contains('/') && EventTime::new("time", None, Some(name)).is_ok();
        date_words::find_zone(name)
            .map(|it| it.zone)
            .or(is_known.then_some(name))
            .map(str::to_owned)
    }

    /// The zone in the header of one of these columns.
    fn header_zone(&self, fields: &[String]) -> Option<String> {
        self.table.and_then(|_| fields.iter().find_map(|it| zones::zone_in_header(it)))
    }

    /// The fields with the time of day and the zone, if `date` has only days.
    fn time_of_day_and_zone_fields(
        &self,
        date: &str,
        format: Option<&str>,
        candidates: &TimeFieldCandidates<'_>,
        messages: &MessageSink,
    ) -> Result<Vec<String>> {
        let Some(time_of_day_field) =
            candidates.find_time_of_day_field(date, self.columns).filter(|it| *it != date)
        else {
            return Ok(Vec::new());
        };
        let read = |text: &str| {
            lenient_parser::parse(text, format.and_then(DateOrder::from_format))
                .or_else(|| lenient_parser::parse_with_format(text, format?))
        };
        let first_parsed_time = self.values(date)?.iter().find_map(|it| read(&value_to_text(it)));
        if first_parsed_time.is_none_or(|it| it.time_of_day.is_some()) {
            return Ok(Vec::new());
        }
        let is_zone_column =
            |name: &&String| ["zon", "fus", "tz"].iter().any(|it| name.to_lowercase().contains(it));
        let first_cell = |name: &str| Some(self.documents.first()?.get(name)?.as_str()?.trim());
        let has_known_zone = |name: &&String| {
            self.zone_in(name).is_some() || first_cell(name).and_then(zones::parse_zone).is_some()
        };
        let zone_field = self.columns.iter().filter(is_zone_column).find(has_known_zone);
        let is_time_zone =
            |name: &&String| is_zone_column(name) && date_words::is_time_of_day_name(name);
        if zone_field.is_none()
            && let Some(name) = self.columns.iter().find(is_time_zone)
            && let Some(zone) = first_cell(name)
        {
            messages.note(&format!(
                "the zone \"{zone:.40}\" in {name:?} is unknown or has several meanings, so the column is not used; name the zone with {TIME_ZONE}"
            ));
        }
        Ok([time_of_day_field.to_owned()].into_iter().chain(zone_field.cloned()).collect())
    }
}

impl ImportRequest {
    /// Decides the event time. Unless the user names it, only a collection without records gets one, and only from files.
    pub(super) fn decide_time(
        &self,
        input: &InputSample<'_>,
        info: Option<&CollectionInfo>,
    ) -> Result<TimeDecision> {
        let options = &self.options;
        let stored_settings = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        if options.time_field.as_deref() == Some(COMMIT_TIME_FIELD) {
            let settings =
                Vec::from_iter(stored_settings.map(|_| ("time_field".to_owned(), Value::Null)));
            return Ok(TimeDecision { settings, derived: None });
        }
        let is_derived =
            stored_settings.is_some_and(|it| it.time_field.as_deref() == Some(DERIVED_TIME_FIELD));
        if let Some(earlier) =
            self.stored_import_profile.profile.conversions.time.as_ref().filter(|_| is_derived)
        {
            let fields = options.time_field.as_deref().map(FieldPath::split_list);
            let other_fields = fields.filter(|it| *it != earlier.fields);
            let time = TimeDerivation {
                zone: other_fields
                    .as_deref()
                    .map_or(earlier.zone.clone(), |it| input.header_zone(it)),
                fields: other_fields.unwrap_or_else(|| earlier.fields.clone()),
                format: options.time_format.clone().or(earlier.format.clone()),
            };
            self.check_derived_time(input, &time)?;
            let zone = options
                .time_zone
                .clone()
                .filter(|it| Some(it) != stored_settings.and_then(|it| it.time_zone.as_ref()));
            let settings = Vec::from_iter(zone.map(|it| ("time_zone".to_owned(), it.into())));
            return Ok(TimeDecision { settings, derived: Some(time) });
        }
        if is_derived && let Some(time) = self.derivation_for_copy(input)? {
            return Ok(TimeDecision { settings: Vec::new(), derived: Some(time) });
        }
        if DateRewrite::from_options(options, info).is_some_and(|it| it.formats_differ()) {
            if options.on_existing == OnExisting::Revise {
                return Err(Error::invalid(format!(
                    "{TIME_FORMAT} differs from that of the stored records, so rows cannot revise them; write the dates as in earlier files"
                )));
            }
            self.messages.note("the dates are rewritten in the notation of the stored records");
        }
        // Naming the collection's field confirms it for a file that lacks it.
        if let Some(field) = options.time_field.as_deref()
            && stored_settings.is_some_and(|it| it.time_field.as_deref() == Some(field))
            && input.values(field)?.is_empty()
        {
            self.note_undated(input, field);
            return Ok(TimeDecision::default());
        }
        if !options.has_time_options()
            && let Some(time) = stored_settings.map(|it| it.event_time()).transpose()?.flatten()
        {
            let format = stored_settings.and_then(|it| it.time_format.as_ref());
            self.check_date_order(input, &time, format)?;
            self.check_notation(input, &time, format)?;
            self.note_unparsed_time(input, &time)?;
            return Ok(TimeDecision::default());
        }
        // An export has its own settings, unless it is a table.
        let has_fixed_time_settings = info.is_some_and(|it| it.records > 0)
            || input.items.iter().any(|it| it.has_revision_number && !it.is_exported_row());
        match input.items.is_empty() || (has_fixed_time_settings && !options.has_time_options()) {
            true => Ok(TimeDecision::default()),
            false => self.choose_time(input, info),
        }
    }

    /// A copy of a collection has the computed times, but does not know their source. Finds it in a file that lacks them.
    fn derivation_for_copy(&self, input: &InputSample<'_>) -> Result<Option<TimeDerivation>> {
        let is_copied = |it: &ImportItem| it.has_revision_number || it.is_exported_row();
        if self.options.as_is
            || self.options.time_field.is_some()
            || input.lookahead.is_none()
            || input.items.iter().any(is_copied)
            || !input.values(DERIVED_TIME_FIELD)?.is_empty()
        {
            return Ok(None);
        }
        let candidates = TimeFieldCandidates::from_documents(input.documents);
        let mut guesses =
            candidates.likely_time_fields(input.columns, self.options.time_format.as_deref());
        let Some(guess) = guesses.next().transpose()? else { return Ok(None) };
        let format = match self.resolve_date_order(input, &guess)? {
            TimeNotation::Default => None,
            TimeNotation::Format(format) => Some(format),
            TimeNotation::Ambiguous { .. } => return Ok(None),
        };
        let mut fields = vec![guess.field.clone()];
        fields.extend(input.time_of_day_and_zone_fields(
            &guess.field,
            format.as_deref(),
            &candidates,
            &self.messages,
        )?);
        self.messages.note(&format!("{DERIVED_TIME_FIELD} is computed from {:?}", guess.field));
        Ok(Some(TimeDerivation { zone: input.header_zone(&fields), fields, format }))
    }

    /// Finds the fields of the event time, and their notation.
    fn choose_time(
        &self,
        input: &InputSample<'_>,
        info: Option<&CollectionInfo>,
    ) -> Result<TimeDecision> {
        let options = &self.options;
        let stored_settings = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        let field =
            options.time_field.as_ref().or(stored_settings.and_then(|it| it.time_field.as_ref()));
        let stored_format = stored_settings
            .filter(|it| it.time_field.as_ref() == field)
            .and_then(|it| it.time_format.as_deref());
        let format = options
            .time_format
            .as_deref()
            .filter(|_| DateRewrite::from_options(options, info).is_none())
            .or(stored_format);
        let mut time_fields = match field {
            // The name of one field can contain a comma.
            Some(field) if input.values(field)?.is_empty() => FieldPath::split_list(field),
            field => Vec::from_iter(field.cloned()),
        };
        let candidates = TimeFieldCandidates::from_documents(input.documents);
        let copied =
            copied_time::find(input, &candidates)?.filter(|_| field.is_none() && format.is_none());
        if let Some(offset) = copied.as_ref().and_then(|it| it.offset.as_ref())
            && options.time_zone.is_none()
        {
            let call =
                format_configure_call(&self.collection_name, &[("time_zone", "ZONE".into())]);
            self.messages.note(&format!(
                "the exported collection has a time zone with the offset {offset}, whose name the file lacks; to set it: {call}"
            ));
        }
        let guess = match &time_fields[..] {
            [] if copied.is_some() => copied.as_ref().map(|it| it.guess.clone()),
            [] => candidates.likely_time_fields(input.columns, format).next().transpose()?,
            [field] => event_time::guess_for_field(field, &input.values(field)?, format)?,
            [first, ..] => event_time::guess_for_field(
                first,
                &joined_values(input.items, &time_fields)?,
                format,
            )?,
        };
        // A schema could refuse another field, and stored records would lack it.
        // With `as_is`, documents have to be stored unchanged.
        let may_derive = !options.as_is
            && !input.items.iter().any(ImportItem::is_exported_row)
            && info.is_none_or(|it| it.records == 0 && it.schema.is_none());
        let Some(guess) = guess else {
            if options.has_time_options() {
                let location =
                    field.map_or("the documents".to_owned(), |it| format!("the field {it:?}"));
                return Err(Error::invalid(format!(
                    "no times were recognised in {location}; check {TIME_FIELD} and {TIME_FORMAT}"
                )));
            }
            if let Some(field) = candidates.unparsed_time_field() {
                self.suggest_time_field(field, Some("FORMAT"), UNKNOWN_NOTATION);
            }
            return Ok(TimeDecision::default());
        };
        let should_apply_guess = options.has_time_options()
            || (input.lookahead.is_some() && (may_derive || !guess.needs_lenient_parsing));
        if !should_apply_guess && guess.needs_lenient_parsing {
            self.suggest_time_field(&guess.field, Some("FORMAT"), UNKNOWN_NOTATION);
            return Ok(TimeDecision::default());
        }
        let format = match self.resolve_date_order(input, &guess)? {
            TimeNotation::Default => None,
            TimeNotation::Format(format) => Some(format),
            TimeNotation::Ambiguous { day_first, month_first } => {
                self.suggest_time_field(
                    &guess.field,
                    Some(&day_first),
                    "can be the event time; if the day is first",
                );
                self.suggest_time_field(
                    &guess.field,
                    Some(&month_first),
                    "can be the event time; if the month is first",
                );
                return Ok(TimeDecision::default());
            }
        };
        if !should_apply_guess {
            self.suggest_time_field(
                &guess.field,
                format.as_deref(),
                "can be the event time; to use it",
            );
            return Ok(TimeDecision::default());
        }
        if time_fields.is_empty() {
            time_fields.push(guess.field.clone());
            if may_derive {
                time_fields.extend(input.time_of_day_and_zone_fields(
                    &guess.field,
                    format.as_deref(),
                    &candidates,
                    &self.messages,
                )?);
            }
        } else if time_fields.len() > 1 && !may_derive {
            return Err(Error::invalid(format!(
                "several fields in {TIME_FIELD} add the field {DERIVED_TIME_FIELD} to each record; this needs a collection without records or a schema, and no {AS_IS_OPTION}"
            )));
        }
        // The collection's zone also says where days begin, so it must not move the times of such a column.
        let zone = input.header_zone(&time_fields);
        let has_own_zone =
            zone.is_some() && has_local_times(input, &guess.field, format.as_deref())?;
        let is_derived =
            may_derive && (time_fields.len() > 1 || guess.needs_lenient_parsing || has_own_zone);
        let source = TimeDerivation { fields: time_fields, format, zone };
        let decision = self.report_time(input, info, source.clone(), is_derived)?;
        if field.is_none() && copied.is_none() {
            self.note_alternatives(
                &candidates.alternatives(&source.fields, input.columns)?,
                &source,
                is_derived,
            );
        }
        Ok(decision)
    }

    /// The notation of a guess, with the order of its numbers if the input shows it. For a table, an unknown
    /// order is an ambiguity error.
    fn resolve_date_order(
        &self,
        input: &InputSample<'_>,
        guess: &TimeFieldGuess,
    ) -> Result<TimeNotation> {
        let TimeFieldGuess { field, notation, .. } = guess;
        let may_ask = self.options.has_time_options()
            || (input.lookahead.is_some()
                && (input.table.is_some() || guess.needs_lenient_parsing));
        let choice = |part: &str, format: &str| {
            AmbiguityChoice::new(
                format!("the {part} is first"),
                [ImportSetting::TimeFormat(format.to_owned())],
            )
        };
        let values = input.values(field)?;
        let choices = match notation {
            TimeNotation::Ambiguous { day_first, month_first } => {
                match self.is_day_first(input, field)? {
                    Some(true) => return Ok(TimeNotation::Format(day_first.clone())),
                    Some(false) => return Ok(TimeNotation::Format(month_first.clone())),
                    None => Some([choice("day", day_first), choice("month", month_first)]),
                }
            }
            TimeNotation::Format(format)
                if self.options.time_format.is_none()
                    && format.starts_with("%d")
                    && date_order::may_begin_with_year(&values) =>
            {
                let year_first = format.replace("%y", "%d").replacen("%d", "%y", 1);
                if date_order::begins_with_year(input, &values) {
                    return Ok(TimeNotation::Format(year_first));
                }
                Some([choice("year", &year_first), choice("day", format)])
            }
            _ => None,
        };
        let Some(choices) = choices.filter(|_| may_ask) else { return Ok(notation.clone()) };
        let example = values
            .iter()
            .map(value_to_text)
            .min_by_key(|it| {
                lenient_parser::parse(it, Some(DateOrder::DayFirst))
                    == lenient_parser::parse(it, Some(DateOrder::MonthFirst))
            })
            .unwrap_or_default();
        Err(self.table_options.doubts.record_and_make_error(
            format!("dates such as {example:?} in {field:?} can be read in two ways"),
            choices,
        ))
    }

    /// Reports the event time, and returns the settings for it. Unless it `is_derived`, `source` has one field.
    fn report_time(
        &self,
        input: &InputSample<'_>,
        info: Option<&CollectionInfo>,
        source: TimeDerivation,
        is_derived: bool,
    ) -> Result<TimeDecision> {
        let stored_settings = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        let field = if is_derived { DERIVED_TIME_FIELD } else { &source.fields[0] };
        let format = source.format.clone().filter(|_| !is_derived);
        let header_zone =
            source.zone.clone().filter(|it| EventTime::new(field, None, Some(it)).is_ok());
        let found_zone = source.fields.last().and_then(|it| input.zone_in(it)).or(header_zone);
        let zone = self
            .options
            .time_zone
            .clone()
            .or(stored_settings.and_then(|it| it.time_zone.clone()))
            .or(found_zone);
        let time = EventTime::new(field, format.as_deref(), zone.as_deref())?;
        let first = match is_derived {
            true => source.event_time_of(&input.items[0].document)?.map(Value::from),
            false => input.values(field)?.into_iter().next(),
        };

        let names: Vec<String> = source.fields.iter().map(|it| format!("{it:?}")).collect();
        let mut parts = vec![format!("the event time is {}", names.join(" with "))];
        parts.extend(source.format.iter().map(|it| format!("written as {it}")));
        parts.extend(is_derived.then(|| format!("and is stored in {DERIVED_TIME_FIELD}")));
        if let Some(column_zone) = source.zone.as_ref().filter(|_| is_derived) {
            parts.push(format!("in the zone {column_zone} of its header"));
            parts.push(format!("and days begin in {}", zone.as_deref().unwrap_or("UTC")));
        } else if let Some(zone) = &zone {
            parts.push(format!("in the zone {zone}"));
        } else if first.as_ref().is_some_and(|it| is_local_time(it, format.as_deref())) {
            parts.push("in UTC unless you configure time_zone".to_owned());
        } else if first.is_some_and(|it| {
            let time = lenient_parser::parse(&value_to_text(&it), Some(DateOrder::DayFirst));
            time.and_then(|it| it.offset_seconds).is_some_and(|it| it != 0)
        }) {
            parts.push("and days begin in UTC unless you configure time_zone".to_owned());
        }
        parts.extend(
            info.filter(|it| it.records > 0).map(|_| "also for the stored records".to_owned()),
        );
        self.messages.note(&parts.join(", "));
        if is_derived {
            self.messages.note(&format!(
                "use {DERIVED_TIME_FIELD} to filter and sort by time, because {} is not compared as a time",
                names[0]
            ));
        }
        match is_derived {
            true => self.check_derived_time(input, &source)?,
            false => self.note_unparsed_time(input, &time)?,
        }

        let new_values = [Some(field.to_owned()), format, zone];
        let current_values = stored_settings
            .map(|it| [it.time_field.clone(), it.time_format.clone(), it.time_zone.clone()])
            .unwrap_or_default();
        let all = ["time_field", "time_format", "time_zone"]
            .into_iter()
            .zip(new_values)
            .zip(current_values);
        let changed = all.filter(|((_, new), old)| new != old);
        let settings = changed
            .map(|((name, new), _)| (name.to_owned(), new.map_or(Value::Null, Value::from)))
            .collect();
        Ok(TimeDecision { settings, derived: is_derived.then_some(source) })
    }
}

/// Whether a value has a time of day, but no offset.
fn is_local_time(value: &Value, format: Option<&str>) -> bool {
    let in_zone = |zone| EventTime::new("time", format, Some(zone)).ok();
    in_zone("UTC").zip(in_zone("Asia/Kathmandu")).is_some_and(|(utc, other)| {
        !utc.is_date_only(value) && utc.read(value) != other.read(value)
    })
}

fn has_local_times(input: &InputSample<'_>, field: &str, format: Option<&str>) -> Result<bool> {
    Ok(input.values(field)?.first().is_some_and(|it| is_local_time(it, format)))
}

/// The values of `fields` with spaces between them, for each item that has all of them.
fn joined_values(items: &[ImportItem], fields: &[String]) -> Result<Vec<Value>> {
    let mut joined = Vec::new();
    for item in items {
        let values =
            fields.iter().map(|it| item.document.get(it)).collect::<Result<Option<Vec<_>>>>()?;
        joined.extend(
            values.map(|it| Value::from(Vec::from_iter(it.iter().map(value_to_text)).join(" "))),
        );
    }
    Ok(joined)
}
