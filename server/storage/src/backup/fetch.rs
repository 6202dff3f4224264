//! Fetches the newest backup of files (format 1) into a folder. If a server stores the next backup meanwhile, or if the storage fails for
//! some time, this continues with the newest backup. Parts that the files already have are not received again.

use std::collections::{BTreeSet, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Component, Path};
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::{
    CONCURRENT_PARTS, FilePart, StoredFile, backup_replaced_error, corrupt_error, manifest_numbers,
    newest_manifest, sha256_hex,
};
use crate::ObjectStorage;
use crate::runtime::run_blocking;

/// A fetch fails if it has received nothing for this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause before the next attempt. Requests have longer ones of their own.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The files that were received so far.
struct Downloader<'a> {
    folder: &'a Path,
    /// The parts that each file contains, in order.
    files: HashMap<String, Vec<FilePart>>,
    /// When the last part or the first manifest was received; `None` before that manifest.
    last_progress: Option<Instant>,
    /// Whether the files of the collections are left out.
    omits_ledgers: bool,
}

/// Writes the files of the newest backup into the new folder `folder`.
pub async fn fetch(storage: &ObjectStorage, folder: &Path) -> Result<()> {
    Downloader { folder, files: HashMap::new(), last_progress: None, omits_ledgers: false }
        .run(storage)
        .await
}

/// Returns a temporary folder with the keys and states of the newest backup. `None` unless it is one of files.
pub(super) async fn fetch_states_to_temp_dir(storage: &ObjectStorage) -> Result<Option<TempDir>> {
    if newest_manifest(storage).await?.is_none_or(|(_, manifest)| manifest.is_direct()) {
        return Ok(None);
    }
    let create_error = |error| Error::storage("create a folder in", &std::env::temp_dir(), error);
    let temporary = tempfile::tempdir().map_err(create_error)?;
    let folder = temporary.path();
    Downloader { folder, files: HashMap::new(), last_progress: None, omits_ledgers: true }
        .run(storage)
        .await?;
    Ok(Some(temporary))
}

impl Downloader<'_> {
    /// Repeats [`Downloader::update`] while the storage fails or the backup is replaced.
    async fn run(mut self, storage: &ObjectStorage) -> Result<()> {
        loop {
            let Err(error) = self.update(storage).await else { return Ok(()) };
            // Before the first manifest, the address or the network may be wrong.
            let can_continue =
                self.last_progress.is_some_and(|last| last.elapsed() < STALL_TIMEOUT);
            if error.code() != Code::Unavailable || !can_continue {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Changes the files into those of the newest backup.
    async fn update(&mut self, storage: &ObjectStorage) -> Result<()> {
        let Some((number, manifest)) = newest_manifest(storage).await? else {
            return Err(Error::new(Code::NotFound, format!("there is no backup in {storage}")));
        };
        if manifest.is_direct() {
            return Err(Error::new(
                Code::Conflict,
                format!("a server has just converted the backup in {storage}; try again"),
            ));
        }
        let mut files = manifest.files;
        files.retain(|file| !(self.omits_ledgers && file.path.starts_with("collections/")));
        self.last_progress.get_or_insert_with(Instant::now);
        // The manifest may have been changed by others, and must not name files elsewhere.
        let is_inside = |path: &str| {
            let mut parts = Path::new(path).components();
            !path.is_empty() && parts.all(|it| matches!(it, Component::Normal(_)))
        };
        if let Some(StoredFile { path, .. }) = files.iter().find(|file| !is_inside(&file.path)) {
            return Err(corrupt_error(storage, "backups", &format!("invalid path {path:?}")));
        }
        for path in self.files_missing_from(&files) {
            let file = self.folder.join(&path);
            run_blocking(move || remove(&file)).await?;
            self.files.remove(&path);
        }
        for file in files {
            self.update_file(storage, number, file).await?;
        }
        Ok(())
    }

    /// The received files that `files` lacks.
    fn files_missing_from(&self, files: &[StoredFile]) -> Vec<String> {
        let names: BTreeSet<&str> = files.iter().map(|file| file.path.as_str()).collect();
        let received = self.files.keys();
        received.filter(|path| !names.contains(path.as_str())).cloned().collect()
    }

    /// Changes one file into that of the backup `backup_number`. Most files only grow, so their first parts remain.
    async fn update_file(
        &mut self,
        storage: &ObjectStorage,
        backup_number: u64,
        file: StoredFile,
    ) -> Result<()> {
        let StoredFile { path, parts } = file;
        let target_path = self.folder.join(&path);
        let is_new = !self.files.contains_key(&path);
        let local_parts = self.files.entry(path).or_default();
        let is_same = |(one, other): &(&FilePart, &FilePart)| one.sha256 == other.sha256;
        let matching_parts = local_parts.iter().zip(&parts).take_while(is_same).count();
        if !is_new && matching_parts == local_parts.len() && matching_parts == parts.len() {
            return Ok(());
        }
        local_parts.truncate(matching_parts);
        let kept_bytes: u64 = local_parts.iter().map(|part| part.bytes).sum();
        let path = target_path.clone();
        let mut file = run_blocking(move || open_for_append(&path, is_new, kept_bytes)).await?;
        let downloads = parts.into_iter().skip(matching_parts).map(|part| async move {
            let bytes = download_part(storage, backup_number, &part).await?;
            Ok::<_, Error>((part, bytes))
        });
        let mut downloads = stream::iter(downloads).buffered(CONCURRENT_PARTS);
        while let Some((part, bytes)) = downloads.try_next().await? {
            let path = target_path.clone();
            let write_task = run_blocking(move || {
                file.write_all(&bytes).map_err(|error| Error::storage("write", &path, error))?;
                Ok(file)
            });
            file = write_task.await?;
            local_parts.push(part);
            self.last_progress = Some(Instant::now());
        }
        run_blocking(move || {
            file.sync_all().map_err(|error| Error::storage("sync", &target_path, error))
        })
        .await
    }
}

/// Returns the content of a part of the backup `backup_number`. Fails with `unavailable` if a new backup has deleted it.
pub(super) async fn download_part(
    storage: &ObjectStorage,
    backup_number: u64,
    part: &FilePart,
) -> Result<Bytes> {
    let Some(bytes) = storage.get(&part.object).await? else {
        // A backup deletes parts after its manifest is stored.
        return Err(match manifest_numbers(storage).await?.last() == Some(&backup_number) {
            true => corrupt_error(storage, &part.object, "the part is missing"),
            false => backup_replaced_error(storage),
        });
    };
    let (actual_hash, bytes) = run_blocking(move || Ok((sha256_hex(&bytes), bytes))).await?;
    match actual_hash == part.sha256 {
        true => Ok(bytes),
        false => Err(corrupt_error(storage, &part.object, "the content differs from its hash")),
    }
}

/// Opens a file to continue after its first `length` bytes. A new one must not exist.
#[allow(clippy::disallowed_methods, reason = "a backup folder that is not in use yet")]
fn open_for_append(path: &Path, is_new: bool, length: u64) -> Result<File> {
    let open = || {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut file = OpenOptions::new().write(true).create_new(is_new).open(path)?;
        // An interrupted attempt can have written more.
        file.set_len(length)?;
        file.seek(SeekFrom::Start(length)).map(|_| file)
    };
    open().map_err(|error| Error::storage("create", path, error))
}

#[allow(clippy::disallowed_methods, reason = "a backup folder that is not in use yet")]
fn remove(path: &Path) -> Result<()> {
    std::fs::remove_file(path).map_err(|error| Error::storage("remove", path, error))
}
