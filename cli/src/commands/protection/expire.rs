//! `expire`: confirms that the clock is right, and erases the expired records. Without `--yes` it only counts them.

use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb expire
  blockdb expire --yes

Records older than retain_max_days are erased automatically, and dropped collections are purged after
16 days. After a long pause, the database doubts its clock and postpones this, and also the end of
retain_min_days. --yes confirms that the clock is right, and erases now. Check \"clock at\" first.
In a cluster, the clocks of most nodes decide.")]
pub struct ExpireCommand {
    /// Confirm the clock, and erase for ever
    #[arg(long)]
    yes: bool,
}

impl ExpireCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if self.yes {
            return Ok(output.write_object(&cli.run_with_write_access(|db| Ok(db.expire(true)?))?)?);
        }
        let report = cli.open_for_reading()?.expire(false)?;
        print_note(
            output.format(),
            "nothing was changed. If the clock is right, repeat the command with --yes",
        );
        Ok(output.write_object(&report)?)
    }
}
