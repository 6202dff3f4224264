//! Atomic replacement of a file whose content is in memory. Readers find the old or the new content, and never a part.
//!
//! The steps are: write a temporary file, sync it, rename it, and sync the folder. Segments of logs and ledgers are
//! written in pieces while others use them, so their modules take these steps themselves.

use std::io;
use std::path::{Path, PathBuf};

use super::Vfs;
use super::if_exists::if_exists;
use crate::error::{IoResultExt, Result};

/// The path where the new content of `path` is written first: the same name with `.tmp` appended.
/// An existing file there is overwritten.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

/// Replaces or creates a file durably. After an error, the file has either its old or its new content, and this may
/// not be durable. [`FileReplacement`] has options.
pub fn replace_file(vfs: &dyn Vfs, path: &Path, bytes: &[u8]) -> Result<()> {
    FileReplacement::new(path).write(vfs, bytes)
}

/// The users who may read the new file. The permissions are set before the content is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileReadPermission {
    /// All users that the system allows for new files.
    All,
    /// The owner and the group of the file.
    Group,
    /// Only the owner.
    Owner,
}

/// The data that is durable after the replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplaceSync {
    /// The content and the name. A power loss keeps the new content.
    All,
    /// The content. Until the caller syncs the folder, a power loss can bring the old content back.
    ContentOnly,
    /// Nothing. Until the caller syncs the file and the folder, a power loss can leave a damaged file.
    Nothing,
}

/// The replacement of one file. The defaults are [`FileReadPermission::All`], [`ReplaceSync::All`] and [`temporary_path`].
#[derive(Clone, Debug)]
#[must_use = "only `write` changes the file"]
pub struct FileReplacement<'a> {
    path: &'a Path,
    temp_path: PathBuf,
    read_permission: FileReadPermission,
    sync: ReplaceSync,
}

impl<'a> FileReplacement<'a> {
    /// Prepares to replace or create the file `path`.
    pub fn new(path: &'a Path) -> Self {
        let temp_path = temporary_path(path);
        FileReplacement {
            path,
            temp_path,
            read_permission: FileReadPermission::All,
            sync: ReplaceSync::All,
        }
    }

    /// Sets who may read the new file.
    pub fn readable_by(self, read_permission: FileReadPermission) -> Self {
        FileReplacement { read_permission, ..self }
    }

    /// Sets what is synced.
    pub fn sync(self, sync: ReplaceSync) -> Self {
        FileReplacement { sync, ..self }
    }

    /// Sets the path of the temporary file, which must be on the same file system.
    pub fn temp_path(self, temp_path: PathBuf) -> Self {
        FileReplacement { temp_path, ..self }
    }

    /// Replaces the file. After an error, it has either its old or its new content.
    pub fn write(&self, vfs: &dyn Vfs, bytes: &[u8]) -> Result<()> {
        self.write_and_rename(vfs, bytes).during("replace", self.path)
    }

    fn write_and_rename(&self, vfs: &dyn Vfs, bytes: &[u8]) -> io::Result<()> {
        // A file that a crash has left could have other permissions.
        if_exists(vfs.unlink(&self.temp_path))?;
        let file =
            vfs.create(&self.temp_path, self.read_permission == FileReadPermission::Owner)?;
        if self.read_permission == FileReadPermission::Group {
            vfs.revoke_world_permissions(&self.temp_path)?;
        }
        file.write_all_at(bytes, 0)?;
        if self.sync != ReplaceSync::Nothing {
            file.sync_data()?;
        }
        drop(file);
        vfs.rename(&self.temp_path, self.path)?;
        match self.sync {
            ReplaceSync::All => vfs.sync_dir(self.path.parent().unwrap_or(Path::new("."))),
            ReplaceSync::ContentOnly | ReplaceSync::Nothing => Ok(()),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::simulated::{CrashMode, SimDisk};

    /// Returns a disk with the durable file `d/f`.
    fn disk_with_old_file() -> SimDisk {
        let disk = SimDisk::new();
        disk.write_file("d/f", b"old");
        disk
    }

    /// The contents of the file after several power losses, each of them once.
    fn contents_after_power_loss(disk: &SimDisk) -> Vec<Vec<u8>> {
        let images = |mode| (0..64).map(move |seed| disk.crash_image(mode, seed));
        let images = CrashMode::WITH_RELIABLE_SYNC.into_iter().flat_map(images);
        let mut contents: Vec<Vec<u8>> = images.map(|image| image.read_file("d/f")).collect();
        contents.sort();
        contents.dedup();
        contents
    }

    #[test]
    fn a_power_loss_at_any_step_leaves_the_old_or_the_new_content() {
        for step in 0.. {
            let disk = disk_with_old_file();
            disk.crash_at_op(disk.op_count() + step);
            let replace_result = replace_file(&disk, Path::new("d/f"), b"new content");
            for content in contents_after_power_loss(&disk) {
                assert!(
                    content == b"new content" || (content == b"old" && replace_result.is_err())
                );
            }
            if replace_result.is_ok() {
                break;
            }
        }
    }

    /// The state file of an import is replaced, and then appended to.
    #[test]
    fn lines_that_are_appended_after_a_replacement_are_durable_only_if_its_folder_is_synced() {
        let contents_with_sync = |sync| {
            let disk = disk_with_old_file();
            let path = Path::new("d/f");
            FileReplacement::new(path).sync(sync).write(&disk, b"new").unwrap();
            let file = disk.open(path, crate::disk::FileAccess::ReadWrite).unwrap();
            file.write_all_at(b" line", 3).and_then(|()| file.sync_data()).unwrap();
            contents_after_power_loss(&disk)
        };
        assert_eq!(contents_with_sync(ReplaceSync::All), [b"new line".to_vec()]);
        assert_eq!(
            contents_with_sync(ReplaceSync::ContentOnly),
            [b"new line".to_vec(), b"old".to_vec()]
        );
    }
}
