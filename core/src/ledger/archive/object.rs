//! The bytes of an object, and its entry in a stub. An object describes itself, so a replica can check one that
//! another has sent.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::ArchivedSegments;
use crate::archive::Archive;
use crate::disk::encryption::{BackupKey, WrappedKey};
use crate::disk::fields::{Field, fields};
use crate::disk::{Vfs, VfsFile};
use crate::error::{Code, Error, Result};
use crate::ledger::LedgerOptions;
use crate::ledger::erasure::block::BlockEraser;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::leaf::Slot;
use crate::ledger::inspect::{Inspection, inspect};
use crate::ledger::read::window::{HOP_BYTES, Window};
use crate::proof::{Hash, Positions};

const MAGIC: [u8; 8] = *b"BDBARCH1";
/// An upper bound for the length of the magic and a wrapped key.
pub(super) const HEADER_BYTES_MAX: u64 = 512;
/// An object ends with the block that gives it this size before compression. It is in memory while it is sent or
/// erased.
const OBJECT_BYTES: u64 = 8 << 20;
/// A full object has at most so many chunks.
const CHUNKS_OF_OBJECT: u64 = 64;
/// The last generation. It has no documents.
pub(super) const PURGED: u32 = u32::MAX;

/// The entry of an object in a stub.
#[derive(Clone, Debug)]
pub(super) struct Object {
    pub first_seq: u64,
    pub end_seq: u64,
    pub generation: u32,
    /// `None` if it is not encrypted.
    pub key: Option<BackupKey>,
    /// See [`Facts::digest`].
    pub digest: Hash,
    /// The runs of [`Facts::missing`].
    pub missing: Vec<(u64, u64)>,
    pub chunks: Vec<Chunk>,
}

/// The entry of a chunk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk {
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

fields! {
    Object { first_seq, end_seq, generation, key, digest, missing, chunks }
    Chunk { first_seq, first_block, last_time_us, block_bytes, stored_bytes, hash }
}

/// A block in memory.
#[derive(Clone, Debug)]
pub(super) struct Block {
    pub head: BlockHead,
    pub bytes: Bytes,
}

/// The beginning of an object, and the key that it contains.
#[derive(Clone, Debug)]
pub(super) struct Header {
    bytes: Bytes,
    pub key: Option<BackupKey>,
}

/// The decoded parts of an object.
pub(super) struct Unpacked {
    pub header: Header,
    pub chunks: Vec<Chunk>,
    pub blocks: Vec<Block>,
}

/// Summarizes the blocks of an object: the digest of their leaves, and which leaves still have a document.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    hashes: Sha256,
    /// The leaves with a document.
    pub present: Positions,
    /// The leaves whose documents are erased.
    pub erased: Positions,
    /// The erased leaves, plus each block header that directly follows one. This joins adjacent runs.
    pub missing: Positions,
}

impl Object {
    pub fn seqs(&self) -> Range<u64> {
        self.first_seq..self.end_seq
    }

    /// The length of the object in the archive.
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.stored_bytes)).sum()
    }

    pub fn is_purged(&self) -> bool {
        self.generation == PURGED
    }

    /// Whether `bytes` match the hashes of all chunks.
    pub fn has_bytes(&self, mut bytes: &[u8]) -> bool {
        let is_next = |chunk: &Chunk| {
            bytes
                .split_off(..chunk.stored_bytes as usize)
                .is_some_and(|it| Sha256::digest(it)[..] == chunk.hash)
        };
        self.chunks.iter().all(is_next) && bytes.is_empty()
    }

    /// The blocks in the `stored` bytes of one of its chunks. `None` if these differ from the hash.
    pub fn blocks_of(&self, chunk: &Chunk, stored: &[u8]) -> Option<Bytes> {
        if Sha256::digest(stored)[..] != chunk.hash {
            return None;
        }
        let added = if self.key.is_some() { BackupKey::ADDED_BYTES } else { 0 };
        let payload = &stored[stored.len().checked_sub(chunk.block_bytes as usize + added)?..];
        match &self.key {
            Some(key) => key.decrypt(payload).map(Bytes::from),
            // Copy, because a slice would keep all chunks of the same fetch in memory.
            None => Some(Bytes::copy_from_slice(payload)),
        }
    }
}

impl Header {
    fn new(keys: Option<(BackupKey, WrappedKey)>) -> Header {
        let (key, wrapped) = keys.unzip();
        let mut bytes = Vec::new();
        (MAGIC, wrapped).put(&mut bytes);
        Header { bytes: bytes.into(), key }
    }
}

