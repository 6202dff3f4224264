//! `watch`: prints records as they are committed, until interrupted or until the end of a period.

use std::time::Duration;

use blockdb::unstable::system::Host;
use blockdb::{Error, LogBound, Record, Timestamp};
use clap::Args;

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

Output starts with the next committed record, or after the position given by --after: a sequence
number, a time, or both values of a record, joined by @ (see blockdb export --help). A server sends
records as soon as they are committed. If --db is a folder, the command shows records after the writing
process has sealed them, usually within a second. With
--until, the command ends at that time.")]
pub struct WatchCommand {
    /// Name of the collection
    name: String,
    /// Start after this sequence number, time or SEQ@TIME instead of now
    #[arg(long, value_name = "X", value_parser = option_parser(LogBound::parse))]
    after: Option<LogBound>,
    /// Only records that match this JSON object
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    #[command(flatten)]
    period: LogPeriodArgs,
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
        let mut watch = match &filter {
            Some(filter) => collection.watch_matching(after, filter.clone())?,
            None => collection.watch(after)?,
        };
        let mut print_record = |record: &Record| -> CommandResult {
            // A feed that starts in the future begins with the next commit.
            if start_time.is_none_or(|start_time| record.timestamp >= start_time) {
                output.write_record(record)?;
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
                events.iter().try_for_each(|event| print_record(&event.record))?;
            }
        };
        while let remaining_us @ 1.. = end_time.micros() - now().micros() {
            let wait = Duration::from_micros(remaining_us.min(WAIT_US_MAX).unsigned_abs());
            let Some(event) = watch.next_within(wait)? else { continue };
            if event.record.timestamp > end_time {
                return Ok(());
            }
            print_record(&event.record)?;
            after = LogBound::from(&event.record);
        }
        // The feed may not have delivered all records of the period yet.
        let filter =
            blockdb_transfer::period::parse_filter_for(&collection, &filter.unwrap_or_default())?;
        for record in collection.changes(after, until)? {
            let record = record?;
            if filter.accepts_unambiguously(&record.encoded())? {
                print_record(&record)?;
            }
        }
        Ok(())
    }
}
