//! Files on Windows, as far as they differ from those on Unix systems.
//!
//! Files are opened so that others can rename, replace and delete them. NTFS then behaves like a Unix file system
//! since Windows 10 1709. Older systems and other volumes refuse to replace a file that is open.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use blockdb_windows::LockMode;

pub use blockdb_windows::{
    create_private_dir, create_private_file, free_bytes, is_private,
    make_private as hide_from_others, unlock, volume_bytes,
};

/// `ERROR_INVALID_FUNCTION`, `ERROR_ACCESS_DENIED`, `ERROR_INVALID_HANDLE`, `ERROR_NOT_SUPPORTED` and
/// `ERROR_INVALID_PARAMETER`: the errors of file systems that cannot sync folders, and for folders that this user may
/// not change.
const SYNC_REFUSED_CODES: [i32; 5] = [1, ACCESS_DENIED, 6, 50, 87];
const ACCESS_DENIED: i32 = 5;
const SHARING_VIOLATION: i32 = 32;
/// Lets a program open folders (`FILE_FLAG_BACKUP_SEMANTICS`).
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

/// Virus scanners and search indexes open new files for a moment, and then they cannot be renamed or deleted.
const ATTEMPTS_MAX: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(10);

pub fn is_open_to_others(path: &Path) -> io::Result<bool> {
    is_private(path).map(|is_private| !is_private)
}

/// The file systems of Windows have no fixed number of files.
pub fn lacks_inodes(_path: &Path) -> bool {
    false
}

pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    retry_while_in_use(|| fs::rename(from, to))
}

pub fn unlink(path: &Path) -> io::Result<()> {
    retry_while_in_use(|| fs::remove_file(path))
}

/// Repeats `action` while another program may have the file open.
fn retry_while_in_use(action: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..ATTEMPTS_MAX {
        match action() {
            Err(error)
                if matches!(error.raw_os_error(), Some(ACCESS_DENIED | SHARING_VIOLATION)) =>
            {
                std::thread::sleep(RETRY_DELAY);
            }
            result => return result,
        }
    }
    action()
}

/// Makes one system call, which may read fewer bytes than `buf` holds.
pub fn read_once(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buf, offset)
}

/// Makes one system call, which may write only a part of `buf`.
pub fn write_once(file: &File, buf: &[u8], offset: u64) -> io::Result<usize> {
    file.seek_write(buf, offset)
}

pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    try_lock_with_mode(file, LockMode::Exclusive)
}

pub fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    try_lock_with_mode(file, LockMode::Shared)
}

fn try_lock_with_mode(file: &File, mode: LockMode) -> Result<(), TryLockError> {
    match blockdb_windows::try_lock(file, mode) {
        Ok(true) => Ok(()),
        Ok(false) => Err(TryLockError::WouldBlock),
        Err(error) => Err(TryLockError::Error(error)),
    }
}

pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Makes the names in a folder durable. If the file system refuses this, its journal keeps the order of the changes.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    let opened = OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path);
    match opened.and_then(|folder| folder.sync_all()) {
        Err(error)
            if error.raw_os_error().is_some_and(|code| SYNC_REFUSED_CODES.contains(&code)) =>
        {
            Ok(())
        }
        result => result,
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::Vfs;
    use crate::disk::real::RealVfs;

    #[test]
    fn names_in_a_folder_are_synced_and_a_missing_folder_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        sync_folder(dir.path()).unwrap();
        assert_eq!(
            sync_folder(&dir.path().join("no")).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }

    #[test]
    fn secrets_are_for_their_user_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [folder, key] = ["data", "key"].map(|name| dir.path().join(name));
        RealVfs.create_private_dir(&folder).unwrap();
        RealVfs.create(&key, true).unwrap();
        assert!(!RealVfs.is_world_accessible(&folder).unwrap());
        assert_eq!(RealVfs.is_private(&key).unwrap(), Some(true));
    }
}