/// Removes the header from the front of the object at `path`, and returns its key.
fn take_header(object: &mut &[u8], path: &Path) -> Result<Option<WrappedKey>> {
    match <([u8; 8], Option<WrappedKey>)>::take(object) {
        Some((MAGIC, wrapped)) => Ok(wrapped),
        _ => Err(Error::corrupt(path, 0, "the object is malformed")),
    }
}

impl Facts {
    /// Adds the next block, which has no faults.
    pub fn add(&mut self, head: &BlockHead, found: &Inspection) {
        found.hashes.iter().flatten().for_each(|hash| self.hashes.update(hash));
        self.hashes.update(head.hash());
        for leaf in &found.leaves {
            if matches!(leaf.slot, Slot::Live { .. }) {
                self.present.push_last(leaf.seq);
            } else {
                self.erased.push_last(leaf.seq);
                self.missing.push_last(leaf.seq);
            }
        }
        if self.missing.last().is_some_and(|last| last + 2 == head.end_seq()) {
            self.missing.push_last(head.end_seq() - 1);
        }
    }

    /// The SHA-256 of the hashes of all leaves. It is the same for all generations.
    pub fn digest(&self) -> Hash {
        self.hashes.clone().finalize().into()
    }

    /// Whether one of the leaves in `to_erase` has its document.
    pub fn has_any(&self, due: &Positions) -> bool {
        self.present.runs().iter().any(|(first, last)| due.meets(*first, last + 1))
    }
}

/// Packs blocks into objects and takes these apart, with the keys of the folder.
pub(super) struct ObjectCodec<'a> {
    vfs: &'a dyn Vfs,
    /// A file that has the master key of the folder.
    first_segment: PathBuf,
    collection: [u8; 16],
    options: LedgerOptions,
}

impl<'a> ArchivedSegments<'a> {
    pub(super) fn codec(&self) -> ObjectCodec<'a> {
        let store = self.store;
        let options = self.store.options();
        let vfs = &**store.pool().vfs();
        let first_segment = store.segment_path(1);
        ObjectCodec { vfs, first_segment, collection: store.collection(), options }
    }
}

