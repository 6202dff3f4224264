//! Finds and repairs damage in the two files with the keys of a backup folder.

use std::path::{Path, PathBuf};

use super::folder::{self, FolderKeys, KEY_FILES};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{EncryptedVfs, is_encrypted, read_preamble};
use crate::disk::found::found;
use crate::disk::replace::replace_file;
use crate::disk::{Access, Vfs};
use crate::error::{Result, Storage};

/// Which of the two key files are intact. Their checksums decide, so no master key is needed.
#[derive(Debug, Default)]
pub(crate) struct KeyFiles {
    /// The text of the first intact one.
    intact: Option<String>,
    /// Those that are damaged or missing. Empty if the folder is not encrypted.
    pub damaged: Vec<PathBuf>,
}

impl KeyFiles {
    /// Reads the files in `dir`. If both are missing, its file `sample` shows whether the folder is encrypted.
    pub fn read(vfs: &dyn Vfs, dir: &Path, sample: &Path) -> Result<KeyFiles> {
        let files = stored_files(vfs);
        let mut keys = KeyFiles::default();
        let mut has_keys = preamble_of(files, sample)?.is_some_and(|it| is_encrypted(&it));
        for path in KEY_FILES.map(|name| dir.join(name)) {
            let text = folder::read(files, &path)?;
            has_keys |= text.is_some();
            match text.filter(|text| folder::master_in(text).is_some()) {
                Some(text) => keys.intact = keys.intact.or(Some(text)),
                None => keys.damaged.push(path),
            }
        }
        Ok(if has_keys { keys } else { KeyFiles::default() })
    }

    /// The id of the master key.
    pub fn master(&self) -> Option<String> {
        self.intact.as_deref().and_then(folder::master_in)
    }

    /// Whether both files are damaged.
    pub fn are_lost(&self) -> bool {
        self.damaged.len() == KEY_FILES.len()
    }

    /// Replaces a damaged file by the intact one. The caller has locked the folder.
    pub fn mend(&self, vfs: &dyn Vfs) -> Result<()> {
        let Some(text) = &self.intact else { return Ok(()) };
        let files = stored_files(vfs);
        self.damaged.iter().try_for_each(|path| replace_file(files, path, text.as_bytes()))
    }
}

impl EncryptedVfs {
    /// Gives the folder `to` the keys of `from`, if it has lost its own, and if they open its file `sample`.
    pub(crate) fn replace_lost_keys(&self, from: &Path, to: &Path, sample: &Path) -> Result<()> {
        let Some(keys) = self.keys(from)? else { return Ok(()) };
        let preamble = preamble_of(&**self.files(), sample)?;
        let fits = preamble.is_some_and(|it| preamble::open(&it, &keys).is_ok());
        if fits && KeyFiles::read(self, to, sample)?.are_lost() {
            self.store(to, &mut FolderKeys::clone(&keys), &self.master())?;
        }
        Ok(())
    }
}

/// The file system below the encryption.
fn stored_files(vfs: &dyn Vfs) -> &dyn Vfs {
    vfs.encryption().map_or(vfs, |encryption| &**encryption.files())
}

fn preamble_of(files: &dyn Vfs, path: &Path) -> Result<Option<[u8; PREAMBLE_BYTES]>> {
    let read = files.open(path, Access::Read).and_then(|file| read_preamble(&*file, 0));
    found(read).during("read", path)
}
