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
pub(super) struct PagedContent {
    /// The pages in the order of the file; `None` reads as zeros. A write copies the list and the
    /// page if a clone shares them.
    pages: Arc<Vec<Option<Arc<Page>>>>,
    /// The length of the file in bytes. It can reach beyond the last page.
    len: u64,
}

impl fmt::Debug for PagedContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Content({} bytes)", self.len)
    }
}

impl PagedContent {
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let mut content = PagedContent::default();
        content.write(0, bytes);
        content
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len as usize];
        self.read_pages(0, &mut bytes);
        bytes
    }

    /// Reads up to `len`, like a file system. Returns the number of bytes read.
    pub fn read(&self, offset: u64, buf: &mut [u8]) -> usize {
        let count = self.len.saturating_sub(offset).min(buf.len() as u64) as usize;
        self.read_pages(offset, &mut buf[..count]);
        count
    }

    /// Writes bytes and extends the length if needed, like a file system.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.write_pages(offset, bytes);
        if !bytes.is_empty() {
            self.len = self.len.max(offset + bytes.len() as u64);
        }
    }

    /// Sets the length. Bytes that are cut off are zero when the file grows again.
    pub fn set_len(&mut self, len: u64) {
        let page_count = len.div_ceil(PAGE_BYTES as u64) as usize;
        if self.pages.len() > page_count {
            Arc::make_mut(&mut self.pages).truncate(page_count);
        }
        let page_offset = (len % PAGE_BYTES as u64) as usize;
        if page_offset > 0 && self.pages.len() == page_count && self.pages[page_count - 1].is_some()
        {
            self.page_mut(page_count - 1)[page_offset..].fill(0);
        }
        self.len = len;
    }

    /// Reads bytes regardless of the length. Missing pages are read as zeros.
    pub fn read_pages(&self, offset: u64, buf: &mut [u8]) {
        for (index, page_offset, range) in page_spans(offset, buf.len()) {
            let slice = &mut buf[range];
            match self.pages.get(index) {
                Some(Some(page)) => {
                    slice.copy_from_slice(&page[page_offset..page_offset + slice.len()])
                }
                _ => slice.fill(0),
            }
        }
    }

    /// Stores bytes without changing the length.
    pub fn write_pages(&mut self, offset: u64, bytes: &[u8]) {
        for (index, page_offset, range) in page_spans(offset, bytes.len()) {
            let slice = &bytes[range];
            let is_stored = self.pages.get(index).is_some_and(Option::is_some);
            // A missing page is read as zeros.
            if is_stored || *slice != ZEROS[..slice.len()] {
                self.page_mut(index)[page_offset..page_offset + slice.len()].copy_from_slice(slice);
            }
        }
    }

    /// Zeroes a range without changing the length.
    #[cfg(any(test, feature = "simulated"))]
    pub fn zero_range(&mut self, start: u64, end: u64) {
        let stored_bytes = (self.pages.len() * PAGE_BYTES) as u64;
        let count = end.min(stored_bytes).saturating_sub(start) as usize;
        for (index, page_offset, range) in page_spans(start, count) {
            if self.pages[index].is_some() {
                self.page_mut(index)[page_offset..page_offset + range.len()].fill(0);
            }
        }
    }

    fn page_mut(&mut self, index: usize) -> &mut Page {
        let pages = Arc::make_mut(&mut self.pages);
        if pages.len() <= index {
            pages.resize(index + 1, None);
        }
        Arc::make_mut(pages[index].get_or_insert_with(|| Arc::new([0; PAGE_BYTES])))
    }
}

/// Returns an error if a length exceeds the maximum file size.
pub(super) fn check_file_size_limit(len: Option<u64>) -> io::Result<u64> {
    let too_large_error =
        || io::Error::new(io::ErrorKind::FileTooLarge, "a file in memory is too large");
    len.filter(|len| *len <= FILE_BYTES_MAX).ok_or_else(too_large_error)
}

/// Splits a range of a file into pages: page index, offset in the page, range in the buffer.
fn page_spans(
    offset: u64,
    count: usize,
) -> impl Iterator<Item = (usize, usize, std::ops::Range<usize>)> {
    let mut done_bytes = 0;
    std::iter::from_fn(move || {
        if done_bytes >= count {
            return None;
        }
        let file_offset = offset + done_bytes as u64;
        let page_offset = (file_offset % PAGE_BYTES as u64) as usize;
        let size = (PAGE_BYTES - page_offset).min(count - done_bytes);
        let range = done_bytes..done_bytes + size;
        done_bytes += size;
        Some(((file_offset / PAGE_BYTES as u64) as usize, page_offset, range))
    })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::simulated::SeededRng;

    #[test]
    fn content_behaves_like_a_growing_and_shrinking_vector() {
        let mut rng = SeededRng::new(1);
        let mut content = PagedContent::default();
        let mut model = Vec::new();
        for round in 0..2_000 {
            let offset = rng.next_below(20_000) as usize;
            if rng.chance(1, 4) {
                content.set_len(offset as u64);
                model.resize(offset, 0);
            } else {
                let bytes = vec![round as u8 | 1; rng.next_below(6_000) as usize];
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
        let mut content = PagedContent::default();
        let count_pages = |content: &PagedContent| content.pages.iter().flatten().count();
        content.write(0, &[0; 3 * PAGE_BYTES]);
        assert_eq!((content.len(), count_pages(&content)), (3 * PAGE_BYTES as u64, 0));
        content.write(PAGE_BYTES as u64, &[1]);
        assert_eq!(count_pages(&content), 1);
        content.write(PAGE_BYTES as u64, &[0]);
        assert_eq!(content.to_bytes(), [0; 3 * PAGE_BYTES]);
        content.set_len(0);
        assert_eq!(count_pages(&content), 0);
    }

    #[test]
    fn a_copy_keeps_its_bytes_when_the_other_is_written() {
        let mut content = PagedContent::from_bytes(&[1; 10_000]);
        let copy = content.clone();
        content.write(5_000, &[2; 10]);
        content.set_len(6_000);
        assert_eq!(copy.to_bytes(), [1; 10_000]);
    }
}
