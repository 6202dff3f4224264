//! Access to files and folders that may be missing.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::{DirEntry, FileAccess, Vfs};
use crate::error::{IoResultExt, Result};

/// Returns `None` instead of the error that a file or folder does not exist.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file, but at most its first `bytes_max` bytes. Returns `None` if it does not exist.
pub fn read_if_exists(vfs: &dyn Vfs, path: &Path, bytes_max: usize) -> Result<Option<Vec<u8>>> {
    let file = if_exists(vfs.open(path, FileAccess::Read)).during("open", path)?;
    let Some(file) = file else { return Ok(None) };
    let read = || {
        let mut bytes = vec![0; (file.size()? as usize).min(bytes_max)];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    };
    read().map(Some).during("read", path)
}

/// Returns the contents of a folder, or nothing if it does not exist.
pub fn list_if_exists(vfs: &dyn Vfs, dir: &Path) -> Result<Vec<DirEntry>> {
    let entries = if_exists(vfs.list(dir)).during("list", dir)?;
    Ok(entries.unwrap_or_default())
}

/// Removes a file, if it exists.
pub fn remove_if_exists(vfs: &dyn Vfs, path: &Path) -> Result<()> {
    if_exists(vfs.unlink(path)).map(drop).during("remove", path)
}
