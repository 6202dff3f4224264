//! The format of a block on disk: its head (header fields, sizes and the directory of its frames),
//! then leaf frames, then body frames, without gaps. [`BlockHead`] is a validated view of the
//! head's bytes. [`BlockBuilder`] creates the bytes of a whole block.
//!
//! Every byte is covered by a checksum: the head by its own, each stored frame by the one in the
//! directory. After [`BlockHead::parse`], no offset or size in the head leads to a read out of
//! bounds. A slot is the entry of one leaf in a body frame: its salt and body, or their commitment.

use bytes::Bytes;

use super::frame::{BodyFrameBuilder, LeafFrameBuilder};
use crate::disk::compression::Compression;
use crate::error::{Error, Result};
use crate::proof::{BlockHeader, Hash, LeafRef};

const MAGIC: &[u8; 4] = b"BLCK";
/// Bytes of a block head before its directory.
pub(in crate::ledger) const HEAD_FIXED_BYTES: usize = 160;
/// Bytes of one directory entry.
const DIRECTORY_ENTRY_BYTES: usize = 17;
/// Limit for the decompressed size of one frame. It is large enough for a document of the maximum
/// size with its salt and offsets.
pub(in crate::ledger) const FRAME_RAW_BYTES_MAX: u32 = 1 << 28;

/// Limit for the decompressed size of a leaf frame: the largest frame size, one more leaf, and the
/// offsets.
const LEAF_FRAME_RAW_BYTES_MAX: u32 = 1 << 18;

/// The content of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum FrameKind {
    Leaves,
    Bodies,
}

/// One frame of a block, from the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct FrameEntry {
    /// Its index among the frames of its kind.
    pub index: usize,
    /// The index of its first leaf within the block.
    pub first_leaf_index: u64,
    /// The number of leaves.
    pub leaf_count: usize,
    /// The offset of the stored bytes from the start of the block.
    pub offset: u64,
    /// The length of the stored bytes.
    pub stored_bytes: usize,
    /// The length after decompression.
    pub raw_bytes: usize,
    /// CRC-32C of the stored bytes.
    pub crc: u32,
    /// The compression of the stored bytes.
    pub codec: Compression,
}

impl FrameEntry {
    /// Whether the leaf at `leaf_index` of the block is in the frame.
    pub fn contains(&self, leaf_index: u64) -> bool {
        leaf_index >= self.first_leaf_index
            && leaf_index - self.first_leaf_index < self.leaf_count as u64
    }
}

/// A validated block head.
#[derive(Clone, Debug)]
pub(in crate::ledger) struct BlockHead {
    bytes: Bytes,
}

impl BlockHead {
    /// The length of the head up to the end of the magic bytes.
    pub const MAGIC_END: usize = 8;

    /// Whether the bytes can be the start of a head.
    pub fn has_magic(bytes: &[u8]) -> bool {
        bytes.get(4..Self::MAGIC_END) == Some(MAGIC)
    }

