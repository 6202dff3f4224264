//! `unusual`: shows the hours in which a collection has unusually many or few records.

use blockdb::hosting::system::Host;
use blockdb::{Aggregate, Document, Object, Result, Timestamp, Value};
use blockdb_transfer::period::Period;
use blockdb_transfer::spreadsheet::cell::cell;
use blockdb_transfer::spreadsheet::restore;
use blockdb_transfer::{When, similar};
use blockdb_unusual::LEARNING_DAYS;
use blockdb_unusual::stored::{self, Episode, Judgement, Question};
use clap::Args;

use crate::args::{Cli, field_list, parsed};
use crate::commands::records::find::parse_filter;
use crate::exit::Outcome;
use crate::output::{Output, note, note_left_out};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb unusual events --by user
  blockdb unusual events --by '$actor' --since yesterday
  blockdb unusual orders --time placed_at --filter '{\"state\": \"failed\"}' --all

Counts the records of each group per hour, and compares each hour with the same time of earlier days
and weeks. The first eight days are only learned. All revisions count, and times are in UTC.")]
pub struct Unusual {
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
    #[arg(long, value_name = "TIME", value_parser = parsed(When::parse))]
    since: Option<When>,
    /// Judge up to this time [default: now, or with --time the newest record]
    #[arg(long, value_name = "TIME", value_parser = parsed(When::parse))]
    until: Option<When>,
    /// Also show slight differences, which would raise no alert
    #[arg(long)]
    all: bool,
}

impl Unusual {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let filter = self.filter.as_deref().map(parse_filter).transpose()?.unwrap_or_default();
        let db = cli.open_to_read()?;
        let collection = db.collection(&self.name);
        let by = field_list(&self.by);
        let time = self.time.clone().or(collection.describe()?.settings.time_field);
        let (since, until) = Period::new(self.since, self.until, None).times()?;
        // Hours in the future must not count as hours without records.
        let now = Timestamp::from_micros(Host::real().clock.wall_us());
        let until = until.map(|until| until.min(now)).or(time.is_none().then_some(now));
        let records = Aggregate { filter, by, time, all_revisions: true, ..Aggregate::new() };
        let question = Question { records, since, until };
        let judgement = stored::judge(&collection, &question)?;

        let Aggregate { filter: mut named, by, time, .. } = question.records;
        let shown = judgement.episodes.iter().filter(|episode| self.all || episode.is_strong);
        let shown: Vec<Document> = shown.map(document_of).collect::<Result<_>>()?;
        if output.is_json() {
            shown.iter().try_for_each(|episode| output.line(&episode.to_json()))?;
        } else if !shown.is_empty() {
            let headings = by.iter().map(String::as_str).chain(COLUMNS);
            let rows = shown.iter().map(|episode| row(&by, episode)).collect::<Result<_>>()?;
            output.rows(&headings.collect::<Vec<_>>(), rows)?;
        }
        output.flush()?;
        note(output.format(), &summary(&judgement, shown.len(), time.as_deref()));
        let Judgement { untimed, strays, .. } = judgement;
        for (count, why) in
            [(untimed, "without a time"), (strays, "with a time far from all others")]
        {
            if count > 0 && judgement.end.is_some() {
                note(output.format(), &format!("left out {} {why}", counted(count, "record")));
            }
        }
        if judgement.coarse_groups > 0 {
            let groups = counted(judgement.coarse_groups, "quiet group");
            let sentence = format!(
                "in {groups}, only days with far more records were searched; a filter or a shorter period also finds \
                 drops and slight differences"
            );
            note(output.format(), &sentence);
        }
        named.extend(by.iter().chain(&time).map(|field| (field.as_str(), Value::Null)));
        let sentences = similar::unknown_fields_in(&collection, &named, true)?;
        note_left_out(&judgement.left_out, &sentences, output.format());
        Ok(())
    }
}

/// The fields of an episode, after those of its group.
const COLUMNS: [&str; 5] = ["from", "to", "seen", "usual", "finding"];

fn document_of(episode: &Episode) -> Result<Document> {
    let finding = match (episode.is_strong, episode.seen > episode.usual) {
        (true, true) => "far more",
        (true, false) if episode.seen == 0 => "silent",
        (true, false) => "far fewer",
        (false, true) => "more",
        (false, false) => "fewer",
    };
    let mut fields = Object::new();
    if !episode.by.is_null() {
        fields.insert("by", episode.by.clone());
    }
    for (name, time) in [("from", episode.from), ("to", episode.to)] {
        fields.insert(name, to_second(time));
    }
    fields.insert("seen", Value::try_from(episode.seen)?);
    fields.insert("usual", Value::try_from(episode.usual)?);
    fields.insert("finding", finding);
    Document::from_value(&fields)
}

fn row(by: &[String], episode: &Document) -> Result<Vec<String>> {
    let paths = by.iter().map(|field| format!("by.{field}")).chain(COLUMNS.map(str::to_owned));
    // This table is not for spreadsheets, so texts need no apostrophe.
    let text = |cell: String| restore(&cell).map(str::to_owned).unwrap_or(cell);
    paths.map(|path| Ok(text(cell(&episode.get(&path)?.unwrap_or_default())))).collect()
}

fn to_second(time: Timestamp) -> String {
    time.to_string().replace(".000000", "")
}

fn counted(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// States what was judged, so that an empty result is not taken for ordinary activity. `time` is the field with the times.
fn summary(judgement: &Judgement, shown: usize, time: Option<&str>) -> String {
    let Judgement { history_hours, judged_hours, groups, episodes, .. } = judgement;
    let length = |hours: u64| match hours {
        ..48 => counted(hours, "hour"),
        _ => counted(hours / 24, "day"),
    };
    let Some(end) = judgement.end.map(to_second) else {
        return match time {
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
        let advice = match time {
            None => "; if they have a time of their own, name its field with --time".to_owned(),
            Some(_) => format!(" before the end, {end}"),
        };
        return format!(
            "too little history to judge: the records cover {}, and more than {LEARNING_DAYS} days are needed{advice}",
            length(*history_hours)
        );
    }
    if *judged_hours == 0 {
        return format!(
            "nothing to judge: --since is after the end, {end}; use an earlier --since or a later --until"
        );
    }
    if let Some(since) = judgement.silent_since.filter(|_| shown == 0).map(to_second) {
        return format!("nothing to judge: no matching record has come since {since}");
    }
    let found = match shown {
        0 => "nothing unusual".to_owned(),
        _ => counted(shown as u64, "unusual period"),
    };
    let hidden = match episodes.len() - shown {
        0 => String::new(),
        count => format!("; --all also shows {}", counted(count as u64, "slight difference")),
    };
    let judged = length(*judged_hours);
    let groups = counted(*groups, "group");
    // Without `--time` the end is the present.
    let until = time.map(|_| format!(", until {end}")).unwrap_or_default();
    let has_gap = *history_hours <= judged_hours + 24 * LEARNING_DAYS.unsigned_abs();
    let learned = has_gap.then(|| format!("; the first {LEARNING_DAYS} days were not judged"));
    format!("{found} in {judged} of {groups}{until}{}{hidden}", learned.unwrap_or_default())
}
