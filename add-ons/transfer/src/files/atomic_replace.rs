//! Writes an output file so that a failure leaves an earlier file of its name as it was.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use blockdb::{Error, Result};
use tempfile::NamedTempFile;

use super::{check_output_path, create};

/// Lets `write` fill a file. If this fails, an existing file keeps its content, and a new one is removed. Links, pipes and devices are
/// written in place, and so is a file in a read-only folder.
pub fn replace_file_with<T>(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<T>,
) -> Result<T> {
    check_output_path(path)?;
    let write_error = |error| Error::storage("write", path, error);
    let Ok(existing_metadata) = path.symlink_metadata() else {
        let written = write(&mut create(path)?);
        return written.map_err(|error| match std::fs::remove_file(path) {
            Ok(()) => error,
            Err(remove_error) => error.note(format!("the incomplete file stays: {remove_error}")),
        });
    };
    let mut temp_file = match existing_metadata.is_file().then(|| create_replacement_file(path)) {
        Some(Ok(temp_file)) => temp_file,
        Some(Err(error)) if !is_irreplaceable(&error) => return Err(write_error(error)),
        _ => return write(&mut create(path)?),
    };
    let written = write(temp_file.as_file_mut())?;
    temp_file.as_file().sync_data().map_err(write_error)?;
    match temp_file.persist(path) {
        Ok(_) => {}
        Err(persist_error) if is_irreplaceable(&persist_error.error) => {
            io::copy(&mut persist_error.file.reopen().map_err(write_error)?, &mut create(path)?)
                .map_err(write_error)?;
        }
        Err(persist_error) => return Err(write_error(persist_error.error)),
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
fn create_replacement_file(path: &Path) -> io::Result<NamedTempFile> {
    let existing_metadata = OpenOptions::new().write(true).open(path)?.metadata()?;
    let temp_file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(&temp_file, Some(existing_metadata.uid()), Some(existing_metadata.gid()))?;
    }
    temp_file.as_file().set_permissions(existing_metadata.permissions())?;
    Ok(temp_file)
}
