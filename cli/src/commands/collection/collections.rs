//! `collections`: lists the collections.

use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

const HEADINGS: [&str; 7] =
    ["name", "keys", "records", "blocks", "key_field", "revisions", "description"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb collections
  blockdb collections acme.

The second command lists the collections of the tenant acme, whose names share a prefix.")]
pub struct CollectionsCommand {
    /// Only collections whose names begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

impl CollectionsCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let collections = cli.open_for_reading()?.collections(&self.prefix)?;
        Ok(output.write_list(&collections, &HEADINGS, |info| {
            vec![
                info.name.clone(),
                info.keys.to_string(),
                info.records.to_string(),
                info.blocks.to_string(),
                info.settings.key_field.clone().unwrap_or_default(),
                if info.settings.revisions { "yes" } else { "no" }.to_owned(),
                info.description.clone().unwrap_or_default(),
            ]
        })?)
    }
}
