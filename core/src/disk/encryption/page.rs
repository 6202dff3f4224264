//! The pages of an encrypted file. Each has a chunk of the content, or the incomplete last one, and is encrypted on
//! its own.

use std::sync::Arc;

use super::key::{DataKey, NONCE_BYTES, Nonce, TAG_BYTES};

/// The unit in which files are read and written.
pub(super) const PAGE_BYTES: usize = 4096;
/// Nonce, version, length of the file, and pinned slots.
pub(super) const HEAD_BYTES: usize = NONCE_BYTES + 8 + 8 + 4;
/// Bytes of the content in a chunk.
pub(crate) const CHUNK_BYTES: usize = PAGE_BYTES - HEAD_BYTES - TAG_BYTES;

/// The fields of a page that are not encrypted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PageHead {
    /// Increases with every write of the file.
    pub version: u64,
    /// Length of the file, in a slot. 0 in a chunk.
    pub size: u64,
    /// Slots that may contain the last durable version: one bit for each.
    pub needed: u8,
}

impl PageHead {
    pub fn of(page: &[u8]) -> Self {
        let number = |at: usize| u64::from_le_bytes(page[at..at + 8].try_into().expect("8 bytes"));
        let needed = page[NONCE_BYTES + 16];
        PageHead { version: number(NONCE_BYTES), size: number(NONCE_BYTES + 8), needed }
    }

    /// Length of the text in a slot.
    pub fn rest_bytes(&self) -> usize {
        (self.size % CHUNK_BYTES as u64) as usize
    }
}

/// The associated data of a page: its number and its header.
fn bound_to(number: u64, page: &[u8]) -> [u8; 8 + HEAD_BYTES - NONCE_BYTES] {
    let mut bytes = [0; 8 + HEAD_BYTES - NONCE_BYTES];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes[8..].copy_from_slice(&page[NONCE_BYTES..HEAD_BYTES]);
    bytes
}

/// Encrypts the `plaintext_bytes` after the header of a page in place. The tag follows them.
pub(super) fn encrypt(
    key: &DataKey,
    number: u64,
    head: PageHead,
    nonce: Nonce,
    page: &mut [u8],
    text_bytes: usize,
) {
    page[..NONCE_BYTES].copy_from_slice(&nonce);
    page[NONCE_BYTES..NONCE_BYTES + 8].copy_from_slice(&head.version.to_le_bytes());
    page[NONCE_BYTES + 8..NONCE_BYTES + 16].copy_from_slice(&head.size.to_le_bytes());
    page[NONCE_BYTES + 16..HEAD_BYTES].copy_from_slice(&[head.needed, 0, 0, 0]);
    let bound_to = bound_to(number, page);
    let end = HEAD_BYTES + text_bytes;
    let tag = key.encrypt(nonce, &bound_to, &mut page[HEAD_BYTES..end]);
    page[end..end + TAG_BYTES].copy_from_slice(&tag);
}

/// Decrypts a page in place. Returns `None` if it was changed.
pub(super) fn decrypt<'p>(
    key: &DataKey,
    number: u64,
    page: &'p mut [u8],
    text_bytes: usize,
) -> Option<&'p [u8]> {
    let bound_to = bound_to(number, page);
    let nonce = *page.first_chunk()?;
    let (text, tag) = page[HEAD_BYTES..].split_at_mut(text_bytes);
    key.decrypt(nonce, &bound_to, text, &tag[..TAG_BYTES]).then_some(text)
}

/// Memory for pages, which are decrypted in place.
#[derive(Default)]
pub(super) struct Pages {
    bytes: Vec<u8>,
    /// The last decrypted chunk. Adjacent reads begin and end in the middle of a chunk, so the next one often needs it
    /// again.
    last: Option<Decrypted>,
}

impl Pages {
    /// An empty buffer, which allocates nothing.
    pub const fn new() -> Self {
        Pages { bytes: Vec::new(), last: None }
    }

    /// The text of a chunk, if it is the last one that was decrypted.
    pub fn last_text(&self, content: &ContentId, chunk: u64) -> Option<&[u8]> {
        let last = self.last.as_ref();
        let last = last.filter(|last| last.chunk == chunk && last.content == *content)?;
        Some(&self.bytes[last.at + HEAD_BYTES..][..CHUNK_BYTES])
    }

    /// Forgets the cached chunk, and returns `size` bytes for other pages.
    pub fn overwrite(&mut self, size: usize) -> &mut [u8] {
        self.last = None;
        self.bytes.resize(self.bytes.len().max(size), 0);
        &mut self.bytes[..size]
    }

    /// Notes that the memory now contains a decrypted chunk, in the page with this index.
    pub fn keep(&mut self, content: &ContentId, chunk: u64, index: usize) {
        let content = content.clone();
        let at = index * PAGE_BYTES;
        self.last = Some(Decrypted { content, chunk, at });
    }
}

/// A decrypted chunk in the memory of a thread.
struct Decrypted {
    content: ContentId,
    chunk: u64,
    /// Where its page begins in the memory.
    at: usize,
}

/// Identifies the content of an open file until the file is truncated. No complete chunk changes in this time.
#[derive(Clone, Debug, Default)]
pub(super) struct ContentId(Arc<()>);

impl PartialEq for ContentId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
