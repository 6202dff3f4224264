//! `watch`: prints records as they are committed, until interrupted.

use blockdb::LogBound;
use clap::Args;

use crate::args::{Cli, parsed};
use crate::commands::find::parse_filter;
use crate::exit::Outcome;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 watch events
  blockdb watch events --after 1200 --filter '{\"user\": \"u1\"}'

Output starts with the next committed record, or after the position given by --after: a sequence
number, a time, or both values of a record, joined by @ (see blockdb export --help). A server sends
records as soon as they are committed. If --db is a folder, the command reads while another process
writes, and shows records after that process has sealed them, usually within a second.")]
pub struct Watch {
    /// Name of the collection
    name: String,
    /// Start after this sequence number, time or SEQ@TIME instead of now
    #[arg(long, value_name = "X", value_parser = parsed(LogBound::parse))]
    after: Option<LogBound>,
    /// Only records that match this JSON object
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
}

impl Watch {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let db = cli.open_files()?;
        let collection = db.collection(&self.name);
        let after = self.after.unwrap_or_default();
        let mut watch = match &self.filter {
            Some(filter) => collection.watch_matching(after, parse_filter(filter)?)?,
            None => collection.watch(after)?,
        };
        watch.try_for_each(|event| {
            output.record(&event?.record)?;
            // Flush after each record, so that readers of a pipe see it immediately.
            output.flush()?;
            Ok(())
        })
    }
}
