//! Access to the user's files: imports, exports, receipts and certificates. The demonstration also uses it to change
//! one byte of a ledger. No other module of this crate opens files; the engine alone manages database files.
#![allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use blockdb::disk::replace::{Readers, Replacement};
use blockdb::disk::real::RealVfs;
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};

/// Maximum length read from a text file. Tokens, certificates and keys have only a few kilobytes.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Opens a file for reading, and returns its length. Pipes and devices have length 0.
pub fn open(path: &Path) -> Result<(File, u64)> {
    let refuse = |error: std::io::Error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    };
    let file = File::open(path).map_err(refuse)?;
    let metadata = file.metadata().map_err(refuse)?;
    if metadata.is_dir() {
        return Err(Error::invalid(format!("{} is a folder, not a file", path.display())));
    }
    Ok((file, metadata.len()))
}

/// Length and time of the last change of a file. If both are the same, the file is taken for unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub length: u64,
    /// Microseconds since 1970. 0 if the system does not report the time.
    pub modified_us: u64,
}

/// Returns length and time of a file.
pub fn stamp(path: &Path) -> Result<Stamp> {
    let metadata = std::fs::metadata(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })?;
    let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified_us = modified.map_or(0, |since| since.as_micros() as u64);
    Ok(Stamp { length: metadata.len(), modified_us })
}

/// Returns the paths of all files and folders in `dir`, in order.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let read = || -> std::io::Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect()
    };
    let mut paths = read().map_err(|error| {
        Error::invalid(format!("the folder {} cannot be read: {error}", dir.display()))
    })?;
    paths.sort();
    Ok(paths)
}

/// Opens a file for writing. An existing file is truncated.
pub fn create(path: &Path) -> Result<File> {
    File::create(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be written: {error}", path.display()))
    })
}

/// Writes a file. An existing file is overwritten.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let written = create(path)?.write_all(bytes);
    written.map_err(|error| Error::storage("write", path, error))
}

/// Writes files into a folder, which is created if it is missing. If any of the files exists already, nothing is
/// written.
pub fn write_new(dir: &Path, files: &[(&str, Vec<u8>)]) -> Result<()> {
    if let Some((name, _)) =
        files.iter().find(|(name, _)| dir.join(name).symlink_metadata().is_ok())
    {
        let shown = dir.join(name);
        return Err(Error::invalid(format!(
            "{} exists and is not overwritten; nothing was written",
            shown.display()
        )));
    }
    create_folder(dir)?;
    for (name, bytes) in files {
        let path = dir.join(name);
        let mut options = OpenOptions::new();
        let opened = options.write(true).create_new(true).open(&path);
        opened
            .and_then(|mut file| file.write_all(bytes))
            .map_err(|error| Error::storage("write", &path, error))?;
    }
    Ok(())
}

/// Creates a folder if it is missing.
pub fn create_folder(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir).map_err(|error| {
        Error::invalid(format!("the folder {} cannot be created: {error}", dir.display()))
    })
}

/// Replaces a file atomically and durably, so that a running server never reads a partial file.
pub fn replace(path: &Path, bytes: &[u8], readers: Readers) -> Result<()> {
    Replacement::of(path).readers(readers).write(&RealVfs, bytes)
}

/// Opens a file to append to it. It is created if it is missing.
pub fn append(path: &Path) -> Result<File> {
    // Windows cannot lock a file that is only open for appending.
    OpenOptions::new().read(cfg!(windows)).append(true).create(true).open(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be written: {error}", path.display()))
    })
}

/// Locks a file until it is closed. Returns false if another process has the lock.
#[cfg(unix)]
pub fn try_lock(file: &File) -> std::io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(std::fs::TryLockError::WouldBlock) => Ok(false),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Locks a file until it is closed. Returns false if another process has the lock. With the lock of the standard library,
/// no other handle could read the file.
#[cfg(windows)]
pub fn try_lock(file: &File) -> std::io::Result<bool> {
    blockdb_windows::try_lock(file, blockdb_windows::Locking::Exclusive)
}

/// Reads a file of any length.
pub fn read_all(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })
}

/// Reads a short text file.
pub fn read_text(path: &Path) -> Result<String> {
    let (file, _) = open(path)?;
    let mut bytes = Vec::new();
    file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })?;
    blockdb::text::decode(&bytes).map(String::from).map_err(|error| {
        Error::invalid(format!("the file {} is {}", path.display(), error.detail()))
    })
}

/// Returns the largest file in `dir` whose name begins with `prefix`, and its length.
pub fn largest(dir: &Path, prefix: &str) -> Result<Option<(PathBuf, u64)>> {
    let failed = |error| Error::storage("list", dir, error);
    let mut best: Option<(PathBuf, u64)> = None;
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let length = entry.metadata().map_err(failed)?.len();
        let fits = entry.file_name().to_string_lossy().starts_with(prefix);
        if fits && best.as_ref().is_none_or(|(_, most)| length > *most) {
            best = Some((entry.path(), length));
        }
    }
    Ok(best)
}

/// Inverts the lowest bit of one byte. Returns the old and the new byte.
pub fn flip_bit(path: &Path, offset: u64) -> Result<(u8, u8)> {
    let flip = || -> std::io::Result<(u8, u8)> {
        let mut file = OpenOptions::new().read(true).write(true).open(path)?;
        let mut byte = [0];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(&mut byte)?;
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(&[byte[0] ^ 1])?;
        file.sync_all()?;
        Ok((byte[0], byte[0] ^ 1))
    };
    flip().map_err(|error| Error::storage("flip a bit", path, error))
}
