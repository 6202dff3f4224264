//! `restore`: creates a database from a backup, in a folder or in a bucket.

#[cfg(feature = "server")]
mod recovery;

use std::path::{Path, PathBuf};

use blockdb::unstable::system::Host;
use blockdb::{Error, Options, RestoreReport, Result, Timestamp};
#[cfg(feature = "server")]
use blockdb_server::setup::{DrillFindings, RecoveryFolder};
use blockdb_transfer::PeriodBound;
use blockdb_transfer::files::check_output_path;
use blockdb_transfer::period::Period;
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

#[cfg(feature = "server")]
type StoreOptions = blockdb_storage::ObjectStoreOptions;
/// A build without the server reaches no buckets.
#[cfg(not(feature = "server"))]
type StoreOptions = ();

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db shop-again restore /mnt/backup/shop
  blockdb --db trial restore s3://backups/shop --recovery safe --at 2h
  blockdb --db shop restore s3://backups/shop --recovery safe --replace
  blockdb --db first-node restore s3://backups/shop --nodes 5

--db names a new or empty folder, or with --replace the folder of the server. Every block is hashed
again and compared with the hashes recorded in the backup. Existing receipts remain valid. The logs
continue under new origins: a client that has seen the restored database rejects the old one from
then on. So only --replace puts the signing keys back, and a trial signs nothing.

What was revoked or erased after --at stays so, unless you give --undo-removals. If parts of the backup are lost, the rest is
restored. The command then lists what is missing, and fails.")]
pub struct RestoreCommand {
    /// Backup folder, or s3://bucket/prefix
    dir: PathBuf,
    /// Restore all transactions up to this time: 2026-03-03T13:59:00Z, 2h for two hours ago, or 2026-03-03 for the end of
    /// this day. Times without an offset are in UTC
    #[arg(long, value_name = "TIME", conflicts_with = "blocks")]
    at: Option<String>,
    /// The folder `recovery` of `init`, or its recovery.key, which opens the keys and settings in the backup
    #[cfg(feature = "server")]
    #[arg(long, value_name = "FOLDER")]
    recovery: Option<PathBuf>,
    /// The original is gone for good: rebuild its server in --db, with its keys, witnesses and backups
    #[cfg(feature = "server")]
    #[arg(long, requires = "recovery")]
    replace: bool,
    /// Last block to restore of a collection; can be repeated
    #[arg(long = "block", value_name = "NAME=ID", value_parser = parse_block)]
    blocks: Vec<(String, u64)>,
    /// File from `blockdb erasures`; the records that it lists are erased again
    #[arg(long, value_name = "FILE")]
    erasures: Option<PathBuf>,
    /// Bring back what was erased or purged after --at. The backup of a server has it for a day
    #[arg(long, requires = "at", conflicts_with_all = ["nodes", "erasures"])]
    undo_removals: bool,
    /// Accept a state that lacks lost groups, or what a backup with references has lost in the archive
    #[arg(long)]
    partial: bool,
    /// Restore only group 0 here. A new cluster restores the other groups when it has N nodes
    #[arg(long, value_name = "N", conflicts_with = "blocks")]
    nodes: Option<u32>,
}

fn parse_block(text: &str) -> Result<(String, u64), &'static str> {
    let parts = text.rsplit_once('=').and_then(|(name, id)| Some((name, id.parse().ok()?)));
    let (name, id) = parts.ok_or("use NAME=ID: a collection and the number of a block")?;
    Ok((name.to_owned(), id))
}

/// Reads `--at`. A time without an offset that has not come yet was probably meant in another time zone.
fn parse_restore_time(text: &str) -> Result<Option<Timestamp>> {
    if let Ok(exact) = Timestamp::parse(text) {
        return Ok(Some(exact));
    }
    let (_, end) = Period::new(None, Some(PeriodBound::parse(text)?), None).bounds()?;
    match end {
        Some(end) if end.micros() > Host::real().clock.wall_us() => Err(Error::invalid(format!(
            "--at {text} means {end}, which is in the future; give a time with its offset, such as 2026-03-03T13:59:00+01:00"
        ))),
        _ => Ok(end),
    }
}

