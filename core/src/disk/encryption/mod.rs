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
//! The log is not encrypted by this layer. It encrypts its frames itself (`wal/cipher.rs`): each commit writes some
//! hundred bytes, and its search for torn writes needs the heads of the frames.

mod backup_key;
mod bits;
mod file;
pub(crate) mod folder;
pub(crate) mod key;
pub(crate) mod key_files;
mod master;
mod node;
mod outdated;
mod page;
pub(crate) mod preamble;
mod rewrite;
#[cfg(test)]
#[cfg(not(explored))]
mod tests;
mod vfs;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fmt, io};

pub use self::backup_key::{BackupKey, WrappedKey};
use self::file::{COPY_PAGE, EncryptedFile};
use self::folder::{FolderKeys, KEY_FILES};
pub use self::master::MasterKey;
use self::node::{Content, Handle, Node};
pub use self::outdated::Progress;
pub(crate) use self::page::CHUNK_BYTES;
use self::page::PAGE_BYTES;
use self::preamble::{PREAMBLE_BYTES, Refusal};
use super::header::{FileHeader, FileKind, HEADER_BYTES};
use super::{Access, Vfs, VfsFile};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Random;
use crate::host::sync::{ArcSwap, Mutex, RwLock};

/// Whether this layer encrypts a file of an encrypted folder. `path` is relative to the folder. Signing keys and the
/// token of the administrator are left out, because people copy them to other places.
fn holds_data(path: &Path) -> bool {
    let path = within_group(path);
    let is_for_people =
        path.starts_with("global_metadata/keys") || path.ends_with("global_metadata/admin.token");
    DATA.iter().any(|name| path.starts_with(name)) && !is_for_people
}

/// The folders and files of a database that this layer encrypts. A file that is replaced is written under its
/// temporary name first.
const DATA: [&str; 7] =
    ["shard", "collections", "global_metadata", "copying", "copying.tmp", "ended", "ended.tmp"];
/// The folders of logs, which encrypt themselves.
const LOGS: [&str; 2] = ["log", "raft"];

/// Removes `groups/<number>` from the beginning of a path. Such a folder has the layout of the database, and uses its
/// keys.
fn within_group(path: &Path) -> &Path {
    let Ok(rest) = path.strip_prefix("groups") else { return path };
    let mut parts = rest.components();
    let number = parts.next().and_then(|part| part.as_os_str().to_str()?.parse::<u32>().ok());
    if number.is_some() { parts.as_path() } else { path }
}

/// Whether the keys in the folder `dir` apply to `path`: to the folder itself, its data and its logs. Another database
/// in a folder below has its own keys.
fn applies_to(dir: &Path, path: &Path) -> bool {
    path.strip_prefix(dir).map(within_group).is_ok_and(|rest| {
        rest.as_os_str().is_empty() || DATA.iter().chain(&LOGS).any(|name| rest.starts_with(name))
    })
}

/// Whether new files in the folder `dir` of a database are encrypted.
pub(crate) fn is_encrypted_folder(vfs: &dyn Vfs, dir: &Path) -> Result<bool> {
    let keys = vfs.encryption().map_or(Ok(None), |encryption| encryption.keys(dir))?;
    Ok(keys.is_some())
}

/// The offset of the second copy of a preamble.
const COPY_OFFSET: u64 = COPY_PAGE * PAGE_BYTES as u64;

/// An encrypted folder.
#[derive(Debug)]
struct Folder {
    /// The folder with the key files.
    dir: PathBuf,
    /// Replaced as a whole when the keys change or are read again. Readers take no lock.
    keys: ArcSwap<FolderKeys>,
}

/// The folders that were used.
#[derive(Debug, Default)]
struct Folders {
    /// The folders whose keys were loaded or created.
    encrypted: Vec<Arc<Folder>>,
    /// Folders that do not belong to an encrypted one.
    plain: HashSet<PathBuf>,
}

struct Shared {
    /// The file system below this layer.
    files: Arc<dyn Vfs>,
    /// The source of keys and nonces.
    random: Arc<dyn Random>,
    /// The source of the master key. `rotate` replaces it while it holds `key_change_lock`.
    master: Mutex<MasterKey>,
    /// Caches which folders are encrypted. It is locked after `key_change_lock`, and not while keys are read from
    /// disk.
    folders: RwLock<Folders>,
    /// Locked exclusively while names change, so that a node always belongs to the file at its path.
    names: RwLock<()>,
    /// The open files in `locked_dirs`, so that all handles of a file share one node.
    nodes: Mutex<HashMap<PathBuf, Weak<Node>>>,
    /// Folders that this process has locked. Nothing else changes their files.
    owned: RwLock<Vec<PathBuf>>,
    /// Locked while a file is rewritten.
    rewriting: Mutex<()>,
    /// Locked while the keys of a folder change, so that no change overwrites another one.
    changing_keys: Mutex<()>,
    /// The numbers and checksums of damaged pages for which no correction was found.
    uncorrectable: Mutex<HashSet<(u64, u32)>>,
}

