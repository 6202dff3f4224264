//! `archive`: configures the object store for closed ledger segments, moves the segments that are due, and shows how
//! much is archived. It also takes the ownership of objects, and deletes unused ones.

use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use blockdb::unstable::backups::ARCHIVE_SETTINGS_FILE;
use blockdb::unstable::system::{RealVfs, make_private_folder};
use blockdb::{ArchiveInfo, ArchiveOptions, ArchiveSettings, Db, Error};
use clap::Args;
use serde::Serialize;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};
use crate::stopwatch::Stopwatch;

const HEADINGS: [&str; 6] =
    ["collection", "archived leaves", "until", "archived bytes", "local bytes", "place"];
/// Interval between two messages about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb archive --to s3://old/shop --after 90d
  blockdb archive --to /mnt/slow/shop --local-mb 2000
  blockdb archive
  blockdb archive --back
  blockdb archive --clean

The settings go into the file archive.toml in the folder of the database. From then on, each program
that has the database open moves due segments in the background, and this command moves them at
once. All records stay readable, and all proofs valid. A server uses the table [archive] of its
settings instead. A bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a role of AWS.

Only the folder that has written the objects replaces or deletes them. A copy of it, or a folder that
was moved, only reads them until --take-over.")]
pub struct ArchiveCommand {
    /// Folder or s3://bucket/prefix for the segments
    #[arg(long, value_name = "LOCATION")]
    to: Option<String>,
    /// Move a segment when its newest record has this age, as 90d; "" for no such rule
    #[arg(long, value_name = "AGE")]
    after: Option<String>,
    /// Keep about this many MiB of each collection's ledger local; 0 for no such rule
    #[arg(long, value_name = "MIB")]
    local_mb: Option<u32>,
    /// URL of an S3-compatible service
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket
    #[arg(long)]
    region: Option<String>,
    /// Bring all segments back to the local disk, and move no more
    #[arg(long, conflicts_with_all = ["after", "local_mb"])]
    back: bool,
    /// What backups have of archived segments; a restore from references needs the archive
    #[arg(long, value_name = "FORM", value_parser = ["copies", "references"])]
    backups: Option<String>,
    /// Become the owner of the objects. With FOLDER and --clean, of those of a copy that was given up
    #[arg(long, value_name = "FOLDER")]
    take_over: Option<Option<String>>,
    /// Show the objects that nothing uses, and check all others
    #[arg(long)]
    clean: bool,
    /// Delete the objects that --clean shows
    #[arg(long, requires = "clean")]
    yes: bool,
}

/// A row of the output.
#[derive(Serialize)]
struct ArchiveRow {
    collection: String,
    #[serde(flatten)]
    archive: ArchiveInfo,
}

