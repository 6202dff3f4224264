//! Writes an output file so that an earlier file of its name stays until the new one is complete.
//!
//! The content goes into a draft in the same folder, which then gets the name of the file. If a new file could not take the
//! place of the earlier one, the path is refused. Writing into that file instead would destroy it when the disk becomes full
//! or the process is killed.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use blockdb::{Error, Result};

use super::draft::Draft;
use super::{check_output_path, unwritable_error};

/// Number of symbolic links that are followed, as in Linux.
const LINKS_MAX: usize = 40;

/// Lets `write` fill an [`OutputFile`], and commits it.
pub fn replace_file_with<T>(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<T>,
) -> Result<T> {
    let output = OutputFile::create(path)?;
    let written = write(&mut output.file())?;
    output.commit()?;
    Ok(written)
}

/// A file that is being written. Its path does not change before [`OutputFile::commit`], unless it is a pipe or a device.
pub struct OutputFile {
    /// The path as the caller has named it, for messages.
    path: PathBuf,
    destination: Destination,
}

enum Destination {
    /// A pipe, a device, or an open file such as `/dev/stdout`.
    Stream(File),
    /// `target` is the path after all symbolic links.
    Replacement { draft: Draft, target: PathBuf },
}

impl OutputFile {
    /// Begins to write `path`. Fails with `invalid_argument` if it is not writable, belongs to a database, or cannot be replaced
    /// with its owner, permissions and links.
    pub fn create(path: &Path) -> Result<OutputFile> {
        check_output_path(path)?;
        let unwritable = |error| unwritable_error(path, &error);
        let is_stream = path.metadata().is_ok_and(|metadata| !metadata.is_file());
        let target = if is_stream { None } else { follow_links(path).map_err(unwritable)? };
        let Some(target) = target else {
            // The shell has already emptied a redirected output, unless it is to be continued.
            let stream = OpenOptions::new().write(true).append(!is_stream).open(path);
            let destination = Destination::Stream(stream.map_err(unwritable)?);
            return Ok(OutputFile { path: path.to_owned(), destination });
        };

        let earlier = open_earlier(path).map_err(unwritable)?;
        let draft = Draft::create(&target, earlier.is_some()).map_err(|error| match earlier {
            Some(_) if is_refusal(&error) => {
                irreplaceable_error(path, &format!("its folder is not writable: {error}"))
            }
            _ => unwritable(error),
        })?;
        if let Some(earlier) = &earlier {
            inherit_access(path, earlier, draft.file())?;
        }
        let destination = Destination::Replacement { draft, target };
        Ok(OutputFile { path: path.to_owned(), destination })
    }

    /// The file that takes the content.
    pub fn file(&self) -> &File {
        match &self.destination {
            Destination::Stream(file) => file,
            Destination::Replacement { draft, .. } => draft.file(),
        }
    }

    /// Waits until the content is on the disk. [`OutputFile::commit`] is fast afterwards.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match &self.destination {
            Destination::Stream(_) => Ok(()),
            Destination::Replacement { draft, .. } => draft.file().sync_all(),
        }
    }

    /// Puts the complete file in the place of the earlier one.
    pub fn commit(self) -> Result<()> {
        let write_error = |error| Error::storage("write", &self.path, error);
        self.sync().map_err(write_error)?;
        let Destination::Replacement { draft, target } = self.destination else { return Ok(()) };
        // The permissions can have changed during a long export.
        if target.is_file()
            && let Some(earlier) = open_earlier(&target).map_err(write_error)?
        {
            inherit_access(&self.path, &earlier, draft.file())?;
        }
        draft.rename_to(&target).map_err(|error| match error.kind() {
            ErrorKind::ResourceBusy => {
                irreplaceable_error(&self.path, "it is mounted without its folder")
            }
            _ => write_error(error),
        })
    }
}

/// Returns the absolute path at the end of all symbolic links, which may be missing. Returns `None` for an open file such as
/// `/dev/stdout`, because its holder would not see a new file.
fn follow_links(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..=LINKS_MAX {
        let folder = path.parent().unwrap_or(&path);
        let lists_open_files = |it: PathBuf| it.starts_with("/proc") || it == Path::new("/dev/fd");
        if folder.canonicalize().is_ok_and(lists_open_files) {
            return Ok(None);
        }
        match path.read_link() {
            Ok(link_target) => path = folder.join(link_target),
            Err(_) => return Ok(Some(path)),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Opens the earlier file for writing, so that a read-only file is refused although its folder is writable.
fn open_earlier(path: &Path) -> io::Result<Option<File>> {
    match OpenOptions::new().write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

fn irreplaceable_error(path: &Path, cause: &str) -> Error {
    Error::invalid(format!(
        "the file {} cannot be replaced safely, because {cause}; it is unchanged, so write to a new file in a writable folder",
        path.display()
    ))
}

/// Gives `draft` the owner and the permissions of `earlier`. Only differences are set, because some file systems refuse all changes.
#[cfg(unix)]
fn inherit_access(path: &Path, earlier: &File, draft: &File) -> Result<()> {
    use std::os::unix::fs::{MetadataExt, fchown};

    let wanted = earlier.metadata().map_err(|error| unwritable_error(path, &error))?;
    if wanted.nlink() > 1 {
        return Err(irreplaceable_error(path, "it has other hard links"));
    }
    let inherit = || {
        let found = draft.metadata()?;
        if (found.uid(), found.gid()) != (wanted.uid(), wanted.gid()) {
            fchown(draft, Some(wanted.uid()), Some(wanted.gid()))?;
        }
        // The mode comes last, because it would activate the access list that the draft has got from its folder.
        #[cfg(target_os = "linux")]
        inherit_access_lists(earlier, draft)?;
        if draft.metadata()?.mode() != wanted.mode() {
            draft.set_permissions(wanted.permissions())?;
        }
        io::Result::Ok(())
    };
    inherit().map_err(|error| {
        irreplaceable_error(
            path,
            &format!("a new file cannot get its owner and permissions: {error}"),
        )
    })
}

/// A new file has the permissions of its folder.
#[cfg(windows)]
#[allow(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
fn inherit_access(_: &Path, _: &File, _: &File) -> Result<()> {
    Ok(())
}

/// Copies the extended attributes that control access.
#[cfg(target_os = "linux")]
fn inherit_access_lists(earlier: &File, draft: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
    use rustix::io::Errno;

    /// `XATTR_SIZE_MAX` of Linux.
    const VALUE_BYTES_MAX: usize = 64 << 10;

    for name in ["system.posix_acl_access", "system.nfs4_acl", "security.selinux"] {
        let read = |file: &File| {
            let mut value = vec![0; VALUE_BYTES_MAX];
            match fgetxattr(file, name, &mut value[..]) {
                Ok(length) => Ok(Some(value[..length].to_vec())),
                Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
                Err(error) => Err(error),
            }
        };
        match read(earlier)? {
            wanted if wanted == read(draft)? => {}
            Some(wanted) => fsetxattr(draft, name, &wanted, XattrFlags::empty())?,
            None => fremovexattr(draft, name)?,
        }
    }
    Ok(())
}
