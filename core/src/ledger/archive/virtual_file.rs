//! Presents an archived segment as a read-only file: the header of its stub, the blocks of its chunks, and a footer
//! that indexes these chunks. So the readers of a ledger need not know about the archive. The stub is the
//! small local file that replaces an archived segment. It lists the objects in the store, each of which
//! consists of chunks of whole blocks.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::ArchivedSegments;
use super::object::{StubChunk, StubObject, read_slice_at};
use super::prefix::ArchivePrefix;
use super::refresh::StaleSegments;
use super::stub::{Stub, StubOutline};
use super::verify::OBJECT_CHANGED_MESSAGE;
use crate::archive::Archive;
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::format::footer::{SegmentTrailer, TRAILER_BYTES};
use crate::ledger::write::recover::parse_segment_number;

/// An open archived segment.
#[derive(Debug)]
struct ArchivedFile {
    /// The stub on disk.
    stub_file: Arc<dyn VfsFile>,
    /// The number of the segment in its ledger.
    number: u32,
    /// The path of the stub, which errors name.
    path: PathBuf,
    /// The file header, as read from the stub.
    header: [u8; HEADER_BYTES],
    /// The trailer that readers see. It also gives the length of the file.
    trailer: SegmentTrailer,
    /// Fetches and caches the chunks. With `None`, a read of a block fails with `unsupported`.
    archive: Option<Arc<Archive>>,
    /// A fetch adds this segment here if it finds that a later generation has replaced an object.
    stale_segments: Arc<Mutex<StaleSegments>>,
    /// Loaded on first use, because a search among the segments needs only their trailers.
    layout: OnceLock<VirtualFileLayout>,
    /// The location of the objects. The first fetch resolves it.
    prefix: OnceLock<ArchivePrefix>,
    /// The offset after the chunks that were fetched last. A reader that continues there is scanning.
    last_fetch_end_offset: AtomicU64,
}

/// Where the parts of the file are.
#[derive(Debug)]
struct VirtualFileLayout {
    stub: Arc<Stub>,
    footer: Vec<u8>,
    chunks: Vec<ChunkLocation>,
}

/// The position of a chunk.
#[derive(Clone, Copy, Debug)]
struct ChunkLocation {
    /// The indexes of its object in the stub, and of the chunk in this object.
    object_index: usize,
    chunk_index: usize,
    /// The offset of its blocks in the file.
    offset: u64,
    /// The offset of its stored bytes in the object.
    stored_offset: u64,
}

impl VirtualFileLayout {
    fn new(stub: Arc<Stub>) -> VirtualFileLayout {
        let mut chunks = Vec::new();
        let mut offset = HEADER_BYTES as u64;
        for (object_index, object) in stub.objects.iter().enumerate() {
            let mut stored_offset = 0;
            for (chunk_index, chunk) in object.chunks.iter().enumerate() {
                chunks.push(ChunkLocation { object_index, chunk_index, offset, stored_offset });
                offset += u64::from(chunk.block_bytes);
                stored_offset += u64::from(chunk.stored_bytes);
            }
        }
        VirtualFileLayout { footer: stub.footer(), stub, chunks }
    }

    /// The chunk with the byte at `offset`, which must be among the blocks.
    fn chunk_at(&self, offset: u64) -> (ChunkLocation, &StubObject, &StubChunk) {
        let location = self.chunks[self.chunks.partition_point(|chunk| chunk.offset <= offset) - 1];
        let object = &self.stub.objects[location.object_index];
        (location, object, &object.chunks[location.chunk_index])
    }
}

impl ArchivedSegments<'_> {
    /// Returns a virtual segment file if `file`, just opened at `path`, is a stub. Otherwise returns `file` itself.
    pub(in crate::ledger) fn wrap_if_stub(
        &self,
        path: &Path,
        file: Arc<dyn VfsFile>,
    ) -> Result<Arc<dyn VfsFile>> {
        let view = self.files.current_view();
        let number = path.file_name().and_then(|name| parse_segment_number(name.to_str()?));
        let Some(number) = number.filter(|number| *number as usize <= view.finished_segments.len())
        else {
            return Ok(file);
        };
        let mut header = [0; HEADER_BYTES];
        match file.read_exact_at(&mut header, 0).reading(path, 0, "") {
            Ok(()) if self.files.file_headers.is_stub_header(number, &header) => {}
            // The reader of the header reports its damage.
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            _ => return Ok(file),
        }
        if view.finished_segments[number as usize - 1]
            .get()
            .is_some_and(|segment| segment.stub_summary.is_none())
        {
            let detail =
                "the segment has moved to the archive since it was read; open the database again";
            return Err(Error::corrupt(path, 0, detail));
        }
        let refreshed = self.stub_state.refreshed_stubs.lock().get(&number).cloned();
        self.virtual_file(number, file, refreshed)
    }

    /// Opens the archived segment `number` as a virtual file. If `stub` is given, it overrides the content of
    /// `stub_file`.
    pub(super) fn virtual_file(
        &self,
        number: u32,
        stub_file: Arc<dyn VfsFile>,
        stub: Option<Arc<Stub>>,
    ) -> Result<Arc<dyn VfsFile>> {
        let path = self.files.segment_path(number);
        let mut header = [0; HEADER_BYTES];
        stub_file.read_exact_at(&mut header, 0).during("read", &path)?;
        let trailer = match &stub {
            Some(stub) => stub.outline.trailer,
            None => StubOutline::read(&*stub_file, &path)?.trailer,
        };
        Ok(Arc::new(ArchivedFile {
            stub_file,
            number,
            path,
            header,
            trailer,
            archive: self.files.pool().archive().cloned(),
            stale_segments: self.stub_state.stale_segments.clone(),
            layout: stub.map(VirtualFileLayout::new).map_or_else(OnceLock::new, OnceLock::from),
            prefix: OnceLock::new(),
            last_fetch_end_offset: AtomicU64::new(0),
        }))
    }
}

