//! Encryption at rest, as a layer of the file system. The engine reads and writes files as always. This layer stores
//! them encrypted if their folder is encrypted. So everything that uses files works with encrypted ones: backups,
//! repairs, verification, and copies between nodes, of which each can have its own keys.
//!
//! | file | content |
//! |---|---|
//! | `cipher.rs` | the ciphers |
//! | `master_key.rs`, `folder_keys.rs`, `preamble.rs` | the keys: of the operator, of a folder, of a file |
//! | `backup_key.rs` | the key of a backup that has objects instead of files |
//! | `key_file_repair.rs` | damage in the files with the keys of a backup folder |
//! | `file.rs` | the format of an encrypted file |
//! | `file_node.rs` | open files, which can be replaced while they are in use |
//! | `vfs.rs` | the calls of the file system |
//! | `rewrite.rs` | encrypts the files of a folder that is in use, and gives them the newest folder key |
//! | `outdated_files.rs` | finds the files that are not encrypted with this key, and drops earlier keys |
//! | `error_correction.rs` | corrects single wrong bits |
//!
//! A *preamble* is the beginning of an encrypted file, with its header and its wrapped key. A *node* is the
//! state that all handles of an open file share.
//!
//! The log is not encrypted by this layer. It encrypts its frames itself (`wal/cipher.rs`): each commit writes
//! some hundred bytes, and its search for torn writes needs the heads of the frames.

mod backup_key;
pub(crate) mod cipher;
mod error_correction;
mod file;
mod file_node;
pub(crate) mod folder_keys;
pub(crate) mod key_file_repair;
mod master_key;
mod outdated_files;
mod page;
pub(crate) mod preamble;
mod rewrite;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod vfs;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fmt, io};

pub use self::backup_key::{BackupKey, WrappedKey};
use self::file::{EncryptedFile, PREAMBLE_COPY_PAGE};
use self::file_node::{FileContent, OpenFileHandle, OpenFileNode};
use self::folder_keys::{ENCRYPTION_KEY_FILES, FolderKeys};
pub use self::master_key::MasterKey;
pub use self::outdated_files::EncryptionProgress;
pub(crate) use self::page::ENCRYPTION_CHUNK_BYTES;
use self::page::PAGE_BYTES;
use self::preamble::{PREAMBLE_BYTES, PreambleError};
use super::header::{FileHeader, FileKind, HEADER_BYTES};
use super::{FileAccess, LOG_DIRS, Vfs, VfsFile};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Random;
use crate::host::sync::{ArcSwap, Mutex, RwLock};

/// Whether this layer encrypts a file of an encrypted folder. `path` is relative to the folder. Signing keys and the
/// token of the administrator are left out, because people copy them to other places.
fn is_data_path(path: &Path) -> bool {
    let path = strip_group_prefix(path);
    let is_exportable =
        path.starts_with("global_metadata/keys") || path.ends_with("global_metadata/admin.token");
    DATA_PATHS.iter().any(|name| path.starts_with(name)) && !is_exportable
}

/// The folders and files of a database that this layer encrypts. A file that is replaced is written under its
/// temporary name first.
const DATA_PATHS: [&str; 7] =
    ["shard", "collections", "global_metadata", "copying", "copying.tmp", "ended", "ended.tmp"];

/// Removes `groups/<number>` from the beginning of a path. Such a folder has the layout of the database, and uses its
/// keys.
fn strip_group_prefix(path: &Path) -> &Path {
    let Ok(rest) = path.strip_prefix("groups") else { return path };
    let mut parts = rest.components();
    let number = parts.next().and_then(|part| part.as_os_str().to_str()?.parse::<u32>().ok());
    if number.is_some() { parts.as_path() } else { path }
}

/// Whether the keys in the folder `dir` apply to `path`: to the folder itself, its data and its logs. Another database
/// in a folder below has its own keys.
fn keys_apply_to(dir: &Path, path: &Path) -> bool {
    path.strip_prefix(dir).map(strip_group_prefix).is_ok_and(|rest| {
        rest.as_os_str().is_empty()
            || DATA_PATHS.iter().chain(&LOG_DIRS).any(|name| rest.starts_with(name))
    })
}

/// Whether new files in the folder `dir` of a database are encrypted.
pub(crate) fn is_encrypted_folder(vfs: &dyn Vfs, dir: &Path) -> Result<bool> {
    let keys = vfs.encryption().map_or(Ok(None), |encryption| encryption.folder_keys(dir))?;
    Ok(keys.is_some())
}

