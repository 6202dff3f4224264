//! `cluster invite`: writes the files with which new machines join. The work is done by [`blockdb_server::setup`].

use std::path::PathBuf;

use blockdb::Error;
use blockdb_command::serve::environment_variables;
use blockdb_server::ConfigSources;
use blockdb_server::setup::{self, RecoveryFolder};
use clap::Args;

use crate::args::{Cli, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./shop cluster invite db2.example.com --recovery ./safe
  blockdb serve ./shop --join db2.example.com.invitation

Run the first command on the machine of a server from `blockdb init`, and the second one on each new
machine. A single server becomes node 1; if it runs, it pauses for a few seconds. An invitation has
certificates, the master key and the operator's token. It works any number of times, until you change
the CA. So copy it over a safe connection, and delete it after use.")]
pub struct InviteArgs {
    /// Name or IP address of a new machine. Clients use port 7420 or PORT, and the other nodes the port after it
    #[arg(value_name = "HOST[:PORT]", required = true)]
    hosts: Vec<String>,
    /// The folder `recovery` of `init`, if it was moved. Its CA signs the certificates of the new machines
    #[arg(long, value_name = "FOLDER")]
    recovery: Option<PathBuf>,
}

impl InviteArgs {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let folder = cli.server_folder.as_ref().ok_or_else(|| {
            Error::invalid(
                "`cluster invite` needs the folder of `blockdb init` in --db; for another database, use `cluster init` and \
                 `serve --join`",
            )
        })?;
        let options = cli.write_options()?;
        // The recovery folder of `init` has the server's keys, including that of its CA.
        let recovery = self.recovery.clone().unwrap_or_else(|| folder.root().join("recovery"));
        let mut config = folder.settings()?;
        let sources = ConfigSources {
            file: Some(folder.settings_file()),
            environment: environment_variables(),
            ..ConfigSources::default()
        };
        config.server.listen = sources.load_without_validation()?.server.listen;
        let report = setup::invite(
            folder,
            &config,
            &RecoveryFolder::open(&recovery)?,
            &self.hosts,
            &options,
        )?;
        if output.is_json() {
            return Ok(output.write_object(&report)?);
        }

        let root = shell_quote(&folder.root().to_string_lossy());
        let mut lines = Vec::new();
        if report.is_new_cluster {
            lines.push(format!("This server is node 1 now. If it does not run, start it with `blockdb serve {root}`."));
        }
        lines.push(format!(
            "Move each invitation from {root} to its machine. It has secret keys. Then run there:"
        ));
        for name in report.invitations.iter().filter_map(|path| path.file_name()) {
            lines.push(format!("  blockdb serve FOLDER --join {}", name.display()));
        }
        lines.push(
            "Delete each one after use. Until you change the CA, it lets anybody join, and so get all records and the signing keys."
                .to_owned(),
        );
        lines.push(
            "Give clients all addresses, so that they continue when a node fails:".to_owned(),
        );
        lines.push(format!("  {}", report.urls));
        Ok(lines.iter().try_for_each(|line| output.write_line(&escape_control_chars(line)))?)
    }
}
