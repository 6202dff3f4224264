//! Writes the folder of an exported log. However an export is interrupted, readers never see a
//! partly written file, or a checkpoint whose files are missing.
//!
//! Each file is written under a temporary name, synced, and renamed. Its content never changes
//! afterwards. All folders are synced before the checkpoint is replaced, including those of
//! existing files, because a killed export may have left them unsynced. The folder's lock allows
//! one export at a time; the lock file is removed at the end. Files that do not belong to a log are
//! not touched.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::if_exists::{if_exists, read_if_exists, remove_if_exists};
use crate::disk::{DirEntry, FileAccess, Vfs, VfsFile, VfsLock};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::tile::{TILE_WIDTH, tile_level_hashes};
use crate::proof::tlog_tiles::{TileContent, TilePath};

/// Name of the signed checkpoint (C2SP tlog-tiles).
const CHECKPOINT_FILE: &str = "checkpoint";
/// The folder of all tiles and bundles.
const TILES_FOLDER: &str = "tile";
/// Name of a file until it is complete.
const TEMPORARY_FILE: &str = "export.tmp";
/// The lock file. It exists only while an export runs.
const LOCK_FILE: &str = "export.lock";
/// Bytes of an existing file that are compared at a time.
const COMPARE_CHUNK_BYTES: usize = 64 << 10;

/// The checkpoint in `dir`, if there is one. Only its length and encoding are checked.
pub fn read_checkpoint(vfs: &dyn Vfs, dir: &Path) -> Result<Option<String>> {
    let path = dir.join(CHECKPOINT_FILE);
    let Some(bytes) = read_if_exists(vfs, &path, NOTE_BYTES_MAX + 1)? else { return Ok(None) };
    let text = String::from_utf8(bytes).ok().filter(|text| text.len() <= NOTE_BYTES_MAX);
    text.map(Some).ok_or_else(|| {
        let detail = format!("{} is not a checkpoint", path.display());
        Error::new(Code::IntegrityViolation, detail)
    })
}

/// A folder that this export has locked.
pub struct ExportFolder<'a> {
    vfs: &'a dyn Vfs,
    dir: &'a Path,
    /// The newest existing folder for each kind of file.
    last_created_dirs: HashMap<TileContent, String>,
    bytes_written: u64,
    /// Dropped after `drop` has removed the lock file.
    _lock: Box<dyn VfsLock>,
}

impl<'a> ExportFolder<'a> {
    /// Creates the folder if it is missing, locks it, and removes the temporary file of an interrupted export.
    /// Fails with the code "locked" while another export holds the lock.
    pub fn lock(vfs: &'a dyn Vfs, dir: &'a Path) -> Result<ExportFolder<'a>> {
        // If there is a checkpoint, an earlier export has already done these steps.
        if read_checkpoint(vfs, dir)?.is_none() {
            make_dir(vfs, dir)?;
            sync_ancestors(vfs, dir)?;
        }
        let path = dir.join(LOCK_FILE);
        let lock = vfs.lock(&path, "an export").map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => locked_error(dir),
            _ => Error::storage("lock", &path, error),
        })?;
        // The previous holder may have removed the lock file after it was opened here. The lock on
        // a removed file excludes no other export.
        if !vfs.is_locked(&path).during("lock", &path)? {
            return Err(locked_error(dir));
        }
        let folder = ExportFolder {
            vfs,
            dir,
            last_created_dirs: HashMap::new(),
            bytes_written: 0,
            _lock: lock,
        };
        remove_if_exists(vfs, &folder.temporary_path())?;
        Ok(folder)
    }

    /// Bytes of the files written since the folder was locked.
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// Writes a tile or bundle. If the file exists, its content must be equal. Returns whether the
    /// file was written.
    pub fn write_if_missing(&mut self, file: TilePath, bytes: &[u8]) -> Result<bool> {
        let name = file.to_string();
        let path = self.dir.join(&name);
        if let Some(existing_file) =
            if_exists(self.vfs.open(&path, FileAccess::Read)).during("open", &path)?
        {
            return check_equal(&*existing_file, &path, bytes).map(|()| false);
        }
        self.create_parents(file.content, &name)?;
        self.write(&path, bytes)?;
        Ok(true)
    }

    /// Replaces the checkpoint after all files that it covers are durable.
    pub fn publish_checkpoint(&mut self, note: &str) -> Result<()> {
        self.visit_folders(TILES_FOLDER, &|name, _| self.sync_dir(&self.dir.join(name)))?;
        self.sync_dir(self.dir)?;
        if read_checkpoint(self.vfs, self.dir)?.as_deref() == Some(note) {
            return Ok(());
        }
        self.write(&self.dir.join(CHECKPOINT_FILE), note.as_bytes())?;
        self.sync_dir(self.dir)
    }

    /// Removes partial files that have a full replacement in a log of `size` leaves. The removal is
    /// not synced: if a power loss restores the files, the next export removes them again.
    pub fn remove_replaced_partials(&self, size: u64) -> Result<()> {
        self.visit_folders(TILES_FOLDER, &|name, entries| {
            let Some(full_tile) = full_tile_for_dir(name).filter(|file| is_full_in_log(file, size))
            else {
                return Ok(());
            };
            let is_partial_tile = |entry: &&DirEntry| {
                !entry.is_dir && TilePath::parse(&format!("{full_tile}.p/{}", entry.name)).is_ok()
            };
            for entry in entries.iter().filter(is_partial_tile) {
                let path = self.dir.join(name).join(&entry.name);
                self.vfs.unlink(&path).during("remove", &path)?;
            }
            let path = self.dir.join(name);
            match self.vfs.remove_dir(&path) {
                Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => {
                    Err(Error::storage("remove", &path, error))
                }
                _ => Ok(()),
            }
        })
    }

    fn temporary_path(&self) -> PathBuf {
        self.dir.join(TEMPORARY_FILE)
    }

    /// Writes a file atomically, through a temporary file and a rename.
    fn write(&mut self, path: &Path, bytes: &[u8]) -> Result<()> {
        let file = FileReplacement::new(path).temp_path(self.temporary_path());
        file.sync(ReplaceSync::ContentOnly).write(self.vfs, bytes)?;
        self.bytes_written += bytes.len() as u64;
        Ok(())
    }

    /// Creates the parent folders of the file `name`. Files of one kind arrive in order, so it is
    /// enough to remember the last folder of each kind.
    fn create_parents(&mut self, content: TileContent, name: &str) -> Result<()> {
        let Some((folder, _)) = name.rsplit_once('/') else { return Ok(()) };
        if self.last_created_dirs.get(&content).is_some_and(|created_dir| created_dir == folder) {
            return Ok(());
        }
        let prefix_lengths =
            folder.match_indices('/').map(|(index, _)| index).chain([folder.len()]);
        for end in prefix_lengths {
            let path = self.dir.join(&folder[..end]);
            self.vfs.create_dir(&path).during("create", &path)?;
        }
        self.last_created_dirs.insert(content, folder.to_owned());
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.vfs.sync_dir(path).during("sync", path)
    }

    /// Calls `visitor` with the name and entries of `name` and of every folder below it, inner folders
    /// first. It follows only names that tiles can have, which limits the depth.
    fn visit_folders(
        &self,
        name: &str,
        visitor: &dyn Fn(&str, &[DirEntry]) -> Result<()>,
    ) -> Result<()> {
        let path = self.dir.join(name);
        let Some(entries) = if_exists(self.vfs.list(&path)).during("list", &path)? else {
            return Ok(());
        };
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            let subfolder = format!("{name}/{}", entry.name);
            let can_contain = |file| TilePath::parse(&format!("{subfolder}/{file}")).is_ok();
            if can_contain("000") || can_contain("1") {
                self.visit_folders(&subfolder, visitor)?;
            }
        }
        visitor(name, &entries)
    }
}

