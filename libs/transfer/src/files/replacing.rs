//! Writes an output file so that a failure leaves an earlier file of its name as it was.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use blockdb::{Error, Result};
use tempfile::NamedTempFile;

use super::{check_output, create};

/// Lets `write` fill a file. If this fails, an existing file keeps its content, and a new one is removed. Links, pipes and devices are
/// written in place, and so is a file in a read-only folder.
pub fn write_with<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
    check_output(path)?;
    let failed = |error| Error::storage("write", path, error);
    let Ok(earlier) = path.symlink_metadata() else {
        let written = write(&mut create(path)?);
        return written.map_err(|error| match std::fs::remove_file(path) {
            Ok(()) => error,
            Err(stays) => error.note(format!("the incomplete file stays: {stays}")),
        });
    };
    let mut new = match earlier.is_file().then(|| successor(path)) {
        Some(Ok(new)) => new,
        Some(Err(error)) if !is_irreplaceable(&error) => return Err(failed(error)),
        _ => return write(&mut create(path)?),
    };
    let written = write(new.as_file_mut())?;
    new.as_file().sync_data().map_err(failed)?;
    match new.persist(path) {
        Ok(_) => {}
        Err(refused) if is_irreplaceable(&refused.error) => {
            io::copy(&mut refused.file.reopen().map_err(failed)?, &mut create(path)?)
                .map_err(failed)?;
        }
        Err(refused) => return Err(failed(refused.error)),
    }
    Ok(written)
}

/// Whether the file can only be written in place. One that is mounted into a container is busy.
fn is_irreplaceable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy
    )
}

/// An empty file next to a writable one, with the same owner and permissions.
fn successor(path: &Path) -> io::Result<NamedTempFile> {
    let earlier = OpenOptions::new().write(true).open(path)?.metadata()?;
    let new = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(&new, Some(earlier.uid()), Some(earlier.gid()))?;
    }
    new.as_file().set_permissions(earlier.permissions())?;
    Ok(new)
}
