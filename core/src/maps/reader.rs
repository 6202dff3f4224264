//! Reads a run file: in order for merges, and by position and by value for proofs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::entries::{RunningTotals, TotalsStart};
use super::pages::{self, FOOTER_TAG, FRAME_HEADER_BYTES, PAGE_ITEMS, PAGE_LEVELS, PageHandle};
use super::writer::merkle_root;
use super::{MapEntryBatch, MapEntryMeta, MapRun};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Result, Storage};
use crate::proof::answer::{Bound, Entry};
use crate::proof::{Hash, HashSource};

/// Bytes that a scan reads at once. A merge has 64 scans.
const READ_BYTES: u64 = 64 << 10;
const TRUNCATED_MESSAGE: &str = "the run ends inside a page";

/// The entries of a run between its sentinels, in order.
pub struct RunScan<'r> {
    run: &'r MapRun,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on, of which `consumed` are read.
    buffer: Vec<u8>,
    offset: u64,
    consumed: usize,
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
            consumed: 0,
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
    pub fn check_rest(&mut self) -> Result<()> {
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
        let offset = self.offset + self.consumed as u64;
        self.fill(FRAME_HEADER_BYTES)?;
        let length = pages::framed_bytes(&self.buffer[self.consumed..])
            .ok_or_else(|| pages::corrupt_page_error(path, offset))?;
        self.fill(length)?;
        let (height, content) =
            pages::verify_page(&self.buffer[self.consumed..][..length], offset, path)?;
        if height == 0 {
            let decoded = pages::take_entries(content, &self.run.footer.definition, &mut self.page);
            self.index_in_page =
                decoded.map(|_| 0).ok_or_else(|| pages::corrupt_page_error(path, offset))?;
        }
        self.consumed += length;
        Ok(height)
    }

    fn fill(&mut self, bytes: usize) -> Result<()> {
        if self.consumed + bytes > self.buffer.len() {
            self.offset += std::mem::take(&mut self.consumed) as u64;
            let ahead = READ_BYTES.min(self.run.bytes.saturating_sub(self.offset));
            self.buffer.resize(bytes.max(ahead as usize), 0);
            let read = self.file.read_exact_at(&mut self.buffer, self.offset);
            read.reading(&self.run.path, self.offset, TRUNCATED_MESSAGE)?;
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
    pub fn rank(&self, bound: &Bound) -> Result<u64> {
        let mut page_number = 0;
        for height in (1..=self.run.root_page.height).rev() {
            let below = self
                .page(height, page_number)?
                .children
                .partition_point(|child| child.first < *bound);
            page_number = page_number << PAGE_LEVELS | below.saturating_sub(1) as u64;
        }
        let page = self.page(0, page_number)?;
        let below = page.entries.iter().filter(|(entry, _)| bound.is_above(entry.value, entry.seq));
        Ok((page_number << PAGE_LEVELS) + below.count() as u64)
    }

    /// The page with the entry at `position`, and the index of the entry in this page.
    pub fn entry(&self, position: u64) -> Result<(Rc<DecodedPage>, usize)> {
        let page = self.page(0, position >> PAGE_LEVELS)?;
        let at = position as usize % PAGE_ITEMS;
        if at < page.entries.len() {
            Ok((page, at))
        } else {
            Err(pages::corrupt_page_error(&self.run.path, 0))
        }
    }

    fn page(&self, height: u8, page_number: u64) -> Result<Rc<DecodedPage>> {
        if let Some(node) = self.page_cache.borrow().get(&(height, page_number)) {
            return Ok(node.clone());
        }
        let path = &self.run.path;
        let root_page = &self.run.root_page;
        let file_range = match height < root_page.height {
            true => {
                let parent = self.page(height + 1, page_number >> PAGE_LEVELS)?;
                parent
                    .children
                    .get(page_number as usize % PAGE_ITEMS)
                    .map(|child| child.file_range.clone())
            }
            false => Some(root_page.handle.file_range.clone()),
        };
        let file_range = file_range.ok_or_else(|| pages::corrupt_page_error(path, 0))?;
        let mut bytes = vec![0; (file_range.end - file_range.start) as usize];
        self.run.file()?.read_exact_at(&mut bytes, file_range.start).reading(
            path,
            file_range.start,
            TRUNCATED_MESSAGE,
        )?;
        let (stored_height, content) = pages::verify_page(&bytes, file_range.start, path)?;
        let node = self.decode(height, page_number, content).filter(|_| stored_height == height);
        let node = Rc::new(node.ok_or_else(|| pages::corrupt_page_error(path, file_range.start))?);
        self.page_cache.borrow_mut().insert((height, page_number), node.clone());
        Ok(node)
    }

    fn decode(&self, height: u8, page_number: u64, mut content: &[u8]) -> Option<DecodedPage> {
        let mut node = DecodedPage::default();
        let footer = &self.run.footer;
        if height == 0 {
            let before = pages::take_entries(content, &footer.definition, &mut node.entries)?;
            let masks = footer.masks();
            let totals_start = masks.as_ref().map(|masks| TotalsStart {
                masks,
                position: page_number << PAGE_LEVELS,
                totals: before,
            });
            (node.hashes, node.running_totals) = node.entries.leaf_hashes(totals_start);
            return Some(node);
        }
        while !content.is_empty() {
            node.children.push(pages::take_child(&mut content)?);
        }
        node.hashes = node.children.iter().map(|child| child.hash).collect();
        Some(node)
    }
}

impl HashSource for MapRunReader<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let height = level / PAGE_LEVELS;
        let level_in_page = level % PAGE_LEVELS;
        let first = index << level_in_page;
        let page = self.page(height, first >> PAGE_LEVELS)?;
        let at = first as usize % PAGE_ITEMS;
        let nodes = page.hashes.get(at..at + (1 << level_in_page));
        nodes.map(merkle_root).ok_or_else(|| pages::corrupt_page_error(&self.run.path, 0))
    }
}
