//! The file that replaces an archived segment. It has the file header of the segment, and then two equal
//! halves, because one damaged byte must not cost the whole segment. Each half has the outline, which is the
//! metadata of the whole segment, and the list of the objects.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::ArchivedSegments;
use super::object::StubObject;
use crate::disk::damage::none_if_corrupt;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::disk::header::HEADER_BYTES;
use crate::disk::{FileAccess, VfsFile};
use crate::error::{Code, Error, IoResultExt, Reason, Result};
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::format::leaf::LeafTotals;
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::tree::tiles::HALF_TILE_WIDTH;
use crate::ledger::view::{FinishedSegment, LedgerView};
use crate::ledger::write::append::Appender;
use crate::proof::{Hash, Positions};

/// The length and the checksum before each part of a half.
const PART_HEADER_BYTES: u64 = 8;

/// The metadata of the whole segment in a stub.
#[derive(Clone, Debug)]
pub(super) struct StubOutline {
    /// The trailer that readers see. Its index has one entry for each chunk.
    pub trailer: SegmentTrailer,
    /// The hash of the block before the segment.
    pub previous_hash: Hash,
    pub totals: LeafTotals,
    /// The hashes of the leaves from [`first_stub_hash_seq`] on.
    pub trailing_leaf_hashes: Vec<Hash>,
    /// The address to which the objects were sent.
    pub store_address: String,
    /// The folder of the objects in that object store.
    pub prefix: String,
    /// The length of the objects.
    pub stored_bytes: u64,
}

/// The content of a stub.
#[derive(Clone, Debug)]
pub(super) struct Stub {
    /// The summary of the segment, which can be read without the list of the objects.
    pub outline: StubOutline,
    /// The objects that hold the blocks of the segment, in their order.
    pub objects: Vec<StubObject>,
}

/// What a ledger keeps in memory of an archived segment.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) struct StubSummary {
    /// The length of the stub.
    pub stub_bytes: u64,
    /// The length of the objects.
    pub stored_bytes: u64,
    /// The time of the last block.
    pub last_time_us: i64,
}

impl_binary_field! {
    SegmentTrailer { footer_offset, index_entry_count, first_block, block_count, first_seq, end_seq, head_hash, is_purged }
    LeafTotals { record_count, key_count, body_bytes, last_time_us, raw_bytes }
    StubOutline { trailer, previous_hash, totals, trailing_leaf_hashes, store_address, prefix, stored_bytes }
    Stub { outline, objects }
}

/// The sequence number from which the stub of a segment with the leaves `seqs` stores leaf hashes. These last leaves
/// do not fill a subtree, so no tile has their root until more leaves are added.
pub(super) fn first_stub_hash_seq(seqs: Range<u64>) -> u64 {
    // A tile is a stored group of Merkle hashes. The subtree has half as many leaves as a tile has hashes.
    (seqs.end - seqs.end % HALF_TILE_WIDTH).max(seqs.start)
}

impl StubOutline {
    fn summary(&self, stub_bytes: u64) -> StubSummary {
        StubSummary {
            stub_bytes,
            stored_bytes: self.stored_bytes,
            last_time_us: self.totals.last_time_us,
        }
    }

    /// Reads only the outline of the stub in `file`.
    pub fn read(file: &dyn VfsFile, path: &Path) -> Result<StubOutline> {
        read_either_half(file, path, |mut offset| read_part(file, path, &mut offset))
    }
}

impl Stub {
    /// The stub of a segment with these objects. It completes the parts of `outline` that follow from them.
    pub fn new(mut outline: StubOutline, objects: Vec<StubObject>) -> Stub {
        let chunks = || objects.iter().flat_map(|object| &object.chunks);
        let block_bytes: u64 = chunks().map(|chunk| u64::from(chunk.block_bytes)).sum();
        outline.trailer.footer_offset = HEADER_BYTES as u64 + block_bytes;
        outline.trailer.index_entry_count = chunks().count() as u64;
        outline.trailer.is_purged = objects.iter().all(StubObject::is_purged);
        outline.stored_bytes = objects.iter().map(StubObject::stored_bytes).sum();
        Stub { outline, objects }
    }

    /// The footer that readers see.
    pub fn footer(&self) -> Vec<u8> {
        let mut index = SparseIndex::default();
        let mut offset = HEADER_BYTES as u64;
        for chunk in self.objects.iter().flat_map(|object| &object.chunks) {
            index.add_ignoring_stride(BlockIndexEntry {
                first_seq: chunk.first_seq,
                block_id: chunk.first_block,
                offset,
            });
            offset += u64::from(chunk.block_bytes);
        }
        index.encode_footer(&self.outline.trailer)
    }

