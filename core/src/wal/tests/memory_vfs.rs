//! An in-memory file system for the log's tests. It distinguishes durable data, can be copied, and
//! injects faults.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use crate::disk::{DirEntry, FileAccess, Vfs, VfsFile, VfsLock};
use crate::host::locks::Mutex;

/// Faults and counters, shared by all files.
#[derive(Debug, Default)]
pub struct InjectedFaults {
    /// The next file sync fails.
    pub fail_sync: AtomicBool,
    /// The next folder sync fails.
    pub fail_sync_dir: AtomicBool,
    /// The next write fails with an I/O error.
    pub fail_write: AtomicBool,
    /// The next cut or extension fails.
    pub fail_set_len: AtomicBool,
    /// The next creation of a file fails.
    pub fail_create: AtomicBool,
    /// Number of bytes that can still be written before the disk is full.
    pub write_bytes_left: Mutex<Option<u64>>,
    /// Number of requested file syncs.
    pub sync_count: AtomicU64,
}

#[derive(Debug, Default, Clone)]
struct FileContent {
    bytes: Vec<u8>,
    durable_bytes: Vec<u8>,
}

#[derive(Debug)]
struct MemoryFile {
    content: Mutex<FileContent>,
    faults: Arc<InjectedFaults>,
}

type FilesByPath = BTreeMap<PathBuf, Arc<MemoryFile>>;

/// The in-memory file system.
#[derive(Debug, Default)]
pub struct MemoryVfs {
    live_files: Mutex<FilesByPath>,
    durable_files: Mutex<FilesByPath>,
    pub faults: Arc<InjectedFaults>,
}

/// The content of every file.
pub type VfsImage = BTreeMap<PathBuf, Vec<u8>>;

impl MemoryVfs {
    /// Creates a file system with the durable files of `image`.
    pub fn from_image(image: &VfsImage) -> Arc<Self> {
        let vfs = MemoryVfs::default();
        for (path, bytes) in image {
            let content = FileContent { bytes: bytes.clone(), durable_bytes: bytes.clone() };
            let faults = vfs.faults.clone();
            let file = Arc::new(MemoryFile { content: Mutex::new(content), faults });
            vfs.live_files.lock().insert(path.clone(), file.clone());
            vfs.durable_files.lock().insert(path.clone(), file);
        }
        Arc::new(vfs)
    }

    /// The current content, which survives the end of the process.
    pub fn image(&self) -> VfsImage {
        let live = self.live_files.lock();
        live.iter().map(|(path, file)| (path.clone(), file.content.lock().bytes.clone())).collect()
    }

    /// The content after a power loss that discards all unsynced changes.
    pub fn durable_image(&self) -> VfsImage {
        let durable_files = self.durable_files.lock();
        let copy = |file: &MemoryFile| file.content.lock().durable_bytes.clone();
        durable_files.iter().map(|(path, file)| (path.clone(), copy(file))).collect()
    }
}

fn not_found_error() -> io::Error {
    io::ErrorKind::NotFound.into()
}

fn fail_if_set(flag: &AtomicBool) -> io::Result<()> {
    if flag.swap(false, SeqCst) { Err(io::Error::other("injected")) } else { Ok(()) }
}

impl Vfs for MemoryVfs {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, path: &Path, _: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        Ok(self.live_files.lock().get(path).ok_or_else(not_found_error)?.clone())
    }

    fn create(&self, path: &Path, _: bool) -> io::Result<Arc<dyn VfsFile>> {
        fail_if_set(&self.faults.fail_create)?;
        let mut live = self.live_files.lock();
        if live.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let content = Mutex::default();
        let file = Arc::new(MemoryFile { content, faults: self.faults.clone() });
        live.insert(path.to_owned(), file.clone());
        Ok(file)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fail_if_set(&self.faults.fail_sync_dir)?;
        let live = self.live_files.lock();
        let mut durable = self.durable_files.lock();
        durable.retain(|name, _| name.parent() != Some(path));
        let children = live.iter().filter(|(name, _)| name.parent() == Some(path));
        durable.extend(children.map(|(name, file)| (name.clone(), file.clone())));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut live = self.live_files.lock();
        let file = live.remove(from).ok_or_else(not_found_error)?;
        live.insert(to.to_owned(), file);
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.live_files.lock().remove(path).map(drop).ok_or_else(not_found_error)
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let live = self.live_files.lock();
        let children = live.keys().filter(|name| name.parent() == Some(path));
        let name = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        Ok(children.map(|path| DirEntry { name: name(path), is_dir: false }).collect())
    }

    fn lock(&self, _: &Path, _: &str) -> io::Result<Box<dyn VfsLock>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_locked(&self, _: &Path) -> io::Result<bool> {
        Ok(false)
    }

    fn free_bytes(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

impl VfsFile for MemoryFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let content = self.content.lock();
        let start = content.bytes.len().min(offset as usize);
        let count = buf.len().min(content.bytes.len() - start);
        buf[..count].copy_from_slice(&content.bytes[start..start + count]);
        Ok(count)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        fail_if_set(&self.faults.fail_write)?;
        let mut free_bytes = self.faults.write_bytes_left.lock();
        let count = free_bytes.map_or(buf.len(), |remaining| buf.len().min(remaining as usize));
        if let Some(remaining) = &mut *free_bytes {
            *remaining -= count as u64;
        }
        let mut content = self.content.lock();
        let bytes = &mut content.bytes;
        let start = offset as usize;
        if bytes.len() < start {
            bytes.resize(start, 0);
        }
        // `resize` for all of it would write each byte alone in an unoptimised build.
        let overwritten = count.min(bytes.len() - start);
        bytes[start..start + overwritten].copy_from_slice(&buf[..overwritten]);
        bytes.extend_from_slice(&buf[overwritten..count]);
        if count < buf.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.content.lock().bytes.len() as u64)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        fail_if_set(&self.faults.fail_set_len)?;
        self.content.lock().bytes.resize(size as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.faults.sync_count.fetch_add(1, SeqCst);
        fail_if_set(&self.faults.fail_sync)?;
        let mut content = self.content.lock();
        content.durable_bytes = content.bytes.clone();
        Ok(())
    }
}
