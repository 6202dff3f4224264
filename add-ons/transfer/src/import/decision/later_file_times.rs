//! Checks that the times of a later file fit the way in which its collection reads them.

use blockdb::unstable::collections::EventTime;
use blockdb::{Result, Value};

use super::date_order::exchange_day_and_month;
use super::time::InputSample;
use crate::OnExisting;
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::lenient_parser::{self, DateOrder};
use crate::event_time::{self, TimeDerivation, TimeNotation};
use crate::import::run::ImportRequest;
use crate::option_names::format_configure_call;
use crate::spreadsheet::value_to_text;

impl ImportRequest {
    /// Returns an ambiguity error if the last file had another notation than its collection, and both read these
    /// dates differently.
    pub(super) fn check_date_order(
        &self,
        input: &InputSample<'_>,
        time: &EventTime,
        collection_format: Option<&String>,
    ) -> Result<()> {
        // A pipe has no lookahead, because it cannot be read twice.
        let last_file_format = self
            .stored_import_profile
            .profile
            .time_format
            .as_ref()
            .filter(|_| input.lookahead.is_some());
        let Some((last_file_format, collection_format)) = last_file_format.zip(collection_format)
        else {
            return Ok(());
        };
        let field = time.field().as_str();
        let last_file_time = EventTime::new(field, Some(last_file_format), None)?;
        let collection_time = EventTime::new(field, Some(collection_format), None)?;
        let values = input.values(field)?;
        let fits_both = values
            .iter()
            .all(|it| collection_time.read(it).is_some() == last_file_time.read(it).is_some());
        if !fits_both || values.iter().all(|it| collection_time.read(it) == last_file_time.read(it))
        {
            return Ok(());
        }
        let choices = [last_file_format, collection_format].map(|it| {
            AmbiguityChoice::new(
                format!("they are written as {it}"),
                [ImportSetting::TimeFormat(it.clone())],
            )
        });
        Err(self.table_options.doubts.record_and_make_error(
            format!("the dates in {field:?} fit both notations of earlier files"),
            choices,
        ))
    }

    /// Returns an ambiguity error if another notation reads the dates of a file better than that of its
    /// collection.
    pub(super) fn check_notation(
        &self,
        input: &InputSample<'_>,
        time: &EventTime,
        collection_format: Option<&String>,
    ) -> Result<()> {
        if input.lookahead.is_none() || self.options.as_is {
            return Ok(());
        }
        let field = time.field().as_str();
        let values = input.values(field)?;
        // Every collection reads ISO 8601, but such a row differs from the stored one.
        let is_iso = |value: &Value| {
            collection_format.is_some_and(|collection_format| {
                lenient_parser::parse_with_format(value_to_text(value).trim(), collection_format)
                    .is_none()
            }) && value_to_text(value).get(4..5) == Some("-")
        };
        let derives_keys_from_rows =
            self.options.on_existing == OnExisting::Skip && input.has_content_keys;
        if derives_keys_from_rows && !values.is_empty() && values.iter().all(is_iso) {
            let cause = format!(
                "the dates in {field:?} are not written as in earlier files, so stored rows would not be found"
            );
            return Err(self.table_options.doubts.record_and_make_error(
                cause,
                [AmbiguityChoice::new(
                    "rewrite them",
                    [ImportSetting::TimeFormat("%Y-%m-%d".to_owned())],
                )],
            ));
        }
        let Some(example) = values.iter().find(|it| time.read(it).is_none()) else { return Ok(()) };
        let Some(guess) = event_time::guess_for_field(field, &values, None)? else { return Ok(()) };
        let formats = match guess.notation {
            TimeNotation::Format(format) => vec![format],
            TimeNotation::Ambiguous { day_first, month_first } => vec![day_first, month_first],
            TimeNotation::Default => {
                vec![collection_format.map_or("%Y-%m-%d", String::as_str).to_owned()]
            }
        };
        let count_readable =
            |time: &EventTime| values.iter().filter_map(|it| time.read(it)).count();
        if !guess.needs_lenient_parsing
            && count_readable(&EventTime::new(field, Some(&formats[0]), None)?)
                <= count_readable(time)
        {
            return Ok(());
        }
        if let Some(collection_format) = collection_format
            && formats[0] == exchange_day_and_month(collection_format)
            && formats[0] != *collection_format
        {
            let call = format_configure_call(
                &self.collection_name,
                &[("time_format", formats[0].as_str().into())],
            );
            self.messages.note(&format!("if the earlier files were misread, correct them first, and then add no option: {call}"));
        }
        let choices = formats.into_iter().map(|it| {
            AmbiguityChoice::new(
                format!("read them as {it}, and rewrite them"),
                [ImportSetting::TimeFormat(it)],
            )
        });
        // Unchanged dates would hide the rows that are stored already.
        let unchanged = (!derives_keys_from_rows)
            .then(|| AmbiguityChoice::new("store them unchanged", [ImportSetting::AsIs]));
        let choices: Vec<AmbiguityChoice> = choices.chain(unchanged).collect();
        let cause = format!(
            "dates such as \"{:.40}\" in {field:?} do not fit the collection's time_format",
            value_to_text(example)
        );
        Err(self.table_options.doubts.record_and_make_error(cause, choices))
    }

