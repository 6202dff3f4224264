//! Reads a run file: in order for merges, and by position and by value for proofs. A run is a sorted part of
//! a map, which is an index from which completeness proofs (*answers*) are made.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::entries::{RunningTotals, RunningTotalsStart};
use super::pages::{
    self, FOOTER_TAG, FRAME_HEADER_BYTES, ITEMS_PER_PAGE, MERKLE_LEVELS_PER_PAGE, PageHandle,
};
use super::writer::merkle_root;
use super::{MapEntryBatch, MapEntryMeta, MapRun};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{IoResultExt, Result};
use crate::proof::answer::{Bound, Entry};
use crate::proof::{Hash, HashSource};

/// Bytes that a scan reads at once. A merge has 64 scans.
const READ_AHEAD_BYTES: u64 = 64 << 10;
const TRUNCATED_MESSAGE: &str = "the run ends inside a page";

/// The entries of a run in order, without the sentinels: the two entries that mark its ends.
pub struct RunScan<'r> {
    run: &'r MapRun,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on, of which `consumed_bytes` are read.
    buffer: Vec<u8>,
    offset: u64,
    consumed_bytes: usize,
    page: MapEntryBatch,
    /// The current entry, in its page and in the run.
    index_in_page: usize,
    position: u64,
}

impl<'r> RunScan<'r> {
    /// A scan before the first entry.
    pub fn new(run: &'r MapRun) -> Result<Self> {
        let file = run.file()?;
        let buffer = Vec::new();
        let page = MapEntryBatch::default();
        let mut scan = RunScan {
            run,
            file,
            buffer,
            offset: HEADER_BYTES as u64,
            consumed_bytes: 0,
            page,
            index_in_page: 0,
            position: 0,
        };
        scan.next_leaf_page().map(|()| scan)
    }

    /// Goes to the next entry. Returns false after the last one.
    pub fn advance(&mut self) -> Result<bool> {
        self.index_in_page += 1;
        self.position += 1;
        if self.position + 1 >= self.run.footer.entry_count {
            return Ok(false);
        }
        if self.index_in_page == self.page.len() {
            self.next_leaf_page()?;
        }
        Ok(true)
    }

    /// The current entry.
    pub fn current(&self) -> (Entry<'_>, &MapEntryMeta) {
        self.page.get(self.index_in_page)
    }

    /// Checks the pages after the current one.
    pub fn verify_remaining_pages(&mut self) -> Result<()> {
        while self.next_page()? != FOOTER_TAG {}
        Ok(())
    }

    fn next_leaf_page(&mut self) -> Result<()> {
        while self.next_page()? > 0 {}
        Ok(())
    }

    /// Reads the next page, and returns its height.
    fn next_page(&mut self) -> Result<u8> {
        let path = &self.run.path;
        let offset = self.offset + self.consumed_bytes as u64;
        self.fill(FRAME_HEADER_BYTES)?;
        let length = pages::framed_page_len(&self.buffer[self.consumed_bytes..])
            .ok_or_else(|| pages::corrupt_page_error(path, offset))?;
        self.fill(length)?;
        let (height, content) =
            pages::verify_page(&self.buffer[self.consumed_bytes..][..length], offset, path)?;
        if height == 0 {
            let decoded =
                pages::decode_entries(content, &self.run.footer.definition, &mut self.page);
            self.index_in_page =
                decoded.map(|_| 0).ok_or_else(|| pages::corrupt_page_error(path, offset))?;
        }
        self.consumed_bytes += length;
        Ok(height)
    }

    fn fill(&mut self, bytes: usize) -> Result<()> {
        if self.consumed_bytes + bytes > self.buffer.len() {
            self.offset += std::mem::take(&mut self.consumed_bytes) as u64;
            let read_ahead_bytes =
                READ_AHEAD_BYTES.min(self.run.file_bytes.saturating_sub(self.offset));
            self.buffer.resize(bytes.max(read_ahead_bytes as usize), 0);
            let result = self.file.read_exact_at(&mut self.buffer, self.offset);
            result.reading(&self.run.path, self.offset, TRUNCATED_MESSAGE)?;
        }
        Ok(())
    }
}

/// A page in memory. It has entries or children.
#[derive(Default)]
pub struct DecodedPage {
    pub entries: MapEntryBatch,
    pub running_totals: RunningTotals,
    children: Vec<PageHandle>,
    hashes: Vec<Hash>,
}