    /// The length of a head, computed from its first [`HEAD_FIXED_BYTES`] bytes.
    pub fn head_bytes(fixed_part: &[u8]) -> Result<usize, &'static str> {
        if fixed_part.len() < HEAD_FIXED_BYTES || &fixed_part[4..8] != MAGIC {
            return Err("no block begins here: wrong magic");
        }
        let frame_count = u64::from(u32_at(fixed_part, 16)) + u64::from(u32_at(fixed_part, 20));
        let expected = HEAD_FIXED_BYTES as u64 + frame_count * DIRECTORY_ENTRY_BYTES as u64;
        let head_bytes = u32_at(fixed_part, 8);
        if u64::from(head_bytes) != expected || head_bytes > u32_at(fixed_part, 12) {
            return Err("the sizes in the block head are inconsistent");
        }
        Ok(head_bytes as usize)
    }

    /// The lengths that a head with one wrong byte can have, computed from its first bytes.
    pub fn possible_lengths(fixed_part: &[u8]) -> impl Iterator<Item = usize> + use<> {
        let frame_count = u64::from(u32_at(fixed_part, 16)) + u64::from(u32_at(fixed_part, 20));
        let computed = HEAD_FIXED_BYTES as u64 + frame_count * DIRECTORY_ENTRY_BYTES as u64;
        let stored = u64::from(u32_at(fixed_part, 8));
        let lengths = [Some(stored), Some(computed).filter(|length| *length != stored)];
        let lengths =
            lengths.into_iter().flatten().filter_map(|length| usize::try_from(length).ok());
        lengths.filter(|length| *length >= HEAD_FIXED_BYTES)
    }

    /// Validates a whole head: checksum, sizes, and a directory that covers the block without gaps.
    pub fn parse(bytes: Bytes) -> Result<Self, &'static str> {
        if Self::head_bytes(&bytes)? != bytes.len() {
            return Err("the block head is cut short");
        }
        if crc32c::crc32c(&bytes[4..]) != u32_at(&bytes, 0) {
            return Err("the block head does not match its checksum");
        }
        let head = BlockHead { bytes };
        let end_seq =
            head.first_seq().checked_add(head.leaf_count()).and_then(|seq| seq.checked_add(1));
        if end_seq.is_none() || head.leaf_count() == 0 || head.leaf_count() > u64::from(u32::MAX) {
            return Err("the block's sequence numbers are invalid");
        }
        let leaf_frames_end = head.check_frames(FrameKind::Leaves, head.bytes.len() as u64)?;
        let body_frames_end = head.check_frames(FrameKind::Bodies, leaf_frames_end)?;
        if body_frames_end != head.block_bytes() {
            return Err("the block's frames do not fill it");
        }
        Ok(head)
    }

    /// A head from the cache, which was validated before.
    pub fn from_cache(bytes: Bytes) -> Self {
        BlockHead { bytes }
    }

    /// The bytes of the head as on disk.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    fn check_frames(&self, kind: FrameKind, start: u64) -> Result<u64, &'static str> {
        let message = "the directory of the block's frames is inconsistent";
        let mut offset = start;
        let mut previous_first_leaf = None;
        for index in 0..self.frame_count(kind) {
            let entry_offset = self.entry_offset(kind, index);
            let entry_first_leaf = u32_at(&self.bytes, entry_offset);
            let end = u64::from(u32_at(&self.bytes, entry_offset + 4));
            let raw_bytes = u32_at(&self.bytes, entry_offset + 8);
            let is_known_codec = Compression::from_number(self.bytes[entry_offset + 16]).is_some();
            let is_ascending = previous_first_leaf
                .map_or(entry_first_leaf == 0, |previous| entry_first_leaf > previous)
                && u64::from(entry_first_leaf) < self.leaf_count();
            if !is_known_codec || !is_ascending || end <= offset {
                return Err(message);
            }
            // Each leaf needs two bytes in the offset table. This check limits how much memory
            // readers allocate for a damaged directory.
            let count = self.frame(kind, index).leaf_count as u64;
            let raw_bytes_max = match kind {
                FrameKind::Leaves => LEAF_FRAME_RAW_BYTES_MAX,
                FrameKind::Bodies => FRAME_RAW_BYTES_MAX,
            };
            if raw_bytes > raw_bytes_max || count > u64::from(raw_bytes) / 2 {
                return Err(message);
            }
            previous_first_leaf = Some(entry_first_leaf);
            offset = end;
        }
        previous_first_leaf.map(|_| offset).ok_or(message)
    }

    /// The length of the whole block.
    pub fn block_bytes(&self) -> u64 {
        u64::from(u32_at(&self.bytes, 12))
    }

    /// Uncompressed size: encoded leaves and bodies, including those of the header.
    pub fn raw_bytes(&self) -> u64 {
        u64_at(&self.bytes, 24)
    }

    /// The block's number.
    pub fn id(&self) -> u64 {
        u64_at(&self.bytes, 32)
    }

    /// Sequence number of the first leaf.
    pub fn first_seq(&self) -> u64 {
        u64_at(&self.bytes, 40)
    }

    /// The number of leaves, without the header.
    pub fn leaf_count(&self) -> u64 {
        u64_at(&self.bytes, 48)
    }

    /// The sequence number after its header leaf.
    pub fn end_seq(&self) -> u64 {
        self.first_seq() + self.leaf_count() + 1
    }

    /// The stored hash of the header leaf.
    pub fn hash(&self) -> Hash {
        hash_at(&self.bytes, 128)
    }

    /// The header fields.
    pub fn header(&self) -> BlockHeader {
        BlockHeader {
            id: self.id(),
            previous_hash: hash_at(&self.bytes, 64),
            first_seq: self.first_seq(),
            count: self.leaf_count(),
            merkle_root: hash_at(&self.bytes, 96),
            timestamp: u64_at(&self.bytes, 56) as i64,
        }
    }

    /// The number of frames of `kind`.
    pub fn frame_count(&self, kind: FrameKind) -> usize {
        u32_at(&self.bytes, if kind == FrameKind::Leaves { 16 } else { 20 }) as usize
    }

    fn entry_offset(&self, kind: FrameKind, index: usize) -> usize {
        let entries_before = match kind {
            FrameKind::Leaves => 0,
            FrameKind::Bodies => self.frame_count(FrameKind::Leaves),
        };
        HEAD_FIXED_BYTES + (entries_before + index) * DIRECTORY_ENTRY_BYTES
    }

    /// Frame `index` of `kind`.
    pub fn frame(&self, kind: FrameKind, index: usize) -> FrameEntry {
        let entry_offset = self.entry_offset(kind, index);
        let first_leaf = u64::from(u32_at(&self.bytes, entry_offset));
        let end_leaf = match index + 1 < self.frame_count(kind) {
            true => u64::from(u32_at(&self.bytes, entry_offset + DIRECTORY_ENTRY_BYTES)),
            false => self.leaf_count(),
        };
        let offset = match entry_offset {
            HEAD_FIXED_BYTES => self.bytes.len() as u64,
            _ => u64::from(u32_at(&self.bytes, entry_offset + 4 - DIRECTORY_ENTRY_BYTES)),
        };
        let end = u64::from(u32_at(&self.bytes, entry_offset + 4));
        FrameEntry {
            index,
            first_leaf_index: first_leaf,
            leaf_count: end_leaf.saturating_sub(first_leaf) as usize,
            offset,
            stored_bytes: end.saturating_sub(offset) as usize,
            raw_bytes: u32_at(&self.bytes, entry_offset + 8) as usize,
            crc: u32_at(&self.bytes, entry_offset + 12),
            codec: Compression::from_number(self.bytes[entry_offset + 16])
                .unwrap_or(Compression::None),
        }
    }

    /// [`BlockHead::frame_containing`] for a scan, which tries the frame `expected_frame` first.
    pub fn frame_with_hint(
        &self,
        kind: FrameKind,
        leaf_index: u64,
        expected_frame: usize,
    ) -> FrameEntry {
        let expected_frame =
            (expected_frame < self.frame_count(kind)).then(|| self.frame(kind, expected_frame));
        expected_frame
            .filter(|frame| frame.contains(leaf_index))
            .unwrap_or_else(|| self.frame_containing(kind, leaf_index))
    }

    /// The frame of `kind` that contains the leaf at `leaf_index` of the block.
    pub fn frame_containing(&self, kind: FrameKind, leaf_index: u64) -> FrameEntry {
        let (mut low, mut high) = (0, self.frame_count(kind));
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            match u64::from(u32_at(&self.bytes, self.entry_offset(kind, middle))) <= leaf_index {
                true => low = middle,
                false => high = middle,
            }
        }
        self.frame(kind, low)
    }
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

