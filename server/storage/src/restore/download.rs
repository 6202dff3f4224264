//! The folder into which a backup of a server is fetched. It is next to the new database, because it needs as much
//! space.
//!
//! Its files contain documents, and no erasure reaches them. So each restore removes the folders that interrupted ones
//! have left. A lock shows which folders are in use.
#![allow(clippy::disallowed_methods, reason = "these are not files of a database")]

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use blockdb::{Code, Error, Result};

use crate::folder::{create_folder, parent_folder};

const DOWNLOAD_FOLDER_PREFIX: &str = ".blockdb-restore-";

/// A folder that this process has locked.
pub struct DownloadFolder {
    folder: PathBuf,
    lock: File,
}

impl DownloadFolder {
    /// Creates the folder for a restore into `database`, and the missing folders above it.
    pub fn create(database: &Path) -> Result<DownloadFolder> {
        let parent = parent_folder(database);
        create_folder(parent)?;
        let list_error = |error| Error::storage("list", parent, error);
        for entry in fs::read_dir(parent).map_err(list_error)? {
            let entry = entry.map_err(list_error)?;
            let is_download =
                entry.file_name().as_encoded_bytes().starts_with(DOWNLOAD_FOLDER_PREFIX.as_bytes())
                    && entry.file_type().is_ok_and(|kind| kind.is_dir());
            match is_download.then(|| DownloadFolder::lock(entry.path())) {
                Some(Ok(Some(leftover))) => leftover.remove()?,
                // It belongs to another user, or another restore has just removed it.
                Some(Err(error))
                    if matches!(
                        error.kind(),
                        ErrorKind::PermissionDenied | ErrorKind::NotFound
                    ) => {}
                Some(Err(error)) => return Err(Error::storage("lock", &entry.path(), error)),
                Some(Ok(None)) | None => {}
            }
        }

        let mut name = OsString::from(DOWNLOAD_FOLDER_PREFIX);
        name.push(database.file_name().unwrap_or_default());
        let folder = parent.join(name);
        let builder = &mut DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
        match builder.create(&folder).and_then(|()| DownloadFolder::lock(folder.clone())) {
            Ok(Some(download)) => Ok(download),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                Err(Error::storage("create", &folder, error))
            }
            _ => {
                let detail =
                    format!("another restore uses {}; wait until it has ended", folder.display());
                Err(Error::new(Code::Locked, detail))
            }
        }
    }

    /// Returns `None` if another process has the lock.
    fn lock(folder: PathBuf) -> io::Result<Option<DownloadFolder>> {
        let lock =
            File::options().create(true).truncate(false).write(true).open(folder.join("lock"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(DownloadFolder { folder, lock })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// The path for the files of the backup.
    pub fn backup_path(&self) -> PathBuf {
        self.folder.join("backup")
    }

    /// Removes the folder with its files.
    pub fn remove(self) -> Result<()> {
        // Windows and NFS do not remove a folder with an open file.
        drop(self.lock);
        match fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::storage("remove", &self.folder, error))
            }
            _ => Ok(()),
        }
    }
}

/// Returns `database` and the folders above it, as far as they do not exist. The innermost is first.
pub fn missing_folders(database: &Path) -> Vec<&Path> {
    let is_missing = |folder: &&Path| {
        folder.file_name().is_some()
            && folder.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    database.ancestors().take_while(is_missing).collect()
}

/// Removes the [`missing_folders`] that a failed restore has created, up to the first one that has content.
pub fn remove_empty_folders(folders: &[&Path]) -> Result<()> {
    for folder in folders {
        match fs::remove_dir(folder) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => break,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(Error::storage("remove", folder, error));
            }
            _ => {}
        }
    }
    Ok(())
}
