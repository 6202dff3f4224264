//! Access to the user's files: receipts and certificates. The demonstration also uses it to change
//! one byte of a ledger. No other module of this crate opens files; the engine alone manages database files.
//! [`check_output_path`] refuses to write among them.
#![allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]

use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use blockdb::unstable::system::{FileReadPermission, FileReplacement, RealVfs};
use blockdb::{Error, Result};
#[cfg(feature = "server")]
pub use blockdb_command::open::read_text;
use blockdb_transfer::files::{check_output_path, replace_file_with};

/// Writes a file with [`replace_file_with`], so an existing one keeps its content if this fails.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    replace_file_with(path, |file| {
        file.write_all(bytes).map_err(|error| Error::storage("write", path, error))
    })
}

/// Writes files into a folder, which is created if it is missing. If any of the files exists already, nothing is
/// written.
pub fn write_new(dir: &Path, files: &[(&str, Vec<u8>)]) -> Result<()> {
    files.iter().try_for_each(|(name, _)| check_output_path(&dir.join(name)))?;
    if let Some((name, _)) =
        files.iter().find(|(name, _)| dir.join(name).symlink_metadata().is_ok())
    {
        let existing = dir.join(name);
        return Err(Error::invalid(format!(
            "{} exists and is not overwritten; nothing was written",
            existing.display()
        )));
    }
    create_folder(dir)?;
    for (name, bytes) in files {
        let path = dir.join(name);
        let mut options = OpenOptions::new();
        let open_result = options.write(true).create_new(true).open(&path);
        open_result
            .and_then(|mut file| file.write_all(bytes))
            .map_err(|error| Error::storage("write", &path, error))?;
    }
    Ok(())
}

/// Creates a folder if it is missing.
pub fn create_folder(dir: &Path) -> Result<()> {
    check_output_path(dir)?;
    std::fs::create_dir_all(dir).map_err(|error| {
        Error::invalid(format!("the folder {} cannot be created: {error}", dir.display()))
    })
}

/// Replaces a file atomically and durably, so that a running server never reads a partial file.
pub fn replace(path: &Path, bytes: &[u8], readers: FileReadPermission) -> Result<()> {
    check_output_path(path)?;
    FileReplacement::new(path).readable_by(readers).write(&RealVfs, bytes)
}

/// Returns the largest file in `dir` whose name begins with `prefix`, and its length.
pub fn largest_file(dir: &Path, prefix: &str) -> Result<Option<(PathBuf, u64)>> {
    let to_error = |error| Error::storage("list", dir, error);
    let mut largest: Option<(PathBuf, u64)> = None;
    for entry in std::fs::read_dir(dir).map_err(to_error)? {
        let entry = entry.map_err(to_error)?;
        let length = entry.metadata().map_err(to_error)?.len();
        let has_prefix = entry.file_name().to_string_lossy().starts_with(prefix);
        if has_prefix && largest.as_ref().is_none_or(|(_, best_length)| length > *best_length) {
            largest = Some((entry.path(), length));
        }
    }
    Ok(largest)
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
