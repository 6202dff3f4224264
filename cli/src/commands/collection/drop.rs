//! `drop`: hides a collection and releases its name. Without `--yes` it only describes what it would do.

use blockdb::unstable::text::hex;
use blockdb::{Code, CollectionInfo, Error};
use clap::Args;
use serde_json::json;

use crate::args::Cli;
use crate::commands::protection::backup_note::warn_if_server_stopped;
use crate::commands::protection::forwarded::warn_if_forwarded;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb drop scratch --yes

The name can be reused immediately. The final size and root hash are recorded in _system. Documents
and tables are deleted after 16 days, or immediately with --purge. Leaves and tiles are kept, so
that existing receipts remain valid. Leaves contain keys, times and authors, but no documents.

\"erased\" in the output is true if no file of the database contains the documents any more. In a
cluster it is false: each node deletes them from its log as soon as all nodes have the same entries.
The backup of a server keeps them for a day, and others until the next backup into the same folder.")]
pub struct DropCommand {
    /// Name of the collection
    name: String,
    /// Drop it now. Without this option, the command only says what it would drop
    #[arg(long)]
    yes: bool,
    /// Delete documents and tables immediately, also of a collection that is already dropped
    #[arg(long)]
    purge: bool,
}

impl DropCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if !self.yes {
            let info = match cli.open_for_reading()?.collection(&self.name).describe() {
                Err(error) if self.purge && error.code() == Code::CollectionNotFound => {
                    let advice =
                        "if it is already dropped, --yes removes all its documents at once";
                    return Err(error.note(advice).into());
                }
                info => info?,
            };
            return Err(self.unconfirmed_error(&info).into());
        }
        let tombstone = cli.run_with_write_access(|db| {
            let tombstone = db.drop_collection(&self.name, self.purge)?;
            warn_if_forwarded(db, &[&self.name], cli);
            warn_if_server_stopped(db, cli);
            Ok(tombstone)
        })?;
        if self.purge && !tombstone.erased {
            print_note(
                output.format(),
                "the log still contains the documents. Each node of the cluster deletes them there within \
                 seconds, or when all nodes have the same entries; `blockdb cluster status` lists the nodes",
            );
        }
        if self.purge {
            print_note(
                output.format(),
                "the keys of the records stay in the log, unless the collection had personal keys",
            );
        }
        Ok(output.write_object(&json!({
            "dropped": self.name,
            "purged": self.purge,
            "erased": tombstone.erased,
            "size": tombstone.size,
            "root": hex(&tombstone.root),
        }))?)
    }

    fn unconfirmed_error(&self, info: &CollectionInfo) -> Error {
        let effect = if self.purge {
            "remove their documents at once"
        } else {
            "remove their documents after 16 days"
        };
        Error::invalid(format!(
            "this would drop {:?} with {} records under {} keys and {effect}; nothing was changed. Repeat \
             the command with --yes to drop it",
            self.name, info.records, info.keys
        ))
    }
}
