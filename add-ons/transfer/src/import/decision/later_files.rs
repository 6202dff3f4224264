//! Asks if a file contradicts the way in which earlier ones were read. These can be stored already, or be a part of the same
//! import.

use std::path::Path;

use blockdb::{Code, Error, Result, Value};

use super::accounts::AccountFile;
use super::paginated_json::{JsonOutline, list_ambiguity_error};
use super::time::InputSample;
use super::{FileLookahead, date_order};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::TimeFieldCandidates;
use crate::event_time::lenient_parser::DateOrder;
use crate::import::run::ImportRequest;
use crate::input::{DecimalSeparator, RecordsLocation, TableStructure};

/// Numbers with so many decimals could have had thousands.
const AMBIGUOUS_DECIMALS: usize = 3;
/// Number of dates that are examined in each further file of an import.
const COMPARED_DATES_MAX: usize = 200;

/// The notation with day and month exchanged, if `dates` suggest it.
fn suggested_format(dates: &[Value], format: Option<&str>) -> Option<String> {
    let format = format?;
    let order = DateOrder::from_format(format).filter(|it| *it != DateOrder::Year)?;
    // Dates with points hardly ever begin with the month, so gaps alone do not suggest that.
    let is_usual = format.starts_with("%d.") && !date_order::has_proof(dates);
    (!is_usual && date_order::suggests_other_order(dates, order))
        .then(|| date_order::exchange_day_and_month(format))
}

/// The error for a file that needs other options than the first one.
fn separate_import_error(path: &Path, difference: &str) -> Error {
    Error::invalid(format!("{} {difference}; import it separately", path.display()))
}

impl ImportRequest {
    pub(super) fn check_not_cancelled(&self) -> Result<()> {
        match self.messages.observer.is_cancelled() {
            true => Err(Error::new(Code::Unavailable, "the import was interrupted")),
            false => Ok(()),
        }
    }

    /// Asks before an object that is not a page is unwrapped like the pages before it. Returns whether the list is that of pages.
    pub(super) fn check_pages(&self, lookahead: Option<&FileLookahead>) -> Result<bool> {
        let profile = &self.stored_import_profile.profile;
        let Some(lookahead) = lookahead
            .filter(|it| matches!(it.records_location, RecordsLocation::ListOrAutoDetect(_)))
        else {
            return Ok(false);
        };
        let list_path = lookahead.records_path().unwrap_or_default();
        let mut is_page_list = profile.is_page_list || profile.records_at.is_none();
        let mut has_noted = false;
        for path in &lookahead.paths {
            self.check_not_cancelled()?;
            let outline = JsonOutline::read(path, lookahead.encoding, &RecordsLocation::TopLevel);
            let Some(lost_fields) = outline.lost_fields(&list_path) else { continue };
            if is_page_list && outline.may_lose_data(&list_path) {
                if !outline.has_key_only_in_items(&list_path, self.options.key_field.as_deref()) {
                    return Err(list_ambiguity_error(
                        &list_path,
                        Some(lost_fields),
                        &self.table_options.doubts,
                    ));
                }
                is_page_list = false;
            }
            if !std::mem::replace(&mut has_noted, true) {
                self.messages.note(&format!(
                    "only the items of {list_path:?} are stored, without {lost_fields}"
                ));
            }
            if !is_page_list {
                break;
            }
        }
        Ok(is_page_list)
    }

    /// Asks if a table proves another decimal mark than the one with which ambiguous numbers were stored.
    pub(super) fn check_decimal_mark(&self, input: &InputSample<'_>) -> Result<()> {
        let profile = &self.stored_import_profile.profile;
        let columns = input.table.iter().flat_map(|it| &it.columns);
        for column in
            columns.filter(|it| it.findings.proves_decimal_mark && self.options.decimal.is_none())
        {
            let Some(name) = column.name.as_ref().filter(|it| profile.field_order.contains(it))
            else {
                continue;
            };
            // The profiles of version 0.2 only show the number of decimals.
            let has_assumed_point = profile.read_options.decimal.is_none()
                && profile.decimals_by_column.get(name) == Some(&AMBIGUOUS_DECIMALS);
            let unproven = profile
                .read_options
                .unproven_decimal
                .or(has_assumed_point.then_some(DecimalSeparator::Point));
            if unproven == Some(column.decimal.other_mark()) {
                let [mark, earlier] =
                    [column.decimal, column.decimal.other_mark()].map(DecimalSeparator::name);
                let cause = format!(
                    "the column {name:?} has a decimal {mark}, but earlier files were read with a {earlier}; if their numbers are wrong \
                     by a factor of 1,000, import all files into a new collection"
                );
                let choice = AmbiguityChoice::new(
                    format!("only this file has a decimal {mark}"),
                    [ImportSetting::Decimal(column.decimal)],
                );
                return Err(self.table_options.doubts.record_and_make_error(cause, [choice]));
            }
        }
        Ok(())
    }