fn hash_at(bytes: &[u8], offset: usize) -> Hash {
    bytes[offset..offset + 32].try_into().expect("32 bytes")
}

/// A directory entry whose position in the block is not yet known.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) struct BuiltFrame {
    pub first_leaf: u32,
    pub stored_bytes: u32,
    pub raw_bytes: u32,
    pub crc: u32,
    pub codec: Compression,
}

/// The stored frames of one kind, concatenated.
#[derive(Debug, Default)]
struct FrameBuffer {
    stored: Vec<u8>,
    frames: Vec<BuiltFrame>,
}

impl FrameBuffer {
    fn add(&mut self, first_leaf: u32, raw: &[u8], compression: Compression) {
        let start = self.stored.len();
        let codec = compression.compress(raw, &mut self.stored);
        let stored = &self.stored[start..];
        self.frames.push(BuiltFrame {
            first_leaf,
            stored_bytes: stored.len() as u32,
            raw_bytes: raw.len() as u32,
            crc: crc32c::crc32c(stored),
            codec,
        });
    }

    fn clear(&mut self, keep_bytes: usize) {
        self.stored.clear();
        self.stored.shrink_to(keep_bytes);
        self.frames.clear();
    }
}

/// Builds blocks from leaves. Its buffers are reused for every block.
#[derive(Debug, Default)]
pub(in crate::ledger) struct BlockBuilder {
    leaf_frames: FrameBuffer,
    body_frames: FrameBuffer,
    open_leaf_frame: LeafFrameBuilder,
    open_body_frame: BodyFrameBuilder,
    leaf_count: u32,
    body_count: u32,
}