/// Reads single pages of a run, and keeps them for one page of an answer.
pub struct MapRunReader<'r> {
    pub run: &'r MapRun,
    /// By their height, and their number among the pages of this height.
    page_cache: RefCell<BTreeMap<(u8, u64), Rc<DecodedPage>>>,
}

impl<'r> MapRunReader<'r> {
    pub fn new(run: &'r MapRun) -> Self {
        MapRunReader { run, page_cache: RefCell::default() }
    }

    /// The number of entries below `bound`.
    pub fn count_entries_below(&self, bound: &Bound) -> Result<u64> {
        let mut page_number = 0;
        for height in (1..=self.run.root_page.height).rev() {
            let lower_child_count = self
                .page(height, page_number)?
                .children
                .partition_point(|child| child.first_entry < *bound);
            page_number =
                page_number << MERKLE_LEVELS_PER_PAGE | lower_child_count.saturating_sub(1) as u64;
        }
        let page = self.page(0, page_number)?;
        let lower_entries =
            page.entries.iter().filter(|(entry, _)| bound.is_above(entry.value, entry.seq));
        Ok((page_number << MERKLE_LEVELS_PER_PAGE) + lower_entries.count() as u64)
    }

    /// The page with the entry at `position`, and the index of the entry in this page.
    pub fn entry(&self, position: u64) -> Result<(Rc<DecodedPage>, usize)> {
        let page = self.page(0, position >> MERKLE_LEVELS_PER_PAGE)?;
        let index_in_page = position as usize % ITEMS_PER_PAGE;
        if index_in_page < page.entries.len() {
            Ok((page, index_in_page))
        } else {
            Err(pages::corrupt_page_error(&self.run.path, 0))
        }
    }

    fn page(&self, height: u8, page_number: u64) -> Result<Rc<DecodedPage>> {
        if let Some(page) = self.page_cache.borrow().get(&(height, page_number)) {
            return Ok(page.clone());
        }
        let path = &self.run.path;
        let root_page = &self.run.root_page;
        let file_range = if height < root_page.height {
            let parent = self.page(height + 1, page_number >> MERKLE_LEVELS_PER_PAGE)?;
            parent
                .children
                .get(page_number as usize % ITEMS_PER_PAGE)
                .map(|child| child.file_range.clone())
        } else {
            Some(root_page.handle.file_range.clone())
        };
        let file_range = file_range.ok_or_else(|| pages::corrupt_page_error(path, 0))?;
        let mut bytes = vec![0; (file_range.end - file_range.start) as usize];
        self.run.file()?.read_exact_at(&mut bytes, file_range.start).reading(
            path,
            file_range.start,
            TRUNCATED_MESSAGE,
        )?;
        let (stored_height, content) = pages::verify_page(&bytes, file_range.start, path)?;
        let page = self.decode(height, page_number, content).filter(|_| stored_height == height);
        let page = Rc::new(page.ok_or_else(|| pages::corrupt_page_error(path, file_range.start))?);
        self.page_cache.borrow_mut().insert((height, page_number), page.clone());
        Ok(page)
    }

    fn decode(&self, height: u8, page_number: u64, mut content: &[u8]) -> Option<DecodedPage> {
        let mut page = DecodedPage::default();
        let footer = &self.run.footer;
        if height == 0 {
            let totals_before =
                pages::decode_entries(content, &footer.definition, &mut page.entries)?;
            let masks = footer.masks();
            let totals_start = masks.as_ref().map(|masks| RunningTotalsStart {
                masks,
                position: page_number << MERKLE_LEVELS_PER_PAGE,
                totals: totals_before,
            });
            (page.hashes, page.running_totals) = page.entries.leaf_hashes(totals_start);
            return Some(page);
        }
        while !content.is_empty() {
            page.children.push(pages::decode_child(&mut content)?);
        }
        page.hashes = page.children.iter().map(|child| child.hash).collect();
        Some(page)
    }
}

impl HashSource for MapRunReader<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let height = level / MERKLE_LEVELS_PER_PAGE;
        let level_in_page = level % MERKLE_LEVELS_PER_PAGE;
        let first = index << level_in_page;
        let page = self.page(height, first >> MERKLE_LEVELS_PER_PAGE)?;
        let index_in_page = first as usize % ITEMS_PER_PAGE;
        let nodes = page.hashes.get(index_in_page..index_in_page + (1 << level_in_page));
        nodes.map(merkle_root).ok_or_else(|| pages::corrupt_page_error(&self.run.path, 0))
    }
}
