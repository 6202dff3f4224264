//! `aggregate`: groups records, and shows the number of records, sums and other values of each group.

use blockdb::unstable::collections::Coercion;
use blockdb::{Aggregate as Query, Document, Period, QueryWarnings, Result, Value};
use blockdb_transfer::presentation::RecordPresentation;
use blockdb_transfer::spreadsheet::cell::format_cell as text_of;
use blockdb_transfer::spreadsheet::restore;
use blockdb_transfer::steps;
use blockdb_transfer::suggestions;
use clap::Args;

use crate::args::{AsOfArgs, Cli, option_parser, rejoin_field_paths};
use crate::commands::records::find::parse_filter;
use crate::commands::records::query::{QueryArg, print_query_notes};
use crate::exit::CommandResult;
use crate::output::{Output, print_note, print_skipped_values};
use crate::period;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb aggregate packages --by section --sum size --sort -count --limit 10
  blockdb aggregate packages --by '$each(tags)' --sort -count --limit 10
  blockdb aggregate events --per month --time-zone Europe/Zurich --avg cents
  blockdb aggregate events --by user --filter '{\"cents\": {\"$gte\": 1000}}'
  blockdb aggregate people --by '$actor' --all-revisions --since yesterday

The number of records is always shown. Without --by and --per, all records are one group. On a
terminal the result is a table, otherwise CSV with the names of the columns. --output json prints
one JSON object per group. --sort takes values of these objects: count, time, by.section, sum.size.")]
pub struct AggregateCommand {
    /// Name of the collection
    name: String,
    /// The filter, as `find` takes it
    #[arg(hide = true, conflicts_with = "filter")]
    filter_argument: Option<String>,
    /// Form a group for each value of these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    by: Vec<String>,
    /// Form a group for each minute, hour, day, week, month or year
    #[arg(long, value_name = "PERIOD", value_parser = option_parser(TimeBucket::parse))]
    per: Option<TimeBucket>,
    /// Add up these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    sum: Vec<String>,
    /// Show the lowest value of these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    min: Vec<String>,
    /// Show the highest value of these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    max: Vec<String>,
    /// Show the average of these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    avg: Vec<String>,
    /// Count the different values of these fields
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    distinct: Vec<String>,
    /// Use only records that match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    #[command(flatten)]
    query: QueryArg,
    /// Values to sort by; prefix a value with - for descending order
    #[arg(long, value_name = "X,-Y", value_delimiter = ',', allow_hyphen_values = true)]
    sort: Vec<String>,
    /// At most this many groups
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Use all revisions of each key, not only the newest one
    #[arg(long)]
    all_revisions: bool,
    #[command(flatten)]
    period: period::EventPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
}

/// The value of `--per`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum TimeBucket {
    Minute,
    HourOrLonger(Period),
}

impl TimeBucket {
    fn parse(text: &str) -> Result<Self> {
        match text.parse() {
            Ok(period) => Ok(TimeBucket::HourOrLonger(period)),
            Err(_) if text == "minute" => Ok(TimeBucket::Minute),
            Err(_) => Err(blockdb::Error::invalid(format!(
                "invalid period {text:?}; use minute, hour, day, week, month or year"
            ))),
        }
    }

    fn to_period(self) -> Option<Period> {
        if let TimeBucket::HourOrLonger(period) = self { Some(period) } else { None }
    }
}

/// A column of the printed result.
struct Column {
    heading: String,
    /// The path of the column's value in the document of a group.
    path: String,
}

