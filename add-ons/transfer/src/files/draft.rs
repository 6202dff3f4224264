//! The temporary file that becomes an output file. It contains records, so a killed process should not leave it behind.
//!
//! On Linux, a draft has no name until it is complete. Elsewhere, and on file systems such as NFS, it has a hidden name and is
//! locked. The next draft in the same folder removes those without a lock.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::time::Duration;

use tempfile::{Builder, NamedTempFile};

use super::try_lock;

const NAME_PREFIX: &str = ".blockdb-";
const NAME_SUFFIX: &str = ".draft";
/// An empty draft that is younger than this may not be locked yet.
const UNLOCKED_AGE_MAX: Duration = Duration::from_secs(60);

/// A file that disappears unless it is renamed.
pub enum Draft {
    #[cfg(target_os = "linux")]
    Unnamed(File),
    Named(NamedTempFile),
}

impl Draft {
    /// Creates a draft next to the absolute path `target`. Unless it `is_private`, it has the permissions of any new file.
    pub fn create(target: &Path, is_private: bool) -> io::Result<Draft> {
        let folder = folder_of(target);
        let mode = if is_private { 0o600 } else { 0o666 };
        #[cfg(target_os = "linux")]
        if let Some(file) = create_unnamed(folder, mode) {
            return Ok(Draft::Unnamed(file));
        }
        create_named(folder, mode)
    }

    pub fn file(&self) -> &File {
        match self {
            #[cfg(target_os = "linux")]
            Draft::Unnamed(file) => file,
            Draft::Named(file) => file.as_file(),
        }
    }

    /// Replaces `target` atomically.
    pub fn rename_to(self, target: &Path) -> io::Result<()> {
        let folder = folder_of(target);
        match self {
            #[cfg(target_os = "linux")]
            Draft::Unnamed(file) => {
                use rustix::fs::{AtFlags, CWD, linkat};
                // A link cannot replace a file, so the draft has a temporary name for a moment.
                let source = descriptor_path(&file);
                let link =
                    |name: &Path| Ok(linkat(CWD, &source, CWD, name, AtFlags::SYMLINK_FOLLOW)?);
                names().make_in(folder, link)?.persist(target)?;
            }
            Draft::Named(file) => drop(file.persist(target)?),
        }
        // Not every folder can be opened or synced. Without the sync, a power loss can bring back the earlier file, which is whole.
        let _ = File::open(folder).and_then(|folder| folder.sync_all());
        Ok(())
    }
}

fn folder_of(target: &Path) -> &Path {
    target.parent().unwrap_or(target)
}

fn names() -> Builder<'static, 'static> {
    let mut builder = Builder::new();
    builder.prefix(NAME_PREFIX).suffix(NAME_SUFFIX);
    builder
}

/// Returns `None` if the file system has no unnamed files, or if there is no `/proc` through which one could get its name.
#[cfg(target_os = "linux")]
fn create_unnamed(folder: &Path, mode: u32) -> Option<File> {
    use rustix::fs::{Mode, OFlags, open};
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = File::from(open(folder, flags, Mode::from_raw_mode(mode)).ok()?);
    Path::new(&descriptor_path(&file)).exists().then_some(file)
}

#[cfg(target_os = "linux")]
fn descriptor_path(file: &File) -> String {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file))
}

fn create_named(folder: &Path, #[cfg_attr(windows, allow(unused))] mode: u32) -> io::Result<Draft> {
    remove_abandoned(folder);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let file = names().make_in(folder, |name| options.open(name))?;
    // If the file system has no locks, no other process gets this one either, and the draft is not removed.
    let _ = try_lock(file.as_file());
    Ok(Draft::Named(file))
}

/// Removes the drafts of killed processes. One that cannot be removed, such as that of another user, is no reason to fail.
fn remove_abandoned(folder: &Path) {
    let remove = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !name.starts_with(NAME_PREFIX) || !name.ends_with(NAME_SUFFIX) {
            return Ok(());
        }
        let metadata = entry.metadata()?;
        let is_old = metadata.modified()?.elapsed().is_ok_and(|age| age > UNLOCKED_AGE_MAX);
        if metadata.is_file()
            && (metadata.len() > 0 || is_old)
            && try_lock(&OpenOptions::new().write(true).open(entry.path())?)?
        {
            std::fs::remove_file(entry.path())?;
        }
        io::Result::Ok(())
    };
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let _ = remove(entry);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_named_draft_removes_abandoned_ones_and_leaves_those_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let in_use = create_named(folder.path(), 0o600).unwrap();
        in_use.file().write_all(b"new").unwrap();
        for name in [".blockdb-killed.draft", "letter.draft"] {
            std::fs::write(path(name), "text").unwrap();
        }

        drop(create_named(folder.path(), 0o600).unwrap());
        in_use.rename_to(&path("out")).unwrap();
        assert_eq!(std::fs::read(path("out")).unwrap(), b"new");
        let left = crate::files::list_dir_sorted(folder.path()).unwrap();
        assert_eq!(left, [path("letter.draft"), path("out")]);
    }
}