/// A file system that encrypts the files of encrypted folders. Clones share their state.
#[derive(Clone)]
pub struct EncryptedVfs {
    shared: Arc<Shared>,
}

impl fmt::Debug for EncryptedVfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptedVfs({:?})", self.shared.files)
    }
}

impl EncryptedVfs {
    /// A layer over `inner`. The master key is requested when an encrypted folder is opened or created.
    pub fn new(files: Arc<dyn Vfs>, random: Arc<dyn Random>, master: MasterKey) -> Self {
        let shared = Shared {
            files,
            random,
            master: Mutex::new(master),
            folders: RwLock::default(),
            names: RwLock::default(),
            nodes: Mutex::default(),
            owned: RwLock::default(),
            rewriting: Mutex::default(),
            changing_keys: Mutex::default(),
            uncorrectable: Mutex::default(),
        };
        EncryptedVfs { shared: Arc::new(shared) }
    }

    /// The file system below this layer.
    pub fn files(&self) -> &Arc<dyn Vfs> {
        &self.shared.files
    }

    /// The current master key.
    pub fn master(&self) -> MasterKey {
        self.shared.master.lock().clone()
    }

    /// The source of random bytes for keys and nonces.
    pub(crate) fn random(&self) -> &Arc<dyn Random> {
        &self.shared.random
    }

    /// The keys of the encrypted folder that contains `path`. Returns `None` if there is none. Refuses a wrong master
    /// key.
    pub(crate) fn keys(&self, path: &Path) -> Result<Option<Arc<FolderKeys>>> {
        Ok(self.folder(path)?.map(|folder| folder.keys.load_full()))
    }

    /// Finds the encrypted folder that contains `path`. Its keys are loaded at the first use.
    fn folder(&self, path: &Path) -> Result<Option<Arc<Folder>>> {
        let parent = path.parent().unwrap_or(path);
        {
            let folders = self.shared.folders.read();
            if let Some(folder) = folders.encrypted.iter().find(|it| applies_to(&it.dir, path)) {
                return Ok(Some(folder.clone()));
            }
            if folders.plain.contains(parent) {
                return Ok(None);
            }
        }
        let mut is_file = false;
        for dir in path.ancestors().filter(|dir| applies_to(dir, path)) {
            if let Some(keys) = folder::load(&*self.shared.files, dir, &self.master(), false)? {
                return Ok(Some(self.note_folder(dir, keys)));
            }
            is_file |= dir != path;
        }
        if is_file {
            self.shared.folders.write().plain.insert(parent.to_owned());
        }
        Ok(None)
    }

    /// Uses these keys for the folder `dir`.
    fn note_folder(&self, dir: &Path, keys: FolderKeys) -> Arc<Folder> {
        let mut folders = self.shared.folders.write();
        folders.plain.clear();
        if let Some(folder) = folders.encrypted.iter().find(|folder| folder.dir == dir) {
            folder.keys.store(Arc::new(keys));
            return folder.clone();
        }
        let folder = Arc::new(Folder { dir: dir.to_owned(), keys: ArcSwap::from_pointee(keys) });
        folders.encrypted.push(folder.clone());
        folder
    }

    /// Reads the keys of a folder again, which another process may have changed.
    fn reload(&self, folder: &Folder) -> Result<()> {
        let _turn = self.shared.changing_keys.lock();
        if let Some(keys) = folder::load(&*self.shared.files, &folder.dir, &self.master(), false)? {
            folder.keys.store(Arc::new(keys));
        }
        Ok(())
    }

    /// Makes `dir` an encrypted folder: its new files are encrypted from now on. If it `has_plain_files`, they stay
    /// readable until [`EncryptedVfs::encrypt_files`] has encrypted them. Does nothing if the folder is encrypted
    /// already.
    pub fn begin(&self, dir: &Path, has_plain_files: bool) -> Result<()> {
        let _turn = self.shared.changing_keys.lock();
        if self.folder(dir)?.is_some() {
            return Ok(());
        }
        let mut keys = FolderKeys::new(&*self.shared.random, has_plain_files);
        self.store(dir, &mut keys, &self.master())?;
        self.note_folder(dir, keys);
        Ok(())
    }

    /// Replaces the master key of the folder `dir` by the newest one of `master`. New files get another folder key. A
    /// crash leaves the old or the new master key.
    pub fn rotate(&self, dir: &Path, master: MasterKey, now: Timestamp) -> Result<()> {
        let _turn = self.shared.changing_keys.lock();
        let Some(folder) = self.folder(dir)? else {
            let detail = format!("{} is not encrypted; run `blockdb encrypt` first", dir.display());
            return Err(Error::invalid(detail));
        };
        let mut keys = FolderKeys::clone(&folder.keys.load());
        keys.rotate(&*self.shared.random, now);
        self.store(dir, &mut keys, &master)?;
        folder.keys.store(Arc::new(keys));
        *self.shared.master.lock() = master;
        Ok(())
    }

