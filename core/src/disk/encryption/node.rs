//! An open file. All handles of a file in a folder that this process has locked share one node. So they see the same
//! end of the file, and another file with the same content can replace it while it is in use.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::EncryptedVfs;
use super::file::{Damage, EncryptedFile};
use crate::disk::{Access, VfsFile};
use crate::error::Error;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{ArcSwap, Mutex, RwLock};

/// The file that a node reads and writes.
#[derive(Debug)]
pub(super) enum Content {
    Plain(Arc<dyn VfsFile>),
    Encrypted(Box<EncryptedFile>),
}

impl Content {
    /// The number of its folder key; `None` if it is not encrypted.
    pub fn key_number(&self) -> Option<u32> {
        match self {
            Content::Plain(_) => None,
            Content::Encrypted(file) => file.key_number(),
        }
    }

    pub fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            Content::Plain(file) => file.read_at(buf, offset),
            Content::Encrypted(file) => file.read_at(buf, offset),
        }
    }

    pub fn size(&self) -> io::Result<u64> {
        match self {
            Content::Plain(file) => file.size(),
            Content::Encrypted(file) => file.size(),
        }
    }
}

/// An open file.
#[derive(Debug)]
pub(super) struct Node {
    /// The current path of the file. A rename updates it.
    pub path: Mutex<PathBuf>,
    /// A rewrite replaces it while it holds `change_lock` exclusively, and `make_writable` under `is_writable`.
    /// Readers load it without a lock.
    pub content: ArcSwap<Content>,
    /// Held by every change of the content, and exclusively while the content is replaced.
    pub changes: RwLock<()>,
    /// The lowest offset that was changed since `rewrite.rs` began to copy the file.
    pub changed_from: AtomicU64,
    /// Whether `content` can be written.
    pub is_writable: Mutex<bool>,
}

impl Node {
    pub fn new(path: &Path, content: Content, access: Access) -> Self {
        Node {
            path: Mutex::new(path.to_owned()),
            content: ArcSwap::from_pointee(content),
            changes: RwLock::new(()),
            changed_from: AtomicU64::new(u64::MAX),
            is_writable: Mutex::new(access == Access::ReadWrite),
        }
    }

    /// Adds the name of the file to an error about damaged data.
    fn name(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|source| source.downcast_ref::<Damage>()) {
            Some(damage) => {
                let what = "the encrypted data was changed or is missing";
                io::Error::other(Error::corrupt(&self.path.lock(), damage.offset, what))
            }
            None => error,
        }
    }
}

/// A handle of a file.
pub(super) struct Handle {
    pub vfs: EncryptedVfs,
    pub node: Arc<Node>,
    pub access: Access,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Handle({}, {:?})", self.node.path.lock().display(), self.access)
    }
}

impl Handle {
    /// Changes the content from `offset` on. Returns false if `change` cannot do this.
    fn change(
        &self,
        offset: u64,
        change: impl FnOnce(&Content) -> io::Result<bool>,
    ) -> io::Result<bool> {
        if self.access == Access::Read {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let _changes = self.node.changes.read();
        self.node.changed_from.fetch_min(offset, Ordering::AcqRel);
        change(&self.node.content.load()).map_err(|error| self.node.name(error))
    }
}

impl VfsFile for Handle {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.node.content.load().read_at(buf, offset);
        read.map_err(|error| self.node.name(error))
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        if self.access == Access::ReadWrite {
            self.vfs.renew_key(&self.node)?;
        }
        let is_written = self.change(offset, |content| match content {
            Content::Plain(file) => file.write_all_at(buf, offset).map(|()| true),
            Content::Encrypted(file) => file.write_all_at(buf, offset),
        })?;
        match is_written {
            true => Ok(()),
            false => self.vfs.overwrite(&self.node, buf, offset),
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.node.content.load().size()
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        let cut = self.change(size, |content| match content {
            Content::Plain(file) => file.set_len(size).map(|()| true),
            Content::Encrypted(file) => file.set_len(size).map(|()| true),
        });
        cut.map(drop)
    }

    // If the content is replaced meanwhile, the new file was synced with everything that was written before. A
    // replacement that has begun must end first: until its name is durable, a power loss can bring back the old file.
    fn sync_data(&self) -> io::Result<()> {
        let content = {
            let _changes = self.node.changes.read();
            self.node.content.load_full()
        };
        match &*content {
            Content::Plain(file) => file.sync_data(),
            Content::Encrypted(file) => file.sync_data(),
        }
    }

    fn drop_cache(&self) {
        match &**self.node.content.load() {
            Content::Plain(file) => file.drop_cache(),
            Content::Encrypted(file) => file.drop_cache(),
        }
    }

    // Only the log announces this, and its files are not encrypted by this layer.
    fn expect_syncs(&self) {
        if let Content::Plain(file) = &**self.node.content.load() {
            file.expect_syncs();
        }
    }
}
