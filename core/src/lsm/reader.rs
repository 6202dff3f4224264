//! An open table. Footer, filter pages, index and data blocks are read when needed and kept in the
//! block cache, so an unused table costs little. Every piece is verified by its checksum when it is
//! read from disk. After a table was marked obsolete, its file is deleted when the last reference
//! is dropped, so a reader never loses the files of its snapshot.
//!
//! The *rank* orders the entries of one key, newest first: it is the revision or the sequence number.

use crate::host::sync::atomic::{AtomicBool, Ordering};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::block::{BlockLookup, DataBlock};
use super::bloom_filter::{self, FilterProbe};
use super::cache::{BlockCache, CacheKind};
use super::files::TableFiles;
use super::footer::{FOOTER_BYTES, TableFooter, TableMeta};
use super::table_index::{BlockHandle, IndexBlock};
use super::writer::checksum_seed_from_header;
use super::{MalformedTable, SeekBoundary, TableHit, frame};
use crate::disk::{FileAccess, VfsFile};
use crate::error::{Error, IoResultExt, Result};

const TRUNCATED_MESSAGE: &str = "the table ends early";

/// What a read of a table does to the block cache and to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableReadMode {
    /// For lookups and scans: the piece enters the block cache, because it will probably be needed
    /// again.
    FillCache,
    /// For compaction and verification: the cache stays as it is. They read each piece once and must
    /// not evict frequently used ones.
    NoFillCache,
    /// For merges of tables that nothing else uses: a cursor also deletes each file that it has read.
    DeleteAfterRead,
}

/// An immutable table file.
#[derive(Debug)]
pub struct Table {
    /// Names, opens and deletes the table files of this LSM tree.
    files: Arc<TableFiles>,
    /// Holds the filter pages, the index and the data blocks that were read.
    cache: Arc<BlockCache>,
    /// The entry of the manifest, against which the footer is checked.
    meta: TableMeta,
    /// The id of this table in the block cache. It is not the number of the file.
    file_id: u64,
    /// Set by the first reader that has verified it.
    footer: OnceLock<TableFooter>,
    /// Set when no manifest names the table any more. Only `drop` reads it, and then deletes the
    /// file.
    is_obsolete: AtomicBool,
}

impl Table {
    /// The table described by `meta`. Reads no file.
    pub fn new(files: &Arc<TableFiles>, cache: &Arc<BlockCache>, meta: TableMeta) -> Arc<Self> {
        Arc::new(Table {
            files: files.clone(),
            cache: cache.clone(),
            meta,
            file_id: cache.new_file_id(CacheKind::Tables),
            footer: OnceLock::new(),
            is_obsolete: AtomicBool::new(false),
        })
    }

    /// The description from the manifest. `level` is the level at the time of opening. After a
    /// move, the [`TableSet`](super::TableSet) knows the current one.
    pub fn meta(&self) -> &TableMeta {
        &self.meta
    }

    /// The path of its file.
    pub fn path(&self) -> PathBuf {
        self.files.path(self.meta.number)
    }

    /// Deletes the file now. No cursor may read the table any more.
    pub(crate) fn delete(&self) {
        self.files.delete_best_effort(self.meta.number);
    }