impl Drop for ExportFolder<'_> {
    /// Removes the temporary file and the lock file. Errors are ignored.
    fn drop(&mut self) {
        let _ = self.vfs.unlink(&self.temporary_path());
        let _ = self.vfs.unlink(&self.dir.join(LOCK_FILE));
    }
}

fn locked_error(dir: &Path) -> Error {
    let detail = format!("another export writes into {}", dir.display());
    Error::new(Code::Locked, detail)
}

/// Creates a folder and its missing parents.
fn make_dir(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let result = match (vfs.create_dir(dir), dir.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            make_dir(vfs, parent)?;
            vfs.create_dir(dir)
        }
        (result, _) => result,
    };
    result.during("create", dir)
}

/// Syncs all parent folders, because an export that was killed may have created them without a
/// sync. A parent that this process may not sync was not created by an export, so the error is
/// ignored.
fn sync_ancestors(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    for ancestor in dir.ancestors().skip(1) {
        match vfs.sync_dir(ancestor) {
            Err(error)
                if matches!(
                    error.kind(),
                    PermissionDenied | ReadOnlyFilesystem | Unsupported | InvalidInput
                ) => {}
            result => result.during("sync", ancestor)?,
        }
    }
    Ok(())
}

/// Returns `integrity_violation` if an existing file has other content than `bytes`.
fn check_equal(existing: &dyn VfsFile, path: &Path, bytes: &[u8]) -> Result<()> {
    let read_error = |error| Error::storage("read", path, error);
    let mut is_equal = existing.size().map_err(read_error)? == bytes.len() as u64;
    let mut buffer = vec![0; bytes.len().min(COMPARE_CHUNK_BYTES)];
    for (chunk_index, expected) in bytes.chunks(COMPARE_CHUNK_BYTES).enumerate() {
        if !is_equal {
            break;
        }
        let actual = &mut buffer[..expected.len()];
        existing
            .read_exact_at(actual, (chunk_index * COMPARE_CHUNK_BYTES) as u64)
            .map_err(read_error)?;
        is_equal = actual == expected;
    }
    if is_equal {
        return Ok(());
    }
    let detail = format!("{} exists, but its content differs from this log", path.display());
    Err(Error::new(Code::IntegrityViolation, detail))
}

/// The full file that replaces the partial files in the folder `name`; `None` if `name` is not a
/// folder of partial files.
fn full_tile_for_dir(name: &str) -> Option<TilePath> {
    name.strip_suffix(".p").and_then(|full| TilePath::parse(full).ok())
}

/// Whether a log of `size` leaves contains this full file.
fn is_full_in_log(file: &TilePath, size: u64) -> bool {
    let count = match file.content {
        TileContent::Hashes { level } => tile_level_hashes(size, level),
        TileContent::Entries => size,
    };
    file.index < count / TILE_WIDTH
}
