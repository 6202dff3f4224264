//! `verify`: re-hashes all data and compares it with the stored hashes and signatures. It writes nothing to the
//! database. Faults are printed on stdout. If there are any, the command fails with exit status 3.

mod expected_proof;
#[cfg(feature = "server")]
mod folder_audit;
mod report_text;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use blockdb::proof::keys::KeptCheckpoint;
use blockdb::proof::{CheckStatus, VerifierKeys};
use blockdb::{
    Code, Db, Error, Fault, Interrupted, NotCompared, Reason, Result, VerifyOptions, VerifyReport,
};
use blockdb_transfer::steps::input_display_name;
use clap::Args;
use serde::Serialize;

#[cfg(feature = "server")]
use self::folder_audit::FolderAudit;
pub use self::report_text::describe_fault;
use self::report_text::{
    print_collections, print_faults, print_remarks, print_removals, summary_line,
};
use crate::args::{Cli, shell_quote};
#[cfg(feature = "server")]
use crate::commands::proofs::auditor::{self, AuditorFolderArg};
use crate::commands::proofs::published_checkpoints::{
    self, PublishedCheckpoints, PublishedReport, is_object_store,
};
use crate::commands::proofs::verdict;
use crate::commands::proofs::verifier_key::load_trust;
use crate::exit::{CommandFailure, CommandResult};
use crate::input;
use crate::interrupt;
use crate::output::{Output, escape_control_chars, progress_bar};

#[derive(Args, Debug, Default)]
#[command(after_help = "\
Example:
  blockdb verify
  blockdb verify --report march.html
  blockdb --output json verify packages
  blockdb verify --against packages.checkpoint --verifier-key auditor.key
  blockdb verify --against s3://audit/checkpoints
  blockdb verify packages --from 1200

With the folder of blockdb auditor init, verify needs no option. It runs one
round of the monitor, which remembers the database, and then hashes all of it.
Each finding stays in its verdict until blockdb auditor accept.

Every document, leaf, block and tile is hashed again. Block chain, Merkle tree and tables are
compared with the ledger, and the ledger with the signatures. Nothing is written, and a running
writer is not disturbed. Each fault names file, byte offset, block and record. Parts that were not
checked are listed. After a crash, records that are only in the log are hashed too.

Through a URL, the server verifies its own files, and the result is its word. With --verifier-key,
--against or --expect, this process reads the signed logs instead, and checks everything itself.

Without --verifier-key, verify trusts the keys stored in the database. An attacker who can replace
the whole folder can also replace these keys. After a key rotation, an earlier verifier key is
enough, and the report names the new key. An interrupted run (Ctrl-C) prints the block from which to
continue. Exit status: 0 clean, 3 faults, 1 interrupted or something is not proven.")]
pub struct VerifyCommand {
    /// Name of a collection; by default all
    name: Option<String>,
    /// File with checkpoints that you have stored: the logs must contain everything that was signed then. Or a folder, an S3 bucket or
    /// a web address with the checkpoints that a server has published
    #[arg(long, value_name = "FILE|LOCATION")]
    against: Option<PathBuf>,
    /// Receipt that you have stored: its leaf must still be in the log. If its record was erased, the report says when
    /// and why. Or a completeness proof: its query must give the same result on the log. Or an evidence or period file
    #[arg(long, value_name = "FILE")]
    expect: Option<PathBuf>,
    /// Start at this block. Earlier blocks are not read; their hashes in the tiles are trusted
    #[arg(long, value_name = "BLOCK", requires = "name")]
    from: Option<u64>,
    /// Trusted verifier keys: one key, or a file with one key per line. The logs must contain the checkpoints in that file
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY")]
    verifier_key: Option<OsString>,
    /// Minimum number of the witnesses in the verifier keys that must have cosigned each log
    #[arg(long, value_name = "N", requires = "verifier_key")]
    witnesses: Option<usize>,
    /// Also write a dated report for the audit file, as a page in HTML; needs the auditor's folder
    #[cfg(feature = "server")]
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[cfg(feature = "server")]
    #[command(flatten)]
    auditor: AuditorFolderArg,
}

/// What a run has read.
struct Verification {
    report: VerifyReport,
    /// The database. With the auditor's folder, there is a verdict also if it could not be read.
    db: Result<Db>,
    #[cfg(feature = "server")]
    folder_audit: Option<FolderAudit>,
}

