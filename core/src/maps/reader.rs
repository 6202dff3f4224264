//! Reads a run file: in order for merges, and by position and by value for proofs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::entries::{Counted, TotalsStart};
use super::pages::{self, Child, FOOTER, FRAME_BYTES, PAGE_ITEMS, PAGE_LEVELS};
use super::writer::root_of;
use super::{Batch, Facts, Run};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Result, Storage};
use crate::proof::answer::{Bound, Entry};
use crate::proof::{Hash, HashSource};

/// Bytes that a scan reads at once. A merge has 64 scans.
const READ_BYTES: u64 = 64 << 10;
const ENDS_EARLY: &str = "the run ends inside a page";

/// The entries of a run between its sentinels, in order.
pub struct Scan<'r> {
    run: &'r Run,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on, of which `used` are read.
    window: Vec<u8>,
    offset: u64,
    used: usize,
    page: Batch,
    /// The current entry, in its page and in the run.
    at: usize,
    position: u64,
}

impl<'r> Scan<'r> {
    /// A scan before the first entry.
    pub fn new(run: &'r Run) -> Result<Self> {
        let file = run.file()?;
        let window = Vec::new();
        let page = Batch::default();
        let mut scan = Scan {
            run,
            file,
            window,
            offset: HEADER_BYTES as u64,
            used: 0,
            page,
            at: 0,
            position: 0,
        };
        scan.next_entries().map(|()| scan)
    }

    /// Goes to the next entry. Returns false after the last one.
    pub fn advance(&mut self) -> Result<bool> {
        self.at += 1;
        self.position += 1;
        if self.position + 1 >= self.run.footer.count {
            return Ok(false);
        }
        if self.at == self.page.len() {
            self.next_entries()?;
        }
        Ok(true)
    }

    /// The current entry.
    pub fn get(&self) -> (Entry<'_>, &Facts) {
        self.page.get(self.at)
    }

    /// Checks the pages after the current one.
    pub fn check_rest(&mut self) -> Result<()> {
        while self.next_page()? != FOOTER {}
        Ok(())
    }

    fn next_entries(&mut self) -> Result<()> {
        while self.next_page()? > 0 {}
        Ok(())
    }

    /// Reads the next page, and returns its height.
    fn next_page(&mut self) -> Result<u8> {
        let path = &self.run.path;
        let offset = self.offset + self.used as u64;
        self.fill(FRAME_BYTES)?;
        let length = pages::framed_bytes(&self.window[self.used..])
            .ok_or_else(|| pages::damaged(path, offset))?;
        self.fill(length)?;
        let (height, content) = pages::open(&self.window[self.used..][..length], offset, path)?;
        if height == 0 {
            let taken = pages::take_entries(content, &self.run.footer.definition, &mut self.page);
            self.at = taken.map(|_| 0).ok_or_else(|| pages::damaged(path, offset))?;
        }
        self.used += length;
        Ok(height)
    }

    fn fill(&mut self, bytes: usize) -> Result<()> {
        if self.used + bytes > self.window.len() {
            self.offset += std::mem::take(&mut self.used) as u64;
            let ahead = READ_BYTES.min(self.run.bytes.saturating_sub(self.offset));
            self.window.resize(bytes.max(ahead as usize), 0);
            let read = self.file.read_exact_at(&mut self.window, self.offset);
            read.reading(&self.run.path, self.offset, ENDS_EARLY)?;
        }
        Ok(())
    }
}

/// A page in memory. It has entries or children.
#[derive(Default)]
pub struct Node {
    pub entries: Batch,
    pub counted: Counted,
    children: Vec<Child>,
    hashes: Vec<Hash>,
}

/// Reads single pages of a run, and keeps them for one page of an answer.
pub struct Reader<'r> {
    pub run: &'r Run,
    /// By their height, and their number among the pages of this height.
    nodes: RefCell<BTreeMap<(u8, u64), Rc<Node>>>,
}

impl<'r> Reader<'r> {
    pub fn new(run: &'r Run) -> Self {
        Reader { run, nodes: RefCell::default() }
    }

    /// The number of entries below `bound`.
    pub fn rank(&self, bound: &Bound) -> Result<u64> {
        let mut number = 0;
        for height in (1..=self.run.top.height).rev() {
            let below =
                self.page(height, number)?.children.partition_point(|child| child.first < *bound);
            number = number << PAGE_LEVELS | below.saturating_sub(1) as u64;
        }
        let page = self.page(0, number)?;
        let below = page.entries.iter().filter(|(entry, _)| bound.is_above(entry.value, entry.seq));
        Ok((number << PAGE_LEVELS) + below.count() as u64)
    }

    /// The page with the entry at `position`, and the index of the entry in this page.
    pub fn entry(&self, position: u64) -> Result<(Rc<Node>, usize)> {
        let page = self.page(0, position >> PAGE_LEVELS)?;
        let at = position as usize % PAGE_ITEMS;
        if at < page.entries.len() {
            Ok((page, at))
        } else {
            Err(pages::damaged(&self.run.path, 0))
        }
    }

    fn page(&self, height: u8, number: u64) -> Result<Rc<Node>> {
        if let Some(node) = self.nodes.borrow().get(&(height, number)) {
            return Ok(node.clone());
        }
        let path = &self.run.path;
        let top = &self.run.top;
        let place = match height < top.height {
            true => {
                let parent = self.page(height + 1, number >> PAGE_LEVELS)?;
                parent.children.get(number as usize % PAGE_ITEMS).map(|child| child.place.clone())
            }
            false => Some(top.handle.place.clone()),
        };
        let place = place.ok_or_else(|| pages::damaged(path, 0))?;
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.run.file()?.read_exact_at(&mut bytes, place.start).reading(
            path,
            place.start,
            ENDS_EARLY,
        )?;
        let (found, content) = pages::open(&bytes, place.start, path)?;
        let node = self.decode(height, number, content).filter(|_| found == height);
        let node = Rc::new(node.ok_or_else(|| pages::damaged(path, place.start))?);
        self.nodes.borrow_mut().insert((height, number), node.clone());
        Ok(node)
    }

    fn decode(&self, height: u8, number: u64, mut content: &[u8]) -> Option<Node> {
        let mut node = Node::default();
        let footer = &self.run.footer;
        if height == 0 {
            let before = pages::take_entries(content, &footer.definition, &mut node.entries)?;
            let masks = footer.masks();
            let counting = masks.as_ref().map(|masks| TotalsStart {
                masks,
                position: number << PAGE_LEVELS,
                totals: before,
            });
            (node.hashes, node.counted) = node.entries.leaf_hashes(counting);
            return Some(node);
        }
        while !content.is_empty() {
            node.children.push(pages::take_child(&mut content)?);
        }
        node.hashes = node.children.iter().map(|child| child.hash).collect();
        Some(node)
    }
}

impl HashSource for Reader<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let height = level / PAGE_LEVELS;
        let inner = level % PAGE_LEVELS;
        let first = index << inner;
        let page = self.page(height, first >> PAGE_LEVELS)?;
        let at = first as usize % PAGE_ITEMS;
        let nodes = page.hashes.get(at..at + (1 << inner));
        nodes.map(root_of).ok_or_else(|| pages::damaged(&self.run.path, 0))
    }
}
