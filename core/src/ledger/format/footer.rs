//! The end of a finished segment: a sparse index of its blocks, and a trailer of fixed size at the
//! end of the file. The index depends only on the blocks before it, so `verify` can recompute it.
//!
//! A block gets an entry only if it starts at least [`INDEX_STRIDE_BYTES`] after the last indexed
//! one. This keeps the index small for tiny blocks, and limits how many heads a reader must skip.
//! Entries are stored in pages, which are cached individually. A root page finds the right one.

use imbl::Vector;

use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::proof::Hash;

/// Minimum distance between two indexed blocks.
pub(in crate::ledger) const INDEX_STRIDE_BYTES: u64 = 16 << 10;
/// Length of the trailer of a finished segment.
pub(in crate::ledger) const TRAILER_BYTES: usize = 96;
const TRAILER_MAGIC: &[u8; 8] = b"BDBLKIDX";
const FLAG_PURGED: u32 = 1;
const ENTRY_BYTES: usize = 24;
const ROOT_ENTRY_BYTES: usize = 16;
const CRC_BYTES: usize = 4;
/// Entries in a full index page of about 3 KiB.
const PAGE_ENTRIES: u64 = 128;

/// The position of an indexed block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct BlockIndexEntry {
    pub first_seq: u64,
    pub block_id: u64,
    pub offset: u64,
}
impl_binary_field!(BlockIndexEntry { first_seq, block_id, offset });

/// The sparse index of one segment. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger) struct SparseIndex {
    entries: Vector<BlockIndexEntry>,
}

/// The target of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum BlockTarget {
    /// The block that contains a sequence number.
    Seq(u64),
    /// The block with an id.
    Block(u64),
}

impl BlockTarget {
    /// Whether the target is at or after the start of an item that begins with this sequence number and block.
    pub fn is_at_or_after(self, first_seq: u64, block: u64) -> bool {
        match self {
            BlockTarget::Seq(seq) => first_seq <= seq,
            BlockTarget::Block(id) => block <= id,
        }
    }
}

impl SparseIndex {
    /// Adds a block, if it needs an entry. Blocks must be added in order.
    pub fn add_if_stride_reached(&mut self, entry: BlockIndexEntry) {
        let last = self.entries.last().map(|last| last.offset);
        if last.is_none_or(|last| entry.offset - last >= INDEX_STRIDE_BYTES) {
            self.entries.push_back(entry);
        }
    }

    /// Adds a block that must be found without the one before, because that is damaged or in another chunk.
    pub fn add_ignoring_stride(&mut self, entry: BlockIndexEntry) {
        self.entries.push_back(entry);
    }

    /// The first block.
    pub fn first(&self) -> Option<BlockIndexEntry> {
        self.entries.front().copied()
    }

    /// The last indexed block at or before the target.
    pub fn find(&self, target: BlockTarget) -> Option<BlockIndexEntry> {
        let (mut low, mut high) = (0, self.entries.len());
        while low < high {
            let middle = low + (high - low) / 2;
            let entry = self.entries.get(middle)?;
            match target.is_at_or_after(entry.first_seq, entry.block_id) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        self.entries.get(low.checked_sub(1)?).copied()
    }

    /// The trailer of a segment with these blocks. `footer_offset`, `next_block`, `end_seq` and `head_hash` describe
    /// their end. Returns `None` if there is no block.
    pub fn trailer(
        &self,
        footer_offset: u64,
        next_block: u64,
        end_seq: u64,
        head_hash: Hash,
    ) -> Option<SegmentTrailer> {
        let BlockIndexEntry { first_seq, block_id: first_block, .. } = self.first()?;
        let index_entry_count = self.len();
        let block_count = next_block - first_block;
        let is_purged = false;
        Some(SegmentTrailer {
            footer_offset,
            index_entry_count,
            first_block,
            block_count,
            first_seq,
            end_seq,
            head_hash,
            is_purged,
        })
    }

    /// Encodes the index pages, the root page and the trailer.
    pub fn encode_footer(&self, trailer: &SegmentTrailer) -> Vec<u8> {
        let mut out = Vec::with_capacity(trailer.footer_bytes() as usize);
        let mut root = Vec::new();
        let mut page = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if page.is_empty() {
                (entry.first_seq, entry.block_id).encode_to(&mut root);
            }
            entry.encode_to(&mut page);
            if (index as u64 + 1).is_multiple_of(PAGE_ENTRIES) {
                finish_page(&mut page, &mut out);
            }
        }
        finish_page(&mut page, &mut out);
        finish_page(&mut root, &mut out);
        out.extend_from_slice(&trailer.encode());
        out
    }

    /// The number of indexed blocks.
    pub fn len(&self) -> u64 {
        self.entries.len() as u64
    }
}

fn finish_page(page: &mut Vec<u8>, out: &mut Vec<u8>) {
    if !page.is_empty() {
        out.extend_from_slice(page);
        out.extend_from_slice(&crc32c::crc32c(page).to_le_bytes());
        page.clear();
    }
}

