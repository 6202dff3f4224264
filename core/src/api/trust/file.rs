//! The files of a client: the state file, its lock file, and the evidence.
//!
//! The state file is replaced atomically and durably under the lock. So no handle or process overwrites what
//! another one has stored. Readers need no lock, because they see the file either before or after a
//! replacement.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::state_format;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::if_exists;
use crate::disk::{FileAccess, Vfs, VfsLock};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::limits::{EVIDENCE_FILES_MAX, TRUST_BYTES_MAX};

/// Number of attempts to take the lock. On a real disk, each attempt waits about 50 ms. The lock is held only
/// while one file is written, so after five seconds its owner probably hangs.
const LOCK_ATTEMPTS: u32 = 100;
/// The text of the lock file while the lock is held.
const LOCK_FILE_TEXT: &str = "a client of BlockDB that stores a checkpoint\n";

/// Stores two contradictory checkpoints of one log in a file next to `file`, for a witness. Returns its path. The format is
/// in `docs/internals/format/state.md`. Returns `too_large` if there are too many such files.
pub fn save_evidence(
    vfs: Arc<dyn Vfs>,
    file: &Path,
    trusted_note: &str,
    received_note: &str,
) -> Result<PathBuf> {
    StateFile::new(vfs, file.to_owned())?.save_evidence(trusted_note, received_note)
}

/// The file that stores the verified checkpoints.
pub(super) struct StateFile {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
}

impl StateFile {
    pub fn new(vfs: Arc<dyn Vfs>, path: PathBuf) -> Result<Self> {
        if path.file_name().is_none() {
            let detail = format!("`state` must be a file path, got {path:?}");
            return Err(Error::invalid(detail));
        }
        Ok(StateFile { vfs, path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file; returns `None` if it does not exist.
    pub fn read(&self) -> Result<Option<Vec<u8>>> {
        read_bounded(&*self.vfs, &self.path, TRUST_BYTES_MAX)
    }

    /// Takes the lock, so that other handles and processes do not replace the file.
    pub fn lock(&self) -> Result<Box<dyn VfsLock>> {
        let path = self.sibling_path(".lock");
        let mut lock_error = None;
        for _ in 0..LOCK_ATTEMPTS {
            match self.vfs.lock(&path, LOCK_FILE_TEXT) {
                Ok(lock) => return Ok(lock),
                Err(error) if error.kind() == ErrorKind::WouldBlock => lock_error = Some(error),
                Err(error) => return Err(Error::storage("lock", &path, error)),
            }
        }
        let lock_error = lock_error.map(|error| error.to_string()).unwrap_or_default();
        let detail = format!("{} is locked: {lock_error}; try again", self.path.display());
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Replaces the notes durably. The caller must hold the lock.
    pub fn replace<'a>(&self, notes: impl Iterator<Item = &'a str>) -> Result<()> {
        let text = state_format::render(state_format::STATE_MAGIC, notes);
        replace_file(&*self.vfs, &self.path, text.as_bytes())
    }

    /// Writes two contradictory notes to a new evidence file, unless a file with the same notes exists.
    /// Returns the path of the file.
    pub fn save_evidence(&self, trusted_note: &str, received_note: &str) -> Result<PathBuf> {
        let text = state_format::render(
            state_format::EVIDENCE_MAGIC,
            [trusted_note, received_note].into_iter(),
        );
        for number in 1..=EVIDENCE_FILES_MAX {
            let path = self.sibling_path(&format!(".evidence-{number}"));
            match read_bounded(&*self.vfs, &path, text.len() as u64) {
                Ok(None) => {}
                Ok(Some(bytes)) if bytes == text.as_bytes() => return Ok(path),
                // The file contains other evidence, or is incomplete after a crash.
                Ok(Some(_)) => continue,
                Err(error) if error.code() == Code::TooLarge => continue,
                Err(error) => return Err(error),
            }
            let write = || {
                let file = self.vfs.create(&path, false)?;
                file.write_all_at(text.as_bytes(), 0)?;
                file.sync_data()?;
                self.vfs.sync_dir(path.parent().unwrap_or(Path::new(".")))
            };
            match write() {
                Ok(()) => return Ok(path),
                // Another handle has created this file in the meantime.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(Error::storage("write", &path, error)),
            }
        }
        let limit_name = format!("the number of evidence files next to {}", self.path.display());
        let max = u64::from(EVIDENCE_FILES_MAX);
        Err(Error::too_large(&limit_name, max + 1, max))
    }

    fn sibling_path(&self, suffix: &str) -> PathBuf {
        let mut name = self.path.as_os_str().to_owned();
        name.push(suffix);
        name.into()
    }
}

/// Reads a file of at most `max_bytes` bytes; returns `None` if it does not exist, and `too_large` if it is larger.
pub(crate) fn read_bounded(vfs: &dyn Vfs, path: &Path, max_bytes: u64) -> Result<Option<Vec<u8>>> {
    let file = if_exists(vfs.open(path, FileAccess::Read)).during("open", path)?;
    let Some(file) = file else { return Ok(None) };
    let size = file.size().during("read", path)?;
    if size > max_bytes {
        let limit_name = format!("the size of {} in bytes", path.display());
        return Err(Error::too_large(&limit_name, size, max_bytes));
    }
    let mut bytes = vec![0; size as usize];
    file.read_exact_at(&mut bytes, 0).during("read", path)?;
    Ok(Some(bytes))
}
