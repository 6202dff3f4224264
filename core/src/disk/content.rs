//! The content of a file in memory, as copy-on-write pages. Pages that were never written, or only with
//! zeros, need no memory. Copying a simulated disk costs one reference count per file, and a write to a
//! copied file copies only the affected pages.

use std::fmt;
use std::io;
use std::sync::Arc;

const PAGE_BYTES: usize = 4096;
/// Maximum size of a file in memory. It limits the page list that a write at a wrong offset would
/// allocate.
const FILE_BYTES_MAX: u64 = 16 << 30;

type Page = [u8; PAGE_BYTES];

static ZEROS: Page = [0; PAGE_BYTES];

/// File content. After `set_len`, all bytes at and beyond `len` are zero or have no page.
#[derive(Clone, Default)]
pub(super) struct Content {
    /// The pages in the order of the file; `None` reads as zeros. A write copies the list and the
    /// page if a clone shares them.
    pages: Arc<Vec<Option<Arc<Page>>>>,
    /// The length of the file in bytes. It can reach beyond the last page.
    len: u64,
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Content({} bytes)", self.len)
    }
}

impl Content {
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let mut content = Content::default();
        content.write(0, bytes);
        content
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len as usize];
        self.peek(0, &mut bytes);
        bytes
    }

    /// Reads up to `len`, like a file system. Returns the number of bytes read.
    pub fn read(&self, offset: u64, buf: &mut [u8]) -> usize {
        let count = self.len.saturating_sub(offset).min(buf.len() as u64) as usize;
        self.peek(offset, &mut buf[..count]);
        count
    }

    /// Writes bytes and extends the length if needed, like a file system.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.put(offset, bytes);
        if !bytes.is_empty() {
            self.len = self.len.max(offset + bytes.len() as u64);
        }
    }

    /// Sets the length. Bytes that are cut off are zero when the file grows again.
    pub fn cut(&mut self, len: u64) {
        let whole = len.div_ceil(PAGE_BYTES as u64) as usize;
        if self.pages.len() > whole {
            Arc::make_mut(&mut self.pages).truncate(whole);
        }
        let inside = (len % PAGE_BYTES as u64) as usize;
        if inside > 0 && self.pages.len() == whole && self.pages[whole - 1].is_some() {
            self.page(whole - 1)[inside..].fill(0);
        }
        self.len = len;
    }

    /// Reads bytes regardless of the length. Missing pages are read as zeros.
    pub fn peek(&self, offset: u64, buf: &mut [u8]) {
        for (index, inside, range) in pieces(offset, buf.len()) {
            let piece = &mut buf[range];
            match self.pages.get(index) {
                Some(Some(page)) => piece.copy_from_slice(&page[inside..inside + piece.len()]),
                _ => piece.fill(0),
            }
        }
    }

    /// Stores bytes without changing the length.
    pub fn put(&mut self, offset: u64, bytes: &[u8]) {
        for (index, inside, range) in pieces(offset, bytes.len()) {
            let piece = &bytes[range];
            let is_stored = self.pages.get(index).is_some_and(Option::is_some);
            // A missing page is read as zeros.
            if is_stored || *piece != ZEROS[..piece.len()] {
                self.page(index)[inside..inside + piece.len()].copy_from_slice(piece);
            }
        }
    }

    /// Zeroes a range without changing the length.
    #[cfg(any(test, feature = "simulated"))]
    pub fn zero(&mut self, start: u64, end: u64) {
        let stored = (self.pages.len() * PAGE_BYTES) as u64;
        let count = end.min(stored).saturating_sub(start) as usize;
        for (index, inside, range) in pieces(start, count) {
            if self.pages[index].is_some() {
                self.page(index)[inside..inside + range.len()].fill(0);
            }
        }
    }

    fn page(&mut self, index: usize) -> &mut Page {
        let pages = Arc::make_mut(&mut self.pages);
        if pages.len() <= index {
            pages.resize(index + 1, None);
        }
        Arc::make_mut(pages[index].get_or_insert_with(|| Arc::new([0; PAGE_BYTES])))
    }
}

/// Returns an error if a length exceeds the maximum file size.
pub(super) fn check_len(len: Option<u64>) -> io::Result<u64> {
    let too_large = || io::Error::new(io::ErrorKind::FileTooLarge, "a file in memory is too large");
    len.filter(|len| *len <= FILE_BYTES_MAX).ok_or_else(too_large)
}

/// Splits a range of a file into pages: page index, offset in the page, range in the buffer.
fn pieces(
    offset: u64,
    count: usize,
) -> impl Iterator<Item = (usize, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done >= count {
            return None;
        }
        let at = offset + done as u64;
        let inside = (at % PAGE_BYTES as u64) as usize;
        let size = (PAGE_BYTES - inside).min(count - done);
        let range = done..done + size;
        done += size;
        Some(((at / PAGE_BYTES as u64) as usize, inside, range))
    })
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::host::simulated::Dice;

    #[test]
    fn content_behaves_like_a_growing_and_shrinking_vector() {
        let mut dice = Dice::new(1);
        let mut content = Content::default();
        let mut model = Vec::new();
        for round in 0..2_000 {
            let offset = dice.below(20_000) as usize;
            if dice.chance(1, 4) {
                content.cut(offset as u64);
                model.resize(offset, 0);
            } else {
                let bytes = vec![round as u8 | 1; dice.below(6_000) as usize];
                content.write(offset as u64, &bytes);
                if !bytes.is_empty() {
                    model.resize(model.len().max(offset + bytes.len()), 0);
                    model[offset..offset + bytes.len()].copy_from_slice(&bytes);
                }
            }
            assert_eq!(content.to_bytes(), model, "round {round}");
        }
    }

    #[test]
    fn zeros_and_removed_bytes_need_no_pages() {
        let mut content = Content::default();
        let pages = |content: &Content| content.pages.iter().flatten().count();
        content.write(0, &[0; 3 * PAGE_BYTES]);
        assert_eq!((content.len(), pages(&content)), (3 * PAGE_BYTES as u64, 0));
        content.write(PAGE_BYTES as u64, &[1]);
        assert_eq!(pages(&content), 1);
        content.write(PAGE_BYTES as u64, &[0]);
        assert_eq!(content.to_bytes(), [0; 3 * PAGE_BYTES]);
        content.cut(0);
        assert_eq!(pages(&content), 0);
    }

    #[test]
    fn a_copy_keeps_its_bytes_when_the_other_is_written() {
        let mut content = Content::from_bytes(&[1; 10_000]);
        let copy = content.clone();
        content.write(5_000, &[2; 10]);
        content.cut(6_000);
        assert_eq!(copy.to_bytes(), [1; 10_000]);
    }
}