/// The offset of the second copy of a preamble.
const PREAMBLE_COPY_OFFSET: u64 = PREAMBLE_COPY_PAGE * PAGE_BYTES as u64;

/// An encrypted folder.
#[derive(Debug)]
struct EncryptedFolder {
    /// The folder with the key files.
    dir: PathBuf,
    /// Replaced as a whole when the keys change or are read again. Readers take no lock.
    keys: ArcSwap<FolderKeys>,
}

/// The folders that were used.
#[derive(Debug, Default)]
struct FolderCache {
    /// The folders whose keys were loaded or created.
    encrypted: Vec<Arc<EncryptedFolder>>,
    /// Folders that do not belong to an encrypted one.
    unencrypted_dirs: HashSet<PathBuf>,
}

struct EncryptionState {
    /// The file system below this layer.
    inner: Arc<dyn Vfs>,
    /// The source of keys and nonces.
    random: Arc<dyn Random>,
    /// The source of the master key. `rotate_master_key` replaces it while it holds `key_change_lock`.
    master_key: Mutex<MasterKey>,
    /// Caches which folders are encrypted. It is locked after `key_change_lock`, and not while keys are read from
    /// disk.
    folders: RwLock<FolderCache>,
    /// Locked exclusively while names change, so that a node always belongs to the file at its path.
    namespace_lock: RwLock<()>,
    /// The open files in `locked_dirs`, so that all handles of a file share one node.
    open_files: Mutex<HashMap<PathBuf, Weak<OpenFileNode>>>,
    /// Folders that this process has locked. Nothing else changes their files.
    locked_dirs: RwLock<Vec<PathBuf>>,
    /// Locked while a file is rewritten.
    rewrite_lock: Mutex<()>,
    /// Locked while the keys of a folder change, so that no change overwrites another one.
    key_change_lock: Mutex<()>,
    /// The numbers and checksums of damaged pages for which no correction was found.
    uncorrectable_pages: Mutex<HashSet<(u64, u32)>>,
}

/// A file system that encrypts the files of encrypted folders. Clones share their state.
#[derive(Clone)]
pub struct EncryptedVfs {
    shared: Arc<EncryptionState>,
}

impl fmt::Debug for EncryptedVfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptedVfs({:?})", self.shared.inner)
    }
}

impl EncryptedVfs {
    /// A layer over `inner`. The master key is requested when an encrypted folder is opened or created.
    pub fn new(inner: Arc<dyn Vfs>, random: Arc<dyn Random>, master: MasterKey) -> Self {
        let shared = EncryptionState {
            inner,
            random,
            master_key: Mutex::new(master),
            folders: RwLock::default(),
            namespace_lock: RwLock::default(),
            open_files: Mutex::default(),
            locked_dirs: RwLock::default(),
            rewrite_lock: Mutex::default(),
            key_change_lock: Mutex::default(),
            uncorrectable_pages: Mutex::default(),
        };
        EncryptedVfs { shared: Arc::new(shared) }
    }

    /// The file system below this layer.
    pub fn inner(&self) -> &Arc<dyn Vfs> {
        &self.shared.inner
    }

    /// The current master key.
    pub fn master_key_source(&self) -> MasterKey {
        self.shared.master_key.lock().clone()
    }

    /// The source of random bytes for keys and nonces.
    pub(crate) fn random(&self) -> &Arc<dyn Random> {
        &self.shared.random
    }

    /// The keys of the encrypted folder that contains `path`. Returns `None` if there is none. Refuses a wrong master
    /// key.
    pub(crate) fn folder_keys(&self, path: &Path) -> Result<Option<Arc<FolderKeys>>> {
        Ok(self.find_folder(path)?.map(|folder| folder.keys.load_full()))
    }

    /// Finds the encrypted folder that contains `path`. Its keys are loaded at the first use.
    fn find_folder(&self, path: &Path) -> Result<Option<Arc<EncryptedFolder>>> {
        let parent = path.parent().unwrap_or(path);
        {
            let folders = self.shared.folders.read();
            if let Some(folder) = folders.encrypted.iter().find(|it| keys_apply_to(&it.dir, path)) {
                return Ok(Some(folder.clone()));
            }
            if folders.unencrypted_dirs.contains(parent) {
                return Ok(None);
            }
        }
        let mut has_checked_ancestor = false;
        for dir in path.ancestors().filter(|dir| keys_apply_to(dir, path)) {
            if let Some(keys) = folder_keys::load_folder_keys(
                &*self.shared.inner,
                dir,
                &self.master_key_source(),
                false,
            )? {
                return Ok(Some(self.register_folder(dir, keys)));
            }
            has_checked_ancestor |= dir != path;
        }
        if has_checked_ancestor {
            self.shared.folders.write().unencrypted_dirs.insert(parent.to_owned());
        }
        Ok(None)
    }

