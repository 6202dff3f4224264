//! The pages of an encrypted file. Each has a chunk of the content, or the incomplete last one, and is encrypted on
//! its own.
//!
//! A *slot* is one of the pages near the start of the file that take the versions of the last chunk in turn.

use std::sync::Arc;

use super::cipher::{DataKey, NONCE_BYTES, Nonce, TAG_BYTES};

/// The unit in which files are read and written.
pub(super) const PAGE_BYTES: usize = 4096;
/// Nonce, version, length of the file, and pinned slots.
pub(super) const PAGE_HEADER_BYTES: usize = NONCE_BYTES + 8 + 8 + 4;
/// Bytes of the content in a chunk.
pub(crate) const ENCRYPTION_CHUNK_BYTES: usize = PAGE_BYTES - PAGE_HEADER_BYTES - TAG_BYTES;

/// The fields of a page that are not encrypted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PageHeader {
    /// Increases with every write of the file.
    pub version: u64,
    /// Length of the file, in a slot. 0 in a chunk.
    pub file_size: u64,
    /// Slots that may contain the last durable version: one bit for each.
    pub pinned_slots: u8,
}

impl PageHeader {
    pub fn parse(page: &[u8]) -> Self {
        let u64_at = |offset: usize| {
            u64::from_le_bytes(page[offset..offset + 8].try_into().expect("8 bytes"))
        };
        let pinned_slots = page[NONCE_BYTES + 16];
        PageHeader {
            version: u64_at(NONCE_BYTES),
            file_size: u64_at(NONCE_BYTES + 8),
            pinned_slots,
        }
    }

    /// Length of the text in a slot.
    pub fn partial_chunk_bytes(&self) -> usize {
        (self.file_size % ENCRYPTION_CHUNK_BYTES as u64) as usize
    }
}

/// The associated data of a page: its number and its header.
fn associated_data(page_number: u64, page: &[u8]) -> [u8; 8 + PAGE_HEADER_BYTES - NONCE_BYTES] {
    let mut bytes = [0; 8 + PAGE_HEADER_BYTES - NONCE_BYTES];
    bytes[..8].copy_from_slice(&page_number.to_le_bytes());
    bytes[8..].copy_from_slice(&page[NONCE_BYTES..PAGE_HEADER_BYTES]);
    bytes
}

/// Encrypts the `plaintext_bytes` after the header of a page in place. The tag follows them.
pub(super) fn encrypt_page(
    key: &DataKey,
    page_number: u64,
    header: PageHeader,
    nonce: Nonce,
    page: &mut [u8],
    plaintext_bytes: usize,
) {
    page[..NONCE_BYTES].copy_from_slice(&nonce);
    page[NONCE_BYTES..NONCE_BYTES + 8].copy_from_slice(&header.version.to_le_bytes());
    page[NONCE_BYTES + 8..NONCE_BYTES + 16].copy_from_slice(&header.file_size.to_le_bytes());
    page[NONCE_BYTES + 16..PAGE_HEADER_BYTES].copy_from_slice(&[header.pinned_slots, 0, 0, 0]);
    let aad = associated_data(page_number, page);
    let end = PAGE_HEADER_BYTES + plaintext_bytes;
    let tag = key.encrypt(nonce, &aad, &mut page[PAGE_HEADER_BYTES..end]);
    page[end..end + TAG_BYTES].copy_from_slice(&tag);
}

/// Decrypts a page in place. Returns `None` if it was changed.
pub(super) fn decrypt_page<'p>(
    key: &DataKey,
    page_number: u64,
    page: &'p mut [u8],
    plaintext_bytes: usize,
) -> Option<&'p [u8]> {
    let aad = associated_data(page_number, page);
    let nonce = *page.first_chunk()?;
    let (data, tag) = page[PAGE_HEADER_BYTES..].split_at_mut(plaintext_bytes);
    key.decrypt(nonce, &aad, data, &tag[..TAG_BYTES]).then_some(data)
}

/// Memory for pages, which are decrypted in place.
#[derive(Default)]
pub(super) struct PageBuffer {
    bytes: Vec<u8>,
    /// The last decrypted chunk. Adjacent reads begin and end in the middle of a chunk, so the next one often needs it
    /// again.
    cached: Option<CachedChunk>,
}

impl PageBuffer {
    /// An empty buffer, which allocates nothing.
    pub const fn new() -> Self {
        PageBuffer { bytes: Vec::new(), cached: None }
    }

    /// The text of a chunk, if it is the last one that was decrypted.
    pub fn cached_plaintext(&self, content_id: &ContentId, chunk_index: u64) -> Option<&[u8]> {
        let cached = self.cached.as_ref();
        let cached = cached.filter(|cached| {
            cached.chunk_index == chunk_index && cached.content_id == *content_id
        })?;
        Some(&self.bytes[cached.offset + PAGE_HEADER_BYTES..][..ENCRYPTION_CHUNK_BYTES])
    }

    /// Forgets the cached chunk, and returns `size` bytes for other pages.
    pub fn reset_and_borrow(&mut self, size: usize) -> &mut [u8] {
        self.cached = None;
        self.bytes.resize(self.bytes.len().max(size), 0);
        &mut self.bytes[..size]
    }

    /// Notes that the memory now contains a decrypted chunk, in the page with this index.
    pub fn mark_cached(&mut self, content_id: &ContentId, chunk_index: u64, page_index: usize) {
        let content_id = content_id.clone();
        let offset = page_index * PAGE_BYTES;
        self.cached = Some(CachedChunk { content_id, chunk_index, offset });
    }
}

/// A decrypted chunk in the memory of a thread.
struct CachedChunk {
    content_id: ContentId,
    chunk_index: u64,
    /// Where its page begins in the memory.
    offset: usize,
}

/// Identifies the content of an open file until the file is truncated. No complete chunk changes in this time.
#[derive(Clone, Debug, Default)]
pub(super) struct ContentId(Arc<()>);

impl PartialEq for ContentId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
