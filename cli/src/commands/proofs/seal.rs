//! `seal`: seals the pending records of a collection into a block.

use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb seal events

It prints the newest block. Normally a block is sealed after block_records leaves or
seal_interval_ms; this command does not wait for either.")]
pub struct SealCommand {
    /// Name of the collection
    name: String,
}

impl SealCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match cli.run_with_write_access(|db| Ok(db.collection(&self.name).seal()?))? {
            Some(block) => Ok(output.write_object(&block)?),
            None => {
                print_note(
                    cli.output,
                    &format!("{:?} is empty, there is nothing to seal", self.name),
                );
                Ok(())
            }
        }
    }
}
