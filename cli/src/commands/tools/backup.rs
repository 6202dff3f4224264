//! `backup`: copies the current state of the database into a folder. Later backups to the same folder add only new
//! data.

use std::path::PathBuf;

use blockdb::{Db, Error, ScheduledBackups};
use blockdb_transfer::files::check_output;
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb backup /mnt/backup/shop
  blockdb --db shop-again restore /mnt/backup/shop
  blockdb --db http://127.0.0.1:7420 backup --now

Only blocks that are missing in the folder are copied, also archived ones. Each copy is read back and
hashed. If a backup is interrupted, the previous backup stays intact. The signing keys are not copied:
store them separately from the backup.

A server that has the database open continues to run during the backup. With a URL in --db, DIR is
an absolute path on the machine of the server. Only the scheduled backups of a server can be stored
in a bucket; --now makes the next one at once.")]
pub struct Backup {
    /// Backup folder, created if it is missing
    #[arg(required_unless_present = "now")]
    dir: Option<PathBuf>,
    /// Make the scheduled backup of the server now
    #[arg(long, conflicts_with = "dir")]
    now: bool,
}

impl Backup {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        if self.now && cli.url().is_none() {
            return Err(Error::invalid(
                "--now needs a server with scheduled backups; name it with --db, or name a backup folder",
            )
            .into());
        }
        self.dir.as_deref().map(check_output).transpose()?;
        // A server takes an empty name for the place in its configuration.
        let dir = self.dir.clone().unwrap_or_default();
        let report = cli.write(|db| {
            let report = db.backup(&dir)?;
            if self.now {
                describe_place(db).iter().for_each(|text| note(cli.output, text));
            }
            Ok(report)
        })?;
        report.warning().iter().for_each(|text| note(cli.output, text));
        if let Some(keys) = cli.own_keys() {
            let keys = keys.display();
            note(
                cli.output,
                &format!("the backup does not contain the signing keys; copy {keys} separately"),
            );
        }
        Ok(output.object(&report)?)
    }
}

/// Names the place of a scheduled backup that was just made, and its risk. A token may have the right to make one, but not to read the statistics.
fn describe_place(db: &Db) -> Vec<String> {
    const SETTING: &str = "the backup is in the `backup.place` of the server";
    match db.stats().map(|stats| stats.backup) {
        Ok(Some(ScheduledBackups { place: Some(place), warning, .. })) => {
            [format!("the backup is in {place}")].into_iter().chain(warning).collect()
        }
        Ok(_) => vec![SETTING.to_owned()],
        Err(error) => vec![format!("{SETTING}, which cannot be shown: {}", error.detail())],
    }
}
