//! Finds and repairs damage in the two files with the keys of a backup folder.

use std::path::{Path, PathBuf};

use super::folder_keys::{self, ENCRYPTION_KEY_FILES, FolderKeys};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{EncryptedVfs, is_encrypted_preamble, read_preamble};
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::if_exists;
use crate::disk::{FileAccess, Vfs};
use crate::error::{IoResultExt, Result};

/// Which of the two key files are intact. Their checksums decide, so no master key is needed.
#[derive(Debug, Default)]
pub(crate) struct KeyFileStatus {
    /// The text of the first intact one.
    intact_text: Option<String>,
    /// Those that are damaged or missing. Empty if the folder is not encrypted.
    pub damaged_paths: Vec<PathBuf>,
}

impl KeyFileStatus {
    /// Reads the files in `dir`. If both are missing, its file `sample_file` shows whether the folder is encrypted.
    pub fn read(vfs: &dyn Vfs, dir: &Path, sample_file: &Path) -> Result<KeyFileStatus> {
        let inner_vfs = raw_vfs(vfs);
        let mut status = KeyFileStatus::default();
        let mut is_encrypted = read_file_preamble(inner_vfs, sample_file)?
            .is_some_and(|it| is_encrypted_preamble(&it));
        for path in ENCRYPTION_KEY_FILES.map(|name| dir.join(name)) {
            let text = folder_keys::read_key_file(inner_vfs, &path)?;
            is_encrypted |= text.is_some();
            match text.filter(|text| folder_keys::parse_master_key_id(text).is_some()) {
                Some(text) => status.intact_text = status.intact_text.or(Some(text)),
                None => status.damaged_paths.push(path),
            }
        }
        Ok(if is_encrypted { status } else { KeyFileStatus::default() })
    }

    /// The id of the master key.
    pub fn master_key_id(&self) -> Option<String> {
        self.intact_text.as_deref().and_then(folder_keys::parse_master_key_id)
    }

    /// Whether both files are damaged.
    pub fn are_both_damaged(&self) -> bool {
        self.damaged_paths.len() == ENCRYPTION_KEY_FILES.len()
    }

    /// Replaces a damaged file by the intact one. The caller has locked the folder.
    pub fn repair(&self, vfs: &dyn Vfs) -> Result<()> {
        let Some(text) = &self.intact_text else { return Ok(()) };
        let inner_vfs = raw_vfs(vfs);
        self.damaged_paths
            .iter()
            .try_for_each(|path| replace_file(inner_vfs, path, text.as_bytes()))
    }
}

impl EncryptedVfs {
    /// Gives the folder `to` the keys of `from`, if it has lost its own, and if they open its file `sample_file`.
    pub(crate) fn replace_lost_keys(
        &self,
        from: &Path,
        to: &Path,
        sample_file: &Path,
    ) -> Result<()> {
        let Some(keys) = self.folder_keys(from)? else { return Ok(()) };
        let preamble = read_file_preamble(&**self.inner(), sample_file)?;
        let keys_match = preamble.is_some_and(|it| preamble::unwrap_file_key(&it, &keys).is_ok());
        if keys_match && KeyFileStatus::read(self, to, sample_file)?.are_both_damaged() {
            self.store_keys(to, &mut FolderKeys::clone(&keys), &self.master_key_source())?;
        }
        Ok(())
    }
}

/// The file system below the encryption.
fn raw_vfs(vfs: &dyn Vfs) -> &dyn Vfs {
    vfs.encryption().map_or(vfs, |encryption| &**encryption.inner())
}

fn read_file_preamble(inner_vfs: &dyn Vfs, path: &Path) -> Result<Option<[u8; PREAMBLE_BYTES]>> {
    let result = inner_vfs.open(path, FileAccess::Read).and_then(|file| read_preamble(&*file, 0));
    if_exists(result).during("read", path)
}