impl VerifyCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        #[cfg(feature = "server")]
        self.report.as_deref().map(blockdb_transfer::files::check_output_path).transpose()?;
        let mut options = self.options()?;
        // Listed before the database is opened, because a server may publish more meanwhile.
        let published = self.against.as_deref().filter(|location| is_object_store(location));
        let published = published.map(PublishedCheckpoints::list).transpose()?;

        // Hash the database.
        let progress = progress_bar(0, "{bar:30} {human_pos} of {human_len} entries, {eta} left");
        let verification = self.verify(cli, &mut options, &|done, total| {
            progress.set_length(total);
            progress.set_position(done);
        });
        progress.finish_and_clear();
        let mut verification = verification?;
        let mut report = std::mem::take(&mut verification.report);
        // Compare it with the published checkpoints, and add the result to the assessment.
        let comparison = match published
            .filter(|_| report.interrupted.is_none())
            .zip(verification.db.as_ref().ok())
        {
            Some((published, db)) => published.check(db, &options).map(Some),
            None => Ok(None),
        };
        if let Err(error) = &comparison {
            let is_failed = error.code() == Code::IntegrityViolation;
            report.assessment.add_requirement(
                "history",
                if is_failed { CheckStatus::Failed } else { CheckStatus::Open },
                error.detail(),
            );
        }
        let published = comparison.as_ref().ok().and_then(Option::as_ref);
        if let Some(published_report) = published {
            // Without checkpoints, the run has warned that an older copy would pass. The published ones exclude that.
            if options.verifier_keys.as_ref().is_none_or(|keys| keys.checkpoints().is_empty()) {
                report.assessment.requirements.retain(|it| it.topic != "history" || it.is_required);
            }
            for skipped_item in
                published_report.not_checked.iter().filter(|_| options.verifier_keys.is_some())
            {
                report.assessment.add_warning(
                    "history",
                    CheckStatus::Open,
                    format!("not compared: {skipped_item}"),
                );
            }

            report.assessment.add_requirement(
                "history",
                CheckStatus::Proven,
                "the logs contain the published checkpoints that were compared",
            );
        }
        // Print the report.
        let has_external_reference = options.verifier_keys.is_some()
            || options.against.is_some()
            || options.expect.is_some();
        #[cfg(feature = "server")]
        let mut recorded = Ok(());
        #[cfg(feature = "server")]
        if let Some(folder_audit) = &mut verification.folder_audit {
            if let Err(error) = &comparison {
                folder_audit.folder.record_contradiction(error)?;
            }
            recorded =
                folder_audit.record(&report, self.name.as_deref(), self.report.as_deref(), output);
        }
        if output.is_json() {
            output.write_object(&ReportJson {
                report: &report,
                published,
                #[cfg(feature = "server")]
                findings: verification.folder_audit.as_ref().map(|it| &it.audit.findings[..]),
            })?;
        } else {
            verification.print(&report, has_external_reference, output)?;
            if verification.db.is_ok() {
                let is_server_claim = cli.url().is_some() && !has_external_reference;
                output.write_line(&summary_line(&report, is_server_claim))?;
            }
            published.map_or(Ok(()), |published_report| {
                published_checkpoints::print_comparison(output, published_report)
            })?;
        }
        // A report that cannot be written must not hide a failed verdict behind its own status.
        #[cfg(feature = "server")]
        match recorded {
            Err(CommandFailure::Error(error))
                if report.assessment.standing() == CheckStatus::Failed =>
            {
                crate::output::print_note(output.format(), &error.detail_with_place())
            }
            recorded => recorded?,
        }
        verification.db.map_err(|error| match error.code() {
            Code::IntegrityViolation => CommandFailure::AlarmWithAdvice(error),
            _ => error.into(),
        })?;
        // The most serious problem decides the exit status.
        if let Some(first_fault) = report.faults.first() {
            let mut error = integrity_error(&report, first_fault);
            if let Err(comparison_error) = comparison {
                error = error.note(comparison_error.detail());
            }
            return Err(to_failure_with_advice(error, &report, options.verifier_keys.is_some()));
        }
        if let Some(interruption) = &report.interrupted {
            return Err(Error::new(Code::Unavailable, resume_hint(cli, self, interruption)).into());
        }
        match comparison {
            Err(error) if error.code() == Code::IntegrityViolation => {
                return Err(CommandFailure::AlarmWithAdvice(error));
            }
            comparison => drop(comparison?),
        }
        if let Some(NotCompared { collection, what: skipped_item, is_unaudited }) =
            &report.not_compared
        {
            let advice = match is_unaudited {
                true => ". Nothing proves that this result is complete, so request a new one",
                false if cli.url().is_some() => "",
                false => {
                    ". Verify again, through the server if one runs. If this stays, the database may be an older copy"
                }
            };
            let detail =
                format!("the comparison was not made: {collection}: {skipped_item}{advice}");
            return Err(Error::because(Reason::NotCompared, detail).into());
        }
        if report.is_clean() {
            Ok(())
        } else {
            report.assessment.to_result().map_err(CommandFailure::AlarmWithAdvice)
        }
    }

    /// The command without options, for the auditor with this folder.
    #[cfg(feature = "server")]
    pub fn for_auditor(auditor: AuditorFolderArg) -> VerifyCommand {
        VerifyCommand { auditor, ..VerifyCommand::default() }
    }

    /// Verifies the database, with the auditor's folder if there is one. `options` gets the keys that were used.
    fn verify(
        &self,
        cli: &Cli,
        options: &mut VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> CommandResult<Verification> {
        #[cfg(feature = "server")]
        if let Some(folder) = self.auditor.open_if_applicable(self.verifier_key.is_some())? {
            let database =
                (!cli.uses_default_db_path).then(|| auditor::database_address(cli)).transpose()?;
            let is_audited_database = database.is_none()
                || database.as_ref() == folder.database_address().map(|it| &it.database);
            // The check of a backup or of another database must not raise an alarm in a folder that only happens to be there.
            if is_audited_database || self.auditor.folder.is_some() {
                let monitor_options = auditor::monitor_options(
                    cli,
                    &folder,
                    database.filter(|_| cli.has_db_argument || folder.database_address().is_none()),
                )?;
                let keys = folder.trusted_keys()?;
                expected_proof::add_to_options(
                    self.expect.as_deref(),
                    || Ok(keys.clone()),
                    options,
                )?;
                options.verifier_keys = Some(keys);
                let mut audit = folder.audit(monitor_options, options, progress)?;
                let report = std::mem::take(&mut audit.report);
                let db = audit.database.as_ref().cloned().map_err(Error::duplicate);
                return Ok(Verification {
                    report,
                    db,
                    folder_audit: Some(FolderAudit { folder, audit }),
                });
            }
            options.verifier_keys = auditor::keys_for_database_copy(cli, &folder)?;
        }
        #[cfg(feature = "server")]
        if self.report.is_some() {
            return Err(Error::invalid(
                "--report needs the auditor's folder of this database, and no --verifier-key; make it with `blockdb auditor init`",
            ).into());
        }
        let db = cli.open_read_only_or_connect().map_err(|error| {
            let is_unnamed = !cli.has_db_argument && cli.url().is_none();
            if cfg!(feature = "server") && is_unnamed && error.code() == Code::NotFound {
                error.note(
                    "if you are an auditor, name your auditor's folder with --folder or BLOCKDB_AUDITOR",
                )
            } else {
                error
            }
        })?;
        let user_keys = options.verifier_keys.clone();
        let keys = || user_keys.map_or_else(|| VerifierKeys::parse(&db.verifier_key()?), Ok);
        expected_proof::add_to_options(self.expect.as_deref(), keys, options)?;
        Ok(Verification {
            report: db.verify(options, progress)?,
            db: Ok(db),
            #[cfg(feature = "server")]
            folder_audit: None,
        })
    }

    fn options(&self) -> Result<VerifyOptions> {
        let keys = self.verifier_key.as_deref().map(|keys| load_trust(Some(keys), None));
        let against = self.against.as_deref().filter(|file| !is_object_store(file));
        let against = against.map(read_checkpoints).transpose()?;
        let mut verifier_keys = keys.transpose()?.map(|trust| trust.keys().clone());
        if let Some((keys, count)) = verifier_keys.as_mut().zip(self.witnesses) {
            keys.require_witnesses(count)?;
        }
        Ok(VerifyOptions {
            collection: self.name.clone(),
            threads: 0,
            verifier_keys,
            against,
            expect: None,
            from_block: self.from,
            stop: Some(interrupt::install_handler()?),
        })
    }
}

