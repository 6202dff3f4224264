//! Writes one table file from sorted entries: data blocks, filter, index, footer. A manifest must
//! not name the file before [`TableWriter::finish`] has synced it and the caller has synced its
//! folder. Memory is limited to the current blocks, the index, and eight bytes per distinct key for
//! the filter. The *rank* orders the entries of one key, newest first: it is the revision or the sequence
//! number.

use std::path::PathBuf;
use std::sync::Arc;

use super::block::DataBlockBuilder;
use super::bloom_filter::{self, FilterBuilder};
use super::files::TableFiles;
use super::footer::{FOOTER_BYTES, TableFooter, TableMeta};
use super::table_index::{BlockHandle, IndexBlockBuilder, shortest_separator};
use super::{EntryRef, TABLE_KEY_BYTES_MAX, frame};
use crate::disk::VfsFile;
use crate::disk::compression::Compression;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result, check_limit};
use crate::host::bugs::seeded_bug;
use crate::proof::Erasures;

/// Bytes buffered before a write.
const WRITE_BUFFER_BYTES: usize = 256 << 10;
/// Each key counts as at least this many bytes of a table. Similar keys need fewer bytes in the file, but eight bytes
/// of memory until the filter is written. So this memory is at most half of `table_bytes_max`.
const KEY_BYTES_MIN: u64 = 16;

/// Drops the entries of erased records when new tables are written, like a compaction filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureFilter {
    /// The erasures.
    pub erasures: Arc<Erasures>,
    /// A key that belongs to no record. Its entries are always written.
    pub marker_key: &'static [u8],
}

impl ErasureFilter {
    fn should_drop(&self, entry: &EntryRef<'_>) -> bool {
        self.erasures.contains(entry.seq) && entry.key != self.marker_key
    }
}

/// Options for new tables. Existing files can be read with any options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOptions {
    /// Raw length of a data block. One lookup reads and caches one block.
    pub block_bytes: usize,
    /// Codec of data blocks and index.
    pub compression: Compression,
    /// Filter bits per distinct key. With 10, about 1 in 100 lookups of absent keys passes the
    /// filter.
    pub filter_bits_per_key: u32,
    /// Length at which a new table begins. A compaction rewrites at least one table. Tables with very
    /// similar keys end earlier, after one key per 16 bytes of this length.
    pub table_bytes_max: u64,
    /// If set, the entries of erased records are not written.
    pub erasure_filter: Option<ErasureFilter>,
}

impl TableOptions {
    /// Whether an entry is not written.
    pub(super) fn should_drop(&self, entry: &EntryRef<'_>) -> bool {
        self.erasure_filter.as_ref().is_some_and(|erasure_filter| erasure_filter.should_drop(entry))
    }
}

impl Default for TableOptions {
    fn default() -> Self {
        TableOptions {
            block_bytes: 4096,
            compression: Compression::Lz4,
            filter_bits_per_key: 10,
            table_bytes_max: 32 << 20,
            erasure_filter: None,
        }
    }
}

/// A table file being written.
#[derive(Debug)]
pub struct TableWriter<'a> {
    options: &'a TableOptions,
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    table_number: u32,
    level: u8,
    checksum_seed: u32,
    buffer: Vec<u8>,
    written_bytes: u64,
    contents_checksum: u32,
    block: DataBlockBuilder,
    index: IndexBlockBuilder,
    filter: FilterBuilder,
    separator: Vec<u8>,
    first_key: Vec<u8>,
    last_key: Vec<u8>,
    last_rank: u64,
    entry_count: u64,
    min_seq: u64,
    max_seq: u64,
}

impl<'a> TableWriter<'a> {
    /// Creates the file of table `number`.
    pub fn create(
        files: &TableFiles,
        number: u32,
        level: u8,
        options: &'a TableOptions,
    ) -> Result<Self> {
        let path = files.path(number);
        let file = files.pool().create(&path, false)?;
        let header = files.header(number).encode();
        Ok(TableWriter {
            options,
            file,
            path,
            table_number: number,
            level,
            checksum_seed: checksum_seed_from_header(&header),
            buffer: header.to_vec(),
            written_bytes: 0,
            contents_checksum: 0,
            block: files.block_builder(),
            index: IndexBlockBuilder::default(),
            filter: FilterBuilder::default(),
            separator: Vec::new(),
            first_key: Vec::new(),
            last_key: Vec::new(),
            last_rank: 0,
            entry_count: 0,
            min_seq: u64::MAX,
            max_seq: 0,
        })
    }

    /// Whether the table has reached its maximum length and may end before `key`. All ranks of a
    /// key must be in one table.
    pub fn is_full_before(&self, key: &[u8]) -> bool {
        let key_count = self.filter.count() as u64;
        let filter_bytes = key_count * u64::from(self.options.filter_bits_per_key) / 8;
        let bytes = self.offset()
            + (self.block.encoded_len() + self.index.estimated_bytes()) as u64
            + filter_bytes;
        let bytes_max = self.options.table_bytes_max;
        let is_full = bytes >= bytes_max || key_count >= bytes_max / KEY_BYTES_MIN;
        is_full && self.last_key != key
    }

