//! How `find` and `search` show their records: as usual, with a column for each field, with the hits, or as CSV.

use blockdb::hosting::collections::{FieldPath, Reached};
use blockdb::{Find, Record, Result};
use blockdb_transfer::fields::Hits;
use blockdb_transfer::spreadsheet::text;
use blockdb_transfer::steps::write_table;
use clap::{Args, ValueEnum};

use crate::args::field_list;
use crate::exit::Outcome;
use crate::output::{Columns, Output};

#[derive(Args, Debug)]
pub struct Listing {
    /// Show only these fields of the documents. CSV can also have $key, $seq, $revision, $time and $actor
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    fields: Vec<String>,
    /// Write a table for spreadsheets, as `export` does
    #[arg(long, value_enum, value_name = "csv")]
    format: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Csv,
}

impl Listing {
    /// Limits `find` to the fields that are shown.
    pub fn narrow(&self, find: Find) -> Result<Find> {
        match self.fields.is_empty() || self.format.is_some() {
            true => Ok(find),
            false => find.fields(&field_list(&self.fields)),
        }
    }

    /// Writes the records, and returns their number. A terminal shows `hits` instead of the documents.
    pub fn write(
        &self,
        find: &Find,
        all_revisions: bool,
        hits: Option<&Hits>,
        output: &mut Output,
    ) -> Outcome<u64> {
        let (fields, records) = (field_list(&self.fields), || find.clone().into_iter());
        if self.format.is_some() {
            return Ok(write_table(find, &fields, output.writer())?);
        }
        if output.is_json() || !output.is_terminal() || (fields.is_empty() && hits.is_none()) {
            let columns = if all_revisions { Columns::WithActor } else { Columns::Usual };
            return output.records_with(columns, records());
        }
        let paths = fields.iter().map(|it| FieldPath::parse(it)).collect::<Result<Vec<_>>>()?;
        let hits = hits.filter(|_| fields.is_empty());
        let mut headings =
            if all_revisions { vec!["key", "revision", "actor"] } else { vec!["key"] };
        headings.extend(fields.iter().map(String::as_str));
        headings.extend(hits.iter().flat_map(|_| ["seq", "field", "text"]));
        let row = |record: Result<Record>| {
            let Record { key, seq, revision, actor, document, .. } = record?;
            let (mut row, object) = (vec![key], document.try_to_object()?);
            if all_revisions {
                row.extend([revision.to_string(), actor.unwrap_or_default()]);
            }
            let value = |path| text(&Reached::in_object(&object, path).into_value()).into_owned();
            row.extend(paths.iter().map(value));
            if let Some(hits) = hits {
                let whole = || (String::new(), document.to_json());
                let (field, text) = hits.first_in(&object).unwrap_or_else(whole);
                row.extend([seq.to_string(), field, text]);
            }
            Ok(row)
        };
        output.cut_rows(&headings, records().map(row))
    }
}