    /// Uses these keys for the folder `dir`.
    fn register_folder(&self, dir: &Path, keys: FolderKeys) -> Arc<EncryptedFolder> {
        let mut folders = self.shared.folders.write();
        folders.unencrypted_dirs.clear();
        if let Some(folder) = folders.encrypted.iter().find(|folder| folder.dir == dir) {
            folder.keys.store(Arc::new(keys));
            return folder.clone();
        }
        let folder =
            Arc::new(EncryptedFolder { dir: dir.to_owned(), keys: ArcSwap::from_pointee(keys) });
        folders.encrypted.push(folder.clone());
        folder
    }

    /// Reads the keys of a folder again, which another process may have changed.
    fn reload_keys(&self, folder: &EncryptedFolder) -> Result<()> {
        let _guard = self.shared.key_change_lock.lock();
        if let Some(keys) = folder_keys::load_folder_keys(
            &*self.shared.inner,
            &folder.dir,
            &self.master_key_source(),
            false,
        )? {
            folder.keys.store(Arc::new(keys));
        }
        Ok(())
    }

    /// Makes `dir` an encrypted folder: its new files are encrypted from now on. If it `has_plain_files`, they stay
    /// readable until [`EncryptedVfs::encrypt_files`] has encrypted them. Does nothing if the folder is encrypted
    /// already.
    pub fn enable_encryption(&self, dir: &Path, has_plain_files: bool) -> Result<()> {
        let _guard = self.shared.key_change_lock.lock();
        if self.find_folder(dir)?.is_some() {
            return Ok(());
        }
        let mut keys = FolderKeys::new(&*self.shared.random, has_plain_files);
        self.store_keys(dir, &mut keys, &self.master_key_source())?;
        self.register_folder(dir, keys);
        Ok(())
    }

    /// Replaces the master key of the folder `dir` by the newest one of `master`. New files get another folder key. A
    /// crash leaves the old or the new master key.
    pub fn rotate_master_key(&self, dir: &Path, master: MasterKey, now: Timestamp) -> Result<()> {
        let _guard = self.shared.key_change_lock.lock();
        let Some(folder) = self.find_folder(dir)? else {
            let detail = format!("{} is not encrypted; run `blockdb encrypt` first", dir.display());
            return Err(Error::invalid(detail));
        };
        let mut keys = FolderKeys::clone(&folder.keys.load());
        keys.rotate(&*self.shared.random, now);
        self.store_keys(dir, &mut keys, &master)?;
        folder.keys.store(Arc::new(keys));
        *self.shared.master_key.lock() = master;
        Ok(())
    }

    /// Lets this process read the folder `to` with the keys of `from`, if they were its keys at an earlier time. The
    /// files of `to` can still have an earlier master key. If `from` has dropped folder keys of `to`, that master key
    /// is needed.
    pub fn allow_reading_with_keys_of(&self, from: &Path, to: &Path) -> Result<()> {
        if let Some(source) = self.find_folder(from)?
            && folder_keys::read_keys_id(&*self.shared.inner, to)? == Some(source.keys.load().id)
        {
            let mut keys = FolderKeys::clone(&source.keys.load());
            if folder_keys::file_has_dropped_keys(&*self.shared.inner, to, &keys)? {
                let target_keys = folder_keys::load_folder_keys(&*self.shared.inner, to, &self.master_key_source(), false).map_err(|error| {
                    error.note(
                        "this backup was last continued before the master key was replaced; add its master key \
                         before the current one in the file of keys, or back up into a new folder",
                    )
                })?;
                target_keys.iter().for_each(|target_keys| keys.restore_earlier_keys(target_keys));
            }
            keys.has_plain_files = true;
            self.register_folder(to, keys);
        }
        Ok(())
    }

