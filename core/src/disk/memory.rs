//! Files in memory, for databases that end with their process or earlier. Only the paths below one root are in memory.
//! All others belong to another file system, so a database in memory can write a backup to a disk.
//!
//! There is nothing to sync. The memory of a file is free when the file is removed and no longer open.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::paged_content::{PagedContent, check_file_size_limit};
use super::{DirEntry, FileAccess, LockHolder, Vfs, VfsFile, VfsLock};
use crate::disk::if_exists::if_exists;
use crate::error::{Code, Error};
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::{Mutex, RwLock};

/// A file system in memory.
#[derive(Debug)]
pub struct MemoryVfs {
    /// Only the paths below this folder are in memory.
    root: PathBuf,
    /// The file system for all paths outside of `root`.
    fallback: Arc<dyn Vfs>,
    /// The directory tree. `None` after [`Vfs::free_memory`]. The mutex does not guard the content of files.
    folders: Mutex<Option<Folders>>,
}

/// The entries of each folder, by its path.
type Folders = HashMap<PathBuf, BTreeMap<String, Entry>>;

#[derive(Clone, Debug)]
enum Entry {
    Folder,
    File(Arc<Inode>),
}

#[derive(Debug)]
struct Inode {
    /// `None` after [`Vfs::free_memory`].
    content: RwLock<Option<PagedContent>>,
    /// Whether a `MemoryLock` exists for the file. It does not guard `content`.
    is_locked: AtomicBool,
}

impl MemoryVfs {
    /// Creates an empty folder `root` in memory. All other paths belong to `fallback`.
    pub fn new(root: impl Into<PathBuf>, fallback: Arc<dyn Vfs>) -> Self {
        let root = root.into();
        let folders = HashMap::from([(root.clone(), BTreeMap::new())]);
        MemoryVfs { root, fallback, folders: Mutex::new(Some(folders)) }
    }

    /// The other file system, if `path` belongs to it.
    fn fallback_for(&self, path: &Path) -> Option<&dyn Vfs> {
        (!path.starts_with(&self.root)).then_some(&*self.fallback)
    }

    fn with_folders<T>(&self, action: impl FnOnce(&mut Folders) -> io::Result<T>) -> io::Result<T> {
        action(self.folders.lock().as_mut().ok_or_else(closed_error)?)
    }
}

/// The error for files whose memory is free.
fn closed_error() -> io::Error {
    io::Error::other(Error::new(Code::Closed, "the database was closed"))
}

fn not_found_error() -> io::Error {
    ErrorKind::NotFound.into()
}

/// Splits a path into its folder and its name.
fn split_path(path: &Path) -> io::Result<(&Path, &str)> {
    let name = path.file_name().and_then(OsStr::to_str);
    path.parent().zip(name).ok_or_else(|| ErrorKind::InvalidInput.into())
}

fn find_entry(folders: &Folders, path: &Path) -> io::Result<Entry> {
    if folders.contains_key(path) {
        return Ok(Entry::Folder);
    }
    let (folder, name) = split_path(path)?;
    folders.get(folder).and_then(|entries| entries.get(name)).cloned().ok_or_else(not_found_error)
}

fn find_file(folders: &Folders, path: &Path) -> io::Result<Arc<Inode>> {
    match find_entry(folders, path)? {
        Entry::File(node) => Ok(node),
        Entry::Folder => Err(ErrorKind::IsADirectory.into()),
    }
}

/// Adds an entry under a name that is free.
fn add_entry(folders: &mut Folders, path: &Path, entry: Entry) -> io::Result<()> {
    let (folder, name) = split_path(path)?;
    let entries = folders.get_mut(folder).ok_or_else(not_found_error)?;
    if entries.contains_key(name) {
        return Err(ErrorKind::AlreadyExists.into());
    }
    entries.insert(name.to_owned(), entry);
    Ok(())
}

fn remove_entry(folders: &mut Folders, path: &Path) -> io::Result<()> {
    let (folder, name) = split_path(path)?;
    let entries = folders.get_mut(folder).ok_or_else(not_found_error)?;
    entries.remove(name).map(drop).ok_or_else(not_found_error)
}

