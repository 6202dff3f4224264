//! The bytes of an object in the archive, and its entry in a *stub*, the file that replaces an archived
//! segment. An erasure or a new key makes the next *generation* of an object. An object describes itself, so a
//! replica can check one that another has sent.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::ArchivedSegments;
use crate::archive::Archive;
use crate::disk::encryption::{BackupKey, WrappedKey};
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::disk::{Vfs, VfsFile};
use crate::error::{Code, Error, Result};
use crate::ledger::LedgerOptions;
use crate::ledger::erasure::block::BlockEraser;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::leaf::LedgerBodySlot;
use crate::ledger::inspect::{BlockInspection, inspect_block};
use crate::ledger::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES};
use crate::proof::{Hash, Positions};

const MAGIC: [u8; 8] = *b"BDBARCH1";
/// An upper bound for the length of the magic and a wrapped key.
pub(super) const HEADER_BYTES_MAX: u64 = 512;
/// An object ends with the block that gives it this size before compression. It is in memory while it is sent or
/// erased.
const OBJECT_BYTES: u64 = 8 << 20;
/// A full object has at most so many chunks.
const OBJECT_CHUNKS_MAX: u64 = 64;
/// The last generation. It has no documents.
pub(super) const PURGED_GENERATION: u32 = u32::MAX;

/// The entry of an object in a stub.
#[derive(Clone, Debug)]
pub(super) struct StubObject {
    pub first_seq: u64,
    pub end_seq: u64,
    pub generation: u32,
    /// `None` if it is not encrypted.
    // The archive uses the same kind of key as backups.
    pub key: Option<BackupKey>,
    /// See [`ObjectContents::digest`].
    pub digest: Hash,
    /// The runs of [`ObjectContents::erased_with_headers`].
    pub missing_document_runs: Vec<(u64, u64)>,
    pub chunks: Vec<StubChunk>,
}

/// The entry of a chunk.
#[derive(Clone, Copy, Debug)]
pub(super) struct StubChunk {
    pub first_seq: u64,
    pub first_block: u64,
    /// The time of its last block.
    pub last_time_us: i64,
    /// The length of its blocks.
    pub block_bytes: u32,
    /// Its length in the object. The first chunk includes the header of the object.
    pub stored_bytes: u32,
    /// The SHA-256 of these bytes.
    pub hash: Hash,
}

impl_binary_field! {
    StubObject { first_seq, end_seq, generation, key, digest, missing_document_runs, chunks }
    StubChunk { first_seq, first_block, last_time_us, block_bytes, stored_bytes, hash }
}

/// A block in memory.
#[derive(Clone, Debug)]
pub(super) struct ObjectBlock {
    pub head: BlockHead,
    pub bytes: Bytes,
}

/// The beginning of an object, and the key that it contains.
#[derive(Clone, Debug)]
pub(super) struct ObjectHeader {
    bytes: Bytes,
    pub key: Option<BackupKey>,
}

/// The decoded parts of an object.
pub(super) struct UnpackedObject {
    pub header: ObjectHeader,
    pub chunks: Vec<StubChunk>,
    pub blocks: Vec<ObjectBlock>,
}

/// Summarizes the blocks of an object: the digest of their leaves, and which leaves still have a document.
#[derive(Clone, Debug, Default)]
pub(super) struct ObjectContents {
    hasher: Sha256,
    /// The leaves with a document.
    pub present_documents: Positions,
    /// The leaves whose documents are erased.
    pub erased: Positions,
    /// The erased leaves, plus each block header that directly follows one. This joins adjacent runs.
    pub erased_with_headers: Positions,
}

impl StubObject {
    pub fn seqs(&self) -> Range<u64> {
        self.first_seq..self.end_seq
    }

