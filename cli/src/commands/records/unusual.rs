//! `unusual`: shows the hours in which a collection has unusually many or few records. Consecutive such hours
//! of one group are an episode.

use blockdb::unstable::system::Host;
use blockdb::{Aggregate, Document, Object, Result, Timestamp, Value};
use blockdb_transfer::period::Period;
use blockdb_transfer::spreadsheet::cell::format_cell;
use blockdb_transfer::spreadsheet::restore;
use blockdb_transfer::{PeriodBound, suggestions};
use blockdb_unusual::LEARNING_DAYS;
use blockdb_unusual::collection_analysis::{self, AnomalyQuery, AnomalyReport, Episode};
use clap::Args;

use crate::args::{Cli, option_parser, rejoin_field_paths};
use crate::commands::records::find::parse_filter;
use crate::exit::CommandResult;
use crate::output::{Output, print_note, print_skipped_values};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb unusual events --by user
  blockdb unusual events --by '$actor' --since yesterday
  blockdb unusual orders --time placed_at --filter '{\"state\": \"failed\"}' --all

Counts the records of each group per hour, and compares each hour with the same time of earlier days
and weeks. The first eight days are only learned. All revisions count, and times are in UTC.")]
pub struct UnusualCommand {
    /// Name of the collection
    name: String,
    /// Judge each value of these fields separately
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    by: Vec<String>,
    /// Field with the time of a record [default: time_field, or else the commit time]
    #[arg(long, value_name = "FIELD")]
    time: Option<String>,
    /// Use only records that match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    /// Show only periods after this time: yesterday, 7d, 2026-03-03 or 2026-03-03T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    since: Option<PeriodBound>,
    /// Judge up to this time [default: now, or with --time the newest record]
    #[arg(long, value_name = "TIME", value_parser = option_parser(PeriodBound::parse))]
    until: Option<PeriodBound>,
    /// Also show slight differences, which would raise no alert
    #[arg(long)]
    all: bool,
}

impl UnusualCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let filter = self.filter.as_deref().map(parse_filter).transpose()?.unwrap_or_default();
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let by = rejoin_field_paths(&self.by);
        let time_field = self.time.clone().or(collection.describe()?.settings.time_field);
        let (since, until) = Period::new(self.since, self.until, None).bounds()?;
        // Hours in the future must not count as hours without records.
        let now = Timestamp::from_micros(Host::real().clock.wall_us());
        let until = until.map(|until| until.min(now)).or(time_field.is_none().then_some(now));
        let aggregate =
            Aggregate { filter, by, time: time_field, all_revisions: true, ..Aggregate::new() };
        let query = AnomalyQuery { aggregate, since, until };
        let report = collection_analysis::find_anomalies(&collection, &query)?;

        let Aggregate { filter: mut used_fields, by, time, .. } = query.aggregate;
        // An episode `is_strong` if a server would raise an alert for it.
        let shown_episodes = report.episodes.iter().filter(|episode| self.all || episode.is_strong);
        let documents: Vec<Document> =
            shown_episodes.map(episode_document).collect::<Result<_>>()?;
        if output.is_json() {
            documents.iter().try_for_each(|episode| output.write_line(&episode.to_json()))?;
        } else if !documents.is_empty() {
            let headings = by.iter().map(String::as_str).chain(EPISODE_COLUMNS);
            let rows =
                documents.iter().map(|episode| episode_row(&by, episode)).collect::<Result<_>>()?;
            output.write_rows(&headings.collect::<Vec<_>>(), rows)?;
        }
        output.flush()?;
        print_note(output.format(), &summary_line(&report, documents.len(), time.as_deref()));
        let AnomalyReport { untimed_records, time_outliers, .. } = report;
        for (count, reason) in [
            (untimed_records, "without a time"),
            (time_outliers, "with a time far from all others"),
        ] {
            if count > 0 && report.end.is_some() {
                print_note(
                    output.format(),
                    &format!("left out {} {reason}", pluralize(count, "record")),
                );
            }
        }
        if report.groups_judged_by_day > 0 {
            let groups = pluralize(report.groups_judged_by_day, "quiet group");
            let message = format!(
                "in {groups}, only days with far more records were searched; a filter or a shorter period also finds \
                 drops and slight differences"
            );
            print_note(output.format(), &message);
        }
        used_fields.extend(by.iter().chain(&time).map(|field| (field.as_str(), Value::Null)));
        let unknown_field_notes =
            suggestions::unknown_field_notes(&collection, &used_fields, true)?;
        print_skipped_values(&report.skipped, &unknown_field_notes, output.format());
        Ok(())
    }
}