impl Verification {
    /// Prints the verdict and the details of `report`. An auditor's verdict comes first, and has only the new removals.
    fn print(
        &self,
        report: &VerifyReport,
        has_external_reference: bool,
        output: &mut Output,
    ) -> CommandResult {
        #[cfg(feature = "server")]
        if let Some(folder_audit) = &self.folder_audit {
            folder_audit.print_verdict(output)?;
            print_faults(output, report)?;
            return Ok(print_remarks(output, report)?);
        }
        print_collections(output, report)?;
        print_faults(output, report)?;
        print_removals(output, report)?;
        print_remarks(output, report)?;
        if has_external_reference {
            return verdict::print_assessment(output, &report.assessment, Vec::new());
        }
        // Print only the missing proofs. The summary already says if the result is a claim of the server.
        for warning in report.assessment.warnings().filter(|it| it.standing == CheckStatus::Open) {
            output.write_line(&format!("warning: {}", escape_control_chars(&warning.text)))?;
        }
        Ok(())
    }
}

/// Reads a file with one or more checkpoints.
fn read_checkpoints(path: &Path) -> Result<String> {
    let text = input::read_text(path, "checkpoint")?;
    let checkpoints = KeptCheckpoint::parse_all(text.trim_end()).map_err(|error| {
        let name = input_display_name(path).display();
        Error::invalid(format!("{name} is not a checkpoint, or it is damaged: {}", error.detail()))
    })?;
    Ok(checkpoints.into_iter().map(|checkpoint| checkpoint.note).collect())
}