/// Buffer memory kept between blocks. It is sufficient for a block of the default size (4 MiB).
const SCRATCH_BYTES_MAX: usize = 6 << 20;

impl BlockBuilder {
    /// Adds only the next leaf, with or without its commitment. Its slot is added by `push_slot` or
    /// with a stored frame.
    pub fn push_leaf(
        &mut self,
        leaf: &LeafRef<'_>,
        with_commitment: bool,
        frame_bytes: usize,
        compression: Compression,
    ) {
        self.open_leaf_frame.push(leaf, with_commitment);
        self.leaf_count += 1;
        // Offsets are only needed for the start of entries, and no entry starts after
        // `frame_bytes`. Therefore 16 bits are sufficient.
        if self.open_leaf_frame.raw_bytes() >= frame_bytes {
            self.close_leaf_frame(compression);
        }
    }

    /// Adds only the next slot.
    pub fn push_slot(
        &mut self,
        slot: BodySlotRef<'_>,
        frame_bytes: usize,
        compression: Compression,
    ) {
        let slot_bytes = 16
            + match slot {
                BodySlotRef::Live(_, body) => body.len(),
                BodySlotRef::Erased(_) => 32,
            };
        if self.open_body_frame.count() > 0
            && self.open_body_frame.raw_bytes() + slot_bytes > frame_bytes
        {
            self.close_body_frame(compression);
        }
        self.open_body_frame.push(slot);
        self.body_count += 1;
    }

    /// Copies a stored frame of another block unchanged.
    pub fn push_stored_frame(&mut self, kind: FrameKind, frame: &FrameEntry, stored: &[u8]) {
        let buffer = match kind {
            FrameKind::Leaves => &mut self.leaf_frames,
            FrameKind::Bodies => &mut self.body_frames,
        };
        buffer.stored.extend_from_slice(stored);
        buffer.frames.push(BuiltFrame {
            first_leaf: frame.first_leaf_index as u32,
            stored_bytes: frame.stored_bytes as u32,
            raw_bytes: frame.raw_bytes as u32,
            crc: frame.crc,
            codec: frame.codec,
        });
    }

    /// Copies a stored body frame that follows the slots added so far.
    pub fn push_stored_body_frame(
        &mut self,
        frame: &FrameEntry,
        stored: &[u8],
        compression: Compression,
    ) {
        self.close_body_frame(compression);
        self.push_stored_frame(FrameKind::Bodies, frame, stored);
        self.body_count += frame.leaf_count as u32;
    }

    fn close_leaf_frame(&mut self, compression: Compression) {
        let count = self.open_leaf_frame.count() as u32;
        if count > 0 {
            self.leaf_frames.add(
                self.leaf_count - count,
                self.open_leaf_frame.finish(),
                compression,
            );
            self.open_leaf_frame.clear();
        }
    }

