//! `configure`: changes settings of a collection at run time.

use blockdb::unstable::collections::{CONFIRM_FLAG, parse_setting_assignment};
use blockdb_transfer::event_time_setting_notes;
use clap::Args;

use crate::args::Cli;
use crate::commands::protection::data_subject;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb configure events seal_interval_ms=200 description='What happened'
  blockdb configure bank time_field=booked time_format=%d.%m.%Y

KEY= restores the default. `blockdb describe` shows the current settings.")]
pub struct ConfigureCommand {
    /// Name of the collection
    name: String,
    /// Settings to change: block_records, seal_interval_ms, revisions (true only), key_field, compression (lz4 or none),
    /// flush_bytes, flush_interval_ms, description, ended_field, columns, provable, retain_min_days, retain_max_days,
    /// time_field, time_format, time_zone
    #[arg(required = true, value_name = "KEY=VALUE")]
    changes: Vec<String>,
    /// Confirm a change that erases records at once, hides held records, or sets a minimum above ten years
    #[arg(long)]
    yes: bool,
}

impl ConfigureCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let changes = self.changes.iter().map(|assignment| parse_setting_assignment(assignment));
        let mut changes = changes.collect::<blockdb::Result<Vec<_>>>()?;
        if self.yes {
            changes.push((CONFIRM_FLAG.to_owned(), true.into()));
        }
        let (info, notes) = cli.run_with_write_access(|db| {
            let collection = db.collection(&self.name);
            let info = collection.configure(&changes)?;
            let notes = event_time_setting_notes(&collection, &info, &changes)?;
            Ok((info, notes))
        })?;
        notes.iter().for_each(|note| print_note(output.format(), note));
        if let Some(field) = &info.settings.time_field
            && changes.iter().any(|(key, _)| key.starts_with("retain_"))
        {
            print_note(
                output.format(),
                &format!("the age of a record counts from its commit time, and not from {field:?}"),
            );
        }
        data_subject::warn_of_unerasable_keys(&info, output)?;
        Ok(output.write_object(&info)?)
    }
}
