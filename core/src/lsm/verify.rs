//! Verifies one table file completely. Every byte is read from disk and covered by a checksum.
//! Every entry is decoded, its order is checked, and filter and index must contain it. The check
//! writes nothing and does not use the cache.

use std::path::PathBuf;

use bytes::Bytes;

use super::block::{DataBlock, DataBlockBuilder, RestartInterval};
use super::bloom_filter::{self, FilterProbe};
use super::footer::TableFooter;
use super::index::{IndexBlock, IndexBlockEntry};
use super::reader::{Table, TableReadMode};
use super::{EntryRef, SeekBoundary};
use crate::disk::header::HEADER_BYTES;
use crate::error::{Error, Result};

impl Table {
    /// Verifies the whole file and passes every entry to `on_entry`, in order. An error contains the
    /// file and the offset of the fault.
    pub fn verify(&self, on_entry: &mut dyn FnMut(EntryRef<'_>) -> Result<()>) -> Result<()> {
        let footer = self.read_footer()?;
        let mut checker = TableChecker::new(self, footer)?;
        let index_bytes = checker.index_bytes.clone();
        let index = IndexBlock::new(&index_bytes)
            .map_err(|error| error.into_error(&checker.path, footer.index_offset))?;
        checker.check_index_summary(&index)?;
        let mut offset = HEADER_BYTES as u64;
        for number in 0..index.count() {
            let entry = index
                .entry(number)
                .map_err(|error| error.into_error(&checker.path, checker.footer.index_offset))?;
            if entry.handle.offset != offset {
                return Err(checker
                    .index_error("a data block does not start at the end of the previous one"));
            }
            if index.key_head(number) != Ok(super::index::key_head(entry.suffix)) {
                return Err(checker.index_error("a separator does not match its number"));
            }
            offset += u64::from(entry.handle.bytes);
            checker.check_block(&index, entry, on_entry)?;
        }
        if offset != footer.filter_offset {
            return Err(checker.index_error("the data blocks do not end at the filter"));
        }
        checker.check_totals(&index)
    }
}

struct TableChecker<'a> {
    table: &'a Table,
    path: PathBuf,
    footer: TableFooter,
    index_bytes: Bytes,
    filter: Vec<Bytes>,
    reencoder: DataBlockBuilder,
    interval: RestartInterval,
    last_key: Vec<u8>,
    last_rank: u64,
    entries: u64,
    keys: u64,
    min_seq: u64,
    max_seq: u64,
}

impl<'a> TableChecker<'a> {
    fn new(table: &'a Table, footer: TableFooter) -> Result<Self> {
        let handle =
            super::index::BlockHandle { offset: footer.index_offset, bytes: footer.index_bytes };
        let index_bytes = table.read_disk(handle, TableReadMode::NoFillCache)?;
        let pages = 0..bloom_filter::page_count(footer.filter_blocks);
        let filter = pages
            .map(|page| {
                table
                    .read_disk(table.filter_page_handle(&footer, page)?, TableReadMode::NoFillCache)
            })
            .collect::<Result<_>>()?;
        Ok(TableChecker {
            table,
            path: table.path(),
            footer,
            index_bytes,
            filter,
            reencoder: table.files().block_builder(),
            interval: RestartInterval::default(),
            last_key: Vec::new(),
            last_rank: 0,
            entries: 0,
            keys: 0,
            min_seq: u64::MAX,
            max_seq: 0,
        })
    }

    fn index_error(&self, detail: &str) -> Error {
        Error::corrupt(&self.path, self.footer.index_offset, detail)
    }

    fn check_index_summary(&self, index: &IndexBlock<'_>) -> Result<()> {
        let meta = self.table.meta();
        if index.first_key() != meta.first_key || index.last_key() != meta.last_key {
            return Err(self.index_error("the key range of the table differs from the manifest"));
        }
        if index.count() as u64 != u64::from(self.footer.data_blocks) {
            return Err(self.index_error("the index has another number of blocks than the footer"));
        }
        Ok(())
    }

