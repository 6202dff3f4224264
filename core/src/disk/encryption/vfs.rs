//! Implements [`Vfs`] for the encryption layer. Each call keeps the open nodes and the cached folders consistent with
//! the names of files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::node::{Content, Node};
use super::{EncryptedVfs, folder, holds_data, relative, rewrite};
use crate::disk::{Access, DirEntry, Vfs, VfsFile, VfsLock};

impl Vfs for EncryptedVfs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.files.create_dir(path)
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.files.create_private_dir(path)
    }

    fn is_open_to_others(&self, path: &Path) -> io::Result<bool> {
        self.shared.files.is_open_to_others(path)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn VfsFile>> {
        Ok(self.handle(self.open_node(path, access)?, access))
    }

    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        let _names = self.shared.names.write();
        let folder = self.folder(path).map_err(io::Error::other)?;
        let folder = folder.filter(|folder| holds_data(relative(path, &folder.dir)));
        let is_owned = self.is_owned(path);
        let file = self.shared.files.create(path, private)?;
        let content = match folder {
            Some(folder) => self.create_content(file, &folder, is_owned)?,
            None => Content::Plain(file),
        };
        let node = Arc::new(Node::new(path, content, Access::ReadWrite));
        // The file is new, so no other node has its name.
        let node = if is_owned { self.note(path, node) } else { node };
        Ok(self.handle(node, Access::ReadWrite))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.files.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _names = self.shared.names.write();
        self.shared.files.rename(from, to)?;
        let mut nodes = self.shared.nodes.lock();
        nodes.remove(to);
        if let Some(moved) = nodes.remove(from) {
            if let Some(node) = moved.upgrade() {
                *node.path.lock() = to.to_owned();
            }
            nodes.insert(to.to_owned(), moved);
        }
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let _names = self.shared.names.write();
        self.shared.files.unlink(path)?;
        self.shared.nodes.lock().remove(path);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.files.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        // Unfinished copies of files belong to this layer. A crash can leave them until the encryption continues.
        let mut entries = self.shared.files.list(path)?;
        entries.retain(|entry| !entry.name.ends_with(rewrite::ENDING));
        Ok(entries)
    }

    fn lock(&self, path: &Path, owner: &str) -> io::Result<Box<dyn VfsLock>> {
        let lock = self.shared.files.lock(path, owner)?;
        let dir = path.parent().unwrap_or(path).to_owned();
        let stored = folder::stored_in(&*self.shared.files, &dir).map_err(io::Error::other)?;
        let is_known = {
            // The folder may have been deleted or replaced since it was used. Its earlier keys are not stored there,
            // so nobody could read files that are encrypted with them. Or another process has added a key, which must
            // not be lost.
            let mut folders = self.shared.folders.write();
            folders.encrypted.retain(|it| {
                let keys = it.keys.load();
                let is_current =
                    stored.is_some_and(|(id, newest)| id == keys.id && newest <= keys.newest().0);
                it.dir != dir || is_current
            });
            folders.encrypted.iter().any(|it| it.dir == dir)
        };
        // A wrong master key is refused here, before anything is changed.
        if !is_known {
            let keys = folder::load(&*self.shared.files, &dir, &self.master(), true);
            if let Some(keys) = keys.map_err(io::Error::other)? {
                self.note_folder(&dir, keys);
            }
        }
        self.shared.owned.write().push(dir.clone());
        Ok(Box::new(OwnedFolder { vfs: self.clone(), dir, _lock: lock }))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.shared.files.is_locked(path)
    }

    fn identity(&self, folder: &Path) -> Option<PathBuf> {
        self.shared.files.identity(folder)
    }

    fn birth(&self, folder: &Path) -> io::Result<crate::disk::Birth> {
        self.shared.files.birth(folder)
    }

    fn is_private(&self, path: &Path) -> io::Result<Option<bool>> {
        self.shared.files.is_private(path)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        self.shared.files.resolve(path)
    }

    fn hide_from_others(&self, path: &Path) -> io::Result<()> {
        self.shared.files.hide_from_others(path)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.shared.files.free_bytes(path)
    }

    fn encryption(&self) -> Option<&EncryptedVfs> {
        Some(self)
    }

    fn free_memory(&self) {
        self.shared.files.free_memory();
    }
}

/// The lock of a folder whose files only this process changes.
#[derive(Debug)]
struct OwnedFolder {
    vfs: EncryptedVfs,
    dir: PathBuf,
    _lock: Box<dyn VfsLock>,
}

impl VfsLock for OwnedFolder {}

impl Drop for OwnedFolder {
    fn drop(&mut self) {
        // Handles that are still open continue to work. New ones read the end of a file again.
        let shared = &self.vfs.shared;
        shared.nodes.lock().retain(|path, _| !path.starts_with(&self.dir));
        let mut owned = shared.owned.write();
        if let Some(at) = owned.iter().position(|dir| *dir == self.dir) {
            owned.swap_remove(at);
        }
    }
}