/// The fields of an episode, after those of its group.
const EPISODE_COLUMNS: [&str; 5] = ["from", "to", "seen", "usual", "finding"];

fn episode_document(episode: &Episode) -> Result<Document> {
    let finding = match (episode.is_strong, episode.observed > episode.baseline) {
        (true, true) => "far more",
        (true, false) if episode.observed == 0 => "silent",
        (true, false) => "far fewer",
        (false, true) => "more",
        (false, false) => "fewer",
    };
    let mut fields = Object::new();
    if !episode.group_values.is_null() {
        fields.insert("by", episode.group_values.clone());
    }
    for (name, time) in [("from", episode.from), ("to", episode.to)] {
        fields.insert(name, format_time(time));
    }
    fields.insert("seen", Value::try_from(episode.observed)?);
    fields.insert("usual", Value::try_from(episode.baseline)?);
    fields.insert("finding", finding);
    Document::from_value(&fields)
}

fn episode_row(group_fields: &[String], episode: &Document) -> Result<Vec<String>> {
    let paths = group_fields
        .iter()
        .map(|field| format!("by.{field}"))
        .chain(EPISODE_COLUMNS.map(str::to_owned));
    // This table is not for spreadsheets, so texts need no apostrophe.
    let to_plain_text = |cell: String| restore(&cell).map(str::to_owned).unwrap_or(cell);
    paths
        .map(|path| Ok(to_plain_text(format_cell(&episode.get(&path)?.unwrap_or_default()))))
        .collect()
}

fn format_time(time: Timestamp) -> String {
    time.to_string().replace(".000000", "")
}

fn pluralize(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// States what was judged, so that an empty result is not taken for ordinary activity. `time_field` is the field with the times.
fn summary_line(report: &AnomalyReport, shown_count: usize, time_field: Option<&str>) -> String {
    let AnomalyReport { history_hours, analyzed_hours, groups, episodes, .. } = report;
    let format_hours = |hours: u64| match hours {
        ..48 => pluralize(hours, "hour"),
        _ => pluralize(hours / 24, "day"),
    };
    let Some(end) = report.end.map(format_time) else {
        return match time_field {
            Some(field) => format!("nothing to judge: no record has a time in {field:?}"),
            None => "nothing to judge: the collection has no records in this period".to_owned(),
        };
    };
    if *groups == 0 {
        return "nothing to judge: no record with a time matches the filter".to_owned();
    }
    if *history_hours == 0 {
        return format!(
            "nothing to judge: all records are after the end, {end}; use a later --until"
        );
    }
    if *history_hours <= 24 * LEARNING_DAYS.unsigned_abs() {
        let advice = match time_field {
            None => "; if they have a time of their own, name its field with --time".to_owned(),
            Some(_) => format!(" before the end, {end}"),
        };
        return format!(
            "too little history to judge: the records cover {}, and more than {LEARNING_DAYS} days are needed{advice}",
            format_hours(*history_hours)
        );
    }
    if *analyzed_hours == 0 {
        return format!(
            "nothing to judge: --since is after the end, {end}; use an earlier --since or a later --until"
        );
    }
    if let Some(since) = report.silent_since.filter(|_| shown_count == 0).map(format_time) {
        return format!("nothing to judge: no matching record has come since {since}");
    }
    let finding = match shown_count {
        0 => "nothing unusual".to_owned(),
        _ => pluralize(shown_count as u64, "unusual period"),
    };
    let hidden_note = match episodes.len() - shown_count {
        0 => String::new(),
        count => format!("; --all also shows {}", pluralize(count as u64, "slight difference")),
    };
    let span = format_hours(*analyzed_hours);
    let groups = pluralize(*groups, "group");
    // Without `--time` the end is the present.
    let until = time_field.map(|_| format!(", until {end}")).unwrap_or_default();
    let includes_learning = *history_hours <= analyzed_hours + 24 * LEARNING_DAYS.unsigned_abs();
    let learning_note =
        includes_learning.then(|| format!("; the first {LEARNING_DAYS} days were not judged"));
    format!(
        "{finding} in {span} of {groups}{until}{}{hidden_note}",
        learning_note.unwrap_or_default()
    )
}