    /// Asks if the collection's `format` reads all dates, but their pattern suggests that day and month are exchanged.
    pub(super) fn check_date_pattern(
        &self,
        input: &InputSample<'_>,
        field: &str,
        format: Option<&str>,
    ) -> Result<()> {
        if input.lookahead.is_none() || self.options.has_time_options() || self.options.as_is {
            return Ok(());
        }
        let dates = input.values(field)?;
        let is_proven = input.table.is_some_and(|it| it.is_day_first.is_some())
            || date_order::has_proof(&dates);
        let Some((format, suggested)) =
            format.zip(suggested_format(&dates, format)).filter(|_| !is_proven)
        else {
            return Ok(());
        };
        if self.stored_import_profile.profile.time_format.as_deref() == Some(format) {
            self.messages.note(&format!(
                "the dates in {field:?} are read as {format} like earlier ones, but could also be {suggested}"
            ));
            return Ok(());
        }
        let choices = [
            AmbiguityChoice::new(
                format!("they are written as {suggested}"),
                [ImportSetting::TimeFormat(suggested)],
            ),
            AmbiguityChoice::new(
                "they are written as before",
                [ImportSetting::TimeFormat(format.to_owned())],
            ),
        ];
        let cause = format!(
            "the dates in {field:?} seem to have day and month in another order than earlier files"
        );
        Err(self.table_options.doubts.record_and_make_error(cause, choices))
    }

    /// Asks if documents lack the `field` of the event time, and have their times in a new field. Returns the new field after the answer.
    pub(super) fn check_renamed_time_field(
        &self,
        input: &InputSample<'_>,
        field: &str,
    ) -> Result<Option<String>> {
        let profile = &self.stored_import_profile.profile;
        if input.table.is_some()
            || input.lookahead.is_none()
            || !profile.was_collection_empty
            || !input.values(field)?.is_empty()
        {
            return Ok(None);
        }
        let guess = TimeFieldCandidates::from_documents(input.documents)
            .likely_time_fields(&[], None)
            .next()
            .transpose()?;
        let new_field = guess.map(|it| it.field).filter(|it| !profile.field_order.contains(it));
        match new_field {
            Some(new_field) if self.options.time_field.is_none() && !self.options.as_is => {
                let cause = format!(
                    "the documents have {new_field:?} instead of the event time {field:?}; to keep the times of all files, rename the field in this one"
                );
                let choices = [
                    AmbiguityChoice::new(
                        "store them without an event time",
                        [ImportSetting::TimeField(field.to_owned())],
                    ),
                    AmbiguityChoice::new(
                        format!("use {new_field:?} from now on"),
                        [ImportSetting::TimeField(new_field)],
                    ),
                ];
                Err(self.table_options.doubts.record_and_make_error(cause, choices))
            }
            new_field => Ok(new_field),
        }
    }

    /// Looks at the files after the first one, so that their questions also come before anything is stored. Returns those
    /// that name an account.
    pub(super) fn check_other_files<'l>(
        &self,
        lookahead: &'l FileLookahead,
        time_field: Option<&str>,
        time_format: Option<&str>,
    ) -> Result<Vec<AccountFile<'l>>> {
        let mut account_files = Vec::new();
        let order = time_format.and_then(DateOrder::from_format);
        let mut undated_paths = Vec::new();
        for path in lookahead.paths.iter().skip(1) {
            self.check_not_cancelled()?;
            let table = match lookahead.table(path) {
                Ok(table) => table,
                // The reader rejects this file alone.
                Err(_) if self.options.state.is_some() => continue,
                Err(question) => {
                    let cause = format!("{}: {}", path.display(), question.cause);
                    return Err(self
                        .table_options
                        .doubts
                        .record_and_make_error(cause, question.choices));
                }
            };
            let account = table.as_ref().and_then(|it| it.account.clone());
            account_files.extend(account.map(|it| (path.as_path(), it)));
            let Some(field) = time_field else { continue };
            // Opening a table has shown its columns, and often its order of day and month.
            let is_settled = |table: &TableStructure| {
                let is_day_first = order.map(|it| it == DateOrder::DayFirst);
                table.column_names().iter().any(|it| it == field)
                    && (order.is_none() || table.is_day_first == is_day_first)
            };
            if table.as_ref().is_some_and(is_settled) {
                continue;
            }
            let items = Vec::from_iter(lookahead.items(path).take(if order.is_some() {
                COMPARED_DATES_MAX
            } else {
                1
            }));
            let dates: Vec<Value> = items
                .iter()
                .filter_map(|it| it.document.get(field).transpose())
                .collect::<Result<_>>()?;
            if let Some(suggested) = suggested_format(&dates, time_format)
                && (self.options.time_format.is_none() || date_order::has_proof(&dates))
            {
                return Err(separate_import_error(
                    path,
                    &format!("seems to write its dates as {suggested}, unlike the first file"),
                ));
            }
            undated_paths.extend((dates.is_empty() && !items.is_empty()).then_some(path));
        }
        if let Some((path, field)) = undated_paths.first().zip(time_field) {
            self.messages.note(&format!(
                "{} of the files, such as {}, begin without {field:?}; such records have no event time",
                undated_paths.len(),
                path.display()
            ));
        }
        Ok(account_files)
    }
}