    /// The length of the object in the archive.
    pub fn stored_bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.stored_bytes)).sum()
    }

    pub fn is_purged(&self) -> bool {
        self.generation == PURGED_GENERATION
    }

    /// Whether `bytes` match the hashes of all chunks.
    pub fn matches_hashes(&self, mut bytes: &[u8]) -> bool {
        let matches_next_chunk = |chunk: &StubChunk| {
            bytes
                .split_off(..chunk.stored_bytes as usize)
                .is_some_and(|it| Sha256::digest(it)[..] == chunk.hash)
        };
        self.chunks.iter().all(matches_next_chunk) && bytes.is_empty()
    }

    /// The blocks in the `stored` bytes of one of its chunks. `None` if these differ from the hash.
    pub fn decode_chunk(&self, chunk: &StubChunk, stored: &[u8]) -> Option<Bytes> {
        if Sha256::digest(stored)[..] != chunk.hash {
            return None;
        }
        let overhead_bytes = if self.key.is_some() { BackupKey::OVERHEAD_BYTES } else { 0 };
        let payload =
            &stored[stored.len().checked_sub(chunk.block_bytes as usize + overhead_bytes)?..];
        match &self.key {
            Some(key) => key.decrypt(payload).map(Bytes::from),
            // Copy, because a slice would keep all chunks of the same fetch in memory.
            None => Some(Bytes::copy_from_slice(payload)),
        }
    }
}

impl ObjectHeader {
    fn new(keys: Option<(BackupKey, WrappedKey)>) -> ObjectHeader {
        let (key, wrapped) = keys.unzip();
        let mut bytes = Vec::new();
        (MAGIC, wrapped).encode_to(&mut bytes);
        ObjectHeader { bytes: bytes.into(), key }
    }
}

/// Removes the header from the front of the object at `path`, and returns its key.
fn take_header(object: &mut &[u8], path: &Path) -> Result<Option<WrappedKey>> {
    match <([u8; 8], Option<WrappedKey>)>::decode_from(object) {
        Some((MAGIC, wrapped)) => Ok(wrapped),
        _ => Err(Error::corrupt(path, 0, "the object is malformed")),
    }
}

impl ObjectContents {
    /// Adds the next block, which has no faults.
    pub fn add(&mut self, head: &BlockHead, inspection: &BlockInspection) {
        inspection.hashes.iter().flatten().for_each(|hash| self.hasher.update(hash));
        self.hasher.update(head.hash());
        for leaf in &inspection.leaves {
            if matches!(leaf.body_slot, LedgerBodySlot::Live { .. }) {
                self.present_documents.push_last(leaf.seq);
            } else {
                self.erased.push_last(leaf.seq);
                self.erased_with_headers.push_last(leaf.seq);
            }
        }
        if self.erased_with_headers.last().is_some_and(|last| last + 2 == head.end_seq()) {
            self.erased_with_headers.push_last(head.end_seq() - 1);
        }
    }

    /// The SHA-256 of the hashes of all leaves. It is the same for all generations.
    pub fn digest(&self) -> Hash {
        self.hasher.clone().finalize().into()
    }

    /// Whether one of the leaves in `to_erase` has its document.
    pub fn has_any_document(&self, to_erase: &Positions) -> bool {
        self.present_documents
            .runs()
            .iter()
            .any(|(first, last)| to_erase.overlaps(*first, last + 1))
    }
}

/// Packs blocks into objects and takes these apart, with the keys of the folder.
pub(super) struct ObjectCodec<'a> {
    vfs: &'a dyn Vfs,
    /// A file that has the master key of the folder.
    first_segment_path: PathBuf,
    collection_id: [u8; 16],
    options: LedgerOptions,
}

impl<'a> ArchivedSegments<'a> {
    pub(super) fn codec(&self) -> ObjectCodec<'a> {
        let files = self.files;
        let options = self.files.options();
        let vfs = &**files.pool().vfs();
        let first_segment_path = files.segment_path(1);
        ObjectCodec { vfs, first_segment_path, collection_id: files.collection_id(), options }
    }
}

