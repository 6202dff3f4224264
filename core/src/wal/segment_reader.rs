//! A buffered reader for one segment file. It reads ahead one megabyte at a time and returns
//! slices. It uses as much memory as one read-ahead or one frame, whichever is larger.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cipher::{SegmentCipher, SegmentPreamble};
use super::folder::segment_name;
use super::frame::{FRAME_HEADER_BYTES, WalFrameHeader};
use crate::disk::header::{FileHeader, FileKind};
use crate::disk::{FileAccess, Vfs, VfsFile};
use crate::error::{IoResultExt, Result};

const READAHEAD_BYTES: u64 = 1 << 20;

/// The file header of the segment of `generation`.
pub(super) fn file_header(database_id: [u8; 16], generation: u64) -> FileHeader {
    // The header field has only 32 bits. Every frame contains the full generation.
    FileHeader { kind: FileKind::LogSegment, owner_id: database_id, number: generation as u32 }
}

/// A segment that is open for reading.
pub(super) struct WalSegmentReader {
    file: Arc<dyn VfsFile>,
    pub path: PathBuf,
    pub generation: u64,
    pub file_bytes: u64,
    /// Offset of the first frame.
    pub first_frame_offset: u64,
    pub cipher: Option<SegmentCipher>,
    buffer_offset: u64,
    buffer: Vec<u8>,
}

impl WalSegmentReader {
    /// Opens the segment of `generation` and checks its file header.
    pub fn open(vfs: &dyn Vfs, dir: &Path, database_id: [u8; 16], generation: u64) -> Result<Self> {
        let path = dir.join(segment_name(generation));
        let file = vfs.open(&path, FileAccess::Read).during("open", &path)?;
        let header = file_header(database_id, generation);
        let preamble = SegmentPreamble::read(&header, &*file, vfs, &path)?;
        let first_frame_offset = preamble.first_frame_offset();
        let cipher = preamble.cipher;
        let file_bytes = file.size().during("size", &path)?;
        let buffer_offset = 0;
        let buffer = Vec::new();
        Ok(WalSegmentReader {
            file,
            path,
            generation,
            file_bytes,
            first_frame_offset,
            cipher,
            buffer_offset,
            buffer,
        })
    }

    /// Returns a second reader of the same segment, with its own buffer.
    pub fn duplicate(&self) -> Self {
        let file = self.file.clone();
        let path = self.path.clone();
        let cipher = self.cipher.clone();
        WalSegmentReader { file, path, cipher, buffer: Vec::new(), ..*self }
    }

    /// Returns `count` bytes at `offset`. The caller has checked that the file is long enough.
    pub fn read_at(&mut self, offset: u64, count: usize) -> Result<&[u8]> {
        let end = offset + count as u64;
        if offset < self.buffer_offset || end > self.buffer_offset + self.buffer.len() as u64 {
            let read_bytes = READAHEAD_BYTES.min(self.file_bytes - offset).max(count as u64);
            self.buffer.resize(read_bytes as usize, 0);
            self.buffer_offset = offset;
            let read_result = self.file.read_exact_at(&mut self.buffer, offset);
            let eof_detail = "the file was truncated while it was read";
            read_result
                .reading(&self.path, offset, eof_detail)
                .inspect_err(|_| self.buffer.clear())?;
        }
        let from = (offset - self.buffer_offset) as usize;
        Ok(&self.buffer[from..from + count])
    }

    /// Whether the file contains only zeros from `offset` on.
    pub fn is_zero_from(&mut self, mut offset: u64) -> Result<bool> {
        while offset < self.file_bytes {
            let count = READAHEAD_BYTES.min(self.file_bytes - offset);
            if self.read_at(offset, count as usize)?.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            offset += count;
        }
        Ok(true)
    }

    /// Returns the frame header at `offset`, or `None` if the file is too short.
    pub fn frame_header_at(&mut self, offset: u64) -> Result<Option<WalFrameHeader>> {
        self.header_in_generations(offset, 0..=u64::MAX)
    }

    /// Like [`WalSegmentReader::frame_header_at`], but only for frames of these generations. The generation is checked
    /// before anything else is decoded, which makes searches fast.
    pub fn header_in_generations(
        &mut self,
        offset: u64,
        generations: RangeInclusive<u64>,
    ) -> Result<Option<WalFrameHeader>> {
        if offset + FRAME_HEADER_BYTES as u64 > self.file_bytes {
            return Ok(None);
        }
        let bytes = self.read_at(offset, FRAME_HEADER_BYTES)?;
        let bytes = bytes.first_chunk().expect("64 bytes were asked for");
        Ok(generations
            .contains(&WalFrameHeader::generation(bytes))
            .then(|| WalFrameHeader::decode(bytes)))
    }

    /// Returns the length of the frame that `header` describes at `offset`, or `None` if the file
    /// is too short for it.
    pub fn frame_bytes_within_file(&self, header: &WalFrameHeader, offset: u64) -> Option<usize> {
        header.frame_bytes().filter(|bytes| *bytes as u64 <= self.file_bytes - offset)
    }
}
