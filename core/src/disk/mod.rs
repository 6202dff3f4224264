//! File system access behind a trait. The engine uses `std::fs` nowhere else, so tests can simulate
//! every disk fault, and every possible loss of unsynced data, from a seed.
//!
//! The trait promises only the weakest behaviour that POSIX allows:
//! - Written bytes survive a power loss only after `sync_data` of their file.
//! - A new or renamed directory entry survives only after `sync_dir` of its folder.
//! - After a failed sync, the state of all bytes written before it is unknown.

pub mod atomic_replace;
pub mod closed_fd_detection;
pub mod compression;
pub mod damage;
pub mod encryption;
pub mod fields;
pub(crate) mod free_space;
pub mod header;
pub mod if_exists;
#[cfg(any(not(unix), test))]
pub mod loopback_port;
pub mod memory;
mod paged_content;
pub mod pool;
pub mod real;
pub mod reserve;
#[cfg(any(test, feature = "simulated"))]
pub mod simulated;
#[cfg(unix)]
pub mod socket;
pub(crate) mod varint;

use std::fmt::{self, Debug};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::encryption::EncryptedVfs;

/// The folders of logs.
const LOG_DIRS: [&str; 2] = ["log", "raft"];

/// Whether `error` says that the disk or the user's quota has no space.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Access mode of an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAccess {
    /// Reading only; works on read-only media.
    Read,
    /// Reading and writing.
    ReadWrite,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// Its name within the folder.
    pub name: String,
    /// Whether it is a folder.
    pub is_dir: bool,
}

/// Distinguishes a folder from a copy of it under the same path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderIdentity {
    /// A text that stays the same as long as the folder exists on this machine.
    pub id: String,
    /// When the folder was created, in microseconds since the epoch. `None` if the system does not report it.
    pub created_us: Option<i64>,
}

/// A file system. Paths are used as the caller passes them: absolute, or relative to the working
/// directory of the process.
pub trait Vfs: Send + Sync + Debug {
    /// Creates one folder. An existing folder is not an error. The entry is durable after `sync_dir` of
    /// the parent.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Like [`Vfs::create_dir`], for a folder that only its owner can use.
    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir(path)
    }
    /// Whether users can read or enter a folder who are neither its owner nor in its group. Returns
    /// false if the system has no such permissions.
    fn is_world_accessible(&self, _path: &Path) -> io::Result<bool> {
        Ok(false)
    }
    /// Opens an existing file.
    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>>;
    /// Creates an empty file and opens it for reading and writing. Fails with `AlreadyExists` if
    /// the file exists. `private` restricts access to the owner.
    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>>;
    /// Makes the entries of a folder durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Atomically renames a file, replacing `to`. Durable after `sync_dir` of both folders.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a directory entry of a file.
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty folder.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists the entries of a folder, sorted by name.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Acquires the exclusive lock on `path` and writes `owner` into the file. Creates the file if
    /// it is missing, and empties it when the lock is released. Fails with [`LockHolder::would_block_error`] if
    /// another process holds the lock.
    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>>;
    /// Whether another process holds the exclusive lock on `path`. Changes nothing. Returns false
    /// if the file is missing.
    fn is_locked(&self, path: &Path) -> io::Result<bool>;
    /// The path by which all callers in this process recognise a folder, which may not exist yet. `None` if another
    /// caller can have another folder with the same path.
    fn canonical_path(&self, _folder: &Path) -> Option<PathBuf> {
        None
    }
    /// Returns the values that distinguish an existing folder from its copies.
    fn folder_identity(&self, _folder: &Path) -> io::Result<FolderIdentity> {
        Ok(FolderIdentity::default())
    }
    /// Whether only its owner can read or write a file, or `None` if the system does not report
    /// this.
    fn is_private(&self, _path: &Path) -> io::Result<Option<bool>> {
        Ok(None)
    }
    /// The absolute path of an existing file or folder, without links.
    fn resolve_symlinks(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }
    /// Removes the permissions of users who are neither the owner nor in the group of the file. Does
    /// nothing if the system has no such permissions.
    fn revoke_world_permissions(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Free space for new data at `path`, or `None` if the system does not report it.
    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>>;
    /// The size of the volume with `path`, or `None` if the system does not report it.
    fn volume_bytes(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// The encryption of this file system, if it has one. It encrypts all files except those that
    /// encrypt themselves, as the log does.
    fn encryption(&self) -> Option<&EncryptedVfs> {
        None
    }
    /// Frees the memory of files that are only in memory, after their database was closed. Open files then fail with
    /// `closed`.
    fn free_memory(&self) {}
}

/// An open file. All reads and writes give their offset, so threads can share a handle.
pub trait VfsFile: Send + Sync + Debug {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf` at `offset`, extending the file if needed.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Sets the length of the file. New bytes are zero.
    fn set_len(&self, size: u64) -> io::Result<()>;
    /// Makes written bytes durable, and the file length that is needed to read them (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Advises the system to drop synced data of this file from its cache. This changes no data,
    /// and a system may ignore it.
    fn drop_cache(&self) {}
    /// Announces that each of the next writes is synced at once. The system can then write small ones without its
    /// cache, which is faster. This changes no data, and a system may ignore it.
    fn hint_frequent_syncs(&self) {}
    /// For a file whose content is in an archive: the end of the chunk with the byte at `offset`. Reading further
    /// costs another request. `None` for all offsets of other files.
    fn archive_chunk_end(&self, _offset: u64) -> Option<u64> {
        None
    }

    /// Reads exactly `buf.len()` bytes at `offset`. Fails with `UnexpectedEof` if the file is
    /// shorter.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.read_at(&mut buf[filled..], offset + filled as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The lock of a database folder. Dropping it releases the lock.
pub trait VfsLock: Send + Sync + Debug {}

/// The text that the holder of a lock has written into its file. It is empty while the holder takes or releases the
/// lock.
#[derive(Debug)]
pub struct LockHolder(String);

impl LockHolder {
    /// The error of the kind `WouldBlock` for a lock whose file contains `text`.
    pub fn would_block_error(text: &[u8]) -> io::Error {
        let holder = LockHolder(String::from_utf8_lossy(text).trim().to_owned());
        io::Error::new(io::ErrorKind::WouldBlock, holder)
    }

    /// The text in such an error.
    pub fn text_from_error(error: &io::Error) -> &str {
        let holder = error.get_ref().and_then(|inner| inner.downcast_ref::<LockHolder>());
        holder.map_or("", |holder| &holder.0)
    }
}

impl fmt::Display for LockHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "locked by {}", if self.0.is_empty() { "another process" } else { &self.0 })
    }
}

impl std::error::Error for LockHolder {}