    /// Deletes the file when the last reference is dropped. Only for a table that no manifest names
    /// any more.
    pub fn mark_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Release);
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn get_newest(&self, key: &[u8], end_seq: u64) -> Result<Option<TableHit>> {
        self.lookup(key, u64::MAX, end_seq, false)
    }

    /// Whether the table contains the entry of `key` for the record at `seq`. Only for tables
    /// whose ranks are sequence numbers.
    pub fn has_entry(&self, key: &[u8], seq: u64) -> Result<bool> {
        let is_in_range = (self.meta.min_seq..=self.meta.max_seq).contains(&seq);
        Ok(is_in_range && self.lookup(key, seq, u64::MAX, false)?.is_some_and(|hit| hit.seq == seq))
    }

    /// The first entry of `key` with a rank of at most `rank_max` and a sequence number below `end_seq`.
    /// `is_last_candidate` means that no further table can contain the key. Then it is probably in this one, and the
    /// filter is only checked before a block is read from disk.
    pub(crate) fn lookup(
        &self,
        key: &[u8],
        rank_max: u64,
        end_seq: u64,
        is_last_candidate: bool,
    ) -> Result<Option<TableHit>> {
        if self.meta.min_seq >= end_seq || !self.is_in_key_range(key) {
            return Ok(None);
        }
        let footer = self.footer()?;
        let may_contain = || self.may_contain_hash(bloom_filter::hash(key), &mut None);
        if !is_last_candidate && !may_contain()? {
            return Ok(None);
        }
        let bytes = self.read_index(TableReadMode::FillCache)?;
        let index_error =
            |error: MalformedTable| error.into_error(&self.path(), footer.index_offset);
        let index = IndexBlock::new(&bytes).map_err(index_error)?;
        let first = index.seek(&SeekBoundary::before_entry(key, rank_max)).map_err(index_error)?;
        for number in first..index.count() {
            let entry = index.entry(number).map_err(index_error)?;
            let cached = self.cache.get((self.file_id, entry.handle.offset));
            if is_last_candidate && cached.is_none() && !may_contain()? {
                return Ok(None);
            }
            let bytes = match cached {
                Some(bytes) => bytes,
                None => self.read_from_disk(entry.handle, TableReadMode::FillCache)?,
            };
            let result = DataBlock::new(&bytes)
                .and_then(|block| block.find_newest(key, rank_max, end_seq))
                .map_err(|error| error.into_error(&self.path(), entry.handle.offset))?;
            match result {
                BlockLookup::Hit(hit) => return Ok(Some(hit)),
                BlockLookup::Absent => return Ok(None),
                // The next block can only contain more ranks of the key if this block ends with the
                // key.
                BlockLookup::EndOfBlock if key[index.prefix_len()..] != *entry.suffix => {
                    return Ok(None);
                }
                BlockLookup::EndOfBlock => {}
            }
        }
        Ok(None)
    }

    /// The approximate number of entries with keys from `lower` to `upper`, from the number of data
    /// blocks in the range.
    pub(crate) fn estimate_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> Result<u64> {
        let footer = self.footer()?;
        let bytes = self.read_index(TableReadMode::FillCache)?;
        let index_error =
            |error: MalformedTable| error.into_error(&self.path(), footer.index_offset);
        let index = IndexBlock::new(&bytes).map_err(index_error)?;
        let seek = |boundary: SeekBoundary<'_>| index.seek(&boundary).map_err(index_error);
        let first = match lower {
            Bound::Unbounded => 0,
            Bound::Included(key) => seek(SeekBoundary::before(key))?,
            Bound::Excluded(key) => seek(SeekBoundary::after(key))?,
        };
        let last = match upper {
            Bound::Unbounded => index.count(),
            Bound::Included(key) => seek(SeekBoundary::after(key))?,
            Bound::Excluded(key) => seek(SeekBoundary::before(key))?,
        };
        let entries_per_block = self.meta.entry_count / (index.count().max(1) as u64);
        Ok((last.saturating_sub(first) as u64 * entries_per_block)
            .max(entries_per_block / 4)
            .max(1))
    }

    /// The files to which the table belongs.
    pub(super) fn files(&self) -> &TableFiles {
        &self.files
    }

    /// Whether `key` is between the first and the last key of the table.
    pub(crate) fn is_in_key_range(&self, key: &[u8]) -> bool {
        key >= &self.meta.first_key[..] && key <= &self.meta.last_key[..]
    }

    /// Whether the table may contain a key with this hash. `last_page` keeps the filter page and its
    /// number for the next call.
    pub(crate) fn may_contain_hash(
        &self,
        hash: u64,
        last_page: &mut Option<(u32, Bytes)>,
    ) -> Result<bool> {
        let footer = self.footer()?;
        let probe = FilterProbe::new(hash, footer.filter_block_count);
        let handle = self.filter_page_handle(footer, probe.page)?;
        let page = match last_page.take() {
            Some((number, page)) if number == probe.page => page,
            _ => self.read(handle, TableReadMode::FillCache)?,
        };
        let may_contain = probe.may_contain(&page);
        *last_page = Some((probe.page, page));
        let wrong_length_error =
            MalformedTable("the length of a filter page does not match the footer");
        may_contain.ok_or_else(|| wrong_length_error.into_error(&self.path(), handle.offset))
    }

    /// The position of filter page `page`.
    pub(crate) fn filter_page_handle(
        &self,
        footer: &TableFooter,
        page: u32,
    ) -> Result<BlockHandle> {
        let bytes =
            bloom_filter::page_bytes(page, footer.filter_block_count) + frame::TRAILER_BYTES;
        let offset = footer.filter_page_offset(page).ok_or_else(|| {
            MalformedTable("the filter ends past the file")
                .into_error(&self.path(), footer.filter_offset)
        })?;
        Ok(BlockHandle { offset, len_bytes: bytes as u32 })
    }

    /// The footer. Header and footer are read and verified on the first call.
    #[inline]
    pub(crate) fn footer(&self) -> Result<&TableFooter> {
        if let Some(footer) = self.footer.get() {
            return Ok(footer);
        }
        let footer = self.read_footer()?;
        Ok(self.footer.get_or_init(|| footer))
    }

    /// Reads the footer from disk.
    pub(crate) fn read_footer(&self) -> Result<TableFooter> {
        self.load_footer().inspect_err(|error| self.files.pool().damage_registry().report(error))
    }

    fn load_footer(&self) -> Result<TableFooter> {
        let path = self.path();
        let file = self.open(&path)?;
        let header = self.files.header(self.meta.number);
        header.read_and_check(&*file, &path)?;
        let file_bytes = file.size().during("size", &path)?;
        if file_bytes != self.meta.file_bytes || file_bytes < FOOTER_BYTES as u64 {
            let detail = format!("the table has {file_bytes} bytes, not {}", self.meta.file_bytes);
            return Err(Error::corrupt(&path, file_bytes.min(self.meta.file_bytes), detail));
        }
        let offset = file_bytes - FOOTER_BYTES as u64;
        let mut bytes = [0; FOOTER_BYTES];
        file.read_exact_at(&mut bytes, offset).reading(&path, offset, TRUNCATED_MESSAGE)?;
        let crc = self.meta.checksum;
        let footer = TableFooter::decode(&bytes, self.checksum_seed(), file_bytes, crc, &path)?;
        let stored = (footer.entry_count, footer.min_seq, footer.max_seq);
        if stored != (self.meta.entry_count, self.meta.min_seq, self.meta.max_seq) {
            let detail = "the entries in the table differ from the manifest";
            return Err(Error::corrupt(&path, offset + 40, detail));
        }
        Ok(footer)
    }

    /// The bytes of the index.
    pub(crate) fn read_index(&self, mode: TableReadMode) -> Result<Bytes> {
        let footer = self.footer()?;
        self.read(BlockHandle { offset: footer.index_offset, len_bytes: footer.index_bytes }, mode)
    }

    /// The raw bytes of the frame at `handle`, from the cache or from disk.
    #[inline]
    pub(crate) fn read(&self, handle: BlockHandle, mode: TableReadMode) -> Result<Bytes> {
        match self.cache.get((self.file_id, handle.offset)) {
            Some(bytes) => Ok(bytes),
            None => self.read_from_disk(handle, mode),
        }
    }

    /// Reads the raw bytes of the frame at `handle` from disk.
    pub(crate) fn read_from_disk(&self, handle: BlockHandle, mode: TableReadMode) -> Result<Bytes> {
        self.load_frame(handle, mode)
            .inspect_err(|error| self.files.pool().damage_registry().report(error))
    }

    /// Opens the file. A missing file is `corrupt`.
    fn open(&self, path: &Path) -> Result<Arc<dyn VfsFile>> {
        self.files.pool().get(path, FileAccess::Read).map_err(|error| {
            if error.is_not_found() {
                Error::corrupt(path, 0, "the file is missing")
            } else {
                error
            }
        })
    }

    fn load_frame(&self, handle: BlockHandle, mode: TableReadMode) -> Result<Bytes> {
        let path = self.path();
        let end = handle.offset.checked_add(u64::from(handle.len_bytes));
        if end.is_none_or(|end| end > self.meta.file_bytes) {
            let detail = "a piece of the table is beyond the end of the file";
            return Err(Error::corrupt(&path, handle.offset, detail));
        }
        let file = self.open(&path)?;
        let mut stored = vec![0; handle.len_bytes as usize];
        file.read_exact_at(&mut stored, handle.offset).reading(
            &path,
            handle.offset,
            TRUNCATED_MESSAGE,
        )?;
        let raw = frame::decode(stored, self.checksum_seed(), handle.offset, &path)?;
        if mode == TableReadMode::FillCache {
            self.cache.insert((self.file_id, handle.offset), raw.clone());
        }
        Ok(raw)
    }

    fn checksum_seed(&self) -> u32 {
        checksum_seed_from_header(&self.files.header(self.meta.number).encode())
    }

    /// Reads the file up to `end`, the start of the footer, and computes its CRC-32C.
    pub(crate) fn contents_checksum(&self, end: u64) -> Result<u32> {
        let path = self.path();
        let file = self.files.pool().get(&path, FileAccess::Read)?;
        let mut bytes = vec![0; 64 << 10];
        let mut offset = 0;
        let mut crc = 0;
        while offset < end {
            let count = bytes.len().min((end - offset).try_into().unwrap_or(usize::MAX));
            file.read_exact_at(&mut bytes[..count], offset).reading(
                &path,
                offset,
                TRUNCATED_MESSAGE,
            )?;
            crc = crc32c::crc32c_append(crc, &bytes[..count]);
            offset += count as u64;
        }
        Ok(crc)
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            self.delete();
        }
    }
}