    /// Appends `entry`, which must follow the previous one in table order.
    pub fn add(&mut self, entry: &EntryRef<'_>) -> Result<()> {
        let is_first = self.entry_count == 0;
        let last = EntryRef { key: &self.last_key, rank: self.last_rank, seq: 0 };
        if !is_first && last.cmp_in_table_order(entry).is_ge() {
            return Err(Error::new(Code::Internal, "a table got entries out of order"));
        }
        check_limit("the length of a table key in bytes", entry.key.len(), TABLE_KEY_BYTES_MAX)?;
        if self.block.encoded_len() >= self.options.block_bytes && !self.block.is_empty() {
            self.flush_block(Some(entry.key))?;
        }
        if is_first {
            self.first_key.extend_from_slice(entry.key);
        }
        if is_first || self.last_key != entry.key {
            self.filter.add(entry.key);
            self.last_key.clear();
            self.last_key.extend_from_slice(entry.key);
        }
        self.block.add(entry);
        self.last_rank = entry.rank;
        self.entry_count += 1;
        self.min_seq = self.min_seq.min(entry.seq);
        self.max_seq = self.max_seq.max(entry.seq);
        Ok(())
    }

    /// Finishes the file and syncs it. The table must have at least one entry.
    pub fn finish(mut self) -> Result<TableMeta> {
        if self.entry_count == 0 {
            return Err(Error::new(Code::Internal, "a table cannot be empty"));
        }
        self.flush_block(None)?;
        let (filter_offset, filter_block_count) = self.write_filter()?;
        let index_offset = self.offset();
        let index = self.index.finish(&self.first_key, &self.last_key);
        let index_bytes = self.write_frame(&index, self.options.compression)?.len_bytes;
        self.write_buffer()?;
        let footer = TableFooter {
            index_offset,
            index_bytes,
            data_block_count: self.index.count() as u32,
            filter_offset,
            filter_block_count,
            entry_count: self.entry_count,
            min_seq: self.min_seq,
            max_seq: self.max_seq,
            file_bytes: self.written_bytes + FOOTER_BYTES as u64,
            key_count: self.filter.count() as u64,
            contents_checksum: self.contents_checksum,
        };
        let (bytes, checksum) = footer.encode(self.checksum_seed);
        self.buffer.extend_from_slice(&bytes);
        self.write_buffer()?;
        if !seeded_bug!("publish_table_early") {
            self.file.sync_data().during("sync", &self.path)?;
        }
        Ok(TableMeta {
            number: self.table_number,
            level: self.level,
            file_bytes: footer.file_bytes,
            entry_count: self.entry_count,
            first_key: self.first_key,
            last_key: self.last_key,
            min_seq: self.min_seq,
            max_seq: self.max_seq,
            checksum,
        })
    }

    fn offset(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    /// Writes the current block. `next_key` is the key that follows it, if any.
    fn flush_block(&mut self, next_key: Option<&[u8]>) -> Result<()> {
        let mut separator_rank = self.last_rank;
        match next_key {
            Some(next) if next != self.last_key => {
                shortest_separator(&self.last_key, next, &mut self.separator);
                separator_rank = 0;
            }
            _ => {
                self.separator.clear();
                self.separator.extend_from_slice(&self.last_key);
            }
        }
        let offset = self.offset();
        let seed = self.checksum_seed;
        let compression = self.options.compression;
        let buffer = &mut self.buffer;
        let bytes =
            self.block.finish(|raw| frame::encode(raw, compression, seed, offset, buffer)) as u32;
        self.index.add(&self.separator, separator_rank, BlockHandle { offset, len_bytes: bytes });
        if self.buffer.len() >= WRITE_BUFFER_BYTES { self.write_buffer() } else { Ok(()) }
    }

    fn write_filter(&mut self) -> Result<(u64, u32)> {
        let offset = self.offset();
        let filter = self.filter.finish(self.options.filter_bits_per_key);
        for page in filter.chunks(bloom_filter::PAGE_BYTES) {
            self.write_frame(page, Compression::None)?;
        }
        Ok((offset, (filter.len() / bloom_filter::BLOCK_BYTES) as u32))
    }

    fn write_frame(&mut self, raw: &[u8], compression: Compression) -> Result<BlockHandle> {
        let offset = self.offset();
        let bytes =
            frame::encode(raw, compression, self.checksum_seed, offset, &mut self.buffer) as u32;
        if self.buffer.len() >= WRITE_BUFFER_BYTES {
            self.write_buffer()?;
        }
        Ok(BlockHandle { offset, len_bytes: bytes })
    }

    fn write_buffer(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.written_bytes).during("write", &self.path)?;
        self.contents_checksum = crc32c::crc32c_append(self.contents_checksum, &self.buffer);
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

/// The seed of all checksums of a file: the checksum in its header.
pub(crate) fn checksum_seed_from_header(header: &[u8; HEADER_BYTES]) -> u32 {
    u32::from_le_bytes(header[HEADER_BYTES - 4..].try_into().expect("four bytes"))
}
