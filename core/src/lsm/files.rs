//! The table files of one kind in a folder: their names and headers, and the removal of files that
//! no manifest names. Primary tables are named `sstable_000001.sst`, those of an index
//! `indexes/<name>_000001.idx`. Both have the same format.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::block::DataBlockBuilder;
use crate::disk::DirEntry;
use crate::disk::header::{FileHeader, FileKind};
use crate::disk::if_exists::remove_if_exists;
use crate::disk::pool::FilePool;
use crate::error::{IoResultExt, Result};

/// Folder, names and owner of table files.
#[derive(Clone, Debug)]
pub struct TableFiles {
    pool: Arc<FilePool>,
    dir: PathBuf,
    collection_id: [u8; 16],
    file_name_prefix: String,
    extension: &'static str,
    has_repeat_encoding: bool,
}

impl TableFiles {
    /// The primary tables of collection `collection_id`, in the collection's folder.
    pub fn primary(pool: Arc<FilePool>, dir: &Path, collection_id: [u8; 16]) -> Self {
        TableFiles {
            pool,
            dir: dir.to_owned(),
            collection_id,
            file_name_prefix: "sstable".into(),
            extension: "sst",
            has_repeat_encoding: false,
        }
    }

    /// The tables of index `name` of collection `collection_id`, in the folder of its indexes. The index
    /// name is part of the file names.
    pub fn secondary_index(
        pool: Arc<FilePool>,
        dir: &Path,
        collection_id: [u8; 16],
        name: &str,
    ) -> Self {
        TableFiles {
            pool,
            dir: dir.to_owned(),
            collection_id,
            file_name_prefix: name.to_owned(),
            extension: "idx",
            has_repeat_encoding: false,
        }
    }

    /// Sets whether the blocks use the [repeat encoding](super::block).
    pub fn with_repeat_encoding(self, has_repeat_encoding: bool) -> Self {
        TableFiles { has_repeat_encoding, ..self }
    }

    /// A builder for the blocks of these tables.
    pub(super) fn block_builder(&self) -> DataBlockBuilder {
        DataBlockBuilder::new(self.has_repeat_encoding)
    }

    /// The number of a table file of any index. Numbers are unique within a collection.
    pub fn parse_index_table_number(path: &Path) -> Option<u32> {
        let stem = path.file_name()?.to_str()?.strip_suffix(".idx")?;
        let (_, digits) = stem.rsplit_once('_').filter(|(_, digits)| digits.len() >= 6)?;
        digits.parse().ok()
    }

    /// The pool that opens the files.
    pub fn pool(&self) -> &Arc<FilePool> {
        &self.pool
    }

    /// The folder of the files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of table `number`.
    pub fn path(&self, number: u32) -> PathBuf {
        self.dir.join(self.file_name(number))
    }

    /// The number in a file name; `None` if the file is not one of these.
    pub fn parse_number(&self, name: &str) -> Option<u32> {
        let middle = name.strip_prefix(&self.file_name_prefix)?.strip_prefix('_')?;
        let digits = middle.strip_suffix(self.extension)?.strip_suffix('.')?;
        let number = digits.parse().ok()?;
        (self.file_name(number) == name).then_some(number)
    }

    /// The file header of table `number`.
    pub fn header(&self, number: u32) -> FileHeader {
        FileHeader { kind: FileKind::Table, owner_id: self.collection_id, number }
    }

    /// Removes table files that are not in `live`, which a crash has left. Must be called on open,
    /// before any table is written. `entries` is the list of the folder. Returns the numbers of the
    /// removed files.
    pub fn remove_unlisted(&self, live: &BTreeSet<u32>, entries: &[DirEntry]) -> Result<Vec<u32>> {
        let vfs = self.pool.vfs();
        let numbers = entries.iter().filter_map(|entry| self.parse_number(&entry.name));
        let unlisted: Vec<u32> = numbers.filter(|number| !live.contains(number)).collect();
        if !unlisted.is_empty() {
            // The manifest that omits them may have been renamed without a sync.
            vfs.sync_dir(&self.dir).during("sync folder", &self.dir)?;
        }
        for &number in &unlisted {
            let path = self.path(number);
            self.pool.evict(&path);
            vfs.unlink(&path).during("remove", &path)?;
        }
        Ok(unlisted)
    }

    /// Deletes one file, if it still exists. The caller syncs the folder.
    pub(crate) fn delete(&self, number: u32) -> Result<()> {
        let path = self.path(number);
        self.pool.evict(&path);
        remove_if_exists(&**self.pool.vfs(), &path)
    }

    /// Removes one file. Errors are ignored, because the next open removes unlisted files.
    pub(crate) fn delete_best_effort(&self, number: u32) {
        let path = self.path(number);
        self.pool.evict(&path);
        let _ = self.pool.vfs().unlink(&path);
    }

    fn file_name(&self, number: u32) -> String {
        format!("{}_{number:06}.{}", self.file_name_prefix, self.extension)
    }
}
