//! `restore --recovery`: restores with the keys in the recovery folder of `init`. The result is a trial copy that
//! signs nothing, or with `--replace` a new server, which [`blockdb_server::setup`] builds.

use std::path::Path;

use blockdb::{Code, Error};
use blockdb_command::server_folder::check_folder_owner;
use blockdb_server::setup::{DATA_FOLDER, RecoveryFolder, RestoreSources, ServerReplacement};

use super::{RestoreCommand, print_warnings};
use crate::args::{Cli, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note};

impl RestoreCommand {
    pub(super) fn restore_as_trial(
        &self,
        recovery: &RecoveryFolder,
        recovery_path: &Path,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        if cli.server_folder.is_some() {
            let detail = "--db names a server; add --replace if its database is gone for good, or name a new folder for a trial";
            return Err(Error::invalid(detail).into());
        }
        let dir = cli.folder()?;
        let sources = RestoreSources::new(recovery, None)?;
        let store_options = sources.store_options(&self.dir);
        let (_, report) = sources.with_master_key(|key| {
            // A trial gets no signing keys, also if the environment names some.
            self.restore(&blockdb_command::open::options().master_key(key), &store_options, dir)
        });
        let report = report?;
        self.print_report(&report, &store_options, cli, output)?;
        let master_key_path = recovery.path("master.key");
        let text = format!(
            "this is a trial, which signs, publishes and backs up nothing; to read it, set BLOCKDB_MASTER_KEY={}",
            shell_quote(&master_key_path.to_string_lossy())
        );
        print_note(cli.output, &text);
        let source = report.source.as_ref().unwrap_or(&self.dir).to_string_lossy();
        let findings = recovery.compare_with_backup(&source, &store_options, None)?;
        print_warnings(&[&findings.doubts[..], &findings.warnings].concat(), cli);
        let newest_result = if self.at.is_none() { findings.check_is_newest() } else { Ok(()) };
        Ok(newest_result
            .and(findings.check(recovery_path))
            .map_err(|error| error.note("the trial is complete"))?)
    }

    pub(super) fn restore_as_replacement(
        &self,
        recovery: &RecoveryFolder,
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
        let mut replacement = ServerReplacement::begin(root, recovery.clone())?;
        let sources = replacement.sources()?;
        let store_options = sources.store_options(&self.dir);
        // The restore itself reports a backup that cannot be read.
        if self.at.is_none()
            && let Ok(findings) = sources.compare_with_newest_backup(&self.dir)
        {
            findings.check_is_newest()?;
        }
        let options = cli.server_options(replacement.settings())?;
        let dir = replacement.create_database_folder()?;
        let (master_key, result) = sources.with_master_key(|key| {
            self.restore(&options.clone().master_key(key), &store_options, &dir)
        });
        let options = options.master_key(master_key.clone());
        if let Ok(report) = &result
            && self.blocks.is_empty()
        {
            replacement.set_restored_time(&report.time);
        }

        // A damaged backup can still give a database with all that is intact.
        let continuable_backup = match &result {
            Ok(report) => {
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
        let next_steps = replacement.finish(&options, &master_key, continuable_backup);
        let mut next_steps = next_steps.map_err(|error| {
            error.note(format!(
                "the server is incomplete; delete {}, and repeat the restore",
                root.join(DATA_FOLDER).display()
            ))
        })?;
        if let Some(source) = result.as_ref().ok().and_then(|report| report.source.as_ref()) {
            match recovery.compare_with_backup(&source.to_string_lossy(), &store_options, None) {
                Ok(findings) if findings.missing.is_empty() => print_warnings(&[findings.doubts, findings.warnings].concat(), cli),
                Ok(findings) => next_steps.push(format!(
                    "The recovery folder lacks {}. If the server's folder was lost too, put this right now. Then run `blockdb \
                     renew-recovery`.",
                    findings.missing.join(", ")
                )),
                Err(error) => next_steps.push(format!("The recovery folder was not checked: {error}")),
            }
        }
        let start_command = format!("`blockdb serve {}`", shell_quote(&root.to_string_lossy()));
        next_steps.push(match result {
            Ok(_) => format!("Start the server with {start_command}."),
            Err(_) => format!(
                "This database is incomplete. If you can bring back what it lacks, delete {}, and repeat the restore. Otherwise start \
                 the server with {start_command}.",
                dir.display()
            ),
        });

        result
            .iter()
            .try_for_each(|report| self.print_report(report, &store_options, cli, output))?;
        for step in &next_steps {
            if output.is_json() {
                print_note(cli.output, step)
            } else {
                step.lines().try_for_each(|line| output.write_line(&escape_control_chars(line)))?
            }
        }
        output.flush()?;
        Ok(result.map(drop)?)
    }
}
