//! Decides the event time of the collection that an import writes to.

use std::collections::BTreeSet;

use blockdb::hosting::collections::EventTime;
use blockdb::{CollectionInfo, Error, Object, Result, Value};

use super::Glance;
use crate::OnExisting;
use crate::advice::{TIME_FIELD, TIME_FORMAT, configure};
use crate::doubt::{Choice, Setting};
use crate::event_time::{self, Candidates, Guess, Notation};
use crate::import::parse::{DateRewrite, Item};
use crate::import::run::Request;
use crate::input::{Decimal, Structure};
use crate::period::COMMIT_TIME;
use crate::spreadsheet::text;

const DAY_US: i64 = 86_400_000_000;
/// The days that a monthly statement spans at most.
const STATEMENT_DAYS: i64 = 45;

/// Settings of a collection, by their names.
pub type TimeSettings = Vec<(String, Value)>;

/// The beginning of an input.
pub struct Beginning<'b> {
    pub items: &'b [Item],
    pub table: Option<&'b Structure>,
    /// The names of the table's columns.
    pub columns: &'b [String],
    /// `None` for a pipe.
    pub glance: Option<&'b Glance>,
}

impl Beginning<'_> {
    fn values(&self, field: &str) -> Result<Vec<Value>> {
        self.items.iter().filter_map(|item| item.document.get(field).transpose()).collect()
    }
}

