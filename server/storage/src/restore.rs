//! Restores a database from a backup in a folder or in a bucket.
//!
//! ```text
//!   the backup of a server ─▶ fetch ─▶ download: a private folder next to the new database ─▶ the engine restores ─▶ removed
//! ```

mod download;
mod rehearsal;

use std::path::Path;

use blockdb::{Code, Error, Options, RestoreReport, Result, Timestamp};

use crate::archive::with_archives;
use crate::backup::{BlockingBucket, fetch, ledger_folder, newest_manifest};
use crate::backup_successor::{LocatedBackup, locate_backup};
use crate::runtime::block_on;
use crate::{ObjectStorage, ObjectStoreOptions};
use download::{DownloadFolder, missing_folders, remove_empty_folders};
pub use rehearsal::rehearse_restore;

/// Options of [`restore`]. By default, the newest state is restored completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions<'a> {
    /// Collections with the last block to restore. Others are restored completely.
    pub blocks: &'a [(&'a str, u64)],
    /// Restores the whole database as it was at this time. It cannot be combined with `blocks`.
    pub at: Option<Timestamp>,
    /// How to reach a bucket. By default, the variables of AWS in the environment decide.
    pub place: ObjectStoreOptions,
}

/// Creates a database in the new folder `dir` from the backup at `backup`: the path of a folder, `file:///path`, or
/// `s3://bucket/prefix`. `db_options` has the keys of the new database, and the erasures to apply again. It blocks until
/// the restore has ended. If a restore has replaced the database of `backup`, this uses the [next
/// backup](crate::backup_successor).
///
/// The backup of a server is unpacked first, so it needs twice its space next to `dir`. The errors are those of
/// [`blockdb::restore`], `unavailable` if the bucket cannot be reached, and `permission_denied` if it refuses the
/// credentials or a request.
///
/// ```no_run
/// use blockdb::Options;
/// use blockdb_storage::{RestoreOptions, restore};
///
/// let report = restore(&Options::new(), "s3://backups/shop", "./shop", &RestoreOptions::default())?;
/// println!("restored the state of {}", report.time);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn restore(
    db_options: &Options,
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    options: &RestoreOptions<'_>,
) -> Result<RestoreReport> {
    let backup = backup.as_ref();
    if backup.to_str().is_some_and(|address| address.starts_with("s3://")) {
        // A wrong folder is refused before the first request.
        db_options.check_restore(dir.as_ref(), options.blocks, options.at)?;
    }
    let LocatedBackup { address, note } = locate_backup(backup, options.at, &options.place)?;
    let mut report = restore_from(db_options, &address, dir.as_ref(), options)?;
    report.since.splice(..0, note);
    report.source = Some(address);
    Ok(report)
}

fn restore_from(
    db_options: &Options,
    backup: &Path,
    dir: &Path,
    options: &RestoreOptions<'_>,
) -> Result<RestoreReport> {
    let db_options = &with_archives(db_options.clone(), &options.place);
    // This restores the state at `options.at` if there is such a time, and otherwise the given blocks.
    let restore =
        |from: &Path| db_options.restore_to_blocks_or_time(from, dir, options.blocks, options.at);
    if let Some(folder) = ledger_folder(backup)? {
        return restore(&folder).map_err(|error| match error.code() {
            Code::NotFound if backup.starts_with("s3:") => error.note(
                "the address of a bucket has two slashes, as in s3://bucket/prefix; pass it as text, because a path \
                 object removes one",
            ),
            _ => error,
        });
    }
    let address = &*backup.to_string_lossy();
    let storage = ObjectStorage::open(address, &options.place)?;
    db_options.check_restore(dir, options.blocks, options.at)?;
    let new_folders = missing_folders(dir);
    let restore_result = DownloadFolder::create(dir).and_then(|download| {
        let download_path = download.backup_path();
        // The engine fetches a backup with a catalog itself.
        let is_direct = block_on(|| async {
            match newest_manifest(&storage).await? {
                Some((_, manifest)) if manifest.is_direct() => return Ok(true),
                // This refuses `Options::keep_groups`, which a backup of files cannot serve.
                Some(_) => db_options.check_one_group(backup)?,
                None => {}
            }
            fetch(&storage, &download_path).await.map(|()| false)
        });
        let restore_result = is_direct.and_then(|is_direct| {
            if is_direct {
                // The nodes of a new cluster open this address too, from other working directories.
                let folder = storage.folder().map(std::path::absolute).transpose();
                let folder = folder.map_err(|error| Error::storage("find", backup, error))?;
                let address = folder.as_ref().map_or(address.into(), |it| it.to_string_lossy());
                let bucket = BlockingBucket::open(&address, &options.place)?;
                db_options.restore_direct(&bucket, &download_path, dir, options.blocks, options.at)
            } else {
                restore(&download_path)
            }
        });
        let restore_result = restore_result
            .map_err(|error| replace_temp_path_in_error(address, &download_path, error));
        match (restore_result, download.remove()) {
            (Err(error), Err(cleanup_error)) => Err(error.note(cleanup_error.detail())),
            (restore_result, remove_result) => remove_result.and(restore_result),
        }
    });
    restore_result.map_err(|error| match remove_empty_folders(&new_folders) {
        Ok(()) => error,
        Err(cleanup_error) => error.note(cleanup_error.detail()),
    })
}

/// Replaces the temporary folder `download_path` in an error by the address from which it was fetched.
pub(crate) fn replace_temp_path_in_error(
    address: &str,
    download_path: &Path,
    error: Error,
) -> Error {
    let folder = download_path.display().to_string();
    let address = address.trim_end_matches('/');
    let location = error.file_and_offset().filter(|(path, _)| path.starts_with(download_path));
    match (error.code(), location) {
        (Code::Corrupt, Some((path, offset))) => {
            let path = path.display().to_string().replace(&folder, address);
            let detail = error.detail().replace(&folder, address);
            Error::corrupt(Path::new(&path), offset.unwrap_or(0), detail)
                .with_reason(error.reason())
        }
        (Code::NotFound | Code::InvalidArgument | Code::Unsupported, _) => {
            error.with_detail(error.detail().replace(&folder, address))
        }
        // A failure of the local disk concerns the folder.
        _ => error,
    }
}
