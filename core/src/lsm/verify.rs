//! Verifies one table file completely. Every byte is read from disk and covered by a checksum.
//! Every entry is decoded, its order is checked, and filter and index must contain it. The check
//! writes nothing and does not use the cache.
//!
//! The *rank* orders the entries of one key, newest first: it is the revision or the sequence number. The
//! *key head* of a separator is the first eight bytes of its suffix, as a number.

use std::path::PathBuf;

use bytes::Bytes;

use super::block::{DataBlock, DataBlockBuilder, RestartInterval};
use super::bloom_filter::{self, FilterProbe};
use super::footer::TableFooter;
use super::reader::{Table, TableReadMode};
use super::table_index::{IndexBlock, IndexBlockEntry};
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
            if index.key_head(number) != Ok(super::table_index::key_head(entry.suffix)) {
                return Err(checker.index_error("a separator does not match its number"));
            }
            offset += u64::from(entry.handle.len_bytes);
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
    filter_pages: Vec<Bytes>,
    reencoder: DataBlockBuilder,
    restart_interval: RestartInterval,
    last_key: Vec<u8>,
    last_rank: u64,
    entry_count: u64,
    key_count: u64,
    min_seq: u64,
    max_seq: u64,
}

impl<'a> TableChecker<'a> {
    fn new(table: &'a Table, footer: TableFooter) -> Result<Self> {
        let handle = super::table_index::BlockHandle {
            offset: footer.index_offset,
            len_bytes: footer.index_bytes,
        };
        let index_bytes = table.read_from_disk(handle, TableReadMode::NoFillCache)?;
        let pages = 0..bloom_filter::page_count(footer.filter_block_count);
        let filter_pages = pages
            .map(|page| {
                table.read_from_disk(
                    table.filter_page_handle(&footer, page)?,
                    TableReadMode::NoFillCache,
                )
            })
            .collect::<Result<_>>()?;
        Ok(TableChecker {
            table,
            path: table.path(),
            footer,
            index_bytes,
            filter_pages,
            reencoder: table.files().block_builder(),
            restart_interval: RestartInterval::default(),
            last_key: Vec::new(),
            last_rank: 0,
            entry_count: 0,
            key_count: 0,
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
        if index.count() as u64 != u64::from(self.footer.data_block_count) {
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
        let bytes = self.table.read_from_disk(entry.handle, TableReadMode::NoFillCache)?;
        let path = self.path.clone();
        let block = DataBlock::new(&bytes).map_err(|error| error.into_error(&path, offset))?;
        let separator = [&index.first_key()[..index.prefix_len()], entry.suffix].concat();
        let separator_boundary = SeekBoundary::before_entry(&separator, entry.rank);
        let mut interval = std::mem::take(&mut self.restart_interval);
        for number in 0..block.restart_count() {
            interval.load(&block, number).map_err(|error| error.into_error(&path, offset))?;
            for entry_index in 0..interval.count() {
                let decoded = interval.entry(entry_index).expect("slot is below the count");
                self.check_entry(&decoded, offset)?;
                on_entry(decoded)?;
            }
        }
        self.restart_interval = interval;
        let ends_at_separator = self.last_key == separator && self.last_rank == entry.rank;
        if !ends_at_separator && !separator_boundary.is_after_entry(&self.last_key, self.last_rank)
        {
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
        if self.entry_count > 0 && last.cmp_in_table_order(entry).is_ge() {
            return Err(Error::corrupt(&self.path, offset, "entries are out of order"));
        }
        if self.entry_count == 0 && entry.key != self.table.meta().first_key {
            return Err(Error::corrupt(&self.path, offset, "the table begins with another key"));
        }
        if self.entry_count == 0 || self.last_key != entry.key {
            self.key_count += 1;
            let probe =
                FilterProbe::new(bloom_filter::hash(entry.key), self.footer.filter_block_count);
            let page = self.filter_pages.get(probe.page as usize);
            if page.and_then(|page| probe.may_contain(page)) != Some(true) {
                let detail = "the filter does not contain a key of the table";
                return Err(Error::corrupt(&self.path, self.footer.filter_offset, detail));
            }
            self.last_key.clear();
            self.last_key.extend_from_slice(entry.key);
        }
        self.last_rank = entry.rank;
        self.entry_count += 1;
        self.min_seq = self.min_seq.min(entry.seq);
        self.max_seq = self.max_seq.max(entry.seq);
        self.reencoder.add(entry);
        Ok(())
    }

    fn check_totals(&self, index: &IndexBlock<'_>) -> Result<()> {
        let footer = &self.footer;
        let footer_error = |field_offset: u64, detail| {
            Err(Error::corrupt(&self.path, footer.offset() + field_offset, detail))
        };
        if self.entry_count != footer.entry_count || self.key_count != footer.key_count {
            return footer_error(40, "the number of entries in the table differs from its footer");
        }
        if (self.min_seq, self.max_seq) != (footer.min_seq, footer.max_seq) {
            return footer_error(48, "the sequence numbers in the table differ from its footer");
        }
        if self.last_key != index.last_key() {
            return Err(self.index_error("the table does not end with its last key"));
        }
        if self.table.contents_checksum(footer.offset())? != footer.contents_checksum {
            return footer_error(80, "the table does not match its checksum");
        }
        Ok(())
    }
}