impl ObjectCodec<'_> {
    /// The size of a full object before compression. Tests with small segments get small objects.
    pub fn object_bytes(&self) -> u64 {
        self.options.segment_bytes.min(OBJECT_BYTES)
    }

    /// The header of a new object. It has a new key if the folder is encrypted.
    pub fn new_header(&self) -> Result<ObjectHeader> {
        Ok(ObjectHeader::new(self.next_key(None)?))
    }

    /// A header with a new key, if the object at `path` that begins with `object_start` lacks the master key of
    /// the folder.
    pub fn header_with_renewed_key(
        &self,
        mut object_start: &[u8],
        path: &Path,
    ) -> Result<Option<ObjectHeader>> {
        let keys = self.next_key(take_header(&mut object_start, path)?.as_ref())?;
        Ok(keys.map(|keys| ObjectHeader::new(Some(keys))))
    }

    fn next_key(&self, current: Option<&WrappedKey>) -> Result<Option<(BackupKey, WrappedKey)>> {
        let encryption = self.vfs.encryption();
        let path = &self.first_segment_path;
        Ok(encryption.map(|it| it.next_backup_key(path, current)).transpose()?.flatten())
    }

    /// The object with these blocks.
    pub fn pack(
        &self,
        archive: &Archive,
        header: &ObjectHeader,
        blocks: &[ObjectBlock],
    ) -> Result<Bytes> {
        let random = archive.random();
        let chunk_bytes = self.object_bytes() / OBJECT_CHUNKS_MAX;
        let mut object = header.bytes.to_vec();
        let mut chunk = Vec::new();
        for (index, block) in blocks.iter().enumerate() {
            chunk.extend_from_slice(&block.bytes);
            if chunk.len() as u64 >= chunk_bytes || index + 1 == blocks.len() {
                let plain = std::mem::take(&mut chunk);
                let payload = match &header.key {
                    Some(key) => key.encrypt(random, plain),
                    None => plain,
                };
                Bytes::from(payload).encode_to(&mut object);
            }
        }
        Ok(object.into())
    }

    /// Decodes the object at `path`. It first tries `known_key`, the key of the generation in a stub. If that fails,
    /// it unwraps the object's own key with a master key.
    pub fn unpack(
        &self,
        object: &Bytes,
        path: &Path,
        known_key: Option<&BackupKey>,
    ) -> Result<UnpackedObject> {
        let mut rest = &object[..];
        let malformed_error =
            |offset: usize| Error::corrupt(path, offset as u64, "the object is malformed");
        let wrapped = take_header(&mut rest, path)?;
        let first_payload = <Bytes as BinaryField>::decode_from(&mut &rest[..]).unwrap_or_default();
        let key = match (wrapped, known_key.filter(|key| key.decrypt(&first_payload).is_some())) {
            (None, _) => None,
            (Some(_), Some(known_key)) => Some(known_key.clone()),
            (Some(wrapped), None) => Some(self.unwrap_key(&wrapped, path)?),
        };
        let header = ObjectHeader { bytes: object.slice(..object.len() - rest.len()), key };
        let mut chunks = Vec::new();
        let mut blocks = Vec::<ObjectBlock>::new();
        let mut start = 0;
        while !rest.is_empty() {
            let length = u32::decode_from(&mut rest).ok_or_else(|| malformed_error(start))?;
            let payload;
            (payload, rest) =
                rest.split_at_checked(length as usize).ok_or_else(|| malformed_error(start))?;
            let plain = match &header.key {
                Some(key) => key.decrypt(payload).ok_or_else(|| malformed_error(start))?.into(),
                None => object.slice_ref(payload),
            };
            let first_block_index = blocks.len();
            let end = object.len() - rest.len();
            split_blocks(&plain, path, &mut blocks).map_err(|_| malformed_error(start))?;
            let (first, last) = blocks
                .get(first_block_index)
                .zip(blocks.last())
                .ok_or_else(|| malformed_error(start))?;
            chunks.push(StubChunk {
                first_seq: first.head.first_seq(),
                first_block: first.head.id(),
                last_time_us: last.head.header().timestamp,
                block_bytes: plain.len() as u32,
                stored_bytes: (end - start) as u32,
                hash: Sha256::digest(&object[start..end]).into(),
            });
            start = end;
        }
        Ok(UnpackedObject { header, chunks, blocks })
    }

    fn unwrap_key(&self, wrapped: &WrappedKey, path: &Path) -> Result<BackupKey> {
        let unwrapped = self.vfs.encryption().map(|it| it.open_backup_key(wrapped));
        unwrapped.transpose()?.flatten().ok_or_else(|| {
            let detail = format!(
                "{} is encrypted with the master key {}, which this node lacks; all nodes with one archive need the same master keys",
                path.display(),
                wrapped.master_key_id
            );
            Error::new(Code::Unavailable, detail)
        })
    }

    /// Hashes the blocks of the object at `path`.
    pub fn inspect_blocks(&self, blocks: &[ObjectBlock], path: &Path) -> Result<ObjectContents> {
        let mut contents = ObjectContents::default();
        for block in blocks {
            contents.add(&block.head, &self.inspect_block(block, path)?);
        }
        Ok(contents)
    }

    /// Reads and hashes one block of the object at `path`.
    pub fn inspect_block(&self, block: &ObjectBlock, path: &Path) -> Result<BlockInspection> {
        self.inspect_in_window(block, &mut memory_window(&block.bytes, path)?)
    }

    fn inspect_in_window(
        &self,
        ObjectBlock { head, .. }: &ObjectBlock,
        window: &mut FileWindow,
    ) -> Result<BlockInspection> {
        let inspection = inspect_block(window, 0, head, self.collection_id);
        let is_hash_valid =
            head.hash() == head.header().hash(self.collection_id, head.end_seq() - 1);
        if inspection.faults.is_empty() && is_hash_valid {
            return Ok(inspection);
        }
        Err(Error::corrupt(window.path(), 0, format!("block {} is damaged", head.id())))
    }

    /// The blocks of the object at `path` without the documents in `to_erase`.
    pub fn erase_documents(
        &self,
        blocks: &[ObjectBlock],
        path: &Path,
        to_erase: &Positions,
    ) -> Result<Vec<ObjectBlock>> {
        let should_erase = |seq| to_erase.contains(seq);
        let mut rewritten_blocks = Vec::new();
        let mut eraser = BlockEraser::new(self.options.clone(), &should_erase);
        for block in blocks {
            if !to_erase.overlaps(block.head.first_seq(), block.head.end_seq() - 1) {
                rewritten_blocks.push(block.clone());
                continue;
            }
            let window = &mut memory_window(&block.bytes, path)?;
            let leaves = self.inspect_in_window(block, window)?.leaves;
            let bytes = eraser.rebuild_block(window, 0, &block.head, &leaves)?;
            split_blocks(&bytes.into(), path, &mut rewritten_blocks)?;
        }
        Ok(rewritten_blocks)
    }
}

