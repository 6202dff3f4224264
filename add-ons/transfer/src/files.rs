//! Access to the user's files: inputs, exports and state files. No other module of this crate opens them.
//! Each function that writes calls [`check_output_path`] first.
#![allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]

mod atomic_replace;
mod draft;

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};

pub use atomic_replace::{OutputFile, replace_file_with};
pub use blockdb_arguments::output_path::check_output_path;
pub(crate) use blockdb_arguments::output_path::is_database;

/// Interval at which a locked file is tried again.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Opens a file for reading.
pub fn open(path: &Path) -> Result<File> {
    let read_error = |error: std::io::Error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    };
    let file = File::open(path).map_err(read_error)?;
    let metadata = file.metadata().map_err(read_error)?;
    if metadata.is_dir() {
        return Err(Error::invalid(format!("{} is a folder, not a file", path.display())));
    }
    Ok(file)
}

/// Length and time of the last change of a file. If both are the same, the file is taken for unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileStamp {
    pub length: u64,
    /// Microseconds since 1970. 0 if the system does not report the time.
    pub modified_us: u64,
}

/// Returns length and time of a file.
pub(crate) fn file_stamp(path: &Path) -> Result<FileStamp> {
    let metadata = std::fs::metadata(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })?;
    let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified_us = modified.map_or(0, |since| since.as_micros() as u64);
    Ok(FileStamp { length: metadata.len(), modified_us })
}

/// Returns the paths of all files and folders in `dir`, in order.
pub(crate) fn list_dir_sorted(dir: &Path) -> Result<Vec<PathBuf>> {
    let read = || -> std::io::Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect()
    };
    let mut paths = read().map_err(|error| {
        Error::invalid(format!("the folder {} cannot be read: {error}", dir.display()))
    })?;
    paths.sort();
    Ok(paths)
}

fn unwritable_error(path: &Path, error: &std::io::Error) -> Error {
    Error::invalid(format!("the file {} cannot be written: {error}", path.display()))
}

/// Opens a file to append to it, and locks it until it is closed. Returns `None` if it stays locked for `timeout`.
pub(crate) fn lock_for_append(path: &Path, timeout: Duration) -> Result<Option<File>> {
    check_output_path(path)?;
    open_and_lock(path, || open_for_append(path), timeout)
}

fn open_and_lock(
    path: &Path,
    open: impl Fn() -> Result<File>,
    timeout: Duration,
) -> Result<Option<File>> {
    let started_at = Instant::now();
    loop {
        // The holder of the lock can replace the file, so it is opened again each time.
        let file = open()?;
        match try_lock(&file) {
            Ok(false) if started_at.elapsed() >= timeout => return Ok(None),
            Ok(false) => std::thread::sleep(LOCK_POLL_INTERVAL),
            Ok(true) => return Ok(Some(file)),
            Err(error) if is_locking_unsupported(&error) => return Ok(Some(file)),
            Err(error) => return Err(Error::storage("lock", path, error)),
        }
    }
}

/// Whether the error of a lock means that the file system has no locks. NFS without its lock service returns `ENOLCK`.
#[cfg(unix)]
fn is_locking_unsupported(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    error.kind() == ErrorKind::Unsupported
        || matches!(Errno::from_io_error(error), Some(Errno::NOTSUP | Errno::NOLCK))
}

/// Whether the error of a lock means that the file system has no locks.
#[cfg(windows)]
fn is_locking_unsupported(error: &std::io::Error) -> bool {
    const ERROR_INVALID_FUNCTION: i32 = 1;
    const ERROR_NOT_SUPPORTED: i32 = 50;
    error.kind() == ErrorKind::Unsupported
        || matches!(error.raw_os_error(), Some(ERROR_INVALID_FUNCTION | ERROR_NOT_SUPPORTED))
}

/// Opens a file to append to it. It is created if it is missing.
fn open_for_append(path: &Path) -> Result<File> {
    // Windows cannot lock a file that is only open for appending.
    let opened = OpenOptions::new().read(cfg!(windows)).append(true).create(true).open(path);
    opened.map_err(|error| unwritable_error(path, &error))
}

/// Locks a file until it is closed. Returns false if another process has the lock.
#[cfg(unix)]
fn try_lock(file: &File) -> std::io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(std::fs::TryLockError::WouldBlock) => Ok(false),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Locks a file until it is closed. Returns false if another process has the lock. With the lock of the standard library,
/// no other handle could read the file.
#[cfg(windows)]
fn try_lock(file: &File) -> std::io::Result<bool> {
    blockdb_windows::try_lock(file, blockdb_windows::LockMode::Exclusive)
}

/// Reads a file of any length.
pub(crate) fn read_all(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })
}

#[cfg(all(test, unix))]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use blockdb_test_support::wait;
    use rustix::io::Errno;

    use super::{is_locking_unsupported, lock_for_append, open_and_lock, open_for_append};

    #[test]
    fn a_waiting_caller_gets_the_lock_when_its_holder_releases_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let holder = RefCell::new(lock_for_append(&path, Duration::ZERO).unwrap());
        let attempts = Cell::new(0);
        // Each attempt opens the file. The holder releases the lock before the third one.
        let open = || {
            attempts.set(attempts.get() + 1);
            if attempts.get() == 3 {
                holder.take().unwrap().unlock().unwrap();
            }
            open_for_append(&path)
        };
        assert!(open_and_lock(&path, open, wait::TIMEOUT).unwrap().is_some());
        assert_eq!(attempts.get(), 3);
    }

    #[test]
    fn only_errors_about_missing_locks_let_a_file_stay_unlocked() {
        for errno in [Errno::NOSYS, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOLCK] {
            assert!(is_locking_unsupported(&errno.into()), "{errno}");
        }
        for errno in [Errno::IO, Errno::BADF, Errno::STALE, Errno::NOMEM] {
            assert!(!is_locking_unsupported(&errno.into()), "{errno}");
        }
    }
}
