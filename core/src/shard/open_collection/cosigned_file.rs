//! The file with the last checkpoint of a collection that witnesses have cosigned.
//!
//! It is not the file of the last signed checkpoint, which is replaced before the witnesses have responded. A power
//! loss can bring its earlier content back, and witnesses then sign the same checkpoint again. A damaged file counts
//! as missing while the database is in use, and `verify` reports it.
//!
//! File: the line `blockdb-cosigned 1 CRC`, then the signed note. CRC is the CRC-32C of the note in eight hexadecimal
//! digits.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::FileAccess;
use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::damage::none_if_corrupt;
use crate::disk::if_exists::{if_exists, read_if_exists};
use crate::error::{Error, IoResultExt, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::{Checkpoint, Note};
use crate::shard::entry::signed::{SignedNote, TreeHead};
use crate::shard::environment::ShardEnv;

/// The name of the file in the collection's folder.
const FILE_NAME: &str = "cosigned";
/// The first line begins with this.
const MAGIC: &str = "blockdb-cosigned 1 ";
/// The length of the first line with its newline.
const HEADER_BYTES: usize = MAGIC.len() + 9;

/// The last cosigned checkpoint of a collection.
#[derive(Debug, Default)]
pub struct CosignedFile {
    /// Caches the file. The lock is held while the file is read or replaced.
    cache: Mutex<CachedNote>,
    /// Whether a power loss can bring the earlier file back.
    is_unsynced: AtomicBool,
}

/// The content of the file, as far as it was read.
#[derive(Debug, Default)]
enum CachedNote {
    #[default]
    Unread,
    Read(Option<Arc<SignedNote>>),
}

impl CosignedFile {
    /// Returns the checkpoint in the folder `dir` of the collection, if there is one.
    pub fn signed_note(&self, env: &ShardEnv, dir: &Path) -> Result<Option<Arc<SignedNote>>> {
        read_cached(&mut self.cache.lock(), env, dir)
    }

    /// Replaces the checkpoint by the result of `choose_replacement`, unless that is `None`. `choose_replacement` gets the current one.
    /// Returns whether it was replaced; then the next restart point has to sync the file.
    pub fn replace(
        &self,
        env: &ShardEnv,
        dir: &Path,
        choose_replacement: impl FnOnce(Option<&SignedNote>) -> Result<Option<SignedNote>>,
    ) -> Result<bool> {
        let mut cache = self.cache.lock();
        let current_note = read_cached(&mut cache, env, dir)?;
        let Some(new_note) = choose_replacement(current_note.as_deref())? else { return Ok(false) };
        write(env, &cosigned_file_path(dir), &new_note.text)?;
        self.is_unsynced.store(true, Ordering::Release);
        *cache = CachedNote::Read(Some(Arc::new(new_note)));
        Ok(true)
    }

    /// Makes the file durable, if it is not yet.
    pub(in crate::shard) fn sync(&self, env: &ShardEnv, dir: &Path) -> Result<()> {
        if !self.is_unsynced.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let path = cosigned_file_path(dir);
        let vfs = &*env.host.vfs;
        let Some(file) = if_exists(vfs.open(&path, FileAccess::ReadWrite)).during("open", &path)?
        else {
            return Ok(());
        };
        file.sync_data().and_then(|()| vfs.sync_dir(dir)).during("sync", &path)
    }
}

/// The path of the file in the folder `dir` of a collection.
pub fn cosigned_file_path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// Reads and checks the file. Returns `None` if it does not exist, and `corrupt` if it is damaged.
pub fn read(env: &ShardEnv, dir: &Path) -> Result<Option<SignedNote>> {
    let path = cosigned_file_path(dir);
    let bytes = read_if_exists(&*env.host.vfs, &path, HEADER_BYTES + NOTE_BYTES_MAX + 1)?;
    let Some(bytes) = bytes else { return Ok(None) };
    let corrupt_error = |detail: &str| Error::corrupt(&path, 0, detail);
    let text = String::from_utf8(bytes).map_err(|_| corrupt_error("it is not text"))?;
    let note = text.get(HEADER_BYTES..).filter(|note| text.starts_with(&header_line(note)));
    let note =
        note.ok_or_else(|| corrupt_error("the checksum of the cosigned checkpoint is wrong"))?;
    let checkpoint = Note::parse(note).and_then(|note| Checkpoint::parse_text(note.text()));
    let checkpoint = checkpoint.map_err(|error| corrupt_error(error.detail()))?;
    let tree_head = TreeHead { size: checkpoint.size, root: checkpoint.root };
    Ok(Some(SignedNote { tree_head, text: note.to_owned() }))
}

/// The first line of a file with this note.
fn header_line(note: &str) -> String {
    format!("{MAGIC}{:08x}\n", crc32c::crc32c(note.as_bytes()))
}

/// Returns the content of the file. It is read once, unless another process writes it.
fn read_cached(
    cache: &mut CachedNote,
    env: &ShardEnv,
    dir: &Path,
) -> Result<Option<Arc<SignedNote>>> {
    if let CachedNote::Read(note) = cache
        && !env.read_only
    {
        return Ok(note.clone());
    }
    let note = none_if_corrupt(read(env, dir))?.flatten().map(Arc::new);
    *cache = CachedNote::Read(note.clone());
    Ok(note)
}

/// Replaces the file atomically. The content is synced first, because `verify` would take a torn file for damage.
fn write(env: &ShardEnv, path: &Path, note: &str) -> Result<()> {
    let text = header_line(note) + note;
    FileReplacement::new(path).sync(ReplaceSync::ContentOnly).write(&*env.host.vfs, text.as_bytes())
}
