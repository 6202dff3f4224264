//! `backup`: copies the current state of the database into a folder. Later backups to the same folder add
//! only new data. With `--verify`, it reads a backup instead. The *states* of a backup are the moments that
//! it can restore, and its `place` is its folder or bucket.

use std::path::{Path, PathBuf};

use blockdb::{Code, Db, Error, ScheduledBackups, VerifiedBackup};
#[cfg(feature = "server")]
use blockdb_server::config::Config;
#[cfg(feature = "server")]
use blockdb_server::setup::{RecoveryFolder, RestoreSources, back_up_by_hand};
use blockdb_transfer::files::check_output_path;
use clap::Args;

use crate::args::Cli;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, escape_control_chars, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb backup /mnt/backup/shop
  blockdb --db shop-again restore /mnt/backup/shop
  blockdb --db http://127.0.0.1:7420 backup --now
  blockdb backup --verify s3://backups/shop --recovery ./recovery

Only blocks that are missing in the folder are copied, also archived ones. Each copy is read back and
hashed. If a backup is interrupted, the previous backup stays intact. The backup of a server from init has
its keys and settings, encrypted to the recovery key. Otherwise store the signing keys separately.

A server that has the database open continues to run during the backup. With a URL in --db, DIR is
an absolute path on the machine of the server. A server also keeps a backup in its backup.place, which
can be a bucket, and gets each write within seconds. --now keeps the current state there.

--verify needs no database. Its master key is that of the server's folder in --db, or of the
environment. It marks damage in the backup, so that the next backup repairs it, and then exits with
status 3. With --recovery, it is the drill: it takes the keys from the backup, and runs a restore that
keeps no records. It also fails if the backup is stale or could not rebuild the server.")]
pub struct BackupCommand {
    /// Backup folder, created if it is missing
    #[arg(required_unless_present_any = ["now", "verify"])]
    dir: Option<PathBuf>,
    /// Keep the current state in the backup.place of the server
    #[arg(long, conflicts_with = "dir")]
    pub now: bool,
    /// List the states of the backup in this folder or s3://bucket/prefix, and check all its data
    #[arg(long, value_name = "LOCATION", conflicts_with_all = ["dir", "now"])]
    verify: Option<PathBuf>,
    /// Recovery folder of init, or its recovery.key. --verify then checks that a replacement would work
    #[cfg(feature = "server")]
    #[arg(long, value_name = "FOLDER", requires = "verify", conflicts_with_all = ["dir", "now"])]
    recovery: Option<PathBuf>,
}

impl BackupCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if let Some(location) = &self.verify {
            return self.verify(cli, location, output);
        }
        if self.now && cli.url().is_none() {
            return Err(Error::invalid(
                "--now needs a server with scheduled backups; name it with --db, or name a backup folder",
            )
            .into());
        }
        self.dir.as_deref().map(check_output_path).transpose()?;
        // For a server, an empty name means the destination in its configuration.
        let dir = self.dir.clone().unwrap_or_default();
        let report = cli.run_with_write_access(|db| {
            // The node in this folder has another working directory.
            let dir = if cli.url().is_none() && !db.is_embedded() && !dir.as_os_str().is_empty() {
                std::path::absolute(&dir).map_err(|error| Error::storage("find", &dir, error))?
            } else {
                dir
            };
            #[cfg(feature = "server")]
            if db.is_embedded() {
                return Ok(back_up_by_hand(db, &dir)?);
            }
            let report = db.backup(&dir)?;
            if self.now {
                destination_notes(db).iter().for_each(|text| print_note(cli.output, text));
            }
            Ok(report)
        })?;
        report.warning().iter().for_each(|text| print_note(cli.output, text));
        #[cfg(feature = "server")]
        let has_keys = cli.server_folder.as_ref().is_some_and(|folder| folder.has_recovery_key());
        #[cfg(not(feature = "server"))]
        let has_keys = false;
        if let Some(keys) = cli.stored_signing_keys_dir().filter(|_| !has_keys) {
            let keys = keys.display();
            print_note(
                cli.output,
                &format!("the backup does not contain the signing keys; copy {keys} separately"),
            );
        }
        Ok(output.write_object(&report)?)
    }

    #[cfg(feature = "server")]
    fn verify(&self, cli: &Cli, location: &Path, output: &mut Output) -> CommandResult {
        let settings = cli.server_folder.as_ref().map(|folder| folder.settings()).transpose()?;
        let Some(recovery_path) = &self.recovery else {
            let store_options = settings.map(|config| config.backup.store_options_for(location));
            let store_options = store_options.unwrap_or_default();
            let report = blockdb_storage::verify_backup(&cli.options()?, location, &store_options)?;
            return print_verification_report(
                &report,
                location,
                &store_options.describe(&report.place),
                output,
            );
        };
        let recovery = RecoveryFolder::open(recovery_path)?;
        // The keys of the server's folder are lost with it, so the drill must pass without them.
        let settings = settings.map(|config| Config { encryption: Default::default(), ..config });
        let read_sources =
            || RestoreSources::read(recovery.clone(), settings.as_ref(), location, None);
        let sources = read_sources()?;
        let store_options = &sources.store_options;
        let (_, report) = sources.with_master_key(|key| {
            let options = blockdb_command::open::options().master_key(key);
            blockdb_storage::rehearse_restore(&options, location, store_options)
        });
        let report = report?;
        print_verification_report(
            &report,
            location,
            &store_options.describe(&report.place),
            output,
        )?;
        // The server may have made further backups meanwhile.
        let mut findings = read_sources()?.findings;
        if let Some(state) = report.states.last() {
            findings.compare_with_newest_state(&state.time)?;
            if state.is_partial {
                findings.doubts.push("the newest state lacks some groups; clear backup.without_groups when they work".to_owned());
            }
        }
        findings.check_drill()?;
        let text = format!("this backup and {} can rebuild the server", recovery_path.display());
        print_note(cli.output, &text);
        Ok(())
    }

    #[cfg(not(feature = "server"))]
    fn verify(&self, cli: &Cli, location: &Path, output: &mut Output) -> CommandResult {
        if location.to_str().is_some_and(|address| address.contains("://")) {
            return Err(Error::new(
                Code::Unsupported,
                "this build of blockdb verifies only folders",
            )
            .into());
        }
        let report = cli.options()?.verify_backup(location)?;
        print_verification_report(&report, location, &report.place, output)
    }
}

