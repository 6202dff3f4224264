//! `create`: creates a collection, and the database if it does not exist.

use std::path::PathBuf;

use blockdb::CollectionOptions;
use blockdb::unstable::collections::{Schema, validate_collection_name};
use clap::Args;

use crate::args::Cli;
use crate::commands::collection::schema::read_schema;
use crate::commands::protection::data_subject;
#[cfg(feature = "server")]
use crate::commands::servers::groups;
use crate::exit::CommandResult;
use crate::output::{Output, print_warnings};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb create events --key-field id --revisions
  blockdb create packages --key-field name --schema package.schema.json
  blockdb --db /data/shop create orders --log-name blockdb.example.com

Names have 1 to 128 characters of A-Z a-z 0-9 . _ - and begin with a letter or digit. All settings
can be changed later with configure, except for personal keys, and revisions cannot be turned off.")]
pub struct CreateCommand {
    /// Name of the collection
    name: String,
    /// Document field that contains the key
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// Allow more than one revision per key; see put
    #[arg(long)]
    revisions: bool,
    /// Let erase remove keys too, for keys such as e-mail addresses
    #[arg(long)]
    personal_keys: bool,
    /// Number of leaves of the log, such as records, after which a block is sealed [default: 1024]
    #[arg(long, value_name = "N")]
    block_records: Option<u64>,
    /// Interval after which pending records are sealed, in milliseconds; 0 disables it [default: 1000]
    #[arg(long, value_name = "N")]
    seal_interval_ms: Option<u64>,
    /// JSON Schema for the documents, - for standard input
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Prefix of the names of all logs, usually a domain that you own. Used only when the database is created
    /// [default: blockdb.local]
    #[arg(long, value_name = "NAME")]
    log_name: Option<String>,
    /// Group of a cluster that keeps the collection; see cluster groups
    #[cfg(feature = "server")]
    #[arg(long, value_name = "N")]
    group: Option<u32>,
}

impl CreateCommand {
    fn options(&self) -> blockdb::Result<CollectionOptions> {
        let mut options = CollectionOptions::new();
        if let Some(field) = &self.key_field {
            options = options.key_field(field);
        }
        if self.revisions {
            options = options.revisions(true);
        }
        if self.personal_keys {
            options = options.personal_keys(true);
        }
        if let Some(count) = self.block_records {
            options = options.block_records(count);
        }
        if let Some(interval_ms) = self.seal_interval_ms {
            options = options.seal_interval_ms(interval_ms);
        }
        if let Some(file) = &self.schema {
            let schema = read_schema(file)?.try_to_object()?;
            Schema::compile(&schema)?;
            options = options.schema(schema);
        }
        Ok(options)
    }

    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        // Check all arguments first, so that an error leaves no new database behind.
        validate_collection_name(&self.name)?;
        let options = self.options()?;
        // This builds the settings only to validate them.
        options.settings()?;
        #[cfg(feature = "server")]
        self.group.map(|group| groups::check_group_exists(cli, group)).transpose()?;
        let mut open_options = cli.write_options()?.create(true);
        if let Some(name) = &self.log_name {
            open_options = open_options.log_name(name);
        }
        let declared = cli.run_write_with_options(open_options, |db| {
            Ok(db.declare_collection(&self.name, options)?)
        })?;
        print_warnings(output.format(), &declared.warnings);
        let info = declared.info;
        #[cfg(feature = "server")]
        if let Some(group) = self.group {
            groups::move_collection(cli, &self.name, group, output.format())?;
        }
        data_subject::warn_of_unerasable_keys(&info, output)?;
        // Scripts read the fields, and `describe` shows them to people.
        if output.is_terminal() && !output.is_json() {
            return Ok(output.write_line(&format!("created the collection {}", info.name))?);
        }
        Ok(output.write_object(&info)?)
    }
}
