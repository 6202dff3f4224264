//! `encrypt`: encrypts the files of an existing database, or shows how much of it is encrypted.

use std::time::Duration;

use blockdb::EncryptionStatus;
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

const HEADINGS: [&str; 4] = ["encrypted", "master key", "files left", "bytes left"];
/// Interval between two messages about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb key master >> master.key
  BLOCKDB_MASTER_KEY=master.key blockdb encrypt
  BLOCKDB_MASTER_KEY=master.key blockdb encrypt --status
  blockdb --db https://db.example.com:7420 encrypt

BLOCKDB_MASTER_KEY names the file with the master key, or contains the key. Or
BLOCKDB_MASTER_KEY_COMMAND is a program that prints it. From then on, every command and program
needs the key to open this database. Without it, all data is lost, so keep a copy elsewhere.
A new database is encrypted from the start if one of the variables is set.

After `blockdb key rotate --master`, this command replaces the files that the earlier master key
can still open. After an interruption, run the command again. A server encrypts its files in the
background with the master key with which it was started. In a cluster, this concerns only the node
that --db names.")]
pub struct EncryptCommand {
    /// Only show how much is encrypted
    #[arg(long)]
    pub status: bool,
}

impl EncryptCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let status = match (self.status, cli.url()) {
            (true, Some(_)) => cli.open_read_only_or_connect()?.encryption()?,
            (true, None) => {
                let db = cli.open_read_only_or_connect()?;
                if let Err(error) = db.database().encryptor().check_master_key() {
                    print_note(cli.output, error.detail());
                }
                db.encryption()?
            }
            (false, Some(_)) => {
                let status = cli.run_with_write_access(|db| Ok(db.encrypt()?))?;
                if status.files_left > 0 {
                    print_note(cli.output, "the server continues; --status shows the progress");
                }
                status
            }
            // This process ends, so it must not leave the work to a background thread.
            (false, None) => cli.run_with_exclusive_access(|db| {
                let mut last_report = crate::stopwatch::Stopwatch::start();
                Ok(db.database().encryptor().encrypt(&mut |remaining| {
                    if last_report.elapsed() >= PROGRESS_INTERVAL {
                        last_report = crate::stopwatch::Stopwatch::start();
                        let files = remaining.files_left;
                        let bytes = remaining.bytes_left;
                        print_note(
                            cli.output,
                            &format!("{files} files with {bytes} bytes are left"),
                        );
                    }
                })?)
            })?,
        };
        print_status(output, status)
    }
}

/// Prints whether a database is encrypted.
pub fn print_status(output: &mut Output, status: EncryptionStatus) -> CommandResult {
    Ok(output.write_list(&[status], &HEADINGS, |status| {
        let encrypted_text = if status.is_encrypted { "yes" } else { "no" };
        // The report has only the id of the master key, and not the secret.
        let master_key_id = status.master_key.clone().unwrap_or_default();
        // The files of a database are counted only after its encryption has begun.
        let format_remaining =
            |count: u64| if status.is_encrypted { count.to_string() } else { "all".to_owned() };
        vec![
            encrypted_text.to_owned(),
            master_key_id,
            format_remaining(status.files_left),
            format_remaining(status.bytes_left),
        ]
    })?)
}
