//! Reads one file sequentially through a buffer, without the block cache. It is used for indexing,
//! verification, purges and streaming reads, which would otherwise evict useful pieces from the
//! cache. It never allocates more than the length of the file. The head of a block is its first part on disk,
//! with the header fields and the directory of its frames.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::VfsFile;
use crate::disk::damage::none_if_corrupt;
use crate::disk::encryption::ENCRYPTION_CHUNK_BYTES;
use crate::disk::header::{FileHeader, HEADER_BYTES};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::ledger::error_correction::BytePatch;
use crate::ledger::format::block::{BlockHead, FrameEntry, HEAD_FIXED_BYTES};

/// Bytes per read when streaming.
pub(in crate::ledger) const STREAM_READ_BYTES: usize = 256 << 10;
/// Bytes per read when only block heads are read. This covers most heads of small blocks and wastes
/// little if blocks are large.
pub(in crate::ledger) const HEAD_SCAN_BYTES: usize = 16 << 10;

/// Files up to this size are read completely.
const SMALL_FILE_BYTES: usize = 16 << 10;

/// The largest possible expansion of LZ4. It limits how much memory a damaged directory can make a
/// reader allocate.
const DECOMPRESSION_RATIO_MAX: usize = 256;

/// A buffered view of an open file that advances through it.
#[derive(Debug)]
pub(in crate::ledger) struct FileWindow {
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    file_bytes: u64,
    buffer_offset: u64,
    buffer: Vec<u8>,
    readahead_bytes: usize,
    /// A candidate correction. It is applied to the buffer after each read, but not to the file.
    patch: Option<BytePatch>,
}

impl FileWindow {
    /// A window that reads `readahead_bytes` at a time.
    pub fn new(file: Arc<dyn VfsFile>, path: PathBuf, readahead_bytes: usize) -> Result<Self> {
        let file_bytes = file.size().during("size", &path)?;
        Ok(FileWindow {
            file,
            path,
            file_bytes,
            buffer_offset: 0,
            buffer: Vec::new(),
            readahead_bytes,
            patch: None,
        })
    }

    /// This window with a changed byte. The file stays as it is.
    pub fn with_patch(self, patch: BytePatch) -> Self {
        FileWindow { buffer: Vec::new(), patch: Some(patch), ..self }
    }

    /// Checks that the file starts with `header`. Returns the incompatible features that the file
    /// uses. All must be in `known_features`.
    pub fn check_header(&mut self, header: &FileHeader, known_features: u32) -> Result<u32> {
        if self.is_small() && self.file_bytes >= HEADER_BYTES as u64 {
            let path = self.path.clone();
            if let Some(bytes) = self.get(0, HEADER_BYTES)?.and_then(|bytes| bytes.try_into().ok())
            {
                return header.check_with_features(known_features, bytes, &path);
            }
        }
        header.read_with_features(known_features, self.file.as_ref(), &self.path)
    }

    fn is_small(&self) -> bool {
        self.file_bytes <= SMALL_FILE_BYTES.min(self.readahead_bytes) as u64 && !self.is_archived()
    }

    /// Whether the blocks of the file are in an archive.
    pub fn is_archived(&self) -> bool {
        self.file.archive_chunk_end(0).is_some()
    }

    /// The end of the chunk with the byte at `offset`, if the file is archived.
    pub fn archive_chunk_end(&self, offset: u64) -> Option<u64> {
        self.file.archive_chunk_end(offset)
    }

    /// Reads all of an archived block into the buffer. Otherwise an outage between two frames would look like their
    /// damage.
    pub fn fetch_block(&mut self, offset: u64, head: &BlockHead) -> Result<()> {
        if self.is_archived() {
            self.get(offset, head.block_bytes() as usize).map(drop)
        } else {
            Ok(())
        }
    }