impl AggregateCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let filter = self.filter.as_deref().or(self.filter_argument.as_deref());
        let filter = filter.map(parse_filter).transpose()?.unwrap_or_default();
        // Without `--per` and without a period, the engine refuses the field of the time.
        let should_pass_time = self.per.is_some() || self.period.period.is_unbounded();
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let parsed_query = self.query.combine_with(filter, &collection)?;
        let query = Query {
            filter: self.period.filter_for(&collection, parsed_query.filter.clone())?,
            by: rejoin_field_paths(&self.by),
            per: self.per.and_then(TimeBucket::to_period),
            per_minute: self.per == Some(TimeBucket::Minute),
            time: self.period.time.clone().filter(|_| should_pass_time),
            time_zone: self.period.period.time_zone.clone(),
            sum: rejoin_field_paths(&self.sum),
            min: rejoin_field_paths(&self.min),
            max: rejoin_field_paths(&self.max),
            avg: rejoin_field_paths(&self.avg),
            distinct: rejoin_field_paths(&self.distinct),
            sort: rejoin_field_paths(&self.sort),
            limit: self.limit,
            as_of: self.as_of.as_of.clone(),
            as_of_seq: self.as_of.as_of_seq,
            all_revisions: self.all_revisions,
        };
        // Run the query, and print notes about records that it may have missed.
        let warning_sink = QueryWarnings::default();
        let groups = collection.aggregate_with_warnings(&query, &warning_sink)?;
        // Without `by` and `per`, there is a group even without records.
        let is_empty = |group: &Document| matches!(group.get("count"), Ok(Some(Value::Int(0))));
        let has_matches = self.limit == Some(0) || !groups.iter().all(is_empty);
        self.period.print_time_source(!has_matches, output.format());
        if self.per.is_some() && self.period.time.is_none() && self.period.period.is_unbounded() {
            let field = collection.describe()?.settings.time_field;
            let time_source =
                field.map_or("the commit time".into(), |it| format!("the field {it:?}"));
            print_note(output.format(), &format!("the periods are those of {time_source}"));
        }
        print_query_notes(&parsed_query, !has_matches, output.format());
        let mut used_fields = parsed_query.filter;
        let fields = [&query.by, &query.sum, &query.min, &query.max, &query.avg, &query.distinct];
        let fields = fields.into_iter().flatten().chain(&self.period.time);
        used_fields.extend(fields.map(|field| (field.as_str(), Value::Null)));
        let unknown_field_notes =
            suggestions::unknown_field_notes(&collection, &used_fields, self.all_revisions)?;
        print_skipped_values(&warning_sink.take(), &unknown_field_notes, output.format());
        // Print the groups as JSON, as CSV in a pipe, or as a table on a terminal.
        if output.is_json() {
            groups.iter().try_for_each(|group| output.write_line(&group.to_json()))?;
            return Ok(());
        }
        let columns = self.columns();
        let headings: Vec<&str> = columns.iter().map(|column| column.heading.as_str()).collect();
        if !output.is_terminal() {
            let mut table = csv::Writer::from_writer(output.writer());
            table.write_record(&headings).map_err(steps::TransferError::from)?;
            for group in &groups {
                table
                    .write_record(csv_cells(&columns, group)?)
                    .map_err(steps::TransferError::from)?;
            }
            return Ok(table.flush()?);
        }
        let presentation = RecordPresentation::load(&collection)?;
        let rows = groups.iter().map(|group| terminal_cells(&columns, group, &presentation));
        output.write_rows(&headings, rows.collect::<Result<_>>()?)?;
        output.flush()?;
        Ok(())
    }

    /// The columns of the result.
    fn columns(&self) -> Vec<Column> {
        let group_columns = rejoin_field_paths(&self.by).into_iter().map(|field| {
            let path = format!("by.{field}");
            // Other columns have these headings.
            let is_taken = ["time", "count"].contains(&field.as_str());
            Column { heading: if is_taken { path.clone() } else { field }, path }
        });
        let mut columns: Vec<Column> = group_columns.collect();
        let built_in = self.per.map(|_| "time").into_iter().chain(["count"]);
        columns.extend(
            built_in.map(|name| Column { heading: name.to_owned(), path: name.to_owned() }),
        );
        let functions = [
            ("sum", &self.sum),
            ("min", &self.min),
            ("max", &self.max),
            ("avg", &self.avg),
            ("distinct", &self.distinct),
        ];
        for (function, fields) in functions {
            let names =
                rejoin_field_paths(fields).into_iter().map(|field| format!("{function}.{field}"));
            columns.extend(names.map(|name| Column { heading: name.clone(), path: name }));
        }
        columns
    }
}

/// The cells of a group on a terminal. It runs no formulas, so texts need no apostrophe.
fn terminal_cells(
    columns: &[Column],
    group: &Document,
    presentation: &RecordPresentation,
) -> Result<Vec<String>> {
    let format_cell = |(cell, Column { path, .. }): (String, &Column)| {
        let (function, field) = path.split_once('.').unwrap_or_default();
        let value = group.get(path)?.unwrap_or_default();
        let is_time = ["min", "max"].contains(&function)
            && presentation.time_field().is_some_and(|it| it.as_str() == field);
        let formatted = if is_time {
            presentation.format_time(field, &value)
        } else {
            presentation.format_amount(field, &value)
        };
        Ok(formatted.or_else(|| restore(&cell).map(str::to_owned)).unwrap_or(cell))
    };
    csv_cells(columns, group)?.into_iter().zip(columns).map(format_cell).collect()
}

/// The values of a group as cells of a CSV file. Null becomes an empty cell.
fn csv_cells(columns: &[Column], group: &Document) -> Result<Vec<String>> {
    let format_cell = |path: &str| {
        let value = group.get(path)?.unwrap_or_default();
        // A negative amount is not a formula. With an apostrophe, a spreadsheet could not compute with it.
        let is_amount = !path.starts_with("by.") && !Coercion::Number.coerce(&value).is_null();
        Ok(value.as_str().filter(|_| is_amount).map_or_else(|| text_of(&value), str::to_owned))
    };
    columns.iter().map(|column| format_cell(&column.path)).collect()
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn columns_have_different_headings_and_show_the_values_of_a_group() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let command = AggregateCommand {
            name: "parts".to_owned(),
            by: names(&["count", "maker.city"]),
            per: Some(TimeBucket::HourOrLonger(Period::Year)),
            sum: names(&["size"]),
            min: Vec::new(),
            max: Vec::new(),
            avg: Vec::new(),
            distinct: Vec::new(),
            filter: None,
            filter_argument: None,
            query: QueryArg::default(),
            sort: Vec::new(),
            limit: None,
            all_revisions: false,
            period: period::EventPeriodArgs::default(),
            as_of: AsOfArgs::default(),
        };
        let columns = command.columns();
        let headings: Vec<&str> = columns.iter().map(|column| column.heading.as_str()).collect();
        assert_eq!(headings, ["by.count", "maker.city", "time", "count", "sum.size"]);
        let group = doc! {
            "by": { "count": 7, "maker": { "city": "=Ulm" } }, "time": "2026", "count": 2,
            "sum": { "size": null },
        };
        assert_eq!(csv_cells(&columns, &group).unwrap(), ["7", "'=Ulm", "2026", "2", ""]);
        assert_eq!(
            terminal_cells(&columns, &group, &RecordPresentation::default()).unwrap(),
            ["7", "=Ulm", "2026", "2", ""]
        );
    }
}
