//! The files that hold the space of a reserve. They are small, and are only ever created and deleted. Shortening a
//! file would free nothing on btrfs, and no inode.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::if_exists::if_exists;
use crate::disk::{FileAccess, Vfs, is_disk_full};

/// The folder of the pieces, in the database's folder.
pub const RESERVE_DIR: &str = "reserved";
/// The single file in which version 0.3 has its reserve. It is replaced by pieces.
pub const SINGLE_RESERVE_FILE: &str = "reserve";

/// The pieces of one folder. They are listed for each change, so an operator may delete them.
#[derive(Debug)]
pub(super) struct Pieces {
    pub vfs: Arc<dyn Vfs>,
    /// The database's folder.
    pub dir: PathBuf,
}

/// One file, whose name is its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Piece {
    pub number: u32,
    pub bytes: u64,
}

impl Pieces {
    pub fn folder(&self) -> PathBuf {
        self.dir.join(RESERVE_DIR)
    }

    /// The size of all pieces and of the single file. `None` if the folder has never had a reserve.
    pub fn stored_bytes(&self) -> io::Result<Option<u64>> {
        let single_bytes = self.file_bytes(&self.dir.join(SINGLE_RESERVE_FILE))?;
        let has_folder = if_exists(self.vfs.list(&self.folder()))?.is_some();
        let bytes = total_bytes(&self.list()?) + single_bytes.unwrap_or(0);
        Ok((has_folder || single_bytes.is_some()).then_some(bytes))
    }

    /// All pieces, by their number.
    pub fn list(&self) -> io::Result<Vec<Piece>> {
        let mut pieces = Vec::new();
        for entry in if_exists(self.vfs.list(&self.folder()))?.unwrap_or_default() {
            let Ok(number) = entry.name.parse() else { continue };
            let bytes = self.file_bytes(&self.path(number))?;
            pieces.extend(bytes.map(|bytes| Piece { number, bytes }));
        }
        Ok(pieces)
    }

    /// Creates a piece from the beginning of `content`. After an error, nothing of it is left.
    pub fn create(&self, piece: Piece, content: &[u8]) -> io::Result<()> {
        if piece.number == 0 {
            self.vfs.create_dir(&self.folder())?;
            self.sync(&self.dir)?;
        }
        let file = self.vfs.create(&self.path(piece.number), false)?;
        // Some file systems report a full disk only at the sync.
        let result =
            file.write_all_at(&content[..piece.bytes as usize], 0).and_then(|()| file.sync_data());
        drop(file);
        result.or_else(|error| self.delete(piece).and(Err(error)))
    }

    pub fn delete(&self, piece: Piece) -> io::Result<()> {
        if_exists(self.vfs.unlink(&self.path(piece.number))).map(drop)
    }

    /// Deletes the single file. Returns whether there was one.
    pub fn delete_single_file(&self) -> io::Result<bool> {
        let is_deleted = if_exists(self.vfs.unlink(&self.dir.join(SINGLE_RESERVE_FILE)))?.is_some();
        if is_deleted {
            self.sync(&self.dir)?;
        }
        Ok(is_deleted)
    }

    /// Makes the names in `folder` durable, if there is space for that. A file system with a journal reuses the space
    /// of a file only after this.
    pub fn sync(&self, folder: &Path) -> io::Result<()> {
        match self.vfs.sync_dir(folder) {
            Err(error) if is_disk_full(&error) => Ok(()),
            result => result,
        }
    }

    fn file_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        if_exists(self.vfs.open(path, FileAccess::Read).and_then(|file| file.size()))
    }

    fn path(&self, number: u32) -> PathBuf {
        self.folder().join(format!("{number:06}"))
    }
}

pub(super) fn total_bytes(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| piece.bytes).sum()
}
