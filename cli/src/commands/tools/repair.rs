//! `repair`: rebuilds everything that is derived from the ledger.

use blockdb::proof::assessment::count_with_noun;
use blockdb::unstable::LostLeaves;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{Code, Error};
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// Keys that are listed for each damaged range. JSON output contains more.
const LISTED_KEYS_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb repair
  blockdb repair packages

Tables, indexes, columns, tiles, statistics and rendered files are rebuilt from the ledger. In the
ledger itself, single wrong bytes are corrected. Larger damage remains, and repair keeps all other
records. It lists the damaged ones with their keys and sequence numbers, and ends with status 3.
The command needs the folder, and no other process may have the database open.")]
pub struct RepairCommand {
    /// Only this collection; all by default
    name: Option<String>,
}

impl RepairCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        cli.check_os_user()?;
        let options = cli.options()?.process_kind(ProcessKind::Command).wait_ms(cli.wait_ms());
        let report = options.repair(cli.folder()?, self.name.as_deref())?;
        output.write_list(
            &report.collections,
            &["collection", "records", "indexes"],
            |collection| {
                vec![
                    collection.name.clone(),
                    collection.records.to_string(),
                    collection.indexes.to_string(),
                ]
            },
        )?;
        let mut lost_count = 0;
        for collection in &report.collections {
            if collection.corrected > 0 {
                let bytes = count_with_noun(collection.corrected, "wrong byte");
                print_note(
                    output.format(),
                    &format!(
                        "{}: corrected {bytes} in the ledger; check the memory and the disk of this machine",
                        collection.name
                    ),
                );
            }
            for lost_range in &collection.lost {
                lost_count += lost_range.leaves;
                print_note(output.format(), &describe_loss(&collection.name, lost_range));
            }
        }
        match lost_count {
            0 => Ok(()),
            _ => {
                let detail = format!(
                    "{lost_count} records of the ledger are damaged and cannot be repaired; a backup may \
                     contain them"
                );
                Err(Error::new(Code::Corrupt, detail).into())
            }
        }
    }
}

/// One line for a damaged range of the ledger: its collection, sequence numbers and keys.
fn describe_loss(collection: &str, lost_range: &LostLeaves) -> String {
    let LostLeaves { first_seq, leaves, keys, file, offset, what } = lost_range;
    let seqs = match leaves {
        1 => format!("record {first_seq}"),
        _ => format!("records {first_seq} to {}", first_seq + leaves - 1),
    };
    let keys = match &keys[..] {
        [] => "key unknown".to_owned(),
        keys => {
            let listed_keys = keys.iter().take(LISTED_KEYS_MAX).cloned().collect::<Vec<_>>();
            let ellipsis = if keys.len() > LISTED_KEYS_MAX { ", …" } else { "" };
            format!("key {}{ellipsis}", listed_keys.join(", "))
        }
    };
    let position = offset.map_or(String::new(), |offset| format!(" at byte {offset}"));
    format!("{collection}: lost {seqs} ({keys}): {what} ({}{position})", file.display())
}
