//! How `find` and `search` show their records: as usual, with a column for each field, with the hits, or as CSV.

mod overview;

use blockdb::unstable::collections::{FieldPath, PathValues};
use blockdb::{Collection, Find, Object, Record, Result};
use blockdb_transfer::fields::SearchPhrases;
use blockdb_transfer::presentation::{EVENT_TIME_COLUMN, RecordPresentation};
use blockdb_transfer::spreadsheet::value_to_text;
use blockdb_transfer::steps::write_table;
use clap::{Args, ValueEnum};

use crate::args::rejoin_field_paths;
use crate::exit::CommandResult;
use crate::output::{Output, RecordColumns};

#[derive(Args, Debug)]
pub struct ListingArgs {
    /// Show only these fields of the documents, or $event_time. CSV can also have $key, $seq, $revision, $time and $actor
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    fields: Vec<String>,
    /// Write a table for spreadsheets, as `export` does
    #[arg(long, value_enum, value_name = "csv")]
    format: Option<ListingFormat>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ListingFormat {
    Csv,
}

impl ListingArgs {
    /// Limits `find` to the fields that are shown.
    pub fn select_shown_fields(&self, collection: &Collection, find: Find) -> Result<Find> {
        if self.fields.is_empty() || self.format.is_some() {
            return Ok(find);
        }
        let mut fields = self.stored_fields(collection)?;
        fields.sort();
        fields.dedup();
        find.fields(&fields)
    }

    /// The chosen fields, with the field of the event time instead of `$event_time`.
    fn stored_fields(&self, collection: &Collection) -> Result<Vec<String>> {
        let resolve = |field: String| match field.as_str() {
            EVENT_TIME_COLUMN => collection.describe()?.settings.time_field.ok_or_else(|| {
                blockdb::Error::invalid(
                    "the collection has no event time; configure its time_field",
                )
            }),
            _ => Ok(field),
        };
        rejoin_field_paths(&self.fields).into_iter().map(resolve).collect()
    }

    /// Writes the records, and returns their number. A terminal shows `search_phrases` instead of the documents.
    pub fn write(
        &self,
        collection: &Collection,
        find: &Find,
        all_revisions: bool,
        time_zone: Option<&str>,
        search_phrases: Option<&SearchPhrases>,
        output: &mut Output,
    ) -> CommandResult<u64> {
        let fields = rejoin_field_paths(&self.fields);
        let records = || find.clone().into_iter();
        let load_presentation = || RecordPresentation::load(collection)?.in_zone(time_zone);
        if self.format.is_some() {
            return Ok(write_table(find, &fields, load_presentation()?, output.writer())?);
        }
        if output.is_json() || !output.is_terminal() {
            let columns =
                if all_revisions { RecordColumns::WithActor } else { RecordColumns::Standard };
            return output.write_records_with(columns, records());
        }
        let presentation = load_presentation()?;
        if fields.is_empty() && search_phrases.is_none() {
            return overview::write(records(), &presentation, all_revisions, output);
        }
        let paths = self
            .stored_fields(collection)?
            .iter()
            .map(|it| FieldPath::parse(it))
            .collect::<Result<Vec<_>>>()?;
        let search_phrases = search_phrases.filter(|_| fields.is_empty());
        let mut headings =
            if all_revisions { vec!["key", "revision", "actor"] } else { vec!["key"] };
        headings.extend(fields.iter().map(String::as_str));
        headings.extend(search_phrases.iter().flat_map(|_| ["seq", "field", "text"]));
        let time_field = presentation.time_field().filter(|_| search_phrases.is_some());
        headings.splice(..0, time_field.map(FieldPath::as_str));
        let format_row = |record: Result<Record>| {
            let Record { key, seq, revision, actor, document, .. } = record?;
            let mut row = vec![key];
            let object = document.try_to_object()?;
            if all_revisions {
                row.extend([revision.to_string(), actor.unwrap_or_default()]);
            }
            let format_value = |path| format_field(&object, path, &presentation);
            row.splice(..0, time_field.map(format_value));
            row.extend(paths.iter().map(format_value));
            if let Some(search_phrases) = search_phrases {
                let whole_document = || (String::new(), document.to_json());
                let (field, text) =
                    search_phrases.first_match_in(&object).unwrap_or_else(whole_document);
                row.extend([seq.to_string(), field, text]);
            }
            Ok(row)
        };
        output.write_truncated_rows(&headings, records().map(format_row))
    }
}

/// The text of a field on a terminal.
fn format_field(document: &Object, path: &FieldPath, presentation: &RecordPresentation) -> String {
    let value = PathValues::in_object(document, path).into_value();
    let name = path.as_str();
    let time_function_field = name.strip_prefix("$time(").and_then(|it| it.strip_suffix(')'));
    let formatted = match presentation.time_field().map(FieldPath::as_str) {
        Some(field) if field == time_function_field.unwrap_or(name) => {
            presentation.format_event_time(document)
        }
        _ if time_function_field.is_some() => presentation.format_time("time", &value),
        _ => {
            // Whole amounts line up with the others.
            let integer_amount =
                value.as_i64().and_then(|it| i32::try_from(it).ok()).map(|it| f64::from(it).into());
            presentation.format_amount(name, integer_amount.as_ref().unwrap_or(&value))
        }
    };
    formatted.unwrap_or_else(|| value_to_text(&value).into_owned())
}