impl Request {
    /// The settings of the event time that the collection gets. Unless the user names them, only a collection without records gets any,
    /// and only from files.
    pub(super) fn decide_time(
        &self,
        input: &Beginning<'_>,
        info: Option<&CollectionInfo>,
    ) -> Result<TimeSettings> {
        let options = &self.options;
        let own = info.map(|info| &info.settings).filter(|it| it.time_field.is_some());
        if options.time_field.as_deref() == Some(COMMIT_TIME) {
            return Ok(Vec::from_iter(own.map(|_| ("time_field".to_owned(), Value::Null))));
        }
        let is_asked = options.names_time();
        let is_rewritten = DateRewrite::of(options, info).is_some();
        if is_rewritten {
            if options.on_existing == OnExisting::Revise {
                return Err(Error::invalid(format!(
                    "{TIME_FORMAT} differs from that of the stored records, so rows cannot revise them; write the dates as in earlier files"
                )));
            }
            self.messages.note("the dates are rewritten in the notation of the stored records");
        }
        if !is_asked && let Some(time) = own.map(|it| it.event_time()).transpose()?.flatten() {
            self.check_order(input, &time, own.and_then(|it| it.time_format.as_ref()))?;
            self.check_notation(input, &time)?;
            return self.note_unread(input, &time).map(|()| Vec::new());
        }
        // An export has its own settings.
        let is_settled =
            info.is_some_and(|it| it.records > 0) || input.items.iter().any(|it| it.is_numbered);
        if input.items.is_empty() || (is_settled && !is_asked) {
            return Ok(Vec::new());
        }

        // Find the field and its notation.
        let field = options.time_field.as_ref().or(own.and_then(|it| it.time_field.as_ref()));
        let own_format = own
            .filter(|it| it.time_field.as_ref() == field)
            .and_then(|it| it.time_format.as_deref());
        let format = options.time_format.as_deref().filter(|_| !is_rewritten).or(own_format);
        let documents: Vec<Object> = input.items.iter().map(|it| it.document.to_object()).collect();
        let candidates = Candidates::of(&documents);
        let guess = match field {
            Some(field) => event_time::of_field(field, &input.values(field)?, format)?,
            None => candidates.guesses(input.columns, format).next().transpose()?,
        };
        let Some(Guess { field, notation }) = guess else {
            if is_asked {
                let place =
                    field.map_or("the documents".to_owned(), |it| format!("the field {it:?}"));
                return Err(Error::invalid(format!(
                    "no times were recognised in {place}; check {TIME_FIELD} and {TIME_FORMAT}"
                )));
            }
            if let Some(field) = candidates.unread() {
                self.offer(field, Some("FORMAT"), "has an unknown notation; if it has year, month and day, describe it as for strftime");
            }
            return Ok(Vec::new());
        };
        let is_applied = is_asked || input.glance.is_some();
        let format = match notation {
            Notation::Default => None,
            Notation::Format(format) => Some(format),
            Notation::Ambiguous { day_first, month_first } => {
                match self.is_day_first(input, &candidates, &field, [&day_first, &month_first])? {
                    Some(true) => Some(day_first),
                    Some(false) => Some(month_first),
                    None if is_asked || (is_applied && input.table.is_some()) => {
                        let example = input
                            .values(&field)?
                            .first()
                            .map(|it| text(it).into_owned())
                            .unwrap_or_default();
                        let choices = [
                            Choice::new("the day is first", [Setting::TimeFormat(day_first)]),
                            Choice::new("the month is first", [Setting::TimeFormat(month_first)]),
                        ];
                        return Err(self.tables.doubts.raise(
                            format!(
                                "dates such as {example:?} in {field:?} can be read in two ways"
                            ),
                            choices,
                        ));
                    }
                    None => {
                        self.offer(
                            &field,
                            Some(&day_first),
                            "can be the event time; if the day is first",
                        );
                        self.offer(
                            &field,
                            Some(&month_first),
                            "can be the event time; if the month is first",
                        );
                        return Ok(Vec::new());
                    }
                }
            }
        };
        if !is_applied {
            self.offer(&field, format.as_deref(), "can be the event time; to use it");
            return Ok(Vec::new());
        }

        // Report the decision.
        let zone = options.time_zone.clone().or(own.and_then(|it| it.time_zone.clone()));
        let time = EventTime::new(&field, format.as_deref(), zone.as_deref())?;
        let elsewhere = EventTime::new(&field, format.as_deref(), Some("Asia/Kathmandu"))?;
        let is_local = input
            .values(&field)?
            .first()
            .is_some_and(|it| !time.is_day(it) && time.read(it) != elsewhere.read(it));
        let written = format.as_ref().map(|it| format!(", written as {it}")).unwrap_or_default();
        let place =
            if is_local && zone.is_none() { ", in UTC unless you configure time_zone" } else { "" };
        let clock =
            input.columns.iter().find(|it| **it != field && it.to_lowercase().ends_with("time"));
        let is_day = input.values(&field)?.first().is_some_and(|it| time.is_day(it));
        let unused = clock
            .filter(|_| is_day)
            .map(|it| format!("; it is only the day, without {it:?}"))
            .unwrap_or_default();
        let stored = if info.is_some_and(|it| it.records > 0) {
            ", also for the stored records"
        } else {
            ""
        };
        self.messages.note(&format!("the event time is {field:?}{written}{place}{stored}{unused}"));
        self.note_unread(input, &time)?;
        let wanted = [Some(field), format, zone];
        let present = own
            .map(|it| [it.time_field.clone(), it.time_format.clone(), it.time_zone.clone()])
            .unwrap_or_default();
        let changes =
            ["time_field", "time_format", "time_zone"].into_iter().zip(wanted).zip(present);
        Ok(changes
            .filter(|((_, new), old)| new != old)
            .map(|((name, new), _)| (name.to_owned(), new.map_or(Value::Null, Value::from)))
            .collect())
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

    /// Returns a doubt if the last file had another notation than its collection, and both read these dates differently.
    fn check_order(
        &self,
        input: &Beginning<'_>,
        time: &EventTime,
        own: Option<&String>,
    ) -> Result<()> {
        let last = self.stored.profile.time_format.as_ref().filter(|_| input.glance.is_some());
        let Some((last, own)) = last.zip(own) else { return Ok(()) };
        let field = time.field().as_str();
        let other = EventTime::new(field, Some(last), None)?;
        let time = EventTime::new(field, Some(own), None)?;
        let values = input.values(field)?;
        let fits_both = values.iter().all(|it| time.read(it).is_some() == other.read(it).is_some());
        if !fits_both || values.iter().all(|it| time.read(it) == other.read(it)) {
            return Ok(());
        }
        let choices = [last, own].map(|it| {
            Choice::new(format!("they are written as {it}"), [Setting::TimeFormat(it.clone())])
        });
        Err(self
            .tables
            .doubts
            .raise(format!("the dates in {field:?} fit both notations of earlier files"), choices))
    }

    /// Returns a doubt if another notation reads the dates of a table better than that of its collection.
    fn check_notation(&self, input: &Beginning<'_>, time: &EventTime) -> Result<()> {
        if input.table.is_none() || input.glance.is_none() || self.options.as_is {
            return Ok(());
        }
        let field = time.field().as_str();
        let values = input.values(field)?;
        let Some(example) = values.iter().find(|it| time.read(it).is_none()) else { return Ok(()) };
        let formats = match event_time::of_field(field, &values, None)?.map(|it| it.notation) {
            Some(Notation::Format(format)) => vec![format],
            Some(Notation::Ambiguous { day_first, month_first }) => vec![day_first, month_first],
            Some(Notation::Default) | None => return Ok(()),
        };
        let count = |time: &EventTime| values.iter().filter_map(|it| time.read(it)).count();
        if count(&EventTime::new(field, Some(&formats[0]), None)?) <= count(time) {
            return Ok(());
        }
        let choices = formats.into_iter().map(|it| {
            Choice::new(format!("read them as {it}, and rewrite them"), [Setting::TimeFormat(it)])
        });
        let choices: Vec<Choice> =
            choices.chain([Choice::new("store them unchanged", [Setting::AsIs])]).collect();
        let cause = format!(
            "dates such as \"{:.40}\" in {field:?} do not fit the collection's time_format",
            text(example)
        );
        Err(self.tables.doubts.raise(cause, choices))
    }

    /// Reports the first value that is not a time, because periods leave its record out.
    fn note_unread(&self, input: &Beginning<'_>, time: &EventTime) -> Result<()> {
        let field = time.field().as_str();
        let values = input.values(field)?;
        if let Some(value) =
            values.iter().find(|it| !text(it).trim().is_empty() && time.read(it).is_none())
        {
            self.messages.note(&format!("\"{:.40}\" in {field:?} does not fit the collection's time_format, so such records have no event time", text(value)));
        } else if values.is_empty()
            && input.table.is_some()
            && !input.items.iter().any(Item::is_exported_row)
            && !input.items.is_empty()
        {
            self.messages.note(&format!("the rows lack {field:?}, so they have no event time"));
        }
        Ok(())
    }

    /// Whether dates begin with the day. `formats` has this reading, and then the other. Returns `None` if nothing shows it.
    fn is_day_first(
        &self,
        input: &Beginning<'_>,
        candidates: &Candidates<'_>,
        field: &str,
        formats: [&str; 2],
    ) -> Result<Option<bool>> {
        let day_first = EventTime::new(field, Some(formats[0]), None)?;
        let month_first = EventTime::new(field, Some(formats[1]), None)?;
        let shown_by = |value: &Value| {
            let is_day_first = day_first.read(value.as_str().map(|_| value)?).is_some();
            (is_day_first != month_first.read(value).is_some()).then_some(is_day_first)
        };
        let in_columns: BTreeSet<bool> =
            candidates.fields.values().flatten().filter_map(|it| shown_by(it)).collect();
        if !in_columns.is_empty() {
            return Ok(in_columns.first().copied().filter(|_| in_columns.len() == 1));
        }
        if let Some(is_day_first) = input.table.and_then(|it| it.is_day_first) {
            return Ok(Some(is_day_first));
        }
        // Countries with a decimal comma write the day first.
        if input
            .table
            .iter()
            .flat_map(|it| &it.columns)
            .any(|it| it.findings.proves_decimal && it.decimal == Decimal::Comma)
        {
            return Ok(Some(true));
        }
        let Some(glance) = input.glance else { return Ok(None) };
        let mut days = [BTreeSet::new(), BTreeSet::new()];
        for item in glance.paths.iter().flat_map(|path| glance.items(path)) {
            if self.messages.observer.is_cancelled() {
                return Err(Error::new(blockdb::Code::Unavailable, "the import was interrupted"));
            }
            let Some(value) = item.document.get(field)? else { continue };
            if let Some(is_day_first) = shown_by(&value) {
                return Ok(Some(is_day_first));
            }
            for (days, time) in days.iter_mut().zip([&day_first, &month_first]) {
                days.extend(time.read(&value).map(|it| it.micros().div_euclid(DAY_US)));
            }
        }
        let [by_day, by_month] = days.map(|days| is_statement(&Vec::from_iter(days)));
        Ok((by_day != by_month).then_some(by_day))
    }
}

/// Whether sorted days are those of one statement. Even distances could also be those of a monthly or quarterly payment.
fn is_statement(days: &[i64]) -> bool {
    let gaps: Vec<i64> = days.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.len() > 2
        && gaps.iter().sum::<i64>() <= STATEMENT_DAYS
        && gaps.iter().any(|gap| *gap != gaps[0])
}