    /// This window and a second one on the same file.
    pub fn into_pair(self) -> [FileWindow; 2] {
        let second = FileWindow {
            buffer: Vec::new(),
            path: self.path.clone(),
            file: self.file.clone(),
            ..self
        };
        [second, self]
    }

    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The length of the file when the window was created.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Whether the buffer has the `size` bytes at `offset`.
    pub fn contains(&self, offset: u64, size: usize) -> bool {
        self.buffer_offset <= offset
            && offset + size as u64 <= self.buffer_offset + self.buffer.len() as u64
    }

    /// `size` bytes at `offset`; `None` if the file is shorter.
    pub fn get(&mut self, offset: u64, size: usize) -> Result<Option<&[u8]>> {
        let Some(end) = offset.checked_add(size as u64).filter(|end| *end <= self.file_bytes)
        else {
            return Ok(None);
        };
        let buffer_end = self.buffer_offset + self.buffer.len() as u64;
        if offset < self.buffer_offset || end > buffer_end {
            // Small files are read completely, because opening a database reads thousands of them.
            let read_offset = if self.is_small() { 0 } else { offset };
            let read_limit = self
                .archive_chunk_end(read_offset)
                .map_or(self.file_bytes, |chunk_end| chunk_end.max(end));
            let available = usize::try_from(read_limit - read_offset).unwrap_or(usize::MAX);
            self.buffer.resize(size.max(self.readahead_bytes).min(available), 0);
            self.buffer_offset = read_offset;
            let mut read_result = self.file.read_exact_at(&mut self.buffer, read_offset);
            if read_result.is_err() && self.buffer.len() > size && !self.is_archived() {
                // An encrypted file reports damage that follows the wanted bytes as an error.
                self.buffer.truncate(size);
                self.buffer_offset = offset;
                read_result = self.file.read_exact_at(&mut self.buffer, offset);
            }
            if let Err(error) = read_result {
                self.buffer.clear();
                return match error.kind() {
                    std::io::ErrorKind::UnexpectedEof => Ok(None),
                    _ => Err(Error::storage("read", &self.path, error)),
                };
            }
            if let Some(patch) = self.patch
                && let Some(position) = patch.offset.checked_sub(self.buffer_offset)
                && let Some(byte) = self.buffer.get_mut(position as usize)
            {
                *byte ^= patch.xor;
            }
        }
        let position = (offset - self.buffer_offset) as usize;
        Ok(Some(&self.buffer[position..position + size]))
    }

    /// Like [`FileWindow::get`], but `None` also if the bytes are damaged in an encrypted file, which reports this as an
    /// error.
    pub fn get_if_intact(&mut self, offset: u64, size: usize) -> Result<Option<&[u8]>> {
        Ok(none_if_corrupt(self.get(offset, size))?.flatten())
    }

    /// Reads the block head at `offset`. The block must end at or before `limit`.
    pub fn read_head(&mut self, offset: u64, limit: u64) -> Result<BlockHead> {
        let path = self.path.clone();
        let corrupt_error = |detail: &str| Error::corrupt(&path, offset, detail);
        let fixed_part = self.get(offset, HEAD_FIXED_BYTES)?;
        let fixed_part =
            fixed_part.ok_or_else(|| corrupt_error("the file ends inside a block head"))?;
        let head_bytes = BlockHead::head_bytes(fixed_part).map_err(corrupt_error)?;
        let bytes = self.get(offset, head_bytes)?;
        let bytes = bytes.ok_or_else(|| corrupt_error("the file ends inside a block head"))?;
        let head = BlockHead::parse(Bytes::copy_from_slice(bytes)).map_err(corrupt_error)?;
        match offset.checked_add(head.block_bytes()) {
            Some(end) if end <= limit => Ok(head),
            _ => Err(corrupt_error("the block reaches beyond the end of the ledger")),
        }
    }