    fn close_body_frame(&mut self, compression: Compression) {
        let count = self.open_body_frame.count() as u32;
        if count > 0 {
            self.body_frames.add(
                self.body_count - count,
                self.open_body_frame.finish(),
                compression,
            );
            self.open_body_frame.clear();
        }
    }

    /// Returns the bytes of the block. Afterwards the builder is empty and can be reused.
    pub fn finish(
        &mut self,
        header: &BlockHeader,
        hash: &Hash,
        raw_bytes: u64,
        compression: Compression,
    ) -> Result<Vec<u8>> {
        Ok(self.finish_frames(compression)?.encode_with_header(header, hash, raw_bytes))
    }

    /// Like [`BlockBuilder::finish`], for a block whose header is not known yet.
    pub fn finish_frames(&mut self, compression: Compression) -> Result<BlockWithoutHeader> {
        self.close_leaf_frame(compression);
        self.close_body_frame(compression);
        let result = self.assemble();
        self.clear();
        result
    }

    /// Discards all collected data.
    pub fn clear(&mut self) {
        self.leaf_frames.clear(SCRATCH_BYTES_MAX);
        self.body_frames.clear(SCRATCH_BYTES_MAX);
        self.open_leaf_frame.clear();
        self.open_body_frame.clear();
        self.leaf_count = 0;
        self.body_count = 0;
    }

    fn assemble(&self) -> Result<BlockWithoutHeader> {
        let frame_count = self.leaf_frames.frames.len() + self.body_frames.frames.len();
        let head_bytes = HEAD_FIXED_BYTES + frame_count * DIRECTORY_ENTRY_BYTES;
        let block_bytes =
            head_bytes + self.leaf_frames.stored.len() + self.body_frames.stored.len();
        if block_bytes > u32::MAX as usize {
            let max = u64::from(u32::MAX);
            return Err(Error::too_large("the size of a block in bytes", block_bytes as u64, max));
        }
        let mut bytes = Vec::with_capacity(block_bytes);
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(MAGIC);
        let frame_counts = [self.leaf_frames.frames.len(), self.body_frames.frames.len()];
        for size in [head_bytes, block_bytes, frame_counts[0], frame_counts[1]] {
            bytes.extend_from_slice(&(size as u32).to_le_bytes());
        }
        bytes.resize(HEAD_FIXED_BYTES, 0);
        let mut end = head_bytes as u32;
        for frame in self.leaf_frames.frames.iter().chain(&self.body_frames.frames) {
            end += frame.stored_bytes;
            for number in [frame.first_leaf, end, frame.raw_bytes, frame.crc] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
            bytes.push(frame.codec as u8);
        }
        bytes.extend_from_slice(&self.leaf_frames.stored);
        bytes.extend_from_slice(&self.body_frames.stored);
        Ok(BlockWithoutHeader { bytes })
    }
}

/// The bytes of a block, with zeros for the header's fields and for the checksum of the head.
#[derive(Debug)]
pub(in crate::ledger) struct BlockWithoutHeader {
    bytes: Vec<u8>,
}

impl BlockWithoutHeader {
    /// Completes the head, and returns the bytes of the block.
    pub fn encode_with_header(self, header: &BlockHeader, hash: &Hash, raw_bytes: u64) -> Vec<u8> {
        let mut bytes = self.bytes;
        let numbers = [
            raw_bytes,
            header.id,
            header.first_seq,
            header.count,
            header.timestamp.cast_unsigned(),
        ];
        let hashes = [header.previous_hash, header.merkle_root, *hash];
        bytes[24..64].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        bytes[64..HEAD_FIXED_BYTES].copy_from_slice(hashes.as_flattened());
        let head_bytes = u32_at(&bytes, 8) as usize;
        let crc = crc32c::crc32c(&bytes[4..head_bytes]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// A slot to write, with borrowed data.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) enum BodySlotRef<'a> {
    /// The salt and the body.
    Live(&'a [u8; 16], &'a [u8]),
    /// The commitment to a salt and a body that were erased.
    Erased(&'a Hash),
}
