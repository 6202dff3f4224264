//! `erasures`: prints the file of erasures, which `restore --erasures` applies, or lists the erasures of a period.

use clap::{Arg, Args};

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;
use crate::period::PeriodArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb erasures > erasures.new && mv erasures.new erasures.txt
  blockdb --db shop-again restore /mnt/backup/last-year --erasures erasures.txt
  blockdb erasures --since 7d

The output lists collections and positions. It contains no keys, documents or reasons. Store it
outside of the database after each erasure, because an older backup still has these documents.

With --since or --until it prints a table instead: the time, the actor, the
reason and the number of records of each erasure in the period. A restore
always needs the whole file.")]
#[command(mut_args(with_period_help))]
pub struct ErasuresCommand {
    #[command(flatten)]
    period: PeriodArgs,
}

/// Replaces the help of [`PeriodArgs`], because this command selects by the time of the erasure and not of its records.
fn with_period_help(option: Arg) -> Arg {
    let help = match option.get_long() {
        Some("since") => {
            "List the erasures made at or after this time: today, yesterday, 15m, 2h, 7d, 2026-03-03 or \
             2026-03-03T12:00:00Z"
        }
        Some("until") => "List the erasures made up to this time, or to the end of this day",
        _ => return option,
    };
    option.help(help)
}

impl ErasuresCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        // The period is checked in any case.
        self.period.bounds()?;
        if !self.period.is_unbounded() {
            return self.list(cli, output);
        }
        // The output is a file for `restore`, so it does not depend on `--output`.
        let text = cli.open_for_reading()?.erasures()?;
        Ok(output.write_raw(text.as_bytes())?)
    }

    fn list(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let (after, until) = self.period.log_range(None)?;
        let db = cli.open_for_reading()?;
        let mut erasures = Vec::new();
        for info in db.collections("")? {
            erasures.extend(db.collection(&info.name).erasures(after, until)?);
        }
        // These times have a fixed width.
        erasures.sort_by(|a, b| a.timestamp.cmp(&b.timestamp));
        let headings = ["collection", "seq", "timestamp", "records", "actor", "reason"];
        Ok(output.write_list(&erasures, &headings, |erasure| {
            vec![
                erasure.collection.clone(),
                erasure.seq.to_string(),
                erasure.timestamp.clone(),
                erasure.records.to_string(),
                erasure.actor.clone().unwrap_or_default(),
                erasure.reason.clone().unwrap_or_default(),
            ]
        })?)
    }
}
