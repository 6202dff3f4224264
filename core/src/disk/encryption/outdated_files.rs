//! Finds the outdated files of an encrypted folder: those from before its encryption, and those of earlier folder
//! keys. When none is left, the folder refuses files that are not encrypted, and its earlier keys are dropped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::folder_keys::FolderKeys;
use super::rewrite::TEMP_SUFFIX;
use super::{EncryptedFolder, EncryptedVfs, is_data_path, preamble, read_preamble, relative_path};
use crate::disk::if_exists::{if_exists, list_if_exists};
use crate::disk::{FileAccess, LOG_DIRS};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::sorting::SizeOptimizedSort;

/// How much of a folder is encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionProgress {
    /// Files that are not encrypted yet, or not with the newest key.
    pub files_left: u64,
    /// Their length in bytes.
    pub bytes_left: u64,
}

/// An outdated file, and its length.
type OutdatedFile = (PathBuf, u64);

impl EncryptionProgress {
    pub(super) fn from_files(outdated: &[OutdatedFile]) -> Self {
        let bytes_left = outdated.iter().map(|(_, bytes)| bytes).sum();
        EncryptionProgress { files_left: outdated.len() as u64, bytes_left }
    }
}

impl EncryptedVfs {
    /// How much of `dir` is outdated. Returns `None` if the folder is not an encrypted one.
    pub fn encryption_progress(&self, dir: &Path) -> Result<Option<EncryptionProgress>> {
        let Some(folder) = self.find_folder(dir)? else { return Ok(None) };
        if !folder.keys.load().has_outdated_files() {
            return Ok(Some(EncryptionProgress::default()));
        }
        let mut outdated = self.outdated_files(&folder)?;
        outdated.extend(self.outdated_log_segments(&folder)?);
        let mut progress = EncryptionProgress::from_files(&outdated);
        if outdated.is_empty() && folder.keys.load().has_earlier_keys() {
            // The file of the keys is the last one that changes.
            progress.files_left = 1;
        }
        Ok(Some(progress))
    }

    /// Notes that all files of `dir` are encrypted, and drops its earlier keys. Other files are refused from now on.
    /// Does nothing if a log still has outdated segments. [`EncryptedVfs::encrypt_files`] must have run before.
    pub fn finish_encryption(&self, dir: &Path) -> Result<()> {
        let Some(folder) = self.find_folder(dir)? else { return Ok(()) };
        let old_keys = folder.keys.load_full();
        if !old_keys.has_outdated_files() || !self.outdated_log_segments(&folder)?.is_empty() {
            return Ok(());
        }
        if old_keys.has_earlier_keys() {
            self.migrate_from_earlier_keys(&folder)?;
        }
        let _guard = self.shared.key_change_lock.lock();
        let mut keys = FolderKeys::clone(&folder.keys.load());
        keys.has_plain_files = false;
        // After another rotation meanwhile, files can have the key that was the newest one before it.
        keys.drop_keys_before(old_keys.newest_key().0);
        self.store_keys(&folder.dir, &mut keys, &self.master_key_source())?;
        folder.keys.store(Arc::new(keys));
        Ok(())
    }

    /// Makes sure that no file with data needs an earlier key, also after a power loss. Such a file would be lost.
    fn migrate_from_earlier_keys(&self, folder: &EncryptedFolder) -> Result<()> {
        let mut dirs = Vec::new();
        loop {
            let is_done = {
                let _guard = self.shared.rewrite_lock.lock();
                // Otherwise the list could miss a file that is renamed.
                let _namespace_guard = self.shared.namespace_lock.read();
                dirs.clear();
                self.list_outdated(folder, &mut dirs)?.is_empty()
            };
            if is_done {
                break;
            }
            self.encrypt_files(&folder.dir, &mut |_| Ok(()))?;
        }
        // Files that were replaced or deleted must not return.
        for dir in &dirs {
            if_exists(self.shared.inner.sync_dir(dir)).during("sync folder", dir)?;
        }
        Ok(())
    }

