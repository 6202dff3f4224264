//! `stats`: prints the current statistics of the database or of one collection.

use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb stats
  blockdb --output json stats packages")]
pub struct Stats {
    /// Name of a collection; the whole database by default
    name: Option<String>,
}

impl Stats {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let db = cli.open_to_read()?;
        match &self.name {
            Some(name) => output.object(&db.collection(name).stats()?)?,
            None => output.object(&db.stats()?)?,
        }
        Ok(())
    }
}
