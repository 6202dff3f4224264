//! Access to the user's files: receipts and certificates. The demonstration also uses it to change
//! one byte of a ledger. No other module of this crate opens files; the engine alone manages database files.
//! [`check_output`] refuses to write among them.
#![allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]

use std::fs::OpenOptions;
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use blockdb::hosting::system::{Readers, RealVfs, Replacement};
use blockdb::{Error, Result};
use blockdb_transfer::files::{check_output, create, open};

/// Maximum length read from a text file. Tokens, certificates and keys have only a few kilobytes.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Writes a file. An existing file keeps its content if this fails. Links, pipes and devices are written in place, and so is a
/// file in a read-only folder.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    check_output(path)?;
    let written = match path.symlink_metadata() {
        Ok(earlier) if earlier.is_file() => match overwrite(path, bytes) {
            // A file that is mounted into a container is busy.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied
                        | ErrorKind::ReadOnlyFilesystem
                        | ErrorKind::ResourceBusy
                ) =>
            {
                create(path)?.write_all(bytes)
            }
            written => written,
        },
        _ => create(path)?.write_all(bytes),
    };
    written.map_err(|error| Error::storage("write", path, error))
}

/// Replaces a writable file by a new one with the same owner and permissions.
fn overwrite(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let earlier = OpenOptions::new().write(true).open(path)?.metadata()?;
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(&new, Some(earlier.uid()), Some(earlier.gid()))?;
    }
    let file = new.as_file_mut();
    file.set_permissions(earlier.permissions())?;
    file.write_all(bytes)?;
    file.sync_data()?;
    new.persist(path)?;
    Ok(())
}

/// Lets `write` fill a file, which is overwritten if it exists. After an error, the file is removed.
pub fn write_with<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
    let written = write(&mut create(path)?);
    let is_plain = || path.symlink_metadata().is_ok_and(|it| it.is_file());
    written.map_err(|error| match is_plain().then(|| std::fs::remove_file(path)) {
        Some(Err(stays)) => error.note(format!("the incomplete file stays: {stays}")),
        _ => error,
    })
}

/// Writes files into a folder, which is created if it is missing. If any of the files exists already, nothing is
/// written.
pub fn write_new(dir: &Path, files: &[(&str, Vec<u8>)]) -> Result<()> {
    files.iter().try_for_each(|(name, _)| check_output(&dir.join(name)))?;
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
    check_output(dir)?;
    std::fs::create_dir_all(dir).map_err(|error| {
        Error::invalid(format!("the folder {} cannot be created: {error}", dir.display()))
    })
}

/// Replaces a file atomically and durably, so that a running server never reads a partial file.
pub fn replace(path: &Path, bytes: &[u8], readers: Readers) -> Result<()> {
    check_output(path)?;
    Replacement::of(path).readers(readers).write(&RealVfs, bytes)
}

/// Reads a short text file.
pub fn read_text(path: &Path) -> Result<String> {
    let file = open(path)?;
    let mut bytes = Vec::new();
    file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })?;
    blockdb::hosting::text::decode(&bytes).map(String::from).map_err(|error| {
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
