//! `stats`: prints the current statistics of the database or of one collection.

use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb stats
  blockdb --output json stats packages")]
pub struct StatsCommand {
    /// Name of a collection; the whole database by default
    name: Option<String>,
}

impl StatsCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let db = cli.open_for_reading()?;
        match &self.name {
            Some(name) => output.write_object(&db.collection(name).stats()?)?,
            None => output.write_object(&db.stats()?)?,
        }
        Ok(())
    }
}