/// The last bytes of a finished segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct SegmentTrailer {
    /// The end of the blocks, where the footer starts.
    pub footer_offset: u64,
    /// The number of indexed blocks.
    pub index_entry_count: u64,
    pub first_block: u64,
    pub block_count: u64,
    pub first_seq: u64,
    pub end_seq: u64,
    /// Hash of the last block.
    pub head_hash: Hash,
    /// Whether the bodies of all records were erased.
    pub is_purged: bool,
}

impl SegmentTrailer {
    /// The bytes on disk.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(TRAILER_BYTES);
        (self.footer_offset, self.index_entry_count, self.first_block, self.block_count)
            .encode_to(&mut bytes);
        (self.first_seq, self.end_seq, self.head_hash).encode_to(&mut bytes);
        let flags: u32 = if self.is_purged { FLAG_PURGED } else { 0 };
        (flags, *TRAILER_MAGIC).encode_to(&mut bytes);
        crc32c::crc32c(&bytes).encode_to(&mut bytes);
        bytes
    }

    /// Decodes the trailer of a file of `file_bytes`. Returns `None` if it is invalid.
    pub fn decode(bytes: &[u8; TRAILER_BYTES], file_bytes: u64) -> Option<SegmentTrailer> {
        let read_u64 = |offset: usize| {
            u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
        };
        let flags = u32::from_le_bytes(bytes[80..84].try_into().expect("four bytes"));
        let trailer = SegmentTrailer {
            footer_offset: read_u64(0),
            index_entry_count: read_u64(8),
            first_block: read_u64(16),
            block_count: read_u64(24),
            first_seq: read_u64(32),
            end_seq: read_u64(40),
            head_hash: bytes[48..80].try_into().expect("32 bytes"),
            is_purged: flags & FLAG_PURGED != 0,
        };
        let is_valid = trailer.encode() == *bytes
            && trailer.index_entry_count > 0
            && trailer.index_entry_count <= trailer.block_count
            && trailer.block_count <= trailer.end_seq
            && trailer.index_entry_count < file_bytes
            && trailer.footer_offset.checked_add(trailer.footer_bytes()) == Some(file_bytes);
        is_valid.then_some(trailer)
    }

    /// The number of index pages, without the root page.
    pub fn page_count(&self) -> u64 {
        self.index_entry_count.div_ceil(PAGE_ENTRIES)
    }

    /// The length of the footer: from the end of the blocks to the end of the file.
    pub fn footer_bytes(&self) -> u64 {
        footer_bytes(self.index_entry_count)
    }

    /// Offset and length of the root page; `None` if there is a single index page.
    pub fn root_page_extent(&self) -> Option<(u64, usize)> {
        let pages = self.page_count();
        let bytes = pages * ROOT_ENTRY_BYTES as u64 + CRC_BYTES as u64;
        let end = self.footer_offset + self.footer_bytes() - TRAILER_BYTES as u64;
        (pages > 1).then(|| (end - bytes, bytes as usize))
    }

    /// Offset and length of index page `page`.
    pub fn page_extent(&self, page: u64) -> (u64, usize) {
        let full_page_bytes = PAGE_ENTRIES * ENTRY_BYTES as u64 + CRC_BYTES as u64;
        let entries = (self.index_entry_count - page * PAGE_ENTRIES).min(PAGE_ENTRIES);
        let bytes = entries as usize * ENTRY_BYTES + CRC_BYTES;
        (self.footer_offset + page * full_page_bytes, bytes)
    }
}

/// The length of a footer with this number of index entries.
pub(in crate::ledger) fn footer_bytes(entry_count: u64) -> u64 {
    let pages = entry_count.div_ceil(PAGE_ENTRIES);
    entry_count * ENTRY_BYTES as u64
        + pages * (ROOT_ENTRY_BYTES + CRC_BYTES) as u64
        + (CRC_BYTES + TRAILER_BYTES) as u64
}

/// Searches a root page for the index page that contains the target.
pub(in crate::ledger) fn find_page(root: &[u8], target: BlockTarget) -> Option<u64> {
    search_page(root, ROOT_ENTRY_BYTES, target).map(|index| index as u64)
}

/// Searches one index page for the last indexed block at or before the target.
pub(in crate::ledger) fn find_entry(page: &[u8], target: BlockTarget) -> Option<BlockIndexEntry> {
    let offset = search_page(page, ENTRY_BYTES, target)? * ENTRY_BYTES;
    BlockIndexEntry::decode_from(&mut page.get(offset..)?)
}

/// Searches a page of `stride`-byte entries, which ends with a checksum, for the last entry at or
/// before the target.
fn search_page(page: &[u8], stride: usize, target: BlockTarget) -> Option<usize> {
    let (mut low, mut high) = (0, page.len().saturating_sub(CRC_BYTES) / stride);
    while low < high {
        let middle = low + (high - low) / 2;
        let offset = middle * stride;
        match target.is_at_or_after(u64_at(page, offset)?, u64_at(page, offset + 8)?) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    low.checked_sub(1)
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(offset..offset + 8)?.try_into().ok()?))
}

/// Whether a page matches the checksum at its end.
pub(in crate::ledger) fn is_page_intact(page: &[u8]) -> bool {
    page.split_last_chunk::<CRC_BYTES>()
        .is_some_and(|(entries, crc)| crc32c::crc32c(entries).to_le_bytes() == *crc)
}