impl ArchiveCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let has_flags = self.apply_flags(ArchiveSettings::default())? != ArchiveSettings::default()
            || self.after.is_some()
            || self.local_mb.is_some();
        if cli.url().is_some() && has_flags {
            let detail = "a server has its archive in the table [archive] of its settings; change them, and restart it";
            return Err(Error::invalid(detail).into());
        }
        if has_flags {
            if let Some(old_location) = self.save_settings(cli.folder()?, cli.has_database())? {
                let text = format!(
                    "the objects in {old_location} stay there. If this folder owns them, erasures still reach them, and `blockdb archive \
                     --clean --yes` deletes the unused ones"
                );
                print_note(cli.output, &text);
            }
            if !cli.has_database() {
                let text = "the folder has no database yet; the settings apply to the one that is created or restored there";
                print_note(cli.output, text);
                return Ok(());
            }
        }
        if self.clean {
            return self.clean(cli, output);
        }
        let rows = cli.run_with_write_access(|db| {
            if self.take_over.is_some() {
                db.archive(&self.archive_options())?.notes.iter().for_each(|text| print_note(cli.output, text));
            }
            if db.is_embedded() {
                move_due_segments(cli, db)?;
            } else if has_flags {
                let text = "another process has the database open; the settings apply when it opens it again";
                print_note(cli.output, text);
            }
            let collections = db.collections("")?.into_iter();
            let row = |it: blockdb::CollectionInfo| Some(ArchiveRow { archive: it.archive?, collection: it.name });
            Ok(collections.filter_map(row).collect::<Vec<_>>())
        })?;
        if rows.is_empty() {
            let text = if self.back {
                "all segments are local. Their objects stay in the archive until `blockdb archive --clean --yes` deletes them"
            } else {
                "no live collection has an archived segment. A segment closes at 8 MiB or more, and the last one always stays local"
            };
            print_note(cli.output, text);
        }
        Ok(output.write_list(&rows, &HEADINGS, |ArchiveRow { collection, archive }| {
            let [leaf_count, bytes, local_bytes] =
                [archive.size, archive.bytes, archive.local_bytes].map(|it| it.to_string());
            vec![
                collection.clone(),
                leaf_count,
                archive.until.clone(),
                bytes,
                local_bytes,
                archive.place.clone(),
            ]
        })?)
    }

    fn archive_options(&self) -> ArchiveOptions {
        let take_over = self.take_over.is_some();
        let folder = self.take_over.clone().flatten();
        ArchiveOptions { take_over, folder, clean: self.clean, confirm: self.yes }
    }

    fn clean(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let report = cli.run_with_write_access(|db| {
            // A take-over must come first, and it moves nothing.
            if db.is_embedded() && (self.back || self.to.is_some()) && self.take_over.is_none() {
                move_due_segments(cli, db)?;
            }
            Ok(db.archive(&self.archive_options())?)
        })?;
        report.notes.iter().for_each(|text| print_note(cli.output, text));
        let checked_count = report.checked;
        let unused_count = report.unused.iter().map(|it| it.objects).sum::<u64>();
        let suffix = match (unused_count, report.is_deleted) {
            (0, _) => String::new(),
            (_, true) => "; they were deleted".to_owned(),
            (_, false) => {
                "; nothing was deleted. To delete them, repeat the command with --yes".to_owned()
            }
        };
        print_note(
            cli.output,
            &format!(
                "used objects that were read and are intact: {checked_count}. Unused objects: {unused_count}{suffix}"
            ),
        );
        Ok(output.write_list(&report.unused, &["folder", "unused objects", "bytes"], |it| {
            vec![it.folder.clone(), it.objects.to_string(), it.bytes.to_string()]
        })?)
    }

    /// `settings` with the values of the flags.
    fn apply_flags(&self, settings: ArchiveSettings) -> CommandResult<ArchiveSettings> {
        let location = match &self.to {
            Some(folder) if !folder.contains("://") => normalized_absolute_path(folder)?,
            url => url.clone().unwrap_or(settings.place),
        };
        let has_move_flags = self.to.is_some() || self.after.is_some() || self.local_mb.is_some();
        Ok(ArchiveSettings {
            place: location,
            endpoint: self.endpoint.clone().unwrap_or(settings.endpoint),
            region: self.region.clone().unwrap_or(settings.region),
            after: self.after.clone().unwrap_or(settings.after),
            local_mb: self.local_mb.unwrap_or(settings.local_mb),
            bring_back: self.back || settings.bring_back && !has_move_flags,
            backups: self.backups.clone().unwrap_or(settings.backups),
        })
    }

    /// Changes the settings in the folder `dir`, if their object store is reachable. Returns the former location if it
    /// has changed.
    fn save_settings(&self, dir: &Path, has_database: bool) -> CommandResult<Option<String>> {
        let old_settings = ArchiveSettings::load(&RealVfs, dir)?;
        let settings = self.apply_flags(old_settings.clone())?;
        let with_flag_names = |error: Error| {
            let names = [
                ("archive.place", "--to"),
                ("archive.after", "--after"),
                ("archive.local_mb", "--local-mb"),
            ];
            let replace_name = |text: String, (name, flag)| text.replace::<&str>(name, flag);
            Error::invalid(names.into_iter().fold(error.detail().to_owned(), replace_name))
        };
        settings.check().map_err(with_flag_names)?;
        if Path::new(&settings.place).starts_with(normalized_absolute_path(&dir.to_string_lossy())?)
        {
            return Err(Error::invalid(
                "the archive must be outside of the folder of the database",
            )
            .into());
        }
        // The database itself tests a location that it already uses. Creating its folder here would hide a missing
        // mount.
        if !settings.place.is_empty()
            && (&settings.place, &settings.endpoint)
                != (&old_settings.place, &old_settings.endpoint)
        {
            blockdb_storage::probe_archive(&settings)?;
        }
        if !has_database {
            make_private_folder(&RealVfs, dir)?;
        }
        settings.store(&RealVfs, dir)?;
        Ok(Some(old_settings.place)
            .filter(|it| has_database && !it.is_empty() && *it != settings.place))
    }
}

fn normalized_absolute_path(path: &str) -> CommandResult<String> {
    let absolute = std::path::absolute(path);
    let absolute =
        absolute.map_err(|error| Error::invalid(format!("invalid path {path:?}: {error}")))?;
    let mut normalized = PathBuf::new();
    for part in absolute.components() {
        // After a link, `..` leads elsewhere.
        if part == Component::ParentDir && !normalized.is_symlink() && !normalized.ends_with("..") {
            _ = normalized.pop()
        } else {
            normalized.push(part)
        }
    }
    Ok(normalized.to_string_lossy().into_owned())
}

fn move_due_segments(cli: &Cli, db: &Db) -> CommandResult {
    let database = db.database();
    if !database.has_archive_settings() {
        print_note(
            cli.output,
            &format!("the folder has no {ARCHIVE_SETTINGS_FILE}; name a destination with --to"),
        );
    }
    let mut since_last_report = Stopwatch::start();
    let mut moved_count = 0;
    Ok(database.archive().move_due_segments(&mut || {
        moved_count += 1;
        if since_last_report.elapsed() >= PROGRESS_INTERVAL {
            since_last_report = Stopwatch::start();
            print_note(cli.output, &format!("{moved_count} segments have moved"));
        }
    })?)
}