/// Adds the blocks in `bytes` to `blocks`.
fn split_blocks(bytes: &Bytes, path: &Path, blocks: &mut Vec<ObjectBlock>) -> Result<()> {
    let mut window = memory_window(bytes, path)?;
    let mut start = 0;
    while start < bytes.len() {
        let head = window.read_head(start as u64, bytes.len() as u64)?;
        let end = start + head.block_bytes() as usize;
        blocks.push(ObjectBlock { head, bytes: bytes.slice(start..end) });
        start = end;
    }
    Ok(())
}

fn memory_window(bytes: &Bytes, path: &Path) -> Result<FileWindow> {
    FileWindow::new(Arc::new(BytesFile(bytes.clone())), path.to_owned(), HEAD_SCAN_BYTES)
}

/// Bytes that are read as a file.
#[derive(Debug)]
struct BytesFile(Bytes);

impl VfsFile for BytesFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        Ok(read_slice_at(&self.0, offset, buf))
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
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

/// Fills the beginning of `buf` with `bytes` from `offset` on. Returns the number of bytes.
pub(super) fn read_slice_at(bytes: &[u8], offset: u64, buf: &mut [u8]) -> usize {
    let rest =
        usize::try_from(offset).ok().and_then(|start| bytes.get(start..)).unwrap_or_default();
    let count = rest.len().min(buf.len());
    buf[..count].copy_from_slice(&rest[..count]);
    count
}
