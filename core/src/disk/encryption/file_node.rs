//! An open file. All handles of a file in a folder that this process has locked share one node. So they see the same
//! end of the file, and another file with the same content can replace it while it is in use.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::EncryptedVfs;
use super::file::{DamagedChunk, EncryptedFile};
use crate::disk::{FileAccess, VfsFile};
use crate::error::Error;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{ArcSwap, Mutex, RwLock};

/// The file that a node reads and writes.
#[derive(Debug)]
pub(super) enum FileContent {
    Plain(Arc<dyn VfsFile>),
    Encrypted(Box<EncryptedFile>),
}

impl FileContent {
    /// The number of its folder key; `None` if it is not encrypted.
    pub fn key_number(&self) -> Option<u32> {
        match self {
            FileContent::Plain(_) => None,
            FileContent::Encrypted(file) => file.key_number(),
        }
    }

    pub fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            FileContent::Plain(file) => file.read_at(buf, offset),
            FileContent::Encrypted(file) => file.read_at(buf, offset),
        }
    }

    pub fn size(&self) -> io::Result<u64> {
        match self {
            FileContent::Plain(file) => file.size(),
            FileContent::Encrypted(file) => file.size(),
        }
    }
}

/// An open file.
#[derive(Debug)]
pub(super) struct OpenFileNode {
    /// The current path of the file. A rename updates it.
    pub path: Mutex<PathBuf>,
    /// A rewrite replaces it while it holds `change_lock` exclusively, and `make_writable` under `is_writable`.
    /// Readers load it without a lock.
    pub content: ArcSwap<FileContent>,
    /// Held by every change of the content, and exclusively while the content is replaced.
    pub change_lock: RwLock<()>,
    /// The lowest offset that was changed since `rewrite.rs` began to copy the file.
    pub dirty_offset: AtomicU64,
    /// Whether `content` can be written.
    pub is_writable: Mutex<bool>,
}

impl OpenFileNode {
    pub fn new(path: &Path, content: FileContent, access: FileAccess) -> Self {
        OpenFileNode {
            path: Mutex::new(path.to_owned()),
            content: ArcSwap::from_pointee(content),
            change_lock: RwLock::new(()),
            dirty_offset: AtomicU64::new(u64::MAX),
            is_writable: Mutex::new(access == FileAccess::ReadWrite),
        }
    }

    /// Adds the name of the file to an error about damaged data.
    fn add_path_to_error(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|source| source.downcast_ref::<DamagedChunk>()) {
            Some(damage) => {
                let detail = "the encrypted data was changed or is missing";
                io::Error::other(Error::corrupt(&self.path.lock(), damage.offset, detail))
            }
            None => error,
        }
    }
}

/// A handle of a file.
pub(super) struct OpenFileHandle {
    pub vfs: EncryptedVfs,
    pub node: Arc<OpenFileNode>,
    pub access: FileAccess,
}

impl std::fmt::Debug for OpenFileHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Handle({}, {:?})", self.node.path.lock().display(), self.access)
    }
}

impl OpenFileHandle {
    /// Changes the content from `offset` on. Returns false if `change` cannot do this.
    fn modify(
        &self,
        offset: u64,
        change: impl FnOnce(&FileContent) -> io::Result<bool>,
    ) -> io::Result<bool> {
        if self.access == FileAccess::Read {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let _guard = self.node.change_lock.read();
        self.node.dirty_offset.fetch_min(offset, Ordering::AcqRel);
        change(&self.node.content.load()).map_err(|error| self.node.add_path_to_error(error))
    }
}

impl VfsFile for OpenFileHandle {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let result = self.node.content.load().read_at(buf, offset);
        result.map_err(|error| self.node.add_path_to_error(error))
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        if self.access == FileAccess::ReadWrite {
            self.vfs.rekey_if_outdated(&self.node)?;
        }
        let is_written = self.modify(offset, |content| match content {
            FileContent::Plain(file) => file.write_all_at(buf, offset).map(|()| true),
            FileContent::Encrypted(file) => file.write_all_at(buf, offset),
        })?;
        match is_written {
            true => Ok(()),
            false => self.vfs.overwrite_by_rewriting(&self.node, buf, offset),
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.node.content.load().size()
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        let result = self.modify(size, |content| match content {
            FileContent::Plain(file) => file.set_len(size).map(|()| true),
            FileContent::Encrypted(file) => file.set_len(size).map(|()| true),
        });
        result.map(drop)
    }

    // If the content is replaced meanwhile, the new file was synced with everything that was written before. A
    // replacement that has begun must end first: until its name is durable, a power loss can bring back the old file.
    fn sync_data(&self) -> io::Result<()> {
        let content = {
            let _guard = self.node.change_lock.read();
            self.node.content.load_full()
        };
        match &*content {
            FileContent::Plain(file) => file.sync_data(),
            FileContent::Encrypted(file) => file.sync_data(),
        }
    }

    fn drop_cache(&self) {
        match &**self.node.content.load() {
            FileContent::Plain(file) => file.drop_cache(),
            FileContent::Encrypted(file) => file.drop_cache(),
        }
    }

    // Only the log announces this, and its files are not encrypted by this layer.
    fn hint_frequent_syncs(&self) {
        if let FileContent::Plain(file) = &**self.node.content.load() {
            file.hint_frequent_syncs();
        }
    }
}