/// Prints the states and the faults. Fails if there are faults. `location` describes the backup that was read.
fn print_verification_report(
    report: &VerifiedBackup,
    first_address: &Path,
    location: &str,
    output: &mut Output,
) -> CommandResult {
    if report.place != first_address.to_string_lossy() {
        let text = format!(
            "a restore or a recovery has replaced this database, so its backups continue in {}",
            report.place
        );
        print_note(output.format(), &text);
    }
    if output.is_json() {
        output.write_object(report)?;
    } else {
        output.write_list(&report.states, &["state", "content"], |state| {
            let content = if state.is_partial { "partial" } else { "all collections" };
            vec![state.time.clone(), content.to_owned()]
        })?;
        for fault in &report.faults {
            output.write_line(&escape_control_chars(&format!(
                "damaged: {}: {}",
                fault.file.display(),
                fault.what
            )))?;
        }
    }
    output.flush()?;
    if report.faults.is_empty() {
        // The report has only the id of the master key, and not the secret.
        let key = report.master_key.as_ref().map(|id| format!(", and needs the master key {id}"));
        print_note(
            output.format(),
            &format!("the backup in {location} is intact{}", key.unwrap_or_default()),
        );
        return Ok(());
    }
    let advice = match &report.not_marked {
        None => "the next backup repairs it from the database: run `blockdb backup DIR`, or `blockdb backup --now` for a server, and \
                 verify it again. If the repair fails, back up to a new destination"
            .to_owned(),
        Some(reason) => format!(
            "the damage cannot be marked for a repair: {reason}. Repeat this command with the right to write there, or back up to a new \
             destination"
        ),
    };
    Err(CommandFailure::AlarmWithAdvice(Error::new(
        Code::Corrupt,
        format!("the backup in {location} is damaged; {advice}"),
    )))
}

/// Returns notes with the destination of the scheduled backup that was just made, and its risk. A token may have the
/// right to make a backup, but not to read the statistics. In a cluster, the called node makes the backup, but the
/// statistics are those of the leader, which can have another folder.
fn destination_notes(db: &Db) -> Vec<String> {
    const GENERIC_LOCATION_NOTE: &str = "the backup is in the `backup.place` of the server";
    match db.stats().map(|stats| stats.backup) {
        Ok(Some(ScheduledBackups { place: Some(location), warning, .. })) => {
            let note = if location.contains("://") {
                format!("the backup is in {location}")
            } else {
                format!(
                    "{GENERIC_LOCATION_NOTE} that got this command; on a single server or the leader of a cluster, that is {location}"
                )
            };
            [note].into_iter().chain(warning).collect()
        }
        Ok(_) => vec![GENERIC_LOCATION_NOTE.to_owned()],
        Err(error) => {
            vec![format!("{GENERIC_LOCATION_NOTE}, which cannot be shown: {}", error.detail())]
        }
    }
}