    /// The leaves whose documents are in no object.
    pub fn missing_documents(&self) -> Positions {
        Positions::from_runs(
            self.objects.iter().flat_map(|object| object.missing_document_runs.iter().copied()),
        )
    }

    /// The leaves of the first chunk that ends at or after `time_us`.
    pub fn seqs_around(&self, time_us: i64) -> Range<u64> {
        let chunks = self.objects.iter().flat_map(|object| &object.chunks);
        let later_chunks = chunks.skip_while(|chunk| chunk.last_time_us < time_us);
        let mut first_seqs = later_chunks.map(|chunk| chunk.first_seq);
        let end_seq = self.outline.trailer.end_seq;
        first_seqs.next().unwrap_or(end_seq)..first_seqs.next().unwrap_or(end_seq)
    }

    fn encode(&self, header: &[u8]) -> Vec<u8> {
        let mut half = Vec::new();
        encode_part(&self.outline, &mut half);
        encode_part(&self.objects, &mut half);
        [header, &half, &half].concat()
    }

    /// Reads the stub in `file`.
    pub fn read(file: &dyn VfsFile, path: &Path) -> Result<Stub> {
        read_either_half(file, path, |offset| Stub::read_half(file, path, offset))
    }

    fn read_half(file: &dyn VfsFile, path: &Path, mut offset: u64) -> Result<Stub> {
        let outline = read_part(file, path, &mut offset)?;
        Ok(Stub { outline, objects: read_part(file, path, &mut offset)? })
    }
}

fn encode_part(value: &impl BinaryField, out: &mut Vec<u8>) {
    let mut body = Vec::new();
    value.encode_to(&mut body);
    (body.len() as u32, crc32c::crc32c(&body)).encode_to(out);
    out.extend_from_slice(&body);
}

fn damaged_stub_error(path: &Path, offset: u64) -> Error {
    Error::corrupt(path, offset, "the stub of an archived segment is damaged")
        .with_reason(Reason::StubDamaged)
}

/// Reads the part at `offset`, and advances `offset` to its end.
fn read_part<T: BinaryField>(file: &dyn VfsFile, path: &Path, offset: &mut u64) -> Result<T> {
    let start = *offset;
    let damage_error = || damaged_stub_error(path, start);
    let read = |bytes: &mut [u8], position: u64| match file.read_exact_at(bytes, position) {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Err(damage_error()),
        read => read.during("read", path),
    };
    let mut part_header = [0; PART_HEADER_BYTES as usize];
    read(&mut part_header, start)?;
    let (length, checksum) =
        <(u32, u32)>::decode_from(&mut &part_header[..]).ok_or_else(damage_error)?;
    *offset += PART_HEADER_BYTES + u64::from(length);
    if *offset > file.size().during("size", path)? {
        return Err(damage_error());
    }
    let mut body = vec![0; length as usize];
    read(&mut body, start + PART_HEADER_BYTES)?;
    let mut rest = &body[..];
    let value = (crc32c::crc32c(&body) == checksum).then(|| T::decode_from(&mut rest)).flatten();
    value.filter(|_| rest.is_empty()).ok_or_else(damage_error)
}

/// The offsets of the two halves.
fn half_offsets(file: &dyn VfsFile, path: &Path) -> Result<[u64; 2]> {
    let first = HEADER_BYTES as u64;
    Ok([first, first + file.size().during("size", path)?.saturating_sub(first) / 2])
}

fn read_either_half<T>(
    file: &dyn VfsFile,
    path: &Path,
    read: impl Fn(u64) -> Result<T>,
) -> Result<T> {
    let [first, second] = half_offsets(file, path)?;
    none_if_corrupt(read(first))?.map_or_else(|| read(second), Ok)
}