    fn check_block(
        &mut self,
        index: &IndexBlock<'_>,
        entry: IndexBlockEntry<'_>,
        on_entry: &mut dyn FnMut(EntryRef<'_>) -> Result<()>,
    ) -> Result<()> {
        let offset = entry.handle.offset;
        let bytes = self.table.read_disk(entry.handle, TableReadMode::NoFillCache)?;
        let path = self.path.clone();
        let block = DataBlock::new(&bytes).map_err(|error| error.into_error(&path, offset))?;
        let separator = [&index.first_key()[..index.prefix_len()], entry.suffix].concat();
        let end = SeekBoundary::at(&separator, entry.rank);
        let mut interval = std::mem::take(&mut self.interval);
        for number in 0..block.restart_count() {
            interval.load(&block, number).map_err(|error| error.into_error(&path, offset))?;
            for slot in 0..interval.count() {
                let decoded = interval.entry(slot).expect("slot is below the count");
                self.check_entry(&decoded, offset)?;
                on_entry(decoded)?;
            }
        }
        self.interval = interval;
        let is_last = self.last_key == separator && self.last_rank == entry.rank;
        if !is_last && !end.is_after(&self.last_key, self.last_rank) {
            return Err(self.index_error("a block goes past its separator"));
        }
        // The encoding of a block depends only on its entries. Encoding them again therefore checks
        // every stored length.
        if self.reencoder.finish(|rebuilt| rebuilt != &bytes[..]) {
            return Err(Error::corrupt(
                &path,
                offset,
                "a block differs from the encoding of its entries",
            ));
        }
        Ok(())
    }

    fn check_entry(&mut self, entry: &EntryRef<'_>, offset: u64) -> Result<()> {
        let last = EntryRef { key: &self.last_key, rank: self.last_rank, seq: 0 };
        if self.entries > 0 && last.table_order(entry).is_ge() {
            return Err(Error::corrupt(&self.path, offset, "entries are out of order"));
        }
        if self.entries == 0 && entry.key != self.table.meta().first_key {
            return Err(Error::corrupt(&self.path, offset, "the table begins with another key"));
        }
        if self.entries == 0 || self.last_key != entry.key {
            self.keys += 1;
            let probe = FilterProbe::new(bloom_filter::hash(entry.key), self.footer.filter_blocks);
            let page = self.filter.get(probe.page as usize);
            if page.and_then(|page| probe.may_contain(page)) != Some(true) {
                let detail = "the filter does not contain a key of the table";
                return Err(Error::corrupt(&self.path, self.footer.filter_offset, detail));
            }
            self.last_key.clear();
            self.last_key.extend_from_slice(entry.key);
        }
        self.last_rank = entry.rank;
        self.entries += 1;
        self.min_seq = self.min_seq.min(entry.seq);
        self.max_seq = self.max_seq.max(entry.seq);
        self.reencoder.add(entry);
        Ok(())
    }

    fn check_totals(&self, index: &IndexBlock<'_>) -> Result<()> {
        let footer = &self.footer;
        let corrupt = |field_offset: u64, detail| {
            Err(Error::corrupt(&self.path, footer.offset() + field_offset, detail))
        };
        if self.entries != footer.entries || self.keys != footer.keys {
            return corrupt(40, "the number of entries in the table differs from its footer");
        }
        if (self.min_seq, self.max_seq) != (footer.min_seq, footer.max_seq) {
            return corrupt(48, "the sequence numbers in the table differ from its footer");
        }
        if self.last_key != index.last_key() {
            return Err(self.index_error("the table does not end with its last key"));
        }
        if self.table.contents_checksum(footer.offset())? != footer.contents_checksum {
            return corrupt(80, "the table does not match its checksum");
        }
        Ok(())
    }
}
