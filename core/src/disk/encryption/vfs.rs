//! Implements [`Vfs`] for the encryption layer. Each call keeps the open nodes and the cached folders consistent with
//! the names of files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file_node::{FileContent, OpenFileNode};
use super::{EncryptedVfs, folder_keys, is_data_path, relative_path, rewrite};
use crate::disk::{DirEntry, FileAccess, Vfs, VfsFile, VfsLock, is_disk_full};

impl Vfs for EncryptedVfs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.create_dir(path)
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.create_private_dir(path)
    }

    fn is_world_accessible(&self, path: &Path) -> io::Result<bool> {
        self.shared.inner.is_world_accessible(path)
    }

    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        Ok(self.new_handle(self.open_file_node(path, access)?, access))
    }

    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        let _namespace_guard = self.shared.namespace_lock.write();
        let folder = self.find_folder(path).map_err(io::Error::other)?;
        let folder = folder.filter(|folder| is_data_path(relative_path(path, &folder.dir)));
        let is_sole_writer = self.is_in_dir_locked_by_this_process(path);
        let file = self.shared.inner.create(path, private)?;
        let content = match folder {
            Some(folder) => match self.create_content(file, &folder, is_sole_writer) {
                // The caller can try again when there is space.
                Err(error) if is_disk_full(&error) => {
                    return self.shared.inner.unlink(path).and(Err(error));
                }
                content => content?,
            },
            None => FileContent::Plain(file),
        };
        let node = Arc::new(OpenFileNode::new(path, content, FileAccess::ReadWrite));
        // The file is new, so no other node has its name.
        let node = if is_sole_writer { self.register_node(path, node) } else { node };
        Ok(self.new_handle(node, FileAccess::ReadWrite))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _namespace_guard = self.shared.namespace_lock.write();
        self.shared.inner.rename(from, to)?;
        let mut nodes = self.shared.open_files.lock();
        nodes.remove(to);
        if let Some(moved_node) = nodes.remove(from) {
            if let Some(node) = moved_node.upgrade() {
                *node.path.lock() = to.to_owned();
            }
            nodes.insert(to.to_owned(), moved_node);
        }
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let _namespace_guard = self.shared.namespace_lock.write();
        self.shared.inner.unlink(path)?;
        self.shared.open_files.lock().remove(path);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        // Unfinished copies of files belong to this layer. A crash can leave them until the encryption continues.
        let mut entries = self.shared.inner.list(path)?;
        entries.retain(|entry| !entry.name.ends_with(rewrite::TEMP_SUFFIX));
        Ok(entries)
    }

    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>> {
        let lock = self.shared.inner.lock(path, holder_text)?;
        let dir = path.parent().unwrap_or(path).to_owned();
        let stored_id_and_newest_number =
            folder_keys::read_keys_id_and_newest_number(&*self.shared.inner, &dir)
                .map_err(io::Error::other)?;
        let is_cached = {
            // The folder may have been deleted or replaced since it was used. Its earlier keys are not stored there,
            // so nobody could read files that are encrypted with them. Or another process has added a key, which must
            // not be lost.
            let mut folders = self.shared.folders.write();
            folders.encrypted.retain(|it| {
                let keys = it.keys.load();
                let is_current = stored_id_and_newest_number.is_some_and(|(id, newest_number)| {
                    id == keys.id && newest_number <= keys.newest_key().0
                });
                it.dir != dir || is_current
            });
            folders.encrypted.iter().any(|it| it.dir == dir)
        };
        // A wrong master key is refused here, before anything is changed.
        if !is_cached {
            let keys = folder_keys::load_folder_keys(
                &*self.shared.inner,
                &dir,
                &self.master_key_source(),
                true,
            );
            if let Some(keys) = keys.map_err(io::Error::other)? {
                self.register_folder(&dir, keys);
            }
        }
        self.shared.locked_dirs.write().push(dir.clone());
        Ok(Box::new(EncryptedFolderLock { vfs: self.clone(), dir, _lock: lock }))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.shared.inner.is_locked(path)
    }

    fn canonical_path(&self, folder: &Path) -> Option<PathBuf> {
        self.shared.inner.canonical_path(folder)
    }

    fn folder_identity(&self, folder: &Path) -> io::Result<crate::disk::FolderIdentity> {
        self.shared.inner.folder_identity(folder)
    }

    fn is_private(&self, path: &Path) -> io::Result<Option<bool>> {
        self.shared.inner.is_private(path)
    }

    fn resolve_symlinks(&self, path: &Path) -> io::Result<PathBuf> {
        self.shared.inner.resolve_symlinks(path)
    }

    fn revoke_world_permissions(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.revoke_world_permissions(path)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.shared.inner.free_bytes(path)
    }

    fn volume_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.shared.inner.volume_bytes(path)
    }

    fn encryption(&self) -> Option<&EncryptedVfs> {
        Some(self)
    }

    fn free_memory(&self) {
        self.shared.inner.free_memory();
    }
}

/// The lock of a folder whose files only this process changes.
#[derive(Debug)]
struct EncryptedFolderLock {
    vfs: EncryptedVfs,
    dir: PathBuf,
    _lock: Box<dyn VfsLock>,
}

impl VfsLock for EncryptedFolderLock {}

impl Drop for EncryptedFolderLock {
    fn drop(&mut self) {
        // Handles that are still open continue to work. New ones read the end of a file again.
        let shared = &self.vfs.shared;
        shared.open_files.lock().retain(|path, _| !path.starts_with(&self.dir));
        let mut locked_dirs = shared.locked_dirs.write();
        if let Some(index) = locked_dirs.iter().position(|dir| *dir == self.dir) {
            locked_dirs.swap_remove(index);
        }
    }
}
