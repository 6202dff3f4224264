//! `restore --recovery`: restores with the keys that the recovery key opens in the backup. The result is a trial copy that
//! signs nothing, or with `--replace` a new server, which [`blockdb_server::setup`] builds.

use blockdb::{Code, Error, RestoreReport, Timestamp};
use blockdb_command::server_folder::check_folder_owner;
use blockdb_server::setup::{
    DATA_FOLDER, DrillFindings, RecoveryFolder, RestoreSources, ServerReplacement,
};

use super::RestoreCommand;
use crate::args::{Cli, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note};

impl RestoreCommand {
    pub(super) fn restore_as_trial(
        &self,
        recovery: RecoveryFolder,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        if cli.server_folder.is_some() {
            let detail = "--db names a server; add --replace if its database is gone for good, or name a new folder for a trial";
            return Err(Error::invalid(detail).into());
        }
        let dir = cli.folder()?;
        let sources = RestoreSources::read(recovery, None, &self.dir, self.time()?)?;
        let RestoreSources { store_options, findings, .. } = &sources;
        let master_key_file = sources.store_master_keys()?;
        let (_, report) = sources.with_master_key(|key| {
            // A trial gets no signing keys, also if the environment names some.
            self.restore(&blockdb_command::open::options().master_key(key), store_options, dir)
        });
        let report = report?;
        self.print_report(&report, store_options, cli, output)?;
        let advice = master_key_file.map_or_else(
            || "it has the master key of the backup".to_owned(),
            |path| {
                format!(
                    "to read it, set BLOCKDB_MASTER_KEY={}",
                    shell_quote(&path.to_string_lossy())
                )
            },
        );
        print_note(
            cli.output,
            &format!("this is a trial, which signs, publishes and backs up nothing; {advice}"),
        );
        print_doubts(findings.clone(), Some(&report), cli)?;
        let newest_result = if self.at.is_none() { findings.check_is_newest() } else { Ok(()) };
        Ok(newest_result
            .and(findings.check_has_all_files())
            .map_err(|error| error.note("the trial is complete"))?)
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
        let mut replacement = ServerReplacement::begin(root, recovery, &self.dir, self.time()?)?;
        let RestoreSources { store_options, findings, .. } = replacement.sources();
        let (store_options, findings) = (store_options.clone(), findings.clone());
        if self.at.is_none() {
            findings.check_is_newest()?;
        }
        let dir = replacement.create_database_folder()?;
        let options = cli.server_options(replacement.settings())?;
        let (master_key, result) = replacement.sources().with_master_key(|key| {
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
            Err(_) if dir.join("global_metadata").exists() => {
                let advice = format!("delete {} before you repeat the restore", dir.display());
                return Ok(result.map(drop).map_err(|error| error.note(advice))?);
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
        print_doubts(findings, result.as_ref().ok(), cli)?;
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

fn print_doubts(
    mut findings: DrillFindings,
    report: Option<&RestoreReport>,
    cli: &Cli,
) -> CommandResult {
    if let Some(report) = report {
        let stored_time = report.stored_state_us.map(|it| Timestamp::from_micros(it).to_string());
        findings.compare_with_newest_state(stored_time.as_ref().unwrap_or(&report.time))?;
    }
    for doubt in &findings.doubts {
        print_note(cli.output, &format!("warning: {doubt}"));
    }
    Ok(())
}
