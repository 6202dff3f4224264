//! `renew-recovery`: copies the current keys, settings and files of a server into its recovery folder.

use std::path::PathBuf;

use blockdb::{Error, MasterKey};
use blockdb_server::setup::RecoveryFolder;
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// The note of each command that makes the recovery folder stale.
pub const RENEW_RECOVERY_NOTE: &str = "the recovery folder is stale now: run `blockdb --db FOLDER renew-recovery RECOVERY`, or later \
                                       backups cannot rebuild this server";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./shop renew-recovery ./safe
  blockdb --db ./shop renew-recovery ./safe --authority ./new-ca

Run it after you have changed a key, a certificate, a setting, or a file that a setting names. The
server may be running, and in a cluster any node will do. The folder keeps its earlier keys, because
earlier backups need them. `backup --verify --recovery` tells whether it is stale.")]
pub struct RenewRecoveryCommand {
    /// The folder `recovery` of `init`
    #[arg(value_name = "RECOVERY")]
    recovery: PathBuf,
    /// Folder with the files ca.crt and ca.key of a new CA
    #[arg(long, value_name = "FOLDER")]
    authority: Option<PathBuf>,
}

impl RenewRecoveryCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let folder = cli.server_folder.as_ref().ok_or_else(|| {
            Error::invalid("`renew-recovery` needs the folder of a server from `init` in --db")
        })?;
        let recovery = RecoveryFolder::open(&self.recovery)?;
        let db = cli.open_read_only_or_connect()?;
        let key_file = Some(folder.settings()?.encryption.master_key).filter(|it| !it.is_empty());
        let master_key = MasterKey::of_environment().or(key_file.map(MasterKey::file));
        recovery.renew(folder, &db, master_key.as_ref(), self.authority.as_deref())?;
        let text = format!("{} is up to date; keep it on another machine", self.recovery.display());
        print_note(output.format(), &text);
        Ok(())
    }
}