fn create_file(folders: &mut Folders, path: &Path) -> io::Result<Arc<Inode>> {
    let content = RwLock::new(Some(PagedContent::default()));
    let inode = Arc::new(Inode { content, is_locked: AtomicBool::new(false) });
    add_entry(folders, path, Entry::File(inode.clone()))?;
    Ok(inode)
}

impl Vfs for MemoryVfs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.create_dir(path);
        }
        self.with_folders(|folders| {
            if !folders.contains_key(path) {
                add_entry(folders, path, Entry::Folder)?;
                folders.insert(path.to_owned(), BTreeMap::new());
            }
            Ok(())
        })
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        match self.fallback_for(path) {
            Some(fallback) => fallback.create_private_dir(path),
            None => self.create_dir(path),
        }
    }

    fn is_world_accessible(&self, path: &Path) -> io::Result<bool> {
        self.fallback_for(path).map_or(Ok(false), |fallback| fallback.is_world_accessible(path))
    }

    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.open(path, access);
        }
        let inode = self.with_folders(|folders| find_file(folders, path))?;
        Ok(Arc::new(MemoryFile { inode, access }))
    }

    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.create(path, private);
        }
        let inode = self.with_folders(|folders| create_file(folders, path))?;
        Ok(Arc::new(MemoryFile { inode, access: FileAccess::ReadWrite }))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        match self.fallback_for(path) {
            Some(fallback) => fallback.sync_dir(path),
            None => {
                self.with_folders(|folders| folders.get(path).map(drop).ok_or_else(not_found_error))
            }
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match (self.fallback_for(from), self.fallback_for(to)) {
            (Some(fallback), Some(_)) => return fallback.rename(from, to),
            (None, None) => {}
            _ => return Err(ErrorKind::CrossesDevices.into()),
        }
        self.with_folders(|folders| {
            let inode = find_file(folders, from)?;
            match find_entry(folders, to) {
                Ok(Entry::Folder) => return Err(ErrorKind::IsADirectory.into()),
                Ok(Entry::File(replaced)) if Arc::ptr_eq(&replaced, &inode) => return Ok(()),
                Ok(Entry::File(_)) => remove_entry(folders, to)?,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            add_entry(folders, to, Entry::File(inode))?;
            remove_entry(folders, from)
        })
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        match self.fallback_for(path) {
            Some(fallback) => fallback.unlink(path),
            None => self.with_folders(|folders| {
                find_file(folders, path)?;
                remove_entry(folders, path)
            }),
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.remove_dir(path);
        }
        self.with_folders(|folders| match find_entry(folders, path)? {
            Entry::File(_) => Err(ErrorKind::NotADirectory.into()),
            Entry::Folder if folders.get(path).is_some_and(|entries| !entries.is_empty()) => {
                Err(ErrorKind::DirectoryNotEmpty.into())
            }
            Entry::Folder => {
                remove_entry(folders, path)?;
                folders.remove(path);
                Ok(())
            }
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.list(path);
        }
        self.with_folders(|folders| {
            let entries = folders.get(path).ok_or_else(not_found_error)?.iter();
            let entry = |(name, entry): (&String, &Entry)| DirEntry {
                name: name.clone(),
                is_dir: matches!(entry, Entry::Folder),
            };
            Ok(entries.map(entry).collect())
        })
    }

    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.lock(path, holder_text);
        }
        let inode = self.with_folders(|folders| match find_file(folders, path) {
            Err(error) if error.kind() == ErrorKind::NotFound => create_file(folders, path),
            result => result,
        })?;
        if inode.is_locked.swap(true, Ordering::AcqRel) {
            return Err(LockHolder::would_block_error(&inode.read(PagedContent::to_bytes)?));
        }
        let lock = MemoryLock(inode);
        lock.0.modify(|content| *content = PagedContent::from_bytes(holder_text.as_bytes()))?;
        Ok(Box::new(lock))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        if let Some(fallback) = self.fallback_for(path) {
            return fallback.is_locked(path);
        }
        let node = if_exists(self.with_folders(|folders| find_file(folders, path)))?;
        Ok(node.is_some_and(|node| node.is_locked.load(Ordering::Acquire)))
    }

    fn canonical_path(&self, folder: &Path) -> Option<PathBuf> {
        self.fallback_for(folder)?.canonical_path(folder)
    }

    fn is_private(&self, path: &Path) -> io::Result<Option<bool>> {
        self.fallback_for(path).map_or(Ok(None), |fallback| fallback.is_private(path))
    }

    fn resolve_symlinks(&self, path: &Path) -> io::Result<PathBuf> {
        match self.fallback_for(path) {
            Some(fallback) => fallback.resolve_symlinks(path),
            None => self.with_folders(|folders| find_entry(folders, path).map(|_| path.to_owned())),
        }
    }

    fn revoke_world_permissions(&self, path: &Path) -> io::Result<()> {
        self.fallback_for(path).map_or(Ok(()), |fallback| fallback.revoke_world_permissions(path))
    }

    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.fallback_for(path).map_or(Ok(None), |fallback| fallback.free_bytes(path))
    }

    fn free_memory(&self) {
        let folders = self.folders.lock().take();
        for entry in folders.iter().flat_map(HashMap::values).flat_map(BTreeMap::values) {
            if let Entry::File(node) = entry {
                *node.content.write() = None;
            }
        }
    }
}

