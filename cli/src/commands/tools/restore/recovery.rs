//! `restore --recovery`: restores with the keys in the recovery folder of `init`. The result is a trial copy that
//! signs nothing, or with `--replace` a new server, which [`blockdb_server::setup`] builds.

use std::path::Path;

use blockdb::{Code, Error, MasterKey};
use blockdb_server::setup::{DATA_FOLDER, RecoveryFolder, ServerReplacement};

use super::RestoreCommand;
use crate::args::{Cli, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note};
use crate::server_folder::check_folder_owner;

impl RestoreCommand {
    pub(super) fn restore_as_trial(
        &self,
        recovery: &RecoveryFolder,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        if cli.server_folder.is_some() {
            let detail = "--db names a server; add --replace if its database is gone for good, or name a new folder for a trial";
            return Err(Error::invalid(detail).into());
        }
        // A trial gets no signing keys, also if the environment names some.
        let options = crate::open::options().master_key(recovery.master_key());
        let report = self.restore(&options, recovery.settings()?.as_ref(), cli.folder()?)?;
        self.print_report(&report, cli, output)?;
        let master_key_path = recovery.path("master.key");
        let text = format!(
            "this is a trial, which signs, publishes and backs up nothing; to read it, set BLOCKDB_MASTER_KEY={}",
            shell_quote(&master_key_path.to_string_lossy())
        );
        print_note(cli.output, &text);
        Ok(())
    }

    pub(super) fn restore_as_replacement(
        &self,
        recovery: RecoveryFolder,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        let root = match &cli.server_folder {
            Some(folder) => folder.root(),
            None => cli.folder()?,
        };
        if root.exists() {
            check_folder_owner(root)?;
        }
        let recovery_key = recovery.master_key();
        let mut replacement = ServerReplacement::begin(root, recovery)?;

        // The server's own key comes first, because its copy can be from before a rotation.
        let config = replacement.settings();
        let server_key =
            Some(Path::new(&config.encryption.master_key)).filter(|path| path.is_file());
        let master_key = server_key
            .map(MasterKey::file)
            .or_else(MasterKey::of_environment)
            .unwrap_or(recovery_key);
        let options = cli.server_options(config)?.master_key(master_key);
        let dir = replacement.create_database_folder()?;
        let result = self.restore(&options, Some(config), &dir);
        if let Ok(report) = &result
            && self.blocks.is_empty()
        {
            replacement.set_restored_time(&report.time);
        }

        // A damaged backup can still give a database with all that is intact.
        // `is_earlier` means that the backup has later leaves, so the restored database cannot continue it.
        let continuable_backup = match &result {
            Ok(report) => {
                // `lacks` describes what a partial restore is missing; it is `None` for a complete one.
                report.source.as_deref().filter(|_| !report.is_earlier && report.lacks.is_none())
            }
            Err(error)
                if matches!(error.code(), Code::Corrupt | Code::PreconditionFailed)
                    && options.clone().read_only(true).open(&dir).is_ok() =>
            {
                None
            }
            Err(_) => return Ok(result.map(drop)?),
        };
        let mut next_steps = replacement.finish(&options, continuable_backup).map_err(|error| {
            error.note(format!(
                "the server is incomplete; delete {}, and repeat the restore",
                root.join(DATA_FOLDER).display()
            ))
        })?;
        next_steps.push(format!(
            "Start the server with `blockdb serve {}`.",
            shell_quote(&root.to_string_lossy())
        ));

        result.iter().try_for_each(|report| self.print_report(report, cli, output))?;
        for step in &next_steps {
            match output.is_json() {
                true => print_note(cli.output, step),
                false => step
                    .lines()
                    .try_for_each(|line| output.write_line(&escape_control_chars(line)))?,
            }
        }
        output.flush()?;
        Ok(result.map(drop)?)
    }
}
