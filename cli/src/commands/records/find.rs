//! `find` and `count`: read records that match a filter.

use blockdb::unstable::collections::{FieldPath, Sort};
use blockdb::{Document, Error, Object, QueryWarnings, Result, Value};
use blockdb_transfer::period::chosen_zone;
use blockdb_transfer::suggestions;
use clap::Args;
use serde_json::json;

use crate::args::{AsOfArgs, Cli};
use crate::commands::records::listing::ListingArgs;
use crate::commands::records::query::{QueryArg, print_query_notes};
use crate::commands::records::write::with_quoting_advice;
use crate::exit::CommandResult;
use crate::output::{Output, print_note, print_skipped_values};
use crate::period::EventPeriodArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb find packages '{\"section\": \"games\"}' --sort -size --limit 10
  blockdb find events '{\"user\": \"u1\", \"amount_cents\": {\"$gte\": 1000}}' \\
      --sort='-$seq' --explain
  blockdb find payments --query 'customer:ada amount>100'
  blockdb find people '{\"$actor\": \"ada\"}' --all-revisions --since yesterday
  blockdb find events --sort at --fields at,user --format csv > timeline.csv

Operators: $eq $ne $gt $gte $lt $lte $in $nin $exists $and $or $not $prefix $contains $icontains
$regex $cidr $words $elemMatch.
Dotted names address fields of nested objects, also of those in an array, and fields
whose names contain dots. Write \\$id for a field $id, and \\, for a comma in a name of a list. A scalar
matches an array that contains it. $key, $seq, $time, $actor, $revision and $transaction refer to
the record itself. Without --sort, the order is unspecified. --explain prints the query plan and the
number of records it reads, instead of the records.

Ranges and sorts compare amounts such as \"12.50\" by their value, and times by their moment. A day such
as \"2026-03-04\" covers the times within it. $text(FIELD) compares characters instead, and
$time(FIELD) reads numbers as times since 1970.")]
pub struct FindCommand {
    /// Name of the collection
    name: String,
    /// Filter as a JSON object; without one, all records match
    #[arg(default_value = "{}", hide_default_value = true)]
    filter: String,
    /// The filter, as `aggregate` and `export` take it
    #[arg(long = "filter", value_name = "JSON", hide = true, conflicts_with = "filter")]
    filter_option: Option<String>,
    #[command(flatten)]
    query: QueryArg,
    /// Fields to sort by; prefix a field with - for descending order
    #[arg(long, value_name = "F,-G", allow_hyphen_values = true)]
    sort: Option<String>,
    #[command(flatten)]
    listing: ListingArgs,
    /// Omit this many records at the beginning, for numbered pages
    #[arg(long, value_name = "N")]
    skip: Option<u64>,
    /// At most this many records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Show the query plan instead of the records
    #[arg(long)]
    explain: bool,
    /// Search all revisions of each key, not only the newest one
    #[arg(long)]
    all_revisions: bool,
    #[command(flatten)]
    period: EventPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
}

impl FindCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let filter = parse_filter(self.filter_option.as_ref().unwrap_or(&self.filter))?;
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let warning_sink = QueryWarnings::default();
        let parsed_query = self.query.combine_with(filter, &collection)?;
        let filter = self.period.filter_for(&collection, parsed_query.filter.clone())?;
        let find = collection.find(filter.clone())?.with_warnings(&warning_sink);
        let as_of = self.as_of.to_bound()?;
        let mut find = find.all_revisions(self.all_revisions).as_of(as_of);
        if let Some(fields) = &self.sort {
            find = find.sort(fields)?;
        }
        find = self.listing.select_shown_fields(&collection, find)?.skip(self.skip.unwrap_or(0));
        if let Some(limit) = self.limit {
            find = find.limit(limit);
        }
        if self.explain {
            return Ok(output.write_object(&find.explain()?)?);
        }
        let zone = chosen_zone(&parsed_query.filter, self.period.period.time_zone.as_deref());
        let count =
            self.listing.write(&collection, &find, self.all_revisions, zone, None, output)?;
        output.flush()?;
        let has_no_matches = count == 0 && self.limit != Some(0);
        if has_no_matches && output.is_terminal() {
            print_note(output.format(), "no record matches the filter");
        }
        // A sort by a misspelt field looks like a sorted result.
        let sort =
            Sort::parse(&self.sort.as_deref().map(FieldPath::split_list).unwrap_or_default())?;
        let mut used_fields =
            if has_no_matches || output.is_terminal() { filter } else { Object::new() };
        used_fields.extend(sort.paths().map(|path| (path.as_str(), Value::Null)));
        let unknown_field_notes =
            suggestions::unknown_field_notes(&collection, &used_fields, self.all_revisions)?;
        self.period.print_time_source(has_no_matches, output.format());
        print_query_notes(&parsed_query, has_no_matches, output.format());
        print_skipped_values(&warning_sink.take(), &unknown_field_notes, output.format());
        Ok(())
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb count packages
  blockdb count packages '{\"section\": \"games\"}' --as-of 2026-03-03T12:00:00Z")]
pub struct CountCommand {
    /// Name of the collection
    name: String,
    /// Count only records that match this JSON object
    filter: Option<String>,
    /// The filter, as `aggregate` and `export` take it
    #[arg(long = "filter", value_name = "JSON", hide = true, conflicts_with = "filter")]
    filter_option: Option<String>,
    #[command(flatten)]
    query: QueryArg,
    /// Count all revisions of each key, not only the newest one
    #[arg(long)]
    all_revisions: bool,
    #[command(flatten)]
    period: EventPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
}

impl CountCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let filter = self.filter.as_deref().or(self.filter_option.as_deref());
        let filter = filter.map(parse_filter).transpose()?.unwrap_or_default();
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let parsed_query = self.query.combine_with(filter, &collection)?;
        let filter = self.period.filter_for(&collection, parsed_query.filter.clone())?;
        let find = collection.find(filter.clone())?.all_revisions(self.all_revisions);
        let warning_sink = QueryWarnings::default();
        let as_of = self.as_of.to_bound()?;
        let count = find.as_of(as_of).with_warnings(&warning_sink).count()?;
        if output.is_json() {
            output.write_object(&json!({ "count": count }))?
        } else {
            output.write_line(&count.to_string())?
        }
        output.flush()?;
        self.period.print_time_source(count == 0, output.format());
        print_query_notes(&parsed_query, count == 0, output.format());
        let used_fields = if count == 0 || output.is_terminal() { filter } else { Object::new() };
        let unknown_field_notes =
            suggestions::unknown_field_notes(&collection, &used_fields, self.all_revisions)?;
        print_skipped_values(&warning_sink.take(), &unknown_field_notes, output.format());
        Ok(())
    }
}

/// Parses a filter argument.
pub fn parse_filter(text: &str) -> Result<Object> {
    let parsed = Document::from_json(text).and_then(|document| document.try_to_object());
    parsed.map_err(|error| {
        let detail = format!("the filter is not a JSON object: {}", error.detail());
        if text.starts_with('{') {
            with_quoting_advice(Error::invalid(detail), text)
        } else {
            Error::invalid(detail)
                .note("write it as '{\"field\": \"value\"}', or use --query 'field:value'")
        }
    })
}
