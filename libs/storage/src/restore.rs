//! Restores a database from a backup in a folder or in a bucket.
//!
//! ```text
//!   s3://bucket/prefix ─▶ fetch ─▶ download: a private folder next to the new database ─▶ the engine restores ─▶ removed
//! ```

mod download;

use std::path::Path;

use blockdb::{Code, Error, Options, RestoreReport, Result, Timestamp};

use crate::archive::with_archives;
use crate::backup::{BlockingBucket, fetch, newest_manifest};
use crate::runtime::block_on;
use crate::successor::{LocatedBackup, locate};
use crate::{ObjectStorage, PlaceOptions, folder_of};
use download::{DownloadFolder, missing_folders, remove_empty};

/// Options of [`restore`]. By default, the newest state is restored completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions<'a> {
    /// Collections with the last block to restore. Others are restored completely.
    pub blocks: &'a [(&'a str, u64)],
    /// Restores the whole database as it was at this time. It cannot be combined with `blocks`.
    pub at: Option<Timestamp>,
    /// How to reach a bucket. By default, the variables of AWS in the environment decide.
    pub place: PlaceOptions,
}

/// Creates a database in the new folder `dir` from the backup at `backup`: the path of a folder, `file:///path`, or
/// `s3://bucket/prefix`. `database` has the keys of the new database, and the erasures to apply again. It blocks until
/// the restore has ended. If a restore has replaced the database of `backup`, this uses the [next
/// backup](crate::successor).
///
/// A backup in a bucket is fetched first, so it needs twice its space next to `dir`. The errors are those of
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
    database: &Options,
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    options: &RestoreOptions<'_>,
) -> Result<RestoreReport> {
    let backup = backup.as_ref();
    if backup.to_str().is_some_and(|address| address.starts_with("s3://")) {
        // A wrong folder is refused before the first request.
        database.check_restore(dir.as_ref(), options.blocks, options.at)?;
    }
    let LocatedBackup { address, note } = locate(backup, options.at, &options.place)?;
    let mut report = restore_from(database, &address, dir.as_ref(), options)?;
    report.since.splice(..0, note);
    report.source = Some(address);
    Ok(report)
}

fn restore_from(
    database: &Options,
    backup: &Path,
    dir: &Path,
    options: &RestoreOptions<'_>,
) -> Result<RestoreReport> {
    let database = &with_archives(database.clone(), &options.place);
    let restore = |from: &Path| database.restore_given(from, dir, options.blocks, options.at);
    let Some(address) = backup.to_str().filter(|address| address.contains("://")) else {
        return restore(backup).map_err(|error| match error.code() {
            Code::NotFound if backup.starts_with("s3:") => error.note(
                "the address of a bucket has two slashes, as in s3://bucket/prefix; pass it as text, because a path \
                 object removes one",
            ),
            _ => error,
        });
    };
    if let Some(folder) = folder_of(address) {
        return restore(&folder);
    }
    let storage = ObjectStorage::open(address, &options.place)?;
    database.check_restore(dir, options.blocks, options.at)?;
    let new_folders = missing_folders(dir);
    let restored = DownloadFolder::create(dir).and_then(|download| {
        let from = download.backup_path();
        let is_direct = block_on(|| async {
            match newest_manifest(&storage).await? {
                Some((_, list)) if list.is_direct() => return Ok(true),
                Some(_) => database.check_one_group(backup)?,
                None => {}
            }
            fetch(&storage, &from).await.map(|()| false)
        });
        let restored = is_direct.and_then(|is_direct| match is_direct {
            true => {
                let bucket = BlockingBucket::open(address, &options.place)?;
                database.restore_direct(&bucket, &from, dir, options.blocks, options.at)
            }
            false => restore(&from),
        });
        let restored = restored.map_err(|error| replace_temp_path(address, &from, error));
        match (restored, download.remove()) {
            (Err(error), Err(cleanup_error)) => Err(error.note(cleanup_error.detail())),
            (restored, removed) => removed.and(restored),
        }
    });
    restored.map_err(|error| match remove_empty(&new_folders) {
        Ok(()) => error,
        Err(cleanup_error) => error.note(cleanup_error.detail()),
    })
}

/// Replaces the temporary folder `from` in an error by the address from which it was fetched.
pub(crate) fn replace_temp_path(address: &str, from: &Path, error: Error) -> Error {
    let folder = from.display().to_string();
    let address = address.trim_end_matches('/');
    let location = error.place().filter(|(path, _)| path.starts_with(from));
    match (error.code(), location) {
        (Code::Corrupt, Some((path, offset))) => {
            let path = path.display().to_string().replace(&folder, address);
            let detail = error.detail().replace(&folder, address);
            Error::corrupt(Path::new(&path), offset.unwrap_or(0), detail)
                .with_reason(error.reason())
        }
        (Code::NotFound | Code::InvalidArgument | Code::Unsupported, _) => {
            error.reworded(error.detail().replace(&folder, address))
        }
        // A failure of the local disk concerns the folder.
        _ => error,
    }
}