    /// Lets this process read the folder `to` with the keys of `from`, if they were its keys at an earlier time. The
    /// files of `to` can still have an earlier master key. If `from` has dropped folder keys of `to`, that master key
    /// is needed.
    pub fn share_keys(&self, from: &Path, to: &Path) -> Result<()> {
        if let Some(source) = self.folder(from)?
            && folder::id_in(&*self.shared.files, to)? == Some(source.keys.load().id)
        {
            let mut keys = FolderKeys::clone(&source.keys.load());
            if folder::has_dropped_keys(&*self.shared.files, to, &keys)? {
                let own = folder::load(&*self.shared.files, to, &self.master(), false).map_err(|error| {
                    error.note(
                        "this backup was last continued before the master key was replaced; add its master key \
                         before the current one in the file of keys, or back up into a new folder",
                    )
                })?;
                own.iter().for_each(|own| keys.add_earlier(own));
            }
            keys.has_plain_files = true;
            self.note_folder(to, keys);
        }
        Ok(())
    }

    /// Encrypts the new files of the folder `to` with the keys of `from`, if `from` is encrypted and `to` has no other
    /// keys. The files that it has stay readable until they are encrypted.
    pub fn inherit_keys(&self, from: &Path, to: &Path) -> Result<()> {
        let Some(source) = self.folder(from)? else { return Ok(()) };
        let _turn = self.shared.changing_keys.lock();
        let mut keys = FolderKeys::clone(&source.keys.load());
        match self.keys(to)? {
            Some(own) if own.id != keys.id => return Ok(()),
            Some(own) => keys.add_earlier(&own),
            None => {}
        }
        // `to` can have the keys of `from` from before a change of the master key. It needs the newest one before any
        // file is encrypted with it. Otherwise, nobody could read this file after a crash.
        if !folder::has_keys(&*self.shared.files, to, &keys)? {
            keys.has_plain_files = true;
            self.store(to, &mut keys, &self.master())?;
            self.note_folder(to, keys);
        }
        Ok(())
    }

    /// Gives the folder `to` the master key of `from`, if that is the newest one. A backup has keys of its own if the
    /// original of a restored database has begun it. Without this step, it would need an earlier master key for ever.
    pub fn follow_master(&self, from: &Path, to: &Path, now: Timestamp) -> Result<()> {
        let (Some(source), Some(own)) = (self.keys(from)?, self.keys(to)?) else { return Ok(()) };
        let master = self.master();
        let is_outdated = own.master != source.master
            && master.get(&*self.shared.files)?.newest().id == source.master;
        if is_outdated { self.rotate(to, master, now) } else { Ok(()) }
    }

    fn store(&self, dir: &Path, keys: &mut FolderKeys, master: &MasterKey) -> Result<()> {
        keys.store(&*self.shared.files, dir, master, &*self.shared.random)
    }

    fn is_owned(&self, path: &Path) -> bool {
        self.shared.owned.read().iter().any(|dir| path.starts_with(dir))
    }

    /// The open node of a file, if there is one and this process owns the file.
    fn known(&self, path: &Path) -> Option<Arc<Node>> {
        self.shared.nodes.lock().get(path).and_then(Weak::upgrade)
    }

    /// Makes `node` the node of a file, unless another thread has opened the file meanwhile. Returns the node of the
    /// file.
    fn note(&self, path: &Path, node: Arc<Node>) -> Arc<Node> {
        let mut nodes = self.shared.nodes.lock();
        if let Some(known) = nodes.get(path).and_then(Weak::upgrade) {
            return known;
        }
        if nodes.len() == nodes.capacity() {
            nodes.retain(|_, node| node.strong_count() > 0);
        }
        nodes.insert(path.to_owned(), Arc::downgrade(&node));
        node
    }

    fn handle(&self, node: Arc<Node>, access: Access) -> Arc<dyn VfsFile> {
        Arc::new(Handle { vfs: self.clone(), node, access })
    }

