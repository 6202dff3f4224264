//! A folder that is filled completely or not at all, and in which nothing is overwritten.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use blockdb::unstable::system::{Vfs, list_if_exists};
use blockdb::{Code, Error, Result};

use super::files;

/// The file that exists while a run fills the folder. Only one run can create it.
const CLAIM_FILE: &str = "init-unfinished";
/// The root of a new file system has this folder.
const LOST_AND_FOUND: &str = "lost+found";

/// A folder that this process is filling.
pub struct NewFolder<'a> {
    vfs: &'a dyn Vfs,
    root: &'a Path,
    /// Whether it existed before.
    is_preexisting: bool,
}

impl<'a> NewFolder<'a> {
    /// Claims `root`, which is absolute. `precondition_failed` unless it is empty or missing.
    pub fn claim_empty_folder(vfs: &'a dyn Vfs, root: &'a Path) -> Result<Self> {
        let refusal_error = |reason: &str| {
            let detail = format!("{} {reason}", root.display());
            Error::new(Code::PreconditionFailed, detail).note("nothing was changed")
        };
        let (entries, is_preexisting) = match vfs.list(root) {
            Ok(entries) => (entries, true),
            Err(error) if error.kind() == ErrorKind::NotFound => (Vec::new(), false),
            Err(error) => {
                return Err(refusal_error(&format!("cannot be used as a folder: {error}")));
            }
        };
        if entries.iter().any(|entry| entry.name == CLAIM_FILE) {
            return Err(refusal_error(
                "belongs to an unfinished init; if that has ended, empty it",
            ));
        }
        if entries.iter().any(|entry| entry.name != LOST_AND_FOUND) {
            return Err(refusal_error("is not empty; name a new or an empty folder"));
        }
        if !is_preexisting {
            let create_result = vfs.create_private_dir(root);
            create_result.map_err(|error| refusal_error(&format!("cannot be created: {error}")))?;
        }
        let is_owner_only = true;
        let claim_result = vfs.create(&root.join(CLAIM_FILE), is_owner_only);
        claim_result.map_err(|error| refusal_error(&format!("cannot be written: {error}")))?;
        let folder = NewFolder { vfs, root, is_preexisting };
        // Another run may have begun and ended since the first look. A failure must not remove its files.
        let is_expected = |name: &str| [CLAIM_FILE, LOST_AND_FOUND].contains(&name);
        if list_if_exists(vfs, root)?.iter().any(|entry| !is_expected(&entry.name)) {
            folder.release_claim()?;
            return Err(refusal_error("was filled by another process"));
        }
        Ok(folder)
    }

    /// Runs `fill`. If it fails, removes all that it has made.
    pub fn fill_or_roll_back(self, fill: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let Err(error) = fill(&self).and_then(|()| self.release_claim()) else { return Ok(()) };
        let empty_result = self.remove_contents(self.root);
        let remove_result = empty_result.and_then(|()| match self.is_preexisting {
            true => Ok(()),
            false => self.vfs.remove_dir(self.root),
        });
        Err(match remove_result {
            Ok(()) => error.note("nothing was changed"),
            Err(reason) => error.note(format!("empty {} yourself: {reason}", self.root.display())),
        })
    }

    /// The folder itself.
    pub fn root(&self) -> &Path {
        self.root
    }

    /// The path of a file or folder in it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Creates a folder for its owner only, unless it exists.
    pub fn create_folder(&self, name: &str) -> Result<()> {
        files::create_folder(&self.path(name))
    }

    /// Writes a file durably, and creates its folder.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        files::write(&self.path(name), text)
    }

    /// Removes the claim, and makes this and the name of the folder durable.
    fn release_claim(&self) -> Result<()> {
        let parent = self.root.parent().filter(|_| !self.is_preexisting);
        let release_result = self.vfs.unlink(&self.path(CLAIM_FILE)).and_then(|()| {
            [self.root].into_iter().chain(parent).try_for_each(|dir| self.vfs.sync_dir(dir))
        });
        release_result.map_err(|error| Error::storage("finish", self.root, error))
    }

    fn remove_contents(&self, dir: &Path) -> std::io::Result<()> {
        for entry in self.vfs.list(dir)?.iter().filter(|entry| entry.name != LOST_AND_FOUND) {
            let path = dir.join(&entry.name);
            match entry.is_dir {
                true => self.remove_contents(&path).and_then(|()| self.vfs.remove_dir(&path))?,
                false => self.vfs.unlink(&path)?,
            }
        }
        Ok(())
    }
}