impl ArchivedFile {
    fn file_bytes(&self) -> u64 {
        self.trailer.footer_offset + self.trailer.footer_bytes()
    }

    fn layout(&self) -> Result<&VirtualFileLayout> {
        if let Some(layout) = self.layout.get() {
            return Ok(layout);
        }
        let layout = VirtualFileLayout::new(Arc::new(Stub::read(&*self.stub_file, &self.path)?));
        Ok(self.layout.get_or_init(|| layout))
    }

    /// Reads up to the end of the header, of a chunk or of the file.
    fn read_region(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        if offset < HEADER_BYTES as u64 {
            return Ok(read_slice_at(&self.header, offset, buf));
        }
        if let Some(trailer_offset) = offset.checked_sub(self.file_bytes() - TRAILER_BYTES as u64) {
            return Ok(read_slice_at(&self.trailer.encode(), trailer_offset, buf));
        }
        let layout = self.layout()?;
        if let Some(offset_in_footer) = offset.checked_sub(self.trailer.footer_offset) {
            return Ok(read_slice_at(&layout.footer, offset_in_footer, buf));
        }
        let archive = self.archive.as_ref().ok_or_else(|| {
            Error::new(Code::Unsupported, format!("{} is archived", self.path.display()))
        })?;
        let (location, object, chunk) = layout.chunk_at(offset);
        let blocks = match archive.cache().get(&chunk.hash) {
            Some(blocks) => blocks,
            None => {
                archive.back_off_on_outage(self.fetch(archive, &layout.stub, object, location))?
            }
        };
        Ok(read_slice_at(&blocks, offset - location.offset, buf))
    }

    /// Fetches the chunk at `location` with one request, and returns its blocks. During a scan, the same request also
    /// fetches and caches the rest of the object.
    fn fetch(
        &self,
        archive: &Archive,
        stub: &Stub,
        object: &StubObject,
        location: ChunkLocation,
    ) -> Result<Bytes> {
        let prefix = match self.prefix.get() {
            Some(prefix) => prefix,
            None => {
                let prefix = ArchivePrefix::for_stub(archive, stub)?;
                self.prefix.get_or_init(|| prefix)
            }
        };
        let is_scan = self.last_fetch_end_offset.load(Ordering::Relaxed) == location.offset;
        let chunks = &object.chunks[location.chunk_index..if is_scan {
            object.chunks.len()
        } else {
            location.chunk_index + 1
        }];
        let total_bytes = |bytes: fn(&StubChunk) -> u32| {
            chunks.iter().map(|it| u64::from(bytes(it))).sum::<u64>()
        };
        let range = location.stored_offset
            ..location.stored_offset + total_bytes(|chunk| chunk.stored_bytes);
        let on_replaced = || {
            let mut stale_segments = self.stale_segments.lock();
            stale_segments.refresh_error.take().map_or(Ok(()), Err)?;
            stale_segments.segment_numbers.insert(self.number);
            Ok(())
        };
        let (stored, object_bytes) = prefix.read_range(object, range, &on_replaced)?;
        let changed_error =
            |offset| Error::corrupt(&prefix.path(object), offset, OBJECT_CHANGED_MESSAGE);
        if object_bytes != object.stored_bytes() {
            return Err(changed_error(object_bytes.min(object.stored_bytes())));
        }
        let mut rest = &stored[..];
        let mut first_blocks = None;
        for chunk in chunks {
            let Some((stored, remaining)) = rest.split_at_checked(chunk.stored_bytes as usize)
            else {
                break;
            };
            // The read that needs a later chunk reports its fault.
            let Some(blocks) = object.decode_chunk(chunk, stored) else { break };
            archive.cache().insert(chunk.hash, blocks.clone());
            first_blocks.get_or_insert(blocks);
            rest = remaining;
        }
        self.last_fetch_end_offset
            .store(location.offset + total_bytes(|chunk| chunk.block_bytes), Ordering::Relaxed);
        first_blocks.ok_or_else(|| changed_error(location.stored_offset))
    }
}

impl VfsFile for ArchivedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.read_region(&mut buf[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(filled)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file_bytes())
    }

    fn archive_chunk_end(&self, offset: u64) -> Option<u64> {
        if offset < HEADER_BYTES as u64 {
            return Some(HEADER_BYTES as u64);
        }
        // Without a layout, the read reports the damage.
        let layout = (offset < self.trailer.footer_offset).then(|| self.layout().ok()).flatten();
        Some(layout.map_or(self.file_bytes(), |layout| {
            let (location, _, chunk) = layout.chunk_at(offset);
            location.offset + u64::from(chunk.block_bytes)
        }))
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