impl ObjectCodec<'_> {
    /// The size of a full object before compression. Tests with small segments get small objects.
    pub fn object_bytes(&self) -> u64 {
        self.options.segment_bytes.min(OBJECT_BYTES)
    }

    /// The header of a new object. It has a new key if the folder is encrypted.
    pub fn new_header(&self) -> Result<Header> {
        Ok(Header::new(self.next_key(None)?))
    }

    /// A header with a new key, if the object at `path` that begins with `start` lacks the master key of the folder.
    pub fn renewed_header(&self, mut start: &[u8], path: &Path) -> Result<Option<Header>> {
        let keys = self.next_key(take_header(&mut start, path)?.as_ref())?;
        Ok(keys.map(|keys| Header::new(Some(keys))))
    }

    fn next_key(&self, current: Option<&WrappedKey>) -> Result<Option<(BackupKey, WrappedKey)>> {
        let encryption = self.vfs.encryption();
        let path = &self.first_segment;
        Ok(encryption.map(|it| it.next_backup_key(path, current)).transpose()?.flatten())
    }

    /// The object with these blocks.
    pub fn pack(&self, archive: &Archive, header: &Header, blocks: &[Block]) -> Result<Bytes> {
        let random = archive.random();
        let chunk_bytes = self.object_bytes() / CHUNKS_OF_OBJECT;
        let mut object = header.bytes.to_vec();
        let mut chunk = Vec::new();
        for (at, block) in blocks.iter().enumerate() {
            chunk.extend_from_slice(&block.bytes);
            if chunk.len() as u64 >= chunk_bytes || at + 1 == blocks.len() {
                let plain = std::mem::take(&mut chunk);
                let payload = match &header.key {
                    Some(key) => key.encrypt(random, plain),
                    None => plain,
                };
                Bytes::from(payload).put(&mut object);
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
        known: Option<&BackupKey>,
    ) -> Result<Unpacked> {
        let mut rest = &object[..];
        let malformed = |at: usize| Error::corrupt(path, at as u64, "the object is malformed");
        let wrapped = take_header(&mut rest, path)?;
        let first = <Bytes as Field>::take(&mut &rest[..]).unwrap_or_default();
        let key = match (wrapped, known.filter(|key| key.decrypt(&first).is_some())) {
            (None, _) => None,
            (Some(_), Some(known)) => Some(known.clone()),
            (Some(wrapped), None) => Some(self.open_key(&wrapped, path)?),
        };
        let header = Header { bytes: object.slice(..object.len() - rest.len()), key };
        let mut chunks = Vec::new();
        let mut blocks = Vec::<Block>::new();
        let mut start = 0;
        while !rest.is_empty() {
            let length = u32::take(&mut rest).ok_or_else(|| malformed(start))?;
            let payload;
            (payload, rest) =
                rest.split_at_checked(length as usize).ok_or_else(|| malformed(start))?;
            let plain = match &header.key {
                Some(key) => key.decrypt(payload).ok_or_else(|| malformed(start))?.into(),
                None => object.slice_ref(payload),
            };
            let first = blocks.len();
            let end = object.len() - rest.len();
            split_blocks(&plain, path, &mut blocks).map_err(|_| malformed(start))?;
            let (first, last) =
                blocks.get(first).zip(blocks.last()).ok_or_else(|| malformed(start))?;
            chunks.push(Chunk {
                first_seq: first.head.first_seq(),
                first_block: first.head.id(),
                last_time_us: last.head.header().timestamp,
                block_bytes: plain.len() as u32,
                stored_bytes: (end - start) as u32,
                hash: Sha256::digest(&object[start..end]).into(),
            });
            start = end;
        }
        Ok(Unpacked { header, chunks, blocks })
    }

    fn open_key(&self, wrapped: &WrappedKey, path: &Path) -> Result<BackupKey> {
        let opened = self.vfs.encryption().map(|it| it.open_backup_key(wrapped));
        opened.transpose()?.flatten().ok_or_else(|| {
            let detail = format!(
                "{} is encrypted with the master key {}, which this node lacks; all nodes with one archive need the same master keys",
                path.display(),
                wrapped.master
            );
            Error::new(Code::Unavailable, detail)
        })
    }

    /// Hashes the blocks of the object at `path`.
    pub fn examine(&self, blocks: &[Block], path: &Path) -> Result<Facts> {
        let mut facts = Facts::default();
        for block in blocks {
            facts.add(&block.head, &self.inspect_block(block, path)?);
        }
        Ok(facts)
    }

    /// Reads and hashes one block of the object at `path`.
    pub fn inspect_block(&self, block: &Block, path: &Path) -> Result<Inspection> {
        self.inspected(block, &mut window_of(&block.bytes, path)?)
    }

    fn inspected(&self, Block { head, .. }: &Block, window: &mut Window) -> Result<Inspection> {
        let found = inspect(window, 0, head, self.collection);
        let has_own_hash = head.hash() == head.header().hash(self.collection, head.end_seq() - 1);
        if found.faults.is_empty() && has_own_hash {
            return Ok(found);
        }
        Err(Error::corrupt(window.path(), 0, format!("block {} is damaged", head.id())))
    }

    /// The blocks of the object at `path` without the documents in `to_erase`.
    pub fn without(&self, blocks: &[Block], path: &Path, due: &Positions) -> Result<Vec<Block>> {
        let is_due = |seq| due.contains(seq);
        let mut erased = Vec::new();
        let mut eraser = BlockEraser::new(self.options.clone(), &is_due);
        for block in blocks {
            if !due.meets(block.head.first_seq(), block.head.end_seq() - 1) {
                erased.push(block.clone());
                continue;
            }
            let window = &mut window_of(&block.bytes, path)?;
            let leaves = self.inspected(block, window)?.leaves;
            let bytes = eraser.erased(window, 0, &block.head, &leaves)?;
            split_blocks(&bytes.into(), path, &mut erased)?;
        }
        Ok(erased)
    }
}

/// Adds the blocks in `bytes` to `blocks`.
fn split_blocks(bytes: &Bytes, path: &Path, blocks: &mut Vec<Block>) -> Result<()> {
    let mut window = window_of(bytes, path)?;
    let mut start = 0;
    while start < bytes.len() {
        let head = window.head(start as u64, bytes.len() as u64)?;
        let end = start + head.block_bytes() as usize;
        blocks.push(Block { head, bytes: bytes.slice(start..end) });
        start = end;
    }
    Ok(())
}

fn window_of(bytes: &Bytes, path: &Path) -> Result<Window> {
    Window::new(Arc::new(InMemory(bytes.clone())), path.to_owned(), HOP_BYTES)
}

/// Bytes that are read as a file.
#[derive(Debug)]
struct InMemory(Bytes);

impl VfsFile for InMemory {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        Ok(copy_from(&self.0, offset, buf))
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
pub(super) fn copy_from(bytes: &[u8], offset: u64, buf: &mut [u8]) -> usize {
    let rest = usize::try_from(offset).ok().and_then(|at| bytes.get(at..)).unwrap_or_default();
    let count = rest.len().min(buf.len());
    buf[..count].copy_from_slice(&rest[..count]);
    count
}