impl Inode {
    fn read<T>(&self, action: impl FnOnce(&PagedContent) -> T) -> io::Result<T> {
        self.content.read().as_ref().map(action).ok_or_else(closed_error)
    }

    fn modify(&self, action: impl FnOnce(&mut PagedContent)) -> io::Result<()> {
        self.content.write().as_mut().map(action).ok_or_else(closed_error)
    }
}

#[derive(Debug)]
struct MemoryFile {
    inode: Arc<Inode>,
    access: FileAccess,
}

impl MemoryFile {
    fn check_writable(&self) -> io::Result<()> {
        match self.access {
            FileAccess::ReadWrite => Ok(()),
            FileAccess::Read => Err(ErrorKind::PermissionDenied.into()),
        }
    }
}

impl VfsFile for MemoryFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inode.read(|content| content.read(offset, buf))
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        check_file_size_limit(offset.checked_add(buf.len() as u64))?;
        self.inode.modify(|content| content.write(offset, buf))
    }

    fn size(&self) -> io::Result<u64> {
        self.inode.read(PagedContent::len)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.check_writable()?;
        check_file_size_limit(Some(size))?;
        self.inode.modify(|content| content.set_len(size))
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
struct MemoryLock(Arc<Inode>);

impl VfsLock for MemoryLock {}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        // This fails only if the memory is already free.
        let _ = self.0.modify(|content| content.set_len(0));
        self.0.is_locked.store(false, Ordering::Release);
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::disk::simulated::SimDisk;

    #[test]
    fn paths_outside_of_the_root_belong_to_the_other_file_system() {
        let disk = SimDisk::new();
        let vfs = MemoryVfs::new("memory", Arc::new(disk.clone()));
        for folder in ["memory/a", "disk"] {
            vfs.create_dir(folder.as_ref()).unwrap();
            let file = vfs.create(&Path::new(folder).join("f"), false).unwrap();
            file.write_all_at(folder.as_bytes(), 0).unwrap();
        }
        assert_eq!(disk.files(), [Path::new("/disk/f")]);
        assert_eq!(disk.read_file("disk/f"), b"disk");
        let error = vfs.rename("memory/a/f".as_ref(), "disk/g".as_ref()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::CrossesDevices);
    }

    #[test]
    fn a_removed_file_and_a_closed_database_need_no_memory() {
        let vfs = MemoryVfs::new("memory", Arc::new(SimDisk::new()));
        let path = Path::new("memory/f");
        let weak_inode = |path: &Path| {
            Arc::downgrade(&vfs.with_folders(|folders| find_file(folders, path)).unwrap())
        };
        drop(vfs.create(path, false).unwrap());
        let removed_inode = weak_inode(path);
        vfs.unlink(path).unwrap();
        assert_eq!(removed_inode.strong_count(), 0);

        let open_file = vfs.create(path, false).unwrap();
        open_file.write_all_at(&[1; 100], 0).unwrap();
        let open_inode = weak_inode(path).upgrade().unwrap();
        vfs.free_memory();
        assert!(open_inode.content.read().is_none());
        for error in [open_file.size().unwrap_err(), vfs.list("memory".as_ref()).unwrap_err()] {
            assert_eq!(Error::storage("read", path, error).code(), Code::Closed);
        }
    }
}