/// The report in JSON.
#[derive(Serialize)]
struct ReportJson<'a> {
    #[serde(flatten)]
    report: &'a VerifyReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    published: Option<&'a PublishedReport>,
    /// The open findings of the auditor's folder.
    #[cfg(feature = "server")]
    #[serde(skip_serializing_if = "Option::is_none")]
    findings: Option<&'a [blockdb_audit::monitor::Finding]>,
}

/// The message that says how to resume an interrupted `command`. It repeats the options, so that the next run checks
/// as much.
fn resume_hint(cli: &Cli, command: &VerifyCommand, interruption: &Interrupted) -> String {
    let name = &interruption.collection;
    let block = interruption.from_block;
    let mut command_line = format!("{} verify {}", cli.program, shell_quote(name));
    let options = [
        ("from", (block > 0).then(|| block.to_string())),
        ("verifier-key", command.verifier_key.as_ref().map(|it| it.to_string_lossy().into_owned())),
        ("against", command.against.as_ref().map(|it| it.display().to_string())),
        ("expect", command.expect.as_ref().map(|it| it.display().to_string())),
        #[cfg(feature = "server")]
        ("folder", command.auditor.folder.as_ref().map(|it| it.display().to_string())),
        ("witnesses", command.witnesses.map(|it| it.to_string())),
    ];
    for (option, value) in options {
        command_line.extend(value.map(|value| format!(" --{option} {}", shell_quote(&value))));
    }
    let location = match block {
        0 => format!("collection {name:?}"),
        _ => format!("block {block} of {name:?}"),
    };
    let skipped_note =
        if command.name.is_none() { ", and later collections were not read" } else { "" };
    format!("interrupted before {location}{skipped_note}; to continue: {command_line}")
}

/// Adds the advice that fits the faults. Only damaged files get the usual advice of a repair.
fn to_failure_with_advice(error: Error, report: &VerifyReport, has_keys: bool) -> CommandFailure {
    let is_key_mismatch =
        |fault: &Fault| has_keys && fault.reason == Some(Reason::InvalidSignature);
    let is_from_server = |fault: &Fault| fault.file == Path::new("server");
    if report.faults.iter().all(is_key_mismatch) {
        CommandFailure::AlarmWithAdvice(
            error.note("first check that the verifier key is that of this database"),
        )
    } else if report
        .faults
        .iter()
        .all(|it| it.is_of_argument() || is_from_server(it) || is_key_mismatch(it))
    {
        // An error about a second history has its own advice.
        let has_advice = error.reason() == Some(Reason::OtherHistory);
        CommandFailure::AlarmWithAdvice(if has_advice {
            error
        } else {
            error.note("keep your files as evidence, and ask the operator")
        })
    } else {
        error.into()
    }
}

fn integrity_error(report: &VerifyReport, first_fault: &Fault) -> Error {
    let detail = match report.faults.len() {
        1 => format!("verify found a fault: {}", describe_fault(first_fault)),
        count => format!("verify found {count} faults, the first: {}", describe_fault(first_fault)),
    };
    Error::new(Code::IntegrityViolation, detail).with_reason(first_fault.reason)
}
