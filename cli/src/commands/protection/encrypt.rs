//! `encrypt`: encrypts the files of an existing database, or shows how much of it is encrypted.

use std::time::Duration;

use blockdb::EncryptionStatus;
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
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
pub struct Encrypt {
    /// Only show how much is encrypted
    #[arg(long)]
    pub status: bool,
}

impl Encrypt {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let status = match (self.status, cli.url()) {
            (true, Some(_)) => cli.open_files()?.encryption()?,
            (true, None) => {
                let db = cli.open_files()?;
                if let Err(error) = db.database().encryptor().check_master_key() {
                    print_note(cli.output, error.detail());
                }
                db.encryption()?
            }
            (false, Some(_)) => {
                let status = cli.write(|db| Ok(db.encrypt()?))?;
                if status.files_left > 0 {
                    print_note(cli.output, "the server continues; --status shows the progress");
                }
                status
            }
            // This process ends, so it must not leave the work to a background thread.
            (false, None) => cli.write_exclusive(|db| {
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
        print(output, status)
    }
}

/// Prints whether a database is encrypted.
pub fn print(output: &mut Output, status: EncryptionStatus) -> Outcome {
    Ok(output.list(&[status], &HEADINGS, |status| {
        let is_encrypted = if status.is_encrypted { "yes" } else { "no" };
        let key = status.master_key.clone().unwrap_or_default();
        // The files of a database are counted only after its encryption has begun.
        let remaining =
            |count: u64| if status.is_encrypted { count.to_string() } else { "all".to_owned() };
        vec![
            is_encrypted.to_owned(),
            key,
            remaining(status.files_left),
            remaining(status.bytes_left),
        ]
    })?)
}
