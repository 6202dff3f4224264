//! Finds and repairs damage in the two files with the keys of a backup folder.

use std::path::{Path, PathBuf};

use super::folder_keys::{self, FolderKeys, KEY_FILES};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{EncryptedVfs, is_encrypted, read_preamble};
use crate::disk::if_exists::if_exists;
use crate::disk::replace::replace_file;
use crate::disk::{FileAccess, Vfs};
use crate::error::{Result, Storage};

/// Which of the two key files are intact. Their checksums decide, so no master key is needed.
#[derive(Debug, Default)]
pub(crate) struct KeyFileStatus {
    /// The text of the first intact one.
    intact_text: Option<String>,
    /// Those that are damaged or missing. Empty if the folder is not encrypted.
    pub damaged: Vec<PathBuf>,
}

impl KeyFileStatus {
    /// Reads the files in `dir`. If both are missing, its file `sample` shows whether the folder is encrypted.
    pub fn read(vfs: &dyn Vfs, dir: &Path, sample: &Path) -> Result<KeyFileStatus> {
        let raw = raw_vfs(vfs);
        let mut keys = KeyFileStatus::default();
        let mut has_keys = read_file_preamble(raw, sample)?.is_some_and(|it| is_encrypted(&it));
        for path in KEY_FILES.map(|name| dir.join(name)) {
            let text = folder_keys::read_key_file(raw, &path)?;
            has_keys |= text.is_some();
            match text.filter(|text| folder_keys::parse_master_id(text).is_some()) {
                Some(text) => keys.intact_text = keys.intact_text.or(Some(text)),
                None => keys.damaged.push(path),
            }
        }
        Ok(if has_keys { keys } else { KeyFileStatus::default() })
    }

    /// The id of the master key.
    pub fn master_id(&self) -> Option<String> {
        self.intact_text.as_deref().and_then(folder_keys::parse_master_id)
    }

    /// Whether both files are damaged.
    pub fn are_lost(&self) -> bool {
        self.damaged.len() == KEY_FILES.len()
    }

    /// Replaces a damaged file by the intact one. The caller has locked the folder.
    pub fn repair(&self, vfs: &dyn Vfs) -> Result<()> {
        let Some(text) = &self.intact_text else { return Ok(()) };
        let raw = raw_vfs(vfs);
        self.damaged.iter().try_for_each(|path| replace_file(raw, path, text.as_bytes()))
    }
}

impl EncryptedVfs {
    /// Gives the folder `to` the keys of `from`, if it has lost its own, and if they open its file `sample`.
    pub(crate) fn replace_lost_keys(&self, from: &Path, to: &Path, sample: &Path) -> Result<()> {
        let Some(keys) = self.keys(from)? else { return Ok(()) };
        let preamble = read_file_preamble(&**self.inner(), sample)?;
        let keys_match = preamble.is_some_and(|it| preamble::open(&it, &keys).is_ok());
        if keys_match && KeyFileStatus::read(self, to, sample)?.are_lost() {
            self.store_keys(to, &mut FolderKeys::clone(&keys), &self.master_key())?;
        }
        Ok(())
    }
}

/// The file system below the encryption.
fn raw_vfs(vfs: &dyn Vfs) -> &dyn Vfs {
    vfs.encryption().map_or(vfs, |encryption| &**encryption.inner())
}

fn read_file_preamble(raw: &dyn Vfs, path: &Path) -> Result<Option<[u8; PREAMBLE_BYTES]>> {
    let read = raw.open(path, FileAccess::Read).and_then(|file| read_preamble(&*file, 0));
    if_exists(read).during("read", path)
}
