//! `hold`: legal holds, and the records that expire soon.

use blockdb::{Document, HoldInfo, Object, QueryWarnings, Value};
use blockdb_transfer::suggestions;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::args::Cli;
use crate::commands::records::find::parse_filter;
use crate::exit::CommandResult;
use crate::output::{Output, print_note, print_skipped_values};

const HEADINGS: [&str; 5] = ["name", "set at", "keys", "filter", "records"];
const INCOMPARABLE_NOTE: &str = "The hold also protects the records that it cannot compare";
const TEXT_RANGE_NOTE: &str = "as a time and also as text, so it can protect more records than a query finds. To compare only times, \
                             write {\"$timestamp\": \"2026-03-01T00:00:00Z\"}";
const EMPTY_HOLD_NOTE: &str =
    "the hold protects 0 records now; check its keys, and the names and types in its filter";
const PERMANENT_FILTER_NOTE: &str = "the filter stays in _system and in the log of the collection for ever, also after the \
                            release. To hold the records of a person, use --key instead";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb hold set invoices case-7 --filter '{\"project\": \"bridge\"}'
  blockdb hold list invoices
  blockdb hold release invoices case-7
  blockdb hold due logs --days 30

A record under a legal hold cannot be erased, and its collection cannot be dropped. Keys and filters
are hidden from users who may not read the collection. The settings retain_min_days and
retain_max_days set how long all records are kept: see `blockdb configure`.")]
pub struct HoldCommand {
    #[command(subcommand)]
    operation: HoldOp,
}

#[derive(Subcommand, Debug)]
enum HoldOp {
    /// Set a legal hold; without keys and filter, it protects all records
    #[command(after_help = "Example:\n  blockdb hold set invoices case-7 --key i-1 --key i-2")]
    Set {
        /// Name of the collection
        name: String,
        /// Name of the hold
        hold: String,
        /// Key of a record to protect; can be repeated
        #[arg(long = "key", value_name = "KEY")]
        keys: Vec<String>,
        /// Also protect the records that match this filter. Its values stay in the logs for ever
        #[arg(long, value_name = "JSON")]
        filter: Option<String>,
    },
    /// Release a legal hold
    #[command(after_help = "Example:\n  blockdb hold release invoices case-7")]
    Release {
        /// Name of the collection
        name: String,
        /// Name of the hold
        hold: String,
        /// Release it even if records then expire at once
        #[arg(long)]
        yes: bool,
    },
    /// List the legal holds of a collection
    #[command(after_help = "Example:\n  blockdb hold list invoices")]
    List {
        /// Name of the collection
        name: String,
    },
    /// Show how many records will be erased, because they are older than retain_max_days
    #[command(after_help = "Example:\n  blockdb hold due logs --days 30")]
    Due {
        /// Name of the collection
        name: String,
        /// Also count the records that expire within this number of days
        #[arg(long, value_name = "N", default_value_t = 0)]
        days: u64,
    },
}

impl HoldCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            HoldOp::Set { name, hold, keys, filter } => {
                let filter = filter.as_deref().map(parse_filter).transpose()?;
                let filter = filter.as_ref().map(Document::from_value).transpose()?;
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let held_count = cli.run_with_write_access(|db| {
                    db.collection(name).hold(hold, &keys, filter.as_ref())?;
                    super::backup_note::warn_if_backup_lags(db, cli);
                    let holds = db.collection(name).holds()?;
                    let held_count =
                        holds.iter().find(|it| it.name == *hold).and_then(|it| it.records);
                    if let Some(filter) = filter.as_ref().filter(|_| held_count.is_some()) {
                        let find = db.collection(name).find(filter.clone())?;
                        let warning_sink = QueryWarnings::default();
                        // The count is only run for its warnings: `tallying` collects the values that the filter cannot compare.
                        find.all_revisions(true).with_warnings(&warning_sink).count()?;
                        let mut skip_warnings = warning_sink.take();
                        for warning in
                            skip_warnings.iter_mut().filter(|it| it.count > 0 || !it.is_exact)
                        {
                            warning.message = format!("{}. {INCOMPARABLE_NOTE}", warning.message);
                        }
                        let collection = db.collection(name);
                        let filter_object = filter.to_object();
                        let unknown_fields =
                            suggestions::unknown_field_notes(&collection, &filter_object, true)?;
                        print_skipped_values(&skip_warnings, &unknown_fields, output.format());
                    }
                    let settings = db.collection(name).describe()?.settings;
                    if let Some(field) =
                        settings.time_field.filter(|_| settings.time_format.is_some())
                        && filter.as_ref().is_some_and(|it| has_text_range(&it.to_object(), &field))
                    {
                        print_note(
                            output.format(),
                            &format!("the hold compares {field:?} {TEXT_RANGE_NOTE}"),
                        );
                    }
                    Ok(held_count)
                })?;
                match held_count {
                    Some(0) => print_note(output.format(), EMPTY_HOLD_NOTE),
                    Some(_) => {}
                    None => print_note(output.format(), &unknown_count_note(name)),
                }
                if filter.is_some() {
                    print_note(output.format(), PERMANENT_FILTER_NOTE);
                }
                Ok(output.write_object(
                    &json!({ "collection": name, "hold": hold, "records": held_count }),
                )?)
            }
            HoldOp::Release { name, hold, yes } => {
                cli.run_with_write_access(|db| {
                    if *yes {
                        Ok(db.collection(name).release_confirmed(hold)?)
                    } else {
                        Ok(db.collection(name).release(hold)?)
                    }
                })?;
                Ok(output.write_object(&json!({ "collection": name, "released": hold }))?)
            }
            HoldOp::List { name } => {
                let holds = cli.open_for_reading()?.collection(name).holds()?;
                Ok(output.write_list(&holds, &HEADINGS, hold_row)?)
            }
            HoldOp::Due { name, days } => {
                Ok(output.write_object(&cli.open_for_reading()?.collection(name).due(*days)?)?)
            }
        }
    }
}

/// Whether a filter has a range on `field` with a text as a bound.
fn has_text_range(filter: &Object, field: &str) -> bool {
    filter.iter().any(|(name, condition)| match condition {
        Value::Object(bounds) if name == field => ["$gt", "$gte", "$lt", "$lte"]
            .iter()
            .any(|it| bounds.get(it).and_then(Value::as_str).is_some()),
        Value::Object(inner) => has_text_range(inner, field),
        Value::Array(parts) => {
            parts.iter().filter_map(Value::as_object).any(|it| has_text_range(it, field))
        }
        _ => false,
    })
}

/// The advice if the number of records under a new hold is not shown.
fn unknown_count_note(name: &str) -> String {
    format!(
        "the hold is set, but it may protect nothing: its records are counted only for users who may read the collection, \
         and only if none is damaged. Ask a user with the permissions `read` and `configure` to run `blockdb hold list {name}`"
    )
}

fn hold_row(hold: &HoldInfo) -> Vec<String> {
    let name = hold.name.clone();
    let set_at = hold.set_at.clone();
    if hold.is_hidden {
        return vec![name, set_at, "hidden".to_owned(), "hidden".to_owned(), "hidden".to_owned()];
    }
    let filter = hold.filter.as_ref().map(Document::to_json).unwrap_or_default();
    let records = hold.records.map_or("unknown".to_owned(), |records| records.to_string());
    vec![name, set_at, hold.keys.join(","), filter, records]
}