impl ArchivedSegments<'_> {
    /// The file of segment `number` as it is on disk.
    fn open_stub(&self, number: u32) -> Result<(Arc<dyn VfsFile>, std::path::PathBuf)> {
        let path = self.files.segment_path(number);
        Ok((self.files.pool().vfs().open(&path, FileAccess::Read).during("open", &path)?, path))
    }

    /// The stub of the archived segment `number`.
    pub(super) fn stub(&self, number: u32) -> Result<Stub> {
        let (file, path) = self.open_stub(number)?;
        Stub::read(&*file, &path)
    }

    /// Reads the outline of the archived segment `number`.
    pub(super) fn outline(&self, number: u32) -> Result<StubOutline> {
        let (file, path) = self.open_stub(number)?;
        StubOutline::read(&*file, &path)
    }

    /// Reads the summary of the archived segment `number`.
    pub(in crate::ledger) fn summary(&self, number: u32) -> Result<StubSummary> {
        let (file, path) = self.open_stub(number)?;
        Ok(StubOutline::read(&*file, &path)?.summary(file.size().during("size", &path)?))
    }

    /// Returns `corrupt` unless both halves of the stub of segment `number` are intact, and nothing follows them.
    pub(in crate::ledger) fn check_stub(&self, number: u32) -> Result<()> {
        let (file, path) = self.open_stub(number)?;
        let [first, second] = half_offsets(&*file, &path)?;
        Stub::read_half(&*file, &path, first)?;
        let expected_bytes =
            Stub::read_half(&*file, &path, second)?.encode(&[0; HEADER_BYTES]).len() as u64;
        if file.size().during("size", &path)? == expected_bytes {
            Ok(())
        } else {
            Err(damaged_stub_error(&path, expected_bytes))
        }
    }

    /// Writes the stub of segment `number` again if one half is damaged. Returns the offset of the damage.
    pub(in crate::ledger) fn repair_stub(&self, number: u32) -> Result<Option<u64>> {
        let Err(error) = self.check_stub(number) else { return Ok(None) };
        let Some((_, offset)) = error.file_and_offset().filter(|_| error.code() == Code::Corrupt)
        else {
            return Err(error);
        };
        // The caller may have `rewrite_lock`. No other writer uses a file that it cannot read.
        self.install_stub(number, &self.stub(number)?)?;
        Ok(offset)
    }

    /// Writes and syncs the stub of segment `number` as the file `path`. Returns the segment that it will be.
    pub(super) fn write_stub(
        &self,
        path: &Path,
        number: u32,
        stub: &Stub,
    ) -> Result<FinishedSegment> {
        let bytes = stub.encode(&self.files.segment_header(number, SegmentKind::Stub)?);
        let write = || self.files.create_file(path, &bytes)?.sync_data().during("write", path);
        let archive = self.files.pool().archive();
        archive.map_or_else(write, |archive| archive.retry_with_reserved_space(write))?;
        Ok(self.segment_from_stub(number, stub, bytes.len() as u64))
    }

    /// The segment `number` that readers see through `stub`.
    pub(super) fn segment_from_stub(
        &self,
        number: u32,
        stub: &Stub,
        stub_bytes: u64,
    ) -> FinishedSegment {
        let segment = self.files.new_finished_segment(number, stub.outline.trailer);
        FinishedSegment { stub_summary: Some(stub.outline.summary(stub_bytes)), ..segment }
    }

    /// Replaces the file of the finished segment `number` by `stub`.
    pub(super) fn install_stub(&self, number: u32, stub: &Stub) -> Result<()> {
        self.replace_finished_segment(number, |temporary_path| {
            self.write_stub(temporary_path, number, stub)
        })
    }

    /// Replaces the file of the finished segment `number` by the one that `write` has written and synced.
    pub(super) fn replace_finished_segment(
        &self,
        number: u32,
        write: impl FnOnce(&Path) -> Result<FinishedSegment>,
    ) -> Result<()> {
        let temporary_path = self.files.temporary_path(number);
        let segment = write(&temporary_path).inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = self.files.pool().vfs().unlink(&temporary_path);
        })?;
        let appender = &mut *self.files.lock_appender();
        let _replace_guard = self.files.replace_lock.lock();
        self.files.rename_segment(&temporary_path, number)?;
        // A refreshed stub is one in memory that names newer objects than the stub file does.
        if self.stub_state.refreshed_stubs.lock().remove(&number).is_some() {
            // A reader may have opened the new file through that stub.
            self.files.pool().evict(&self.files.segment_path(number));
        }
        // The old file is gone, so the new view is needed also if this fails.
        let sync_result = self.files.sync_dir(self.files.dir());
        appender.mark_dir_dirty(sync_result.is_err());
        self.publish_replaced_segment(segment, appender);
        sync_result
    }

    /// Publishes a view with `segment` in the place of the one with its number. The caller has `replace_lock`.
    pub(super) fn publish_replaced_segment(
        &self,
        segment: FinishedSegment,
        appender: &mut Appender,
    ) {
        let mut view = LedgerView::clone(&self.files.current_view());
        let old_file_id = view.finished_segments[segment.number as usize - 1]
            .get()
            .map(|old_segment| old_segment.file_id);
        let stale_cache_ids: Vec<u64> =
            old_file_id.into_iter().chain([self.files.row_cache_id()]).collect();
        view.replace_segment(segment);
        view.file_replacement_count += 1;
        self.files.publish(view, appender);
        self.files.cache().evict_files(&stale_cache_ids);
    }
}
