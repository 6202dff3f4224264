//! `watch`: prints records and removals as they are committed, until interrupted or until the end of a period.

use std::time::Duration;

use blockdb::unstable::system::Host;
use blockdb::{Commit, Error, Event, FeedItem, FeedQuery, LogBound, Timestamp};
use clap::Args;
use serde_json::json;

use crate::args::{Cli, option_parser};
use crate::commands::records::find::parse_filter;
use crate::exit::CommandResult;
use crate::output::{Output, print_warnings};
use crate::period::LogPeriodArgs;

/// Longest wait for a record before the clock is compared with `--until` again.
const WAIT_US_MAX: i64 = 1_000_000;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 watch events
  blockdb watch events --after 1200 --filter '{\"user\": \"u1\"}'
  blockdb watch events --since 15m

Output starts with the next commit, or after the position given by --after: start, a cursor, a sequence
number, a time, or both values of a record, joined by @ (see blockdb export --help). An erasure, an
expiry or a drop is printed as a removal. A server sends records as soon as they are committed. If --db
is a folder, the command shows them within a second. With --until, the command ends at that time.")]
pub struct WatchCommand {
    /// Name of the collection
    name: String,
    /// Start after this cursor, sequence number, time or SEQ@TIME, or at the start, instead of now
    #[arg(long, value_name = "X", value_parser = option_parser(parse_start))]
    after: Option<LogBound>,
    /// Only records that match this JSON object
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Print one line of JSON for each commit, with its removals, its records and its cursor
    #[arg(long)]
    commits: bool,
    #[command(flatten)]
    period: LogPeriodArgs,
}

fn parse_start(text: &str) -> blockdb::Result<LogBound> {
    LogBound::parse_watch_start(Some(text))
}

impl WatchCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let now = || Timestamp::from_micros(Host::real().clock.wall_us());
        let mut filter = self.filter.as_deref().map(parse_filter).transpose()?;
        let (start_time, end_time) = self.period.bounds()?;
        // An event can be committed at any time after it has happened.
        let end_time = end_time.filter(|_| self.period.time_field().is_none());
        let (mut after, until) = self.period.log_range(self.after)?;
        if let (LogBound::Open, Some(end_time)) = (after, end_time) {
            if end_time < now() {
                let detail = format!(
                    "--until is in the past, {end_time}; add --since to see earlier records"
                );
                return Err(Error::invalid(detail).into());
            }
            after = now().into();
        }
        let db = cli.open_files_or_node()?;
        let collection = db.collection(&self.name);
        if self.period.time_field().is_some() {
            filter =
                Some(self.period.resolve(&collection)?.add_to_filter(filter.unwrap_or_default())?);
        }
        let filter = filter.map(|filter| self.period.add_zone_to_filter(filter));
        let query = FeedQuery { filter, ..FeedQuery::collection(&self.name) };
        let mut watch = db.watch_with(&query.clone().after(after))?;
        let mut commit = Commit::default();
        let mut print_event = |event: Event| -> CommandResult {
            match &event.item {
                // A feed that starts in the future begins with the next commit.
                item if start_time.is_some_and(|start_time| item.timestamp() < start_time) => {}
                _ if self.commits => {
                    if let Some(commit) = commit.push(event) {
                        output.write_line(&commit_json(&commit))?;
                    }
                }
                FeedItem::Record(record) => output.write_record(record)?,
                FeedItem::Removal(removal) => {
                    output.write_object(&json!({ "removal": removal }))?
                }
            }
            // Flush after each record, so that readers of a pipe see it immediately.
            Ok(output.flush()?)
        };
        let Some(end_time) = end_time else {
            loop {
                let (events, warning) = watch.page_or_warning(Duration::MAX)?;
                if events.is_empty() && warning.is_none() {
                    return Ok(());
                }
                print_warnings(cli.output, &warning);
                events.into_iter().try_for_each(&mut print_event)?;
            }
        };
        while let remaining_us @ 1.. = end_time.micros() - now().micros() {
            let wait = Duration::from_micros(remaining_us.min(WAIT_US_MAX).unsigned_abs());
            let Some(event) = watch.next_within(wait)? else { continue };
            if event.item.timestamp() > end_time {
                return Ok(());
            }
            after = LogBound::parse(&event.cursor)?;
            print_event(event)?;
        }
        // The feed may not have delivered all records of the period yet.
        db.changes_with(&query.after(after).until(until))?.try_for_each(|event| print_event(event?))
    }
}

fn commit_json(Commit { removals, records, cursor }: &Commit) -> String {
    let records: Vec<String> = records.iter().map(|record| record.to_json()).collect();
    format!(
        r#"{{"cursor":"{cursor}","removals":{},"records":[{}]}}"#,
        json!(removals),
        records.join(",")
    )
}
