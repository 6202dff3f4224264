//! Files on Linux, macOS and other Unix systems, as far as they differ from those on Windows.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

pub use std::fs::{remove_file as unlink, rename};

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(path)
}

pub fn create_private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// Whether users outside of the file's owner and group have any permission.
pub fn is_open_to_others(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o007 != 0)
}

pub fn is_private(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o077 == 0)
}

/// Removes the permissions of users outside of the file's owner and group.
pub fn hide_from_others(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o770))
}

pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let stat = rustix::io::retry_on_intr(|| rustix::fs::statvfs(path))?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Whether the volume has a fixed number of inodes, and none is free.
pub fn lacks_inodes(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|stat| stat.f_files > 0 && stat.f_favail == 0)
}

pub fn volume_bytes(path: &Path) -> io::Result<u64> {
    let stat = rustix::io::retry_on_intr(|| rustix::fs::statvfs(path))?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}

/// One system call, which may read fewer bytes than `buf` holds.
pub fn read_once(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buf, offset)
}

/// One system call, which may write only a part of `buf`.
pub fn write_once(file: &File, buf: &[u8], offset: u64) -> io::Result<usize> {
    file.write_at(buf, offset)
}

pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

pub fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    file.try_lock_shared()
}

pub fn unlock(file: &File) -> io::Result<()> {
    file.unlock()
}

pub fn sync_data(file: &File) -> io::Result<()> {
    fall_back_to_fsync(file, file.sync_data())
}

pub fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = File::open(path)?;
    ignore_unsupported_sync(fall_back_to_fsync(&folder, folder.sync_all()))
}

/// Returns the result of a sync unchanged. Only Apple systems need a fallback.
#[cfg(not(target_vendor = "apple"))]
fn fall_back_to_fsync(_: &File, sync_result: io::Result<()>) -> io::Result<()> {
    sync_result
}

/// The standard library syncs with `F_FULLFSYNC`, which also empties the cache of the disk. Some volumes refuse it,
/// such as network drives. There, `fsync` is all that a program can do. SQLite does the same.
#[cfg(target_vendor = "apple")]
fn fall_back_to_fsync(file: &File, sync_result: io::Result<()>) -> io::Result<()> {
    match sync_result {
        Err(error) if is_full_sync_refused(&error) => {
            Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        sync_result => sync_result,
    }
}

#[cfg(target_vendor = "apple")]
fn is_full_sync_refused(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let refusals = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::INVAL, Errno::NOTTY];
    refusals.iter().any(|refusal| error.raw_os_error() == Some(refusal.raw_os_error()))
}

/// Some file systems cannot sync folders. They preserve the order of directory changes themselves.
fn ignore_unsupported_sync(sync_result: io::Result<()>) -> io::Result<()> {
    match sync_result {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        sync_result => sync_result,
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::disk::real::RealVfs;
    use crate::disk::{FileAccess, Vfs};

    #[test]
    fn a_file_system_that_cannot_sync_folders_is_accepted_and_a_failed_sync_is_not() {
        ignore_unsupported_sync(Err(Errno::INVAL.into())).unwrap();
        for failure in [Errno::IO, Errno::NOSPC] {
            let error = ignore_unsupported_sync(Err(failure.into())).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(failure.raw_os_error()));
        }
    }

    #[cfg(target_vendor = "apple")]
    #[test]
    fn only_a_refusal_replaces_the_full_sync_and_a_failed_one_is_an_error() {
        assert!(is_full_sync_refused(&Errno::NOTSUP.into()));
        assert!(!is_full_sync_refused(&Errno::IO.into()));
    }

    #[test]
    fn private_files_are_for_their_owner_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        RealVfs.create(&path, true).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(RealVfs.is_private(&path).unwrap(), Some(true));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o646)).unwrap();
        assert_eq!(RealVfs.is_private(&path).unwrap(), Some(false));
        RealVfs.revoke_world_permissions(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
    }

    #[test]
    fn other_users_cannot_enter_a_private_folder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        RealVfs.create_private_dir(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(!RealVfs.is_world_accessible(&path).unwrap());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o751)).unwrap();
        assert!(RealVfs.is_world_accessible(&path).unwrap());
    }

    #[test]
    fn reading_and_asking_for_the_lock_need_no_right_to_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        fs::write(&path, "x").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
        assert!(!RealVfs.is_locked(&path).unwrap());
        let mut byte = [0];
        RealVfs.open(&path, FileAccess::Read).unwrap().read_exact_at(&mut byte, 0).unwrap();
        assert_eq!(&byte, b"x");
    }
}