    /// The outdated segments of the logs of all groups. A log deletes them when they are not needed any more.
    fn outdated_log_segments(&self, folder: &EncryptedFolder) -> Result<Vec<OutdatedFile>> {
        let inner = &*self.shared.inner;
        let mut outdated = Vec::new();
        let newest_key_number = Some(folder.keys.load().newest_key().0);
        let groups = folder.dir.join("groups");
        let mut roots = vec![folder.dir.clone()];
        roots.extend(
            list_if_exists(inner, &groups)?
                .iter()
                .filter(|it| it.is_dir)
                .map(|it| groups.join(&it.name)),
        );
        for dir in roots.iter().flat_map(|root| LOG_DIRS.map(|name| root.join(name))) {
            for path in list_if_exists(inner, &dir)?.iter().map(|entry| dir.join(&entry.name)) {
                let read_outdated_size = || {
                    let file = inner.open(&path, FileAccess::Read)?;
                    let key_number = preamble::folder_key_id(&read_preamble(&*file, 0)?);
                    Ok((key_number < newest_key_number).then_some(file.size()?))
                };
                let bytes = if_exists(read_outdated_size()).during("read", &path)?.flatten();
                outdated.extend(bytes.map(|bytes| (path, bytes)));
            }
        }
        Ok(outdated)
    }

    /// The outdated files of a folder, except for those of logs. The restart point comes first: without the master
    /// key, the folder cannot be opened any more.
    pub(super) fn outdated_files(&self, folder: &EncryptedFolder) -> Result<Vec<OutdatedFile>> {
        let _guard = self.shared.rewrite_lock.lock();
        let mut outdated = self.list_outdated(folder, &mut Vec::new())?;
        outdated.size_optimized_sort_by_key(|(path, _)| {
            !relative_path(path, &folder.dir).starts_with("shard")
        });
        Ok(outdated)
    }

    /// Lists the outdated files, and adds the folders that were searched to `searched_dirs`. No file may be rewritten
    /// meanwhile.
    fn list_outdated(
        &self,
        folder: &EncryptedFolder,
        searched_dirs: &mut Vec<PathBuf>,
    ) -> Result<Vec<OutdatedFile>> {
        let inner = &*self.shared.inner;
        let mut outdated = Vec::new();
        let mut dirs = vec![folder.dir.clone()];
        while let Some(dir) = dirs.pop() {
            for entry in list_if_exists(inner, &dir)? {
                let path = dir.join(&entry.name);
                if entry.name == "lost+found" {
                    // It belongs to the file system, and only root can list it.
                    continue;
                } else if entry.is_dir {
                    dirs.push(path);
                } else if !is_data_path(relative_path(&path, &folder.dir)) {
                    continue;
                } else if !entry.name.ends_with(TEMP_SUFFIX) {
                    outdated
                        .extend(self.size_if_outdated(folder, &path)?.map(|bytes| (path, bytes)));
                } else if self.is_in_dir_locked_by_this_process(&path) {
                    // A crash has interrupted the rewrite of another file. In other folders, another process is
                    // writing it.
                    inner.unlink(&path).map_err(|error| Error::storage("remove", &path, error))?;
                }
            }
            searched_dirs.push(dir);
        }
        Ok(outdated)
    }

    /// The length of a file, if it is outdated.
    fn size_if_outdated(&self, folder: &EncryptedFolder, path: &Path) -> Result<Option<u64>> {
        let keys = folder.keys.load_full();
        let read_outdated_size = || {
            let bytes = self.open_content(path, FileAccess::Read, false).and_then(|content| {
                let is_outdated = content.key_number() < Some(keys.newest_key().0);
                Ok(is_outdated.then_some(content.size()?))
            });
            if_exists(bytes).map(Option::flatten).during("read", path)
        };
        let is_damaged = |result: &Result<_>| {
            result.as_ref().is_err_and(|error: &Error| error.code() == Code::Corrupt)
        };
        let mut result = read_outdated_size();
        if is_damaged(&result)
            && keys.has_earlier_keys()
            && self.is_in_dir_locked_by_this_process(path)
        {
            // Without its key, the beginning of the file cannot be corrected later.
            self.correct_preambles(path).during("correct", path)?;
            result = read_outdated_size();
        }
        // The readers of a damaged file report it, and the others can be encrypted.
        if is_damaged(&result) { Ok(None) } else { result }
    }
}