impl RestoreCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let target_dir = cli.folder()?;
        check_output_path(target_dir)?;
        #[cfg(feature = "server")]
        if let Some(recovery_path) = &self.recovery {
            let recovery = RecoveryFolder::open(recovery_path)?;
            return if self.replace {
                self.restore_as_replacement(recovery, cli, output)
            } else {
                self.restore_as_trial(recovery, cli, output)
            };
        }

        #[cfg(feature = "server")]
        let store_options = cli
            .server_settings_for_master_key()?
            .map(|config| config.backup.store_options_for(&self.dir))
            .unwrap_or_default();
        #[cfg(not(feature = "server"))]
        let store_options = ();
        let report = self.restore(&cli.write_options()?, &store_options, target_dir)?;
        self.print_report(&report, &store_options, cli, output)?;
        if let Some(keys) = cli.stored_signing_keys_dir() {
            let keys = keys.display();
            print_note(
                cli.output,
                &format!("nothing is signed until the signing keys are back in {keys}"),
            );
        }
        #[cfg(feature = "server")]
        if self.at.is_none() {
            let source = report.source.as_ref().unwrap_or(&self.dir).to_string_lossy();
            let findings = DrillFindings::without_recovery_folder(&source, &store_options);
            findings
                .and_then(|it| it.check_is_newest())
                .map_err(|error| error.note("the restored database was kept"))?;
        }
        Ok(())
    }

    fn time(&self) -> Result<Option<Timestamp>> {
        Ok(self.at.as_deref().map(parse_restore_time).transpose()?.flatten())
    }

    /// Restores into the folder `target_dir`.
    fn restore(
        &self,
        options: &Options,
        store_options: &StoreOptions,
        target_dir: &Path,
    ) -> Result<RestoreReport> {
        let at = self.time()?;
        let read = |file: &PathBuf| crate::input::read_text(file, "file of erasures");
        let erasures = self.erasures.as_ref().map(read).transpose()?;
        let options = options.clone().apply_erasures(erasures.as_deref());
        // With `--nodes`, only group 0 is restored here, and the new cluster restores the other groups.
        let options = options
            .accept_partial(self.partial)
            .keep_groups(self.nodes)
            .undo_removals(self.undo_removals);
        let blocks: Vec<(&str, u64)> =
            self.blocks.iter().map(|(name, id)| (name.as_str(), *id)).collect();

        #[cfg(feature = "server")]
        {
            let restore_options = blockdb_storage::RestoreOptions {
                blocks: &blocks,
                at,
                place: store_options.clone(),
            };
            blockdb_storage::restore(&options, &self.dir, target_dir, &restore_options)
        }

        #[cfg(not(feature = "server"))]
        {
            let () = store_options;
            if self.dir.to_str().is_some_and(|address| address.contains("://")) {
                let detail = "this build of blockdb restores only from folders";
                return Err(Error::new(blockdb::Code::Unsupported, detail));
            }
            options.restore_to_blocks_or_time(&self.dir, target_dir, &blocks, at)
        }
    }

    fn print_report(
        &self,
        report: &RestoreReport,
        store_options: &StoreOptions,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        let time = &report.time;
        let source = report.source.as_ref().unwrap_or(&self.dir).to_string_lossy();
        #[cfg(feature = "server")]
        let source = store_options.describe(&source);
        #[cfg(not(feature = "server"))]
        let () = store_options;
        print_note(cli.output, &format!("restored the state of {time} from {source}"));
        // Without these options, the restore can be a trial.
        #[cfg(feature = "server")]
        let replaces_server = self.replace;
        #[cfg(not(feature = "server"))]
        let replaces_server = false;
        if (replaces_server || self.erasures.is_some()) && self.at.is_none() {
            let text = "legal holds and retention rules that were set after this time are lost; set them again";
            print_note(cli.output, text);
        }
        report.since.iter().for_each(|message| print_note(cli.output, message));
        if let Some(missing) = &report.lacks {
            print_note(cli.output, &format!("this state is partial: it lacks {missing}"));
        }
        if report.can_have_objects {
            let text = "if the original had an archive, its objects stay there, and erasures here do not reach them. When the original is \
                        given up, give this database the same archive; `blockdb archive --clean` then shows how to delete them";
            print_note(cli.output, text);
        }
        if let Some(nodes) = self.nodes {
            let text = format!(
                "this is only group 0. Run `blockdb --db {} cluster init`, start this node, and let others join. The other \
                 groups are restored when {nodes} nodes run",
                cli.db.display()
            );
            print_note(cli.output, &text);
        }
        if let Some(erasure_report) = &report.erasures {
            let records = erasure_report.records;
            print_note(
                cli.output,
                &match self.nodes {
                    None => format!("records that were erased again: {records}"),
                    Some(_) => format!(
                        "records that were erased again in group 0: {records}. The node that restores another group logs its number"
                    ),
                },
            );
            erasure_report.not_applied.iter().for_each(|message| print_note(cli.output, message));
        }
        if report.collections.is_empty() && self.nodes.is_none() {
            print_note(
                cli.output,
                "the backup has no collections of this time, or they were purged since",
            );
        }
        let headings = ["collection", "records", "blocks", "leaves", "root"];
        Ok(output.write_list(&report.collections, &headings, |collection| {
            let counts = [collection.records, collection.blocks, collection.leaves]
                .map(|count| count.to_string());
            let [records, blocks, leaves] = counts;
            vec![collection.name.clone(), records, blocks, leaves, collection.root.clone()]
        })?)
    }
}
