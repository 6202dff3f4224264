//! A file system that repeats a write with space of the reserve if the disk is full. All other calls pass through.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{DiskReserve, ReserveUse};
use crate::disk::encryption::EncryptedVfs;
use crate::disk::{DirEntry, FileAccess, FolderIdentity, LOG_DIRS, Vfs, VfsFile, VfsLock};

/// A file counts as large from this size on.
const SMALL_FILE_BYTES_MAX: u64 = 128 << 10;

/// The file system of a database with this reserve.
#[derive(Debug)]
pub struct ReserveVfs(pub Arc<DiskReserve>);

impl ReserveVfs {
    /// Returns `None` for a path outside the database's folder, such as that of a backup.
    fn usage_of(&self, path: &Path) -> Option<ReserveUse> {
        let folder = path.strip_prefix(&self.0.pieces.dir).ok()?.parent()?;
        let is_log = LOG_DIRS.iter().any(|name| folder.ends_with(name));
        Some(if is_log { ReserveUse::LogFile } else { ReserveUse::SmallFile })
    }

    /// Runs `add`, which adds the name `path` to its folder.
    fn add_entry<T>(&self, path: &Path, add: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match self.usage_of(path) {
            Some(usage) => self.0.retry_with_space(usage, 0, add),
            None => add(),
        }
    }

    /// Must be called after the file at `path` was deleted or replaced.
    fn reclaim_space_of(&self, path: &Path) {
        if self.usage_of(path).is_some() {
            // The deletion has succeeded. The sealer repeats the refill, and reports its error.
            let _ = self.0.reclaim();
        }
    }

    fn wrap(&self, path: &Path, file: Arc<dyn VfsFile>) -> Arc<dyn VfsFile> {
        let Some(usage) = self.usage_of(path) else { return file };
        let is_of_collection = path.ancestors().any(|folder| {
            folder.ends_with("collections") && folder.starts_with(&self.0.pieces.dir)
        });
        Arc::new(FileWithReserve { file, usage, is_of_collection, reserve: self.0.clone() })
    }
}

impl Vfs for ReserveVfs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.add_entry(path, || self.0.pieces.vfs.create_dir(path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.add_entry(path, || self.0.pieces.vfs.create_private_dir(path))
    }

    fn is_world_accessible(&self, path: &Path) -> io::Result<bool> {
        self.0.pieces.vfs.is_world_accessible(path)
    }

    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        let file = self.0.pieces.vfs.open(path, access)?;
        Ok(if access == FileAccess::Read { file } else { self.wrap(path, file) })
    }

    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        let file = self.add_entry(path, || self.0.pieces.vfs.create(path, private))?;
        Ok(self.wrap(path, file))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.pieces.vfs.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.add_entry(to, || self.0.pieces.vfs.rename(from, to))
            .inspect(|()| self.reclaim_space_of(to))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.0.pieces.vfs.unlink(path).inspect(|()| self.reclaim_space_of(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.pieces.vfs.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.pieces.vfs.list(path)
    }

    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>> {
        self.0.pieces.vfs.lock(path, holder_text)
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.0.pieces.vfs.is_locked(path)
    }

    fn canonical_path(&self, folder: &Path) -> Option<PathBuf> {
        self.0.pieces.vfs.canonical_path(folder)
    }

    fn folder_identity(&self, folder: &Path) -> io::Result<FolderIdentity> {
        self.0.pieces.vfs.folder_identity(folder)
    }

    fn is_private(&self, path: &Path) -> io::Result<Option<bool>> {
        self.0.pieces.vfs.is_private(path)
    }

    fn resolve_symlinks(&self, path: &Path) -> io::Result<PathBuf> {
        self.0.pieces.vfs.resolve_symlinks(path)
    }

    fn revoke_world_permissions(&self, path: &Path) -> io::Result<()> {
        self.0.pieces.vfs.revoke_world_permissions(path)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.0.pieces.vfs.free_bytes(path)
    }

    fn volume_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.0.pieces.vfs.volume_bytes(path)
    }

    fn encryption(&self) -> Option<&EncryptedVfs> {
        self.0.pieces.vfs.encryption()
    }

    fn free_memory(&self) {
        self.0.pieces.vfs.free_memory();
    }
}

#[derive(Debug)]
struct FileWithReserve {
    file: Arc<dyn VfsFile>,
    usage: ReserveUse,
    /// Whether an erasure may have to copy it.
    is_of_collection: bool,
    reserve: Arc<DiskReserve>,
}

impl VfsFile for FileWithReserve {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let write = || self.file.write_all_at(buf, offset);
        let end_offset = offset + buf.len() as u64;
        if self.is_of_collection {
            self.reserve.cover_file(end_offset);
        }
        let usage = match self.usage {
            ReserveUse::SmallFile if end_offset > SMALL_FILE_BYTES_MAX => ReserveUse::LargeFile,
            usage => usage,
        };
        self.reserve.retry_with_space(usage, buf.len() as u64, write)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.reserve.retry_with_space(self.usage, 0, || self.file.set_len(size))
    }

    // A failed sync is never repeated.
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn drop_cache(&self) {
        self.file.drop_cache();
    }

    fn hint_frequent_syncs(&self) {
        self.file.hint_frequent_syncs();
    }

    fn archive_chunk_end(&self, offset: u64) -> Option<u64> {
        self.file.archive_chunk_end(offset)
    }
}
