//! `erasures`: prints the file of erasures, which `restore --erasures` applies.

use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb erasures > erasures.txt
  blockdb --db shop-again restore /mnt/backup/last-year --erasures erasures.txt

The output lists collections and positions. It contains no keys, documents or reasons. Store it
outside of the database after each erasure, because an older backup still has these documents.")]
pub struct Erasures {}

impl Erasures {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        // The output is a file for `restore`, so it does not depend on `--output`.
        let text = cli.open_to_read()?.erasures()?;
        Ok(output.raw(text.as_bytes())?)
    }
}