    /// Encrypts the new files of the folder `to` with the keys of `from`, if `from` is encrypted and `to` has no other
    /// keys. The files that it has stay readable until they are encrypted.
    pub fn inherit_keys(&self, from: &Path, to: &Path) -> Result<()> {
        let Some(source) = self.find_folder(from)? else { return Ok(()) };
        let _guard = self.shared.key_change_lock.lock();
        let mut keys = FolderKeys::clone(&source.keys.load());
        match self.folder_keys(to)? {
            Some(target_keys) if target_keys.id != keys.id => return Ok(()),
            Some(target_keys) => keys.restore_earlier_keys(&target_keys),
            None => {}
        }
        // `to` can have the keys of `from` from before a change of the master key. It needs the newest one before any
        // file is encrypted with it. Otherwise, nobody could read this file after a crash.
        if !folder_keys::file_has_all_keys(&*self.shared.inner, to, &keys)? {
            keys.has_plain_files = true;
            self.store_keys(to, &mut keys, &self.master_key_source())?;
            self.register_folder(to, keys);
        }
        Ok(())
    }

    /// Gives the folder `to` the master key of `from`, if that is the newest one. A backup has keys of its own if the
    /// original of a restored database has begun it. Without this step, it would need an earlier master key for ever.
    pub fn adopt_master_key(&self, from: &Path, to: &Path, now: Timestamp) -> Result<()> {
        let (Some(source_keys), Some(target_keys)) =
            (self.folder_keys(from)?, self.folder_keys(to)?)
        else {
            return Ok(());
        };
        let master = self.master_key_source();
        let is_outdated = target_keys.master_key_id != source_keys.master_key_id
            && master.load(&*self.shared.inner)?.newest().id == source_keys.master_key_id;
        if is_outdated { self.rotate_master_key(to, master, now) } else { Ok(()) }
    }

    fn store_keys(&self, dir: &Path, keys: &mut FolderKeys, master: &MasterKey) -> Result<()> {
        keys.store(&*self.shared.inner, dir, master, &*self.shared.random)
    }

    fn is_in_dir_locked_by_this_process(&self, path: &Path) -> bool {
        self.shared.locked_dirs.read().iter().any(|dir| path.starts_with(dir))
    }

    /// The open node of a file, if there is one and this process owns the file.
    fn find_open_node(&self, path: &Path) -> Option<Arc<OpenFileNode>> {
        self.shared.open_files.lock().get(path).and_then(Weak::upgrade)
    }

    /// Makes `node` the node of a file, unless another thread has opened the file meanwhile. Returns the node of the
    /// file.
    fn register_node(&self, path: &Path, node: Arc<OpenFileNode>) -> Arc<OpenFileNode> {
        let mut nodes = self.shared.open_files.lock();
        if let Some(existing) = nodes.get(path).and_then(Weak::upgrade) {
            return existing;
        }
        if nodes.len() == nodes.capacity() {
            nodes.retain(|_, node| node.strong_count() > 0);
        }
        nodes.insert(path.to_owned(), Arc::downgrade(&node));
        node
    }

    fn new_handle(&self, node: Arc<OpenFileNode>, access: FileAccess) -> Arc<dyn VfsFile> {
        Arc::new(OpenFileHandle { vfs: self.clone(), node, access })
    }

    /// Opens the file at `path` and finds out whether it is encrypted.
    fn open_content(
        &self,
        path: &Path,
        access: FileAccess,
        is_sole_writer: bool,
    ) -> io::Result<FileContent> {
        let file = self.shared.inner.open(path, access)?;
        let folder = self.find_folder(path).map_err(io::Error::other)?;
        if folder.as_ref().is_some_and(|folder| !is_data_path(relative_path(path, &folder.dir))) {
            return Ok(FileContent::Plain(file));
        }
        let first_preamble = read_preamble(&*file, 0)?;
        let preamble_copy = read_preamble(&*file, PREAMBLE_COPY_OFFSET)?;
        if !is_encrypted_preamble(&first_preamble) && !is_encrypted_preamble(&preamble_copy) {
            let Some(folder) = &folder else { return Ok(FileContent::Plain(file)) };
            // A crash can leave a new file without content.
            let is_blank = first_preamble == [0; PREAMBLE_BYTES];
            if is_blank && access == FileAccess::ReadWrite {
                file.set_len(0)?;
                return self.create_content(file, folder, is_sole_writer);
            }
            if is_blank || folder.keys.load().has_plain_files {
                return Ok(FileContent::Plain(file));
            }
            let detail = "the file is not encrypted, or its beginning is damaged";
            return Err(io::Error::other(Error::corrupt(path, 0, detail)));
        }
        // Use the first of the two preambles that yields the key of the file.
        let mut open_error =
            Error::corrupt(path, 0, "the beginning of the encrypted file is damaged");
        for preamble in [first_preamble, preamble_copy].into_iter().filter(is_encrypted_preamble) {
            match self.load_file_key(path, &preamble) {
                Ok(key) => {
                    let random = self.shared.random.clone();
                    let open_result =
                        EncryptedFile::open(file, key, preamble, random, is_sole_writer);
                    return open_result.map(|file| FileContent::Encrypted(Box::new(file)));
                }
                Err(error) => open_error = error,
            }
        }
        Err(io::Error::other(open_error))
    }

