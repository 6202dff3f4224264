//! Checks that the times of a later file fit the way in which its collection reads them.

use blockdb::hosting::collections::EventTime;
use blockdb::{Result, Value};

use super::time::Beginning;
use crate::OnExisting;
use crate::advice::configure;
use crate::doubt::{Choice, Setting};
use crate::event_time::loose::{self, Order};
use crate::event_time::{self, DerivedTime, Notation};
use crate::import::parse::Item;
use crate::import::run::Request;
use crate::spreadsheet::text;

impl Request {
    /// Returns a doubt if the last file had another notation than its collection, and both read these dates differently.
    pub(super) fn check_order(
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
    pub(super) fn check_notation(
        &self,
        input: &Beginning<'_>,
        time: &EventTime,
        own: Option<&String>,
    ) -> Result<()> {
        if input.table.is_none() || input.glance.is_none() || self.options.as_is {
            return Ok(());
        }
        let field = time.field().as_str();
        let values = input.values(field)?;
        // Every collection reads ISO 8601, but such a row differs from the stored one.
        let is_iso = |value: &Value| {
            own.is_some_and(|own| loose::read_as(text(value).trim(), own).is_none())
                && text(value).get(4..5) == Some("-")
        };
        let compares_rows = self.options.on_existing == OnExisting::Skip && input.has_content_keys;
        if compares_rows && !values.is_empty() && values.iter().all(is_iso) {
            let cause = format!(
                "the dates in {field:?} are not written as in earlier files, so stored rows would not be found"
            );
            return Err(self.tables.doubts.raise(
                cause,
                [Choice::new("rewrite them", [Setting::TimeFormat("%Y-%m-%d".to_owned())])],
            ));
        }
        let Some(example) = values.iter().find(|it| time.read(it).is_none()) else { return Ok(()) };
        let Some(guess) = event_time::of_field(field, &values, None)? else { return Ok(()) };
        let formats = match guess.notation {
            Notation::Format(format) => vec![format],
            Notation::Ambiguous { day_first, month_first } => vec![day_first, month_first],
            Notation::Default => vec![own.map_or("%Y-%m-%d", String::as_str).to_owned()],
        };
        let count = |time: &EventTime| values.iter().filter_map(|it| time.read(it)).count();
        if !guess.is_loose && count(&EventTime::new(field, Some(&formats[0]), None)?) <= count(time)
        {
            return Ok(());
        }
        if let Some(own) = own
            && formats[0] == own.replace("%d", "%D").replace("%m", "%d").replace("%D", "%m")
            && formats[0] != *own
        {
            let call = configure(&self.name, &[("time_format", formats[0].as_str().into())]);
            self.messages.note(&format!("if the earlier files were misread, correct them first, and then add no option: {call}"));
        }
        let choices = formats.into_iter().map(|it| {
            Choice::new(format!("read them as {it}, and rewrite them"), [Setting::TimeFormat(it)])
        });
        // Unchanged dates would hide the rows that are stored already.
        let unchanged =
            (!compares_rows).then(|| Choice::new("store them unchanged", [Setting::AsIs]));
        let choices: Vec<Choice> = choices.chain(unchanged).collect();
        let cause = format!(
            "dates such as \"{:.40}\" in {field:?} do not fit the collection's time_format",
            text(example)
        );
        Err(self.tables.doubts.raise(cause, choices))
    }

    /// Reports the first document that lacks the field of the event time.
    fn note_undated(&self, input: &Beginning<'_>, field: &str) {
        if let Some(item) = input.items.iter().find(|it| matches!(it.document.get(field), Ok(None)))
        {
            self.messages
                .note(&format!("{} lacks {field:?}; such records have no event time", item.line));
        }
    }

    /// Reports the first value that is not a time, because periods leave its record out.
    pub(super) fn note_unread(&self, input: &Beginning<'_>, time: &EventTime) -> Result<()> {
        let field = time.field().as_str();
        let values = input.values(field)?;
        if let Some(value) =
            values.iter().find(|it| !text(it).trim().is_empty() && time.read(it).is_none())
        {
            self.messages.note(&format!("\"{:.40}\" in {field:?} does not fit the collection's time_format, so such records have no event time", text(value)));
        } else if input.table.is_some() && !input.items.iter().any(Item::is_exported_row) {
            self.note_undated(input, field);
        }
        Ok(())
    }

    /// Returns a doubt if another order of day and month reads all dates, and reports a date that cannot be read.
    pub(super) fn check_derived(&self, input: &Beginning<'_>, time: &DerivedTime) -> Result<()> {
        let Some(field) = time.fields.first() else { return Ok(()) };
        let values = input.values(field)?;
        self.note_undated(input, field);
        for item in input.items {
            let (Some(value), None) = (item.document.get(field)?, time.of(&item.document)?) else {
                continue;
            };
            let example = text(&value);
            let dates = || values.iter().map(text).filter(|it| loose::is_date(it));
            let orders = [Order::Day, Order::Month]
                .into_iter()
                .filter(|order| dates().all(|it| loose::read(&it, Some(*order)).is_some()));
            let choices: Vec<Choice> = orders
                .map(|it| {
                    Choice::new(
                        format!("read them as {}", it.format()),
                        [Setting::TimeFormat(it.format().to_owned())],
                    )
                })
                .collect();
            if loose::is_date(&example)
                && !choices.is_empty()
                && input.glance.is_some()
                && self.options.time_format.is_none()
            {
                let cause = format!(
                    "dates such as {example:?} in {field:?} are not written as in earlier files"
                );
                return Err(self.tables.doubts.raise(cause, choices));
            }
            self.messages.note(&format!(
                "\"{example:.40}\" in {field:?} is not a time, so such records have no event time"
            ));
            break;
        }
        Ok(())
    }
}
