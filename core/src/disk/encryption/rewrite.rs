//! Replaces files by encrypted copies while they are in use. A file is copied next to it, synced, and renamed. Its
//! open handles then use the copy. So a crash leaves the old or the new file, and both have the same content.
//!
//! Other threads can read the file all the time, and change it while it is copied. Only at the end they wait for a
//! moment, in which the changed part is copied again.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file::{DamagedChunk, EncryptedFile};
use super::file_node::{FileContent, OpenFileNode};
use super::{ENCRYPTION_CHUNK_BYTES, EncryptedFolder, EncryptedVfs, EncryptionProgress};
use crate::disk::FileAccess;
use crate::disk::if_exists::if_exists;
use crate::error::{IoResultExt, Result};
use crate::host::sync::atomic::Ordering;

const COPY_BUFFER_BYTES: usize = 1 << 20;
/// The end of the name of a copy that is being written.
pub(super) const TEMP_SUFFIX: &str = ".encrypting";

/// Bytes that replace others, and their offset.
type PendingOverwrite<'b> = Option<(&'b [u8], u64)>;

impl EncryptedVfs {
    /// Encrypts the files of `dir` that do not have its newest key. `on_progress` is called before each file, and its
    /// error ends the work. The next call continues.
    pub fn encrypt_files(
        &self,
        dir: &Path,
        on_progress: &mut dyn FnMut(EncryptionProgress) -> Result<()>,
    ) -> Result<()> {
        let Some(folder) = self.find_folder(dir)? else { return Ok(()) };
        // New files are encrypted, so the list can only become shorter. But a file can be renamed while it is listed.
        loop {
            let outdated = self.outdated_files(&folder)?;
            let mut progress = EncryptionProgress::from_files(&outdated);
            if outdated.is_empty() {
                return Ok(());
            }
            for (path, bytes) in outdated {
                on_progress(progress)?;
                let node = self.open_file_node(&path, FileAccess::Read);
                let rewrite_result =
                    node.and_then(|node| self.rewrite(&folder, &path, &node, None));
                if_exists(rewrite_result).during("encrypt", &path)?;
                progress.files_left -= 1;
                progress.bytes_left -= bytes;
            }
        }
    }

    /// Gives an encrypted file the newest folder key, unless it has this key. Called before each write, so that a
    /// leaked earlier key opens nothing that is written after a rotation.
    pub(super) fn rekey_if_outdated(&self, node: &Arc<OpenFileNode>) -> io::Result<()> {
        let Some(key_number) = node.content.load().key_number() else { return Ok(()) };
        let path = node.path.lock().clone();
        let folder = self.find_folder(&path).map_err(io::Error::other)?;
        let is_outdated =
            |folder: &Arc<EncryptedFolder>| key_number < folder.keys.load().newest_key().0;
        let Some(folder) = folder
            .filter(|folder| is_outdated(folder) && self.is_in_dir_locked_by_this_process(&path))
        else {
            return Ok(());
        };
        // The file may have no name any more.
        if_exists(self.rewrite(&folder, &path, node, None)).map(drop)
    }

    /// Changes bytes in the middle of an encrypted file.
    pub(super) fn overwrite_by_rewriting(
        &self,
        node: &Arc<OpenFileNode>,
        bytes: &[u8],
        offset: u64,
    ) -> io::Result<()> {
        let path = node.path.lock().clone();
        let folder =
            self.find_folder(&path).map_err(io::Error::other)?.ok_or(ErrorKind::NotFound)?;
        self.rewrite(&folder, &path, node, Some((bytes, offset)))
    }