    /// Opens the file at `path` and finds out whether it is encrypted.
    fn open_content(&self, path: &Path, access: Access, is_owned: bool) -> io::Result<Content> {
        let file = self.shared.files.open(path, access)?;
        let folder = self.folder(path).map_err(io::Error::other)?;
        if folder.as_ref().is_some_and(|folder| !holds_data(relative(path, &folder.dir))) {
            return Ok(Content::Plain(file));
        }
        let first = read_preamble(&*file, 0)?;
        let copy = read_preamble(&*file, COPY_OFFSET)?;
        if !is_encrypted(&first) && !is_encrypted(&copy) {
            let Some(folder) = &folder else { return Ok(Content::Plain(file)) };
            // A crash can leave a new file without content.
            let is_blank = first == [0; PREAMBLE_BYTES];
            if is_blank && access == Access::ReadWrite {
                file.set_len(0)?;
                return self.create_content(file, folder, is_owned);
            }
            if is_blank || folder.keys.load().has_plain_files {
                return Ok(Content::Plain(file));
            }
            let what = "the file is not encrypted, or its beginning is damaged";
            return Err(io::Error::other(Error::corrupt(path, 0, what)));
        }
        // Use the first of the two preambles that yields the key of the file.
        let mut refusal = Error::corrupt(path, 0, "the beginning of the encrypted file is damaged");
        for preamble in [first, copy].into_iter().filter(is_encrypted) {
            match self.data_key(path, &preamble) {
                Ok(key) => {
                    let random = self.shared.random.clone();
                    let opened = EncryptedFile::open(file, key, preamble, random, is_owned);
                    return opened.map(|file| Content::Encrypted(Box::new(file)));
                }
                Err(error) => refusal = error,
            }
        }
        Err(io::Error::other(refusal))
    }

    /// Returns the key of an encrypted file that begins with `preamble`.
    pub(crate) fn data_key(
        &self,
        path: &Path,
        preamble: &[u8; PREAMBLE_BYTES],
    ) -> Result<key::DataKey> {
        let mut folder = self.folder(path)?;
        if folder.is_none() {
            // Another process may have encrypted the folder since it was opened.
            self.shared.folders.write().plain.clear();
            folder = self.folder(path)?;
        }
        let Some(folder) = folder else {
            return Err(Error::invalid(format!(
                "{} is encrypted, and there is no file `{}` with its key in its folder or above",
                path.display(),
                KEY_FILES[0]
            )));
        };
        let mut opened = preamble::open(preamble, &folder.keys.load());
        if matches!(opened, Err(Refusal::UnknownKey(_))) {
            self.reload(&folder)?;
            opened = preamble::open(preamble, &folder.keys.load());
        }
        opened.map_err(|refusal| match refusal {
            Refusal::UnknownKey(_) => Error::corrupt(
                path,
                0,
                "the file was encrypted with a key that its folder does not have",
            ),
            Refusal::UnknownCipher(cipher) => Error::new(
                Code::Unsupported,
                format!("{} needs a newer BlockDB (cipher {cipher})", path.display()),
            ),
            Refusal::Damaged => Error::corrupt(path, 0, "the key of the encrypted file is damaged"),
        })
    }

    fn create_content(
        &self,
        file: Arc<dyn VfsFile>,
        folder: &Folder,
        is_owned: bool,
    ) -> io::Result<Content> {
        let random = self.shared.random.clone();
        let created = EncryptedFile::create(file, &folder.keys.load(), random, is_owned);
        created.map(|file| Content::Encrypted(Box::new(file)))
    }

    fn open_node(&self, path: &Path, access: Access) -> io::Result<Arc<Node>> {
        let _names = self.shared.names.read();
        if !self.is_owned(path) {
            let content = self.open_content(path, access, false)?;
            return Ok(Arc::new(Node::new(path, content, access)));
        }
        let node = match self.known(path) {
            Some(node) => node,
            None => {
                let content = self.open_content(path, access, true)?;
                self.note(path, Arc::new(Node::new(path, content, access)))
            }
        };
        if access == Access::ReadWrite {
            self.make_writable(&node, path)?;
        }
        Ok(node)
    }

    /// Makes the content of a node writable.
    fn make_writable(&self, node: &Node, path: &Path) -> io::Result<()> {
        let mut is_writable = node.is_writable.lock();
        if !*is_writable {
            let content = self.open_content(path, Access::ReadWrite, true)?;
            node.content.store(Arc::new(content));
            *is_writable = true;
        }
        Ok(())
    }
}

fn relative<'p>(path: &'p Path, dir: &Path) -> &'p Path {
    path.strip_prefix(dir).unwrap_or(path)
}

/// The preamble at `offset`. Bytes after the end of the file are zero.
fn read_preamble(file: &dyn VfsFile, offset: u64) -> io::Result<[u8; PREAMBLE_BYTES]> {
    let mut bytes = [0; PREAMBLE_BYTES];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes)
}

/// Whether these are the first bytes of an encrypted file.
fn is_encrypted(preamble: &[u8; PREAMBLE_BYTES]) -> bool {
    let header: &[u8; HEADER_BYTES] = preamble.first_chunk().expect("it begins with a header");
    header[8..10] == (FileKind::Encrypted as u16).to_le_bytes()
        && FileHeader::encryption_of(header).is_some()
}