    /// The first valid block head at or after `offset`, for use after a damaged one. Its block must end at or before
    /// `limit`, and its number must be greater than `after_block`.
    pub fn find_head(
        &mut self,
        mut offset: u64,
        limit: u64,
        after_block: Option<u64>,
    ) -> Result<Option<(u64, BlockHead)>> {
        // A chunk of an archive is intact or lost as a whole, and the next one begins with a head.
        while let Some(next) = self.archive_chunk_end(offset) {
            if next >= limit {
                return Ok(None);
            }
            match self.read_head(next, limit) {
                Err(error) if error.code() == Code::Corrupt => offset = next,
                head => return Ok(Some((next, head?))),
            }
        }
        // In a local file, search for the magic bytes, and validate each candidate.
        while offset < limit {
            let mut size = (limit - offset).min(STREAM_READ_BYTES as u64) as usize;
            if let Err(error) = self.get(offset, size) {
                // A chunk of an encrypted file is damaged. Search before it, and then after it.
                let location = error.file_and_offset().filter(|_| error.code() == Code::Corrupt);
                let Some(damage_offset) = location.and_then(|(_, damage_offset)| damage_offset)
                else {
                    return Err(error);
                };
                if damage_offset < offset + BlockHead::MAGIC_END as u64 {
                    offset = (damage_offset + ENCRYPTION_CHUNK_BYTES as u64).max(offset + 1);
                    continue;
                }
                size = size.min((damage_offset - offset) as usize);
            }
            let Some(bytes) = self.get(offset, size)? else { return Ok(None) };
            let candidates: Vec<u64> = bytes
                .windows(BlockHead::MAGIC_END)
                .enumerate()
                .filter(|(_, bytes)| BlockHead::has_magic(bytes))
                .map(|(position, _)| offset + position as u64)
                .collect();
            for candidate in candidates {
                if let Ok(head) = self.read_head(candidate, limit)
                    && after_block.is_none_or(|after_block| head.id() > after_block)
                {
                    return Ok(Some((candidate, head)));
                }
            }
            // The searched ranges overlap, so that no magic bytes are split between two of them.
            offset += (size - (BlockHead::MAGIC_END - 1).min(size - 1)) as u64;
        }
        Ok(None)
    }

    /// The stored bytes of a frame of the block at `block_offset`, after checking them.
    pub fn read_stored_frame(&mut self, block_offset: u64, frame: &FrameEntry) -> Result<&[u8]> {
        let range = self.load_frame(block_offset + frame.offset, frame)?;
        Ok(&self.buffer[range])
    }

    /// The raw bytes of a frame of the block at `block_offset`.
    pub fn read_frame(&mut self, block_offset: u64, frame: &FrameEntry) -> Result<Bytes> {
        let offset = block_offset + frame.offset;
        let range = self.load_frame(offset, frame)?;
        let is_oversized = range.len() == self.buffer.len() && range.len() > STREAM_READ_BYTES;
        let raw =
            frame.codec.decompress(&self.buffer[range], frame.raw_bytes, &self.path, offset)?;
        if is_oversized {
            self.buffer = Vec::new();
        }
        Ok(raw.into())
    }

    /// Reads and checks the frame at `offset`. Returns its position in the buffer.
    fn load_frame(&mut self, offset: u64, frame: &FrameEntry) -> Result<Range<usize>> {
        if self.get(offset, frame.stored_bytes)?.is_none() {
            return Err(Error::corrupt(&self.path, offset, "the file ends inside a frame"));
        }
        let start = (offset - self.buffer_offset) as usize;
        let range = start..start + frame.stored_bytes;
        check_frame(&self.buffer[range.clone()], frame, &self.path, offset)?;
        Ok(range)
    }
}

/// Checks stored bytes against the frame directory.
pub(in crate::ledger) fn check_frame(
    stored: &[u8],
    frame: &FrameEntry,
    path: &Path,
    offset: u64,
) -> Result<()> {
    if crc32c::crc32c(stored) != frame.crc {
        return Err(Error::corrupt(path, offset, "the frame does not match its checksum"));
    }
    if frame.raw_bytes / DECOMPRESSION_RATIO_MAX > stored.len() {
        return Err(Error::corrupt(path, offset, "the frame cannot expand to its stated length"));
    }
    Ok(())
}