    /// Replaces a file by an encrypted copy with a new key, in which `overwrite` replaces the bytes at an offset. Fails
    /// with `NotFound` if another file has got the name of this one meanwhile.
    fn rewrite(
        &self,
        folder: &EncryptedFolder,
        path: &Path,
        node: &Arc<OpenFileNode>,
        overwrite: PendingOverwrite<'_>,
    ) -> io::Result<()> {
        let _guard = self.shared.rewrite_lock.lock();
        let key_number = node.content.load().key_number();
        if overwrite.is_none() && key_number >= Some(folder.keys.load().newest_key().0) {
            // Another thread has encrypted the file since it was listed.
            return Ok(());
        }
        if key_number.is_some() {
            // A wrong bit cannot be found in the copy.
            self.correct_single_bit_errors(path)?;
        }
        let inner = &self.shared.inner;
        {
            // A change that has begun must not be missed.
            let _change_guard = node.change_lock.write();
            node.dirty_offset.store(u64::MAX, Ordering::Release);
        }
        let mut temp_path = path.as_os_str().to_owned();
        temp_path.push(TEMP_SUFFIX);
        let temp_path = PathBuf::from(temp_path);
        if_exists(inner.unlink(&temp_path))?;
        let file = inner.create(&temp_path, false)?;
        let copy_and_replace = || {
            let keys = folder.keys.load();
            let random = self.shared.random.clone();
            let target = EncryptedFile::create(
                file,
                &keys,
                random,
                self.is_in_dir_locked_by_this_process(path),
            )?;
            copy_content(node, &target, 0)?;
            // Most of the file is durable before others have to wait.
            target.sync_data()?;
            self.catch_up_and_rename(path, node, (&temp_path, target), overwrite)
        };
        copy_and_replace().inspect_err(|_| {
            // If this fails too, the next list of outdated files removes it.
            let _ = inner.unlink(&temp_path);
        })
    }

    /// Copies the bytes that have changed during the first copy, and renames the copy over the file.
    fn catch_up_and_rename(
        &self,
        path: &Path,
        node: &Arc<OpenFileNode>,
        (temp_path, target): (&Path, EncryptedFile),
        overwrite: PendingOverwrite<'_>,
    ) -> io::Result<()> {
        let inner = &self.shared.inner;
        let _namespace_guard = self.shared.namespace_lock.write();
        let _change_guard = node.change_lock.write();
        let is_still_linked = match self.is_in_dir_locked_by_this_process(path) {
            true => {
                self.find_open_node(path).is_some_and(|open_node| Arc::ptr_eq(&open_node, node))
            }
            false => *node.path.lock() == path,
        };
        if !is_still_linked {
            return Err(ErrorKind::NotFound.into());
        }
        let dirty_offset = node.dirty_offset.load(Ordering::Acquire);
        let mut is_synced = true;
        if dirty_offset < u64::MAX {
            let copy_start = dirty_offset.min(target.size()?);
            target.set_len(copy_start)?;
            copy_content(node, &target, copy_start)?;
            is_synced = false;
        }
        if let Some((bytes, offset)) = overwrite {
            target.set_len(offset)?;
            target.write_all_at(bytes, offset)?;
            copy_content(node, &target, offset + bytes.len() as u64)?;
            is_synced = false;
        }
        if !is_synced {
            target.sync_data()?;
        }
        inner.rename(temp_path, path)?;
        // From now on, all changes must reach the new file. They must not be acknowledged before its name is durable.
        node.content.store(Arc::new(FileContent::Encrypted(Box::new(target))));
        *node.is_writable.lock() = true;
        inner.sync_dir(path.parent().unwrap_or(path))
    }
}

/// Copies the content of an open file from `offset` on.
fn copy_content(node: &OpenFileNode, target: &EncryptedFile, mut offset: u64) -> io::Result<()> {
    let content = node.content.load_full();
    let mut bytes = vec![0; COPY_BUFFER_BYTES];
    loop {
        let count = match content.read_at(&mut bytes, offset) {
            Err(error) if is_damaged_chunk_error(&error) => {
                read_near_damage(&content, &mut bytes, offset)?
            }
            count => count?,
        };
        if count == 0 {
            return Ok(());
        }
        target.write_all_at(&bytes[..count], offset)?;
        offset += count as u64;
    }
}

/// Reads up to the end of a chunk. Unreadable bytes become zeros. So the checksums of the content still report the
/// damage, and the rest of the file stays usable.
fn read_near_damage(content: &FileContent, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    let chunk_remaining =
        ENCRYPTION_CHUNK_BYTES - (offset % ENCRYPTION_CHUNK_BYTES as u64) as usize;
    // After a power loss, the beginning of the chunk can still be readable.
    let mut length = chunk_remaining;
    while length > 0 {
        match content.read_at(&mut bytes[..length], offset) {
            Err(error) if is_damaged_chunk_error(&error) => length /= 2,
            count => return count,
        }
    }
    bytes[..chunk_remaining].fill(0);
    Ok(chunk_remaining)
}

fn is_damaged_chunk_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|source| source.is::<DamagedChunk>())
}