    /// Reports the first document that lacks the field of the event time.
    pub(super) fn note_undated(&self, input: &InputSample<'_>, field: &str) {
        if let Some(item) = input.items.iter().find(|it| matches!(it.document.get(field), Ok(None)))
        {
            self.messages
                .note(&format!("{} lacks {field:?}; such records have no event time", item.line));
        }
    }

    /// Reports the first value that is not a time, because periods leave its record out.
    pub(super) fn note_unparsed_time(
        &self,
        input: &InputSample<'_>,
        time: &EventTime,
    ) -> Result<()> {
        let field = time.field().as_str();
        let values = input.values(field)?;
        if let Some(value) =
            values.iter().find(|it| !value_to_text(it).trim().is_empty() && time.read(it).is_none())
        {
            self.messages.note(&format!("\"{:.40}\" in {field:?} does not fit the collection's time_format, so such records have no event time", value_to_text(value)));
        } else if (input.table.is_some() || values.is_empty())
            && !input.items.iter().any(|it| it.is_exported_row() || it.has_revision_number)
        {
            self.note_undated(input, field);
        }
        Ok(())
    }

    /// Returns an ambiguity error if another order of day and month reads all dates. Reports a date that cannot
    /// be read.
    pub(super) fn check_derived_time(
        &self,
        input: &InputSample<'_>,
        time: &TimeDerivation,
    ) -> Result<()> {
        let Some(field) = time.fields.first() else { return Ok(()) };
        let values = input.values(field)?;
        self.note_undated(input, field);
        for item in input.items {
            let (Some(value), None) =
                (item.document.get(field)?, time.event_time_of(&item.document)?)
            else {
                continue;
            };
            let example = value_to_text(&value);
            let dates =
                || values.iter().map(value_to_text).filter(|it| lenient_parser::is_date(it));
            let orders = [DateOrder::DayFirst, DateOrder::MonthFirst].into_iter().filter(|order| {
                dates().all(|it| lenient_parser::parse(&it, Some(*order)).is_some())
            });
            let choices: Vec<AmbiguityChoice> = orders
                .map(|it| {
                    AmbiguityChoice::new(
                        format!("read them as {}", it.to_time_format()),
                        [ImportSetting::TimeFormat(it.to_time_format().to_owned())],
                    )
                })
                .collect();
            if lenient_parser::is_date(&example)
                && !choices.is_empty()
                && input.lookahead.is_some()
                && self.options.time_format.is_none()
            {
                let cause = format!(
                    "dates such as {example:?} in {field:?} are not written as in earlier files"
                );
                return Err(self.table_options.doubts.record_and_make_error(cause, choices));
            }
            self.messages.note(&format!(
                "\"{example:.40}\" in {field:?} is not a time, so such records have no event time"
            ));
            break;
        }
        Ok(())
    }
}