    /// Returns the key of an encrypted file that begins with `preamble`.
    pub(crate) fn load_file_key(
        &self,
        path: &Path,
        preamble: &[u8; PREAMBLE_BYTES],
    ) -> Result<cipher::DataKey> {
        let mut folder = self.find_folder(path)?;
        if folder.is_none() {
            // Another process may have encrypted the folder since it was opened.
            self.shared.folders.write().unencrypted_dirs.clear();
            folder = self.find_folder(path)?;
        }
        let Some(folder) = folder else {
            return Err(Error::invalid(format!(
                "{} is encrypted, and there is no file `{}` with its key in its folder or above",
                path.display(),
                ENCRYPTION_KEY_FILES[0]
            )));
        };
        let mut key_result = preamble::unwrap_file_key(preamble, &folder.keys.load());
        if matches!(key_result, Err(PreambleError::UnknownKey(_))) {
            self.reload_keys(&folder)?;
            key_result = preamble::unwrap_file_key(preamble, &folder.keys.load());
        }
        key_result.map_err(|preamble_error| match preamble_error {
            PreambleError::UnknownKey(_) => Error::corrupt(
                path,
                0,
                "the file was encrypted with a key that its folder does not have",
            ),
            PreambleError::UnknownCipher(cipher) => Error::new(
                Code::Unsupported,
                format!("{} needs a newer BlockDB (cipher {cipher})", path.display()),
            ),
            PreambleError::Damaged => {
                Error::corrupt(path, 0, "the key of the encrypted file is damaged")
            }
        })
    }

    fn create_content(
        &self,
        file: Arc<dyn VfsFile>,
        folder: &EncryptedFolder,
        is_sole_writer: bool,
    ) -> io::Result<FileContent> {
        let random = self.shared.random.clone();
        let create_result =
            EncryptedFile::create(file, &folder.keys.load(), random, is_sole_writer);
        create_result.map(|file| FileContent::Encrypted(Box::new(file)))
    }

    fn open_file_node(&self, path: &Path, access: FileAccess) -> io::Result<Arc<OpenFileNode>> {
        let _namespace_guard = self.shared.namespace_lock.read();
        if !self.is_in_dir_locked_by_this_process(path) {
            let content = self.open_content(path, access, false)?;
            return Ok(Arc::new(OpenFileNode::new(path, content, access)));
        }
        let node = match self.find_open_node(path) {
            Some(node) => node,
            None => {
                let content = self.open_content(path, access, true)?;
                self.register_node(path, Arc::new(OpenFileNode::new(path, content, access)))
            }
        };
        if access == FileAccess::ReadWrite {
            self.make_writable(&node, path)?;
        }
        Ok(node)
    }

    /// Makes the content of a node writable.
    fn make_writable(&self, node: &OpenFileNode, path: &Path) -> io::Result<()> {
        let mut is_writable = node.is_writable.lock();
        if !*is_writable {
            let content = self.open_content(path, FileAccess::ReadWrite, true)?;
            node.content.store(Arc::new(content));
            *is_writable = true;
        }
        Ok(())
    }
}

fn relative_path<'p>(path: &'p Path, dir: &Path) -> &'p Path {
    path.strip_prefix(dir).unwrap_or(path)
}

/// The preamble at `offset`. Bytes after the end of the file are zero.
fn read_preamble(file: &dyn VfsFile, offset: u64) -> io::Result<[u8; PREAMBLE_BYTES]> {
    let mut bytes = [0; PREAMBLE_BYTES];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes)
}

/// Whether these are the first bytes of an encrypted file.
fn is_encrypted_preamble(preamble: &[u8; PREAMBLE_BYTES]) -> bool {
    let header: &[u8; HEADER_BYTES] = preamble.first_chunk().expect("it begins with a header");
    header[8..10] == (FileKind::Encrypted as u16).to_le_bytes()
        && FileHeader::cipher_and_key_id(header).is_some()
}
