//! Reads single frames while the log is in use. The caller knows their positions from appending or
//! from `replay`. Frames never change, so reading needs no lock on the writer. Only the recycling
//! of segments has to wait for readers, which is what [`WalReadGuard`] is for.
//!
//! The checksum of a frame is verified before anything else is used. Memory use is limited to one
//! read-ahead or one frame, whichever is larger.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cipher::{SegmentCipher, SegmentPreamble};
use super::folder::segment_name;
use super::frame::{FRAME_HEADER_BYTES, WalFrame, WalFrameHeader};
use super::segment_reader::file_header;
use super::{WalPosition, WalWriter};
use crate::disk::pool::FilePool;
use crate::disk::{FileAccess, VfsFile};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::{Mutex, RwLock, RwLockReadGuard};

/// Maximum size of a single read that covers several frames.
const SPAN_BYTES_MAX: u64 = 1 << 20;
/// Maximum gap between two wanted frames that are read together. Reading the gap is cheaper than a
/// second system call.
const GAP_BYTES_MAX: u64 = 32 << 10;

/// The location of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHandle {
    /// Position of its first byte.
    pub start: WalPosition,
    /// Its size, as returned by `frame_bytes`.
    pub size_bytes: u32,
}

impl FrameHandle {
    fn end(&self) -> u64 {
        self.start.offset + u64::from(self.size_bytes)
    }
}

/// Reads frames from the log in one folder.
#[derive(Debug)]
pub struct FrameReader {
    /// Keeps the segments open between reads.
    pool: Arc<FilePool>,
    /// The folder with the segments.
    dir: PathBuf,
    /// The owner that the header of each segment must name.
    database_id: [u8; 16],
    /// The ciphers of the encrypted segments that were read, by generation.
    ciphers: Mutex<BTreeMap<u64, SegmentCipher>>,
    /// Each `WalReadGuard` holds it shared, and `recycle_segments_before` holds it exclusively. It is locked before
    /// `ciphers`.
    recycle_lock: RwLock<()>,
}

impl FrameReader {
    /// Creates a reader for the log of a database in `dir` that opens files through `pool`.
    pub fn new(pool: Arc<FilePool>, dir: &Path, database_id: [u8; 16]) -> Self {
        let ciphers = Mutex::default();
        let recycle_lock = RwLock::new(());
        FrameReader { pool, dir: dir.to_owned(), database_id, ciphers, recycle_lock }
    }

    /// The cipher of a segment, if it is encrypted.
    fn cipher(
        &self,
        generation: u64,
        file: &dyn VfsFile,
        path: &Path,
    ) -> Result<Option<SegmentCipher>> {
        let vfs = &**self.pool.vfs();
        if vfs.encryption().is_none() {
            return Ok(None);
        }
        let cached = self.ciphers.lock().get(&generation).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        let header = file_header(self.database_id, generation);
        let cipher = SegmentPreamble::read(&header, file, vfs, path)?.cipher;
        self.ciphers.lock().extend(cipher.clone().map(|cipher| (generation, cipher)));
        Ok(cipher)
    }

    /// The path of a segment, for error messages.
    pub fn segment_path(&self, generation: u64) -> PathBuf {
        self.dir.join(segment_name(generation))
    }

    /// Prevents the recycling of segments until the returned value is dropped. Call this before
    /// looking up frame positions, so that the frames still exist when they are read.
    pub fn pin_segments(&self) -> WalReadGuard<'_> {
        WalReadGuard { reader: self, _recycle_guard: self.recycle_lock.read() }
    }

    /// Calls [`WalWriter::retire`] when no reader is active.
    pub fn recycle_segments_before(
        &self,
        log: &mut WalWriter,
        before_generation: u64,
    ) -> Result<()> {
        let _recycle_guard = self.recycle_lock.write();
        for (generation, _) in log.segments() {
            if generation < before_generation {
                self.pool.evict(&self.segment_path(generation));
                self.ciphers.lock().remove(&generation);
            }
        }
        log.retire(before_generation)
    }
}

/// Permission to read frames. No segment is recycled while it exists.
#[derive(Debug)]
pub struct WalReadGuard<'a> {
    reader: &'a FrameReader,
    _recycle_guard: RwLockReadGuard<'a, ()>,
}

impl WalReadGuard<'_> {
    /// Reads the frames at `handles`, which must be in ascending order, and passes them to `on_frame`.
    /// Returns `corrupt` if a frame is missing or damaged.
    pub fn read(
        &self,
        handles: &[FrameHandle],
        on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    ) -> Result<()> {
        let mut rest = handles;
        let mut bytes = Vec::new();
        while !rest.is_empty() {
            let (span, remaining) = rest.split_at(span_len(rest));
            self.read_span(span, &mut bytes, on_frame)?;
            rest = remaining;
        }
        Ok(())
    }

    fn read_span(
        &self,
        span: &[FrameHandle],
        bytes: &mut Vec<u8>,
        on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    ) -> Result<()> {
        let (start, end) = (span[0].start, span[span.len() - 1].end());
        let path = self.reader.segment_path(start.generation);
        let file = self.reader.pool.get(&path, FileAccess::Read)?;
        let cipher = self.reader.cipher(start.generation, &*file, &path)?;
        bytes.resize((end - start.offset) as usize, 0);
        let eof_detail = "the segment ends before a frame that it contained";
        file.read_exact_at(bytes, start.offset).reading(&path, start.offset, eof_detail)?;
        for handle in span {
            let offset = (handle.start.offset - start.offset) as usize;
            let frame = &bytes[offset..offset + handle.size_bytes as usize];
            on_frame(decode_frame(frame, handle.start, &path, cipher.as_ref())?)?;
        }
        Ok(())
    }
}

/// Number of `handles` to read together, at least one.
fn span_len(handles: &[FrameHandle]) -> usize {
    let first = handles[0];
    let can_join = |pair: &[FrameHandle]| {
        let previous = pair[0];
        let next = pair[1];
        next.start.generation == first.start.generation
            && next.start.offset >= previous.end()
            && next.start.offset - previous.end() <= GAP_BYTES_MAX
            && next.end() - first.start.offset <= SPAN_BYTES_MAX
    };
    1 + handles.windows(2).take_while(|pair| can_join(pair)).count()
}

/// Verifies and decodes the frame in `bytes`, which was read at `start`.
fn decode_frame(
    bytes: &[u8],
    start: WalPosition,
    path: &Path,
    cipher: Option<&SegmentCipher>,
) -> Result<WalFrame> {
    let corrupt_error = |detail: &str| Error::corrupt(path, start.offset, detail);
    let header_bytes = bytes.first_chunk::<FRAME_HEADER_BYTES>();
    let header = WalFrameHeader::decode(
        header_bytes.ok_or_else(|| corrupt_error("incomplete frame header"))?,
    );
    let is_expected =
        header.generation == start.generation && header.frame_bytes() == Some(bytes.len());
    if !is_expected || !header.matches_checksum(bytes) {
        return Err(corrupt_error("a frame of the log no longer matches its checksum"));
    }
    header.decode_frame(bytes, start, cipher).map_err(|(code, detail)| match code {
        Code::Corrupt => corrupt_error(&detail),
        _ => Error::new(code, format!("{detail} ({} at byte {})", path.display(), start.offset)),
    })
}
