//! `init`: makes the folder of a server with TLS, tokens and encryption. The work is done by
//! [`blockdb_server::setup`].

use std::path::PathBuf;

use blockdb::Result;
use blockdb::unstable::text::shell_quote;
use blockdb_arguments::output_path::check_output_path;
use blockdb_server::setup::{self, InitOptions};
use clap::Args;

use crate::options::GlobalOptions;
use crate::output::{OutputFormat, escape_control_chars, print_note};

/// What the operator does with each part of the folder.
const FOLDER_CONTENTS: [(&str, &str); 5] = [
    ("recovery", "move it to another machine: the recovery key, and the administrator's token"),
    ("tokens", "app.token for your programs, operator.token for backups, keys and metrics"),
    ("certs/ca.crt", "give it to all clients (BLOCKDB_CA)"),
    ("logs.txt", "give it to each witness"),
    ("auditor", "give it to the auditor"),
];

/// Set up a server with TLS, tokens, encryption and backups
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb init ./shop
  blockdb init /srv/shop --host db.example.com \\
      --backup s3://backups/shop --publish s3://audit/shop \\
      --witness 'https://w1.example.com w1.example.com+20324abe+BCms...'
  blockdb serve /srv/shop

It writes settings, TLS certificates, tokens, an encrypted database, and the files for witnesses and
auditors. The server then makes backups and publishes checkpoints. Notes name the protections that
still depend on this machine. Nothing is overwritten, and a failure leaves the folder as it was.

The auditor's file requires the witnesses, but lacks their keys. The auditor gets these from their
owners, and appends them.")]
pub struct InitCommand {
    /// New or empty folder
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Name or IP address under which other machines reach the server; can be repeated. Without it, only this machine
    /// can connect
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// Folder or s3://bucket/prefix for backups [default: FOLDER/backup]
    #[arg(long, value_name = "LOCATION")]
    backup: Option<String>,
    /// Folder or s3://bucket/prefix for copies of checkpoints [default: FOLDER/checkpoints]
    #[arg(long, value_name = "LOCATION")]
    publish: Option<String>,
    /// URL and verifier key of a witness, separated by a space; repeat it for several
    #[arg(long, value_name = "URL KEY")]
    witness: Vec<String>,
}

impl InitCommand {
    /// Makes the folder, and returns the next steps.
    pub fn run(&self, global: &GlobalOptions) -> Result<String> {
        if global.has_db_argument {
            let detail = "init takes no --db: the new database is FOLDER/data";
            return Err(blockdb::Error::invalid(detail));
        }
        check_output_path(&self.folder)?;
        let options = InitOptions {
            hosts: self.host.clone(),
            backup_destination: self.backup.clone(),
            publish_destination: self.publish.clone(),
            witnesses: self.witness.clone(),
        };
        let report = setup::init(&self.folder, &options, global.write_options()?)?;
        if global.signing_key.is_some() || global.signing_command.is_some() {
            let text = "neither recovery nor the backups get your signing keys, and serve needs the same options for them";
            print_note(global.output, text);
        }
        if global.output == OutputFormat::Json {
            return Ok(format!("{}\n", serde_json::json!(report)));
        }
        let folder = shell_quote(&self.folder.to_string_lossy());
        let mut lines = vec![
            format!("Start the server for {}:", report.url),
            format!("  {} serve {folder}", global.program_name),
            format!("In {}:", self.folder.display()),
        ];
        lines.extend(FOLDER_CONTENTS.map(|(name, purpose)| format!("  {name:14}{purpose}")));
        lines.push("These protections still depend on this machine:".to_owned());
        lines.extend(report.local_risks.iter().map(|risk| format!("  - {risk}.")));
        Ok(lines.iter().map(|line| escape_control_chars(line) + "\n").collect())
    }
}
